"""Open snapshots and transactions hold garbage collection back, with PD's core and in virtual time."""

from types import SimpleNamespace

import pytest

from flaredb.client.core.steps import AskTimestamp, KeepVersions
from flaredb.client.core.txn.locking.keepalive import RENEWAL_MS, TICK_MS, VERSIONS_TTL_S
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.watch.barrier import WatchBarrier
from flaredb.errors import ClosedError, RequestRefusedError, SnapshotTooOldError
from flaredb.model.outcomes import Cause, NotSent, Rejected
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.gc import BARRIERS_MAX
from flaredb.pd.cluster.messages import (
    AdvanceTxnSafePoint,
    EndGcBarrier,
    GetGcState,
    PdError,
    TakeTimestamps,
    UpdateServiceSafePoint,
)
from flaredb.txn.answers import HeartBeatAnswer
from tests.client.driving import TimedDriver, region, route
from tests.pd.helpers import Driver


class Rig(TimedDriver):
    def __init__(self, pd=None):
        super().__init__()
        self.pd, self.txns = pd or Driver(), TxnCore(self.core)
        self.txns.rng.seed(self.timestamp())
        self.txns.learn([route(region(1))])
        self.is_cut_off = False
        self.claims = 0
        self.claim_ms = 0
        self.beats = []
        self.on_beat = lambda run: run.answered(HeartBeatAnswer(1))

    def timestamp(self):
        stamp = self.pd.ask(TakeTimestamps(1))
        return stamp.physical_ms << LOGICAL_BITS | stamp.logical

    def perform(self, step, run):
        if isinstance(step, AskTimestamp):
            run.answered(self.timestamp())
        elif isinstance(step, KeepVersions):
            self.claims += 1
            outcome = NotSent("cut off", Cause.PD_UNREACHABLE) if self.is_cut_off else self.claim(step)
            self.call_later(self.claim_ms, lambda _: run.answered(outcome)) if self.claim_ms else run.answered(outcome)
        else:
            self.beats.append((step.command.primary_key, self.script.now_ms))
            self.on_beat(run)

    def claim(self, step):
        answer = self.pd.ask(UpdateServiceSafePoint(step.reader.encode(), step.ttl_s, step.ts))
        return Rejected(answer.message) if isinstance(answer, PdError) else answer.ts

    def open(self, at=None):
        snapshot = TxnOperations(self.txns, False, None, past_ts=at)
        self.run(snapshot.open_snapshot()).result(0)
        return snapshot

    def lock(self, key):
        txn = self.open().txn
        txn.attempt.primary = key

    def barriers(self):
        return [barrier.ts for barrier in self.pd.ask(GetGcState()).barriers]

    def idle(self, seconds):
        for _ in range(2 * seconds):
            self.pd.wall_ms += 500
            self.pass_time(500)

    def collect(self):
        return self.pd.ask(AdvanceTxnSafePoint(self.timestamp())).new


@pytest.mark.parametrize("end", ["closed", "dropped", "dead"])
def test_an_idle_snapshot_holds_the_safe_point_until_it_ends(end):
    rig = Rig()
    snapshot = rig.open()
    for seconds in (2, 5 * VERSIONS_TTL_S):
        rig.idle(seconds)
        assert rig.collect() < snapshot.txn.start_ts, "locks of the safe point's own timestamp would be rolled back"
    if end == "closed":
        rig.run(snapshot.roll_back())
    snapshot.txn.is_abandoned = end == "dropped"
    rig.is_cut_off = end == "dead"
    rig.idle(VERSIONS_TTL_S if end == "dead" else 1)
    assert rig.collect() > snapshot.txn.start_ts
    assert bool(rig.timers) == (end == "dead")


def test_short_transactions_cost_pd_nothing():
    rig = Rig()
    rig.run(rig.open().roll_back())
    rig.idle(10)
    assert (rig.claims, len(rig.txns.kept)) == (0, 0)


