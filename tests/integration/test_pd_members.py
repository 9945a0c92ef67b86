"""Real PD members and an official client: the leader's death, and a single PD that grows to three."""

from pathlib import Path

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan, renewed_plan
from flaredb.local.ports import PortPicker
from flaredb.local.processes import Processes
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from flaredb.wire.services import ETCD_CLUSTER_METHODS
from tests.integration.calls import Calls
from tests.patience import HANG_S

pytestmark = pytest.mark.process


def timestamp(address: str) -> tuple[int, int]:
    with Calls(address) as calls:
        stamp = calls.pd("GetMinTS").timestamp
        return stamp.physical, stamp.logical


def voters(address: str) -> int:
    """Members that have a vote, as etcd's clients see them."""
    method = ETCD_CLUSTER_METHODS["MemberList"]
    with Calls(address) as calls:
        listed = calls._unary(address, method)(method.request(), timeout=HANG_S)
    return sum(bool(member.name) and not member.isLearner for member in listed.members)


def test_clients_go_on_when_pds_leader_is_killed() -> None:
    with Cluster(stores=1, pds=3) as cluster, cluster.connect() as known:
        known.put(b"key", b"1")
        before = [timestamp(address) for address in cluster.address.split(",")[:1]]
        for _ in range(2):
            leader = cluster.pd_leader()
            cluster.kill_pd(leader)
            known.put(b"key", b"2")  # it knows the region, and needs no PD
            with connected(cluster.address) as fresh:
                assert fresh.get(b"key") == b"2"
            alive = [address for number, address in enumerate(cluster.address.split(","), 1) if number != leader]
            before.append(timestamp(alive[0]))
            assert before == sorted(set(before))
            cluster.restart_pd(leader)


@pytest.mark.thorough
def test_a_single_pd_grows_to_three(tmp_path: Path) -> None:
    plan = private_plan(1, (), PortPicker())
    with Processes(tmp_path) as processes:
        first = LocalCluster(tmp_path, plan, processes)
        first.start()
        first.wait_serving(HANG_S)
        with flaredb.connect(plan.pd_address) as client:
            client.put(b"key", b"1")
        processes.clear()
        grown = LocalCluster(tmp_path, renewed_plan(plan, 1, PortPicker(), pd_count=3), processes)
        grown.start()
        grown.wait_serving(HANG_S)
        assert wait_until(lambda: voters(grown.plan.pds[0].address) == 3, HANG_S)
        grown.pd.kill()
        with connected(grown.plan.pd_address) as client:
            assert client.get(b"key") == b"1"
