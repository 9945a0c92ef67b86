"""A get without a timestamp is ordered before the later commits of its key, and after all that had ended."""

import pytest

from flaredb.model.commands import TxnRead
from flaredb.store.txn import single_gets
from flaredb.txn.commands import MAX_TS, Isolation, KvGet

from .rig import KEY, OTHER, Rig, prewrite


def get(rig, key=KEY):
    return rig.do(TxnRead(KvGet(key, MAX_TS, isolation=Isolation.RC_CHECK_TS)))


@pytest.fixture
def rig():
    rig = Rig()
    assert not rig.do(prewrite(rig.take_ts(), KEY, try_one_pc=True)).errors
    return rig


@pytest.mark.parametrize("kind", ["try_one_pc", "use_async_commit"])
def test_a_delayed_commit_comes_after_what_had_ended_before_the_get(rig, kind):
    delayed = prewrite(rig.take_ts(), KEY, value=b"new", **{kind: True})
    ended_elsewhere = [rig.take_ts() for _ in range(5)][-1]
    assert get(rig) == b"v"
    answer = rig.do(delayed)
    assert max(answer.one_pc_commit_ts, answer.min_commit_ts) > ended_elsewhere


def test_only_commits_of_those_keys_wait_for_pd_and_no_get_passes_them(rig):
    assert get(rig) == b"v"
    rig.grants_timestamps = False
    waiting = rig.ask(prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True))
    assert not rig.do(prewrite(rig.take_ts(), OTHER, try_one_pc=True)).errors
    assert get(rig).error is not None
    assert waiting not in rig.leader.answers
    rig.grants_timestamps = True
    assert rig.answered(waiting).one_pc_commit_ts
    assert get(rig) == b"new"


def test_it_does_not_pass_the_lock_of_a_primary(rig):
    assert not rig.do(prewrite(rig.take_ts(), KEY, value=b"new")).errors
    assert rig.read(ts=MAX_TS) == b"v"
    assert get(rig).error is not None


def test_the_keys_are_bounded(rig, monkeypatch):
    monkeypatch.setattr(single_gets, "KEYS_BEFORE_ASKING", 2)
    monkeypatch.setattr(single_gets, "KEYS_MAX", 4)
    assert [get(rig, b"a%d" % n) for n in range(10)] == [None] * 10
    rig.grants_timestamps = False
    assert [get(rig, b"b%d" % n) for n in range(10)][-1].error is not None
