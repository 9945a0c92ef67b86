"""The stores for which PD waits before it copies anything for load: those that are away, or have just been.

A store that restarts leaves the load uneven for minutes, and in a rolling restart the next store follows.
"""

from __future__ import annotations

from flaredb.model.ids import StoreId

AWAITED_MS_MAX = 10 * 60_000
"""PD waits no longer for a store that stays away, or that keeps failing."""

RESTART_MS = 5 * 60_000
"""Within this time after a store's return, it has its leaders again, and a rolling restart goes on."""

SUSPECTED_MS = 30_000
"""A late heartbeat or a lost leader may have other causes. Within this time PD knows whether the store was away."""


class Absences:
    """Only in memory: a new leader of PD learns of the stores that are still away."""

    def __init__(self) -> None:
        self._waits: dict[StoreId, tuple[int, int]] = {}
        """Since when, and until when."""
        self._started_s: dict[StoreId, int] = {}

    def note_silent(self, store_id: StoreId, silence_ms: int, now_ms: int, *, is_disconnected: bool) -> None:
        """Take a store whose heartbeat is overdue."""
        self._wait(store_id, now_ms - silence_ms, now_ms, RESTART_MS if is_disconnected else SUSPECTED_MS)

    def note_start(self, store_id: StoreId, started_s: int, now_ms: int) -> None:
        """Take the start time in a store's heartbeat, which shows a restart between two heartbeats."""
        if self._started_s.get(store_id, started_s) != started_s:
            self._wait(store_id, now_ms, now_ms, RESTART_MS)
        self._started_s[store_id] = started_s

    def note_lost_leader(self, store_id: StoreId, now_ms: int) -> None:
        """Take a store that has lost a leader without an order."""
        self._wait(store_id, now_ms, now_ms, SUSPECTED_MS)

    def awaited(self, now_ms: int) -> set[StoreId]:
        """The stores for which copies wait."""
        return {at for at, (since, until) in self._waits.items() if now_ms < min(until, since + AWAITED_MS_MAX)}

    def _wait(self, store_id: StoreId, since_ms: int, now_ms: int, wait_ms: int) -> None:
        began_ms, until_ms = self._waits.get(store_id, (since_ms, 0))
        self._waits[store_id] = began_ms if now_ms < until_ms else since_ms, max(until_ms, now_ms + wait_ms)
