"""Requests wait in the store for a lock that is about to go, and commits that only clean up ride with other entries."""

from typing import Any

import pytest

from flaredb.model.commands import TxnDelete, TxnRead
from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import RegionId
from flaredb.store.txn.latches import WaitReason
from flaredb.store.txn.waiting import PREWRITE_WAIT_MS, READ_WAIT_MS
from flaredb.store.writes.batching import CLEAN_UP_MS
from flaredb.txn.answers import Locked, WriteConflict
from flaredb.txn.commands import BatchRollback, KvBatchGet, KvGet, KvScan, PessimisticRollback, ResolveLock
from flaredb.txn.rows import encode_key
from flaredb.txn.versions import lock_on
from tests.store.harness import CONFIG
from tests.store.txn.rig import KEY, OTHER, TTL_MS, Rig, commit, lock, prewrite, write


def locked_async(rig: Rig, key: bytes = KEY) -> tuple[int, int]:
    """Prewrite an async commit. Returns its two timestamps."""
    rig.read(b"first")  # it waits for PD
    ts = rig.take_ts()
    return ts, rig.do(prewrite(ts, key, use_async_commit=True)).min_commit_ts


def last_index(rig: Rig) -> int:
    return rig.leader.store.awake[RegionId(1)].last_index


def is_answered_at_once(rig: Rig, token: Any) -> bool:
    rig.run_for(READ_WAIT_MS - 10)
    return token in rig.leader.answers


@pytest.mark.parametrize("kind", ["get", "batch", "scan"])
def test_a_read_waits_for_the_commit_of_a_lock(kind: str) -> None:
    rig = Rig()
    ts, commit_ts = locked_async(rig)
    at = rig.take_ts()
    read = {"get": KvGet(KEY, at), "batch": KvBatchGet([KEY, OTHER], at), "scan": KvScan(b"", b"", 10, at)}[kind]
    token = rig.ask(TxnRead(read))
    rig.round()
    rig.ask(commit(ts, commit_ts, KEY))
    answer = rig.answered(token)
    assert answer == b"v" if kind == "get" else answer.pairs == [(KEY, b"v")]


def test_a_lock_that_stays_is_reported_to_reads_and_prewrites() -> None:
    rig = Rig()
    ts, _ = locked_async(rig)
    read = rig.ask(TxnRead(KvGet(KEY, rig.take_ts())))
    other = rig.ask(prewrite(rig.take_ts(), KEY, may_wait=True))
    assert not is_answered_at_once(rig, read)
    rig.run_for(PREWRITE_WAIT_MS + 50)
    assert rig.leader.answers[read].error.lock.start_ts == rig.leader.answers[other].errors[0].lock.start_ts == ts


def test_a_read_that_waits_is_taken_out_when_the_leader_or_range_changes() -> None:
    rig = Rig()
    locked_async(rig)
    token = rig.ask(TxnRead(KvGet(KEY, rig.take_ts())))
    rig.round()
    assert len(rig.leader.store.awake[RegionId(1)].take_txns()) == 1
    assert token not in rig.leader.answers
    assert rig.leader.store.awake[RegionId(1)].txns.is_idle()


def test_a_prewrite_gets_the_key_when_the_holder_rolls_back() -> None:
    rig = Rig()
    ts, _ = locked_async(rig)
    token = rig.ask(prewrite(rig.take_ts(), KEY, may_wait=True))
    assert not is_answered_at_once(rig, token)
    rig.ask(write(BatchRollback([KEY], ts)))
    assert not rig.answered(token).errors


