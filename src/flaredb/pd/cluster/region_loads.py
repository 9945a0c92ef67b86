"""The CPU time that each region takes, as its leader's store has reported it, and for how long PD goes by it.

The load of a region that PD has placed by load is *kept*: it still counts while the application pauses, so neither
merges nor balance undo a spread overnight. Each report of at least half of that load *renews* it. It is *given up*
once it has been gone for KEPT_MS, or for REPORTED_MS if it has not lasted for BURST_MS. If other work pays for the
region's bounds, it is given up sooner (schedule/load/undoing.py).

All that this depends on is saved, with times that are at most SAVED_MS old, so a new leader of PD decides alike.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.pd.cluster.given_up_loads import GivenUpLoads
from flaredb.pd.cluster.region_tree import RegionTree
from flaredb.pd.cluster.state import PEAK_LOAD_KEY, PdState
from flaredb.pd.cluster.store_tally import RegionSet
from flaredb.wire.pd_states import KeptLoadRecord, LoadOrigin, LoadRecord, PeakLoadRecord

FOLLOWER_SHARE = 0.5
"""A write takes a follower at most about this share of the leader's CPU time."""

REPORTED_MS = 30_000
"""A reported load counts for this long: a few heartbeats."""

CONFIRMED_MS = REPORTED_MS // 2
"""After a pause, a load is renewed only once it has been reported for this long. By then all stores have reported, so
PD knows whether it is a burst, or other work that the bounds slow down. Neither of these may keep a spread for ever."""

KEPT_MS = 4 * 24 * 60 * 60_000
"""It outlasts a long weekend."""

KEPT_PER_STORE = 32
"""Beyond that many, the oldest are forgotten."""

BURST_MS = 60_000
"""A load that ends sooner after it was placed was a burst."""

HELD_AGE_MS_MIN, HELD_FACTOR = 5 * 60_000, 4
"""The longer a load has been around, the likelier it returns, and needs its copies again. From this age on, they are
*held* against other work until the load has been gone for so many times its age."""

SAVED_MS = 2 * 60_000
"""A load is saved again after this time, or after a tenth of its age if that is less."""

_GROWTH = 1.25
"""A kept load or a peak is raised if it has grown by this factor, which is more than the noise of reports."""

NO_LOAD = LoadRecord(0.0, 0.0)


@dataclass(slots=True)
class _Kept:
    load: LoadRecord
    since_ms: int
    had_ms: int
    """When the load began, perhaps before an absence, and when it was last renewed."""

    needs_bounds: bool = False
    """PD has split for it although its requests would span regions."""

    origin: LoadOrigin = None
    saved_ms: int = 0
    """The ``had_ms`` of its row."""

    first_seen_ms: int = 0
    last_seen_ms: int = 0
    """The latest reports of the load that have no pause between them."""

    @property
    def age_ms(self) -> int:
        return self.had_ms - self.since_ms


