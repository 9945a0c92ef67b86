"""Moves leaders into the leader-zones, and off stores with the label reject-leader.

Like the checkers it works whichever schedulers there are. Unlike them it also handles a region that awaits a repair.
"""

from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.filters import (
    BALANCE_TARGET,
    LEADER_SOURCE,
    LEADER_TARGET,
    has_reject_label,
    leader_target_refusal,
    refusal,
)
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.planning import leader_rank
from flaredb.pd.schedule.schedulers.base import best_leader_target, transfer_operator
from flaredb.pd.schedule.view import EXAMINED_MAX, View

BATCH = 128
REGIONS_PER_PAUSE_MS = 2
"""With very many leaders that cannot move, the pause between rounds grows with them, as the patrol's does."""

LIMIT_PAUSE_MS = 1_000


class LeaderPlacer:
    """Goes through the misplaced leaders in rounds."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._queue: list[RegionId] = []
        self._next_round_ms = 0
        self._next_ms = 0

    @property
    def next_due_ms(self) -> int | None:
        """When ``run`` must be called; None between rounds."""
        return self._next_ms if self._queue else None

    def wake(self) -> None:
        """Go on at once, because an operator has ended."""
        self._next_ms = self._view.now_ms

    def check_stores(self) -> None:
        """Note the stores that cannot lead, and begin a round if one is due. Call it about once a second."""
        view = self._view
        if view.config.leader_zones or view.losses.stores:
            unwell: set[StoreId] = set()
            for store in view.stores:
                if refusal(LEADER_TARGET, view, store):
                    unwell.add(store.meta.id)
                elif view.tally(store.meta.id).leaders:  # one that is cut off itself leads nothing
                    unwell.update(_unheard_by(store))
            view.losses.review(unwell, view.now_ms, is_wary=bool(view.config.leader_zones))
        if not self._queue and self._next_round_ms <= view.now_ms:
            self._begin_round()

    def run(self) -> None:
        """Look at a batch of regions, and start the transfers that leader-schedule-limit allows."""
        view = self._view
        if self._next_ms > view.now_ms:
            return
        self._next_ms = view.now_ms + view.config.patrol_region_interval_ms
        until = view.examined + EXAMINED_MAX
        for _ in range(min(BATCH, len(self._queue))):
            if view.examined >= until:
                return
            if view.controller.count(Kind.LEADER) >= view.config.leader_schedule_limit:
                self._next_ms = view.now_ms + LIMIT_PAUSE_MS
                return
            record = view.regions.by_id(self._queue.pop())
            if record is not None and record.is_reported and not view.is_busy(record.region.id):
                self._place(record)

    def why(self, record: RegionRecord) -> str:
        """Why the region's leader is not where the settings want it, in a sentence; "" if it is."""
        fault = self._fault(record.leader.store_id) if record.leader else ""
        if not fault:
            return ""
        if self._target(record) is not None:
            return f"Its leader {fault}, and is about to move."
        view = self._view
        others = (meta.store_id for meta in record.region.peers if not self._fault(meta.store_id))
        reasons = ((store_id, leader_target_refusal(view, store_id, BALANCE_TARGET)) for store_id in others)
        causes = "".join(f" Store {store_id} gets no leaders: {reason}." for store_id, reason in reasons if reason)
        return f"Its leader {fault}, but no replica on a better store is ready to lead.{causes}"

    def _begin_round(self) -> None:
        view = self._view
        for store in view.stores:
            if self._fault(store.meta.id) and not refusal(LEADER_SOURCE, view, store):
                self._queue += view.tally(store.meta.id).leaders
        self._next_round_ms = view.now_ms + len(self._queue) // REGIONS_PER_PAUSE_MS

    def _fault(self, store_id: StoreId) -> str:
        if self._rejects(store_id):
            return "is on a store with the label reject-leader"
        return "is outside the leader-zones" if self._view.locations().is_remote(store_id) else ""

    def _rejects(self, store_id: StoreId) -> bool:
        store = self._view.store(store_id)
        return store is not None and has_reject_label(store)

    def _place(self, record: RegionRecord) -> None:
        view, target = self._view, self._target(record)
        if target is None or record.leader is None:
            return
        desc = "reject-leader" if self._rejects(record.leader.store_id) else "move-leader-to-zone"
        cause = f"its leader {self._fault(record.leader.store_id)}"
        if operator := transfer_operator(view, record, target, desc, Priority.BALANCE, cause):
            view.controller.add(operator)

    def _target(self, record: RegionRecord) -> StoreId | None:
        view = self._view
        source = view.store(record.leader.store_id) if record.leader else None
        if source is None or not self._fault(source.meta.id):
            return None
        unheard, must_leave = _unheard_by(source), has_reject_label(source)

        def takes(store_id: StoreId) -> bool:
            if store_id in unheard:
                return False
            if must_leave:
                return not leader_target_refusal(view, store_id)
            return not view.locations().is_remote(store_id) and not leader_target_refusal(
                view, store_id, BALANCE_TARGET
            )

        return best_leader_target(record, lambda store_id: leader_rank(view, store_id), takes)


def _unheard_by(store: StoreRecord) -> tuple[StoreId, ...]:
    """A store notices much sooner than PD that another one is gone."""
    return store.stats.health.unheard_stores if store.stats is not None else ()
