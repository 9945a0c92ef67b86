"""The part of balance-hot-region-scheduler that moves and splits the regions of stores that have no CPU time left."""

from __future__ import annotations

from dataclasses import replace

from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.filters import leader_target_refusal
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.loads import Move, Trial
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.relief import Relief, best_relief, followed_regions, gain_min, loaded_regions
from flaredb.pd.schedule.split_trials import review_splits
from flaredb.pd.schedule.splitter import split_operator
from flaredb.pd.schedule.view import EXAMINED_MAX, View, roles

TRANSFER_DESC = "transfer-hot-leader"
MOVE_DESC = "move-hot-region"
REGIONS_PER_RUN = 4
"""One run examines one saturated store and so many of its regions, which bounds its work. Most are drawn at random,
so that later runs find what this one misses."""


def relieve(view: View) -> Operator | None:
    """The move that follows a split, the merge that undoes one, or else the best relief of one saturated store."""
    view.loads.follow_changes(view.is_busy, view.now_ms)
    if operator := _after_split(view):
        return operator
    saturated = view.loads.saturated(view.now_ms)
    if not saturated and not view.loads.trials:
        return None
    forecast = Forecast(view)
    if operator := review_splits(view, forecast):
        return operator
    sources = [at for at in saturated if at in forecast.settled]
    if not sources:
        return None
    source = view.rng.choice((max(sources, key=forecast.usages.__getitem__), view.rng.choice(sources)))
    if forecast.even_gain(source) < gain_min(view):
        return None
    regions = [*loaded_regions(view, forecast, source), *followed_regions(view, forecast, source)]
    if len(regions) > REGIONS_PER_RUN:
        regions[1:] = view.rng.sample(regions[1:], REGIONS_PER_RUN - 1)
    view.examined += EXAMINED_MAX  # other schedulers wait for the next step
    found = (best_relief(view, forecast, source, *region) for region in regions)
    relief = max((each for each in found if isinstance(each, Relief)), key=lambda each: each.rank, default=None)
    return _begin(view, relief) if relief is not None else None


def _begin(view: View, relief: Relief) -> Operator | None:
    record, loads = relief.record, view.loads
    if relief.cut is None:
        operator = _move(view, record, relief.move)
    else:
        operator = split_operator(record, SplitPolicy.USEKEY, (relief.cut.key,), Priority.BALANCE)
    if operator is None or view.controller.refusal(operator):
        return None
    loads.note_change(record.region, relief.move, view.now_ms)
    if relief.cut is None:
        assert record.leader is not None
        loads.note_move(record.region, record.leader.store_id, relief.move, view.now_ms)
    else:
        loads.note_split(record.region, relief.cut.key, relief.reason, view.now_ms)
        loads.moves[relief.cut.key] = relief.moves_left, relief.move
        if relief.load.keys_per_s:
            loads.trials[relief.cut.key] = Trial(record.region, relief.load.keys_per_s, relief.moves_left)
    return replace(operator, brief=f"{operator.brief}; {relief.reason}")


def _after_split(view: View) -> Operator | None:
    """Move a part at once: reports would show only many seconds later what the plan for the split has foreseen."""
    for key, (moves_left, move) in view.loads.moves.items():
        left, right = view.regions.before(key), view.regions.by_key(key)
        if left is None or right is None or right.region.start_key != key:
            continue
        if not left.is_healthy() or not right.is_healthy():
            continue
        record = left if moves_left else right
        assert left.leader is not None, "it is healthy"
        assert right.leader is not None, "it is healthy"
        if left.leader.store_id != right.leader.store_id:  # a busy store may lose the new region's first election
            del view.loads.moves[key]
            return None
        operator = _move(view, record, move)
        if operator is not None and not view.controller.refusal(operator):
            del view.loads.moves[key]
            view.loads.note_parts(left.region.id, right.region.id)
            view.loads.note_move(record.region, left.leader.store_id, move, view.now_ms)
            for part in (left, right):
                view.loads.note_change(part.region, move, view.now_ms)
            return operator
    return None


def _move(view: View, record: RegionRecord, move: Move) -> Operator | None:
    if len(move.wanted) != len(record.region.peers) or leader_target_refusal(view, move.leader):
        return None  # its members or the store have changed since the plan was made
    desc = TRANSFER_DESC if move.wanted == roles(record) else MOVE_DESC
    try:
        return planned(view, record, desc, move.wanted, Priority.BALANCE, leader=move.leader)
    except BuildError:
        return None
