"""Checks that every key has one owner at each version: splits and merges give a range away at a higher version."""

from __future__ import annotations

from flaredb.model.ids import RegionId
from flaredb.model.region import Region, ranges_overlap
from flaredb.sim.world import Violation


class Owners:
    """Every range that a region has ever had, by its version."""

    def __init__(self) -> None:
        self._ranges: dict[int, dict[RegionId, tuple[bytes, bytes]]] = {}

    def note(self, region: Region) -> None:
        """Add a region as a replica has it. Errors: Violation if another region has had its keys at this version."""
        if not region.peers:
            return
        known = self._ranges.setdefault(region.epoch.version, {})
        bounds = region.start_key, region.end_key
        if known.get(region.id) == bounds:
            return
        if region.id in known:
            raise Violation(f"region {region.id} has two ranges at version {region.epoch.version}")
        for other, range_of_other in known.items():
            if ranges_overlap(*bounds, *range_of_other):
                raise Violation(f"regions {region.id} and {other} have the same keys at version {region.epoch.version}")
        known[region.id] = bounds
