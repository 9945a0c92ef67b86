"""Balances the number of leaders per store, by the stores' weights, as far as their load allows."""

from collections.abc import Iterator
from functools import partial

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.store_tally import RegionSet
from flaredb.pd.schedule.filters import BALANCE_TARGET, LEADER_SOURCE, refusal
from flaredb.pd.schedule.load.veto import allows_move
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.schedulers.base import (
    TOLERANCE,
    TRIES,
    Outcome,
    best_leader_target,
    leader_scores,
    paused,
    transfer_operator,
)
from flaredb.pd.schedule.view import EXAMINED_MAX, View

DESC = "balance-leader"
_ROUNDING = 1e-9
"""Equal scores must not pass for different ones, or a leader would move back and forth."""


class BalanceLeader:
    """Transfers a leader only if the new store has a lower score afterwards than the old one had, so moves end.

    The stores in the leader-zones are balanced among themselves, and so are the others.
    """

    name = "balance-leader-scheduler"

    def __init__(self) -> None:
        self._tried: set[tuple[StoreId, bool]] = set()
        """The stores that the search under way has tried, and whether as targets."""

    def schedule(self, view: View) -> Outcome:
        """Return at most one transfer: away from a store with many leaders, or else to one with few."""
        tried = self._tried.copy()
        outcome = self._search(view)
        if outcome.operators:  # a long search need not begin anew for each transfer
            self._tried = tried
        elif not outcome.is_unfinished:
            self._tried.clear()
        return outcome

    def _search(self, view: View) -> Outcome:
        if view.controller.count(Kind.LEADER) >= view.config.leader_schedule_limit:
            return Outcome([], f"leader-schedule-limit ({view.config.leader_schedule_limit}) is reached")
        left = EXAMINED_MAX
        for is_remote in (False, True):
            stores = [store for store in view.stores if view.locations().is_remote(store.meta.id) == is_remote]
            sources = [store.meta.id for store in stores if not refusal(LEADER_SOURCE, view, store)]
            targets = [store.meta.id for store in stores if not refusal(BALANCE_TARGET, view, store)]
            if not targets:
                continue
            run = _Run(view, leader_scores(view, sources), targets)
            for store_id, is_target in run.candidates():
                if (store_id, is_target) in self._tried:
                    continue
                if left <= 0:
                    return paused(view)
                self._tried.add((store_id, is_target))
                tally = view.tally(store_id)
                regions = tally.followers if is_target else tally.leaders
                left -= min(1 + len(regions), TRIES)
                operator = run.move_one(regions, store_id if is_target else None)
                if operator is not None:
                    return Outcome([operator])
        return Outcome([], "leaders are balanced, as far as the replicas and their load allow")


class _Run:
    def __init__(self, view: View, scores: dict[StoreId, float], targets: list[StoreId]) -> None:
        self._view = view
        weights = {store_id: view.settings.weights(store_id)[0] for store_id in scores}
        fair_score = sum(scores[store_id] * weight for store_id, weight in weights.items()) / sum(weights.values())
        margins = {store_id: max(1 / weight, TOLERANCE * fair_score) for store_id, weight in weights.items()}
        self._giving = {at: score + 1 / weights[at] - margins[at] for at, score in scores.items()}
        """The score of each store as a source, less what is tolerated beyond one leader."""
        self._taking = {at: (scores[at] + margins[at]) * (1 + _ROUNDING) for at in targets}
        """The score of each target with one more leader, or with as many as are tolerated."""

    def candidates(self) -> Iterator[tuple[StoreId, bool]]:
        """The stores that could give a leader, then (with True) those that could take one."""
        giving, taking = self._giving, self._taking
        lowest, highest = min(taking.values()), max(giving.values())
        for store_id in sorted((at for at in giving if giving[at] > lowest), key=lambda at: (-giving[at], at)):
            yield store_id, False
        for store_id in sorted((at for at in taking if taking[at] < highest), key=lambda at: (taking[at], at)):
            yield store_id, True

    def move_one(self, regions: RegionSet, wanted: StoreId | None) -> Operator | None:
        """Transfer the leader of one of ``regions``, to ``wanted`` or else to the best follower."""
        view = self._view
        for region_id in dict.fromkeys(regions.pick(view.rng) for _ in range(TRIES)):
            record = view.regions.by_id(region_id) if region_id is not None else None
            if record is None:
                return None
            if view.is_busy(record.region.id) or record.leader is None or not record.is_healthy():
                continue
            source = record.leader.store_id
            target = best_leader_target(record, self._taking.get, partial(self._takes, record, source, wanted))
            if target is None:
                continue
            cause = f"they led {len(view.tally(source).leaders)} and {len(view.tally(target).leaders)} regions"
            operator = transfer_operator(view, record, target, DESC, Priority.BALANCE, cause)
            if operator is not None:
                return operator
        return None

    def _takes(self, record: RegionRecord, source: StoreId, wanted: StoreId | None, target: StoreId) -> bool:
        is_better = target in self._taking and self._giving.get(source, 0.0) > self._taking[target]
        return wanted in (None, target) and is_better and allows_move(self._view, record, source, target)
