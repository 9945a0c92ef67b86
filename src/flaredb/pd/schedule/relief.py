"""Chooses how to relieve a saturated store of a region's load: by a move, by a split and a move, or not at all."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cluster import NO_SPLITS
from flaredb.model.cpu_load import Cut, Obstacle, RegionLoad
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.filters import BALANCE_TARGET, lasting_refusal, leader_target_refusal, passing_refusal
from flaredb.pd.schedule.forecast import Forecast, Headroom
from flaredb.pd.schedule.loads import Move
from flaredb.pd.schedule.operator import Kind
from flaredb.pd.schedule.space import calm_refusal
from flaredb.pd.schedule.view import View, roles

MOVE_GAIN_MIN = 1.1
SPLIT_GAIN_MIN = 1.2
"""By so much throughput must be able to grow. A margin above the errors of the estimate, so that nothing moves back."""

REPLICA_GAIN_MIN = 1.1
"""Each replica that is copied must gain this much over a plan that copies none."""

_OBSTACLES = {
    Obstacle.NONE: "it has too small a share of its store's load",
    Obstacle.SERIAL: "its requests come one after the other, so a second core would not speed them up",
    Obstacle.ONE_KEY: "most of its requests go to one key",
    Obstacle.APPENDS: "its requests move along the keys, as appends do, so one part would get them all",
    Obstacle.SPANNING: "too many of its requests have keys on both sides of any bound",
    Obstacle.UPKEEP: "its store's CPU time goes to upkeep, or to a few very long requests",
}


@dataclass(frozen=True, slots=True)
class Relief:
    """A move of a region, or of one part after a split at ``cut``."""

    record: RegionRecord
    move: Move
    cut: Cut | None
    moves_left: bool
    headroom: Headroom
    gain: float
    """The factor by which throughput could grow."""

    @property
    def is_worthwhile(self) -> bool:
        """True if it gains enough."""
        return self.gain >= (MOVE_GAIN_MIN if self.cut is None else SPLIT_GAIN_MIN)

    @property
    def rank(self) -> tuple[bool, float]:
        """The highest is chosen."""
        copies = len(self.move.wanted.keys() - roles(self.record).keys())
        return self.is_worthwhile, self.gain / REPLICA_GAIN_MIN**copies / (1 if self.cut is None else SPLIT_GAIN_MIN)

    @property
    def reason(self) -> str:
        """Why it is done, as a clause."""
        assert self.record.leader is not None
        return (
            f"store {self.record.leader.store_id} had no CPU time left, and with store {self.move.leader} throughput "
            f"could grow by {self.gain - 1:.0%}"
        )


def loaded_regions(view: View, forecast: Forecast, store_id: StoreId) -> Iterator[tuple[RegionRecord, RegionLoad]]:
    """The regions in the store's report that it still leads, with the same range."""
    for load in forecast.cpus[store_id].regions if store_id in forecast.cpus else ():
        record = view.regions.by_id(load.region_id)
        if record is not None and record.leader is not None and record.leader.store_id == store_id:
            if record.region.epoch.version == load.version:
                yield record, load


def best_relief(view: View, forecast: Forecast, record: RegionRecord, load: RegionLoad) -> Relief | str:
    """The best way to move load of a region off its leader's store, or why none is worthwhile."""
    assert record.leader is not None
    source = record.leader.store_id
    if load.obstacle in (Obstacle.SERIAL, Obstacle.UPKEEP):
        return _OBSTACLES[load.obstacle]
    if not record.is_healthy() or view.is_busy(record.region.id):
        return "its replicas are being changed, lag or are down"
    moves = list(_moves(view, forecast, record))
    if not moves:
        return "no other store can take its leader now"
    stats = view.stores.get(source).stats
    may_split = stats is not None and stats.split_size_bytes != NO_SPLITS
    points = [key for key in view.split_points(cut.key for cut in load.cuts) if record.region.contains(key)]
    cuts = [cut for cut in load.cuts if may_split and cut.key in points and cut.key != record.region.start_key]
    parts: list[tuple[Cut | None, bool, float, float]] = [(None, False, 0.0, 1.0)]
    parts += [part for cut in cuts for part in ((cut, True, cut.right, cut.left), (cut, False, cut.left, cut.right))]
    now = forecast.now(source).factor
    options = []
    for cut, moves_left, staying, moving in parts:
        for move in moves:
            if cut is None and view.loads.has_left(record.region.id, move.leader, view.now_ms):
                continue
            headroom = forecast.after(record, load, move, staying, moving)
            options.append(Relief(record, move, cut, moves_left, headroom, headroom.factor / now))
    best = max(options, key=lambda relief: relief.rank, default=None)
    if best is not None and best.is_worthwhile:
        return best
    if not cuts:
        return _OBSTACLES[load.obstacle] if may_split else "region-split-size is 0 on its store"
    return _too_little(max((relief for relief in options if relief.cut is not None), key=lambda relief: relief.gain))


def _too_little(relief: Relief) -> str:
    assert relief.cut is not None
    store_id = relief.headroom.store_id
    limit = f"the core of store {store_id} would be nearly full afterwards"
    if relief.headroom.is_shared:
        limit = f"the machine or container of store {store_id} has too few idle cores"
    added = relief.cut.left + relief.cut.right - 1
    spanning = f", and requests with keys in both parts would add {added:.0%} to the work" if added >= 0.2 else ""
    return f"throughput could grow by less than {SPLIT_GAIN_MIN - 1:.0%}, as {limit}{spanning}"


def _moves(view: View, forecast: Forecast, record: RegionRecord) -> Iterator[Move]:
    """Each possible leader of the present replicas, and of those after the busiest stores have given theirs away."""
    assert record.leader is not None
    source, config, locations = record.leader.store_id, view.config, view.locations()
    settled = {at for at in forecast.cpus if (view.stores.get(at).heard_at_ms or 0) >= view.loads.settled_ms(at)}

    def leaders(wanted: Iterable[StoreId]) -> Iterator[StoreId]:
        for at in wanted:
            if at != source and at in settled and locations.is_remote(at) <= locations.is_remote(source):
                if not leader_target_refusal(view, at, BALANCE_TARGET):
                    yield at

    wanted = roles(record)
    if view.controller.count(Kind.LEADER) < config.leader_schedule_limit:
        yield from (Move(wanted, at) for at in leaders(wanted))
    if view.controller.count(Kind.REGION) >= config.region_schedule_limit:
        return
    free = sorted(settled - wanted.keys(), key=lambda at: (-forecast.spare(at), forecast.cpus[at].load, at))
    spread = locations.total(list(wanted))
    loads = {at: forecast.cpus[at].load if at in forecast.cpus else 0.0 for at in wanted}
    for old in sorted(wanted, key=lambda at: (at != source, -loads[at], at)):
        others = {at: role for at, role in wanted.items() if at != old}
        apart = (at for at in free if locations.total([*others, at]) >= spread)
        new = next((at for at in apart if _takes_replica(view, record, at)), None)
        if new is not None:
            free.remove(new)
            wanted = others | {new: wanted[old]}
            yield from (Move(wanted, at) for at in leaders(wanted))


def _takes_replica(view: View, record: RegionRecord, store_id: StoreId) -> bool:
    store = view.stores.get(store_id)
    return not (
        lasting_refusal(view, record, store) or passing_refusal(view, record, store) or calm_refusal(view, store_id)
    )
