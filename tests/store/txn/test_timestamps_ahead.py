"""No command runs with a timestamp that PD has not issued (docs/design/pd.md#signatures)."""

from dataclasses import replace
from typing import get_args

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.errors import ServerIsBusy
from flaredb.model.signed_timestamps import sign
from flaredb.store.messages import TimestampGranted
from flaredb.txn import commands as c
from flaredb.txn.answers import Action
from flaredb.txn.commits import ReadCommits
from flaredb.txn.issued import REQUIRED_TS
from flaredb.wire.requests import RequestRules
from flaredb.wire.txn_calls import DATA_CALLS
from flaredb.wire.txn_client import encode_txn_request
from tests.store.harness import SIGNING_KEY

from .rig import KEY, OTHER, TTL_MS, Rig, commit, lock, prewrite, write

SECOND = 1_000 << 18
PUT, LOCK = [c.Mutation(c.Op.PUT, OTHER, b"v")], [c.Mutation(c.Op.PESSIMISTIC_LOCK, OTHER)]
UNCHECKED = [c.PessimisticAction.SKIP_PESSIMISTIC_CHECK]

# The transaction ``ts`` has prewritten KEY. ``new`` is the timestamp under test.
COMMANDS = {
    "get": lambda _, new: c.KvGet(OTHER, new),
    "batch get": lambda _, new: c.KvBatchGet([OTHER], new),
    "scan": lambda _, new: c.KvScan(OTHER, b"", 9, new),
    "count": lambda _, new: c.CountKeys(OTHER, b"", new),
    "scan lock": lambda _, new: c.ScanLock(new),
    "watch": lambda _, new: ReadCommits(new),
    "prewrite": lambda _, new: c.Prewrite(PUT, OTHER, new, TTL_MS),
    "one phase": lambda _, new: c.Prewrite(PUT, OTHER, new, TTL_MS, try_one_pc=True),
    "prewrite min_commit_ts": lambda ts, new: c.Prewrite(PUT, OTHER, ts, TTL_MS, 1, new + 1, use_async_commit=True),
    "prewrite for_update_ts": lambda ts, new: c.Prewrite(PUT, OTHER, ts, TTL_MS, 1, 0, new, UNCHECKED),
    "lock start_ts": lambda ts, new: c.PessimisticLock(LOCK, OTHER, new, TTL_MS, ts),
    "lock for_update_ts": lambda ts, new: c.PessimisticLock(LOCK, OTHER, ts, TTL_MS, new),
    "lock min_commit_ts": lambda ts, new: c.PessimisticLock(LOCK, OTHER, ts, TTL_MS, ts, new + 1),
    "range start_ts": lambda ts, new: c.LockRange(LOCK, OTHER, new, TTL_MS, ts),
    "range for_update_ts": lambda ts, new: c.LockRange(LOCK, OTHER, ts, TTL_MS, new, mode=c.RangeMode.DELETE),
    "commit": lambda ts, new: c.Commit([KEY], ts, new + 1),
    "resolve keys": lambda ts, new: c.ResolveLock({ts: new + 1}, [KEY]),
    "resolve region": lambda ts, new: c.ResolveLock({ts: new + 1}),
    "resolve start_ts": lambda _, new: c.ResolveLock({new: 0}, [OTHER]),
    "rollback": lambda _, new: c.BatchRollback([OTHER], new),
    "unlock": lambda ts, new: c.PessimisticRollback(ts, new, [OTHER]),
    "cleanup start_ts": lambda _, new: c.Cleanup(OTHER, new),
    "cleanup current_ts": lambda ts, new: c.Cleanup(KEY, ts, new),
    "status lock_ts": lambda ts, new: c.CheckTxnStatus(OTHER, new, ts, ts, True),
    "status caller_start_ts": lambda ts, new: c.CheckTxnStatus(KEY, ts, new, ts),
    "status current_ts": lambda ts, new: c.CheckTxnStatus(KEY, ts, ts + 1, new),
    "secondaries": lambda _, new: c.CheckSecondaryLocks([OTHER], new),
    "heartbeat": lambda ts, new: c.TxnHeartBeat(KEY, ts, TTL_MS, new + 1),
}


def begin():
    rig = Rig()
    rig.signs = False
    ts = rig.take_ts()
    assert not rig.do(prewrite(ts, KEY, min_commit_ts=ts + 1)).errors
    return rig, ts


def cut_off(rig, key=SIGNING_KEY):
    rig.leader.inbox.append(TimestampGranted(0, rig.take_ts(), 0, key))
    rig.grants_timestamps = False


def over_wire(rig, command, signed_ts=b""):
    method, data = encode_txn_request(command, b"\x0a\x00", signed_ts=signed_ts)
    call = DATA_CALLS[method.name]
    request = call.request.FromString(data)
    if isinstance(command, c.TxnHeartBeat):
        request.min_commit_ts = command.min_commit_ts  # only client-go sends it
    answer = rig.do(call.read(request, RequestRules(4096)))
    return answer if isinstance(answer, ServerIsBusy) else method.decode(call.answer(answer))


