"""Merges of two regions: what they keep, what happens to requests meanwhile, and to stores that miss a part of it."""

from itertools import pairwise
from typing import Any
from unittest.mock import patch

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import PUT_EXPIRING, Get, Split, TxnWrite, Write
from flaredb.model.errors import EpochNotMatch, RegionNotFound, ServerIsBusy
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import ChangeKind, ChangePeers, MergeInto, PeerChange, TransferLeader
from flaredb.model.region import MergeRole, Region
from flaredb.model.watch import Watch
from flaredb.raft import MessageType
from flaredb.store.messages import AdminReceived
from flaredb.store.ranges.merging import MERGED, PATIENCE_MS, ROWS_LACKING
from flaredb.store.replicas.bootstrap import load_regions
from flaredb.txn.commands import Mutation, Op, Prewrite
from flaredb.wire.admin import RebuildReplica
from flaredb.wire.peers.envelopes import RaftEnvelope
from tests.store.harness import CONFIG, Cluster, Node, put, region

LEFT, RIGHT = region(1, b"", b"m"), region(2, b"m", b"")
ROWS = [(b"a", b"1"), (b"l", b"2"), (b"m", b"3"), (b"z", b"4")]


def two_regions(**config: Any) -> Cluster:
    cluster = Cluster([LEFT, RIGHT], config=CONFIG.changed(**config))
    for key, value in ROWS:
        assert cluster.put(LEFT if key < b"m" else RIGHT, key, value) is None
    return cluster


def now(cluster: Cluster, region_id: int) -> Region:
    """A region as its leader has it."""
    return cluster.await_leader(region_id).store.peers[RegionId(region_id)].region


def merge(cluster: Cluster, source_id: int, target_id: int) -> None:
    """Repeat PD's order until the target has the source's range on its leader's store."""
    for _ in range(20):
        source, target = cluster.leader_of(source_id), cluster.leader_of(target_id)
        if source is not None and target is not None:
            cluster.order(source_id, MergeInto(now(cluster, target_id)))
        cluster.run_for(100)
        if any(note.event == MERGED for node in cluster.nodes.values() for note in node.notes):
            return
    raise AssertionError("the regions were not merged")


def role_on(cluster: Cluster, store_id: int, region_id: int) -> MergeRole | None:
    replica = cluster.nodes[StoreId(store_id)].store.peers[RegionId(region_id)]
    return replica.region.merge.role if replica.region.merge is not None else None


def merged_everywhere(cluster: Cluster, region_id: int) -> Region:
    """The only region, once every store that is up has it alike."""
    cluster.run_until(
        lambda: all([each.id for each in cluster.regions_of(node.id)] == [region_id] for node in cluster.live())
    )
    (found,) = {cluster.regions_of(node.id)[0] for node in cluster.live()}
    return found


@pytest.mark.parametrize(("source", "target"), [(1, 2), (2, 1)])
def test_a_region_takes_the_range_and_the_rows_of_its_neighbour(source: int, target: int) -> None:
    cluster = two_regions()
    merge(cluster, source, target)
    whole = merged_everywhere(cluster, target)
    assert (whole.start_key, whole.end_key, whole.merge) == (b"", b"", None)
    assert whole.epoch.version > 2
    assert cluster.scan(whole) == ROWS
    assert cluster.put(whole, b"b", b"5") is None
    assert cluster.put(whole, b"n", b"6") is None
    for store_id in (1, 2, 3):
        cluster.crash(store_id)
        cluster.restart(store_id)
    assert cluster.scan(whole) == sorted([*ROWS, (b"b", b"5"), (b"n", b"6")])


def test_a_request_for_the_merged_region_learns_which_one_has_its_keys() -> None:
    cluster = two_regions()
    leader = cluster.await_leader(1)
    merge(cluster, 1, 2)
    whole = merged_everywhere(cluster, 2)
    assert isinstance(cluster.call(leader, LEFT, Get(0, b"a")), RegionNotFound)
    refused = cluster.call(cluster.await_leader(2), RIGHT, Get(0, b"z"))
    assert isinstance(refused, EpochNotMatch)
    assert refused.current_regions == (whole,)


def closed(cluster: Cluster) -> Node:
    """Close region 1 for region 2, which cannot take its range yet: its followers get no entries.

    Returns the store that leads both.
    """
    merge_target = RegionId(2)

    def is_for_target(envelope: RaftEnvelope) -> bool:
        closing = any(role_on(cluster, node.id, 1) is MergeRole.SOURCE for node in cluster.live())
        return closing and envelope.region_id == merge_target and envelope.message.msg_type is MessageType.MsgAppend

    cluster.drop = is_for_target
    for _ in range(20):
        cluster.order(1, MergeInto(now(cluster, 2)))
        for _ in range(20):
            cluster.round()
            if any(role_on(cluster, node.id, 1) is MergeRole.SOURCE for node in cluster.live()):
                return cluster.await_leader(1)
    raise AssertionError("the source was not closed")


