"""An optimistic commit that meets the lock of a range waits for it, holds nothing meanwhile, and keeps its snapshot."""

import pytest

from flaredb.errors import ConflictError, LockTimeoutError, SnapshotTooOldError
from flaredb.txn.answers import Abort, GetAnswer
from flaredb.txn.commands import MAX_TS, Mutation, Op, PessimisticRollback, Prewrite
from tests.client.stepping import Stepped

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

    def __init__(self, writes="two regions", serializable=True):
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
        client.serve_for(1_000)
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
    assert 0 < waiting.client.txns.barrier.ts < waiting.start_ts

    def collected(step):
        if getattr(getattr(step, "command", None), "version", 0) == waiting.start_ts:
            return GetAnswer(error=Abort("it is below the GC safe point"))
        return waiting.client.apply(step)

    with pytest.raises(SnapshotTooOldError):
        waiting.end(collected)
    assert waiting.client.stored() == BEFORE
