"""A permit, and the line in which the permits of one kind of call wait inside a client (ADR 109)."""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Hashable
from enum import Enum, auto
from operator import attrgetter
from typing import Protocol

from flaredb.model.load_control import AVERAGED, LATE_SHARE, MEMORY_MS
from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.model.queue_order import Claim

_DUE, _ARRIVED = attrgetter("due_ms"), attrgetter("arrived_ms")


class Stage(Enum):
    """Where a permit is. It passes the stages in this order, except that a refusal makes it NEW again."""

    NEW = auto()
    WAITING = auto()
    RUNNING = auto()
    OVER = auto()


class Permit:
    """A claim to a place at a limiter: of a call or transaction, of a first request, or of a request for a hot row."""

    # ------------------------------------------------ what it is for; fixed before it joins a line

    tag = 0
    """Of its kind (model/call_kinds.py)."""

    key: bytes | None = None
    """That of a single call or of a row."""

    call: Permit | None = None
    """For a first request, a row or an exempt call: the permit of the whole call."""

    is_single = has_reruns = False
    """Whether it belongs to a call of the database; and whether to run_transaction. Otherwise it is a block's."""

    ends_early = False
    """Its snapshot or scan may stay open for long, or never be ended, so it counts only until its first read."""

    is_exempt = False
    """Its call continues work, so it stays NEW, and only carries that work's tag."""

    due_ms = reserve_ms = 0
    """Its deadline, and how much of the time until then is needed after its place."""

    cancellations = ObservedTimeouts()
    """After how long the callers of its kind have lately cancelled, which stands in for a limit that was not stated."""

    # ------------------------------------------------ its way through the limiter

    stage = Stage.NEW

    line: Line | None = None
    """Where it waits or runs, unless it is NEW."""

    admitted_ms = accepted_ms = 0
    """When it was admitted, and by when a store that is behind has let its call in."""

    waited_ms = 0
    """See take_wait_ms."""

    # ------------------------------------------------ what its call has done

    plans = spent_ms = 0
    """How many plans it has begun, one for each call of a transaction; and their time on the client's loop."""

    has_written = False
    """It has sent more than reads, so it may hold locks."""

    is_given_up: Callable[[], bool] = bool
    has_left = False
    """Whether the caller of its running plan has left; and whether that was noticed."""

    has_failed = False
    """One of its plans has run out of time, was refused, or was left by its caller. A rollback does not change that."""

    may_rerun = False
    """Its attempt has lost a conflict or was deferred, so another follows."""

    is_deferred = False
    """A store has refused a call of its attempt, whose own timeout is shorter than that of all attempts."""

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
        if (line := self.line) is None or self.stage is Stage.WAITING:
            return
        self.notice_departure(line.limiter.now_ms())
        self.is_given_up = bool
        if is_last and self.stage is Stage.RUNNING:
            self.stage = Stage.OVER
            line.limiter.release(self)

    def tell(self, is_admitted: bool) -> None:
        """End its wait."""
        waiters, self.waiters = self.waiters, []
        self.stage = Stage.RUNNING if is_admitted else Stage.NEW
        if not is_admitted:  # the next call of its transaction may ask again
            self.line, self.is_given_up = None, bool
        for waiter in waiters:
            waiter(is_admitted)


class Duration:
    """The average time that calls have lately needed for something."""

    ms = 0.0
    """0: unknown."""

    learned_ms = 0

    def learn(self, took_ms: float, has_failed: bool, now_ms: int) -> None:
        """Note that a call has ended. One that has failed would have needed longer, so it cannot lower the average."""
        if took_ms > self.ms or not has_failed:
            kept = min(math.exp((self.learned_ms - now_ms) / MEMORY_MS), 1 - 1 / AVERAGED) if self.ms else 0
            self.ms, self.learned_ms = max(took_ms + (self.ms - took_ms) * kept, 1), now_ms


class Durations:
    """What calls need after their admission, and after a store that is behind has let them in."""

    def __init__(self) -> None:
        self.needed, self.rest = Duration(), Duration()

    def learn(self, permit: Permit, took_ms: float, now_ms: int) -> None:
        """Note that a permit has ended."""
        self.needed.learn(took_ms, permit.has_failed, now_ms)
        if permit.accepted_ms:
            self.rest.learn(now_ms - permit.accepted_ms, permit.has_failed, now_ms)


