"""What stores refuse on full disks, and what they do not."""

import pytest

from flaredb.engine.base import CF_RAFT
from flaredb.engine.memory import MemoryDisk
from flaredb.model.commands import COMPARE_AND_SWAP, DELETE, DELETE_RANGE, MODIFY, LongWrite, TxnWrite, Write
from flaredb.model.errors import DiskFull, NotLeader
from flaredb.model.limits import KIB, MIB
from flaredb.model.modify import Action
from flaredb.model.orders import TransferLeader
from flaredb.store.health.space import StoreSpace
from flaredb.store.messages import FULL, NOT_FULL, RaftReceived
from flaredb.store.replication import compact_log
from flaredb.store.writes.full_disks import refusal_of_snapshot
from flaredb.txn.commands import BatchRollback, Mutation, Op, Prewrite
from flaredb.wire.long_writes import add_part
from tests.store.harness import CONFIG, put
from tests.store.txn.rig import KEY, Rig, commit, lock, prewrite

RESERVE = 128 * KIB


def fill(rig, *nodes, left_bytes=RESERVE - KIB):
    for node in nodes:
        node.engine.disk = MemoryDisk(MIB, RESERVE, MIB - node.engine.used_bytes - left_bytes)
    rig.run_for(300)


def followers(rig):
    return [node for node in rig.nodes.values() if node is not rig.leader]


def long_write(*operations):
    write = LongWrite()
    add_part(write, Write(list(operations), 10))
    return write


@pytest.fixture
def rig():
    return Rig()


@pytest.mark.parametrize("is_leader_full", [False, True])
def test_new_data_is_refused_while_a_majority_is_full(rig, is_leader_full):
    full = [rig.leader, followers(rig)[0]] if is_leader_full else followers(rig)
    fill(rig, *full)
    for command in (
        put(b"k", b"v"),
        long_write(*put(b"k", b"v").operations),
        Write([(COMPARE_AND_SWAP, 0, b"k", None, b"v")], 2),
        Write([(MODIFY, 0, b"k", Action.APPEND, b"v", 0)], 2),
        prewrite(rig.take_ts(), KEY),
    ):
        error = rig.do(command)
        assert isinstance(error, DiskFull)
        assert error.store_ids == tuple(sorted(node.id for node in full))
    assert not rig.rows(rig.leader.id)
    full[0].engine.disk = MemoryDisk()
    rig.run_for(300)
    assert rig.do(put(b"k", b"v")) is None
    assert [note.event for note in full[0].notes if note.event in (FULL, NOT_FULL)] == [FULL, NOT_FULL]


