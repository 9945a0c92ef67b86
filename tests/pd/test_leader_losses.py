"""A store that keeps losing its leaders gets none back until it has been well for a while."""

import pytest
from bench.placement.fake_cluster import cluster_with

from flaredb.model.cluster import StoreHealth
from flaredb.model.cpu_load import RegionLoad
from flaredb.pd.cluster.schedule_messages import AddOperator, TransferLeaderOp, Why
from flaredb.pd.schedule.leader_losses import FORGET_MS
from flaredb.pd.schedule.schedulers.evict_leader import EvictLeader
from tests.pd import test_relief


@pytest.fixture
def cluster():
    made = cluster_with(3, [20] * 6)
    made.run(10_000)
    return made


def lose_leaders(cluster):
    for made in cluster.regions.values():
        if made.leader.store_id == 1:
            made.leader, made.term, made.must_report = made.region.peer_on(2), made.term + 1, True


def seconds_until_return(cluster):
    seconds = cluster.run_until(lambda: cluster.leaders()[1]) / 1000
    cluster.run(3_000)
    return seconds


@pytest.mark.thorough
def test_the_wait_doubles_with_each_failed_return_and_is_forgotten(cluster):
    for least_s, well_ms in (0, 0), (10, 0), (20, 0), (40, FORGET_MS), (0, 0):
        lose_leaders(cluster)
        assert least_s <= seconds_until_return(cluster) <= least_s + 6
        cluster.run(well_ms)


@pytest.mark.parametrize(
    ("led_ms", "has_slow_links", "waits_s"), [(12_000, True, 10), (12_000, False, 40), (0, True, 40)]
)
def test_the_wait_does_not_double_for_slow_links_that_led_a_while(cluster, led_ms, has_slow_links, waits_s):
    for _ in range(4):
        cluster.run(led_ms)
        lose_leaders(cluster)
        cluster.stores[1].fields["health"] = StoreHealth(has_slow_links=has_slow_links, is_slow=True)
        cluster.run(11_000)
        cluster.stores[1].fields["health"] = StoreHealth()
        waited_s = seconds_until_return(cluster)
    assert waits_s <= waited_s <= waits_s + 15


def test_the_wait_begins_again_whenever_its_links_fail(cluster):
    lose_leaders(cluster)
    seconds_until_return(cluster)
    lose_leaders(cluster)
    for unheard in [(1,), ()] * 6:
        cluster.stores[2].fields["health"] = StoreHealth(unheard_stores=unheard)
        cluster.run(4_000)
        assert not cluster.leaders()[1]
    assert "must be well for" in cluster.ask(Why(store_id=1))
    assert seconds_until_return(cluster) <= 12


def test_ordered_transfers_are_no_losses(cluster):
    for _ in range(4):
        for made in [each for each in cluster.regions.values() if each.leader.store_id == 1]:
            cluster.ask(AddOperator(TransferLeaderOp(made.region.id, 2)))
        cluster.run(6_000)
        assert cluster.leaders()[1] == 2


def test_load_avoids_such_a_store_and_an_eviction_takes_it_only_as_the_last():
    rig = test_relief.cluster()
    for _ in range(4):
        rig.view.losses.note_given(2, 1)
        rig.view.losses.note_lost(2, 1, rig.view.now_ms)
    assert test_relief.decided(rig, [RegionLoad(1, 1, 0.4)], {1: 0.95, 3: 0.2}).step.at.store_id == 3
    for is_stopping, target in (False, 3), (True, 2):
        rig.stores.get(3).stats.is_stopping = is_stopping
        assert EvictLeader({1}).schedule(rig.view).operators[0].step.at.store_id == target


def test_a_steady_store_outside_the_leader_zones_is_preferred():
    rig = test_relief.cluster(leader_zones=("a",))
    for store, zone in zip(rig.stores, "aab", strict=True):
        rig.stores.set_labels(store, (("zone", zone),), replace_all=True)
    rig.view.losses.review([2], rig.view.now_ms, is_wary=True)
    assert EvictLeader({1}).schedule(rig.view).operators[0].step.at.store_id == 3