def test_all_share_one_barrier_which_follows_the_oldest():
    rig = Rig()
    first, second, *_ = [rig.open() for _ in range(BARRIERS_MAX + 1)]
    rig.idle(2)
    rig.run(first.roll_back())
    rig.idle(7)
    assert rig.barriers() == [second.txn.start_ts - 1]


def test_one_that_is_too_old_does_not_cost_the_others_their_barrier():
    rig = Rig()
    rig.open()
    rig.collect()
    young = rig.open()
    rig.idle(2)
    assert rig.collect() < young.txn.start_ts


def test_a_watch_holds_the_safe_point_at_its_position_while_it_is_used(monkeypatch):
    monkeypatch.setattr("flaredb.client.core.txn.watch.barrier.UNUSED_MS", 100_000)
    rig = Rig()
    barrier = WatchBarrier(rig.txns)
    for _ in range(2):
        position = rig.timestamp()
        rig.run(barrier.keep_from(position, is_old=False))
        rig.idle(90)
        assert rig.collect() == position
    rig.idle(15)
    assert rig.collect() > position


@pytest.mark.thorough
def test_snapshots_of_the_past_share_that_barrier():
    rig = Rig()
    moments = [rig.timestamp() for _ in range(BARRIERS_MAX + 1)]
    rig.claim_ms = 2
    snapshots = [TxnOperations(rig.txns, False, None, past_ts=ts) for ts in reversed(moments)]
    openings = [rig.run(snapshot.open_snapshot()) for snapshot in snapshots]
    rig.pass_time(100)
    assert [opening.result(0) for opening in openings] == [None] * len(moments)
    assert (rig.barriers(), rig.claims) == ([moments[0]], 2)
    rig.run(snapshots.pop().roll_back())
    rig.idle(2 * VERSIONS_TTL_S)
    assert rig.collect() == moments[1]


def test_a_snapshot_of_the_past_that_is_too_old_leaves_the_barrier_to_the_others():
    rig = Rig()
    gone, _, kept = rig.timestamp(), rig.collect(), rig.timestamp()
    rig.open(kept)
    with pytest.raises(SnapshotTooOldError):
        rig.open(gone)
    rig.idle(2 * VERSIONS_TTL_S)
    assert rig.collect() == kept


def test_a_snapshot_of_the_past_ends_if_its_barrier_has_lapsed():
    rig = Rig()
    snapshot = rig.open(rig.timestamp())
    snapshot.txn.is_snapshot = True
    rig.is_cut_off = True
    rig.idle(VERSIONS_TTL_S + 1)
    rig.collect()
    rig.is_cut_off = False
    rig.idle(7)
    with pytest.raises(ClosedError, match=r"this snapshot is too old.* or an operator has ended its hold"):
        rig.run(snapshot.get(b"k")).result(0)


@pytest.mark.thorough
def test_a_barrier_that_pd_refuses_is_reported_with_the_limit_and_asked_for_again(caplog):
    rig = Rig()
    ts = rig.timestamp()
    for number in range(BARRIERS_MAX):
        rig.pd.ask(UpdateServiceSafePoint(b"other %d" % number, 30, ts))
    with pytest.raises(RequestRefusedError, match=f"{BARRIERS_MAX} barriers"):
        rig.open(ts)
    rig.idle(20)
    assert [f"{BARRIERS_MAX} barriers" in message for message in caplog.messages] == [True]
    rig.idle(20)
    assert rig.barriers() == [ts]


@pytest.mark.parametrize("trouble", ["raises", "hangs"])
def test_one_heartbeat_neither_ends_nor_delays_the_others(trouble, caplog):
    rig = Rig()

    def on_beat(run):
        if rig.beats[-1][0] == b"good":
            run.answered(HeartBeatAnswer(1))
        elif trouble == "raises":
            raise ZeroDivisionError

    rig.on_beat = on_beat
    rig.lock(b"bad")
    rig.open(), rig.open()
    rig.lock(b"good")
    rig.idle(2 * VERSIONS_TTL_S)
    times = [at_ms for key, at_ms in rig.beats if key == b"good"]
    assert len(times) >= 2 * VERSIONS_TTL_S * 1000 // (RENEWAL_MS + TICK_MS)
    assert len(rig.barriers()) == 1
    assert ("ZeroDivisionError" in caplog.text) == (trouble == "raises")


