"""Remembers when regions were split, because those are not merged soon."""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.bounds import bound_hash
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord

HOT_BOUND_MS = 60 * 60_000
"""How long the bound from the split of a hot region stays, so that load that comes in waves finds it there."""


class RecentSplits:
    """Since when each region has been as it is. Only kept while merges are on."""

    def __init__(self) -> None:
        self._since: dict[RegionId, tuple[int, int]] = {}
        """Version and core time."""
        self._held_until_ms: dict[int, int] = {}
        """By the hash of a bound."""

    def hold(self, bounds: Iterable[int], now_ms: int) -> None:
        """Note the hashes of the keys at which a hot region is split."""
        self._held_until_ms = {bound: until_ms for bound, until_ms in self._held_until_ms.items() if until_ms > now_ms}
        self._held_until_ms.update(dict.fromkeys(bounds, now_ms + HOT_BOUND_MS))

    def is_held(self, key: bytes, now_ms: int) -> bool:
        """True if a hot region was split at this key lately."""
        return bool(self._held_until_ms) and self._held_until_ms.get(bound_hash(key), 0) > now_ms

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
