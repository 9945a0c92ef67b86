"""Range locks and range tombstones in the store's core: latches, waits, and all that happens to a region.

See docs/design/txn.md#ranges.
"""

import random

import pytest

from flaredb.model.commands import PUT, TXN_LATEST, TxnDelete, TxnRead, Write
from flaredb.model.errors import KeyNotInRegion
from flaredb.model.orders import ChangeKind
from flaredb.model.region import Peer
from flaredb.store.txn import deciding
from flaredb.store.txn.latches import Latches, Pending
from flaredb.store.txn.range_records import load_range_records
from flaredb.store.txn.region_txns import RETURN_MS
from flaredb.txn import rows
from flaredb.txn.answers import Deadlock, Locked
from flaredb.txn.commands import (
    MAX_TS,
    CheckTxnStatus,
    KvScan,
    LockRange,
    Mutation,
    Op,
    PessimisticRollback,
    RangeMode,
    ResolveLock,
)
from flaredb.txn.read_leases import lease_request
from flaredb.txn.rows import encode_key
from tests.store.ranges.test_merge import merge
from tests.store.watches.test_commits import keys, read, wait
from tests.store.watches.test_inheriting import restart_all

from .rig import TTL_MS, Rig, commit, lock, prewrite, write
from .test_garbage import raise_safe_point

KEYS = [b"a", b"k1", b"k2", b"k3", b"z"]


def lock_range(ts, start=b"k", end=b"l", mode=RangeMode.EXCLUSIVE, primary=None, **fields):
    first = [Mutation(Op.PESSIMISTIC_LOCK, start)]
    return write(LockRange(first, primary or start, ts, TTL_MS, ts, end_key=end, mode=mode, **fields))


def release(ts):
    return write(PessimisticRollback(ts, MAX_TS, [b"k"]))


def filled():
    rig = Rig()
    rig.put(*KEYS)
    return rig


def prewrite_range(rig):
    ts = rig.take_ts()
    assert not rig.do(lock_range(ts, mode=RangeMode.DELETE, primary=b"elsewhere")).errors
    return ts


def delete_range(rig):
    assert rig.do(write(ResolveLock({prewrite_range(rig): rig.take_ts()}))).error is None


def seen(rig, ts=0):
    """The keys that the leaders of all regions show."""
    found = []
    for where in rig.regions_of(rig.await_leader(1).id):
        scan = TxnRead(KvScan(b"", b"", 100, ts or rig.take_ts()))
        found += [key for key, _ in rig.call(rig.await_leader(where.id), where, scan).pairs]
    return found


def range_records_of_replicas(rig, region_id=1):
    replicas = (node.store.peers[region_id] for node in rig.live() if region_id in node.store.peers)
    return [replica.range_records and replica.range_records.all() for replica in replicas]


def test_tombstones_last_through_splits_merges_and_restarts():
    rig = filled()
    before = rig.take_ts()
    delete_range(rig)
    rig.put(b"k3")
    left, _ = rig.split(rig.region, encode_key(b"k2"))
    for step in (lambda: None, lambda: restart_all(rig), lambda: merge(rig, left.id, 1), lambda: restart_all(rig)):
        rig.run_for(200)
        step()
        rig.run_for(500)
        assert (seen(rig), seen(rig, before)) == ([b"a", b"k3", b"z"], KEYS)


def test_a_lock_is_split_with_its_region():
    rig = filled()
    ts, commit_ts = prewrite_range(rig), rig.take_ts()
    left, right = rig.split(rig.region, encode_key(b"k2"))
    assert rig.call(rig.await_leader(left.id), left, commit(ts, commit_ts, b"k")).error is None
    assert isinstance(rig.call(rig.await_leader(1), right, prewrite(rig.take_ts(), b"k2")).errors[0], Locked)
    assert rig.call(rig.await_leader(1), right, commit(ts, commit_ts, b"k2")).error is None
    assert seen(rig) == [b"a", b"z"]


def test_a_snapshot_carries_them():
    rig = filled()
    delete_range(rig)
    follower = next(peer for peer in rig.region.peers if peer.store_id != rig.leader.id)
    rig.change(1, (ChangeKind.REMOVE_NODE, follower))
    rig.run_until(lambda: 1 not in rig.nodes[follower.store_id].store.peers)
    rig.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(900, follower.store_id)))
    rig.await_caught_up(1, Peer(900, follower.store_id))
    first, *others = range_records_of_replicas(rig)
    assert first
    assert others == [first, first]


def test_garbage_collection_frees_the_rows_on_all_replicas_and_is_no_gap_for_watches():
    rig = filled()
    delete_range(rig)
    safe_point = rig.take_ts()
    rig.put(b"k2")
    raise_safe_point(rig, safe_point)
    rig.run_until(
        lambda: not any(range_records_of_replicas(rig)) and not any(rig.rows(n, "txn-history") for n in (1, 2, 3))
    )
    assert [len(rig.rows(store, "txn-latest")) for store in (1, 2, 3)] == [3, 3, 3]
    assert keys(read(rig, rig.region, safe_point)) == [b"k2"]


