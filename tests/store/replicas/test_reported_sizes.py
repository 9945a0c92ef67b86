"""PD hears of the new size of a region soon after rows were deleted, also if the region hibernates by then."""

import pytest

from flaredb.model.commands import DELETE, DELETE_RANGE, PUT, Write
from flaredb.model.ids import StoreId
from flaredb.store.messages import StoreReached
from flaredb.store.placement.split_sizes import lasting_limits
from flaredb.store.settings import CoprocessorConfig
from tests.store.harness import CONFIG, Cluster, region

WHOLE = region(1)
KEYS = [b"%02d" % number for number in range(50)]
MIB = 1 << 20


def reports(node):
    return [report.heartbeat for report in node.reports]


@pytest.mark.parametrize("split_bytes", [32 * MIB, 0])
@pytest.mark.parametrize(
    "deletion", [[(DELETE, 0, key) for key in KEYS[2:]], [(DELETE_RANGE, 0, KEYS[2], b"")]], ids=["single", "range"]
)
def test_sizes_fall(deletion, split_bytes):
    cluster = Cluster([WHOLE], config=CONFIG.changed(region_split_size_bytes=split_bytes, sweep_interval_ms=4_000))
    leader = cluster.await_leader(1)
    cluster.call(leader, WHOLE, Write([(PUT, 0, key, bytes(998)) for key in KEYS], 50_000))
    leader.store.report(leader.store.peers[WHOLE.id])
    cluster.call(leader, WHOLE, Write(deletion, 100))
    assert reports(leader)[-1].approximate_size_bytes == 50_000
    cluster.run_until(lambda: reports(leader)[-1].approximate_size_bytes == 2_000, 5_000)
    cluster.run_until(lambda: all(node.store.peers[WHOLE.id].stats.keys == 2 for node in cluster.live()), 5_000)


@pytest.mark.parametrize("size_mib", [0, 100, 200, 600, 3_000, 5_000, 10**6])
def test_regions_of_the_size_that_pd_is_told_are_not_split_again(size_mib):
    config = CoprocessorConfig(region_split_size_bytes=32 * MIB, region_split_size_limit_bytes=256 * MIB)
    told = lasting_limits(config, size_mib * MIB).region_split_size_bytes
    assert config.grown(size_mib * MIB // told).region_split_size_bytes >= told
    assert (told == 256 * MIB) == (size_mib >= 5_000)


def test_a_replica_that_makes_up_for_an_absence_is_reported_as_lagging_until_it_has():
    cluster = Cluster([WHOLE], config=CONFIG.changed(raft_log_gc_threshold=1_000))
    leader = cluster.await_leader(1)
    away = next(StoreId(number) for number in cluster.nodes if number != leader.id)
    cluster.put(WHOLE, b"first", b"")
    cluster.run_for(200)
    cluster.drop = lambda envelope: envelope.to_store == away
    for key in KEYS[:20]:
        cluster.put(WHOLE, key, b"")
    assert not reports(leader)[-1].pending_peers
    leader.inbox.append(StoreReached(away))
    cluster.run_until(lambda: [peer.store_id for peer in reports(leader)[-1].pending_peers] == [away])
    cluster.drop = lambda _envelope: False
    cluster.run_until(lambda: not reports(leader)[-1].pending_peers)


def test_a_check_that_finds_a_hibernated_region_too_large_may_end_while_the_store_refuses_requests():
    cluster = Cluster([WHOLE])
    leader = cluster.await_leader(1)
    cluster.call(leader, WHOLE, Write([(PUT, 0, key, bytes(998)) for key in KEYS], 50_000))
    store = leader.store
    cluster.run_until(lambda: WHOLE.id not in store.awake)
    store.split_checks.limits = CoprocessorConfig(region_split_size_bytes=10_000)
    store.split_checks.start(store.peers[WHOLE.id].region)
    store.waiting_requests += CONFIG.raftstore.max_waiting_requests
    cluster.run_until(lambda: not store.split_checks.checks)
    assert store.peers[WHOLE.id].stats.keys == len(KEYS)
    store.waiting_requests -= CONFIG.raftstore.max_waiting_requests
    cluster.put(WHOLE, b"k", b"")