def away_during_the_merge(cluster: Cluster) -> Node:
    """Merge region 1 into region 2 while a store is down that had closed region 1. Returns that store, restarted."""
    leader = closed(cluster)
    behind = next(node for node in cluster.nodes.values() if node is not leader)
    cluster.crash(behind.id)
    cluster.drop = lambda envelope: False
    cluster.run_until(lambda: len(cluster.regions_of(leader.id)) == 1)
    cluster.restart(behind.id)
    return behind


def test_while_the_source_is_closed_requests_wait_for_the_region_that_takes_its_range() -> None:
    cluster = two_regions()
    leader = closed(cluster)
    source = leader.store.peers[RegionId(1)].region
    tokens = [
        cluster.send(leader, source, Get(0, b"a")),
        cluster.send(leader, source, put(b"a", b"lost")),
        cluster.send(leader, LEFT, Get(0, b"a")),
    ]
    cluster.run_for(50)
    assert not leader.answers.keys() & set(tokens)
    cluster.drop = lambda envelope: False
    whole = merged_everywhere(cluster, 2)
    cluster.run_until(lambda: leader.answers.keys() >= set(tokens))
    for token in tokens:
        assert isinstance(leader.answers[token], EpochNotMatch)
        assert leader.answers[token].current_regions == (whole,)
    assert cluster.get(whole, b"a") == b"1"


def test_a_write_behind_the_end_of_the_source_counts_nowhere() -> None:
    cluster = two_regions()
    leader = cluster.await_leader(1)
    cluster.run_until(lambda: now(cluster, 1).merge is None)
    cluster.order(1, MergeInto(now(cluster, 2)))
    tokens = []
    for _ in range(40):
        tokens.append(cluster.send(leader, LEFT, put(b"a", b"x%d" % len(tokens))))
        cluster.round()
    merge(cluster, 1, 2) if len(cluster.regions_of(leader.id)) > 1 else None
    whole = merged_everywhere(cluster, 2)
    cluster.run_until(lambda: leader.answers.keys() >= set(tokens))
    written = [number for number, token in enumerate(tokens) if leader.answers[token] is None]
    assert cluster.get(whole, b"a") == (b"x%d" % written[-1] if written else b"1")


def test_a_source_that_a_store_cannot_follow_goes_on_alone_and_so_does_the_target() -> None:
    cluster = two_regions()
    leader = cluster.await_leader(1)
    away = next(node for node in cluster.nodes.values() if node is not leader and node is not cluster.await_leader(2))
    cluster.crash(away.id)
    cluster.put(LEFT, b"b", b"5")
    for _ in range(5):
        cluster.order(1, MergeInto(now(cluster, 2)))
        cluster.run_for(100)
    assert now(cluster, 2).merge is not None
    busy = cluster.call(cluster.await_leader(2), now(cluster, 2), Split((b"t",), 1))
    assert isinstance(busy, ServerIsBusy)
    cluster.run_for(PATIENCE_MS)
    cluster.run_until(lambda: now(cluster, 2).merge is None)
    left = now(cluster, 1)
    assert left.epoch.version == 2
    assert cluster.scan(left) == [(b"a", b"1"), (b"b", b"5"), (b"l", b"2")]
    assert len(cluster.split(now(cluster, 2), b"t")) == 2


def test_a_store_without_the_sources_leader_finishes_the_merge_by_the_targets_log() -> None:
    """It was away when the source was closed: it has all of its entries, and does not know that they are committed."""
    cluster = two_regions()
    behind = away_during_the_merge(cluster)
    whole = merged_everywhere(cluster, 2)
    assert cluster.rows(behind.id) == ROWS
    assert cluster.scan(whole) == ROWS


