"""Makes operators from decisions of checkers and schedulers, with the steps that the builder plans."""

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildContext, BuildError, Plan, Wanted, build, configurations, voters_in
from flaredb.pd.schedule.filters import STEADY_TARGET, is_catching_up, leader_target_refusal
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.survival import weakening
from flaredb.pd.schedule.view import View, voter_stores

NO_KIND = Kind(0)
SCATTER_DESC = "scatter-region"


def planned(
    view: View,
    record: RegionRecord,
    desc: str,
    wanted: Wanted,
    priority: Priority,
    kind: Kind = NO_KIND,
    leader: StoreId | None = None,
) -> Operator:
    """Make an operator that leads to the wanted replicas. ``kind`` is added to the kinds of its steps.

    Errors: BuildError, also if a step would weaken the region. Where a user chose the stores, that is only a warning.
    """
    _check_sound_replica_stays(view, record, wanted)
    plan = build(record, wanted, build_context(view), leader)
    operator = operator_of(record, desc, plan, priority, kind)
    # Without joint configurations, no move among three machines can avoid a fourth voter.
    steps = plan.steps if view.config.enable_joint_consensus else ()
    on_the_way = {frozenset(at.store_id for at in voters) for _, voters in configurations(record, steps)}
    operator.warning = weakening(view, record, voters_in(wanted), on_the_way)
    if operator.warning and (Kind.ADMIN not in kind or desc == SCATTER_DESC):
        raise BuildError(operator.warning)
    return operator


def _check_sound_replica_stays(view: View, record: RegionRecord, wanted: Wanted) -> None:
    """PD knows only which stores are damaged, not which of their replicas. A new voter is sound, because all its rows
    were read for its snapshot. Errors: BuildError."""
    voters = voter_stores(record)
    staying = voters_in(wanted)
    damaged = [store_id for store_id in staying if store_id in voters and view.is_damaged(store_id)]
    if not damaged or any(view.is_live(store_id) for store_id in staying if store_id not in damaged):
        return
    for store in (view.store(store_id) for store_id in voters if store_id not in wanted):
        if store is not None and not store.is_replaced:
            raise BuildError(
                f"the replica on store {store.meta.id} may be its last sound one, because the other stores are damaged "
                "or down; add a replica first"
            )


def operator_of(record: RegionRecord, desc: str, plan: Plan, priority: Priority, kind: Kind = NO_KIND) -> Operator:
    """Make an operator of a finished plan."""
    return Operator(
        record.region.id,
        desc,
        plan.brief,
        plan.kind | kind,
        priority,
        record.region.epoch,
        record.size_mib,
        plan.steps,
    )


def _leader_load(view: View, store_id: StoreId) -> float:
    """A store that catches up is the last choice."""
    if leader_target_refusal(view, store_id, (is_catching_up,)):
        return float("inf")
    coming = view.controller.leading_to(store_id)
    return (len(view.tally(store_id).leaders) + coming + 1) / view.settings.weights(store_id)[0]


def leader_rank(view: View, store_id: StoreId) -> tuple[int, bool, float]:
    """The store with the lowest rank is the best one for a leader that has to move."""
    refuses = bool(leader_target_refusal(view, store_id)) + bool(view.losses.wait_ms(store_id, view.now_ms))
    return refuses, view.locations().is_remote(store_id), _leader_load(view, store_id)


def build_context(view: View) -> BuildContext:
    """The facts that the builder needs, taken from the view."""
    return BuildContext(
        is_live=view.is_live,
        leader_refusal=lambda store_id: leader_target_refusal(view, store_id, STEADY_TARGET),
        leader_load=lambda store_id: _leader_load(view, store_id),
        take_id=view.take_id,
        joint=view.config.enable_joint_consensus,
        is_remote=view.locations().is_remote,
    )
