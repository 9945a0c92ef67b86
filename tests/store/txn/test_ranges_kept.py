"""RangeRecords through restores, recovery and comparisons, and that no record of them outlives its rows.

See docs/design/txn.md#ranges.
"""

from flaredb.model.commands import PUT, TXN_LATEST, TxnDelete, Write
from flaredb.model.orders import ChangeKind
from flaredb.store.replicas.comparison import StartComparison
from flaredb.store.txn.range_records import load_range_records, stage_range_records
from flaredb.txn import rows
from flaredb.txn.commands import CheckTxnStatus, RangeMode, ResolveLock
from flaredb.txn.rows import encode_key
from flaredb.wire.admin import RebuildReplica
from tests.store.replicas.test_recovery import ask, force

from .rig import commit, prewrite, write
from .test_ranges import delete_range, filled, lock_range, prewrite_range, seen


def follower_of(rig):
    return next(node for node in rig.live() if node is not rig.leader)


def test_two_restores_at_once_bring_back_nothing_between_them():
    rig = filled()
    delete_range(rig)
    row = rows.encode_version(rows.PUT, 2, 1, rig.take_ts(), b"restored")
    tokens = [rig.ask(Write([(PUT, TXN_LATEST, encode_key(key), row)], 50)) for key in (b"k0", b"k4")]
    assert list(map(rig.answered, tokens)) == [None, None]
    assert seen(rig) == [b"a", b"k0", b"k4", b"z"]


def test_a_physical_deletion_keeps_the_outcome_of_a_range_delete():
    rig = filled()
    left, right = rig.split(rig.region, encode_key(b"b"))

    def do(where, command):
        return rig.call(rig.await_leader(where.id), where, command)

    ts, commit_ts = rig.take_ts(), rig.take_ts()
    assert not do(left, prewrite(ts, b"a")).errors
    assert not do(right, lock_range(ts, mode=RangeMode.DELETE, primary=b"a")).errors
    assert do(left, commit(ts, commit_ts, b"a")).error is None
    assert do(left, TxnDelete(b"", encode_key(b"b"), is_guarded=True)) is None
    assert do(right, TxnDelete(encode_key(b"k2"), encode_key(b"k3"), is_guarded=True)) is None
    assert do(left, write(CheckTxnStatus(b"a", ts, 0, 0))).commit_version == commit_ts
    assert do(right, write(ResolveLock({ts: commit_ts}))).error is None
    assert seen(rig) == [b"z"]


def test_the_last_replica_keeps_them():
    rig = filled()
    delete_range(rig)
    prewrite_range(rig)
    rig.run_for(300)
    last = follower_of(rig)
    before, gone = last.store.peers[1].range_records.all(), [store for store in rig.nodes if store != last.id]
    for store in gone:
        rig.crash(store)
    force(rig, last, gone)
    assert rig.await_leader(1).store.peers[1].range_records.all() == before


def test_a_removed_replica_leaves_no_record():
    rig = filled()
    delete_range(rig)
    rig.run_for(300)
    node = follower_of(rig)
    assert load_range_records(node.engine, 1)
    rig.change(1, (ChangeKind.REMOVE_NODE, rig.region.peer_on(node.id)))
    rig.run_until(lambda: 1 not in node.store.peers)
    assert load_range_records(node.engine, 1) is None


def test_a_snapshot_without_range_records_replaces_those_of_a_replica():
    rig = filled()
    ts = prewrite_range(rig)
    stale, node = rig.leader.store.peers[1].range_records, follower_of(rig)
    rig.do(write(ResolveLock({ts: rig.take_ts()})))
    rig.do(TxnDelete(b"", b""))
    rig.leader.store.read_times.learn_safe_point(rig.take_ts())
    rig.run_until(lambda: rig.leader.store.peers[1].range_records is None and node.store.peers[1].range_records is None)
    batch = node.engine.batch()
    node.store.peers[1].range_records = stage_range_records(1, None, stale, batch)
    node.engine.write(batch)
    ask(rig, node, RebuildReplica(1, rig.region.peer_on(node.id).id, "a test"))
    rig.run_until(lambda: node.store.peers[1].install is None)
    assert (load_range_records(node.engine, 1), node.store.peers[1].range_records) == (None, None)


def test_replicas_compare_equal_records():
    rig = filled()
    delete_range(rig)
    rig.put(b"k2")
    node = follower_of(rig).id
    rig.crash(node)
    rig.restart(node)
    prewrite_range(rig)
    ask(rig, rig.leader, StartComparison(1))
    rig.run_until(lambda: all(node.store.region_views.of(1) for node in rig.live()))
    (record,) = {node.store.region_views.of(1).range_records for node in rig.live()}
    assert record
