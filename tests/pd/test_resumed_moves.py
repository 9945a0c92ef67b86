"""A move goes on with the replica that it has added, whatever becomes of its operator."""

from dataclasses import replace

import pytest
from bench.placement.fake_cluster import UNLIMITED, FakeCluster, FakeRegion, V, cluster_with

from flaredb.model.cluster import StoreHealth, StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import ChangeKind, ChangePeers, SplitPolicy
from flaredb.pd.cluster.messages import AskBatchSplit
from flaredb.pd.cluster.schedule_messages import (
    AddLearnerOp,
    AddOperator,
    AddPeerOp,
    CancelOperator,
    GetOperator,
    OperatorStatus,
    RemovePeerOp,
    RemoveScheduler,
    RemoveStore,
    SetScheduleConfig,
    TransferPeerOp,
    Why,
)
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.cluster.state import PdState
from flaredb.pd.schedule.operator import COPY_TIMEOUTS_MAX, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.steps import slow_ms
from flaredb.wire.pd_states import MoveRecord
from flaredb.wire.records import load_record

COPY_MS = 20_000
SIZE_MIB = 50


def three_and_a_spare(**settings: object) -> tuple[FakeCluster, FakeRegion]:
    """One region on stores 1 to 3, led from store 1; store 4 is empty, and nothing is balanced."""
    cluster = cluster_with(3, [SIZE_MIB], ScheduleConfig(**{"store_limit": UNLIMITED, **settings}))
    for name in ("balance-region-scheduler", "balance-leader-scheduler"):
        cluster.ask(RemoveScheduler(name))
    cluster.add_store(4)
    cluster.copy_ms = COPY_MS
    (made,) = cluster.regions.values()
    made.leader = made.region.peer_on(StoreId(1))
    cluster.run(2_000)
    return cluster, made


def moving(source: int = 3, **settings: object) -> tuple[FakeCluster, FakeRegion]:
    cluster, made = three_and_a_spare(**settings)
    cluster.ask(AddOperator(TransferPeerOp(made.region.id, StoreId(source), StoreId(4))))
    cluster.run_until(lambda: made.catches_up_at)
    return cluster, made


def copies(cluster: FakeCluster) -> int:
    """How many replicas were added to store 4."""
    changes = (
        each for order in cluster.order_log if isinstance(order.step, ChangePeers) for each in order.step.changes
    )
    return len(
        {each.peer.id for each in changes if each.kind == ChangeKind.ADD_LEARNER_NODE and each.peer.store_id == 4}
    )


def await_end(cluster: FakeCluster, stores: set[int]) -> None:
    def is_there(made: FakeRegion) -> bool:
        return {(peer.store_id, peer.role) for peer in made.region.peers} == {(each, V) for each in stores}

    cluster.run_until(lambda: all(map(is_there, cluster.regions.values())) and cluster.is_quiet(), 120_000)
    assert not list(PdState(cluster.engine).moves())
    assert copies(cluster) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("joint", [True, False])
@pytest.mark.parametrize("source", [1, 3], ids=["leader", "follower"])
def test_a_move_survives_a_restart_of_pd_after_any_of_its_orders(source: int, joint: bool) -> None:
    for orders in range(1, 4):
        cluster, _ = moving(source, enable_joint_consensus=joint)
        cluster.run_until(lambda: len(cluster.order_log) >= orders)  # noqa: B023
        cluster.restart_pd()
        await_end(cluster, {1, 2, 3, 4} - {source})


def test_a_resumed_move_has_its_name_and_is_not_charged_again() -> None:
    cluster, made = moving(store_limit=0.001)
    cluster.restart_pd()
    cluster.run(3_000)
    resumed = cluster.ask(GetOperator(made.region.id))
    assert (resumed.desc, resumed.brief, resumed.kind) == ("admin-move-peer", "move peer: store 3 to 4", "admin,region")
    await_end(cluster, {1, 2, 4})


