"""Remembers when regions were split, because those are not merged soon, and why."""

from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord

CAUSES_MAX = 4_096


class RecentSplits:
    """Since when each region has been as it is. Only kept while merges are on."""

    def __init__(self) -> None:
        self._since: dict[RegionId, tuple[int, int]] = {}
        """Version and core time."""
        self.causes: dict[RegionId, str] = {}
        """Why the last split of each region was begun, the oldest first. Kept whether merges are on or not."""

    def note_cause(self, region_ids: list[RegionId], cause: str) -> None:
        """Take the regions that a split is about to make."""
        for region_id in region_ids:
            self.causes.pop(region_id, None)
            self.causes[region_id] = cause
            if len(self.causes) > CAUSES_MAX:
                del self.causes[next(iter(self.causes))]

    def report(self, record: RegionRecord, now_ms: int, *, has_merged: bool) -> None:
        """Take a region as it was reported. ``has_merged``: it has just replaced others."""
        region_id, version = record.region.id, record.region.epoch.version
        known = self._since.get(region_id)
        if known is None or (known[0] != version and not has_merged):
            self._since[region_id] = version, now_ms
        elif known[0] != version:
            self._since[region_id] = version, known[1]

    def forget(self, region_id: RegionId) -> None:
        """Remove a region, which may be unknown."""
        self._since.pop(region_id, None)

    def clear(self) -> None:
        """Forget all, because merges are off."""
        self._since.clear()

    def age_ms(self, region_id: RegionId, now_ms: int) -> int:
        """For how long the region is known not to have been split."""
        known = self._since.get(region_id)
        return now_ms - known[1] if known is not None else 0
