"""Open snapshots and transactions hold garbage collection back, with PD's core and in virtual time."""

import pytest

from flaredb.client.core.steps import AskTimestamp, Background, KeepVersions, Together, Wait
from flaredb.client.core.txn import watch_barrier
from flaredb.client.core.txn.keeping import VERSIONS_TTL_S
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.regions import TxnCore
from flaredb.model.outcomes import Cause, NotSent
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.gc import BARRIERS_MAX
from flaredb.pd.cluster.messages import AdvanceTxnSafePoint, GetGcState, TakeTimestamps, UpdateServiceSafePoint
from tests.client.driving import Script
from tests.pd.helpers import Driver


class Rig:
    def __init__(self):
        self.pd, self.script = Driver(), Script()
        self.core = TxnCore(self.script.core)
        self.waiting = []
        self.is_cut_off = False
        self.claims = 0

    def timestamp(self):
        stamp = self.pd.ask(TakeTimestamps(1))
        return stamp.physical_ms << LOGICAL_BITS | stamp.logical

    def run(self, plan):
        step = next(plan, None)
        while step is not None:
            if isinstance(step, Wait):
                self.waiting.append(plan)
                return
            try:
                step = plan.send(self.perform(step))
            except StopIteration:
                return

    def perform(self, step):
        if isinstance(step, AskTimestamp):
            return self.timestamp()
        if isinstance(step, Background | Together):
            return [self.run(part) for part in (step.plans if isinstance(step, Together) else [step.plan])]
        assert isinstance(step, KeepVersions)
        self.claims += 1
        if self.is_cut_off:
            return NotSent("cut off", Cause.PD_UNREACHABLE)
        return self.pd.ask(UpdateServiceSafePoint(step.reader.encode(), step.ttl_s, step.ts)).ts

    def open(self):
        snapshot = TxnOperations(self.core, False, None)
        self.run(snapshot.open_snapshot())
        return snapshot

    def idle(self, seconds):
        for _ in range(2 * seconds):
            self.script.now_ms += 500
            self.pd.wall_ms += 500
            plans, self.waiting = self.waiting, []
            for plan in plans:
                self.run(plan)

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
    assert bool(rig.waiting) == (end == "dead")


def test_short_transactions_cost_pd_nothing():
    rig = Rig()
    rig.run(rig.open().roll_back())
    rig.idle(10)
    assert (rig.claims, rig.core.kept) == (0, {})


def test_all_share_one_barrier_which_follows_the_oldest():
    rig = Rig()
    first, second, *_ = [rig.open() for _ in range(BARRIERS_MAX + 1)]
    rig.idle(2)
    rig.run(first.roll_back())
    rig.idle(7)
    assert [barrier.ts for barrier in rig.pd.ask(GetGcState()).barriers] == [second.txn.start_ts - 1]


def test_one_that_is_too_old_does_not_cost_the_others_their_barrier():
    rig = Rig()
    rig.open()
    rig.collect()
    young = rig.open()
    rig.idle(2)
    assert rig.collect() < young.txn.start_ts


def test_a_watch_holds_the_safe_point_at_its_position_while_it_is_used(monkeypatch):
    monkeypatch.setattr(watch_barrier, "UNUSED_MS", 100_000)
    rig = Rig()
    barrier = watch_barrier.WatchBarrier(rig.core)
    for _ in range(2):
        position = rig.timestamp()
        rig.run(barrier.hold(position, is_old=False))
        rig.idle(90)
        assert rig.collect() == position
    rig.idle(15)
    assert rig.collect() > position