class RegionLoads:
    """Loads are shares of a store's core, without the fixed cost of steps. Both tables have the oldest entry first.

    Times are unix milliseconds that never go back. ``advance`` must be called before anything else.
    """

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._reported: dict[RegionId, tuple[LoadRecord, int, float]] = {}
        """With the time, and with the leader's load including its steps."""
        self._kept = {region_id: _kept_of(saved) for region_id, saved in state.loads()}
        self._given_up = GivenUpLoads(state)
        self._peak = state.read(PEAK_LOAD_KEY, PeakLoadRecord) or PeakLoadRecord(0.0, 0)
        self._is_lull = False
        self._now_ms = self._listened_ms = 0
        self._began_ms: int | None = None
        self._offset_ms = 0
        """From the monotonic time of a step to unix time."""
        self.costly: Container[RegionId] = ()
        """The regions whose bounds only slow their present load. That load must not keep them for ever."""

    def advance(self, now_ms: int, wall_ms: int) -> None:
        """Take the clocks of a step."""
        if self._began_ms is None:
            self._began_ms, self._offset_ms, self._now_ms = now_ms, wall_ms - now_ms, wall_ms
            self._date_saved_loads()
        self._offset_ms = max(self._offset_ms, wall_ms - now_ms)
        self._now_ms, self._listened_ms = now_ms + self._offset_ms, now_ms - self._began_ms

    def _date_saved_loads(self) -> None:
        """Take loads without a time, as 0.9 saves them, and those of a clock that was ahead, as present ones."""
        for region_id, kept in self._kept.items():
            if not 0 < kept.had_ms <= self._now_ms:
                age_ms = kept.age_ms if kept.had_ms else KEPT_MS
                kept.since_ms, kept.had_ms = self._now_ms - age_ms, self._now_ms
                self._save(region_id)
        self._kept = dict(sorted(self._kept.items(), key=lambda item: item[1].had_ms))

    # ------------------------------------------------------------ what is known

    def of(self, region_id: RegionId) -> LoadRecord:
        """The region's kept load, or else its present one."""
        return self._kept[region_id].load if region_id in self._kept else self.present(region_id)

    def present(self, region_id: RegionId) -> LoadRecord:
        """The region's load in the last report."""
        return self._reported[region_id][0] if region_id in self._reported else NO_LOAD

    def measured(self, region_id: RegionId) -> float:
        """All that leading the region has taken lately."""
        return self._reported[region_id][2] if region_id in self._reported else 0.0

    def is_kept(self, region_id: RegionId) -> bool:
        """True if the region was placed by its load, which it still has or may get again."""
        return region_id in self._kept

    def is_lasting(self, region_id: RegionId) -> bool:
        """True if the region's kept load is old enough to outlast a pause."""
        return region_id in self._kept and self._kept[region_id].age_ms >= BURST_MS

    def is_held(self, region_id: RegionId) -> bool:
        """True if the region's kept load is too likely to return to be given up at the price of copies."""
        if (kept := self._kept.get(region_id)) is None or kept.age_ms < HELD_AGE_MS_MIN:
            return False
        return self._now_ms - kept.had_ms < HELD_FACTOR * kept.age_ms

    def has_other_work(self, region_id: RegionId) -> bool:
        """True if the region's bounds only slow its commits, and it was split for a load that they did not slow."""
        return region_id in self.costly and not (self.is_kept(region_id) and self._kept[region_id].needs_bounds)

    def origin(self, region_id: RegionId) -> LoadOrigin:
        """The split by load from which the region stems, also after its load was given up."""
        return self._kept[region_id].origin if region_id in self._kept else self._given_up.origin(region_id)

    def was_split_within(self, region_id: RegionId, ms: int) -> bool:
        """True if the region's origin is no older than that."""
        origin = self.origin(region_id)
        return origin is not None and abs(self._now_ms - origin[1]) < ms

    def awaits_peak(self, region_id: RegionId) -> bool:
        """True in a lull, if the region was placed for a lasting load."""
        return self._is_lull and self.is_lasting(region_id)

    def total(self, leaders: RegionSet, followers: RegionSet) -> float:
        """The load of a store with these replicas."""
        kept, reported = self._kept.keys(), self._reported.keys()
        led, followed = (each.among(kept) | each.among(reported) for each in (leaders, followers))
        return sum(self.of(each).leading for each in led) + sum(self.of(each).following for each in followed)

    def total_kept(self, replicas: int) -> float:
        """The sum of all kept loads, if each region has so many replicas."""
        return sum(each.load.leading + (replicas - 1) * each.load.following for each in self._kept.values())

    # ------------------------------------------------------------ reports

    def report(self, cpu: CpuLoad | None, stores: int) -> None:
        """Take the heartbeat of one of so many stores, and forget what is too old or too much."""
        if cpu is not None:
            for region in cpu.regions:
                leading = cpu.work_of(region.load)
                following = FOLLOWER_SHARE * leading * region.write_share + leading * region.replica_read_share
                load = LoadRecord(leading, following)
                self._reported.pop(region.region_id, None)
                self._reported[region.region_id] = load, self._now_ms, region.load / cpu.core
                self._renew(region.region_id, load)
        while self._reported and self._now_ms - self._reported[oldest := next(iter(self._reported))][1] >= REPORTED_MS:
            del self._reported[oldest]
        while len(self._kept) > KEPT_PER_STORE * stores:
            self.forget(next(iter(self._kept)))

    def _renew(self, region_id: RegionId, load: LoadRecord) -> None:
        kept = self._kept.get(region_id)
        if kept is None or 2 * load.leading < kept.load.leading:
            return
        if region_id in self.costly and self.is_lasting(region_id):
            kept.last_seen_ms = 0
            return
        if self._now_ms - kept.last_seen_ms >= REPORTED_MS:
            kept.first_seen_ms = self._now_ms
        kept.last_seen_ms = self._now_ms
        if self._now_ms - kept.first_seen_ms >= CONFIRMED_MS:
            old = kept.load
            share = old.following / old.leading if old.leading else FOLLOWER_SHARE  # as the plan has measured it
            grown = LoadRecord(load.leading, min(load.following, share * load.leading))
            self.keep(region_id, grown if load.leading > _GROWTH * old.leading else old)

    def note_work(self, cores: float) -> None:
        """Take the present load of all stores. The cluster has a *lull* while that is less than half of its peak."""
        peak, age_ms = self._peak, abs(self._now_ms - self._peak.had_ms)
        if not self._kept:
            peak = PeakLoadRecord(0.0, 0)
        elif age_ms >= KEPT_MS or cores > _GROWTH * peak.cores:
            peak = PeakLoadRecord(cores, self._now_ms)
        elif age_ms >= SAVED_MS and _GROWTH * cores >= peak.cores:
            peak = PeakLoadRecord(max(cores, peak.cores), self._now_ms)
        if peak != self._peak:
            self._peak = peak
            self._state.stage(PEAK_LOAD_KEY, peak)
        self._is_lull = 2 * cores < peak.cores

    # ------------------------------------------------------------ keeping

    def keep(self, region_id: RegionId, load: LoadRecord) -> None:
        """Keep this load for the region, which has it now."""
        kept = self._kept.pop(region_id, None) or _Kept(load, self._now_ms, self._now_ms, origin=self.origin(region_id))
        seen_ms = kept.first_seen_ms if self._now_ms - kept.last_seen_ms < REPORTED_MS else self._now_ms
        if kept.age_ms < BURST_MS and seen_ms - kept.had_ms >= REPORTED_MS:
            kept.since_ms = self._now_ms  # a second burst, before a new leader could give up the first
        is_due = kept.load != load or self._now_ms - kept.saved_ms >= min(SAVED_MS, kept.age_ms // 10)
        kept.load, kept.had_ms, kept.first_seen_ms, kept.last_seen_ms = load, self._now_ms, 0, self._now_ms
        self._kept[region_id] = kept
        if is_due:
            self._save(region_id)

    def note_origin(self, region_id: RegionId) -> None:
        """Take a region that is about to be split by load. Its parts inherit that, and so do theirs."""
        if region_id in self._kept:
            self._kept[region_id].origin = region_id, self._now_ms
            self._save(region_id)

    def note_spanning(self, region_id: RegionId) -> None:
        """Take a region that is about to be split although its requests will span the parts."""
        if region_id in self._kept:
            self._kept[region_id].needs_bounds = True
            self._save(region_id)

    def note_copied(self, region: Region) -> None:
        """Take a region of a spread that copies. If its load has returned, the absence counts towards its age."""
        kept, had_ms = self._kept.get(region.id), self._given_up.last_had_ms(region)
        if kept is not None and self._now_ms - KEPT_MS < had_ms < kept.since_ms:
            kept.since_ms = had_ms
            self._save(region.id)

    def divide(self, region_id: RegionId, new_ids: Sequence[RegionId]) -> None:
        """Share a kept load among the regions that a split is about to make."""
        if (old := self._kept.get(region_id)) is None:
            return
        count = len(new_ids) + 1
        for each in (*new_ids, region_id):
            self._kept[each] = replace(old, load=LoadRecord(old.load.leading / count, old.load.following / count))
            self._save(each)

    def _save(self, region_id: RegionId) -> None:
        kept = self._kept[region_id]
        kept.saved_ms, load = kept.had_ms, kept.load
        saved = load.leading, load.following, kept.since_ms, kept.had_ms
        self._state.cache_load(region_id, KeptLoadRecord(*saved, needs_bounds=kept.needs_bounds, origin=kept.origin))

    # ------------------------------------------------------------ giving up

    def give_up_gone(self, regions: RegionTree) -> bool:
        """Give up the loads that have been gone for too long. True if there were any.

        A new leader first waits until reports could have renewed each load.
        """
        count = len(self._kept)
        for region_id, kept in list(self._kept.items()) if self._listened_ms >= 2 * REPORTED_MS else ():
            if self._now_ms - kept.had_ms >= (KEPT_MS if self.is_lasting(region_id) else REPORTED_MS):
                if record := regions.by_id(region_id):
                    self.give_up(record.region)
                self.forget(region_id)
        return len(self._kept) < count

    def give_up(self, region: Region) -> None:
        """Forget the region's load, but remember where it was."""
        if kept := self._kept.get(region.id):
            self._given_up.add(region, kept.had_ms, self._now_ms, kept.origin)
            self.forget(region.id)

    def forget(self, region_id: RegionId) -> None:
        """Keep the region's load no longer. It may be unknown."""
        if self._kept.pop(region_id, None) is not None:
            self._state.cache_load(region_id, None)

    def forget_all(self) -> None:
        """Leave all regions to merges and balance again."""
        for region_id in list(self._kept):
            self.forget(region_id)


def _kept_of(saved: KeptLoadRecord) -> _Kept:
    """0.10 has saved twice the absence of a load that returned, instead of counting it towards the age."""
    load, since_ms = LoadRecord(saved.leading, saved.following), saved.since_ms - saved.patience_ms // 2
    return _Kept(load, since_ms, saved.had_ms, saved.needs_bounds, saved.origin, saved.had_ms)
