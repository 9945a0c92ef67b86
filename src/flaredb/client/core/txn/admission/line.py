"""A permit, and the line in which the permits of one kind of call wait inside a client (ADR 109)."""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Hashable
from operator import attrgetter
from typing import Protocol

from flaredb.model.load_control import AVERAGED, LATE_SHARE, MARGIN, MEMORY_MS
from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.model.queue_order import is_urgent

_DUE, _ARRIVED = attrgetter("due_ms"), attrgetter("arrived_ms")


class Permit:
    """A claim to a place at a limiter: of a call or transaction, of a first request, or of a request for a hot row."""

    line: Line | None = None
    """Where it waits or runs. None before it has joined one, and after that has refused it."""

    tag = 0
    """Of its kind, once it has asked for admission (model/call_kinds.py)."""

    cancellations = ObservedTimeouts()
    """After how long the callers of its kind have lately cancelled, which stands in for a limit that was not stated."""

    call: Permit | None = None
    """For a first request or a row: the permit of the whole call."""

    is_exempt = False
    """Its call continues work, so it joins no line, and only carries that work's tag."""

    key: bytes | None = None
    """That of a single call or of a row."""

    is_single = False
    """It belongs to a call of the database, and not to a transaction of the program."""

    ends_early = False
    """Its snapshot or scan may stay open for long, or never be ended, so it counts only until its first read."""

    due_ms = admitted_ms = accepted_ms = 0
    """Its deadline, when it was admitted, and by when a store that is behind has let its call in."""

    reserve_ms = 0
    """How much of the time until its deadline is needed after its place."""

    margin = MARGIN
    """It is expected to need so many times the usual time of its line."""

    waited_ms = 0
    """See take_wait_ms."""

    is_admitted = is_over = False
    """Whether it has got a place; and whether it has given that back."""

    is_given_up: Callable[[], bool] = bool
    """Whether the caller of its running plan has left."""

    has_reruns = may_rerun = False
    """Whether it belongs to run_transaction; and whether its attempt has lost a conflict, so that another follows."""

    is_deferred = False
    """A store has refused a call of its attempt, whose own timeout is shorter than that of all attempts."""

    has_left = False
    """It was noticed that its caller has left."""

    has_failed = False
    """One of its plans has run out of time, was refused, or was left by its caller. A rollback does not change that."""

    has_written = False
    """It has sent more than reads, so it may hold locks."""

    plans = 0
    """How many plans it has begun. A transaction has one for each of its calls."""

    def __init__(self, kind: Hashable, arrived_ms: int) -> None:
        self.kind, self.arrived_ms = kind, arrived_ms
        self.waiters: list[Callable[[bool], None]] = []
        """Each is told whether it is admitted."""
        self.stores: dict[int, int] = {}
        """The delay that each store had when it got the call's first request."""

    def limit_ms(self, now_ms: int) -> int:
        """The time that it has from its arrival: as stated, or less if its caller will probably cancel it."""
        shortest_ms, patient_ms = self.cancellations.limits_ms(now_ms)
        stated_ms = self.due_ms - self.arrived_ms
        return min(stated_ms, shortest_ms) if now_ms - self.arrived_ms < patient_ms else stated_ms

    def notice_departure(self, now_ms: int) -> bool:
        """True if its caller has left. The first time, its age counts as a time limit."""
        if self.call is not None and self.call.notice_departure(now_ms):
            self.has_left = self.has_failed = True
        elif not self.has_left and self.is_given_up():
            self.has_left = self.has_failed = True
            self.cancellations.note_limit(now_ms - self.arrived_ms, now_ms)
        return self.has_left

    def take_wait_ms(self) -> int:
        """How long the plan that begins now has waited. That counts towards its timeout, and no other plan's."""
        waited_ms, self.waited_ms = self.waited_ms, 0
        return waited_ms

    def end_plan(self, is_last: bool) -> None:
        """Note that a plan has ended. The last one frees the place."""
        if (line := self.line) is None or not self.is_admitted:
            return
        self.notice_departure(line.limiter.now_ms())
        self.is_given_up = bool
        if is_last and not self.is_over:
            self.is_over = True
            line.limiter.release(self)

    def tell(self, is_admitted: bool) -> None:
        """End its wait."""
        waiters, self.waiters = self.waiters, []
        if not is_admitted:  # the next call of its transaction may ask again
            self.line, self.is_given_up = None, bool
        for waiter in waiters:
            waiter(is_admitted)