@pytest.mark.parametrize("why", ["younger holder", "pessimistic holder", "hurried client", "validation"])
def test_no_request_waits_where_that_could_close_a_cycle(why: str) -> None:
    rig = Rig()
    older, holder, younger = rig.take_ts(), rig.take_ts(), rig.take_ts()
    assert not rig.do(lock(holder, KEY) if why == "pessimistic holder" else prewrite(holder, KEY)).errors
    if why == "validation":
        assert rig.read(OTHER) is None
        token = rig.ask(TxnRead(KvGet(KEY, younger, frozenset({older}))))
    else:
        token = rig.ask(prewrite(older if why == "younger holder" else younger, KEY, may_wait=why != "hurried client"))
    assert is_answered_at_once(rig, token)
    answer = rig.leader.answers[token]
    assert isinstance(answer.error if why == "validation" else answer.errors[0], Locked)


def test_waiters_come_before_a_request_that_arrives_while_the_lock_is_removed() -> None:
    rig = Rig()
    holder, first, second = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.do(lock(holder, KEY))
    waiter = rig.ask(lock(first, KEY, force_lock=True))
    rig.run_for(500)
    rig.ask(write(PessimisticRollback(holder, holder, [KEY])))
    newcomer = rig.ask(lock(second, KEY, force_lock=True))
    assert not rig.answered(waiter).errors
    assert newcomer not in rig.leader.answers
    assert lock_on(rig.leader.store.engine, encode_key(KEY)).ttl >= TTL_MS + 490


def test_a_forced_lock_whose_answer_was_lost_does_not_hide_its_conflict() -> None:
    rig = Rig()
    ts = rig.take_ts()
    commit_ts = rig.put(KEY)
    assert rig.do(lock(ts, KEY, force_lock=True)).results[0].locked_with_conflict_ts == commit_ts
    assert isinstance(rig.do(lock(ts, KEY)).errors[0], WriteConflict)


def overlap(rig: Rig, pause_ms: int = 0) -> None:
    """Let a prewrite follow a commit."""
    ts, commit_ts = locked_async(rig, key := b"of an earlier transaction")
    token = rig.ask(commit(ts, commit_ts, key))
    rig.round(pause_ms and 1)
    rig.run_for(pause_ms)
    rig.do(prewrite(rig.take_ts(), b"of another transaction"))
    assert rig.answered(token).error is None


def test_a_commit_does_not_wait_in_a_store_whose_writers_pause() -> None:
    rig = Rig()
    overlap(rig, 5 * CLEAN_UP_MS)
    ts, commit_ts = locked_async(rig)
    before = last_index(rig)
    rig.ask(commit(ts, commit_ts, KEY))
    rig.round(1)
    assert last_index(rig) == before + 1


def test_a_commit_that_only_cleans_up_shares_the_next_entry() -> None:
    rig = Rig()
    overlap(rig)
    ts, commit_ts = locked_async(rig)
    before = last_index(rig)
    token = rig.ask(commit(ts, commit_ts, KEY))
    rig.round(1)
    assert last_index(rig) == before
    locked_async(rig, OTHER)
    assert rig.answered(token).error is None
    assert last_index(rig) == before + 1


@pytest.mark.parametrize("cause", ["time", "read", "write"])
def test_a_commit_stops_waiting_for_an_entry(cause: str) -> None:
    rig = Rig()
    ts, commit_ts = locked_async(rig)
    overlap(rig)
    before = last_index(rig)
    rig.ask(commit(ts, commit_ts, KEY))
    rig.round(1)
    assert rig.leader.store.next_deadline_ms() <= rig.leader.store.now_ms + CLEAN_UP_MS
    if cause != "time":
        rig.ask(TxnRead(KvGet(KEY, rig.take_ts())) if cause == "read" else prewrite(rig.take_ts(), KEY))
    rig.round(CLEAN_UP_MS if cause == "time" else 1)
    rig.round(1)
    assert last_index(rig) == before + 1


def test_the_commit_of_a_primary_does_not_wait() -> None:
    rig = Rig()
    ts = rig.take_ts()
    rig.do(prewrite(ts, KEY, OTHER))
    overlap(rig)
    before = last_index(rig)
    rig.ask(commit(ts, rig.take_ts(), KEY))
    rig.round(1)
    assert last_index(rig) == before + 1


