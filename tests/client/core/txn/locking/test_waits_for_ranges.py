"""An optimistic commit that meets the lock of a range waits for it, holds nothing meanwhile, and keeps its snapshot."""

import asyncio
import gc
from contextlib import suppress
from functools import partial

import pytest

from flaredb.client.core.txn.state.transaction import Phase
from flaredb.errors import ConflictError, LockTimeoutError, SnapshotTooOldError
from flaredb.testing import AsyncMemoryDatabase
from flaredb.txn.answers import Abort, GetAnswer
from flaredb.txn.commands import MAX_TS, Mutation, Op, PessimisticRollback, Prewrite
from tests.client.stepping import Stepped
from tests.patience import HANG_S

BEFORE = {b"a": b"1", b"price": b"3", b"y/1": b"", b"y/2": b""}
WRITES = {
    "one region": lambda txn: txn.put(b"y/3", b"new"),
    "two regions": lambda txn: txn.put_many({b"a": b"2", b"y/3": b"new"}),
    "range delete": lambda txn: txn.delete_range(None, None, b"y/"),
}
AFTER = {
    "one region": BEFORE | {b"y/3": b"new"},
    "two regions": BEFORE | {b"a": b"2", b"y/3": b"new"},
    "range delete": {b"a": b"1", b"price": b"3"},
}
both_isolations = pytest.mark.parametrize("serializable", [True, False])


class Waiting:
    """A transaction that has read, and whose commit has waited for a second behind another client's count."""

    def __init__(self, writes="two regions", serializable=True, outcome_of=None):
        self.client = client = Stepped()
        client.write(BEFORE)
        self.other = Stepped(client)
        self.holder = self.other.transaction(pessimistic=True)
        self.other.do(self.holder.count(None, None, b"y/"))
        self.txn = client.transaction(serializable=serializable)
        client.do(self.txn.get(b"price"))
        client.do(WRITES[writes](self.txn))
        self.start_ts = self.txn.txn.start_ts
        self.commit = client.run(self.txn.commit())
        client.serve_for(1_000, outcome_of and partial(outcome_of, client))
        assert not self.commit.done()

    def end(self, outcome_of=None):
        self.other.do(self.holder.commit())
        try:
            self.client.result(self.commit, outcome_of)
        finally:
            assert not self.client.locks()


@both_isolations
@pytest.mark.parametrize("writes", WRITES)
def test_it_commits_once_the_holder_has_ended(writes, serializable):
    waiting = Waiting(writes, serializable)
    assert waiting.other.do(waiting.holder.count(None, None, None)) == len(BEFORE), "the holder can go on anywhere"
    waiting.end()
    assert waiting.client.stored() == AFTER[writes]
    assert waiting.txn.txn.start_ts == waiting.start_ts


@both_isolations
@pytest.mark.parametrize("key", [b"a", b"y/3", b"price"])
def test_a_change_during_the_wait_is_a_conflict_as_always(key, serializable):
    waiting = Waiting(serializable=serializable)
    waiting.other.do(waiting.holder.put(key, b"1"))  # for a, the value that it has
    if key == b"price" and not serializable:
        waiting.end()
    else:
        with pytest.raises(ConflictError):
            waiting.end()
        assert waiting.client.stored() == BEFORE | {key: b"1"}


def test_it_gives_up_at_its_deadline():
    waiting = Waiting()
    with pytest.raises(LockTimeoutError):
        waiting.client.result(waiting.commit)
    assert waiting.client.stored() == BEFORE


def test_a_commit_under_a_lapsed_lock_is_noticed_although_it_began_before_the_attempt():
    waiting = Waiting(serializable=False)
    rows, attempt = waiting.client.rows, waiting.txn.txn.attempt

    def overtake(step):
        if isinstance(command := getattr(step, "command", None), Prewrite) and command.mutations[0].key == b"a":
            rows.answer(PessimisticRollback(attempt.start_ts, MAX_TS, [b"a"]))
            late = Prewrite([Mutation(Op.PUT, b"a", b"late")], b"a", waiting.start_ts - 1, 3_000, try_one_pc=True)
            assert rows.answer(late).one_pc_commit_ts
        return waiting.client.apply(step)

    with pytest.raises(ConflictError):
        waiting.end(overtake)
    assert waiting.client.stored() == BEFORE | {b"a": b"late"}


def test_its_snapshot_is_kept_from_garbage_collection_and_is_not_trusted_after_one():
    waiting = Waiting(serializable=False)
    waiting.client.serve_for(1_000)
    assert 0 < waiting.client.txns.local.keeper.barrier.ts < waiting.start_ts

    def collected(step):
        if getattr(getattr(step, "command", None), "version", 0) == waiting.start_ts:
            return GetAnswer(error=Abort("it is below the GC safe point"))
        return waiting.client.apply(step)

    with pytest.raises(SnapshotTooOldError):
        waiting.end(collected)
    assert waiting.client.stored() == BEFORE


def test_it_holds_nothing_either_where_the_holders_heartbeats_do_not_arrive():
    def without_heartbeats(client, step):
        answer = client.apply(step)
        for error in getattr(answer, "errors", ()):
            error.lock.ttl = 1
        client.script.now_ms += 2
        return answer

    waiting = Waiting(outcome_of=without_heartbeats)
    assert {lock.start_ts for lock in waiting.client.locks()} == {waiting.holder.txn.start_ts}
    waiting.end()


def test_a_commit_with_an_add_keeps_its_other_locks_while_it_waits(monkeypatch):
    monkeypatch.setitem(WRITES, "add", lambda txn: txn.add(b"n", 1).run() or WRITES["two regions"](txn))
    waiting = Waiting("add")
    waiting.client.serve_for(2_500)
    with pytest.raises(LockTimeoutError):
        waiting.other.do(waiting.other.calls.put(b"a", b"other", None, None, None, 0.05))
    waiting.end()


@pytest.mark.thorough
async def test_the_locks_of_a_commit_that_a_client_in_memory_has_dropped_get_no_heartbeats():
    async with AsyncMemoryDatabase() as db, db.transaction(pessimistic=True) as holder:
        await holder.count(prefix=b"y/")
        txn = db.transaction(timeout=HANG_S)
        await txn.put(b"y/1", await txn.get(b"price") or b"")
        with suppress(TimeoutError):
            await asyncio.wait_for(txn.commit(), 0.01)
        assert txn._operations.txn.phase is Phase.COMMITTING
        db.store._kept.clear()
        gc.collect()
        assert txn._operations.txn.phase is Phase.UNKNOWN
