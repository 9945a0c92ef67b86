"""Spreads the requests over the stores: moves leaders of hot regions apart, and splits regions too hot for a store."""

from __future__ import annotations

from flaredb.model.ids import StoreId
from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.filters import BALANCE_TARGET, LEADER_SOURCE, LEADER_TARGET, leader_target_refusal, refusal
from flaredb.pd.schedule.hot_regions import Load
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.schedulers.base import Outcome, best_leader_target, transfer_operator
from flaredb.pd.schedule.splitter import split_operator
from flaredb.pd.schedule.view import View

DESC = "transfer-hot-leader"
GAIN_MIN = 1.8
"""How many times a region's load its store must be ahead of the new one. At 2, both have the same load afterwards; the
difference allows for loads that change a little, so that a leader does not move back."""

SPLIT_KEYS_PER_S = 5_000
"""The load from which a region may be split."""

SPLIT_SHARE = 1.2
"""A region is too hot if it has more than this many times a store's fair share of all hot regions' load."""

SPLIT_REPORTS = 3
"""How long a region is hot before it is split, in reports, which come once a minute."""

SPLIT_KEYS_MIN = 2_000
"""Fewer keys are not divided any more. So a single hot key costs a few small regions, not one after the other."""

Hot = tuple[Load, RegionRecord]


class BalanceHotRegion:
    """Makes one change at a time, by weights and leader-zones as balance-leader, which leaves hot regions to it."""

    name = "balance-hot-region-scheduler"

    def schedule(self, view: View) -> Outcome:
        """Return at most one operator: for the hottest region that can make stores more alike."""
        hot: list[Hot] = []
        loads: dict[StoreId, float] = {store.meta.id: 0.0 for store in view.stores}
        for region_id, load in view.hot:
            record = view.regions.by_id(region_id)
            if record is None or record.leader is None:
                continue
            if view.is_busy(region_id):
                return Outcome([], f"region {region_id}, which is hot, is being changed")
            loads[record.leader.store_id] += load.keys_per_s
            if record.is_healthy():
                hot.append((load, record))
        hot.sort(key=lambda item: (-item[0].keys_per_s, item[1].region.id))
        for load, record in hot:
            operator = _transfer(view, load.keys_per_s, record, loads)
            if operator is not None:
                return Outcome([operator])
        if hot and _is_too_hot(view, *hot[0], sum(loads.values())):
            return Outcome([split_operator(hot[0][1], SplitPolicy.APPROXIMATE, priority=Priority.BALANCE)])
        return Outcome([], "the load of hot regions is even, as far as their replicas allow" if hot else "none is hot")


def _transfer(view: View, keys_per_s: float, record: RegionRecord, loads: dict[StoreId, float]) -> Operator | None:
    assert record.leader is not None
    source = view.store(record.leader.store_id)
    if source is None or refusal(LEADER_SOURCE, view, source):
        return None
    is_remote, weights = view.locations().is_remote, view.settings.weights

    def takes(store_id: StoreId) -> bool:
        is_alike = is_remote(store_id) == is_remote(source.meta.id)
        return is_alike and not leader_target_refusal(view, store_id, BALANCE_TARGET)

    def load_after(store_id: StoreId) -> float:
        return (loads[store_id] + keys_per_s) / weights(store_id)[0]

    target = best_leader_target(record, load_after, takes)
    left = (loads[source.meta.id] - (GAIN_MIN - 1) * keys_per_s) / weights(source.meta.id)[0]
    if target is None or left < load_after(target):
        return None
    return transfer_operator(view, record, target, DESC, Priority.BALANCE)


def _is_too_hot(view: View, load: Load, record: RegionRecord, total: float) -> bool:
    """True if the region has more to do than other stores, and splitting it can help them to a share."""
    able = [store.meta.id for store in view.stores if not refusal(LEADER_TARGET, view, store)]
    near = [store_id for store_id in able if not view.locations().is_remote(store_id)]
    weights = [view.settings.weights(store_id)[0] for store_id in near or able]
    return (
        len(weights) > 1
        and load.reports >= SPLIT_REPORTS
        and load.keys_per_s >= max(SPLIT_KEYS_PER_S, SPLIT_SHARE * total * max(weights) / sum(weights))
        and record.approximate_keys >= SPLIT_KEYS_MIN
    )
