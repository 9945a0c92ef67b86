"""The concurrency limiters of a client: for its own event loop, and for its first requests to a store (ADR 109).

Both limits behave like the window of TCP. They grow while there is room, and fall only on evidence of congestion. So
slow links, slow functions, locks and failed stores alone hold nothing back.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from operator import attrgetter

from flaredb.client.core.txn.admission.line import Line, Permit, RestTime
from flaredb.model.load_control import FEW, LATE_SHARE, LONG_MEMORY_MS, TICK_MS
from flaredb.model.outcomes import BEHIND_MS

GROWTH = 1.05
"""A limit that is near what the loop can bear grows by this factor and by one call in each tick."""

LIGHT_SHARE = 0.5
"""A kind is light if it would get all that it uses even if the kinds shared only this part of their present use."""

WINDOW_MIN = 16
"""So many first requests of a kind may always wait at a store, whose queue sees the deadlines of all clients."""

_USE = attrgetter("use_ms")


def _light_use(uses: Iterable[float]) -> float:
    """The use below which a kind is light: the level of a max-min fair division."""
    ordered = sorted(uses, reverse=True)
    left = LIGHT_SHARE * sum(ordered)
    while ordered and ordered[-1] * len(ordered) < left:
        left -= ordered.pop()
    return left / max(len(ordered), 1)


class Limiter:
    """Lets up to ``limit`` permits run at once. The others wait, and the kind with the least use is next.

    The owner calls ``advance`` regularly, and whenever ``on_room`` asks for it. All of this happens on one event loop.
    """

    def __init__(self, limit: float, now_ms: Callable[[], int], on_room: Callable[[Limiter], None]) -> None:
        self.limit, self.now_ms, self._on_room = limit, now_ms, on_room
        self.running: dict[Permit, None] = {}
        """In the order of their admission."""
        self.lines: dict[int, Line] = {}
        """By tag."""
        self.waiting = 0
        self._light_ms = 0.0
        """The use below which a kind is light."""
        self.rest = RestTime()
        """That of all transactions. It stands in for a kind that has had none lately."""

    def join(self, permit: Permit) -> None:
        """Admit a permit, or queue it."""
        now_ms = self.now_ms()
        if (line := self.lines.get(permit.tag)) is None:
            line = self.lines[permit.tag] = Line(self, now_ms)
        permit.line, permit.has_left, line.used_ms = line, False, now_ms
        if self._has_room() and not self.waiting and now_ms < permit.due_ms:
            self._admit(permit, now_ms)
        elif permit.is_single and line.use_ms < self._light_ms:  # transactions could hold all places for too long
            self._admit(permit, now_ms, needs_place=False)
        else:
            self.waiting += 1
            line.add(permit)

    def _has_room(self) -> bool:
        return len(self.running) + 1 <= self.limit

    def advance(self) -> None:
        """Refuse the permits that cannot finish any more, and admit others while there is room."""
        now_ms, lines = self.now_ms(), list(self.lines.values())
        for line in lines if self.waiting else ():
            line.fade(now_ms)
            while (permit := line.take_overdue(now_ms)) is not None:
                self.waiting -= 1
                permit.tell(False)
        self._light_ms = _light_use(map(_USE, lines)) if self.waiting else 0
        rate = sum(line.served_per_ms for line in lines)
        drain_ms = self.waiting / rate if rate else math.inf
        while self._has_room() and (lines := [line for line in lines if line.waiting]):
            line = min([it for it in lines if it.is_urgent(now_ms, drain_ms)] or lines, key=_USE)
            self.waiting -= 1
            self._admit(line.take_next(now_ms, drain_ms), now_ms)

    def _admit(self, permit: Permit, now_ms: int, needs_place: bool = True) -> None:
        if not permit.notice_departure(now_ms):
            if needs_place:
                self.running[permit] = None
            permit.is_admitted, permit.admitted_ms = True, now_ms
        permit.tell(permit.is_admitted)

    def release(self, permit: Permit) -> None:
        """Learn from a permit that has ended, and free its place."""
        assert permit.line is not None
        permit.line.used_ms = now_ms = self.now_ms()
        # The deadline of a block is that of each of its calls.
        took_ms = (now_ms - permit.admitted_ms) / (1 if permit.has_reruns else max(permit.plans, 1))
        permit.line.learn(permit, took_ms, now_ms)
        if permit.has_reruns:
            self.rest.learn(permit, now_ms)
        self._adapt(permit, took_ms, now_ms)
        self.running.pop(permit, None)
        if self.waiting:
            self._on_room(self)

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
            del self.running[oldest]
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

    def __init__(self, limit: float, now_ms: Callable[[], int], on_room: Callable[[Limiter], None]) -> None:
        super().__init__(limit, now_ms, on_room)
        self._last_delay_ms = self._late_until_ms = self._charged_ms = 0
        self._is_behind = False
        self._charges_ms: list[int] = []
        """Those since the last tick."""

    def _admit(self, permit: Permit, now_ms: int, needs_place: bool = True) -> None:
        self._charged_ms = self.now_ms()  # it has had no part in what ran before
        super()._admit(permit, now_ms, needs_place)

    def charge(self, tag: int) -> None:
        """Note that the code of a kind has run. A full loop has spent the time since the last such note on it."""
        since_ms, self._charged_ms = self._charged_ms, self.now_ms()
        if self._charged_ms > since_ms and self.running:
            self._charges_ms.append(self._charged_ms - since_ms)
        if self.waiting and tag in self.lines:
            self.lines[tag].use_ms += self._charged_ms - since_ms

    def tick(self, delay_ms: int) -> None:
        """Follow the delay of the event loop. As in CoDel, only a delay that lasts counts.

        It counts only as far as the calls explain it. Their few longest charges may be other code's, or idle time.
        """
        own_ms, self._charges_ms = sum(sorted(self._charges_ms)[:-FEW]), []
        standing_ms, self._last_delay_ms = min(delay_ms, self._last_delay_ms, own_ms), delay_ms
        self._is_behind, has_late_calls = standing_ms >= BEHIND_MS, self.now_ms() < self._late_until_ms
        if self._is_behind and has_late_calls:  # by Little's law, so many would leave it just behind
            fitting = len(self.running) * (TICK_MS + BEHIND_MS) / (TICK_MS + standing_ms)
            self.limit = max(min(self.limit, fitting), FEW)
        else:
            growth = GROWTH if has_late_calls or delay_ms >= BEHIND_MS else 2
            self.limit = max(self.limit, growth * len(self.running) + 1)

    def _adapt(self, permit: Permit, took_ms: float, now_ms: int, /) -> None:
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
