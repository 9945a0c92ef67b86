"""How long the callers in a queue wait before they give up, as learned from those who have."""

from __future__ import annotations

from flaredb.model.load_control import MARGIN, MEMORY_MS

LIMIT_MS_MIN = 50
"""A caller who leaves sooner had another reason than a time limit."""


class ObservedTimeouts:
    """The time limits that have run out in one queue lately. While there are any, the queue is overloaded.

    An overloaded queue that served its oldest waiter would serve everybody just too late. So it passes over the waiters
    who are close to such a limit. Those who outlast all these limits are patient, and get their place back.
    """

    __slots__ = ("_alike", "_period_ms", "_periods")

    def __init__(self, period_ms: int = MEMORY_MS, alike: ObservedTimeouts | None = None) -> None:
        """A limit counts for one to two periods. ``alike`` learns it too, and stands in while this knows none."""
        self._period_ms, self._alike = period_ms, alike
        self._periods: dict[int, tuple[int, int]] = {}
        """The shortest and the longest limit, by the number of each period in which they count."""

    def note_limit(self, limit_ms: int, now_ms: int) -> None:
        """Note that a caller has given up after so long."""
        if self._alike is not None:
            self._alike.note_limit(limit_ms, now_ms)
        if limit_ms >= LIMIT_MS_MIN:
            earlier, self._periods = self._periods, {}
            for period in (now_ms // self._period_ms, now_ms // self._period_ms + 1):
                shortest_ms, longest_ms = earlier.get(period, (limit_ms, limit_ms))
                self._periods[period] = min(shortest_ms, limit_ms), max(longest_ms, limit_ms)

    def limits_ms(self, now_ms: int) -> tuple[int, int]:
        """The shortest limit, and the age from which a waiter counts as patient. Both are 0 without an overload."""
        shortest_ms, longest_ms = self._periods.get(now_ms // self._period_ms, (0, 0))
        if not shortest_ms and self._alike is not None:
            return self._alike.limits_ms(now_ms)
        return shortest_ms, int(MARGIN * longest_ms)
