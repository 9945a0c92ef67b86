"""Load comes before counts and sizes: what the other schedulers and merges must not do to it."""

from __future__ import annotations

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.model.ids import StoreId
from flaredb.model.region import ranges_overlap
from flaredb.pd.cluster.region_loads import NO_LOAD
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.usages import UNEVEN, counted_share
from flaredb.pd.schedule.view import View

MERGED_LOAD_MAX = 0.15
"""Regions that together take this share of a core are not merged."""

EVENING = 1.8
"""By so many times the load that moves, its old store must be ahead of the new one. At 2, both have the same load
afterwards; the difference allows for estimates that vary a little."""

COPIED_BELOW = 0.5
"""A kept load is copied for the sake of sizes only to a store with less than this share of the source's load, such as a
new one. Smaller differences may be errors of the estimates, and the next peak would copy it back."""


def is_costly(view: View, record: RegionRecord) -> bool:
    """True if the region should be merged whatever its load, because its bounds only make transactions span regions."""
    costly, region = view.costly, record.region
    if costly is None or not costly.may_merge or view.loads.is_kept(region.id):
        return False
    return ranges_overlap(region.start_key, region.end_key, costly.start_key, costly.end_key)


def allows_merge(view: View, one: RegionRecord, other: RegionRecord) -> bool:
    """True if their bound only adds cost, or if neither region was placed by load and together they have little."""
    if is_costly(view, one) and is_costly(view, other):
        return True
    ids = one.region.id, other.region.id
    return not any(map(view.loads.is_kept, ids)) and sum(map(view.loads.measured, ids)) < MERGED_LOAD_MAX


def allows_leaving(view: View, record: RegionRecord, source: StoreId, average: float) -> bool:
    """False if a replica was placed by load, and its store would be further from the ``average`` load without it."""
    if not view.loads.is_kept(record.region.id):
        return True
    load = view.loads.of(record.region.id)
    moved = load.leading if record.region.id in view.tally(source).leaders else load.following
    fair = average * min(1.0, view.settings.weights(source)[1])
    is_settled = view.now_ms >= view.spreading_until_ms and not view.restarts
    return is_settled and (not moved or _total(view, source) - moved / 2 >= fair)


def allows_move(view: View, record: RegionRecord, source: StoreId, target: StoreId) -> bool:
    """True if the target may take over the source's role in the region, as its leader or as a follower.

    It may if no load moves, if the load becomes more even, or if the target stays far from full.
    """
    load, is_kept = view.loads.of(record.region.id), view.loads.is_kept(record.region.id)
    if is_kept and view.now_ms < view.spreading_until_ms:
        return False
    leads = record.region.id in view.tally(source).leaders
    moved = (load.leading if leads else load.following) - (load.following if record.region.peer_on(target) else 0.0)
    is_idle = record.interval_s > 0 and not record.keys_written and not (leads and record.keys_read)
    if is_idle if load is NO_LOAD else not moved:
        return True
    weight = view.settings.weights(target)[not leads] / view.settings.weights(source)[not leads]
    if _usage(view, target) > max(BUSY_SHARE, weight * (_usage(view, source) / UNEVEN - moved)):
        return False
    if not moved:
        return True
    if is_kept and not record.region.peer_on(target):
        if _total(view, target) >= COPIED_BELOW * weight * _total(view, source):
            return False
    after = _total(view, target) + moved * (1 + view.controller.adding_to(target) + view.controller.leading_to(target))
    return after <= weight * (_total(view, source) - (EVENING - 1) * moved) or (after < BUSY_SHARE and not is_kept)


def _usage(view: View, store_id: StoreId) -> float:
    cpu = view.cpu(store_id)
    return cpu.share * counted_share(view, cpu) if cpu is not None else 0.0


def _total(view: View, store_id: StoreId) -> float:
    if store_id not in view.total_loads:
        tally = view.tally(store_id)
        view.total_loads[store_id] = view.loads.total(tally.leaders, tally.followers)
    return view.total_loads[store_id]
