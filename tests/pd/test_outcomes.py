"""PD keeps the outcomes of orders and the history of operators, within bounds and across restarts."""

from dataclasses import replace

import pytest

from flaredb.engine.base import CF_META
from flaredb.engine.memory import MemoryEngine
from flaredb.model.orders import OrderStatus, SplitPolicy
from flaredb.pd.cluster.messages import PdError
from flaredb.pd.cluster.operator_history import LEADERS, MANUAL, OTHERS, SIZES, OperatorHistory
from flaredb.pd.cluster.schedule_messages import (
    AddLearnerOp,
    AddOrder,
    AddPeerOp,
    CancelOperator,
    GetOperator,
    GetOrder,
    ListOperators,
    RemoveStore,
    ScatterRegionOp,
    SplitRegionOp,
    TransferLeaderOp,
    TransferPeerOp,
)
from flaredb.pd.cluster.state import ROWS_END, PdState
from tests.pd.test_resumed_moves import COPY_MS, three_and_a_spare


def given(cluster, spec, run_ms=1_000):
    order = cluster.ask(AddOrder(spec))
    cluster.run(run_ms)
    return GetOrder(order.id)


def test_outcome_and_history_outlast_a_restart_and_later_orders():
    cluster, made = three_and_a_spare()
    cancelled = given(cluster, AddPeerOp(made.region.id, 4))
    cluster.ask(CancelOperator(made.region.id))
    cluster.run(3_000)
    done = given(cluster, AddPeerOp(made.region.id, 4), 2 * COPY_MS)
    history = cluster.ask(ListOperators(ended=True))
    assert [each.desc for each in history[:3]] == ["admin-add-peer", "remove-extra-learner", "admin-add-peer"]
    assert history[-1] == cluster.ask(GetOperator(made.region.id))
    cluster.restart_pd()
    assert cluster.ask(ListOperators(ended=True)) == history
    assert (cluster.ask(cancelled).status, cluster.ask(done).status) == (OrderStatus.CANCEL, OrderStatus.SUCCESS)


def test_pieces_inherit_an_order_also_under_a_leader_that_ignores_it(monkeypatch):
    cluster, made = three_and_a_spare()
    order = given(cluster, TransferPeerOp(made.region.id, 3, 4))
    with monkeypatch.context() as older:
        older.setattr(PdState, "orders", lambda _: ())
        cluster.restart_pd()
    cluster.run(1_000)
    cluster._split(made, SplitPolicy.USEKEY, (b"g", b"p"))
    cluster.run(1_000)
    cluster.restart_pd()
    assert sorted(cluster.ask(order).regions) == sorted(cluster.regions) != [made.region.id]
    cluster.run_until(lambda: cluster.ask(order).status is not OrderStatus.RUNNING)
    assert cluster.ask(order).status is OrderStatus.SUCCESS
    assert not cluster.peers_on(3)


def test_an_order_is_cancelled_between_its_operators():
    cluster, made = three_and_a_spare()
    order = given(cluster, TransferPeerOp(made.region.id, 3, 4))
    cluster.restart_pd()
    cluster.ask(CancelOperator(made.region.id))
    assert cluster.ask(order).reason == "it was cancelled by request"


@pytest.mark.parametrize("kind", [AddPeerOp, AddLearnerOp])
def test_an_order_fails_with_its_target(kind):
    cluster, made = three_and_a_spare()
    given(cluster, kind(made.region.id, 4))
    cluster.ask(RemoveStore(4))
    cluster.run(3_000)
    (saved,) = PdState(cluster.engine).orders()
    assert (saved.status, saved.reason) == (OrderStatus.CANCEL, "store 4 is Offline")


def test_a_scatter_gets_its_goal_when_its_turn_comes():
    cluster, made = three_and_a_spare()
    given(cluster, SplitRegionOp(made.region.id, SplitPolicy.USEKEY, (b"g",)))
    first, second = (given(cluster, ScatterRegionOp(region_id)) for region_id in list(cluster.regions))
    assert (cluster.ask(first).status, cluster.ask(second).status) == (OrderStatus.UNNEEDED, OrderStatus.RUNNING)
    cluster.run(COPY_MS + 3_000)
    assert cluster.ask(second).status is OrderStatus.SUCCESS


def test_only_ended_orders_are_forgotten(monkeypatch):
    monkeypatch.setattr("flaredb.pd.schedule.outcomes.ENDED_MAX", 2)
    cluster, made = three_and_a_spare()
    split = given(cluster, SplitRegionOp(made.region.id, SplitPolicy.USEKEY, (b"g",)))
    (other,) = cluster.regions.keys() - {made.region.id}
    long = given(cluster, AddLearnerOp(other, 4))
    for store_id in (2, 3, 1):
        given(cluster, TransferLeaderOp(made.region.id, store_id))
    cluster.run(COPY_MS)
    cluster.restart_pd()
    cluster.run(1_000)
    given(cluster, TransferLeaderOp(made.region.id, 2))
    assert isinstance(cluster.ask(split), PdError)
    assert cluster.ask(long).status is OrderStatus.SUCCESS
    assert len(list(PdState(cluster.engine).orders())) == 2


def test_many_operators_displace_only_their_own_group_and_need_no_sync():
    cluster, made = three_and_a_spare()
    given(cluster, TransferLeaderOp(made.region.id, 2))
    view, engine = cluster.ask(GetOperator(made.region.id)), MemoryEngine()
    for group, count in ((MANUAL, 1), (OTHERS, 1_500), (OTHERS, 1), (LEADERS, 1_100)):
        state = PdState(engine)
        history = OperatorHistory(state)
        for _ in range(count):
            history.add(group, replace(view, region_id=history.last_number))
        assert not state.write_staged()
    kept = [each.region_id for each in OperatorHistory(state).since(0)]
    assert kept == [0, *range(1_502 - SIZES[OTHERS], 1_502), *range(2_602 - SIZES[LEADERS], 2_602)]
    assert len(list(engine.scan(CF_META, ROWS_END, None))) == len(kept), "all are outside of PD's backups"