class Places(Protocol):
    """What a line needs of its limiter (limiter.py)."""

    durations: Durations
    cost_ms: float
    margin: float
    now_ms: Callable[[], int]

    def release(self, permit: Permit) -> None:
        """Free the place of a permit that has ended."""


class Line:
    """The waiting permits of one kind at one limiter, in the order of model/queue_order.py."""

    def __init__(self, limiter: Places, now_ms: int) -> None:
        self.limiter = limiter
        self.waiting: deque[Permit] = deque()
        """In the order of the deadlines."""
        self.running = 0
        """How many of its permits run."""
        self.used_ms = self._faded_ms = now_ms
        """When a permit last joined or ended."""
        self.calls = self._served = self._span_ms = 0.0
        """Within MEMORY_MS: the permits that were admitted, those that succeeded, and all time."""
        self.spent_ms = self.ended_ms = self.ended = 0.0
        """Likewise: the loop's time for all of its calls, that for those which have ended, and their number."""
        self._durations = Durations()

    def add(self, permit: Permit) -> None:
        """Queue a permit."""
        if self.waiting and self.waiting[-1].due_ms > permit.due_ms:
            insort(self.waiting, permit, key=_DUE)
        else:
            self.waiting.append(permit)

    def count_admission(self) -> None:
        """One more of its permits runs."""
        self.calls += 1
        self.running += 1

    def count_end(self) -> None:
        """One of its permits no longer runs."""
        self.running -= 1

    @property
    def cost_ms(self) -> float:
        """The loop's time for one of its calls: as for those that have ended, or more if those that run show that."""
        known_ms = self.ended_ms / self.ended if self.ended else self.limiter.cost_ms
        return max(known_ms, self.spent_ms / max(self.calls, 1))

    @property
    def use_ms(self) -> float:
        """The loop's time for its recent calls and the next one."""
        return (self.calls + 1) * self.cost_ms

    @property
    def served_per_ms(self) -> float:
        """The recent rate of its successes."""
        return self._served / max(self._span_ms, 1)

    def durations_for(self, permit: Permit, now_ms: int) -> Durations:
        """Those of its kind. A transaction whose kind has had none lately goes by all transactions."""
        is_stale = permit.has_reruns and now_ms > self._durations.needed.learned_ms + MEMORY_MS
        return self.limiter.durations if is_stale else self._durations

    def _needed_ms(self, now_ms: int) -> float:
        return self.durations_for(self.waiting[0], now_ms).needed.ms

    def _allowed_ms(self, now_ms: int) -> float:
        oldest = self.waiting[0]
        return oldest.limit_ms(now_ms) - oldest.reserve_ms - self.limiter.margin * self._needed_ms(now_ms)

    def claim(self, now_ms: int) -> Claim:
        """See model/queue_order.py. Pre: a permit waits."""
        allowed_ms = self._allowed_ms(now_ms)
        return Claim(self.use_ms, allowed_ms, self.waiting[0].arrived_ms + allowed_ms)

    def take_next(self, now_ms: int, drain_ms: float) -> Permit:
        """The oldest of the permits that can all be served in time. ``drain_ms`` is that of all kinds together."""
        waiting, at = self.waiting, 0
        if self._needed_ms(now_ms):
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
            if end_ms - now_ms <= LATE_SHARE * min(self._needed_ms(now_ms), end_ms - oldest.arrived_ms):
                return self.waiting.popleft()
        return None

    def fade(self, now_ms: int) -> None:
        """Let the past count less."""
        kept, self._faded_ms = math.exp((self._faded_ms - now_ms) / MEMORY_MS), now_ms
        self.calls, self._served = self.calls * kept, self._served * kept
        self.spent_ms, self.ended_ms, self.ended = self.spent_ms * kept, self.ended_ms * kept, self.ended * kept
        self._span_ms = MEMORY_MS - (MEMORY_MS - self._span_ms) * kept

    def learn(self, permit: Permit, took_ms: float, now_ms: int) -> None:
        """Note that a permit has ended."""
        self.fade(now_ms)
        self._served += not permit.has_failed
        self.ended_ms, self.ended = self.ended_ms + permit.spent_ms, self.ended + 1
        self._durations.learn(permit, took_ms, now_ms)
