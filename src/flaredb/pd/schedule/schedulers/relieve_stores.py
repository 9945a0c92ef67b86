"""The part of balance-hot-region-scheduler that moves and splits the regions of stores that have no CPU time left."""

from __future__ import annotations

from dataclasses import replace

from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.filters import leader_target_refusal
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.loads import Move
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.relief import Relief, best_relief, loaded_regions
from flaredb.pd.schedule.splitter import split_operator
from flaredb.pd.schedule.view import View, roles

TRANSFER_DESC = "transfer-hot-leader"
MOVE_DESC = "move-hot-region"
STORES_PER_RUN = 4
"""So many saturated stores are examined in one run, which bounds its work."""


def relieve(view: View) -> Operator | None:
    """The move that follows a split, or else the best relief of one saturated store."""
    view.loads.follow_changes(view.is_busy, view.now_ms)
    if operator := _after_split(view):
        return operator
    saturated = view.loads.saturated(view.now_ms)
    if not saturated:
        return None
    forecast = Forecast(view)
    for store_id in view.rng.sample(saturated, min(len(saturated), STORES_PER_RUN)):
        found = (best_relief(view, forecast, *region) for region in loaded_regions(view, forecast, store_id))
        relief = max((each for each in found if isinstance(each, Relief)), key=lambda each: each.rank, default=None)
        if relief is not None and (operator := _begin(view, relief)):
            return operator
    return None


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
        loads.note_left(record.region.id, record.leader.store_id, view.now_ms)
    else:
        loads.note_split(record.region, relief.cut.key, relief.reason, view.now_ms)
        loads.moves[relief.cut.key] = relief.moves_left, relief.move
    return replace(operator, brief=f"{operator.brief}; {relief.reason}")


def _after_split(view: View) -> Operator | None:
    """Move a part at once: reports would show only many seconds later what the plan for the split has foreseen."""
    for key, (moves_left, move) in view.loads.moves.items():
        left, right = view.regions.before(key), view.regions.by_key(key)
        if left is None or right is None or right.region.start_key != key:
            continue
        record = left if moves_left else right
        operator = _move(view, record, move) if record.is_healthy() else None
        if operator is not None and not view.controller.refusal(operator):
            del view.loads.moves[key]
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
