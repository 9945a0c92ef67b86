"""Commands of transactions in a store: latches, decisions, answers, and what becomes of them when leaders change."""

import pytest

from flaredb.model.commands import TxnDelete, TxnRead
from flaredb.model.errors import EpochNotMatch, KeyNotInRegion, NotLeader, ServerIsBusy, StaleCommand, StoreNotMatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import encode_memcomparable
from flaredb.store.txn.deciding import KEYS_PER_STEP
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.answers import Locked, LockNotFound, PrewriteAnswer, WriteConflict
from flaredb.txn.commands import KvBatchGet, KvGet, KvScan, Mutation, Op, PessimisticRollback, Prewrite, ResolveLock
from flaredb.txn.reads import FEW_KEYS
from tests.store.harness import CONFIG

from .rig import KEY, OTHER, TTL_MS, Rig, commit, lock, prewrite, write


def test_a_committed_transaction_is_read_on_whatever_path() -> None:
    rig = Rig()
    before = rig.take_ts()
    rig.put(KEY, OTHER)
    assert rig.read() == b"v"
    assert rig.read(ts=before) is None
    ts = rig.take_ts()
    assert rig.do(TxnRead(KvBatchGet([OTHER, b"none", KEY], ts))).pairs == [(OTHER, b"v"), (KEY, b"v")]
    assert rig.do(TxnRead(KvScan(b"", b"", 10, ts))).pairs == [(KEY, b"v"), (OTHER, b"v")]
    rig.run_until(lambda: all(rig.rows(store, "txn-latest") for store in (1, 2, 3)))


def test_commands_on_one_key_that_arrive_together_see_each_other() -> None:
    rig = Rig()
    first, second = rig.take_ts(), rig.take_ts()
    tokens = [rig.ask(prewrite(first, KEY)), rig.ask(prewrite(second, KEY)), rig.ask(prewrite(second, OTHER))]
    answers = [rig.answered(token) for token in tokens]
    assert not answers[0].errors
    assert isinstance(answers[1].errors[0], Locked)
    assert answers[1].errors[0].lock.start_ts == first
    assert not answers[2].errors, "its key was free"


def test_a_read_waits_for_the_commit_that_is_being_applied() -> None:
    rig = Rig()
    ts = rig.take_ts()
    rig.do(prewrite(ts, KEY))
    committed = rig.ask(commit(ts, rig.take_ts(), KEY))
    read = rig.ask(TxnRead(KvGet(KEY, rig.take_ts())))
    assert rig.answered(read) == b"v", "it would be told of a lock otherwise"
    assert rig.answered(committed).error is None


def test_a_command_whose_entry_is_lost_with_the_leader_is_answered_so_that_it_is_repeated() -> None:
    rig = Rig()
    old = rig.leader
    ts = rig.take_ts()
    rig.drop = lambda envelope: old.id in (envelope.from_store, envelope.to_store)
    lost, behind = rig.ask(prewrite(ts, KEY)), rig.ask(prewrite(ts, KEY))
    region = rig.region
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not old and now)
    assert not rig.call(rig.leader, region, prewrite(ts, KEY, value=b"new")).errors
    rig.drop = lambda _envelope: False
    assert isinstance(rig.answered(lost, old), StaleCommand)
    assert isinstance(rig.answered(behind, old), StaleCommand | NotLeader | ServerIsBusy)
    rig.run_until(lambda: old.store.peers[RegionId(1)].txns is None or old.store.peers[RegionId(1)].txns.is_idle())


def test_a_command_whose_outcome_is_unknown_is_answered_so_that_it_is_repeated() -> None:
    """The answer 'undetermined' of a raw write would reach the user, though a repetition tells the truth."""
    rig = Rig(CONFIG.changed(write_timeout_ms=300))
    ts = rig.take_ts()
    rig.drop = lambda envelope: bool(envelope.message.entries)
    token = rig.ask(prewrite(ts, KEY))
    assert isinstance(rig.answered(token), StaleCommand)
    rig.drop = lambda _envelope: False
    assert not rig.call(rig.await_leader(1), rig.region, prewrite(ts, KEY)).errors