def test_every_command_has_a_rule():
    kinds = {*get_args(c.ReadCommand), *get_args(c.WriteCommand)}
    kinds |= {below for kind in kinds for below in kind.__subclasses__()}
    assert {kind.__name__ for kind in kinds - {c.RangeQuery}} == {kind.__name__ for kind in REQUIRED_TS}


@pytest.mark.thorough
@pytest.mark.parametrize("name", COMMANDS)
def test_a_timestamp_ahead_of_pd_is_refused_and_leaves_no_trace(name):
    rig, ts = begin()
    assert "ahead of PD" in repr(over_wire(rig, COMMANDS[name](ts, rig.take_ts() + SECOND)))
    assert rig.do(commit(ts, rig.take_ts(), KEY)).error is None
    assert rig.do(prewrite(rig.take_ts(), KEY, OTHER, value=b"new", try_one_pc=True)).one_pc_commit_ts
    assert rig.read(KEY) == rig.read(OTHER) == b"new"


@pytest.mark.thorough
@pytest.mark.parametrize("name", COMMANDS)
def test_a_signed_timestamp_needs_no_pd_and_proves_no_later_one(name):
    rig, ts = begin()
    cut_off(rig)
    new = rig.take_ts()
    assert isinstance(over_wire(rig, COMMANDS[name](ts, new + 1), sign(new, SIGNING_KEY)), ServerIsBusy)
    answer = over_wire(rig, COMMANDS[name](ts, new), sign(new, SIGNING_KEY))
    assert not isinstance(answer, ServerIsBusy)
    assert "ahead of PD" not in repr(answer)


@pytest.mark.thorough
@pytest.mark.parametrize("key", [SIGNING_KEY, b""])
def test_a_wrong_signature_only_makes_the_store_ask_pd(key):
    rig, ts = begin()
    cut_off(rig, key)
    read = TxnRead(c.KvGet(OTHER, new := rig.take_ts()))
    for wrong in (b"x", new.to_bytes(8), new.to_bytes(8) + sign(ts, key)[8:], sign(new, b""), sign(new, b"former")):
        assert isinstance(rig.do(replace(read, signed_ts=wrong)), ServerIsBusy)
    rig.grants_timestamps = True
    assert rig.do(replace(read, signed_ts=sign(new, b"former"))) is None


def test_commits_that_each_follow_the_last_do_not_creep_ahead():
    rig = Rig()
    counter = iter(range(rig.take_ts() + 1, c.MAX_TS))
    rig.take_ts = lambda: next(counter)
    for ts in [rig.take_ts() for _ in range(10)]:
        assert not rig.do(prewrite(ts, KEY, value=b"%d" % ts, try_one_pc=True, skip_constraint_check=True)).errors
    assert rig.read() == b"%d" % ts


@pytest.mark.parametrize("current_ts", [c.MAX_TS, 2**63 - 1], ids=["go", "java"])
def test_max_ts_keeps_its_meanings(current_ts):
    rig, ts = begin()
    cut_off(rig)
    assert rig.read(OTHER, c.MAX_TS) is None
    assert len(over_wire(rig, c.ScanLock(c.MAX_TS)).locks) == 1
    assert not over_wire(rig, c.PessimisticRollback(ts, current_ts, [KEY])).errors
    assert over_wire(rig, c.CheckTxnStatus(KEY, ts, c.MAX_TS, current_ts)).action is Action.TTL_EXPIRE_ROLLBACK
    assert over_wire(rig, c.Cleanup(KEY, ts, current_ts)).error is None


def test_nothing_commits_at_max_ts():
    rig, ts = begin()
    assert "ahead of PD" in rig.do(write(c.Commit([KEY], ts, c.MAX_TS))).error.text


def test_the_rollback_of_a_lock_does_not_overtake_its_request():
    rig = Rig()
    rig.signs = False
    rig.put(OTHER)
    ts = rig.take_ts()
    for token in [rig.ask(lock(ts, KEY)), rig.ask(write(c.PessimisticRollback(ts, ts, [KEY])))]:
        rig.answered(token)
    assert not rig.do(TxnRead(c.ScanLock(c.MAX_TS))).locks


def test_a_commit_above_a_stored_version_of_the_future_is_refused_after_one_call_to_pd():
    rig = Rig()
    ts, times = rig.take_ts(), rig.leader.store.read_times
    rig.do(prewrite(ts, KEY))
    issued_ts, times.issued_ts = times.issued_ts, c.MAX_TS  # as in 0.4
    assert rig.do(commit(ts, ts + 3_600 * SECOND, KEY)).error is None
    times.issued_ts, asked = issued_ts, rig.leader.store.pd_time.next_number
    answer = rig.do(prewrite(rig.take_ts(), KEY, try_one_pc=True, skip_constraint_check=True))
    assert "ahead of PD" in answer.errors[0].text
    assert rig.leader.store.pd_time.next_number == asked + 1
