"""The concurrency limiters of a client: for its own event loop, and for its first requests to a store (ADR 109).

Both limits behave like the window of TCP. They grow while there is room, and fall only on evidence of congestion. So
slow links, slow functions, locks and failed stores alone hold nothing back.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from flaredb.client.core.txn.admission.line import Durations, Line, Permit, Stage
from flaredb.model.load_control import FEW, LATE_SHARE, LONG_MEMORY_MS, MARGIN, STANDING_MS, TICK_MS
from flaredb.model.outcomes import BEHIND_MS
from flaredb.model.queue_order import light_below, next_kind

GROWTH = 1.05
"""In each tick, the limit for the loop grows by this factor and by one call, even if no call has ended."""

WINDOW_MIN = 16
"""So many first requests of a kind may always wait at a store, whose queue sees the deadlines of all clients."""


class Limiter:
    """Lets up to ``limit`` permits run at once. The others wait, in the order of model/queue_order.py.

    The owner calls ``advance`` regularly, and whenever ``on_room`` asks for it. All of this happens on one event loop.
    """

    margin = LATE_SHARE
    """A permit is expected to need so many times the usual time. The queues of a store serve older calls sooner."""

    def __init__(self, limit: float, now_ms: Callable[[], int], on_room: Callable[[Limiter], None]) -> None:
        self.limit, self.now_ms, self._on_room = limit, now_ms, on_room
        self.running: dict[Permit, bool] = {}
        """In the order of their admission, and whether each holds a place."""
        self._places = 0
        self.lines: dict[int, Line] = {}
        """By tag."""
        self.waiting = 0
        self.cost_ms = 0.0
        """The loop's time for a call of any kind, on average. It stands in for a kind that has ended none."""
        self._light_ms = 0.0
        """The use below which a kind is light."""
        self.durations = Durations()
        """Those of all transactions. They stand in for a kind that has had none lately."""

    def join(self, permit: Permit) -> None:
        """Admit a permit, or queue it."""
        now_ms = self.now_ms()
        if (line := self.lines.get(permit.tag)) is None:
            line = self.lines[permit.tag] = Line(self, now_ms)
        permit.stage, permit.line, permit.has_left, line.used_ms = Stage.WAITING, line, False, now_ms
        is_next = (self._has_room() and not self.waiting) or (self._needs_no_place(line) and not line.waiting)
        if is_next and now_ms < permit.due_ms:
            self._admit(permit, now_ms)
        else:
            self.waiting += 1
            line.add(permit)

    def _has_room(self) -> bool:
        return self._places + 1 <= self.limit

    def _needs_no_place(self, line: Line) -> bool:
        """Others can hold all places for long, so a light kind needs none while its running calls are little work."""
        is_little = line.running * line.cost_ms < STANDING_MS if line.ended else not line.running
        return is_little and line.use_ms < self._light_ms

    def advance(self) -> None:
        """Refuse the permits that cannot finish any more, and admit others while there is room."""
        now_ms, lines = self.now_ms(), list(self.lines.values())
        for line in lines:
            line.fade(now_ms)
            while (permit := line.take_overdue(now_ms)) is not None:
                self.waiting -= 1
                permit.tell(False)
        rate = sum(line.served_per_ms for line in lines)
        drain_ms = self.waiting / rate if rate else math.inf
        while ready := [it for it in lines if it.waiting and (self._has_room() or self._needs_no_place(it))]:
            line = next_kind({it: it.claim(now_ms) for it in ready}, self._light_ms, drain_ms)
            self.waiting -= 1
            self._admit(line.take_next(now_ms, drain_ms), now_ms)

    def _admit(self, permit: Permit, now_ms: int) -> None:
        assert permit.line is not None
        if is_admitted := not permit.notice_departure(now_ms):
            self.running[permit], permit.admitted_ms = not self._needs_no_place(permit.line), now_ms
            self._places += self.running[permit]
            permit.line.count_admission()
        permit.tell(is_admitted)

    def release(self, permit: Permit) -> None:
        """Learn from a permit that has ended, and free its place."""
        assert permit.line is not None
        permit.line.used_ms = now_ms = self.now_ms()
        # The deadline of a block is that of each of its calls.
        took_ms = (now_ms - permit.admitted_ms) / (1 if permit.has_reruns else max(permit.plans, 1))
        permit.line.learn(permit, took_ms, now_ms)
        if permit.has_reruns:
            self.durations.learn(permit, took_ms, now_ms)
        self._adapt(permit, took_ms, now_ms)
        if permit in self.running:
            self._free(permit)
        if self.waiting:
            self._on_room(self)

    def _free(self, permit: Permit) -> None:
        assert permit.line is not None
        self._places -= self.running.pop(permit)
        permit.line.count_end()

    def _adapt(self, _permit: Permit, _took_ms: float, _now_ms: int, /) -> None:
        """Adjust the limit to a permit that ends."""

    def drop_departed(self) -> None:
        """Look for callers that have left."""
        now_ms = self.now_ms()
        for permit in self.running:
            permit.notice_departure(now_ms)
        for line in list(self.lines.values()):
            if gone := [each for each in line.waiting if each.notice_departure(now_ms)]:
                kept = [each for each in line.waiting if not each.has_left]
                line.waiting.clear()
                line.waiting.extend(kept)
                self.waiting -= len(gone)
                for permit in gone:
                    permit.tell(False)

    def forget(self, now_ms: int) -> None:
        """Drop idle lines, and the places of permits past their deadline, which may never be ended."""
        while self.running and (oldest := next(iter(self.running))).due_ms < now_ms:
            self._free(oldest)
        for tag in [tag for tag, it in self.lines.items() if not it.waiting and now_ms > it.used_ms + LONG_MEMORY_MS]:
            del self.lines[tag]

    def close(self) -> None:
        """Refuse all permits that wait."""
        for line in list(self.lines.values()):
            while line.waiting:
                self.waiting -= 1
                line.waiting.popleft().tell(False)


