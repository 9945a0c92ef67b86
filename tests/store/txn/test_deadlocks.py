"""Deadlocks over several stores, found by the store that leads the first region."""

import pytest

from flaredb.model.cluster import RegionRoute
from flaredb.model.ids import StoreId
from flaredb.model.keys import encode_memcomparable
from flaredb.store.messages import RefreshRoutes
from flaredb.store.state import StoreState
from flaredb.txn.answers import Deadlock
from flaredb.txn.commands import PessimisticRollback
from tests.store.harness import Cluster, Node, region

from .rig import lock, write

BORDER = encode_memcomparable(b"m")


@pytest.mark.parametrize("detector_has_a_replica", [True, False])
def test_exactly_one_of_two_transactions_is_told_of_the_deadlock(detector_has_a_replica: bool) -> None:
    first = region(1, end=b"\x01", stores=(3,) if not detector_has_a_replica else (1, 2, 3))
    left, right = region(2, b"\x01", BORDER, stores=(1,)), region(3, BORDER, stores=(2,))
    cluster = Cluster([first, left, right])
    cluster.await_leader(1)
    places = {b"a": (cluster.await_leader(2), left), b"z": (cluster.await_leader(3), right)}
    if not detector_has_a_replica:
        for node in cluster.live():
            node.store.routes.learn([route(cluster, 1)])

    def ask(ts: int, key: bytes) -> tuple[Node, int]:
        node, its_region = places[key]
        return node, cluster.send(node, its_region, lock(ts, key))

    def answer(asked: tuple[Node, int]) -> list[object]:
        node, token = asked
        cluster.run_until(lambda: token in node.answers)
        return list(node.answers[token].errors)

    one, two = cluster.take_ts(), cluster.take_ts()
    assert not answer(ask(one, b"a"))
    assert not answer(ask(two, b"z"))
    waiting = ask(one, b"z")
    cluster.run_for(50)
    began_ms = cluster.now_ms
    (error,) = answer(ask(two, b"a"))
    assert isinstance(error, Deadlock)
    assert cluster.now_ms - began_ms < 200, "not by the time limit of waits"
    assert [(each.txn, each.wait_for_txn, each.key) for each in error.wait_chain] == [
        (one, two, b"z"),
        (two, one, b"a"),
    ]
    node, its_region = places[b"z"]
    cluster.call(node, its_region, write(PessimisticRollback(two, two, [b"z"])))
    assert not answer(waiting), "the other one gets its lock"


def route(cluster: Cluster, region_id: int) -> RegionRoute:
    leader = cluster.await_leader(region_id)
    found = cluster.newest(region_id)
    assert found is not None
    return RegionRoute(found, found.peer_on(StoreId(leader.id)))


@pytest.mark.parametrize(("first_on", "refreshes"), [(1, 0), (2, 1)])
def test_a_wait_that_runs_out_refreshes_the_route_to_the_detector(first_on, refreshes, monkeypatch) -> None:
    second = region(2, b"\x01", stores=(1,))
    cluster = Cluster([region(1, end=b"\x01", stores=(first_on,)), second])
    node, effects, emit = cluster.await_leader(2), [], StoreState.emit
    monkeypatch.setattr(StoreState, "emit", lambda store, effect: effects.append(effect) or emit(store, effect))
    assert not cluster.call(node, second, lock(cluster.take_ts(), b"a")).errors
    assert cluster.call(node, second, lock(cluster.take_ts(), b"a")).errors
    assert sum(isinstance(effect, RefreshRoutes) for effect in effects) == refreshes
