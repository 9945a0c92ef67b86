"""A store's side of admission: requests that begin new work wait while the event loop is behind (ADR 109).

Every round of the loop serves all other requests, so work that has begun goes first. New work is added at the pace that
keeps a round at about ROUND_SECONDS, and goes to the kind of call that has used the store least. For the core, the wait
is a delay in the network.
"""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary

from flaredb.model.call_kinds import HEAVY, HURRIED_MS, UNTAGGED, is_hurried, tag_of
from flaredb.model.commands import Request
from flaredb.model.errors import ServerIsBusy
from flaredb.model.outcomes import BEHIND_MS, OVERLOADED
from flaredb.model.queue_order import STRAGGLERS
from flaredb.server.fair_queue.work import rolls_back, transaction_of
from flaredb.server.kv.pace import ROUND_SECONDS, Pace
from flaredb.server.kv.shares import MEMORY_SECONDS, Share, Waiter
from flaredb.store.costs import work_of
from flaredb.store.footprints import describe
from flaredb.store.messages import Input, RequestsReceived
from flaredb.wire.load_notes import Described

YIELDING = 4
"""A kind that can wait counts so many times while a hurried one waits, which can so get up to 0.8 of the store."""

STANDING_SECONDS = 0.2
"""A kind whose next request has waited so long wants more than it gets."""

KINDS_MAX = 256
"""Further kinds share a tag for each size of time limit, as the calls of older clients do."""

EXPIRY_SECONDS = 0.05
PROBE_SECONDS = 0.02
"""While requests arrive, a timer of this length measures how late the loop is."""

DELAY_MS_MIN = 4
"""A shorter delay counts as none."""

ALARM_SECONDS = 5
"""A store that falls behind tells its clients at once, at most this often. Many small ones would learn it too late."""


class Load(NamedTuple):
    """What a store tells its clients."""

    delay_ms: int = 0
    """About how long a new request waits for the store, rounded down to a power of two."""

    full_for: frozenset[int] = frozenset()
    """The kinds that want more than their share."""


class Listener(Protocol):
    """A stream that takes notes about load."""

    def announce_delay(self) -> None: ...


