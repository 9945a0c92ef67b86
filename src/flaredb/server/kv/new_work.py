"""The store's queue: requests that begin new work wait while the event loop is behind (ADR 109).

Every round of the loop serves all other requests, so work that has begun goes first. New calls are added at the pace
(pace.py), for the kind that has used the store least. For the core, the wait is a delay in the network.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary

from flaredb.model.call_kinds import UNTAGGED, tag_of
from flaredb.model.commands import Request
from flaredb.model.errors import ServerIsBusy
from flaredb.model.load_control import AVERAGED, FEW, KINDS_MAX, LONG_MEMORY_MS, MEMORY_MS, TICK_MS
from flaredb.model.outcomes import BEHIND_MS, OVERLOADED
from flaredb.model.queue_order import light_below, next_kind
from flaredb.server.fair_queue.work import rolls_back, transaction_of
from flaredb.server.kv.pace import ROUND_SECONDS, Pace
from flaredb.server.kv.shares import MEMORY_SECONDS, Share, Waiter
from flaredb.store.costs import work_of
from flaredb.store.footprints import describe
from flaredb.store.messages import Input, RequestsReceived
from flaredb.wire.load_notes import Described

TICK_SECONDS, LONG_MEMORY_SECONDS = TICK_MS / 1000, LONG_MEMORY_MS / 1000

IDLE_SECONDS = 0.001
"""The shortest time of a timer. After a round without work, the next one waits for it."""


class Load(NamedTuple):
    """What a store tells its clients."""

    delay_ms: int = 0
    """About how long a request waits for the store, rounded down to a power of two; 0 below BEHIND_MS."""

    full_for: frozenset[int] = frozenset()
    """The kinds that have a standing queue."""


class Listener(Protocol):
    """A stream that takes notes about load."""

    def announce_delay(self) -> None: ...


class CoreLoad(Protocol):
    """What the core does besides new requests (store/store.py)."""

    def long_reads(self) -> Sequence[Request]: ...
    def replication_work(self) -> float: ...


class NewWork:
    """The requests that wait. Each is passed on or answered exactly once."""

    def __init__(self, submit: Callable[[Input], None]) -> None:
        self._submit = submit
        self.load = Load()
        """It is replaced only when it changes."""
        self.core: CoreLoad | None = None
        self.waiting_reads: Callable[[], Sequence[Request]] = tuple
        """Returns the long reads that the fair queue holds, between this queue and the core."""
        self.listeners: WeakKeyDictionary[Listener, None] = WeakKeyDictionary()
        self._shares: defaultdict[int, Share] = defaultdict(Share)
        """By tag. Empty unless a client has lately described its requests to a store that was behind."""
        self._older_tags: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        """For the streams whose notes have no tags: that of their last new request, by the time that it may wait."""
        self._pace = Pace()
        self._own_work = 0.0
        """The work of the admitted calls within MEMORY_MS."""
        self._own_ticked = self._other_ticked = 0.0
        """Their work in the last few ticks, and all other work."""
        self._mean_cost = 0.0
        """The work of one such call."""
        self._lag_s = self._emptied_s = self._next_expiry_s = self._next_alarm_s = self._probed_s = 0.0
        self._is_probing = self._has_arrivals = self._is_pacing = False
        self._has_long_reads = False
        self._replication_work = 0.0

    # ------------------------------------------------ arrivals

    def take(self, stream: object, requests: list[Request], described: Described | None) -> list[Request]:
        """Queue the requests that may wait, and return the others."""
        self._has_arrivals = True
        if not self._is_probing:
            self._probe(asyncio.get_running_loop().time())
        if self._shares or (described and self.load.delay_ms):
            requests = [each for each in requests if self._passes(stream, each, described or {})]
        if self._is_pacing:
            self._drop_rolled_back(stream, requests)
        return requests

    def count_passing(self, requests: list[Request]) -> None:
        """Count the requests of a client that lets none wait."""
        for request in requests if self._shares else ():
            self._count(request)

    def _count(self, request: Request, calls: int = 0) -> None:
        work = work_of(describe(request.command))
        if request.tag == UNTAGGED:
            self._other_ticked += work
            return
        self._shares[request.tag].count(work, calls, self._probed_s)
        self._own_ticked += work
        if self._is_pacing:
            self._pace.count(work)

    def _passes(self, stream: object, request: Request, described: Described) -> bool:
        _, (number, *_) = request.token
        wait_ms, tag = described.get(number, (0, UNTAGGED))
        if len(self._shares) >= KINDS_MAX and tag not in self._shares:
            tag = UNTAGGED
        if wait_ms and not tag:
            self._older_tags[stream] = tag_of("", wait_ms)
        request.tag = tag or self._older_tags.get(stream, UNTAGGED)
        if not wait_ms or not (self._is_pacing or self._is_congested):
            self._count(request, calls=wait_ms > 0)
            self._own_ticked += wait_ms and self._shares[request.tag].cost(self._mean_cost)  # or a burst would pass
            return True
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        if not self._is_pacing:
            if now_s > self._emptied_s + MEMORY_SECONDS:  # its averages fade only while there are rounds
                self._pace = Pace()
            self._is_pacing, self._emptied_s = True, now_s
            loop.call_soon(self._run_round, now_s - self._lag_s, False)
        self._shares[request.tag].add(Waiter(stream, number, request, now_s, now_s + wait_ms / 1000))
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

    # ------------------------------------------------ rounds

    def _run_round(self, last_s: float, is_saving: bool) -> None:
        loop = asyncio.get_running_loop()
        now_s, had_work = loop.time(), self._pace.has_work
        self._pace.begin_round(now_s - last_s, is_saving, self._own_share)
        admitted, refused, is_saving = self._take_turns(now_s)
        if now_s >= self._next_expiry_s:
            self._next_expiry_s = now_s + TICK_SECONDS
            refused += [each for share in self._shares.values() if share.waiting for each in share.take_overdue(now_s)]
        if admitted:
            self._submit(RequestsReceived(admitted))
        if not (has_waiters := any(share.waiting for share in self._shares.values())):
            self._emptied_s = now_s
        self._is_pacing = has_waiters or bool(admitted)
        if self._is_pacing and (admitted or had_work):
            loop.call_soon(self._run_round, now_s, is_saving)
        elif self._is_pacing:
            loop.call_later(IDLE_SECONDS, self._run_round, now_s, is_saving)
        _refuse(refused)

    def _take_turns(self, now_s: float) -> tuple[list[Request], list[Request], bool]:
        """The requests for which there is credit, those whose client has left, and whether others wait for credit."""
        admitted: list[Request] = []
        gone: list[Request] = []
        reading = self._note_long_reads(now_s)
        waiting = {tag: share for tag, share in self._shares.items() if share.waiting}
        queued = sum(len(share.waiting) * share.cost(self._mean_cost) for share in waiting.values())
        drain_s = MEMORY_SECONDS * queued / (self._own_work + 1)
        light_work = light_below([share.work for share in self._shares.values()])
        claims = {tag: share.claim() for tag, share in waiting.items()}
        while claims:
            tag = next_kind(claims, light_work, drain_s)
            is_long = now_s < (share := waiting[tag]).long_read_s + LONG_MEMORY_SECONDS
            if not is_long or _has_room_for_long_read(reading, tag):
                if not self._pace.admits(share.cost(self._mean_cost)):
                    break
                sink, slot = (request := share.take_next(now_s, drain_s)).token
                (gone if sink.is_given_up(slot) else admitted).append(request)
                self._count(request, calls=1)
                reading.update((tag,) * is_long)
                if share.waiting:
                    claims[tag] = share.claim()
                    continue
            del claims[tag]
        return admitted, gone, bool(claims)

    def _long_reads(self) -> Sequence[Request]:
        return () if self.core is None else [*self.core.long_reads(), *self.waiting_reads()]

    @property
    def _own_share(self) -> float:
        """The part of the loop's time that the admitted calls take, as far as prices can tell."""
        return (self._own_ticked + 1) / (self._own_ticked + self._other_ticked + 1)

    @property
    def _is_congested(self) -> bool:
        """False while the store is busy with other work, and the admitted calls alone would not keep it behind."""
        is_own = self._has_long_reads or self._own_ticked >= self._other_ticked
        return is_own or 1000 * self._lag_s * self._own_share >= BEHIND_MS

    def _note_long_reads(self, now_s: float) -> Counter[int]:
        """How many long reads each kind has under way."""
        reading = Counter(each.tag for each in self._long_reads() if each.tag != UNTAGGED)
        for tag in reading:
            self._shares[tag].long_read_s = now_s
        return reading

    # ------------------------------------------------ ticks

    def _probe(self, due_s: float) -> None:
        """Measure how late the loop is. It runs while requests arrive, and until all is forgotten."""
        loop = asyncio.get_running_loop()
        now_s = self._probed_s = loop.time()
        self._lag_s += (now_s - due_s - self._lag_s) / FEW
        self._age_shares(now_s, math.exp(-1000 * (now_s - due_s + TICK_SECONDS) / MEMORY_MS))
        self._has_long_reads = len(self._long_reads()) > FEW  # their slices keep the rounds short
        has_backlog = self._has_long_reads or (self._is_pacing and now_s - self._emptied_s >= ROUND_SECONDS)
        delay_ms = int(1000 * self._lag_s) + has_backlog * BEHIND_MS
        load = Load()
        if delay_ms >= BEHIND_MS:
            standing = (tag for tag, share in self._shares.items() if share.is_standing(now_s))
            load = Load(1 << (delay_ms.bit_length() - 1), frozenset(standing))
        if load != self.load:
            self.load = load
        if load.delay_ms and now_s >= self._next_alarm_s:
            self._next_alarm_s = now_s + MEMORY_SECONDS
            for listener in list(self.listeners):
                listener.announce_delay()
        self._is_probing = self._has_arrivals or self._is_pacing or delay_ms > 0 or bool(self._shares)
        self._has_arrivals = False
        if self._is_probing:
            loop.call_later(TICK_SECONDS, self._probe, now_s + TICK_SECONDS)

    def _age_shares(self, now_s: float, kept: float) -> None:
        """Let the use fade to this part, and forget idle kinds."""
        for tag, share in list(self._shares.items()):
            share.fade(kept)
            if not share.waiting and now_s >= share.used_s + LONG_MEMORY_SECONDS:
                del self._shares[tag]
        before, self._replication_work = self._replication_work, self.core.replication_work() if self.core else 0
        self._other_ticked += self._replication_work - before if self._shares else 0
        self._own_ticked -= self._own_ticked / AVERAGED
        self._other_ticked -= self._other_ticked / AVERAGED
        own = self._shares.values()
        work = self._own_work = sum(share.work for share in own)
        self._pace.afford(min((share.allowed_per_request_s for share in own), default=0))
        self._mean_cost = work / (sum(share.calls for share in own) + 1)


def _has_room_for_long_read(reading: Counter[int], tag: int) -> bool:
    """FEW run at once. Beyond that, up to FEW kinds get one each, so that one wide read shuts no others out."""
    return reading.total() < FEW or (tag not in reading and len(reading) < FEW)


def _refuse(requests: list[Request]) -> None:
    sinks: dict[Any, None] = {}
    for sink, slot in (request.token for request in requests):
        sink.answer(slot, ServerIsBusy(OVERLOADED, 0))
        sinks[sink] = None
    for sink in sinks:
        sink.flush()