def test_a_split_refuses_what_was_sent_for_the_whole_region_and_keeps_the_locks() -> None:
    rig = Rig()
    ts = rig.take_ts()
    assert not rig.do(prewrite(ts, KEY, OTHER)).errors
    whole = rig.region
    left, right = rig.split(whole, encode_memcomparable(b"m"))
    assert isinstance(rig.call(rig.leader, whole, commit(ts, rig.take_ts(), KEY, OTHER)), EpochNotMatch)
    commit_ts = rig.take_ts()
    for region, key in ((left, KEY), (right, OTHER)):
        assert rig.call(rig.await_leader(region.id), region, commit(ts, commit_ts, key)).error is None
    assert isinstance(rig.call(rig.await_leader(left.id), left, TxnRead(KvGet(OTHER, commit_ts))), KeyNotInRegion)


def test_the_leader_takes_a_replica_read_that_is_addressed_to_a_follower() -> None:
    rig = Rig()
    follower = next(node for node in rig.live() if node is not rig.leader)
    address = {"store_id": follower.id, "peer_id": rig.region.peer_on(follower.id).id}

    def ask_leader(command, replica_read=True, **changes):
        return rig.call(rig.leader, rig.region, command, replica_read=replica_read, **(address | changes))

    read = TxnRead(KvGet(KEY, rig.take_ts()))
    assert ask_leader(read) is None
    assert isinstance(ask_leader(read, replica_read=False), StoreNotMatch)
    assert isinstance(ask_leader(read, peer_id=999), StoreNotMatch)
    assert isinstance(ask_leader(read, store_id=999), StoreNotMatch)
    assert isinstance(ask_leader(prewrite(rig.take_ts(), KEY)), StoreNotMatch)


@pytest.mark.thorough
@pytest.mark.parametrize("ends_in", ["commit", "rollback", "pessimistic rollback"])
def test_a_command_without_keys_finishes_all_locks_of_the_region(ends_in: str) -> None:
    rig = Rig()
    ts, other_ts = rig.take_ts(), rig.take_ts()
    keys = [b"%04d" % number for number in range(600)]
    make = lock if ends_in == "pessimistic rollback" else prewrite
    assert not rig.do(make(ts, *keys)).errors
    assert not rig.do(make(other_ts, KEY)).errors
    commit_ts = rig.take_ts() if ends_in == "commit" else 0
    command = PessimisticRollback(ts, ts) if make is lock else ResolveLock({ts: commit_ts})
    assert not getattr(rig.do(write(command)), "error", None)
    assert [key for key, _ in rig.rows(rig.leader.id, "txn-lock")] == [encode_memcomparable(KEY)]
    found = rig.do(TxnRead(KvScan(b"", b"a", 1_000, rig.take_ts()))).pairs
    assert len(found) == (600 if commit_ts else 0)


# ------------------------------------------------ waits for locks


def test_a_pessimistic_lock_waits_until_the_other_transaction_ends() -> None:
    rig = Rig()
    first, second = rig.take_ts(), rig.take_ts()
    rig.do(lock(first, KEY))
    waiting = rig.ask(lock(second, KEY))
    rig.run_for(200)
    assert waiting not in rig.leader.answers
    rig.do(write(PessimisticRollback(first, first, [KEY])))
    assert not rig.answered(waiting).errors


def test_a_transaction_that_gives_up_gets_no_lock_any_more() -> None:
    rig = Rig()
    first, second, third = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.do(lock(first, KEY))
    waiting, other = rig.ask(lock(second, KEY)), rig.ask(lock(third, KEY))
    rig.run_for(50)
    rig.do(write(PessimisticRollback(second, second - 1, [KEY])))
    assert waiting not in rig.leader.answers, "that was about an earlier request"
    rig.do(write(PessimisticRollback(second, second, [KEY])))
    assert isinstance(rig.answered(waiting).errors[0], Locked)
    rig.do(write(PessimisticRollback(first, first, [KEY])))
    assert not rig.answered(other).errors


def test_a_key_that_is_given_up_twice_in_one_request_is_given_up_once() -> None:
    rig = Rig()
    first, second = rig.take_ts(), rig.take_ts()
    rig.do(lock(first, KEY))
    waiting = rig.ask(lock(second, KEY))
    rig.run_for(50)
    rig.do(write(PessimisticRollback(second, second, [KEY, KEY])))
    assert isinstance(rig.answered(waiting).errors[0], Locked)


