"""The regions with load as a plan sees them, and what it costs to split one."""

from collections import defaultdict
from dataclasses import field

from flaredb.model.cluster import NO_SPLITS
from flaredb.model.cpu_load import BUSY_SHARE, SPANNING_COST, Cut, Obstacle, RegionLoad
from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_loads import FOLLOWER_SHARE
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.spanning import FACTOR_MAX, PHASES
from flaredb.pd.schedule.load.usages import LEVEL, LOAD_MIN, UNEVEN, Usages, Work
from flaredb.pd.schedule.view import View, voter_stores
from flaredb.support.lazy_dataclasses import dataclass

BATCH_COST = 0.5
"""Writes take this much more CPU time once the only region is split, because fewer share a log entry. The cost falls
quickly with the region's share of all writes, and by up to half if its batches are large."""

BATCHED_STEP_SHARE = 0.25
"""A leader that spends less on the fixed cost of steps has enough callers to make batches in each part as well."""

LEFT_OVER_WORK = 0.25
"""A store with less work, apart from its steps, is busy only with a few callers. A load that was worth a split keeps
more on each of three stores."""

_OBSTACLES = {
    Obstacle.NONE: "it has too small a share of its store's load",
    Obstacle.SERIAL: "its requests come one after the other, so a second core would not speed them up",
    Obstacle.ONE_KEY: "most of its requests go to one key",
    Obstacle.APPENDS: "its requests move along the keys, as appends do, so one part would get them all",
    Obstacle.SPANNING: "too many of its requests have keys on both sides of any bound",
    Obstacle.UPKEEP: "its store's CPU time goes to upkeep, or to a few very long requests",
}


@dataclass(frozen=True, slots=True)
class Place:
    """The stores of a region's voters, in ascending order, and the one that leads."""

    stores: tuple[StoreId, ...]
    leader: StoreId

    @property
    def followers(self) -> list[StoreId]:
        """The other stores."""
        return [at for at in self.stores if at != self.leader]


@dataclass(slots=True, eq=False)
class Part:
    """A region, or the keys of it from ``start_key`` to the next part."""

    whole: LoadedRegion
    start_key: bytes
    low: float
    high: float
    """The shares of the region's work that lie below its start and its end."""

    place: Place
    source: StoreId | None = None
    """The first store that the plan has relieved of it."""

    first_leader: StoreId | None = None
    """The store of the split region that leads it until it has been copied."""

    @property
    def share(self) -> float:
        """Its work, relative to that of the region before the plan."""
        return (self.high - self.low) * self.whole.factor

    @property
    def is_copied(self) -> bool:
        """True if its place has a store that lacks the region."""
        return self.place.stores != self.whole.place.stores


@dataclass(slots=True, eq=False)
class LoadedRegion:
    """A region in its leader's last report."""

    record: RegionRecord
    load: RegionLoad
    place: Place
    leading: float
    following: float
    """Cores of the leader, and of each follower."""

    batch_factor: float = 1.0
    factor: float = 1.0
    """By this the plan's splits multiply its work."""

    parts: list[Part] = field(default_factory=list)

    def leave_whole(self) -> None:
        """Make it one part, in its present place."""
        self.parts, self.factor = [Part(self, self.record.region.start_key, 0.0, 1.0, self.place)], 1.0

    def split_factor(self, cut: Cut) -> float:
        """The factor by which a split there multiplies its work."""
        return min(self.batch_factor * (1 + SPANNING_COST * cut.added), FACTOR_MAX)

    def is_spanned_at(self, cut: Cut) -> bool:
        """True if requests with keys on both sides would add noticeably to its work."""
        return self.split_factor(cut) > LEVEL * self.batch_factor

    def spread_time(self, cut: Cut, gain: float, step_share: float) -> float:
        """The time for its present work after a split there, if an even spread alone would divide that by ``gain``.

        More stores do not shorten the steps that a caller waits for, and a commit across regions has more of them. So
        such a split needs callers who now wait for each other instead, which shows as a low ``step_share``.
        """
        waited = step_share * min(SPANNING_COST * cut.added / PHASES, 1.0)
        return waited * PHASES + (1 - waited) * self.split_factor(cut) / gain

    @property
    def only_leading(self) -> float:
        """The cores that a transfer of the leader moves."""
        return self.leading - self.following

    @property
    def mean_load(self) -> float:
        """The cores of one replica, if all take turns to lead."""
        return self.following + self.only_leading / len(self.place.stores)

    @property
    def density(self) -> float:
        """Its load for each MiB."""
        return self.leading / max(self.record.size_mib, 1)


def place_of(record: RegionRecord) -> Place:
    """Pre: the leader is known."""
    assert record.leader is not None
    return Place(tuple(sorted(voter_stores(record))), record.leader.store_id)


