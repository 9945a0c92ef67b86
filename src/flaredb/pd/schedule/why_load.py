"""Explains why a region was split by load, or why it is not."""

from __future__ import annotations

from itertools import islice

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.loads import calm_time_ms
from flaredb.pd.schedule.relief import best_relief, loaded_regions
from flaredb.pd.schedule.view import View


def load_sentences(view: View, record: RegionRecord, *, is_scheduled: bool) -> str:
    """Sentences that each begin with a space; "" for a region with little load that was never split by load."""
    return _past_split(view, record) + _present_load(view, record, is_scheduled=is_scheduled)


def unshared_load(view: View, store_id: StoreId) -> str:
    """Why a store with CPU time left takes none of the fullest store's load: a sentence after a space, or ""."""
    forecast = Forecast(view)
    saturated = [at for at, cpu in forecast.cpus.items() if cpu.is_saturated]
    if not saturated or store_id in saturated:
        return ""
    source = max(saturated, key=forecast.usages.__getitem__)
    for record, load in islice(loaded_regions(view, forecast, source), 1):
        if isinstance(reason := best_relief(view, forecast, source, record, load), str):
            return f" Store {source} has no CPU time left, but its region {record.region.id} is not split: {reason}."
    return ""


def _past_split(view: View, record: RegionRecord) -> str:
    bounds = (record.region.start_key, record.region.end_key)
    splits = [view.loads.splits[key] for key in bounds if key in view.loads.splits]
    if not splits:
        return ""
    split, config = max(splits, key=lambda each: each.at_ms), view.config
    text = f" It was split by load {(view.now_ms - split.at_ms) // 1000} s ago: {split.reason}."
    if split.undone_ms is not None:
        return f"{text} That has lowered throughput, so the parts are to merge."
    if not config.max_merge_region_size or not config.merge_schedule_limit:
        return f"{text} It stays split, because merges are off."
    calm_s = calm_time_ms(config.split_merge_interval_ms, split.repeats) // 1000
    return f"{text} The parts can merge again after {calm_s} s with little load."


def _present_load(view: View, record: RegionRecord, *, is_scheduled: bool) -> str:
    if record.leader is None:
        return ""
    store_id, forecast = record.leader.store_id, Forecast(view)
    if store_id not in forecast.cpus and record.region.id in view.hot:
        return f" It is not split by load, because store {store_id} does not report its CPU time."
    load = next((load for each, load in loaded_regions(view, forecast, store_id) if each is record), None)
    if load is None:
        return ""
    text = f" Leading it takes {load.load:.0%} of a core."
    if not forecast.cpus[store_id].is_saturated:
        return f"{text} It is not split by load, because store {store_id} does not fill its core."
    relief = best_relief(view, forecast, store_id, record, load)
    if isinstance(relief, str):
        return f"{text} Store {store_id} has no CPU time left, but the region is not split: {relief}."
    what = "moved" if relief.cut is None else "split"
    if not is_scheduled:
        return f"{text} It is not {what}, because scheduling is halted or balance-hot-region-scheduler does not run."
    return f"{text} Store {store_id} has no CPU time left, and the region will be {what} if that lasts."
