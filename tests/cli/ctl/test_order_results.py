"""``--wait`` says "done" only if the order was carried out for all keys, whatever happens to PD and the region."""

import asyncio

import pytest

from flaredb.cli.ctl.waiting import Clock, CtlFailed, order_and_wait
from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.schedule_messages import (
    AddOperator,
    CancelOperator,
    RemovePeerOp,
    SetStoreLabels,
    TransferPeerOp,
)
from flaredb.status.pd_http import Pd, PdRefused
from tests.cli.ctl.test_with_core import serving
from tests.pd.test_resumed_moves import COPY_MS, three_and_a_spare

ORDERS = {
    "transfer-peer": {"from_store_id": 1, "to_store_id": 4},
    "add-peer": {"store_id": 4},
    "add-learner": {"store_id": 4},
    "remove-peer": {"store_id": 1},
    "transfer-leader": {"to_store_id": 2},
    "split-region": {"policy": "usekey", "keys": [b"p".hex()]},
    "scatter-region": {},
    "merge-region": {},
}


class TikvPd(Pd):
    """It ignores the request for an id."""

    def post(self, path, body=None):
        return super().post(path.partition("?")[0], body)


class DuringElection(Pd):
    """After the order there is an election."""

    is_over = False

    def get(self, path):
        if path.startswith("/orders/") and not self.is_over:
            self.is_over = True
            raise PdRefused(503, "no")
        return super().get(path)


class ById(Pd):
    """After the order, nothing but its record is read."""

    allowed = "/"

    def post(self, path, body=None):
        self.allowed = "/orders/"
        return super().post(path, body)

    def get(self, path):
        assert path.startswith(self.allowed)
        return super().get(path)


async def waited(name, event="", after_ms=0, timeout_s=300, halted=True, pd=ById):
    """Returns what the command says, and the cluster. The event happens so long after the order."""
    cluster, made = three_and_a_spare(halt_scheduling=halted)
    body = {"name": name, "region_id": made.region.id, **ORDERS[name]}
    if name == "merge-region":
        cluster._split(made, SplitPolicy.USEKEY, (b"c",))
        (target_id,) = cluster.regions.keys() - {made.region.id}
        cluster.run(2_000)
        cluster.ask(AddOperator(TransferPeerOp(target_id, 3, 4)))
        cluster.run(COPY_MS + 5_000)
        body = {"name": name, "source_region_id": made.region.id, "target_region_id": target_id}
    began_ms = cluster.now_ms

    def pause(_seconds):
        if cluster.now_ms == began_ms:
            if after_ms:
                cluster.run(after_ms)
            if "split" in event:
                cluster._split(made, SplitPolicy.USEKEY, (b"g",))
            if "restart" in event:
                cluster.restart_pd()
                rig.loop.core = cluster.core
            if "cancel" in event:
                cluster.ask(CancelOperator(made.region.id))
            if "remove" in event:
                cluster.run(3_000)
                cluster.ask(AddOperator(RemovePeerOp(made.region.id, 1)))
        cluster.run(5_000)

    async with serving(cluster) as rig:
        clock = Clock(lambda: cluster.now_ms / 1000, pause)
        try:
            return await asyncio.to_thread(order_and_wait, pd(f"127.0.0.1:{rig.port}"), body, timeout_s, clock), cluster
        except CtlFailed as error:
            return f"failed: {error}", cluster


def has_result(name, cluster):
    regions = list(cluster.regions.values())
    members = {"".join(sorted(f"{peer.store_id}{peer.role.name[0]}" for peer in each.region.peers)) for each in regions}
    return {
        "transfer-peer": members == {"2V3V4V"},
        "add-peer": members == {"1V2V3V4V"},
        "add-learner": members == {"1V2V3V4L"} and not any(each.catches_up_at for each in regions),
        "remove-peer": members == {"2V3V"},
        "transfer-leader": all(each.leader.store_id == 2 for each in regions),
        "split-region": any(each.region.start_key == b"p" for each in regions),
        "merge-region": len(regions) == 1,
    }[name]


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["", "restart", "split"])
@pytest.mark.parametrize("name", sorted(ORDERS.keys() - {"scatter-region"}))
async def test_the_report_is_true_if_the_first_step_is_disturbed(name, event):
    said, cluster = await waited(name, event)
    assert said.endswith("is done") == has_result(name, cluster) != said.startswith("failed"), said
    assert said.endswith("is done") or (event and name not in ("transfer-peer", "add-peer")), said


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["restart", "split", "split, restart"])
@pytest.mark.parametrize("name", ["transfer-peer", "add-peer", "add-learner", "merge-region"])
async def test_an_order_that_copies_survives_while_scheduling_is_halted(name, event):
    said, cluster = await waited(name, event, COPY_MS // 2)
    is_possible = name != "merge-region" or event == "restart"
    assert said.endswith("is done") == has_result(name, cluster) == is_possible, said


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["transfer-peer", "add-learner", "merge-region"])
async def test_the_removal_of_its_learner_is_not_taken_for_an_orders_success(name):
    said, _ = await waited(name, "cancel", COPY_MS // 2)
    assert said.endswith(f"{name} ended as cancel: it was cancelled by request")


@pytest.mark.parametrize("event", ["", "cancel"])
async def test_the_wait_outlasts_an_election(event):
    said, cluster = await waited("add-peer", event, COPY_MS // 2, pd=DuringElection)
    assert said.endswith("is done") == has_result("add-peer", cluster) == (not event), said


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["", "restart"])
async def test_an_order_is_done_even_if_pd_has_undone_it_since(event):
    said, cluster = await waited("add-peer", event, 2 * COPY_MS, halted=False)
    assert (said.endswith("is done"), has_result("add-peer", cluster)) == (True, False)


async def test_a_pd_that_tells_no_outcome_is_not_waited_for():
    said, _ = await waited("add-peer", pd=TikvPd)
    assert said.startswith("failed: PD has taken the order, but only FlareDB's PD tells its outcome")


async def test_other_results():
    said, _ = await waited("add-peer", timeout_s=5)
    assert "still in progress after 5s; check it with operator check" in said
    assert (await waited("scatter-region"))[0].endswith("there was nothing to do")
    assert "PD no longer knows of remove-peer" in (await waited("remove-peer", "restart"))[0]
    assert "was given up or changed for region" in (await waited("remove-peer", "split"))[0]


async def test_a_move_is_not_done_because_another_order_has_removed_its_source():
    said, _ = await waited("transfer-peer", "cancel, remove", COPY_MS // 2)
    assert said.endswith("ended as cancel: it was cancelled by request")


@pytest.mark.thorough
@pytest.mark.parametrize("flags", ["", "--wait --timeout 0.01"])
@pytest.mark.parametrize(("source", "warns"), [(1, False), (2, True)])
async def test_an_order_that_makes_a_region_need_one_machine_warns(flags, source, warns):
    cluster, made = three_and_a_spare(halt_scheduling=True)
    for store_id, host in enumerate("abca", 1):
        cluster.ask(SetStoreLabels(store_id, (("host", host),)))
    async with serving(cluster) as rig:
        ran = await rig.run(f"operator add transfer-peer {made.region.id} {source} 4 {flags}")
    assert ("warning: the region would no longer survive the loss of a machine" in ran.err) == warns
    assert "survive" not in ran.out
    cluster.run_until(lambda: not cluster.peers_on(source))
