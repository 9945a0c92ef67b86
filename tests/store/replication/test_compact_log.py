"""Logs are compacted by their size too, and then come to rest."""

from __future__ import annotations

from tests.store.harness import CONFIG, Cluster, region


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