class NewWork:
    """The requests that wait. Each is passed on or answered exactly once."""

    def __init__(self, submit: Callable[[Input], None]) -> None:
        self._submit = submit
        self.load = Load()
        """It is replaced only when it changes."""

        self.listeners: WeakKeyDictionary[Listener, None] = WeakKeyDictionary()
        self._shares: defaultdict[int, Share] = defaultdict(Share)
        """By tag. Empty unless a client has lately described its requests."""
        self._older_tags: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        """For the streams whose notes have no tags: that of their last new request, by the time that it may wait."""
        self._pace = Pace()
        self._refused = 0.0
        """The calls that the store and its clients have refused within MEMORY_SECONDS."""
        self._lag_s = self._emptied_s = self._next_expiry_s = self._next_alarm_s = 0.0
        self._is_probing = self._has_arrivals = self._is_pacing = False

    def take(self, stream: object, requests: list[Request], described: Described | None) -> list[Request]:
        """Queue the requests that may wait, and return the others."""
        self._has_arrivals = True
        if not self._is_probing:
            self._probe(asyncio.get_running_loop().time())
        if described or self._shares:
            requests = [each for each in requests if self._passes(stream, each, described or {})]
        if self._is_pacing:
            self._drop_rolled_back(stream, requests)
        return requests

    def count_passing(self, requests: list[Request]) -> None:
        """Count the requests of a client that lets none wait."""
        for request in requests if self._shares else ():
            self._count(UNTAGGED, request)

    def count_refusals(self, calls: int) -> None:
        """Count calls that a client has refused itself."""
        self._refused += calls

    def _count(self, tag: int, request: Request, calls: int = 0) -> None:
        self._shares[tag].count(work := work_of(describe(request.command)), calls)
        if self._is_pacing:
            self._pace.count(work)

    def _passes(self, stream: object, request: Request, described: Described) -> bool:
        _, (number, *_) = request.token
        wait_ms, tag = described.get(number, (0, UNTAGGED))
        if len(self._shares) >= KINDS_MAX and tag not in self._shares:
            tag = UNTAGGED
        if wait_ms and not tag:
            self._older_tags[stream] = tag_of("", wait_ms)
        tag = tag or self._older_tags.get(stream, UNTAGGED)
        if not wait_ms:
            self._count(tag, request)
            return True
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        if not self._is_pacing:
            self._is_pacing, self._emptied_s = True, now_s
            loop.call_soon(self._run_round, now_s - self._lag_s)
        self._shares[tag].add(stream, Waiter(number, request, now_s, now_s + wait_ms / 1000))
        return False

    def withdraw(self, stream: object, numbers: set[int]) -> None:
        """Refuse those of these requests that still wait."""
        if numbers:
            self._refuse_all(stream, lambda each: each.number in numbers)

    def _drop_rolled_back(self, stream: object, requests: list[Request]) -> None:
        """A request that its transaction's rollback has passed would leave a lock that nobody releases."""
        if ended := {transaction_of(each.command) for each in requests if rolls_back(each.command)}:
            self._refuse_all(stream, lambda each: transaction_of(each.request.command) in ended)

    def _refuse_all(self, stream: object, is_refused: Callable[[Waiter], bool]) -> None:
        _refuse([request for share in self._shares.values() for request in share.take_all(stream, is_refused)])

    def _end_waits(self, now_s: float, admitted: list[Request], refused: list[Request]) -> None:
        """Admit or refuse the requests that can wait no longer."""
        self._next_expiry_s = now_s + EXPIRY_SECONDS
        for tag, share in list(self._shares.items()):
            refused += share.take_everywhere(lambda each: each.is_overdue(now_s))
            late = share.take_everywhere(lambda each: each.until_s <= now_s)
            are_few = max(self._refused, share.dropped) <= STRAGGLERS * share.calls
            for request in late:
                sink, slot = request.token
                if are_few and not sink.is_given_up(slot):
                    admitted.append(request)
                    self._count(tag, request, calls=1)
                else:
                    refused.append(request)

    def _next_share(self, waiting: dict[int, Share], now_s: float) -> tuple[float, int]:
        """The use that counts of the kind whose turn it is, and its tag.

        A kind that can wait gives way to a hurried one, unless so many calls are refused that it would do so in vain.
        """
        if len(waiting) == 1 or not any(map(is_hurried, waiting)) or 2 * self._refused > self._calls():
            return min((share.use, tag) for tag, share in waiting.items())
        patient_s = now_s + HURRIED_MS / 1000
        return min((it.use * (YIELDING if it.first().until_s > patient_s else 1), tag) for tag, it in waiting.items())

    def _calls(self) -> float:
        return sum(share.calls for share in self._shares.values())

    def _heavy_use(self) -> float:
        return HEAVY * max((share.use for share in self._shares.values()), default=0)

    def _run_round(self, last_s: float, had_backlog: bool = False) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        admitted: list[Request] = []
        refused: list[Request] = []
        pace, heavy_use = self._pace, self._heavy_use()
        waiting = {tag: share for tag, share in self._shares.items() if share.waiting}
        pace.begin_round(now_s - last_s, had_backlog, any(it.is_long and it.is_flooded for it in waiting.values()))
        while waiting:
            use, tag = self._next_share(waiting, now_s)
            if not pace.admits((share := waiting[tag]).cost, use < heavy_use):
                break
            request = share.take_next(now_s)
            if not share.waiting:
                del waiting[tag]
            sink, slot = request.token
            if sink.is_given_up(slot):
                refused.append(request)
            else:
                admitted.append(request)
                self._count(tag, request, calls=1)
        if waiting and now_s >= self._next_expiry_s:
            self._end_waits(now_s, admitted, refused)
        self._is_pacing = bool(waiting or admitted)
        if not waiting:
            self._emptied_s = now_s
        if admitted:
            self._submit(RequestsReceived(admitted))
        if self._is_pacing:
            loop.call_soon(self._run_round, now_s, bool(waiting))
        _refuse(refused)

    def _probe(self, due_s: float) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._lag_s += (min(now_s - due_s, 8 * ROUND_SECONDS) - self._lag_s) / 4
        has_backlog = self._is_pacing and now_s - self._emptied_s >= ROUND_SECONDS
        delay_ms = int(1000 * (self._lag_s + (ROUND_SECONDS if has_backlog else 0)))
        delay_ms = 1 << (delay_ms.bit_length() - 1) if delay_ms >= DELAY_MS_MIN else 0
        self._fade(math.exp(-(now_s - due_s + PROBE_SECONDS) / MEMORY_SECONDS))
        if (load := Load(delay_ms, self._full_for(now_s) if delay_ms >= BEHIND_MS else frozenset())) != self.load:
            self.load = load
        if delay_ms >= BEHIND_MS and now_s >= self._next_alarm_s:
            self._next_alarm_s = now_s + ALARM_SECONDS
            for listener in list(self.listeners):
                listener.announce_delay()
        self._is_probing = self._has_arrivals or self._is_pacing or delay_ms > 0 or bool(self._shares)
        self._has_arrivals = False
        if self._is_probing:
            loop.call_later(PROBE_SECONDS, self._probe, now_s + PROBE_SECONDS)

    def _fade(self, kept: float) -> None:
        self._refused *= kept
        for tag, share in list(self._shares.items()):
            share.fade(kept)
            if share.is_idle:
                del self._shares[tag]
        if self._shares.keys() == {UNTAGGED}:
            self._shares.clear()

    def _full_for(self, now_s: float) -> frozenset[int]:
        """The heavy kinds, and those that have a standing queue."""
        heavy_use, since_s = self._heavy_use(), now_s - STANDING_SECONDS
        return frozenset(
            tag
            for tag, share in self._shares.items()
            if tag != UNTAGGED and (share.use >= heavy_use or (share.waiting and share.first().since_s < since_s))
        )


def _refuse(requests: list[Request]) -> None:
    sinks: dict[Any, None] = {}
    for sink, slot in (request.token for request in requests):
        sink.answer(slot, ServerIsBusy(OVERLOADED, 0))
        sinks[sink] = None
    for sink in sinks:
        sink.flush()
