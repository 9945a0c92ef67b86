"""The CPU time that each region takes, as its leader's store has reported it.

The load of a region that PD has placed by load is *kept*: it is saved, and still counts while the application pauses.
So neither merges nor balance undo a spread overnight, or under a new leader of PD. Only a load that has not lasted is
*given up* sooner: if it was a burst, has moved to other keys, or has left only costs. If it then returns, PD is more
patient the next time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Sequence

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.pd.cluster.region_tree import RegionTree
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
"""Beyond that many, the oldest are forgotten."""

BURST_MS = 60_000
"""A load that ends sooner after it was placed was a burst."""

LASTING_MS = 5 * 60_000
"""A load that has lasted so long is expected to return, whatever other load there is meanwhile."""

RETURN_MS = 10 * 60_000
"""A load that has returned is spread within this time. Later ones in its range count as new."""

GIVEN_UP_MAX = 256

_GROWTH = 1.25
"""A kept load is saved again if it has grown by this factor."""

NO_LOAD = LoadRecord(0.0, 0.0)


@dataclass(slots=True)
class _Kept:
    load: LoadRecord
    since_ms: int
    had_ms: int
    """When the region last had half of the load."""

    patience_ms: int = 0
    """Twice the absence after which it has returned."""

    needs_bounds: bool = False
    """Its transactions have spanned regions, and were too many for one store."""


@dataclass(slots=True)
class _GivenUp:
    region: Region
    had_ms: int
    returned_ms: int | None = None


class RegionLoads:
    """Loads are shares of a store's core, without the fixed cost of steps. Both tables have the oldest entry first."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._reported: dict[RegionId, tuple[LoadRecord, int, float]] = {}
        """With the time, and with the leader's load including its steps."""
        self._kept = {region_id: _Kept(load, -KEPT_MS, 0) for region_id, load in state.loads()}
        self._given_up: deque[_GivenUp] = deque(maxlen=GIVEN_UP_MAX)
        self._began_ms: int | None = None
        self._now_ms = 0
        """Since the first report. So a new leader of PD keeps each load for the whole time again."""
        self.costly: Container[RegionId] = ()
        """The regions whose bounds only slow their present load. That load must not keep them for ever."""
        self._peak, self._peak_ms, self._is_lull = 0.0, 0, False

    def of(self, region_id: RegionId) -> LoadRecord:
        """The region's kept load, or else its present one."""
        if region_id in self._kept:
            return self._kept[region_id].load
        return self._reported[region_id][0] if region_id in self._reported else NO_LOAD

    def measured(self, region_id: RegionId) -> float:
        """All that leading the region has taken lately."""
        return self._reported[region_id][2] if region_id in self._reported else 0.0

    def is_kept(self, region_id: RegionId) -> bool:
        """True if the region was placed by its load, which it still has or may get again."""
        return region_id in self._kept

    def patience_ms(self, region_id: RegionId) -> int:
        """For how long the region's load may be gone without being given up, because it has lasted or returned."""
        if (kept := self._kept.get(region_id)) is None:
            return 0
        return KEPT_MS if kept.had_ms - kept.since_ms >= LASTING_MS else kept.patience_ms

    def note_work(self, cores: float) -> None:
        """Take the present load of all stores. The cluster has a *lull* while that is less than half of its peak."""
        if not self._kept or self._now_ms - self._peak_ms >= KEPT_MS or cores > self._peak:
            self._peak = cores
        self._is_lull = 2 * cores < self._peak
        if _GROWTH * cores >= self._peak:
            self._peak_ms = self._now_ms

    def awaits_peak(self, region_id: RegionId) -> bool:
        """True in a lull, if the region was placed for a load that is expected to return."""
        return self._is_lull and (self.patience_ms(region_id) > 0 or self.needs_bounds(region_id))

    def needs_bounds(self, region_id: RegionId) -> bool:
        """True if the region's kept load has been worth the cost of transactions across regions."""
        return region_id in self._kept and self._kept[region_id].needs_bounds

    def note_needed(self, region_ids: Iterable[RegionId]) -> None:
        """Take regions with more transactions across their bounds than one store could serve."""
        for region_id in filter(self.is_kept, region_ids):
            self._kept[region_id].needs_bounds = True

    def total(self, leaders: RegionSet, followers: RegionSet) -> float:
        """The load of a store with these replicas."""
        kept, reported = self._kept.keys(), self._reported.keys()
        led, followed = (each.among(kept) | each.among(reported) for each in (leaders, followers))
        return sum(self.of(each).leading for each in led) + sum(self.of(each).following for each in followed)

    def total_kept(self, replicas: int) -> float:
        """The sum of all kept loads, if each region has so many replicas."""
        return sum(each.load.leading + (replicas - 1) * each.load.following for each in self._kept.values())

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
            oldest, kept = next(iter(self._kept.items()))
            if self._now_ms - kept.had_ms < KEPT_MS and len(self._kept) <= KEPT_PER_STORE * stores:
                return
            self.forget(oldest)

    def _renew(self, region_id: RegionId, load: LoadRecord) -> None:
        had = self._kept.get(region_id)
        if had is None or (region_id in self.costly and had.had_ms - had.since_ms >= BURST_MS):
            return
        kept = had.load
        if 2 * self.measured(region_id) >= kept.leading:
            if load.leading > _GROWTH * kept.leading:  # the plan has measured the followers' share
                share = kept.following / kept.leading if kept.leading else FOLLOWER_SHARE
                kept = LoadRecord(load.leading, min(load.following, share * load.leading))
            self.keep(region_id, kept)

    def keep(self, region_id: RegionId, load: LoadRecord) -> None:
        """Keep this load for the region, from now on."""
        kept = self._kept.pop(region_id, None)
        if kept is None or kept.load != load:
            self._state.cache_load(region_id, load)
        kept = self._kept[region_id] = kept or _Kept(load, self._now_ms, self._now_ms)
        kept.load, kept.had_ms = load, self._now_ms

    def note_placed(self, region: Region) -> None:
        """Take a region that a plan splits or moves. If its load was given up, outlast twice that absence."""
        if (kept := self._kept.get(region.id)) is None:
            return
        for each in self._given_up:
            if each.region.overlaps(region):
                each.returned_ms = each.returned_ms or self._now_ms
                if self._now_ms - each.returned_ms < RETURN_MS and each.returned_ms - each.had_ms < KEPT_MS:
                    kept.patience_ms = max(kept.patience_ms, 2 * (each.returned_ms - each.had_ms))

    def divide(self, region_id: RegionId, new_ids: Sequence[RegionId]) -> None:
        """Share a kept load among the regions that a split is about to make.

        A present load may be new to each of them. One that pauses could not show that it lasts, so they inherit that.
        """
        if self.is_kept(region_id):
            old, count = self._kept[region_id], len(new_ids) + 1
            load = LoadRecord(old.load.leading / count, old.load.following / count)
            is_paused = self._now_ms - old.had_ms >= REPORTED_MS
            patience_ms = self.patience_ms(region_id) if is_paused else 0
            for each in (*new_ids, region_id):
                self.keep(each, load)
                new = self._kept[each]
                new.since_ms = max(old.since_ms, self._now_ms - BURST_MS)
                new.patience_ms, new.needs_bounds = patience_ms, old.needs_bounds

    def give_up_gone(self, regions: RegionTree, *, is_spreading: bool) -> bool:
        """Give up the loads that were bursts. True if there were any.

        If PD ``is_spreading`` other load, the application does not pause. Then a short load has moved on that has
        been gone for longer than it lasted.
        """
        count = len(self._kept)
        for region_id, kept in list(self._kept.items()):
            lasted_ms, gone_ms = kept.had_ms - kept.since_ms, self._now_ms - kept.had_ms
            is_gone = gone_ms >= max(REPORTED_MS, self.patience_ms(region_id))
            if is_gone and (lasted_ms < BURST_MS or (is_spreading and lasted_ms < gone_ms)):
                if record := regions.by_id(region_id):
                    self.give_up(record.region)
                self.forget(region_id)
        return len(self._kept) < count

    def give_up(self, region: Region, gone_ms: int = 0) -> None:
        """Forget the region's load, but remember where it was. It has been gone for at least ``gone_ms``."""
        if region.id in self._kept:
            self._given_up.append(_GivenUp(region, min(self._kept[region.id].had_ms, self._now_ms - gone_ms)))
            self.forget(region.id)

    def forget(self, region_id: RegionId) -> None:
        """Keep the region's load no longer. It may be unknown."""
        if self._kept.pop(region_id, None) is not None:
            self._state.cache_load(region_id, None)

    def forget_all(self) -> None:
        """Leave all regions to merges and balance again."""
        for region_id in list(self._kept):
            self.forget(region_id)
