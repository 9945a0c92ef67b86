"""Chooses how to relieve a saturated store of a region's load: by a move, by a split and a move, or not at all.

Throughput grows only once all of the fullest stores have been relieved. So a single step need only leave the stores
that it concerns less full than the saturated one was; the gain is asked of the even spread that the steps approach.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cluster import NO_SPLITS
from flaredb.model.cpu_load import Cut, Obstacle, RegionLoad
from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.filters import BALANCE_TARGET, lasting_refusal, leader_target_refusal, passing_refusal
from flaredb.pd.schedule.forecast import Forecast, Work
from flaredb.pd.schedule.loads import Move
from flaredb.pd.schedule.operator import Kind
from flaredb.pd.schedule.space import calm_refusal
from flaredb.pd.schedule.view import View, roles

START_GAIN_MIN, FURTHER_GAIN_MIN = 1.15, 1.09
"""By so much an even spread must let throughput grow, with the work that a split adds: for a first step, and for one
within FURTHER_MS of another. The difference keeps the noise of reports from ending a cluster's rest."""

FURTHER_MS = 60_000

STEP_GAIN_MIN = 1.03
"""The saturated store's usage, relative to the highest one that a step leaves there or causes elsewhere."""

SPANNING_MAX = 2.0
"""Requests with keys in both parts may add this many times the work that leaves with a part."""

COPY_COST, SPLIT_COST = 0.15, 0.3
"""A plan must be better by this share for each replica that it copies, and for a split."""

COPIES_MAX, LEADERS_MAX, TARGETS_MAX = 3, 2, 6
"""The search is bounded: replicas that one step moves, new leaders tried for them, and stores tried for a replica."""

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
    """A move of a region, or of one part after a split at ``cut``, that takes load off ``source``."""

    source: StoreId
    record: RegionRecord
    load: RegionLoad
    move: Move
    cut: Cut | None
    moves_left: bool
    rank: float
    """How much it lowers the sum of the squares of all usages, for its cost. The highest is chosen."""

    even_gain: float

    @property
    def reason(self) -> str:
        """Why it is done, as a clause."""
        return (
            f"store {self.source} had no CPU time left, and with an even spread throughput could grow by "
            f"{self.even_gain - 1:.0%}"
        )


@dataclass(frozen=True, slots=True)
class _Part:
    """What moves, and what stays, as shares of the region's work."""

    moving: float = 1.0
    staying: float = 0.0
    cut: Cut | None = None
    is_left: bool = False
    added: float = 0.0
    """The load that the split adds to all stores together."""


def gain_min(view: View) -> float:
    """By how much an even spread must let throughput grow for a step to be taken now."""
    return FURTHER_GAIN_MIN if view.loads.has_changed(FURTHER_MS, view.now_ms) else START_GAIN_MIN


def loaded_regions(view: View, forecast: Forecast, store_id: StoreId) -> Iterator[tuple[RegionRecord, RegionLoad]]:
    """The regions in the store's report that it still leads, with the same range."""
    for load in forecast.cpus[store_id].regions if store_id in forecast.cpus else ():
        if record := _still_led(view, store_id, load):
            yield record, load


def followed_regions(view: View, forecast: Forecast, store_id: StoreId) -> Iterator[tuple[RegionRecord, RegionLoad]]:
    """The regions with writes in other stores' reports, of which the store has a follower."""
    followers = view.tally(store_id).followers
    for at in forecast.idlest:
        for load in forecast.cpus[at].regions:
            if load.write_share and load.region_id in followers and (record := _still_led(view, at, load)):
                yield record, load


def _still_led(view: View, store_id: StoreId, load: RegionLoad) -> RegionRecord | None:
    record = view.regions.by_id(load.region_id)
    is_led = record is not None and record.leader is not None and record.leader.store_id == store_id
    return record if record is not None and is_led and record.region.epoch.version == load.version else None


def best_relief(
    view: View, forecast: Forecast, source: StoreId, record: RegionRecord, load: RegionLoad
) -> Relief | str:
    """The best way to move load of a region off one of its stores, or why none is worthwhile."""
    if load.obstacle in (Obstacle.SERIAL, Obstacle.UPKEEP):
        return _OBSTACLES[load.obstacle]
    if not record.is_healthy() or view.is_busy(record.region.id):
        return "its replicas are being changed, lag or are down"
    moves = list(_moves(view, forecast, source, record))
    if not moves:
        return "no other store can take its leader now"
    parts, refusal = _parts(view, forecast, source, record, load)
    if forecast.even_gain(source) < gain_min(view):
        return refusal
    found = (relief for move in moves for relief in _reliefs(view, forecast, source, record, load, move, parts))
    return max(found, key=lambda relief: relief.rank, default=None) or refusal