def test_a_transaction_that_gives_up_while_the_lock_comes_free_does_not_get_it() -> None:
    rig = Rig()
    first, second = rig.take_ts(), rig.take_ts()
    rig.do(lock(first, KEY))
    waiting = rig.ask(lock(second, KEY))
    rig.run_for(50)
    ended = rig.ask(write(PessimisticRollback(first, first, [KEY])))
    txns = rig.leader.store.peers[rig.region.id].txns
    rig.run_until(lambda: txns.in_log)
    given_up = rig.ask(write(PessimisticRollback(second, second, [KEY])))
    for token in (ended, given_up, waiting):
        rig.answered(token)
    assert rig.rows(rig.leader.id, "txn-lock") == []


def test_a_lock_that_does_not_come_free_in_time_is_reported() -> None:
    rig = Rig()
    rig.do(lock(rig.take_ts(), KEY))
    began_ms = rig.now_ms
    assert isinstance(rig.do(lock(rig.take_ts(), KEY, wait_timeout=300)).errors[0], Locked)
    assert 300 <= rig.now_ms - began_ms <= 400
    assert isinstance(rig.do(lock(rig.take_ts(), KEY, wait_timeout=-1)).errors[0], Locked)
    assert rig.now_ms - began_ms <= 450


def test_the_oldest_waiting_transaction_gets_the_lock() -> None:
    rig = Rig()
    holder, older, newer = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.do(lock(holder, KEY))
    tokens = {ts: rig.ask(lock(ts, KEY)) for ts in (newer, older)}
    rig.run_for(50)
    rig.do(write(PessimisticRollback(holder, holder, [KEY])))
    assert not rig.answered(tokens[older]).errors
    assert isinstance(rig.answered(tokens[newer]).errors[0], Locked)


def test_waiting_commands_go_to_the_new_leader() -> None:
    rig = Rig()
    old = rig.leader
    rig.do(lock(rig.take_ts(), KEY))
    waiting = rig.ask(lock(rig.take_ts(), KEY))
    rig.run_for(50)
    rig.drop = lambda envelope: old.id in (envelope.from_store, envelope.to_store)
    rig.run_until(lambda: (now := rig.leader_of(1)) is not old and now)
    rig.drop = lambda _envelope: False
    assert isinstance(rig.answered(waiting, old), NotLeader)


# ------------------------------------------------ commits that choose their timestamp


def test_a_one_phase_commit_is_above_every_read() -> None:
    rig = Rig()
    start, read = rig.take_ts(), rig.take_ts()
    assert rig.read(ts=read) is None
    commit_ts = rig.do(prewrite(start, KEY, try_one_pc=True)).one_pc_commit_ts
    assert commit_ts > read
    assert rig.read(ts=read) is None
    assert rig.read(ts=commit_ts) == b"v"


def test_a_new_leader_asks_pd_before_a_commit_chooses_its_timestamp() -> None:
    rig = Rig()
    old, start = rig.leader, rig.take_ts()
    rig.run_for(500)
    read_ts = rig.take_ts()
    assert rig.read(ts=read_ts) is None
    region = rig.region
    rig.drop = lambda envelope: old.id in (envelope.from_store, envelope.to_store)
    rig.grants_timestamps = False
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not old and now)
    assert isinstance(rig.call(rig.leader, region, prewrite(start, KEY, try_one_pc=True)), ServerIsBusy)
    rig.grants_timestamps = True
    assert rig.call(rig.leader, region, prewrite(start, KEY, try_one_pc=True)).one_pc_commit_ts > read_ts


def test_a_timestamp_that_is_not_pds_is_refused_and_does_not_spoil_later_commits() -> None:
    rig = Rig()
    wild = rig.take_ts() + (3_600_000 << 18)
    assert "ahead of PD's newest" in rig.read(ts=wild).error.text
    start = rig.take_ts()
    assert rig.do(prewrite(start, KEY, try_one_pc=True)).one_pc_commit_ts < wild


