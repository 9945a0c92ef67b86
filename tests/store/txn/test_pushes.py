"""Readers push a commit until that was refused for it; then they wait."""

from flaredb.store.txn.pushes import PRIORITY_MS
from flaredb.txn.answers import Action, CommitTsExpired
from flaredb.txn.commands import CheckTxnStatus
from tests.store.txn.rig import KEY, Rig, commit, prewrite, write


def is_pushed(rig, start_ts):
    read_ts = rig.take_ts()
    return rig.do(write(CheckTxnStatus(KEY, start_ts, read_ts, read_ts))).action == Action.MIN_COMMIT_TS_PUSHED


def refused_commit():
    rig = Rig()
    start_ts = rig.take_ts()
    rig.do(prewrite(start_ts, KEY, min_commit_ts=start_ts + 1))
    commit_ts = rig.take_ts()
    assert is_pushed(rig, start_ts)
    assert isinstance(rig.do(commit(start_ts, commit_ts, KEY)).error, CommitTsExpired)
    return rig, start_ts, commit_ts


def test_the_second_try_of_a_commit_is_not_pushed():
    rig, start_ts, refused_ts = refused_commit()
    commit_ts = rig.take_ts()
    assert not is_pushed(rig, start_ts)
    assert isinstance(rig.do(commit(start_ts, refused_ts, KEY)).error, CommitTsExpired), "the first push still holds"
    assert rig.do(commit(start_ts, commit_ts, KEY)).error is None
    assert rig.read() == b"v"


def test_readers_pass_again_if_no_second_try_comes():
    rig, start_ts, _ = refused_commit()
    end_ms = rig.leader.store.now_ms + PRIORITY_MS
    rig.run_until(lambda: rig.leader.store.now_ms >= end_ms)
    assert is_pushed(rig, start_ts)
