"""Compares what the parts of a split by load serve with what the whole region did, and merges them if that is less.

Demand may have fallen instead. But then one region can serve it, as it has served more before. Or each key may
take more work now, as when an application follows an import. Then the merged region serves even less, and splits again.
"""

from __future__ import annotations

from dataclasses import replace

from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.loads import Move, Trial
from flaredb.pd.schedule.merges import merge_operator
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.relief import loaded_regions
from flaredb.pd.schedule.space import low_space
from flaredb.pd.schedule.view import View, roles

KEPT_SHARE = 0.9
"""A split stays once its parts have served this share of the keys that the whole region did."""

LOW_MS = 20_000
"""It is undone if all reports say less for this long, while no other move by load disturbs them."""

PROMISED_GAIN_MIN = 1.4
"""The parts may be split further if an even spread would let them serve so many times what the whole region did.
The first split makes transactions take two phases, and only later ones make up for that."""

PROMISING_LOW_MS = 60_000
"""Such a split is undone only if no further one follows within this time."""

TRIAL_MS = 30 * 60_000
"""A split stays if nothing was decided in this time."""


def review_splits(view: View, forecast: Forecast) -> Operator | None:
    """End the trials that reports decide. Returns the merge that undoes a split, if one is due."""
    loads = view.loads
    for key, trial in list(loads.trials.items()):
        split, left, right = loads.splits.get(key), view.regions.before(key), view.regions.by_key(key)
        if split is None or view.now_ms - split.at_ms >= TRIAL_MS:
            del loads.trials[key]
        elif key in loads.moves or left is None or right is None:
            continue
        elif not _is_in_doubt(view, forecast, key, trial, left, right):
            del loads.trials[key]
        elif operator := _undo(view, trial, *((left, right) if trial.moves_left else (right, left))):
            del loads.trials[key]
            least = KEPT_SHARE * trial.parts_keys_per_s
            loads.splits[key] = replace(split, undone_ms=view.now_ms, stores=len(forecast.cpus), keys_per_s_min=least)
            return operator
    return None


def _is_in_doubt(
    view: View, forecast: Forecast, key: bytes, trial: Trial, left: RegionRecord, right: RegionRecord
) -> bool:
    """False if the split stays: it has not lowered throughput, its load is gone, or it cannot be undone."""
    bounds = left.region.start_key, right.region.start_key, right.region.end_key
    if bounds != (trial.whole.start_key, key, trial.whole.end_key) or key in view.settings.kept_bounds:
        return False
    if not view.config.max_merge_region_size or not view.config.merge_schedule_limit:
        return False
    served, gain = [], 1.0
    for part in (left, right):
        if part.leader is None or part.leader.store_id not in forecast.settled or view.is_busy(part.region.id):
            trial.low_since_ms = None
            return True
        reported = loaded_regions(view, forecast, part.leader.store_id)
        served += [load.keys_per_s for record, load in reported if record is part and load.keys_per_s]
        if view.loads.is_saturated(part.leader.store_id):
            gain = max(gain, forecast.even_gain(part.leader.store_id))
    trial.parts_keys_per_s = sum(served)
    trial.is_promising = sum(served) * gain >= PROMISED_GAIN_MIN * trial.keys_per_s
    if view.loads.is_changing or trial.low_since_ms is None:
        trial.low_since_ms = view.now_ms
    return len(served) == 2 and sum(served) < KEPT_SHARE * trial.keys_per_s


def _undo(view: View, trial: Trial, moved: RegionRecord, stayed: RegionRecord) -> Operator | None:
    low_ms = PROMISING_LOW_MS if trial.is_promising else LOW_MS
    if trial.low_since_ms is None or view.now_ms - trial.low_since_ms < low_ms:
        return None
    back = (view.stores.get(store_id) for store_id in roles(stayed).keys() - roles(moved).keys())
    if any(low_space(view, store, moved.approximate_size_bytes) for store in back):
        return None
    if view.controller.count(Kind.MERGE) >= view.config.merge_schedule_limit:
        return None
    try:
        operator = merge_operator(view, moved, stayed, Priority.BALANCE)
    except BuildError:
        return None
    if view.controller.refusal(operator):
        return None
    assert stayed.leader is not None, "it is healthy"
    view.loads.note_change(moved.region, Move(roles(stayed), stayed.leader.store_id), view.now_ms)
    return replace(operator, brief=f"{operator.brief}; the split by load has lowered throughput")