@pytest.mark.parametrize("is_cleared", [True, False])
def test_restored_rows_are_not_hidden(is_cleared):
    rig = filled()
    delete_range(rig)
    if is_cleared:
        assert rig.do(TxnDelete(encode_key(b"k1"), encode_key(b"k3"))) is None
    row = rows.encode_version(rows.PUT, 2, 1, rig.take_ts(), b"restored")
    assert rig.do(Write([(PUT, TXN_LATEST, encode_key(b"k1x"), row)], 50)) is None
    assert seen(rig) == [b"a", b"k1x", b"z"]


def test_a_watch_waits_for_the_outcome_and_gets_an_event_for_each_key():
    rig = filled()
    after = rig.take_ts()
    token = wait(rig, read(rig, rig.region, after))
    ts = prewrite_range(rig)
    rig.answered(token)
    assert read(rig, rig.region, after).is_held
    rig.run_for(100)
    assert [each.start_ts for each in read(rig, rig.region, after).locks] == [ts]
    rig.do(commit(ts, rig.take_ts(), b"k"))
    assert keys(read(rig, rig.region, after)) == [b"k1", b"k2", b"k3"]


def test_a_range_delete_sees_the_commands_that_came_just_before_it():
    rig = filled()
    older, ts, younger = rig.take_ts(), rig.take_ts(), rig.take_ts()
    deletion = lock_range(ts, mode=RangeMode.DELETE, primary=b"a", wait_timeout=-1)
    first, second = map(rig.answered, [rig.ask(prewrite(older, b"k1")), rig.ask(deletion)])
    assert (first.errors, second.errors[0].lock.start_ts) == ([], older)
    rig.do(commit(older, rig.take_ts(), b"k1"))
    asked = [rig.ask(each) for each in (prewrite(younger, b"z"), deletion, prewrite(younger, b"k2", try_one_pc=True))]
    outside, first, second = map(rig.answered, asked)
    assert (outside.errors, first.errors, second.errors[0].lock.start_ts) == ([], [], ts)
    rig.run_for(100)
    assert all(range_records_of_replicas(rig))


def test_waiters_for_keys_and_ranges_are_served_oldest_first():
    rig = filled()
    holder, *waiters = (rig.take_ts() for _ in range(4))
    assert not rig.do(lock_range(holder)).errors
    asked = [lock_range(waiters[0]), lock(waiters[1], b"k"), lock_range(waiters[2], mode=RangeMode.SHARED)]
    tokens = [rig.ask(command) for command in reversed(asked)][::-1]
    for at, before in enumerate([holder, *waiters[:-1]]):
        rig.run_for(50)
        assert not any(token in rig.leader.answers for token in tokens[at:])
        rig.do(release(before))
        answer = rig.answered(tokens[at])
        assert not answer.errors
        if at == 1:  # the shared lock is placed beside the key's, and its client asks again
            assert rig.answered(tokens[2]).errors[0].lock.start_ts == waiters[1]
            tokens[2] = rig.ask(lock_range(waiters[2], mode=RangeMode.SHARED))


def test_shared_locks_do_not_starve_a_writer():
    rig = filled()
    holder, writer, newcomer = (rig.take_ts() for _ in range(3))
    assert not rig.do(lock_range(holder, mode=RangeMode.SHARED)).errors
    writing = rig.ask(lock(writer, b"k1"))
    rig.run_for(20)
    reading = rig.ask(lock_range(newcomer, mode=RangeMode.SHARED))
    rig.run_for(50)
    assert reading not in rig.leader.answers
    rig.do(release(holder))
    assert not rig.answered(writing).errors


def test_waits_for_ranges_are_known_to_the_deadlock_detector():
    rig = filled()
    one, other = rig.take_ts(), rig.take_ts()
    for ts in (one, other):
        assert not rig.do(lock_range(ts, mode=RangeMode.SHARED)).errors
    rig.ask(lock(one, b"k1"))
    rig.run_for(20)
    assert isinstance(rig.do(lock(other, b"k2")).errors[0], Deadlock)


def test_a_range_that_was_given_up_is_not_granted_later():
    rig = filled()
    holder, waiter = rig.take_ts(), rig.take_ts()
    rig.do(lock_range(holder))
    token = rig.ask(lock_range(waiter))
    rig.run_for(20)
    rig.do(release(waiter))
    rig.do(release(holder))
    assert rig.answered(token).errors
    rig.run_for(100)
    assert not any(range_records_of_replicas(rig))


def test_it_is_refused_beyond_the_region():
    rig = filled()
    left, _ = rig.split(rig.region, encode_key(b"k2"))
    for end in (b"k3", b""):
        assert isinstance(rig.call(rig.await_leader(left.id), left, lock_range(rig.take_ts(), end=end)), KeyNotInRegion)


