"""A command on a whole region neither skips nor endlessly repeats a part that fails."""

from flaredb.model.errors import NotLeader
from flaredb.raft import ProposalDropped, RawNode
from flaredb.txn.answers import CommitTsExpired
from flaredb.txn.commands import PessimisticRollback, ResolveLock
from flaredb.txn.ranges import KEYS_MAX, next_slice

from .rig import KEY, Rig, lock, prewrite, write

KEYS = [b"k%04d" % number for number in range(KEYS_MAX + 10)]


def test_success_is_not_reported_after_a_part_that_raft_dropped(monkeypatch):
    """Raft drops proposals during a transfer of leadership, which may be called off. GC trusts the response."""
    rig = Rig()
    ts = rig.take_ts()
    assert not rig.do(prewrite(ts, *KEYS)).errors

    def drop_once(*_):
        monkeypatch.undo()
        raise ProposalDropped("leadership is being transferred")

    monkeypatch.setattr(RawNode, "propose_steady", lambda *_: None)
    monkeypatch.setattr(RawNode, "propose", drop_once)
    resolve = ResolveLock({ts: rig.take_ts()}, [])
    assert isinstance(rig.do(write(resolve)), NotLeader), "its client repeats it"
    assert rig.do(write(resolve)).error is None
    assert not rig.rows(rig.leader.id, "txn-lock")


def test_the_error_of_a_part_is_the_response():
    rig = Rig()
    ts = rig.take_ts()
    assert not rig.do(prewrite(ts, KEYS[0], min_commit_ts=ts + 9)).errors
    assert not rig.do(prewrite(ts, *KEYS[1:])).errors
    assert isinstance(rig.do(write(ResolveLock({ts: ts + 1}, []))).error, CommitTsExpired)


def test_a_pessimistic_rollback_does_not_look_for_locks_that_it_must_keep():
    rig = Rig()
    ts = rig.take_ts()
    assert not rig.do(lock(ts, KEY)).errors
    assert next_slice(PessimisticRollback(ts, ts - 1, []), rig.leader.store.engine, b"", b"").command is None