def test_a_store_that_missed_the_merge_gets_a_snapshot_in_the_place_of_both_regions() -> None:
    cluster = two_regions(raft_log_gc_threshold=3, raft_log_gc_count_limit=5)
    leader = closed(cluster)
    behind = next(node for node in cluster.nodes.values() if node is not leader)
    cluster.crash(behind.id)
    cluster.drop = lambda envelope: False
    cluster.run_until(lambda: len(cluster.regions_of(leader.id)) == 1)
    whole = now(cluster, 2)
    for number in range(30):
        assert cluster.put(whole, b"k%02d" % number, b"x") is None
    cluster.run_for(1_000)
    sent = cluster.snapshots_sent
    cluster.restart(behind.id)
    assert len(cluster.regions_of(behind.id)) == 2
    cluster.run_until(lambda: len(cluster.regions_of(behind.id)) == 1, 60_000)
    cluster.run_until(lambda: cluster.rows(behind.id) == cluster.rows(leader.id))
    assert cluster.snapshots_sent > sent


def test_a_region_that_is_merged_keeps_its_members() -> None:
    cluster = two_regions()
    leader = closed(cluster)
    target = leader.store.peers[RegionId(2)].region
    gone = next(peer for peer in target.peers if peer.store_id != leader.id)
    cluster.order(2, ChangePeers((PeerChange(ChangeKind.REMOVE_NODE, gone),)))
    cluster.run_for(100)
    cluster.drop = lambda envelope: False
    assert merged_everywhere(cluster, 2).peers == RIGHT.peers


def test_two_regions_that_expect_each_other_go_on_alone() -> None:
    """Both leaders are on one store and get an order each in the same step."""
    cluster = two_regions()
    cluster.run_until(lambda: _lead_together(cluster))
    before = {region_id: now(cluster, region_id) for region_id in (1, 2)}
    cluster.order(1, MergeInto(before[2]))
    cluster.order(2, MergeInto(before[1]))
    cluster.run_until(lambda: all(now(cluster, each).merge is not None for each in (1, 2)))
    cluster.run_for(PATIENCE_MS)
    cluster.run_until(lambda: all(now(cluster, each).merge is None for each in (1, 2)))
    assert cluster.scan(now(cluster, 1)) + cluster.scan(now(cluster, 2)) == ROWS


def _lead_together(cluster: Cluster) -> bool:
    left, right = cluster.await_leader(1), cluster.await_leader(2)
    if left is not right:
        peer = now(cluster, 1).peer_on(right.id)
        assert peer is not None
        cluster.order(1, TransferLeader((peer,)))
        cluster.run_for(100)
    return cluster.await_leader(1) is cluster.await_leader(2)


def test_rows_of_the_source_expire_in_the_target() -> None:
    cluster = two_regions()
    leader = cluster.await_leader(1)
    expiring = Write([(PUT_EXPIRING, 0, b"a", b"5", 2_000)], 2)
    assert cluster.call(leader, LEFT, expiring) is None
    merge(cluster, 1, 2)
    whole = merged_everywhere(cluster, 2)
    assert cluster.get(whole, b"a") == b"5"
    cluster.run_for(2_000)
    assert cluster.get(whole, b"a") is None
    assert cluster.get(whole, b"l") == b"2"


def test_a_region_that_merges_is_not_watched() -> None:
    cluster = two_regions()
    leader = closed(cluster)
    target = leader.store.peers[RegionId(2)].region
    refused = cluster.call(leader, target, Watch(b"m", b"", None, wait_ms=100))
    assert isinstance(refused, ServerIsBusy)


def test_a_leader_asks_pd_again_what_was_read_in_the_range_that_it_took() -> None:
    """An asynchronous commit must lie above all reads of its keys, and the source was led by another store."""
    cluster = two_regions()
    leader = cluster.await_leader(2)

    def prewrite(key: bytes, region_now: Region) -> Any:
        command = Prewrite([Mutation(Op.PUT, key, b"v")], key, cluster.take_ts(), 60_000, 1, use_async_commit=True)
        return cluster.send(cluster.await_leader(2), region_now, TxnWrite(command, 10))

    first = prewrite(b"z", RIGHT)
    cluster.run_until(lambda: first in leader.answers)
    merge(cluster, 1, 2)
    whole = merged_everywhere(cluster, 2)
    cluster.grants_timestamps = False
    leader = cluster.await_leader(2)
    second = prewrite(b"y", whole)
    cluster.run_for(200)
    assert second not in leader.answers
    cluster.grants_timestamps = True
    cluster.run_until(lambda: second in leader.answers)


def test_a_replica_without_the_sources_rows_gets_a_snapshot_of_the_target() -> None:
    cluster = two_regions()
    leader = closed(cluster)
    damaged = next(node for node in cluster.nodes.values() if node is not leader)
    peer = damaged.store.peers[RegionId(1)]
    damaged.inbox.append(AdminReceived(None, RebuildReplica(1, peer.meta.id, "test")))
    cluster.drop = lambda envelope: envelope.region_id == 1 and envelope.from_store == leader.id
    cluster.run_until(lambda: len(cluster.regions_of(leader.id)) == 1)
    cluster.drop = lambda envelope: False
    cluster.run_until(lambda: len(cluster.regions_of(damaged.id)) == 1, 60_000)
    cluster.run_until(lambda: cluster.rows(damaged.id) == ROWS)
    assert any(note.event == ROWS_LACKING for note in damaged.notes)