@pytest.mark.parametrize("left_bytes", [RESERVE - KIB, RESERVE // 4])
def test_deletes_and_the_ends_of_transactions_go_on(rig, left_bytes):
    rig.do(put(b"k", b"v"))
    rig.put(b"old")
    begun, given_up = rig.take_ts(), rig.take_ts()
    rig.do(prewrite(begun, KEY))
    rig.do(prewrite(given_up, b"other"))
    fill(rig, *rig.nodes.values(), left_bytes=left_bytes)
    assert not rig.do(prewrite(begun, KEY)).errors
    assert rig.do(commit(begun, rig.take_ts(), KEY)).error is None
    assert rig.do(TxnWrite(BatchRollback([b"other"], given_up), 5)).error is None
    assert not rig.do(lock(rig.take_ts(), b"locked")).errors
    ts = rig.take_ts()
    assert not rig.do(TxnWrite(Prewrite([Mutation(Op.DELETE, b"old")], b"old", ts, 3_000), 3)).errors
    assert rig.do(commit(ts, rig.take_ts(), b"old")).error is None
    assert rig.do(Write([(COMPARE_AND_SWAP, 0, b"k", b"v", None)], 2)).succeeded
    for command in (
        Write([(DELETE, 0, b"k")], 1),
        long_write((DELETE, 0, b"k")),
        Write([(DELETE_RANGE, 0, b"", b"")], 0),
    ):
        assert rig.do(command) is None
    assert (rig.read(KEY), rig.read(b"old")) == (b"v", None)


@pytest.mark.parametrize("is_raw", [False, True])
def test_a_full_leader_hands_over_to_a_store_with_room_and_gets_no_leader_back(rig, is_raw):
    full = rig.leader
    fill(rig, full)
    error = rig.do(put(b"k", b"v") if is_raw else prewrite(rig.take_ts(), KEY))
    assert isinstance(error, NotLeader)
    rig.leader = rig.await_leader(1)
    assert error.leader.store_id == rig.leader.id != full.id
    rig.order(1, TransferLeader((rig.region.peer_on(full.id),)))
    rig.run_for(300)
    assert rig.do(put(b"k", b"v")) is None


@pytest.mark.thorough
def test_a_full_follower_stays_behind_is_sent_little_and_still_learns_of_a_delete(rig):
    full = followers(rig)[0]
    fill(rig, full)
    for number in range(100):
        assert rig.do(put(b"%d" % number, bytes(2 * KIB))) is None
    assert full.engine.space().room_bytes > RESERVE // 4
    rig.run_for(500)
    del rig.sent[:]
    rig.run_for(2_000)
    assert sum(bool(each.message.entries) for each in rig.sent if each.to_store == full.id) < 5
    assert refusal_of_snapshot(full.store, rig.region.id, 200 * KIB) is not None
    assert rig.do(Write([(DELETE_RANGE, 0, b"", b"")], 0)) is None
    rig.run_until(lambda: not rig.rows(full.id), 30_000)


def test_a_follower_that_is_needed_takes_a_delete_behind_other_entries(rig):
    full, other = followers(rig)
    fill(rig, full, left_bytes=RESERVE // 4)
    assert rig.do(put(b"k", b"v")) is None
    rig.crash(other.id)
    rig.run_for(3_000)
    rig.leader = rig.await_leader(1)
    assert isinstance(rig.do(put(b"k", b"w")), DiskFull)
    assert rig.do(Write([(DELETE, 0, b"k")], 1)) is None


def test_a_store_that_has_room_but_not_for_its_snapshot_makes_no_majority(rig):
    full, behind = followers(rig)
    rig.drop = lambda envelope: behind.id in (envelope.from_store, envelope.to_store) and envelope.region_id
    for number in range(40):
        rig.do(put(b"%d" % number, bytes(4 * KIB)))
    rig.leader.engine.disk = MemoryDisk(MIB, 4 * RESERVE)  # short of space, so it drops the log
    rig.run_for(2_000)
    rig.leader.engine.disk = MemoryDisk()
    fill(rig, behind, left_bytes=2 * RESERVE)
    rig.drop = lambda _envelope: False
    fill(rig, full, left_bytes=RESERVE // 4)
    rig.run_for(2_000)
    rig.leader = rig.await_leader(1)
    assert rig.do(put(b"k", b"v")).store_ids == (full.id,)
    ts = rig.take_ts()
    assert not rig.do(TxnWrite(Prewrite([Mutation(Op.DELETE, b"old")], b"old", ts, 3_000), 3)).errors


@pytest.mark.thorough
@pytest.mark.parametrize("is_leader_full", [False, True])
def test_a_long_log_is_not_kept_for_a_dead_replica_while_a_live_one_is_full(rig, monkeypatch, is_leader_full):
    monkeypatch.setattr(compact_log, "LOG_BYTES_MIN", 100 * KIB)
    other, dead = followers(rig)
    rig.crash(dead.id)
    for number in range(80):
        assert rig.do(put(b"%d" % (number % 2), bytes(4 * KIB))) is None
    rig.run_for(2_000)
    full = rig.leader if is_leader_full else other
    assert full.engine.approximate_size_bytes(CF_RAFT, b"", None) > 300 * KIB
    reserve = 8 * MIB  # of a large disk, on which no single log matters
    full.engine.disk = MemoryDisk(100 * MIB, reserve, 100 * MIB - reserve)
    rig.run_for(3_000)
    assert isinstance(rig.do(put(b"k", b"v")), DiskFull)
    rig.run_for(3_000)
    assert full.engine.approximate_size_bytes(CF_RAFT, b"", None) < 100 * KIB


def test_a_write_that_would_overfill_the_disk_is_refused_before_the_next_tick(rig):
    fill(rig, *rig.nodes.values(), left_bytes=4 * RESERVE)
    for node in rig.nodes.values():
        node.engine.disk.foreign_bytes += 3 * RESERVE + KIB
    assert isinstance(rig.do(put(b"k", bytes(64 * KIB))), NotLeader)
    rig.leader = rig.await_leader(1)
    assert isinstance(rig.do(put(b"k", bytes(64 * KIB))), DiskFull)


@pytest.mark.thorough
@pytest.mark.parametrize("message_bytes", [1, MIB])
def test_a_follower_that_stayed_behind_catches_up_if_the_other_one_has_no_room_at_all(message_bytes):
    rig = Rig(CONFIG.changed(raft_max_size_per_msg_bytes=message_bytes))
    behind, other = followers(rig)
    fill(rig, behind, left_bytes=RESERVE // 4)
    for _ in range(3):
        assert rig.do(put(b"k", b"v")) is None
    rig.run_for(500)
    fill(rig, other, left_bytes=0)
    await_delete(rig)


def test_a_follower_that_stayed_behind_catches_up_if_the_others_do_not_reach_each_other(rig):
    behind, _ = followers(rig)
    fill(rig, behind, left_bytes=RESERVE // 4)
    for _ in range(3):
        assert rig.do(put(b"k", b"v")) is None
    rig.drop = lambda envelope: behind.id not in (envelope.from_store, envelope.to_store)
    await_delete(rig)


def await_delete(rig):
    for _ in range(10):
        leader = rig.leader_of(1) or rig.leader
        token = rig.send(leader, rig.region, Write([(DELETE, 0, b"k")], 1))
        rig.run_for(1_500)
        if leader.answers.get(token, "waits") is None:
            return
    pytest.fail("the delete is never committed")


def test_a_transaction_that_asks_for_the_reserve_counts_as_a_delete(rig):
    for left_bytes, is_refused in ((RESERVE // 4, False), (RESERVE // 32, True)):
        fill(rig, *rig.nodes.values(), left_bytes=left_bytes)
        write = prewrite(rig.take_ts(), b"%d" % left_bytes)
        write.command.may_use_reserve = True
        assert isinstance(rig.do(write), DiskFull) == is_refused


def test_a_needed_follower_keeps_room_for_the_rows_of_the_entries_that_it_has_taken(rig, monkeypatch):
    full, other = followers(rig)
    monkeypatch.setattr(StoreSpace, "tell", lambda *_: None)  # the leader has not heard it yet
    rig.crash(other.id)
    rig.run_for(3_000)
    fill(rig, full, left_bytes=RESERVE // 4)
    del rig.sent[:]
    rig.drop = lambda envelope: envelope.to_store == rig.leader.id
    for number in range(20):
        rig.ask(put(b"%d" % number, bytes(2 * KIB)))
        rig.round()
    rig.leader.inbox.append(RaftReceived([*filter(rig.drop, rig.sent)]))  # the responses come late
    rig.drop = lambda _: False
    rig.run_for(1_000)
    assert rig.rows(full.id)
    assert full.engine.make_room()
