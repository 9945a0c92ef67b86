"""Balances the number of leaders per store, by the stores' weights. Hot regions are left to balance-hot-region."""

from __future__ import annotations

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.store_tally import RegionSet
from flaredb.pd.schedule.filters import BALANCE_TARGET, LEADER_SOURCE, refusal
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.schedulers.base import (
    TOLERANCE,
    TRIES,
    Outcome,
    best_leader_target,
    leader_scores,
    transfer_operator,
)
from flaredb.pd.schedule.view import View

DESC = "balance-leader"


class BalanceLeader:
    """Transfers a leader only if the old store still has at least as many as the new one afterwards, so moves end."""

    name = "balance-leader-scheduler"

    def schedule(self, view: View) -> Outcome:
        """Return at most one transfer: away from a store with many leaders, or else to one with few."""
        if view.controller.count(Kind.LEADER) >= view.config.leader_schedule_limit:
            return Outcome([], f"leader-schedule-limit ({view.config.leader_schedule_limit}) is reached")
        sources = [store.meta.id for store in view.stores if not refusal(LEADER_SOURCE, view, store)]
        targets = [store.meta.id for store in view.stores if not refusal(BALANCE_TARGET, view, store)]
        run = _Run(view, leader_scores(view, sources), frozenset(targets))
        lowest = min((run.scores[store_id] for store_id in targets), default=0.0)
        highest = max(run.scores.values(), default=0.0)
        sources = [store_id for store_id in sources if run.is_above(store_id, lowest)]
        targets = [store_id for store_id in targets if run.is_below(store_id, highest)]
        for store_id in sorted(sources, key=lambda store_id: (-run.scores[store_id], store_id)):
            operator = run.move_one(view.tally(store_id).leaders, None)
            if operator is not None:
                return Outcome([operator])
        for store_id in sorted(targets, key=lambda store_id: (run.scores[store_id], store_id)):
            operator = run.move_one(view.tally(store_id).followers, store_id)
            if operator is not None:
                return Outcome([operator])
        return Outcome([], "leaders are even, as far as the replicas allow")


class _Run:
    def __init__(self, view: View, scores: dict[StoreId, float], targets: frozenset[StoreId]) -> None:
        self._takes = targets.__contains__
        self._view = view
        self.scores = scores
        self._margin = max(1.0, TOLERANCE * sum(scores.values()) / max(1, len(scores)))

    def is_above(self, store_id: StoreId, score: float) -> bool:
        """True if the store, after giving a leader away, still has more than that score."""
        return self.scores[store_id] - self._margin / self._view.settings.weights(store_id)[0] > score

    def is_below(self, store_id: StoreId, score: float) -> bool:
        """True if the store, after getting a leader, still has less than that score."""
        return self.scores[store_id] + self._margin / self._view.settings.weights(store_id)[0] < score

    def move_one(self, regions: RegionSet, wanted: StoreId | None) -> Operator | None:
        """Transfer the leader of one of ``regions``, to ``wanted`` or else to the best follower."""
        view = self._view
        for _ in range(TRIES):
            region_id = regions.pick(view.rng)
            record = view.regions.by_id(region_id) if region_id is not None else None
            if record is None:
                return None
            if view.is_busy(record.region.id) or record.region.id in view.hot or not record.is_healthy():
                continue
            target = wanted or best_leader_target(record, self.scores, self._takes)
            if target is None or not self._is_better(record, target):
                continue
            operator = transfer_operator(view, record, target, DESC, Priority.BALANCE)
            if operator is not None:
                return operator
        return None

    def _is_better(self, record: RegionRecord, target: StoreId) -> bool:
        assert record.leader is not None
        weights = self._view.settings.weights
        source = record.leader.store_id
        after_source = self.scores.get(source, 0.0) - self._margin / weights(source)[0]
        after_target = self.scores.get(target, 0.0) + self._margin / weights(target)[0]
        return after_source >= after_target
