"""The CPU time that each region takes, as its leader's store has reported it.

The load of a region that PD has placed by load is *kept*: it is saved, and still counts while the application pauses.
So neither merges nor balance undo a spread overnight, or under a new leader of PD.
"""

from __future__ import annotations

from collections.abc import Sequence

from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.state import PdState
from flaredb.pd.cluster.store_tally import RegionSet
from flaredb.wire.pd_states import LoadRecord

FOLLOWER_SHARE = 0.5
"""A write takes a follower at most about this share of the leader's CPU time."""

REPORTED_MS = 30_000
"""A reported load counts for this long: a few heartbeats."""

KEPT_MS = 4 * 24 * 60 * 60_000
"""A load is kept until the region has had less than half of it for this long, which outlasts a long weekend."""

KEPT_PER_STORE = 32
"""Beyond that many, the oldest are forgotten. Otherwise a hot range that wanders would leave ever more regions."""

_GROWTH = 1.25
"""A kept load is saved again if it has grown by this factor."""

NO_LOAD = LoadRecord(0.0, 0.0)


class RegionLoads:
    """Loads are shares of a store's core, without the fixed cost of steps. Both tables have the oldest entry first."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._reported: dict[RegionId, tuple[LoadRecord, int, float]] = {}
        """With the time, and with the leader's load including its steps."""
        self._kept = {region_id: (load, 0) for region_id, load in state.loads()}
        self._began_ms: int | None = None
        self._now_ms = 0
        """Since the first report. So a new leader of PD keeps each load for the whole time again."""

    def of(self, region_id: RegionId) -> LoadRecord:
        """The region's kept load, or else its present one."""
        found = self._kept.get(region_id) or self._reported.get(region_id)
        return found[0] if found else NO_LOAD

    def measured(self, region_id: RegionId) -> float:
        """All that leading the region has taken lately."""
        return self._reported[region_id][2] if region_id in self._reported else 0.0

    def is_kept(self, region_id: RegionId) -> bool:
        """True if the region was placed by its load, which it still has or may get again."""
        return region_id in self._kept

    def total(self, leaders: RegionSet, followers: RegionSet) -> float:
        """The load of a store with these replicas."""
        kept, reported = self._kept.keys(), self._reported.keys()
        led, followed = (each.among(kept) | each.among(reported) for each in (leaders, followers))
        return sum(self.of(each).leading for each in led) + sum(self.of(each).following for each in followed)

    def total_kept(self, replicas: int) -> float:
        """The sum of all kept loads, if each region has so many replicas."""
        return sum(load.leading + (replicas - 1) * load.following for load, _ in self._kept.values())

    def report(self, cpu: CpuLoad | None, stores: int, now_ms: int) -> None:
        """Take the heartbeat of one of so many stores, and forget what is too old."""
        self._began_ms = now_ms if self._began_ms is None else self._began_ms
        self._now_ms = now_ms - self._began_ms
        if cpu is not None:
            for region in cpu.regions:
                leading = region.load / cpu.core * (1 - cpu.step_share)
                load = LoadRecord(leading, FOLLOWER_SHARE * leading * region.write_share)
                self._reported.pop(region.region_id, None)
                self._reported[region.region_id] = load, self._now_ms, region.load / cpu.core
                self._renew(region.region_id, load)
        while self._reported and self._now_ms - self._reported[oldest := next(iter(self._reported))][1] >= REPORTED_MS:
            del self._reported[oldest]
        while self._kept:
            oldest, (_, at_ms) = next(iter(self._kept.items()))
            if self._now_ms - at_ms < KEPT_MS and len(self._kept) <= KEPT_PER_STORE * stores:
                return
            self.forget(oldest)

    def _renew(self, region_id: RegionId, load: LoadRecord) -> None:
        kept = self.of(region_id)
        if self.is_kept(region_id) and 2 * self.measured(region_id) >= kept.leading:
            if load.leading > _GROWTH * kept.leading:  # the plan has measured the followers' share
                share = kept.following / kept.leading if kept.leading else FOLLOWER_SHARE
                kept = LoadRecord(load.leading, min(load.following, share * load.leading))
            self.keep(region_id, kept)

    def keep(self, region_id: RegionId, load: LoadRecord) -> None:
        """Keep this load for the region, from now on."""
        if self._kept.pop(region_id, (None,))[0] != load:
            self._state.cache_load(region_id, load)
        self._kept[region_id] = load, self._now_ms

    def divide(self, region_id: RegionId, new_ids: Sequence[RegionId]) -> None:
        """Share a kept load among the regions that a split is about to make."""
        if self.is_kept(region_id):
            load, count = self.of(region_id), len(new_ids) + 1
            for each in (*new_ids, region_id):
                self.keep(each, LoadRecord(load.leading / count, load.following / count))

    def forget(self, region_id: RegionId) -> None:
        """Keep the region's load no longer. It may be unknown."""
        if self._kept.pop(region_id, None) is not None:
            self._state.cache_load(region_id, None)

    def forget_all(self) -> None:
        """Leave all regions to merges and balance again."""
        for region_id in list(self._kept):
            self.forget(region_id)