class LoopLimiter(Limiter):
    """Limits all calls of a client together, so that its event loop finishes those that it has begun."""

    margin = MARGIN

    def __init__(self, limit: float, now_ms: Callable[[], int], on_room: Callable[[Limiter], None]) -> None:
        super().__init__(limit, now_ms, on_room)
        self._first_limit = limit
        self._last_delay_ms = self._late_until_ms = self._charged_ms = self._ended = 0
        self._is_behind = False
        self._charges_ms: list[int] = []
        """Those since the last tick."""

    def _admit(self, permit: Permit, now_ms: int) -> None:
        self._charged_ms = self.now_ms()  # it has had no part in what ran before
        super()._admit(permit, now_ms)

    def charge(self, permit: Permit) -> None:
        """Note that the code of a call has run. A full loop has spent the time since the last such note on it."""
        since_ms, self._charged_ms = self._charged_ms, self.now_ms()
        if self._charged_ms > since_ms and self.running:
            self._charges_ms.append(self._charged_ms - since_ms)
            if permit.line is not None:
                permit.spent_ms += self._charged_ms - since_ms
                permit.line.spent_ms += self._charged_ms - since_ms

    def tick(self, delay_ms: int) -> None:
        """Follow the delay of the event loop. As in CoDel, only a delay that lasts counts.

        It counts only as far as the calls explain it. Their few longest charges may be other code's, or idle time.
        """
        own_ms, self._charges_ms = sum(sorted(self._charges_ms)[:-FEW]), []
        standing_ms, self._last_delay_ms = min(delay_ms, self._last_delay_ms, own_ms), delay_ms
        self._is_behind, has_late_calls = standing_ms >= BEHIND_MS, self.now_ms() < self._late_until_ms
        if self._is_behind and has_late_calls:  # by Little's law, so many would leave it just behind
            fitting = self._places * (TICK_MS + BEHIND_MS) / (TICK_MS + standing_ms)
            self.limit = max(min(self.limit, fitting), FEW)
        else:
            used, slow_start = min(self._places, self.limit), not has_late_calls and delay_ms < BEHIND_MS
            # What cheap calls have earned says nothing of the next ones, so an unused limit is not kept.
            kept = min(self.limit, max(2 * used, self._first_limit))
            self.limit = max(kept, GROWTH * used + 1 + slow_start * min(self._ended, used))
        lines, self._ended = self.lines.values(), 0
        self.cost_ms = sum(line.ended_ms for line in lines) / (sum(line.ended for line in lines) or 1)
        self._light_ms = light_below([line.calls * line.cost_ms for line in lines])

    def _adapt(self, permit: Permit, took_ms: float, now_ms: int, /) -> None:
        self._ended += 1
        took_ms += permit.admitted_ms - permit.arrived_ms
        if self._is_behind and (permit.has_failed or took_ms > LATE_SHARE * permit.limit_ms(permit.arrived_ms)):
            self._late_until_ms = now_ms + LONG_MEMORY_MS


class StoreLimiter(Limiter):
    """Limits the first requests of one kind that wait at one store, so that it need not refuse many of them."""

    def __init__(self, now_ms: Callable[[], int], on_room: Callable[[Limiter], None]) -> None:
        super().__init__(math.inf, now_ms, on_room)

    def tick(self, is_full: bool, most: float) -> None:
        """``is_full``: the store is, for this kind. ``most``: this kind's share of the connection."""
        if not is_full:
            self.limit = max(self.limit, len(self.running) + 1) if self.waiting else math.inf
        elif self.limit == math.inf:
            self.limit = max(len(self.running), WINDOW_MIN)
        else:
            self.limit = min(self.limit, max(most, 1))

    def _adapt(self, permit: Permit, took_ms: float, _now_ms: int, /) -> None:
        allowed_ms = permit.arrived_ms + permit.limit_ms(permit.admitted_ms) - permit.reserve_ms - permit.admitted_ms
        if permit.has_failed:
            self.limit = max(min(self.limit, len(self.running)) - 1, WINDOW_MIN)
        elif took_ms <= LATE_SHARE * allowed_ms:
            self.limit += 1
