"""Holding the writes of a store, so that a backup is of one moment."""

from flaredb.store.writes.pause import PAUSE_MS_MAX, CheckPause, PauseState, PauseWrites, ResumeWrites
from tests.store.harness import Cluster, put, region
from tests.store.replicas.test_recovery import ask
from tests.store.txn.rig import KEY, Rig, commit, prewrite

R1 = region(1)


def held_cluster() -> tuple[Cluster, int]:
    """A cluster whose leader pauses its writes; the token of a write that waits."""
    made = Cluster([R1])
    made.put(R1, b"a", b"1")
    leader = made.await_leader(1)
    assert ask(made, leader, PauseWrites(1_000)) is True
    return made, made.send(leader, R1, put(b"b", b"2"))


def test_writes_wait_and_reads_go_on_until_the_hold_is_released() -> None:
    made, token = held_cluster()
    leader = made.await_leader(1)
    made.run_for(200)
    assert token not in leader.answers
    assert made.get(R1, b"a") == b"1"
    assert made.get(R1, b"b") is None
    state: PauseState = ask(made, leader, CheckPause())
    assert (state.is_paused, state.busy, [led.region.id for led in state.led]) == (True, (), [1])
    assert ask(made, leader, ResumeWrites()) is True
    made.run_until(lambda: token in leader.answers, limit_ms=100)
    assert made.get(R1, b"b") == b"2"


def test_a_hold_ends_by_itself_and_is_then_known_as_broken() -> None:
    made, token = held_cluster()
    leader = made.await_leader(1)
    made.run_until(lambda: token in leader.answers, limit_ms=1_500)
    assert ask(made, leader, ResumeWrites()) is False
    assert ask(made, leader, PauseWrites(60_000)) is True
    assert leader.store.delays.paused_until_ms <= made.now_ms + PAUSE_MS_MAX


def test_only_one_call_holds_the_writes() -> None:
    made, _ = held_cluster()
    assert ask(made, made.await_leader(1), PauseWrites(1_000)) is False


def test_a_region_whose_log_is_not_applied_is_busy() -> None:
    made = Cluster([R1])
    made.put(R1, b"a", b"1")
    leader = made.await_leader(1)
    made.drop = lambda envelope: True
    made.send(leader, R1, put(b"b", b"2"))
    made.round()
    assert ask(made, leader, PauseWrites(1_000))
    assert ask(made, leader, CheckPause()).busy == (1,)
    made.drop = lambda envelope: False
    made.run_until(lambda: not ask(made, leader, CheckPause()).busy)


def test_transactions_wait_too() -> None:
    made = Rig()
    start = made.take_ts()
    assert ask(made, made.leader, PauseWrites(1_000))
    token = made.ask(prewrite(start, KEY))
    made.run_for(200)
    assert token not in made.leader.answers
    assert not ask(made, made.leader, CheckPause()).busy
    assert ask(made, made.leader, ResumeWrites()) is True
    made.run_until(lambda: token in made.leader.answers, limit_ms=100)
    later = made.take_ts()
    assert ask(made, made.leader, PauseWrites(300))
    made.run_until(lambda: made.do(commit(start, later, KEY)).error is None, limit_ms=1_000)
