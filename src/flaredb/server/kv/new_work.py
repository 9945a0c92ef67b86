"""A store's side of admission: requests that begin new work wait while the event loop is behind (ADR 109).

Every round of the loop serves all other requests, so work that has begun goes first. New work is added at the pace that
keeps a round at about ROUND_SECONDS. For the core, the wait is a delay in the network.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from flaredb.model.commands import Request
from flaredb.model.errors import ServerIsBusy
from flaredb.model.outcomes import BEHIND_MS, OVERLOADED
from flaredb.server.fair_queue.work import rolls_back, transaction_of
from flaredb.store.messages import Input, RequestsReceived

ROUND_SECONDS = 0.03
PATIENT_MS, PATIENT_ROUND_SECONDS = 2_048, 0.1
"""While all requests may wait for so long, rounds may be longer, which costs less for each request."""

QUOTA_MIN = 0.1
FEW_REQUESTS = 3
"""A long round with fewer requests has another cause, such as a large write or a busy machine."""

UNPACED_PER_NEW = 8
"""For so many requests of clients that let none wait, such as TiKV's, at least one new one is admitted."""

HURRIED_SECONDS = 5
EXPIRY_SECONDS = 0.05
PROBE_SECONDS = 0.02
"""While requests arrive, a timer of this length measures how late the loop is."""

DELAY_MS_MIN = 4
"""A shorter delay counts as none."""


ALARM_SECONDS = 5
"""A store that falls behind tells its clients at once, at most this often. Many small ones would learn it too late."""

_Queue = OrderedDict[int, tuple[float, Request]]
"""By request id: until when it may wait, and the request."""


class Listener(Protocol):
    """A stream that takes notes about load."""

    def announce_delay(self) -> None: ...


class Pace:
    """How many new requests each round of the loop admits. An idle loop has many rounds, so it is never kept idle."""

    def __init__(self) -> None:
        self.requests = self.unpaced = 0
        """All that have gone to the core since the last long round; and of unpaced clients, since the last round."""
        self._quota, self._credit = 1.0, 0.0
        self._target_s = ROUND_SECONDS
        self._per_long_round = 2.0 * FEW_REQUESTS

    def room(self, round_s: float, has_backlog: bool, is_patient: bool = False) -> int:
        """The number for the next round, after one that took ``round_s`` and has left a backlog or not."""
        target_s = max(self._target_s, PATIENT_ROUND_SECONDS if is_patient else 0)
        length = min(round_s / target_s, 3)
        if length > 1 or has_backlog:  # each round counts by its length, because most are short even under overload
            self._quota = max(self._quota * 2 ** ((1 - length) * max(length, 0.05) / 2), QUOTA_MIN)
        self._target_s = max(self._target_s * 0.93**round_s, ROUND_SECONDS)
        if length > 1:
            self._per_long_round += (min(self.requests, 4 * FEW_REQUESTS) - self._per_long_round) / 8
            self.requests = 0
            if self._per_long_round < FEW_REQUESTS:  # holding requests back cannot shorten such rounds
                self._target_s, self._per_long_round = 2 * length * target_s, 2.0 * FEW_REQUESTS
                self._quota = max(self._quota, 1)
        room, self._credit = divmod(self._credit + max(self._quota, self.unpaced / UNPACED_PER_NEW), 1)
        self.unpaced = 0
        return int(room)


