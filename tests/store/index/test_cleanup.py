"""An index row goes when its work is done or its key is deleted, and not before (docs/design/mvcc.md#index)."""

import pytest

from flaredb.model.commands import DELETE_RANGE, PUT, PUT_EXPIRING, TXN_HISTORY, TXN_LATEST, TxnDelete, Write
from flaredb.model.keys import CHANGES_PREFIX, GENERATION_KEY, INDEX_END
from flaredb.model.orders import ChangeKind
from flaredb.store.index import cleanup
from flaredb.store.messages import SafePointRaised
from flaredb.store.pd_link.generation import Generation
from flaredb.txn import rows
from flaredb.wire.records import dump_record
from tests.store.txn.test_ranges import delete_range
from tests.store.txn.test_safe_point import hand_over, restart

from .test_costs import HOUR_MS, fill, next_period, put, rows_read, started
from .test_kept import Movable, index_rows


def keys(count, prefix=b"k"):
    return [b"%b%04d" % (prefix, number) for number in range(count)]


def put_raw(rig, some):
    rig.do(Write([(PUT_EXPIRING, 0, key, b"v", HOUR_MS) for key in some], len(some)))


def collect_all(rig, safe_point=0):
    next_period(rig)
    safe_point = safe_point or rig.take_ts()
    for node in rig.live():
        node.inbox.append(SafePointRaised(safe_point))
    rig.run_until(lambda: all(node.store.upkeep.garbage.progress == (safe_point, 0, None) for node in rig.live()))
    rig.run_for(20)


def await_index_rows(rig, count):
    """Wait until all stores have finished, and have so many rows."""
    for _ in range(2):
        collect_all(rig)
    rig.run_until(
        lambda: not any(node.store.index.cleanup.stale + node.store.index.cleanup.pruning for node in rig.live())
    )
    assert {index_rows(node) for node in rig.live() if node.store.peers} == {count}


def upgrade_without(rig, *ranges):
    """Restart the stores as 0.5 has left them, less these ranges."""
    rig.run_until(lambda: len({node.store.peers[1].applied_index for node in rig.live()}) == 1)
    for node in rig.live():
        batch = node.engine.batch()
        batch.put("meta", GENERATION_KEY, dump_record(5))
        for each in ranges:
            batch.delete_range(*each)
        node.engine.write(batch)
        Generation(node.engine, 1)
    restart(rig)


def restore_dead(rig):
    """Restore keys that are deleted, and others that have expired."""
    ts, operations = rig.take_ts(), []
    for deleted, expired in zip(*(map(rows.encode_key, keys(5, prefix)) for prefix in (b"d", b"e")), strict=True):
        operations += [
            (PUT, TXN_HISTORY, rows.version_key(deleted, 2), rows.encode_version(rows.PUT, 2, 1, 2, b"v")),
            (PUT, TXN_LATEST, deleted, rows.encode_version(rows.DELETE, 4, 3, ts)),
            (PUT, TXN_HISTORY, rows.expiry_key(expired, 1), b""),
            (PUT, TXN_LATEST, expired, rows.encode_version(rows.PUT_EXPIRING, 2, 1, ts, (1).to_bytes(8) + b"v")),
        ]
    rig.do(Write(operations, 500))


@pytest.mark.thorough
@pytest.mark.parametrize("count", [3, 200])
@pytest.mark.parametrize("delete", [delete_range, lambda rig: rig.do(TxnDelete(b"k", b"l"))], ids=["delete", "destroy"])
def test_a_deleted_range_leaves_only_the_rows_of_later_writes(delete, count):
    rig = started()
    put(rig, [*keys(count), b"zz"], ttl_ms=HOUR_MS)
    put_raw(rig, [*keys(count), b"zz"])
    delete(rig)
    rig.do(Write([(DELETE_RANGE, 0, b"k", b"l"), (PUT_EXPIRING, 0, b"k0001", b"v", HOUR_MS)], 9))
    put(rig, keys(count)[::50], ttl_ms=HOUR_MS)
    await_index_rows(rig, len(keys(count)[::50]) + 3)


def test_a_small_range_costs_nothing_for_the_rows_beside_it():
    rig = started()
    put_raw(rig, keys(500))
    assert rows_read(rig, lambda: (rig.do(Write([(DELETE_RANGE, 0, b"k", b"k0003")], 9)), rig.run_for(20))) < 50
    assert index_rows(rig.leader) == 497


def test_pruning_goes_on_after_a_restart(monkeypatch):
    monkeypatch.setattr(cleanup, "SLICE_ROWS", 4)
    rig = started()
    put_raw(rig, keys(200))
    rig.do(Write([(DELETE_RANGE, 0, b"", b"")], 9))
    rig.run_until(lambda: 0 < index_rows(rig.leader) < 200)
    rig.leader.engine.sync()
    restart(rig)
    await_index_rows(rig, 0)


def test_a_replica_that_moves_brings_and_leaves_no_needless_row():
    rig = Movable(100)
    for _ in range(3):
        put(rig, keys(2), ttl_ms=HOUR_MS)
    put_raw(rig, keys(2))
    rig.lead_from_a_snapshot()
    rig.run_until(lambda: not rig.leader.store.index.missing)
    rig.change(1, (ChangeKind.REMOVE_NODE, rig.region.peer_on(1)))
    rig.run_until(lambda: not rig.nodes[1].store.peers)
    await_index_rows(rig, 4)
    assert not index_rows(rig.nodes[1])


def test_a_restore_removes_the_expiries_that_it_replaces():
    rig = started()
    put(rig, keys(5, b"d"), ttl_ms=HOUR_MS)
    restore_dead(rig)
    await_index_rows(rig, 0)


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_restored_rows_without_a_value_go_once_the_safe_point_passes_the_restore(has_new_leader):
    rig = started()
    early = rig.take_ts()
    next_period(rig)
    restore_dead(rig)
    collect_all(rig, early)
    collect_all(rig, early + (1_024 << 18))
    assert len(rig.rows(1, "txn-latest")) == 10
    if has_new_leader:  # which has trimmed its index as a follower
        next_period(rig)
        follower = rig.nodes[rig.leader.id % 3 + 1]
        follower.inbox.append(SafePointRaised(rig.take_ts()))
        rig.run_until(lambda: not index_rows(follower))
        hand_over(rig)
    await_index_rows(rig, 0)
    assert not rig.rows(1, "txn-latest")


def test_an_upgrade_removes_the_index_rows_of_keys_that_are_gone():
    rig = started()
    fill(rig, 200, ttl_ms=HOUR_MS)
    put_raw(rig, keys(200, b"row"))
    put(rig, [b"z"], ttl_ms=HOUR_MS)
    upgrade_without(rig, *((cf, b"r", b"s") for cf in ("default", "expiry", "txn-latest", "txn-history")))
    await_index_rows(rig, 1)


def test_an_upgrade_removes_dead_versions_to_which_nothing_leads():
    rig = started()
    restore_dead(rig)
    put(rig, [b"z"])
    upgrade_without(rig, ("meta", CHANGES_PREFIX, INDEX_END), ("txn-history", b"", None))
    collect_all(rig)
    await_index_rows(rig, 0)
    assert [key for key, _ in rig.rows(1, "txn-latest")] == [rows.encode_key(b"z")]
    assert not any(node.store.index.cleanup.unsearched for node in rig.live())