def test_pd_is_asked_again_for_its_time_while_requests_keep_coming() -> None:
    """Its first answer is lost, and at no time do no requests wait for it."""
    rig = Rig()
    rig.put(KEY)
    rig.leader.store.read_times = ReadTimes()  # as after a restart
    rig.grants_timestamps = False
    rig.ask(TxnRead(KvGet(KEY, rig.take_ts())))
    for _ in range(10):
        rig.run_for(300)
        read = rig.ask(TxnRead(KvGet(KEY, rig.take_ts())))
        rig.grants_timestamps = True
    assert rig.answered(read) == b"v"


def test_a_conflict_needs_no_log_entry() -> None:
    rig = Rig()
    start = rig.take_ts()
    rig.put(KEY)
    index = rig.leader.store.peers[RegionId(1)].applied_index
    assert isinstance(rig.do(prewrite(start, KEY)).errors[0], WriteConflict)
    assert rig.leader.store.peers[RegionId(1)].applied_index == index


def test_the_deletion_of_a_range_runs_alone_and_takes_locks_along() -> None:
    rig = Rig()
    rig.put(KEY, OTHER)
    assert not rig.do(prewrite(rig.take_ts(), KEY)).errors
    ts = rig.take_ts()
    deleted = rig.ask(TxnDelete(encode_memcomparable(b"a"), encode_memcomparable(b"l")))
    assert not rig.do(prewrite(ts, KEY, value=b"new")).errors
    assert rig.answered(deleted) is None
    rig.do(commit(ts, rig.take_ts(), KEY))
    assert rig.read() == b"new"
    assert rig.read(OTHER) == b"v"


MANY = [b"%05d" % number for number in range(20 * KEYS_PER_STEP)]


def test_a_command_on_many_keys_lets_others_pass_while_it_is_decided() -> None:
    rig = Rig()
    large, small = rig.ask(prewrite(rig.take_ts(), *MANY)), rig.ask(prewrite(rig.take_ts(), KEY))
    assert not rig.answered(small).errors
    assert large not in rig.leader.answers
    assert rig.answered(large) == PrewriteAnswer()
    assert len(rig.rows(1, "txn-lock")) == len(MANY) + 1


@pytest.mark.thorough
def test_a_command_on_many_keys_begins_again_when_a_deletion_comes_between() -> None:
    rig = Rig()
    rig.put(*MANY)
    ts = rig.take_ts()
    assert not rig.do(prewrite(ts, *MANY)).errors
    committed = rig.ask(commit(ts, rig.take_ts(), *MANY))
    txns = rig.run_until(lambda: rig.leader.store.peers[RegionId(1)].txns)
    rig.run_until(lambda: any(pending.under_decision for pending in txns.ready))
    deleted = rig.ask(TxnDelete(encode_memcomparable(MANY[0]), encode_memcomparable(MANY[1])))
    assert isinstance(rig.answered(committed).error, LockNotFound)
    assert rig.answered(deleted) is None
    assert len(rig.rows(1, "txn-latest")) == len(MANY) - 1


@pytest.mark.parametrize("state", ["short", "empty", "missing", "deleted", "long", "expired", "newer", "locked"])
def test_a_small_batch_of_gets_sees_what_a_large_one_sees(state: str) -> None:
    rig = Rig()
    rig.put(OTHER)
    if state != "missing":
        rig.put(KEY, value={"empty": b"", "long": b"x" * 1_000}.get(state, b"v"))
    if state in ("deleted", "expired"):
        mutation = Mutation(Op.DELETE, KEY) if state == "deleted" else Mutation(Op.PUT, KEY, b"w", expires_ms=1)
        start_ts = rig.take_ts()
        assert rig.do(write(Prewrite([mutation], KEY, start_ts, TTL_MS, try_one_pc=True))).one_pc_commit_ts
    if state == "locked":
        rig.do(prewrite(rig.take_ts(), KEY))
    ts = rig.take_ts()
    if state == "newer":
        rig.put(KEY, value=b"w")
    small = rig.do(TxnRead(KvBatchGet([OTHER, KEY], ts)))
    assert small == rig.do(TxnRead(KvBatchGet([OTHER, KEY, *[b"none"] * FEW_KEYS], ts)))
    assert len(small.pairs) == (1 if state in ("missing", "deleted", "expired") else 2)
