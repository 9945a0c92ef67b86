"""Balance does not burden a store that catches up, and does not shuffle empty replicas."""

from dataclasses import replace
from random import Random

import pytest
from bench.placement.fake_cluster import cluster_with

from flaredb.model.ids import StoreId
from flaredb.pd.schedule.filters import FILLED_REPLICAS
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import MOVES_PER_STORE, BalanceRegion
from flaredb.pd.schedule.schedulers.evict_leader import EvictLeader
from tests.pd.rig import MIB, Rig


@pytest.mark.parametrize("lags", [True, False], ids=["replicas lag", "it installs a snapshot"])
def test_a_store_that_catches_up_gets_only_leaders_that_must_move(lags):
    rig = Rig((1, 2), max_replicas=2)
    for region_id in range(1, 11):
        rig.region(region_id, (1, 2))
    assert BalanceLeader().schedule(rig.view).operators
    if lags:
        rig.region(1, (1, 2), pending=[2])
    else:
        rig.store(2, applying_snap_count=1)
    assert not BalanceLeader().schedule(rig.view).operators
    assert EvictLeader({StoreId(1)}).schedule(rig.view).operators


def test_a_new_store_is_filled_a_few_replicas_at_a_time_and_gets_its_leaders_then():
    cluster = cluster_with(3, [256] * 24)
    cluster.copy_ms = 3_000
    cluster.run(2_000)
    cluster.add_store(4)
    controller = cluster.core.scheduling.controller
    while len(cluster.peers_on(4)) < 18:
        cluster.tick()
        assert controller.adding_to(StoreId(4)) <= MOVES_PER_STORE
        assert cluster.leaders()[4] == 0
        assert cluster.now_ms < 60_000
    cluster.run_until(lambda: cluster.leaders()[4] >= 6, 30_000)


def test_a_store_whose_filling_takes_long_gets_leaders_meanwhile():
    rig = Rig((1, 2, 3), max_replicas=2)
    for region_id in range(1, 2 * FILLED_REPLICAS + 1):
        rig.region(region_id, (1, 2 if region_id <= FILLED_REPLICAS else 3), size_mib=256)
    rig.store(2, applying_snap_count=1)
    rig.store(3, is_stopping=True)
    assert BalanceLeader().schedule(rig.view).operators


def test_empty_replicas_do_not_move_to_make_up_for_a_large_one():
    rig = Rig()
    rig.region(1, (1, 2, 3), size_mib=500)
    for region_id in range(2, 42):
        rig.region(region_id, [1 + (region_id + at) % 4 for at in range(3)], size_mib=1)
    assert not any(BalanceRegion().schedule(rig.view).operators for _ in range(20))


def test_empty_replicas_that_will_be_merged_do_not_move():
    rig = Rig(max_merge_region_size=54)
    for store in rig.stores:
        store.stats = replace(store.stats, split_size_bytes=32 * MIB, split_keys=320_000)
    for region_id in range(1, 9):
        rig.region(region_id, (1, 2, 3), size_mib=1)
    assert not BalanceRegion().schedule(rig.view).operators
    rig.settings.kept_bounds.keep(b"%06d" % region_id for region_id in range(1, 9))
    assert BalanceRegion().schedule(rig.view).operators


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, 1, 3])
def test_no_replica_moves_twice_when_a_store_joins(seed):
    rng = Random(seed)
    cluster = cluster_with(3, [rng.randrange(130, 420) for _ in range(37)])
    cluster.copy_ms = 4_000
    cluster.run(2_000)
    cluster.add_store(1000)
    cluster.run_until(lambda: cluster.quiet_for(6_000))
    assert cluster.core.scheduling.controller.events["balance-region", "create"] == len(cluster.peers_on(1000)) >= 26
    assert max(cluster.leaders().values()) - min(cluster.leaders().values()) <= 1


@pytest.mark.parametrize(
    ("sizes_mib", "least_mib"),
    [([1_024, 520], 520), ([1_310, 1_290, 1_300, 1_200], 3_500), ([2_900, 2_050, 1_100, 2_500, 1_024, 2_700], 7_500)],
)
def test_a_new_store_gets_its_share_of_a_few_large_regions_and_then_nothing_moves(sizes_mib, least_mib):
    cluster = cluster_with(3, sizes_mib)
    cluster.run(2_000)
    cluster.add_store(4)
    assert any(cluster.quiet_for(25_000) for _ in range(8))
    assert min(cluster.sizes().values()) >= least_mib