def test_the_replacement_of_a_store_that_leaves_survives_a_restart() -> None:
    cluster, made = three_and_a_spare()
    cluster.ask(RemoveStore(StoreId(3)))
    cluster.run_until(lambda: made.catches_up_at)
    cluster.restart_pd()
    cluster.run(COPY_MS // 2)
    assert len(made.region.peers) == 4, "the old replica stays until the new one has caught up"
    await_end(cluster, {1, 2, 4})
    cluster.run_until(lambda: cluster.core.stores.get(StoreId(3)).meta.state == StoreState.TOMBSTONE)


@pytest.mark.parametrize(("source", "heir"), [(3, 3), (3, 2), (1, 2), (1, 3)])
def test_a_move_survives_a_change_of_the_regions_leader(source: int, heir: int) -> None:
    cluster, made = moving(source)
    cluster._lead(made, made.region.peer_on(StoreId(heir)))
    await_end(cluster, {1, 2, 3, 4} - {source})


def test_a_move_waits_for_its_target_after_a_restart_of_both() -> None:
    cluster, made = moving()
    cluster.kill(4)
    cluster.restart_pd()
    cluster.run(70_000)
    assert "its move to store 4 was interrupted, and cannot go on yet" in cluster.ask(Why(region_id=made.region.id))
    cluster.revive(4)
    await_end(cluster, {1, 2, 4})


@pytest.mark.thorough
@pytest.mark.parametrize("joint", [True, False])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("source", "lost"), [(3, 2), (1, 2), (3, 3)])
def test_the_new_replica_takes_the_place_of_one_that_is_lost_meanwhile(
    source: int, lost: int, restarts: bool, joint: bool
) -> None:
    cluster, made = moving(source, max_store_down_time_ms=COPY_MS // 2, enable_joint_consensus=joint)
    healthy = {peer.id for peer in made.region.peers if peer.store_id != lost}
    cluster.kill(lost)
    if restarts:
        cluster.restart_pd()
    await_end(cluster, {1, 2, 3, 4} - {lost})
    assert {peer.id for peer in made.region.peers} == healthy


@pytest.mark.parametrize("joint", [True, False])
def test_the_source_stays_if_another_voter_is_lost_before_the_last_step(joint: bool) -> None:
    cluster, made = moving(max_store_down_time_ms=10_000, enable_joint_consensus=joint, halt_scheduling=True)
    cluster.run_until(lambda: made.region.peer_on(StoreId(4)).role == V)
    healthy = {peer.id for peer in made.region.peers if peer.store_id != 2}
    cluster.kill(2)
    cluster.restart_pd()
    cluster.run(40_000)
    cluster.ask(SetScheduleConfig((("halt-scheduling", False),)))
    await_end(cluster, {1, 3, 4})
    assert {peer.id for peer in made.region.peers} == healthy


def moving_with_its_leader(**settings: object) -> tuple[FakeCluster, FakeRegion]:
    """As a move by load: store 4 is to lead in place of store 1, but declines."""
    cluster, made = three_and_a_spare(**settings)
    view, wanted = cluster.core.scheduling.view, dict.fromkeys((2, 3, 4), V)
    view.controller.add(planned(view, view.regions.by_id(made.region.id), "move", wanted, Priority.BALANCE, leader=4))
    cluster.stores[4].declines_to_lead = True
    cluster.run_until(lambda: made.catches_up_at)
    return cluster, made


@pytest.mark.parametrize("joint", [True, False])
@pytest.mark.parametrize("after_ms", [0, COPY_MS + 3_000], ids=["copying", "transferring"])
def test_a_move_ends_with_another_leader_if_its_own_becomes_slow(after_ms: int, joint: bool) -> None:
    cluster, _ = moving_with_its_leader(enable_joint_consensus=joint)
    cluster.run(after_ms)
    cluster.stores[4].fields["health"] = StoreHealth(is_slow=True)
    await_end(cluster, {2, 3, 4})
    assert ("move", "timeout") not in cluster.core.scheduling.controller.events


def test_a_copy_is_not_discarded_because_the_voter_that_was_to_lead_is_slow() -> None:
    cluster, _ = moving(1)
    cluster.stores[2].declines_to_lead = True
    cluster.stores[2].fields["health"] = StoreHealth(is_slow=True)
    await_end(cluster, {2, 3, 4})


@pytest.mark.parametrize("lags", [False, True])
def test_a_resumed_move_does_not_wait_for_ever_for_its_leader(lags: bool) -> None:
    cluster, made = moving_with_its_leader()
    cluster.run(COPY_MS + 3_000)
    if lags:
        made.catches_up_at[made.region.peer_on(StoreId(4)).id] = 10**9
    cluster.restart_pd()
    await_end(cluster, {2, 3, 4})


@pytest.mark.parametrize("restarts", [False, True])
def test_all_pieces_of_a_split_go_on_with_the_move(restarts: bool) -> None:
    cluster, made = moving()
    cluster.ask(AskBatchSplit(made.region, 3))  # this split never happens
    cluster._split(made, SplitPolicy.USEKEY, (b"g", b"p"))
    if restarts:
        cluster.restart_pd()
    assert len(cluster.regions) == 3
    await_end(cluster, {1, 2, 4})


def test_a_cancelled_move_is_not_resumed() -> None:
    cluster, made = moving()
    cluster.ask(CancelOperator(made.region.id))
    cluster.restart_pd()
    await_end(cluster, {1, 2, 3})


def test_a_move_that_waits_without_an_operator_is_shown_and_can_be_cancelled() -> None:
    cluster, made = moving()
    cluster.kill(4)
    cluster.restart_pd()
    for ms in (0, 3_000):
        cluster.run(ms)
        shown = cluster.ask(GetOperator(made.region.id))
        assert (shown.desc, shown.status) == ("admin-move-peer", OperatorStatus.RUNNING)
    assert cluster.ask(CancelOperator(made.region.id)).status == OperatorStatus.CANCEL
    cluster.revive(4)
    await_end(cluster, {1, 2, 3})


def test_a_move_to_a_store_that_leaves_is_given_up() -> None:
    cluster, _ = moving()
    cluster.ask(RemoveStore(StoreId(4)))
    await_end(cluster, {1, 2, 3})


@pytest.mark.thorough
@pytest.mark.parametrize(("receives", "timeouts"), [(0, 1), (1, COPY_TIMEOUTS_MAX)])
def test_a_copy_gets_more_time_while_its_store_receives(receives: int, timeouts: int) -> None:
    cluster, made = moving()
    made.catches_up_at = dict.fromkeys(made.catches_up_at, 10**9)
    cluster.stores[4].fields["receiving_snap_count"] = receives
    region_id, began_ms = RegionId(made.region.id), cluster.now_ms
    operator = cluster.core.scheduling.controller.running(region_id)
    while operator.is_running:
        cluster.now_ms += 9_000
        cluster.run(1_000)
    assert operator.status == OperatorStatus.TIMEOUT
    assert round((cluster.now_ms - began_ms) / slow_ms(SIZE_MIB)) == timeouts
    await_end(cluster, {1, 2, 3})


def test_a_region_with_a_silent_store_is_not_called_healthy_before_its_leader_tells() -> None:
    cluster, made = three_and_a_spare()
    cluster.down_after_ms = 10**9
    cluster.kill(2)
    cluster.run(40_000)
    assert "its replica on store 2 does not respond" in cluster.ask(Why(region_id=made.region.id))


def test_a_move_as_0_5_saves_it_is_read() -> None:
    saved = bytes.fromhex("0197ae62616c616e63652d726567696f6e91a6524547494f4e0181041491070400")
    assert load_record(saved, MoveRecord) == MoveRecord("balance-region", ["REGION"], 1, {4: 20}, [7], 4, 0)


def test_a_move_as_0_6_saves_it_is_read() -> None:
    saved = bytes.fromhex("0199a16d91a541444d494e038104149107040009910b")
    assert load_record(saved, MoveRecord) == MoveRecord("m", ["ADMIN"], 3, {4: 20}, [7], 4, 0, 9, (11,))


@pytest.mark.thorough
@pytest.mark.parametrize("settings", [{"halt_scheduling": True}, {"replica_schedule_limit": 0}], ids=str)
def test_a_move_is_finished_while_pd_begins_nothing(settings: dict[str, object]) -> None:
    for orders in range(1, 5):
        cluster, _ = moving(1, **settings)
        cluster.run_until(lambda: len(cluster.order_log) >= orders)  # noqa: B023
        cluster.restart_pd()
        await_end(cluster, {2, 3, 4})


@pytest.mark.parametrize("end", ["cancel", "cancel, restart", "remove-peer", "delete"])
@pytest.mark.parametrize("order", [AddPeerOp, AddLearnerOp])
def test_a_copy_that_is_called_off_loses_its_learner_at_once(order: type, end: str) -> None:
    cluster, made = three_and_a_spare(halt_scheduling=True, store_limit=0.001)
    region_id = made.region.id
    cluster.ask(AddOperator(order(region_id, 4)))
    cluster.run(1_000)
    calls = {"remove-peer": AddOperator(RemovePeerOp(region_id, 4)), "delete": RemoveStore(4)}
    cluster.ask(calls.get(end, CancelOperator(region_id)))
    if "restart" in end:
        cluster.restart_pd()
    cluster.run_until(lambda: len(made.region.peers) == 3, 5_000)
    await_end(cluster, {1, 2, 3})


def test_a_move_is_cancelled_in_all_pieces_of_its_region() -> None:
    cluster, made = moving()
    cluster._split(made, SplitPolicy.USEKEY, (b"g", b"p"))
    cluster.run(3_000)
    cluster.ask(CancelOperator(made.region.id))
    await_end(cluster, {1, 2, 3})


@pytest.mark.parametrize("replaces", [False, True])
def test_an_order_promotes_a_learner_that_was_added_manually(replaces: bool) -> None:
    cluster, made = three_and_a_spare(max_store_down_time_ms=10_000)
    region_id = made.region.id
    cluster.ask(AddOperator(AddLearnerOp(region_id, 4)))
    cluster.kill(3)
    cluster.run(2 * COPY_MS)
    assert f"add-peer {region_id} 4 promotes" in cluster.ask(Why(region_id=region_id))
    cluster.ask(AddOperator(TransferPeerOp(region_id, 3, 4) if replaces else AddPeerOp(region_id, 4)))
    await_end(cluster, {1, 2, 4})


@pytest.mark.thorough
def test_a_copy_that_advances_neither_times_out_nor_counts_as_stalled() -> None:
    cluster, made = moving()
    end_ms = cluster.now_ms + (COPY_TIMEOUTS_MAX + 1) * slow_ms(SIZE_MIB)
    made.catches_up_at = dict.fromkeys(made.catches_up_at, end_ms + 20_000)
    cluster.stores[4].fields.update(receiving_snap_count=1, advancing_snap_count=1)
    while cluster.now_ms < end_ms:
        cluster.now_ms += 9_000
        cluster.run(1_000)
    assert not cluster.ask(GetOperator(made.region.id)).stalled_s
    await_end(cluster, {1, 2, 4})


@pytest.mark.parametrize("settings", [{"halt_scheduling": True}, {"replica_schedule_limit": 0}], ids=str)
def test_a_learner_without_a_move_stays_while_pd_begins_nothing(settings: dict[str, object]) -> None:
    cluster, made = moving(**settings)
    cluster.core._handlers.settings.moves.forget(made.region.id, durably=True)  # as if PD had been rebuilt
    cluster.run(2_000)
    cluster.restart_pd()
    cluster.run(3 * COPY_MS)
    assert len(made.region.peers) == 4


def test_a_cancellation_that_comes_too_late_removes_no_voter() -> None:
    cluster, made = moving(halt_scheduling=True)
    cluster.run(2_000)
    cluster.restart_pd()
    # The move has ended, but PD had not saved the last reports yet.
    peers = tuple(replace(peer, role=V) for peer in made.region.peers if peer.store_id != 3)
    epoch = replace(made.region.epoch, conf_ver=made.region.epoch.conf_ver + 5)
    made.region, made.catches_up_at = replace(made.region, peers=peers, epoch=epoch), {}
    cluster.ask(CancelOperator(made.region.id))
    cluster.run(COPY_MS)
    assert made.region.peers == peers


@pytest.mark.thorough
def test_a_move_that_times_out_is_undone_while_scheduling_is_halted() -> None:
    cluster, made = moving(halt_scheduling=True)
    made.catches_up_at = dict.fromkeys(made.catches_up_at, 1 << 60)
    cluster.run_until(lambda: len(made.region.peers) == 3, 2 * slow_ms(SIZE_MIB))
