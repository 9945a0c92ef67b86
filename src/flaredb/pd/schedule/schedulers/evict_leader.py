"""Moves all leaders away from stores that an operator has chosen, for example before maintenance."""

from flaredb.model.ids import StoreId
from flaredb.pd.schedule.filters import leader_target_refusal
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.planning import leader_rank
from flaredb.pd.schedule.schedulers.base import TRIES, Outcome, best_leader_target, transfer_operator
from flaredb.pd.schedule.view import View

DESC = "evict-leader"
BATCH = 4


class EvictLeader:
    """Keeps ``stores`` free of leaders. Invariant: ``stores`` is not empty while the scheduler exists."""

    name = "evict-leader-scheduler"

    def __init__(self, stores: set[StoreId]) -> None:
        self.stores = stores

    def schedule(self, view: View) -> Outcome:
        """Return up to BATCH transfers."""
        outcome = Outcome()
        stuck = ""
        for store_id in sorted(self.stores):
            leaders = view.tally(store_id).leaders
            seen: set[int] = set()
            for _ in range(min(TRIES, len(leaders))):
                limit = view.config.leader_schedule_limit
                if view.controller.count(Kind.LEADER) + len(outcome.operators) >= limit:
                    outcome.summary = f"leader-schedule-limit ({limit}) is reached"
                    return outcome
                region_id = leaders.pick(view.rng)
                if region_id is None or region_id in seen or view.is_busy(region_id):
                    continue
                seen.add(region_id)
                record = view.regions.by_id(region_id)
                if record is None or not record.is_reported:
                    continue
                target = best_leader_target(
                    record, lambda at: leader_rank(view, at), lambda at: not leader_target_refusal(view, at)
                )
                if target is None:
                    stuck = f"no other store can lead region {region_id}"
                    continue
                operator = transfer_operator(
                    view, record, target, DESC, Priority.REPAIR, f"store {store_id} is to lead nothing"
                )
                if operator is not None:
                    outcome.operators.append(operator)
                if len(outcome.operators) >= BATCH:
                    return outcome
        if not outcome.operators:
            outcome.summary = stuck or "the stores have no leaders"
        return outcome
