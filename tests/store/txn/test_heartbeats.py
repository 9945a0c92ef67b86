"""A heartbeat counts from its arrival, before the primary's lock shows it."""

import pickle

import pytest

from flaredb.model.commands import Request, TxnWrite
from flaredb.model.limits import MIB
from flaredb.store.txn.latches import Pending
from flaredb.txn.answers import Locked
from flaredb.txn.commands import MAX_TS, BatchRollback, CheckTxnStatus, Cleanup, TxnHeartBeat
from tests.store.txn.rig import KEY, TTL_MS, Rig, commit, prewrite, write

LONG_MS = 100 * TTL_MS


def status(start_ts, now_ts):
    return write(CheckTxnStatus(KEY, start_ts, 0, now_ts, rollback_if_not_exist=True))


@pytest.mark.thorough
@pytest.mark.parametrize("is_locked", [False, True])
def test_nobody_rolls_back_a_transaction_whose_heartbeat_came_before_its_prewrite(is_locked):
    rig = Rig()
    start_ts = rig.take_ts()
    assert rig.do(write(TxnHeartBeat(KEY, start_ts, LONG_MS))).error is not None
    if is_locked:
        rig.do(prewrite(start_ts, KEY))
    rig.run_for(TTL_MS + 100)
    answer = rig.do(status(start_ts, rig.take_ts()))
    assert answer.lock_ttl == answer.lock.ttl == LONG_MS
    assert isinstance(rig.do(write(Cleanup(KEY, start_ts, rig.take_ts()))).error, Locked)
    assert not rig.do(prewrite(start_ts, KEY)).errors
    assert rig.do(commit(start_ts, rig.take_ts(), KEY)).error is None
    assert rig.do(write(Cleanup(KEY, start_ts, rig.take_ts()))).commit_version


@pytest.mark.parametrize("end", [lambda ts: status(ts, MAX_TS), lambda ts: write(BatchRollback([KEY], ts))])
def test_garbage_collection_and_its_own_client_still_end_it(end):
    rig = Rig()
    start_ts = rig.take_ts()
    rig.do(write(TxnHeartBeat(KEY, start_ts, LONG_MS)))
    rig.do(end(start_ts))
    assert not rig.do(status(start_ts, rig.take_ts())).lock_ttl


@pytest.mark.thorough
def test_heartbeats_that_wait_for_the_latch_count_and_make_one_entry():
    rig = Rig()
    start_ts = rig.take_ts()
    rig.run_for(TTL_MS + 100)
    rig.put(b"other")
    peer = rig.leader.store.peers[1]
    before = peer.last_index
    rig.ask(prewrite(start_ts, KEY))
    question = rig.ask(status(start_ts, rig.take_ts()))
    beats = [rig.ask(write(TxnHeartBeat(KEY, start_ts, LONG_MS + n))) for n in range(5)]
    assert rig.answered(question).lock_ttl == rig.answered(beats[-1]).lock_ttl == LONG_MS + 4
    assert peer.last_index == before + 2


def test_a_large_command_waits_longer_for_its_latches():
    small, large = (Pending(Request(None, TxnWrite(None, size), 1, 1, 1, 1), None, [KEY]) for size in (100, MIB))
    assert small.until_ms == small.request.deadline_ms < large.until_ms - 10_000


def test_a_heartbeat_with_a_huge_key_leaves_little_in_memory():
    rig = Rig()
    rig.do(write(TxnHeartBeat(KEY + bytes(MIB), rig.take_ts(), LONG_MS)))
    assert len(pickle.dumps(rig.leader.store.txn_heartbeats)) < 1_000
