"""A permit, and the line in which permits wait inside one client until there is room for them (ADR 109)."""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Hashable
from operator import attrgetter

from flaredb.model.observed_timeouts import ObservedTimeouts

CANCELLATIONS_MS = 10_000
"""A client with few calls sees few cancellations, so it remembers each for so long."""

_DUE = attrgetter("due_ms")


class Permit:
    """The claim of one call or transaction to a place in its line, from its arrival to its end."""

    line: Line | None = None
    """Where it waits or runs. None before it has joined one, and after that has refused it."""

    key: bytes | None = None
    """The first key that its call uses, if that is known."""

    first_store = 0
    """The store of that key; 0: unknown."""

    tag = 0
    """Of its kind, once it has joined a limiter (model/call_kinds.py)."""

    is_single = False
    """It belongs to a call on one key, and shares its limiter only with calls to the same store."""

    is_exempt = False
    """Its call continues work, so it joins no line, and only carries that work's tag."""

    ends_early = False
    """Its snapshot or scan may stay open for long, or never be ended, so it counts only until its first read."""

    due_ms = admitted_ms = accepted_ms = 0
    """Its deadline, when it was admitted, and when a store that is behind responded to its first request."""

    waited_ms = 0
    """See take_wait_ms."""

    is_admitted = is_over = False
    """Whether it has got a place; and whether it has given that back."""

    requests = 0
    """How many it has sent, without first ones that had no effect."""

    is_given_up: Callable[[], bool] = bool
    """Whether the caller of its running plan has left."""

    has_reruns = may_rerun = False
    """Whether it belongs to run_transaction; and whether its attempt has lost a conflict, so that another follows."""

    is_deferred = False
    """A store has refused the first call of its attempt, whose own timeout is shorter than that of all attempts."""

    has_left = False
    """Its line has noticed that its caller has left."""

    is_refused = False
    """A store has refused its first request because of overload."""

    is_late = False
    """One of its plans has run out of time, was refused, or was left by its caller. A rollback does not change that."""

    peers = 0
    """How many permits ran once it was admitted, itself included. 0 if it does not count against the limit."""

    plans = running_plans = 0
    """How many plans it has begun, and how many of them run. A transaction has one for each of its calls."""

    busy_ms = 0
    """For how long any of its plans has run. While one runs, the present time must be added to this."""

    def __init__(self, kind: Hashable, arrived_ms: int) -> None:
        self.kind, self.arrived_ms = kind, arrived_ms
        self.waiters: list[Callable[[bool], None]] = []
        """Each is told whether it is admitted."""

    def take_wait_ms(self) -> int:
        """How long the plan that begins now has waited. That counts towards its timeout, and no other plan's."""
        waited_ms, self.waited_ms = self.waited_ms, 0
        return waited_ms

    def begin_plan(self, now_ms: int) -> None:
        """Note that a plan begins. Pre: it is admitted."""
        self.busy_ms -= 0 if self.running_plans else now_ms
        self.running_plans += 1
        self.plans += 1
        self.has_left = False

    def end_plan(self, is_last: bool) -> None:
        """Note that a plan has ended."""
        if (line := self.line) is None or not self.running_plans:
            return
        line.notice_departure(self)
        self.running_plans -= 1
        self.is_given_up = bool
        if not self.running_plans:
            self.busy_ms += line.now_ms()
        if is_last and not self.is_over:
            self.is_over = True
            line.release(self)