def test_a_replica_of_a_merged_region_stays_while_pd_does_not_confirm_the_merge() -> None:
    cluster = two_regions()
    behind = away_during_the_merge(cluster)
    cluster.drop = lambda envelope: envelope.region_id == 2 and envelope.to_store == behind.id
    cluster.holder = lambda key: None  # type: ignore[method-assign]
    cluster.run_for(5_000)
    assert [found.id for found in cluster.regions_of(behind.id)] == [1, 2]
    del cluster.holder  # type: ignore[method-assign]
    cluster.run_for(5_000)
    assert [found.id for found in cluster.regions_of(behind.id)] == [1, 2], "the target still needs its rows"
    cluster.drop = lambda envelope: False
    assert merged_everywhere(cluster, 2)
    assert cluster.rows(behind.id) == ROWS


def test_entries_that_a_store_does_not_know_to_be_committed_are_applied_before_the_merge() -> None:
    cluster = two_regions()
    cluster.run_until(lambda: _lead_together(cluster))
    behind = next(node for node in cluster.nodes.values() if node is not cluster.await_leader(1))
    cluster.run_for(500)
    replica = behind.store.peers[RegionId(1)]

    def commits_more(envelope: RaftEnvelope) -> bool:
        return envelope.region_id == 1 and envelope.to_store == behind.id and envelope.message.commit > known

    known = replica.applied_index
    cluster.drop = commits_more
    assert cluster.put(LEFT, b"b", b"5") is None
    merge(cluster, 1, 2)
    merged_everywhere(cluster, 2)
    assert cluster.rows(behind.id) == sorted([*ROWS, (b"b", b"5")])


def test_each_write_of_a_merge_leaves_regions_that_tile_the_keys() -> None:
    """So a power cut between two writes does no harm."""
    cluster = two_regions()
    cluster.run_until(lambda: _lead_together(cluster))
    stores = {id(node.engine): node.id for node in cluster.nodes.values()}
    write, counts = MemoryEngine.write, set()

    def write_and_look(engine: MemoryEngine, batch: Any) -> None:
        write(engine, batch)
        regions = sorted(load_regions(engine, stores[id(engine)]), key=lambda each: each.start_key)
        assert (regions[0].start_key, regions[-1].end_key) == (b"", b"")
        assert all(left.end_key == right.start_key for left, right in pairwise(regions))
        counts.add(len(regions))

    with patch.object(MemoryEngine, "write", write_and_look):
        merge(cluster, 1, 2)
        merged_everywhere(cluster, 2)
    assert counts == {1, 2}


def test_no_merge_begins_while_a_store_of_the_regions_is_down() -> None:
    cluster = two_regions()
    cluster.crash(3)
    cluster.run_for(3_000)
    for _ in range(3):
        cluster.order(1, MergeInto(now(cluster, 2)))
        cluster.run_for(200)
    assert [role_on(cluster, store_id, 2) for store_id in (1, 2)] == [None, None]
    reasons = [dict(note.fields).get("reason", "") for node in cluster.live() for note in node.notes]
    assert any("store 3, which has replicas of them, does not answer" in reason for reason in reasons)


def test_a_write_behind_the_closing_entry_is_refused_and_not_left_in_doubt():
    cluster = two_regions()
    leader = cluster.await_leader(1)
    source = leader.store.peers[RegionId(1)]
    before = source.last_index
    cluster.drop = lambda envelope: envelope.region_id == 1 and any(e.index > before for e in envelope.message.entries)
    for _ in range(20):
        if source.last_index == before:
            cluster.order(1, MergeInto(now(cluster, 2)))
            cluster.run_for(20)
    token = cluster.send(leader, LEFT, put(b"b", b"late"))
    cluster.run_until(lambda: source.last_index == before + 2)

    def without_the_write(envelope):
        if envelope.region_id == 1 and envelope.message.entries:
            envelope.message.entries = [e for e in envelope.message.entries if e.index <= before + 1]
        return False

    cluster.drop = without_the_write
    merged_everywhere(cluster, 2)
    assert isinstance(leader.answers[token], EpochNotMatch)
    assert cluster.rows(leader.id) == ROWS
