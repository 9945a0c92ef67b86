"""The CPU time that each region takes, as its leader's store has reported it, and for how long PD goes by it.

The load of a region that PD has placed by load is *kept*: it still counts while the application pauses, so neither
merges nor balance undo a spread overnight. Each report of at least half of that load *renews* it. It is *given up*
once it has been gone for its holding time:

    KEPT_MS             if it has lasted for LASTING_MS
    twice its absence   if it was given up before, and has returned
    REPORTED_MS         if it has lasted for less than BURST_MS
    KEPT_MS             otherwise; but only as long as it has lasted if PD has to spread another load meanwhile, and
                        not at all if its bounds only add cost (schedule/load/spanning.py)

All that this depends on is saved, with times that are at most SAVED_MS old, so a new leader of PD decides alike.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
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
"""The longest holding time, which outlasts a long weekend."""

KEPT_PER_STORE = 32
"""Beyond that many, the oldest are forgotten."""

BURST_MS = 60_000
"""A load that ends sooner after it was placed was a burst."""

LASTING_MS = 5 * 60_000
"""A load that has lasted so long is expected to return, whatever other load there is meanwhile."""

SAVED_MS = 2 * 60_000
"""A lasting load is saved again after this time. A younger one is at each report, because seconds decide about it."""

_GROWTH = 1.25
"""A kept load or a peak is raised if it has grown by this factor, which is more than the noise of reports."""

NO_LOAD = LoadRecord(0.0, 0.0)


@dataclass(slots=True)
class _Kept:
    load: LoadRecord
    since_ms: int
    had_ms: int
    """When the load was last renewed."""

    patience_ms: int = 0
    """Twice the absence after which it has returned."""

    needs_bounds: bool = False
    """Its transactions have spanned regions, and were too many for one store."""

    origin: LoadOrigin = None
    saved_ms: int = 0
    """The ``had_ms`` of its row."""

    first_seen_ms: int = 0
    last_seen_ms: int = 0
    """The latest reports of the load that have no pause between them."""

    @property
    def lasted_ms(self) -> int:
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
                lasted_ms = kept.lasted_ms if kept.had_ms else LASTING_MS
                kept.since_ms, kept.had_ms = self._now_ms - lasted_ms, self._now_ms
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

    def is_on_trial(self, region_id: RegionId) -> bool:
        """True if the region's kept load may be given up within minutes, as a burst or for the cost of its bounds.

        A new leader does not know that cost at first.
        """
        kept = self._kept.get(region_id)
        if kept is None or self.patience_ms(region_id) or kept.needs_bounds:
            return False
        return kept.lasted_ms < BURST_MS or region_id in self.costly or self._listened_ms < REPORTED_MS

    def has_ended(self, region_id: RegionId) -> bool:
        """True if the region has less than half of its kept load."""
        return 2 * self.present(region_id).leading < self.of(region_id).leading

    def origin(self, region_id: RegionId) -> LoadOrigin:
        """The split by load from which the region stems, also after its load was given up."""
        return self._kept[region_id].origin if region_id in self._kept else self._given_up.origin(region_id)

    def was_split_within(self, region_id: RegionId, ms: int) -> bool:
        """True if the region's origin is no older than that."""
        origin = self.origin(region_id)
        return origin is not None and abs(self._now_ms - origin[1]) < ms

    def patience_ms(self, region_id: RegionId) -> int:
        """For how long the region's load may be gone without being given up, because it has lasted or returned."""
        if (kept := self._kept.get(region_id)) is None:
            return 0
        return KEPT_MS if kept.lasted_ms >= LASTING_MS else kept.patience_ms

    def is_awaited(self, region_id: RegionId) -> bool:
        """True if the region's load has lasted or returned, and has not been gone for as long as it may be."""
        return self.is_kept(region_id) and self._now_ms - self._kept[region_id].had_ms < self.patience_ms(region_id)

    def awaits_peak(self, region_id: RegionId) -> bool:
        """True in a lull, if the region was placed for a load that is expected to return."""
        return self._is_lull and (self.patience_ms(region_id) > 0 or self.needs_bounds(region_id))

    def needs_bounds(self, region_id: RegionId) -> bool:
        """True if the region's kept load has been worth the cost of transactions across regions."""
        return region_id in self._kept and self._kept[region_id].needs_bounds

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
        if kept is None or self.has_ended(region_id):
            return
        if region_id in self.costly and kept.lasted_ms >= BURST_MS:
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

    def note_needed(self, region_ids: Iterable[RegionId]) -> None:
        """Take regions with more transactions across their bounds than one store could serve."""
        for region_id in region_ids:
            if self.is_kept(region_id) and not self.needs_bounds(region_id):
                self._kept[region_id].needs_bounds = True
                self._save(region_id)

    # ------------------------------------------------------------ keeping

    def keep(self, region_id: RegionId, load: LoadRecord) -> None:
        """Keep this load for the region, which has it now."""
        kept = self._kept.pop(region_id, None) or _Kept(load, self._now_ms, self._now_ms, origin=self.origin(region_id))
        seen_ms = kept.first_seen_ms if self._now_ms - kept.last_seen_ms < REPORTED_MS else self._now_ms
        if kept.lasted_ms < BURST_MS and seen_ms - kept.had_ms >= max(REPORTED_MS, kept.patience_ms):
            kept.since_ms = self._now_ms  # a second burst, before a new leader could give up the first
        is_young = kept.saved_ms - kept.since_ms < LASTING_MS
        is_due = is_young or kept.load != load or self._now_ms - kept.saved_ms >= SAVED_MS
        kept.load, kept.had_ms, kept.first_seen_ms, kept.last_seen_ms = load, self._now_ms, 0, self._now_ms
        self._kept[region_id] = kept
        if is_due:
            self._save(region_id)

    def note_origin(self, region_id: RegionId) -> None:
        """Take a region that is about to be split by load. Its parts inherit that, and so do theirs."""
        if region_id in self._kept:
            self._kept[region_id].origin = region_id, self._now_ms
            self._save(region_id)

    def note_placed(self, region: Region) -> None:
        """Take a region of a spread that copies. If its load was given up, outlast twice that absence."""
        if (kept := self._kept.get(region.id)) is None:
            return
        absences_ms = [each for each in self._given_up.note_return(region, self._now_ms) if each < KEPT_MS]
        if (patience_ms := 2 * max(absences_ms, default=0)) > kept.patience_ms:
            kept.patience_ms = patience_ms
            self._save(region.id)

    def divide(self, region_id: RegionId, new_ids: Sequence[RegionId]) -> None:
        """Share a kept load among the regions that a split is about to make.

        A present load may be new to each of them. One that pauses could not show that it lasts, so they inherit that.
        """
        if (old := self._kept.get(region_id)) is None:
            return
        count = len(new_ids) + 1
        piece = replace(old, load=LoadRecord(old.load.leading / count, old.load.following / count))
        if self._now_ms - old.had_ms < REPORTED_MS:
            piece.since_ms, piece.had_ms = max(old.since_ms, self._now_ms - BURST_MS), self._now_ms
            piece.patience_ms = 0
        for each in (*new_ids, region_id):
            self._kept[each] = replace(piece)
            self._save(each)

    def _save(self, region_id: RegionId) -> None:
        kept = self._kept[region_id]
        kept.saved_ms, load = kept.had_ms, kept.load
        saved = load.leading, load.following, kept.since_ms, kept.had_ms, kept.patience_ms, kept.needs_bounds
        self._state.cache_load(region_id, KeptLoadRecord(*saved, kept.origin))

    # ------------------------------------------------------------ giving up

    def give_up_gone(self, regions: RegionTree, *, is_spreading: bool) -> bool:
        """Give up the loads that have been gone for their holding times. True if there were any.

        If PD ``is_spreading`` other load, the application does not pause. Then a short load has moved on that has
        been gone for longer than it lasted. A new leader first waits until reports could have renewed each load.
        """
        count = len(self._kept)
        for region_id, kept in list(self._kept.items()) if self._listened_ms >= 2 * REPORTED_MS else ():
            gone_ms = self._now_ms - kept.had_ms
            is_short = kept.lasted_ms < BURST_MS or (is_spreading and kept.lasted_ms < gone_ms)
            if gone_ms >= (min(max(REPORTED_MS, self.patience_ms(region_id)), KEPT_MS) if is_short else KEPT_MS):
                if record := regions.by_id(region_id):
                    self.give_up(record.region)
                self.forget(region_id)
        return len(self._kept) < count

    def give_up(self, region: Region, gone_ms: int = 0) -> None:
        """Forget the region's load, but remember where it was. It has been gone for at least ``gone_ms``."""
        if kept := self._kept.get(region.id):
            self._given_up.add(region, min(kept.had_ms, self._now_ms - gone_ms), self._now_ms, kept.origin)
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
    load = LoadRecord(saved.leading, saved.following)
    return _Kept(load, saved.since_ms, saved.had_ms, saved.patience_ms, saved.needs_bounds, saved.origin, saved.had_ms)