def _parts(
    view: View, forecast: Forecast, source: StoreId, record: RegionRecord, load: RegionLoad
) -> tuple[list[_Part], str]:
    """The parts that are worth a split, and why the region is not split if none of them can move."""
    assert record.leader is not None
    stats = view.stores.get(record.leader.store_id).stats
    if stats is None or stats.split_size_bytes == NO_SPLITS:
        return [], "region-split-size is 0 on its store"
    if refusal := view.loads.split_refusal(record.region, load.keys_per_s, len(forecast.cpus), view.now_ms):
        return [], refusal
    points = [key for key in view.split_points(cut.key for cut in load.cuts) if record.region.contains(key)]
    cuts = [cut for cut in load.cuts if cut.key in points and cut.key != record.region.start_key]
    if not cuts:
        return [], _OBSTACLES[load.obstacle]
    parts, factor, work = [], forecast.split_factor(load), sum(forecast.work(record, load).values())
    for cut in cuts:
        both = max(cut.left + cut.right, 1.0)
        added = work * (factor * both - 1)
        for is_left, moving, staying in ((True, cut.left, cut.right), (False, cut.right, cut.left)):
            if both - 1 <= SPANNING_MAX * (1 - staying) and forecast.even_gain(source, added) >= gain_min(view):
                parts.append(_Part(moving, staying, cut, is_left, added))
    spanning = min(cut.left + cut.right - 1 for cut in cuts)
    if spanning >= 0.2:
        return parts, f"requests with keys in both parts would add {spanning:.0%} to the work"
    limit = "some store would be nearly full afterwards, with its part and the work that a split adds"
    if forecast.is_limited_by_pool(source):
        limit = "the stores' machine or container has too few idle cores"
    return parts, f"throughput could grow by less than {gain_min(view) - 1:.0%}, as {limit}"


def _reliefs(
    view: View,
    forecast: Forecast,
    source: StoreId,
    record: RegionRecord,
    load: RegionLoad,
    move: Move,
    parts: list[_Part],
) -> Iterator[Relief]:
    """The move of the whole region, and those of the parts next to the size that would make its stores most alike."""
    before, moved = forecast.work(record, load), forecast.work(record, load, move)
    if moved.get(source, 0.0) >= before[source]:
        return
    stores, now, shares = [*before | moved], forecast.usages, forecast.offered_shares(record, source, move)

    def after(part: _Part, factor: float = 1.0) -> Work:
        kept, going = factor * part.staying - 1, factor * part.moving
        changes = {at: kept * before.get(at, 0.0) + going * moved.get(at, 0.0) for at in stores}
        return forecast.after(source, changes, shares)

    slopes = {at: usage - now[at] for at, usage in after(_Part()).items()}
    ideal = -sum(now[at] * slopes[at] for at in stores) / (sum(slope**2 for slope in slopes.values()) or 1.0)
    if ideal <= 0:
        return
    tried = sorted(parts, key=lambda part: abs(part.moving - ideal) + part.moving + part.staying)[:2]
    if not view.loads.has_led(record.region.id, move.leader, view.now_ms):
        tried.append(_Part())
    judged = [source, *(at for at in stores if moved.get(at, 0.0) > before.get(at, 0.0))]
    copies = sum(record.region.peer_on(at) is None for at in move.wanted)
    for part in tried:
        worst = after(part, forecast.split_factor(load) if part.cut else 1.0)
        if now[source] >= STEP_GAIN_MIN * max(worst[at] for at in judged):
            # Whichever plan comes first, a split's cost is due sooner or later. So it does not decide among them.
            evened = sum(now[at] ** 2 - usage**2 for at, usage in (after(part) if part.cut else worst).items())
            rank = evened / (1 + COPY_COST * copies + SPLIT_COST * bool(part.cut))
            yield Relief(
                source, record, load, move, part.cut, part.is_left, rank, forecast.even_gain(source, part.added)
            )


def _moves(view: View, forecast: Forecast, source: StoreId, record: RegionRecord) -> Iterator[Move]:
    """Leaders for the present replicas, and for those after the source and the busiest others have lost theirs."""
    assert record.leader is not None
    leader, config, is_remote = record.leader.store_id, view.config, view.locations().is_remote
    wanted, usages = roles(record), forecast.usages

    def may_lead(at: StoreId) -> bool:
        return is_remote(at) <= is_remote(leader) and not leader_target_refusal(view, at, BALANCE_TARGET)

    def with_leaders(wanted: dict[StoreId, PeerRole]) -> list[Move]:
        others = sorted((wanted.keys() & forecast.settled) - {leader}, key=lambda at: (usages[at], at))
        return [Move(wanted, at) for at in islice(filter(may_lead, others), LEADERS_MAX)]

    if view.controller.count(Kind.LEADER) < config.leader_schedule_limit:
        yield from with_leaders(wanted)
    if view.controller.count(Kind.REGION) >= config.region_schedule_limit:
        return
    for old in sorted(wanted, key=lambda at: (at != source, -usages.get(at, 0.0), at))[:COPIES_MAX]:
        others = {at: role for at, role in wanted.items() if at != old}
        new = next(_targets(view, forecast, record, old, list(others)), None)
        if new is not None:
            wanted = others | {new: wanted[old]}
            yield from with_leaders(wanted)
            if leader in wanted:
                yield Move(wanted, leader)


def _targets(
    view: View, forecast: Forecast, record: RegionRecord, old: StoreId, others: list[StoreId]
) -> Iterator[StoreId]:
    """The idlest stores that can take over the replica on ``old``, and spread the region as well."""
    locations, region = view.locations(), record.region
    least = locations.score(old, others)
    for idlest in (forecast.idlest, forecast.idlest_near(old)):
        free = (at for at in idlest if at not in others and region.peer_on(at) is None)
        for at in islice(free, TARGETS_MAX):
            if locations.score(at, others) >= least and _takes_replica(view, record, at):
                yield at


def _takes_replica(view: View, record: RegionRecord, store_id: StoreId) -> bool:
    store = view.stores.get(store_id)
    return not (
        view.loads.has_left(record.region, store_id, view.now_ms)
        or lasting_refusal(view, record, store)
        or passing_refusal(view, record, store)
        or calm_refusal(view, store_id)
    )