def test_a_call_that_is_dropped_before_it_starts_the_keeper_does_not_keep_the_next_from_it():
    rig = Rig()
    dropped = WatchBarrier(rig.txns).keep_from(rig.timestamp(), is_old=False)
    next(dropped)
    dropped.close()
    rig.lock(b"k")
    rig.idle(7)
    assert rig.beats


def test_a_commit_between_two_attempts_does_not_cost_the_others_their_barrier():
    rig = Rig()
    snapshot, repeated = rig.open(), rig.open()
    rig.idle(2)
    repeated.txn.renew_attempt(has_read=False)
    rig.idle(1)
    assert rig.barriers() == [snapshot.txn.start_ts - 1]


def test_a_driver_that_has_closed_leaves_the_transactions_to_the_next():
    rig = Rig()
    snapshot = rig.open()
    snapshot.abandon()
    rig.closed = True
    rig.pass_time(TICK_MS)
    assert rig.txns.kept.values() == [snapshot.txn]
    assert not rig.txns.is_keeping


@pytest.mark.parametrize("is_past", [False, True])
def test_an_ended_barrier_stays_so_and_younger_snapshots_are_still_protected(is_past):
    rig = Rig()
    forgotten = [rig.open(rig.timestamp() if is_past else None)]
    rig.idle(5)
    forgotten.append(rig.open())
    rig.idle(610)
    young = rig.open()
    rig.idle(2)
    assert rig.pd.ask(EndGcBarrier(rig.txns.local.keeper.barrier.name.encode()))
    rig.pd = rig.pd.restart(power_cut=True)
    rig.idle(15)
    assert rig.barriers() == [young.txn.start_ts - 1] == [rig.collect()]


def test_the_barrier_says_what_it_is_for(monkeypatch):
    rig, said = Rig(), []
    monkeypatch.setattr(rig, "claim", lambda step: said.append(step.purpose) or 0)
    watch = WatchBarrier(rig.txns)
    rig.run(watch.keep_from(rig.timestamp(), is_old=True)).result(0)
    snapshot, txn = rig.open(), rig.open()
    snapshot.txn.is_snapshot, txn.txn.is_snapshot = True, False
    for end in (watch.release, snapshot.txn.abandon, txn.txn.abandon):
        rig.idle(7)
        end()
    assert list(dict.fromkeys(said)) == ["a watch", "a snapshot", "a transaction"]


def test_a_crowded_pd_gets_no_barriers_of_transactions_that_it_has_slowed_down():
    rig = Rig()
    rig.txns.local.pd_news = SimpleNamespace(unguarded_ms=15_000, note_time=lambda *_: None)
    snapshot = rig.open()
    rig.idle(14)
    assert rig.claims == 0
    rig.idle(2)
    assert rig.barriers() == [snapshot.txn.start_ts - 1]


@pytest.mark.parametrize(("took_ms", "size_bytes", "beats"), [(0, 10, 20), (2_000, 10, 5), (2_000, 1 << 20, 20)])
def test_an_overloaded_store_gets_fewer_heartbeats_of_a_small_commit(took_ms, size_bytes, beats):
    rig = Rig()
    txn = rig.open().txn
    txn.attempt.begin_prewrite(b"k", 0, 3_000)
    txn.buffer.size_bytes = size_bytes
    rig.on_beat = lambda run: rig.call_later(took_ms, lambda _: run.answered(HeartBeatAnswer(1)))
    rig.idle(20)
    assert beats - 1 <= len(rig.beats) <= beats + 1
