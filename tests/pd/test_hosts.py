"""Stores of one machine do not share a region."""

import pytest
from bench.placement.fake_cluster import UNLIMITED, FakeCluster

from flaredb.pd.cluster.messages import PutStore
from flaredb.pd.cluster.schedule_messages import RemoveStore
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.schedule.labels import Locations
from tests.pd.helpers import store

HOSTS = "aaabbccd"
"""Of the stores 1, 2 and so on."""


def cluster_of(stores: int, level: str) -> FakeCluster:
    schedule = ScheduleConfig(store_limit=UNLIMITED, max_store_down_time_ms=30_000)
    cluster = FakeCluster(schedule, initial_stores=3, replication=ReplicationConfig(isolation_level=level))
    for store_id, host in enumerate(HOSTS[:stores], 1):
        cluster.add_store(store_id, [("host", host)])
    return cluster


def hosts(cluster: FakeCluster) -> str:
    (made,) = cluster.regions.values()
    return "".join(sorted(HOSTS[peer.store_id - 1] for peer in made.region.peers))


def test_a_new_cluster_waits_for_enough_hosts() -> None:
    assert not cluster_of(3, "").core.waits_for
    assert "2 of 3" in cluster_of(5, "host").core.waits_for
    cluster = cluster_of(6, "host")
    cluster.start_regions([20])
    assert hosts(cluster) == "abc"


@pytest.mark.thorough
@pytest.mark.parametrize("level", ["", "host"])
def test_a_lost_replica_waits_for_another_host(level: str) -> None:
    cluster = cluster_of(7, level)
    cluster.start_regions([20])
    cluster.run_until(lambda: hosts(cluster) == "abc")
    cluster.ask(RemoveStore(6))
    cluster.run_until(lambda: hosts(cluster) == "abc" and cluster.peers_on(7))
    cluster.kill(7)
    cluster.run(90_000)
    assert hosts(cluster) == "abc"
    cluster.add_store(8, [("host", "d")])
    cluster.run_until(lambda: hosts(cluster) == "abd")


@pytest.mark.parametrize("labels", [(), ("zone",)])
def test_hosts_stay_apart_even_if_the_location_labels_leave_them_out(labels: tuple[str, ...]) -> None:
    replication = ReplicationConfig(isolation_level="host", location_labels=labels)
    keys = tuple(b"%d" % index for index in range(9))
    cluster = FakeCluster(
        ScheduleConfig(store_limit=UNLIMITED), initial_stores=3, replication=replication, split_keys=keys
    )
    for store_id, host in enumerate(HOSTS[:6], 1):
        cluster.add_store(store_id, [("host", host)])
    cluster.start_regions([100] * 10)
    for _ in range(2):
        for made in cluster.regions.values():
            assert {HOSTS[peer.store_id - 1] for peer in made.region.peers} == set("abc")
        cluster.run(10_000)


def test_a_new_cluster_waits_for_three_pods_even_on_one_node() -> None:
    cluster = FakeCluster(initial_stores=3, replication=ReplicationConfig(isolation_level="address"))
    for number, pod in enumerate(HOSTS[:6], 1):
        assert cluster.core.waits_for
        cluster.ask(PutStore(store(number, address=f"{pod}:{number}", labels=(("host", "node"),))))
    cluster.start_regions([20])
    assert hosts(cluster) == "abc"


def test_stores_without_labels_are_spread_by_their_addresses() -> None:
    locations = Locations([store(at, address=f"{host}:{at}") for at, host in enumerate(HOSTS, 1)], ("host",), ())
    assert locations.is_ideal([1, 4, 6])
    assert not locations.is_ideal([1, 2, 6])


def test_a_store_that_lacks_its_zone_is_on_the_machine_of_its_siblings() -> None:
    stores = [store(1, labels=(("host", "h"), ("zone", "a"))), store(2, labels=(("host", "h"),)), store(3)]
    assert set(Locations(stores, ("zone", "host"), ()).domains["host"].values()) == {"h in a"}


def test_the_first_machine_with_several_stores_is_told_from_those_without_labels() -> None:
    several = [store(number, address=f"a:{number}", labels=(("host", "first"),)) for number in (1, 2)]
    others = [store(3, address="b:1"), store(4, address="c:1"), store(5, address="a:3")]
    locations = Locations([*several, *others], ("zone", "host"), ())
    assert locations.is_ideal([1, 3, 4])
    assert locations.total([1, 2, 3]) == locations.total([1, 5, 3]) < locations.total([1, 3, 4])