class Line:
    """Lets up to ``limit`` calls with similar time limits run at once, and queues the others (model/queue_order.py).

    A call joins with its permit, and is released at its end. The owner calls ``advance`` regularly, and whenever
    ``on_room`` asks for it. All of this happens on one event loop.
    """

    def __init__(self, owner: object, limit: float, now_ms: Callable[[], int], on_room: Callable[[], None]) -> None:
        self.owner = owner
        """The Admission of the event loop that may use it."""
        self.limit, self.now_ms, self._on_room = limit, now_ms, on_room
        self.used_ms = now_ms()
        """When a call last joined or ended. The owner drops a line that has been idle for long."""
        self.running: dict[Permit, None] = {}
        """The permits that count against the limit, in the order of their admission."""
        self.waiting: deque[Permit] = deque()
        """In the order of the deadlines."""
        self.cancellations = ObservedTimeouts(CANCELLATIONS_MS)
        """After how long calls have lately been cancelled, which stands in for a time limit that was not stated."""
        self._samples = 0
        """How many calls have ended. The moving averages give the first ones more weight."""
        self._peers = 0.0
        """The average concurrency: how many calls ran when one was admitted."""
        self._held_ms = self._needed_ms = 0.0
        """The average time for which a call holds its place; and the part of that to which its deadline applies."""
        self._served = 1.0
        """The share of the admitted calls that end in time. The others must not make the line look fast."""

    def limit_ms(self, permit: Permit, now_ms: int) -> int:
        """The time that a call has from its arrival: as stated, or less if its caller will probably cancel it."""
        shortest_ms, patient_ms = self.cancellations.limits_ms(now_ms)
        stated_ms = permit.due_ms - permit.arrived_ms
        return min(stated_ms, shortest_ms) if now_ms - permit.arrived_ms < patient_ms else stated_ms

    def join(self, permit: Permit, due_ms: int) -> None:
        """Admit a call, or queue it."""
        self.used_ms = now_ms = self.now_ms()
        permit.line, permit.due_ms, permit.has_left = self, due_ms, False
        if len(self.running) + 1 <= self.limit and not self.waiting and now_ms < due_ms:
            self._admit(permit, now_ms)
        elif self._is_elsewhere(permit, now_ms):
            self._admit(permit, now_ms, counts=False)
        elif self.waiting and self.waiting[-1].due_ms > due_ms:
            insort(self.waiting, permit, key=_DUE)
        else:
            self.waiting.append(permit)

    def _is_elsewhere(self, _permit: Permit, _now_ms: int, /) -> bool:
        """True if a call does not need what the others wait for."""
        return False

    def _is_straggler(self, _permit: Permit, _now_ms: int, /) -> bool:
        """True if a call that can wait no longer is admitted beyond the limit."""
        return False

    def advance(self) -> None:
        """Refuse the calls that cannot finish any more, and admit others while there is room."""
        now_ms, waiting = self.now_ms(), self.waiting
        while waiting and self._is_too_late(waiting[0], now_ms):
            if self._is_straggler(permit := waiting.popleft(), now_ms):
                self._admit(permit, now_ms)
            else:
                _tell(permit, False)
        while waiting and len(self.running) + 1 <= self.limit:
            at = max(len(waiting) - self._fitting(self.limit_ms(waiting[0], now_ms)), 0)
            permit = waiting[at]
            del waiting[at]
            self._admit(permit, now_ms)

    def _fitting(self, limit_ms: int) -> int:
        """How many waiting calls can be served in time."""
        at_once = min(self.limit, self._peers + 1) if self._samples else self.limit
        return max(int(at_once * self._served * (limit_ms - self._needed_ms) / max(self._held_ms, 0.1)), 1)

    def _is_too_late(self, oldest: Permit, now_ms: int) -> bool:
        """One that is passed over anyway is refused sooner than one of a burst that may just fit."""
        limit_ms = oldest.due_ms - oldest.arrived_ms
        factor = 3 if len(self.waiting) > self._fitting(limit_ms) else 1
        return oldest.due_ms - now_ms <= factor * min(self._needed_ms / 2, limit_ms / 5)

    def _admit(self, permit: Permit, now_ms: int, counts: bool = True) -> None:
        if not self.notice_departure(permit):
            if counts:
                self.running[permit] = None
            permit.is_admitted, permit.admitted_ms, permit.peers = True, now_ms, counts * len(self.running)
        _tell(permit, permit.is_admitted)

    def notice_departure(self, permit: Permit) -> bool:
        """True if a call's caller has left. The first time, its age counts as a time limit."""
        if not permit.has_left and permit.is_given_up():
            permit.has_left, permit.is_late, now_ms = True, True, self.now_ms()
            self.cancellations.note_limit(now_ms - permit.arrived_ms, now_ms)
        return permit.has_left

    def drop_departed(self) -> None:
        """Look for callers that have left."""
        for permit in list(self.running):
            self.notice_departure(permit)
        if gone := [each for each in self.waiting if each.is_given_up() and self.notice_departure(each)]:
            kept = [each for each in self.waiting if not each.has_left]
            self.waiting.clear()
            self.waiting.extend(kept)
            for permit in gone:
                _tell(permit, False)

    def release(self, permit: Permit) -> None:
        """Learn from a call that has ended, and free its place."""
        self.used_ms = now_ms = self.now_ms()
        self.running.pop(permit, None)
        if permit.peers:
            self._samples += 1
            busy_ms = max(permit.busy_ms + (now_ms if permit.running_plans else 0), 1)
            self._learn(permit, busy_ms, 1 / min(self._samples, max(self._peers, 4)), now_ms)
        if self.waiting:
            self._on_room()

    def _learn(self, permit: Permit, busy_ms: int, weight: float, now_ms: int, /) -> None:
        held_ms = now_ms - permit.admitted_ms
        self._held_ms += (held_ms - self._held_ms) * weight
        needed_ms = held_ms if permit.has_reruns else busy_ms / permit.plans
        if needed_ms > self._needed_ms or not permit.is_late:
            self._needed_ms += (needed_ms - self._needed_ms) * weight
        self._served += ((not permit.is_late) - self._served) * weight
        self._peers += (permit.peers - self._peers) * weight

    def close(self) -> None:
        """Refuse all calls that wait."""
        while self.waiting:
            _tell(self.waiting.popleft(), False)


def _tell(permit: Permit, is_admitted: bool) -> None:
    waiters, permit.waiters = permit.waiters, []
    if not is_admitted:  # the next call of its transaction may ask again
        permit.line, permit.is_given_up = None, bool
    for waiter in waiters:
        waiter(is_admitted)