class RestTime:
    """The average time that calls need after a store that is behind has let them in."""

    ms: float | None = None
    learned_ms = 0

    def learn(self, permit: Permit, now_ms: int) -> None:
        """Note that a call has ended. The older the average is, the less it counts."""
        took_ms, known_ms = now_ms - permit.accepted_ms, self.ms or 0
        if permit.accepted_ms and (took_ms > known_ms or not permit.has_failed):
            kept = 0 if self.ms is None else min(math.exp((self.learned_ms - now_ms) / MEMORY_MS), 1 - 1 / AVERAGED)
            self.ms, self.learned_ms = took_ms + (known_ms - took_ms) * kept, now_ms


class Places(Protocol):
    """What a line needs of its limiter (limiter.py)."""

    rest: RestTime
    now_ms: Callable[[], int]

    def release(self, permit: Permit) -> None:
        """Free the place of a permit that has ended."""


class Line:
    """The waiting permits of one kind at one limiter, in the order of model/queue_order.py."""

    def __init__(self, limiter: Places, now_ms: int) -> None:
        self.limiter = limiter
        self.waiting: deque[Permit] = deque()
        """In the order of the deadlines."""
        self.used_ms = self._faded_ms = now_ms
        """When a permit last joined or ended."""
        self.use_ms = self._served = self._span_ms = 0.0
        """Within MEMORY_MS: the loop's time that its calls took, the permits that succeeded, and all time."""
        self._needed_ms = 0.0
        """The average time that a permit needs after its admission; 0: unknown."""
        self.rest = RestTime()

    def add(self, permit: Permit) -> None:
        """Queue a permit."""
        if self.waiting and self.waiting[-1].due_ms > permit.due_ms:
            insort(self.waiting, permit, key=_DUE)
        else:
            self.waiting.append(permit)

    @property
    def served_per_ms(self) -> float:
        """The recent rate of its successes."""
        return self._served / max(self._span_ms, 1)

    def _allowed_ms(self, now_ms: int) -> float:
        return self.waiting[0].limit_ms(now_ms) - self.waiting[0].reserve_ms - self.waiting[0].margin * self._needed_ms

    def is_urgent(self, now_ms: int, drain_ms: float) -> bool:
        """See model/queue_order.py. Pre: a permit waits."""
        return is_urgent(now_ms - self.waiting[0].arrived_ms, self._allowed_ms(now_ms), drain_ms)

    def take_next(self, now_ms: int, drain_ms: float) -> Permit:
        """The oldest of the permits that can all be served in time. ``drain_ms`` is that of all kinds together."""
        waiting, at = self.waiting, 0
        if self._needed_ms:
            allowed_ms = self._allowed_ms(now_ms)
            at = bisect_left(waiting, now_ms - allowed_ms, key=_ARRIVED)
            if drain_ms > allowed_ms:
                at = max(at, len(waiting) - int(allowed_ms * self.served_per_ms))
            at = min(at, len(waiting) - 1)
        permit = waiting[at]
        del waiting[at]
        return permit

    def take_overdue(self, now_ms: int) -> Permit | None:
        """A permit that has far less time left than it would need. It has waited for a while in any case."""
        if self.waiting:
            end_ms = (oldest := self.waiting[0]).due_ms - oldest.reserve_ms
            if end_ms - now_ms <= LATE_SHARE * min(self._needed_ms, end_ms - oldest.arrived_ms):
                return self.waiting.popleft()
        return None

    def fade(self, now_ms: int) -> None:
        """Let the past count less."""
        kept, self._faded_ms = math.exp((self._faded_ms - now_ms) / MEMORY_MS), now_ms
        self.use_ms, self._served = self.use_ms * kept, self._served * kept
        self._span_ms = MEMORY_MS - (MEMORY_MS - self._span_ms) * kept

    def learn(self, permit: Permit, took_ms: float, now_ms: int) -> None:
        """Note that a permit has ended. One that has failed would have needed longer, so it cannot lower an average."""
        self.fade(now_ms)
        self._served += not permit.has_failed
        if took_ms > self._needed_ms or not permit.has_failed:
            self._needed_ms += (max(took_ms, 1) - self._needed_ms) / (AVERAGED if self._needed_ms else 1)
        self.rest.learn(permit, now_ms)
