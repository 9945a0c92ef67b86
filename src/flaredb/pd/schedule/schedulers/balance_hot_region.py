"""Spreads the requests over the stores: relieves saturated stores, and moves leaders of hot regions apart."""

from __future__ import annotations

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.filters import BALANCE_TARGET, LEADER_SOURCE, leader_target_refusal, refusal
from flaredb.pd.schedule.hot_regions import Load
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.schedulers.base import Outcome, best_leader_target, transfer_operator
from flaredb.pd.schedule.schedulers.relieve_stores import TRANSFER_DESC, relieve
from flaredb.pd.schedule.view import View

GAIN_MIN = 1.8
"""How many times a region's load its store must be ahead of the new one. At 2, both have the same load afterwards; the
difference allows for loads that change a little, so that a leader does not move back."""

Hot = tuple[Load, RegionRecord]


class BalanceHotRegion:
    """Makes one change at a time, by weights and leader-zones as balance-leader, which leaves hot regions to it."""

    name = "balance-hot-region-scheduler"

    def schedule(self, view: View) -> Outcome:
        """Return at most one operator: for a saturated store, or the hottest region that makes stores more alike."""
        if operator := relieve(view):
            return Outcome([operator])
        hot: list[Hot] = []
        loads: dict[StoreId, float] = {store.meta.id: 0.0 for store in view.stores}
        for region_id, load in view.hot:
            record = view.regions.by_id(region_id)
            if record is None or record.leader is None:
                continue
            if view.is_busy(region_id):
                return Outcome([], f"region {region_id}, which is hot, is being changed")
            loads[record.leader.store_id] += load.keys_per_s
            if record.is_healthy() and not view.is_placed_by_load(record):
                hot.append((load, record))
        hot.sort(key=lambda item: (-item[0].keys_per_s, item[1].region.id))
        for load, record in hot:
            operator = _transfer(view, load.keys_per_s, record, loads)
            if operator is not None:
                return Outcome([operator])
        return Outcome(
            [], "the load of hot regions is balanced, as far as their replicas allow" if hot else "no region is hot"
        )


def _transfer(view: View, keys_per_s: float, record: RegionRecord, loads: dict[StoreId, float]) -> Operator | None:
    assert record.leader is not None
    source = view.store(record.leader.store_id)
    if source is None or refusal(LEADER_SOURCE, view, source):
        return None
    is_remote, weights = view.locations().is_remote, view.settings.weights

    def takes(store_id: StoreId) -> bool:
        is_alike = is_remote(store_id) == is_remote(source.meta.id)
        has_time = not view.loads.is_saturated(store_id)  # it may be busy as a follower, which keys do not show
        return is_alike and has_time and not leader_target_refusal(view, store_id, BALANCE_TARGET)

    def load_after(store_id: StoreId) -> float:
        return (loads[store_id] + keys_per_s) / weights(store_id)[0]

    target = best_leader_target(record, load_after, takes)
    left = (loads[source.meta.id] - (GAIN_MIN - 1) * keys_per_s) / weights(source.meta.id)[0]
    if target is None or left < load_after(target):
        return None
    return transfer_operator(view, record, target, TRANSFER_DESC, Priority.BALANCE)