@pytest.mark.parametrize("seed", range(20))
def test_latches_exclude_what_overlaps_and_keep_its_order(seed):
    rng, latches = random.Random(seed), Latches()
    queued, running = [], []

    def keys_of(pending):
        return {key for key in map(bytes, zip(range(10))) if pending.covers(key)} | set(pending.keys)

    for step in range(400):
        if step < 200 and rng.random() < 0.6:
            low, high = (bytes([each]) for each in sorted(rng.sample(range(10), 2)))
            is_range = rng.random() < 0.3
            new = Pending(None, None, [low] if is_range else [low, high], range=(low, high) if is_range else None)
            queued.append(new)
            running += [new] if latches.acquire(new) else []
        elif queued:
            leaving = rng.choice(running if rng.random() < 0.8 else queued)
            queued.remove(leaving)
            running = [each for each in running if each is not leaving] + latches.release(leaving)
        assert bool(running) == bool(queued)
        for pending in running:
            assert not any(keys_of(pending) & keys_of(other) for other in queued[: queued.index(pending)])
    assert not len(latches)


def test_garbage_collection_waits_while_its_entries_are_dropped(monkeypatch):
    """As during a transfer of the leadership. It finds the same tombstone until an entry has removed it."""
    rig, dropped = filled(), []
    delete_range(rig)
    with monkeypatch.context() as patch:
        patch.setattr(deciding, "propose_entry", lambda *entry: dropped.append(entry))
        raise_safe_point(rig, rig.take_ts())
        rig.run_for(200)
    assert 1 <= len(dropped) < 5
    rig.run_until(lambda: not any(range_records_of_replicas(rig)), 20_000)


@pytest.mark.parametrize("writer", [lambda ts: prewrite(ts, b"k1", try_one_pc=True, may_wait=True), lock_range])
def test_a_writer_keeps_its_place_before_new_shared_locks_between_two_of_its_waits(writer):
    rig = filled()

    def shares():
        return not rig.do(lock_range(rig.take_ts(), mode=RangeMode.SHARED, wait_timeout=-1)).errors

    assert shares()
    assert isinstance(rig.do(writer(rig.take_ts())).errors[0], Locked)
    assert not shares()
    rig.run_for(2 * RETURN_MS)
    assert shares()


def test_a_new_lease_stays_behind_the_writer_that_has_removed_the_last_one():
    rig = filled()
    first = lease_request(b"k1", rig.take_ts())
    assert not rig.do(write(first)).errors
    change = prewrite(rig.take_ts(), b"k1", try_one_pc=True, may_wait=True)
    is_leased = True
    while is_leased:  # what the writer's client does
        assert rig.do(change).errors
        assert rig.do(write(lease_request(b"k1", rig.take_ts()))).errors
        status = CheckTxnStatus(first.primary, first.start_ts, 0, rig.take_ts(), resolving_pessimistic_lock=True)
        is_leased = rig.do(write(status)).lock_ttl > 0
    assert rig.do(write(lease_request(b"k1", rig.take_ts()))).errors
    assert not rig.do(change).errors


def test_a_transaction_gives_up_in_the_step_that_grants_its_range():
    rig = filled()
    holder, ts = rig.take_ts(), rig.take_ts()
    rig.do(lock_range(holder))
    waiting = rig.ask(lock_range(ts))
    rig.do(release(holder))
    assert not rig.do(write(PessimisticRollback(ts, MAX_TS, [b"a"]))).errors
    assert not rig.answered(waiting).errors


def test_tombstones_that_0_4_has_stored_as_a_list_become_fragments_with_the_next_range_delete(monkeypatch):
    rig = Rig()
    with monkeypatch.context() as patch:
        patch.setattr("flaredb.store.txn.deciding.fragmenting", lambda _range_records: [])
        rig.put(b"k1", b"k2")
        delete_range(rig)
        rig.put(b"k1")
    restart_all(rig)
    rig.leader = rig.await_leader(1)
    rig.put(b"a")
    assert seen(rig) == [b"a", b"k1"]
    assert not any(load_range_records(node.engine, 1).is_fragmented for node in rig.live())
    ts = rig.take_ts()
    assert not rig.do(lock_range(ts, b"x", b"y", RangeMode.DELETE)).errors
    assert rig.do(write(ResolveLock({ts: rig.take_ts()}))).error is None
    rig.run_for(200)
    assert all(load_range_records(node.engine, 1).is_fragmented for node in rig.live())
    assert seen(rig) == [b"a", b"k1"]


def test_locks_that_protect_need_no_fragments():
    rig = filled()
    assert not rig.do(lock_range(rig.take_ts())).errors
    rig.put(b"a")
    assert not load_range_records(rig.leader.engine, 1).is_fragmented
