"""Logs are compacted by their size too, and then come to rest."""

import pytest

from flaredb.engine.base import CF_RAFT
from flaredb.store.replication.compact_log import compact_logs, drop_log
from tests.store.harness import CONFIG, Cluster, put, region


def test_few_large_entries_are_compacted() -> None:
    whole = region(1)
    config = CONFIG.changed(raft_log_gc_threshold=1000, raft_log_gc_size_threshold_bytes=10_000)
    cluster = Cluster([whole], config=config)
    leader = cluster.await_leader(1).store

    def status() -> tuple[int, int]:
        cluster.run_for(3 * config.raftstore.raft_log_gc_tick_interval_ms)
        shown = leader.region_status(whole.id)
        assert shown is not None
        return shown["apply_state"]["truncated_index"], shown["raft_state"]["last_index"]

    first = status()[0]
    for number in range(10):
        assert cluster.put(whole, b"%d" % number, b"v") is None
    assert status()[0] == first
    for number in range(10):
        assert cluster.put(whole, b"%d" % number, b"v" * 4000) is None
    compacted = status()
    assert compacted[0] > first + 10
    assert status() == compacted


LARGE = b"v" * 3_000_000


def log_bytes(cluster: Cluster, store_id: int) -> int:
    return sum(len(value) for _, value in cluster.rows(store_id, CF_RAFT))


def hibernate(cluster: Cluster) -> None:
    cluster.run_until(lambda: not any(node.store.awake for node in cluster.live()), limit_ms=60_000)


@pytest.mark.thorough
@pytest.mark.parametrize("cache_bytes", [1000, 8 << 20])
@pytest.mark.parametrize("pause_ms", [0, 5, 10, 15, 20, 25])
def test_a_large_entry_goes_whenever_the_compaction_of_others_meets_it(pause_ms: int, cache_bytes: int) -> None:
    whole = region(1)
    cluster = Cluster([whole], config=CONFIG.changed(raft_log_gc_threshold=1000, log_cache_bytes_max=cache_bytes))
    leader = cluster.await_leader(1)
    for number in range(10):
        cluster.put(whole, b"%d" % number, b"v")
    token = cluster.send(leader, whole, put(b"large", LARGE))
    cluster.round()
    cluster.run_for(pause_ms)
    compact_logs(leader.store)
    cluster.run_until(lambda: token in leader.answers)
    cluster.put(whole, b"large", b"")
    hibernate(cluster)
    assert [log_bytes(cluster, store_id) < 10_000 for store_id in (1, 2, 3)] == [True] * 3


@pytest.mark.thorough
def test_the_size_of_a_log_is_remembered_while_its_region_hibernates() -> None:
    whole = region(1)
    config = CONFIG.changed(raft_log_gc_threshold=1000, raft_log_gc_size_threshold_bytes=10_000)
    cluster = Cluster([whole], config=config)
    for _ in range(8):
        cluster.put(whole, b"k", b"v" * 4000)
        hibernate(cluster)
        assert log_bytes(cluster, 1) < 15_000


def drop_all(cluster: Cluster) -> None:
    for node in cluster.live():
        node.engine.sync()
        for region_id, replica in node.store.peers.items():
            drop_log(node.store, region_id, replica.applied_index)


@pytest.mark.parametrize("hibernates", [False, True])
def test_every_replica_drops_its_whole_log_on_request(hibernates: bool) -> None:
    whole = region(1)
    cluster = Cluster([whole])
    cluster.put(whole, b"k", b"v" * 50_000)
    cluster.run_for(300)
    if hibernates:
        hibernate(cluster)
    drop_all(cluster)
    for node in cluster.live():
        assert log_bytes(cluster, node.id) < 1000
        assert bool(node.store.awake) is not hibernates
    cluster.crash(2)
    cluster.restart(2)
    assert cluster.put(whole, b"k", b"new") is None
    cluster.run_until(lambda: all(cluster.rows(store_id) == cluster.rows(1) for store_id in (2, 3)))


@pytest.mark.parametrize("hibernates", [False, True])
def test_on_request_a_leader_still_keeps_what_a_replica_lacks(hibernates: bool) -> None:
    whole = region(1)
    cluster = Cluster([whole])
    leader = cluster.await_leader(1)
    cluster.crash(leader.id % 3 + 1)
    cluster.put(whole, b"k", b"v" * 50_000)
    if hibernates:
        hibernate(cluster)
    drop_all(cluster)
    assert log_bytes(cluster, leader.id) > 50_000