def busy_with_an_entry(requests: int) -> tuple[Rig, list[Any]]:
    """So many prewrites share an entry, which the followers have not seen yet."""
    rig = Rig()
    rig.put(b"first")
    tokens = [rig.ask(prewrite(rig.take_ts(), b"busy %d" % number)) for number in range(requests)]
    step_leader(rig, 1)
    return rig, tokens


def step_leader(rig: Rig, advance_ms: int) -> None:
    rig.now_ms += advance_ms
    inputs, rig.leader.inbox = rig.leader.inbox, []
    rig.step_node(rig.leader, inputs)


def test_commands_of_a_busy_store_share_the_entry_after_the_one_under_way() -> None:
    rig, tokens = busy_with_an_entry(CONFIG.coalesce_requests_min)
    before = last_index(rig)
    for key in (KEY, OTHER):
        tokens.append(rig.ask(prewrite(rig.take_ts(), key)))
        step_leader(rig, 1)
    assert last_index(rig) == before
    while last_index(rig) == before:
        assert not rig.leader.store.has_work() or tokens[0] in rig.leader.answers
        rig.round(0)
    assert not any(rig.answered(token).errors for token in tokens)
    assert last_index(rig) == before + 1


@pytest.mark.parametrize(("load", "waits"), [(0.9, True), (0.3, False)])
def test_two_commands_are_enough_to_wait_only_if_the_store_is_short_of_cpu_time(load: float, waits: bool) -> None:
    rig, _ = busy_with_an_entry(1)
    rig.leader.store.load.end_period(CpuLoad(load, 1 - load, load, 1))
    before = last_index(rig)
    rig.ask(prewrite(rig.take_ts(), KEY))
    step_leader(rig, 1)
    assert (last_index(rig) == before) == waits


@pytest.mark.parametrize("cause", ["time", "idle store", "many keys", "many bytes"])
def test_a_command_does_not_wait_for_the_entry_under_way(cause: str) -> None:
    rig, _ = busy_with_an_entry(1 if cause == "idle store" else CONFIG.coalesce_requests_min)
    before = last_index(rig)
    command = prewrite(rig.take_ts(), *(b"%d" % number for number in range(20 if cause == "many keys" else 1)))
    command.size_bytes = 20_000 if cause == "many bytes" else 100
    rig.ask(command)
    step_leader(rig, 1)
    if cause == "time":
        assert last_index(rig) == before
        assert rig.leader.store.next_deadline_ms() <= rig.leader.store.now_ms + CONFIG.coalesce_ms
        step_leader(rig, CONFIG.coalesce_ms)
    assert last_index(rig) == before + 1


@pytest.mark.parametrize("reason", ["LATCHES", "TIMESTAMP", "COMMIT", "EMPTY_LOG", "PARTS"])
def test_every_wait_expires_with_its_reason(reason: str) -> None:
    rig = Rig(CONFIG.changed(read_timeout_ms=100))
    ts, _ = locked_async(rig, OTHER)
    rig.run_for(200)
    rig.drop, rig.grants_timestamps = lambda envelope: bool(envelope.message.entries), False
    rig.leader.store.single_gets.note(b"got")
    rig.ask(prewrite(rig.take_ts(), KEY, try_one_pc=True))
    rig.ask(write(BatchRollback([OTHER], ts)))
    rig.round()
    command = {
        "LATCHES": prewrite(rig.take_ts(), KEY),
        "TIMESTAMP": prewrite(rig.take_ts(), b"got", try_one_pc=True),
        "COMMIT": TxnRead(KvGet(KEY, rig.take_ts())),
        "EMPTY_LOG": TxnDelete(b"", b""),
        "PARTS": write(ResolveLock({ts: 0}, [])),
    }[reason]
    assert WaitReason[reason] in str(rig.do(command))
    assert not rig.leader.store.awake[RegionId(1)].txns.waiting