class NewWork:
    """The requests that wait. Each is passed on or answered exactly once.

    Requests that may wait about equally long form a class. Classes take turns, and so do the streams in each. So
    neither patient nor busy clients can keep the others out.
    """

    def __init__(self, submit: Callable[[Input], None]) -> None:
        self._submit = submit
        self.delay_ms = 0
        """About how long a new request waits for the store, rounded down to a power of two."""

        self.listeners: WeakKeyDictionary[Listener, None] = WeakKeyDictionary()
        self._classes: OrderedDict[int, OrderedDict[object, _Queue]] = OrderedDict()
        self._pace = Pace()
        self._lag_s = self._hurried_until_s = self._emptied_s = self._next_expiry_s = self._next_alarm_s = 0.0
        self._is_probing = self._has_arrivals = self._is_pacing = False

    def take(self, stream: object, requests: list[Request], waits_ms: dict[int, int] | None) -> list[Request]:
        """Queue the requests whose ids are in ``waits_ms``, and return the others. None: the stream lets none wait."""
        self._has_arrivals = True
        if not self._is_probing:
            self._probe(asyncio.get_running_loop().time())
        if waits_ms:
            requests = [each for each in requests if not self._hold(stream, each, waits_ms)]
        if self._is_pacing:
            self._drop_rolled_back(stream, requests)
            self.count_passing(len(requests), is_paced=waits_ms is not None)
        return requests

    def count_passing(self, requests: int, is_paced: bool) -> None:
        """Count requests that do not wait. ``is_paced``: other requests of their client do."""
        if self._is_pacing:
            self._pace.requests += requests
            self._pace.unpaced += 0 if is_paced else requests

    def _hold(self, stream: object, request: Request, waits_ms: dict[int, int]) -> bool:
        _, (number, *_) = request.token
        if not (wait_ms := waits_ms.get(number)):
            return False
        streams = self._classes.setdefault(max(wait_ms, 64).bit_length() // 2, OrderedDict())
        queue, loop = streams.setdefault(stream, OrderedDict()), asyncio.get_running_loop()
        if wait_ms < PATIENT_MS:
            self._hurried_until_s = loop.time() + HURRIED_SECONDS
        if not self._is_pacing:
            self._is_pacing, self._emptied_s = True, loop.time()
            loop.call_soon(self._run_round, loop.time() - self._lag_s)
        return queue.setdefault(number, (loop.time() + wait_ms / 1000, request))[1] is request

    def _queues_of(self, stream: object) -> list[_Queue]:
        return [streams[stream] for streams in self._classes.values() if stream in streams]

    def _all_queues(self) -> Iterator[_Queue]:
        return (queue for streams in self._classes.values() for queue in streams.values())

    def withdraw(self, stream: object, numbers: list[int]) -> None:
        """Refuse those of these requests that still wait."""
        _refuse([queue.pop(number)[1] for number in numbers for queue in self._queues_of(stream) if number in queue])

    def _drop_rolled_back(self, stream: object, requests: list[Request]) -> None:
        """A request that its transaction's rollback has passed would leave a lock that nobody releases."""
        if ended := {transaction_of(each.command) for each in requests if rolls_back(each.command)}:
            waiting = (item for queue in self._queues_of(stream) for item in queue.items())
            self.withdraw(stream, [number for number, (_, each) in waiting if transaction_of(each.command) in ended])

    def _take_expired(self, now_s: float) -> list[Request]:
        self._next_expiry_s = now_s + EXPIRY_SECONDS
        due = [(queue, at) for queue in self._all_queues() for at, (until_s, _) in queue.items() if until_s <= now_s]
        return [queue.pop(number)[1] for queue, number in due]

    def _take_next(self) -> Request | None:
        """The request whose turn it is; None if that queue has become empty. Pre: there is a class."""
        name, streams = self._classes.popitem(last=False)
        stream, queue = streams.popitem(last=False)
        request = queue.popitem(last=False)[1][1] if queue else None
        if queue:
            streams[stream] = queue
        if streams:
            self._classes[name] = streams
        return request

    def _run_round(self, last_s: float, had_backlog: bool = False) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        refused = self._take_expired(now_s) if now_s >= self._next_expiry_s else []
        admitted: list[Request] = []
        room = self._pace.room(now_s - last_s, had_backlog, now_s >= self._hurried_until_s)
        if not had_backlog and sum(map(len, self._all_queues())) < FEW_REQUESTS:  # a quiet client beside other work
            room = FEW_REQUESTS
        while self._classes and len(admitted) < room:
            if (request := self._take_next()) is not None:
                sink, slot = request.token
                (refused if sink.is_given_up(slot) else admitted).append(request)
        self._pace.requests += len(admitted)
        self._is_pacing = bool(self._classes or admitted)
        if not self._classes:
            self._emptied_s = now_s
        if admitted:
            self._submit(RequestsReceived(admitted))
        if self._is_pacing:
            loop.call_soon(self._run_round, now_s, bool(self._classes))
        _refuse(refused)

    def _probe(self, due_s: float) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._lag_s += (min(now_s - due_s, 8 * ROUND_SECONDS) - self._lag_s) / 4
        has_backlog = self._classes and now_s - self._emptied_s >= ROUND_SECONDS
        delay_ms = int(1000 * (self._lag_s + (ROUND_SECONDS if has_backlog else 0)))
        self.delay_ms = 1 << (delay_ms.bit_length() - 1) if delay_ms >= DELAY_MS_MIN else 0
        if self.delay_ms >= BEHIND_MS and now_s >= self._next_alarm_s:
            self._next_alarm_s = now_s + ALARM_SECONDS
            for listener in list(self.listeners):
                listener.announce_delay()
        self._is_probing, self._has_arrivals = self._has_arrivals or self._is_pacing or self.delay_ms > 0, False
        if self._is_probing:
            loop.call_later(PROBE_SECONDS, self._probe, now_s + PROBE_SECONDS)


def _refuse(requests: list[Request]) -> None:
    sinks: dict[Any, None] = {}
    for sink, slot in (request.token for request in requests):
        sink.answer(slot, ServerIsBusy(OVERLOADED, 0))
        sinks[sink] = None
    for sink in sinks:
        sink.flush()
