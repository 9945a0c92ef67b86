"""The stores whose regions PD does not copy for load: those that are away, or have just been.

A store that restarts leaves the load uneven for minutes, and in a rolling restart the next store follows. So PD
remembers an absence for as long as a load. It waits no more than twice as long for a store that stays away, or that
keeps failing.
"""

from flaredb.model.cluster import StoreStats
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_loads import KEPT_MS


class Absences:
    """Only in memory: a new leader of PD learns of the stores that are still away."""

    def __init__(self) -> None:
        self._away_ms: dict[StoreId, tuple[int, int]] = {}
        """The first and the last moment at which each store was known to be away."""
        self._started_s: dict[StoreId, int] = {}
        self._suspects: set[StoreId] = set()

    def suspect(self, store_id: StoreId) -> None:
        """Take a store that has lost a leader. PD waits until it hears more."""
        self._suspects.add(store_id)

    def note_heartbeat(self, stats: StoreStats, now_ms: int) -> None:
        """Take a sign of life. Its start time shows a restart that was too quick to be noticed otherwise."""
        at = stats.store_id
        if stats.is_stopping or self._started_s.get(at, stats.start_time_s) != stats.start_time_s:
            self.note_away(at, now_ms, now_ms)
        self._started_s[at] = stats.start_time_s
        self._suspects.discard(at)

    def note_away(self, store_id: StoreId, since_ms: int, now_ms: int) -> None:
        """Take a store that is away, or has been until now."""
        first_ms, last_ms = self._away_ms.get(store_id, (since_ms, now_ms))
        self._away_ms[store_id] = first_ms if now_ms - last_ms < KEPT_MS else since_ms, now_ms
        self._suspects.discard(store_id)

    def forget(self, store_id: StoreId) -> None:
        """Wait no longer for a store whose replicas are being replaced."""
        self._away_ms.pop(store_id, None)
        self._suspects.discard(store_id)

    def is_suspected(self, store_id: StoreId) -> bool:
        """True if the store may be away, although it is not disconnected yet."""
        return store_id in self._suspects

    def awaited(self, now_ms: int) -> set[StoreId]:
        """The stores for which copies wait."""
        ends_ms = {at: min(first + 2 * KEPT_MS, last + KEPT_MS) for at, (first, last) in self._away_ms.items()}
        return self._suspects | {at for at, end_ms in ends_ms.items() if now_ms < end_ms}
