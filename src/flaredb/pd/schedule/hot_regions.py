"""The regions that have many requests."""

from __future__ import annotations

from collections.abc import Iterator

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord

HOT_KEYS_PER_S = 500
"""Keys read and written in a second from which a region is hot: a few per cent of what a store can do."""

REPORT_SECONDS_MIN = 10
"""A shorter period, as in a new leader's first report, says too little."""


@dataclass(slots=True)
class Load:
    """What a hot region has to do."""

    keys_per_s: float
    version: int
    """The region's version: another one means other keys."""

    reports: int = 1
    """How many reports in a row said that a region of this version is hot. The first may count what was before."""


class HotRegions:
    """The load of each hot region, from its leader's reports.

    Bound: a cluster has no more hot regions than it serves HOT_KEYS_PER_S keys in a second.
    """

    def __init__(self) -> None:
        self._loads: dict[RegionId, Load] = {}

    def __contains__(self, region_id: RegionId) -> bool:
        return region_id in self._loads

    def __iter__(self) -> Iterator[tuple[RegionId, Load]]:
        return iter(self._loads.items())

    def report(self, record: RegionRecord) -> None:
        """Take what the region's leader has reported last."""
        if record.interval_s < REPORT_SECONDS_MIN:
            return
        rate = (record.keys_read + record.keys_written) / record.interval_s
        known = self._loads.get(record.region.id)
        version = record.region.epoch.version
        if rate < HOT_KEYS_PER_S:
            self.forget(record.region.id)
        elif known is None or known.version != version:
            self._loads[record.region.id] = Load(rate, version)
        else:
            known.keys_per_s = rate
            known.reports += 1

    def forget(self, region_id: RegionId) -> None:
        """Remove a region, which may be unknown."""
        self._loads.pop(region_id, None)
