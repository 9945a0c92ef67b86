"""Keeps leaders from flapping between a preferred zone that fails again and again, and the others."""

from __future__ import annotations

SETTLE_MS = 10_000
"""How long a store or a member of PD must have been well before leadership returns to it."""

PAUSE_MS_MAX = 300_000
FORGET_MS = 2 * PAUSE_MS_MAX


class LeaderReturns:
    """The recent returns of each group's leader. The least time between two doubles with each one."""

    def __init__(self) -> None:
        self._last: dict[int, tuple[int, int]] = {}
        """The time of the last return and the pause after it, oldest first."""

    def wait_ms(self, group_id: int, now_ms: int) -> int:
        """How long the leader must still stay away; 0 if it may return."""
        at_ms, pause_ms = self._last.get(group_id, (now_ms, 0))
        return max(0, at_ms + pause_ms - now_ms)

    def note(self, group_id: int, now_ms: int) -> None:
        """The leader returns now."""
        self.forget_old(now_ms)
        _, pause_ms = self._last.pop(group_id, (0, 0))
        self._last[group_id] = (now_ms, min(PAUSE_MS_MAX, 2 * pause_ms or SETTLE_MS))

    def forget_old(self, now_ms: int) -> None:
        """Forget the groups whose last return is long ago."""
        while self._last:
            group_id, (at_ms, _) = next(iter(self._last.items()))
            if now_ms - at_ms < FORGET_MS:
                return
            del self._last[group_id]