def loaded_regions(view: View, usages: Usages) -> list[LoadedRegion]:
    """The regions in the stores' reports that still have that leader and range, each as one part."""
    regions = []
    followed: Work = defaultdict(float)
    read: Work = defaultdict(float)
    for store_id, cpu in usages.cpus.items():
        for load in cpu.regions:
            record = view.regions.by_id(load.region_id)
            if (
                record
                and load.region_id in view.tally(store_id).leaders
                and record.region.epoch.version == load.version
            ):
                leading = load.load * usages.counted[store_id]
                regions.append(LoadedRegion(record, load, place_of(record), leading, leading * load.write_share))
                for at in regions[-1].place.followers:
                    followed[at] += regions[-1].following
                    read[at] += load.load * load.replica_read_share
    # What a store spends neither on the regions that it leads nor on replica reads goes to the writes that it follows.
    shares = {
        at: max(cpu.load - sum(each.load for each in cpu.regions) - read[at], 0.0) * usages.counted[at] / followed[at]
        for at, cpu in usages.cpus.items()
        if followed[at]
    }
    writes = max(sum(region.following for region in regions), LOAD_MIN)
    for region in regions:
        batch_cost, step_share = BATCH_COST, usages.cpus[region.place.leader].step_share
        if 0 < step_share < BATCHED_STEP_SHARE:
            batch_cost *= max(step_share / BATCHED_STEP_SHARE, 0.5)
        region.batch_factor = 1 + batch_cost * region.load.write_share * (region.following / writes) ** 2
        measured = [min(shares[at], FOLLOWER_SHARE) for at in region.place.followers if at in shares]
        region.following *= sum(measured) / len(measured) if measured else FOLLOWER_SHARE
        region.following += region.leading * region.load.replica_read_share
        region.leave_whole()
    return regions


def is_ready(view: View, record: RegionRecord) -> bool:
    """True if nothing changes the region, and all its replicas vote and keep up, apart from unreachable ones."""
    weak = (*record.pending_peers, *(down.peer for down in record.down_peers))
    return (
        record.is_reported
        and not view.is_busy(record.region.id)
        and all(peer.role == PeerRole.VOTER for peer in record.region.peers)
        and not any(view.is_reachable(peer.store_id) for peer in weak)
    )


def _is_left_over(view: View, region: LoadedRegion) -> bool:
    """True for a slowed part whose stores are busy only with small batches. A copy would delay its merge."""
    bounds, loads = region.record.region, view.loads
    cpus = filter(None, map(view.cpu, region.place.stores))
    return (
        bounds.id in loads.slowed
        and (bounds.start_key in loads.bounds or bounds.end_key in loads.bounds)
        and all(cpu.share * (1 - cpu.step_share) < BUSY_SHARE for cpu in cpus)
    )


def move_refusal(view: View, region: LoadedRegion) -> str:
    """Why a plan must leave the region as it is; "" if it need not."""
    if region.load.obstacle in (Obstacle.SERIAL, Obstacle.UPKEEP):
        return _OBSTACLES[region.load.obstacle]
    if _is_left_over(view, region):
        return "it was split for a load that has ended, and one store can serve its present work"
    return "" if is_ready(view, region.record) else "its replicas are being changed, lag or are down"


def _obstacle(load: RegionLoad) -> str:
    text = _OBSTACLES[load.obstacle]
    if load.obstacle is not Obstacle.ONE_KEY or load.write_share > 0.5:
        return text
    if load.replica_read_share > 0.5:
        return f"{text}, which all its replicas serve already"
    return f"{text}, and mostly read it: with flaredb.open(..., replica_read=True), its followers serve them too"


def worthwhile_cuts(view: View, region: LoadedRegion, gain: float) -> tuple[list[Cut], str]:
    """The cuts that cost less than the ``gain`` of an even spread, or why there is none."""
    store, bounds = view.store(region.place.leader), region.record.region
    if store is None or store.stats is None or store.stats.split_size_bytes == NO_SPLITS:
        return [], "region-split-size is 0 on its store"
    points = set(filter(bounds.contains, view.split_points(cut.key for cut in region.load.cuts))) - {bounds.start_key}
    cuts = [cut for cut in region.load.cuts if cut.key in points]
    if not cuts:
        return [], _obstacle(region.load)
    # A cut near an end adds little, but only because little leaves with it. The middle shows what a spread costs.
    middle = min(cuts, key=lambda cut: max(cut.left, cut.right) if cut.added < 0.1 else 1 + abs(cut.below - 0.5))
    step_share = store.stats.cpu.step_share if store.stats.cpu else 0.0
    has_few_callers = 1 - step_share < LEFT_OVER_WORK and region.is_spanned_at(middle)
    cuts = [] if has_few_callers else [cut for cut in cuts if UNEVEN * region.spread_time(cut, gain, step_share) <= 1]
    if middle in cuts:
        return cuts, ""
    if UNEVEN * region.spread_time(middle, gain, 0.0) <= 1:
        return [], "its transactions would span regions, and too few callers wait to make up for that"
    factor = region.split_factor(middle)
    cause = "requests with keys in both parts" if factor > region.batch_factor**2 else "smaller batches of writes"
    return [], f"{cause} could add {factor - 1:.0%} to the work, and an even spread gains only {max(gain - 1, 0):.0%}"
