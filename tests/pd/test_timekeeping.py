"""PD's timestamps and garbage collection under wrong clocks, and next to clients that collect garbage themselves."""

from random import Random

import pytest

from flaredb.model.clocks import PD, ClockReport, ClusterClock
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.gc import FOREVER_S, GC_WORKER
from flaredb.pd.cluster.timekeeping import PATIENCE_MS, TIMESTAMP_LAG_MS
from flaredb.pd.core import PdCore
from tests.pd.helpers import WALL_MS, cluster_of

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


class Rig:
    """PD's core as process 0, and the clocks of stores 1, 2 ... ``machines`` says where each process runs."""

    def __init__(self, machines=(1, 2, 3, 4), errors=None):
        self.pd = cluster_of(len(machines) - 1)
        self.machines = machines
        self.errors = errors or {}
        self.true_ms = WALL_MS
        self.stores = {number: self.clock(number) for number in range(1, len(machines))}
        for clock in self.stores.values():
            clock.expect("pd", [0])
        self.restart()
        self.run(4_000)

    def clock(self, number):
        clock = ClusterClock(self.true_ms + number)
        clock.machine = self.machines[number]
        return clock

    def restart(self, **config):
        self.pd.core = PdCore(PdConfig(**config), self.pd.engine, Random(1), clock=self.clock(0))

    def ask(self, call):
        self.pd.wall_ms = self.true_ms + self.errors.get(0, 0)
        return self.pd.ask(call)

    def skip(self, duration_ms):
        self.true_ms += duration_ms
        self.pd.now_ms += duration_ms

    def run(self, duration_ms, heard=None):
        step_ms = 2_000 if duration_ms <= MINUTE_MS else 20_000
        for _ in range(duration_ms // step_ms):
            self.skip(step_ms)
            for number in heard or self.stores:
                clock = self.stores[number]
                clock.advance(self.pd.now_ms, self.true_ms + self.errors.get(number, 0))
                clock.hear(PD, self.ask(m.CompareClocks(number, clock.report(PD))))

    def timestamp_ms(self):
        self.pd.wall_ms, before_ms = self.true_ms + self.errors.get(0, 0), self.pd.now_ms
        stamp = self.pd.timestamps()
        self.true_ms += self.pd.now_ms - before_ms
        return stamp.physical_ms

    def collect_ms(self):
        """Run a round if one is due. Returns the time of the GC safe point."""
        self.timestamp_ms()
        if (begun := self.ask(m.BeginGc())) is not None:
            self.ask(m.FinishGc(begun.new))
        return self.pd.core.gc.safe_point >> LOGICAL_BITS


@pytest.mark.thorough
@pytest.mark.parametrize("machines", [(1, 2, 3, 4), (1, 1, 1, 1), (1, 2), (1, 1)])
@pytest.mark.parametrize("error_ms", [DAY_MS, -DAY_MS])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_clock_of_pd_alone_moves_neither_timestamps_nor_safe_points_nor_barriers(machines, error_ms, restarts):
    rig = Rig(machines)
    rig.ask(m.SetGcBarrier(b"export", (rig.timestamp_ms() + HOUR_MS) << LOGICAL_BITS, 3_600))
    rig.errors[0] = error_ms
    if restarts:
        rig.restart()
    rig.run(12 * MINUTE_MS)
    assert rig.timestamp_ms() == rig.true_ms
    assert rig.collect_ms() == rig.true_ms - 10 * MINUTE_MS
    assert [barrier.ttl_s for barrier in rig.ask(m.GetGcState()).barriers] == [48 * 60]
    clock = rig.pd.core.time.clock
    assert (clock.own_error_ms, clock.errors_ms()) == (error_ms, {})


def test_many_processes_on_one_machine_have_one_vote():
    rig = Rig((1, 1, 1, 1, 1, 2, 3))
    rig.errors = dict.fromkeys(range(5), DAY_MS)
    rig.run(10_000, heard=[1, 2, 3, 4])
    rig.run(10_000)
    assert {rig.timestamp_ms(), *(clock.time_ms for clock in rig.stores.values())} == {rig.true_ms}


def test_timestamps_do_not_follow_a_clock_that_nobody_has_confirmed():
    rig = Rig()
    rig.timestamp_ms()
    rig.restart()
    rig.pd.wall_ms += DAY_MS
    assert rig.pd.settle(m.TakeTimestamps(1)) == []
    rig.pd.now_ms += PATIENCE_MS
    ((_, stamp),) = rig.pd.settle()
    assert stamp.physical_ms < rig.true_ms + 10_000


def test_after_a_long_outage_timestamps_wait_until_stores_have_confirmed_the_time():
    """With one from before the outage, a new value would expire as soon as they have."""
    rig = Rig((1, 2))
    rig.timestamp_ms()
    rig.skip(HOUR_MS)
    rig.restart()
    rig.pd.wall_ms = rig.true_ms
    assert rig.pd.settle(m.TakeTimestamps(1)) == []
    rig.pd.pass_time(3_000)
    assert rig.pd.settle() == []


def test_an_offset_from_an_unconfirmed_clock_is_not_saved():
    rig = Rig()
    rig.ask(m.RaiseTimestamps((rig.true_ms + HOUR_MS) << LOGICAL_BITS))
    rig.errors[0] = -DAY_MS
    rig.restart()
    rig.timestamp_ms()
    rig.errors[0] = 0
    rig.restart()
    rig.run(4_000)
    assert rig.timestamp_ms() - rig.true_ms == pytest.approx(HOUR_MS, abs=100)


def test_a_rebuilt_pd_goes_on_above_the_timestamps_that_stores_remember():
    def compare(rig, timestamp_ms):
        return rig.ask(m.CompareClocks(9, ClockReport(rig.true_ms, timestamp_ms=timestamp_ms))).timestamp_ms

    lost, rebuilt = Rig(), Rig()
    lost.timestamp_ms()
    assert compare(lost, 0) == 0
    lost.ask(m.RaiseTimestamps((lost.true_ms + DAY_MS - 1) << LOGICAL_BITS))
    told_ms = compare(lost, 0)
    compare(lost, told_ms)
    assert lost.timestamp_ms() == told_ms
    lost.skip(TIMESTAMP_LAG_MS)
    compare(rebuilt, told_ms)
    assert lost.timestamp_ms() <= rebuilt.timestamp_ms() < told_ms + HOUR_MS


@pytest.mark.parametrize("how", ["all clocks jump", "suspended", "PD is down"])
def test_after_a_long_time_owners_can_renew_their_barriers_and_then_gc_goes_on(how):
    rig = Rig()
    rig.ask(m.SetGcBarrier(b"reader", rig.timestamp_ms() << LOGICAL_BITS, 60))
    rig.true_ms += DAY_MS
    rig.pd.now_ms += DAY_MS * (how != "all clocks jump")
    if how == "PD is down":
        rig.restart()
    rig.run(10_000)
    assert rig.timestamp_ms() == rig.true_ms
    assert (rig.collect_ms(), len(rig.ask(m.GetGcState()).barriers)) == (0, 1)
    rig.run(10 * MINUTE_MS)
    assert rig.collect_ms() == rig.true_ms - 10 * MINUTE_MS


def test_a_pd_that_clients_start_prolongs_no_barrier_at_its_start_but_does_after_a_sleep():
    rig = Rig()
    held_ms = rig.timestamp_ms()
    rig.ask(m.SetGcBarrier(b"killed", held_ms << LOGICAL_BITS, 60))
    rig.ask(m.SetGcBarrier(b"export", held_ms + MINUTE_MS << LOGICAL_BITS, 2 * DAY_MS // 1_000))
    rig.skip(DAY_MS)
    rig.restart(is_started_by_clients=True)
    rig.run(6_000)
    assert rig.collect_ms() == held_ms + MINUTE_MS
    rig.ask(m.DeleteGcBarrier(b"export"))
    rig.ask(m.SetGcBarrier(b"reader", rig.timestamp_ms() << LOGICAL_BITS, 60))
    rig.skip(DAY_MS)
    rig.run(10_000)
    assert (rig.collect_ms(), len(rig.ask(m.GetGcState()).barriers)) == (held_ms + MINUTE_MS, 1)


def test_versions_get_old_although_timestamps_are_far_ahead():
    rig = Rig((1, 2))
    rig.ask(m.RaiseTimestamps((rig.true_ms + 20 * HOUR_MS) << LOGICAL_BITS))
    written_ms = rig.timestamp_ms()
    collected = []
    for _ in range(7):
        rig.run(5 * MINUTE_MS)
        collected.append(rig.collect_ms() >= written_ms)
    assert (collected[0], collected[2]) == (False, True)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "call", [m.UpdateGcSafePoint, m.AdvanceTxnSafePoint, lambda ts: m.UpdateServiceSafePoint(GC_WORKER, FOREVER_S, ts)]
)
@pytest.mark.parametrize("end", ["silence", "operator"])
def test_pd_leaves_gc_to_a_client_that_runs_it(call, end):
    rig = Rig((1, 2))
    rig.run(11 * MINUTE_MS)
    before_ms = rig.collect_ms()
    rig.ask(call((rig.true_ms - 3 * HOUR_MS) << LOGICAL_BITS))
    rig.skip(3 * DAY_MS)
    rig.restart()
    rig.run(2 * HOUR_MS)
    assert rig.collect_ms() == before_ms > 0
    if end == "silence":
        rig.run(2 * HOUR_MS)
    else:
        rig.ask(m.DeleteGcBarrier(GC_WORKER))
    assert rig.collect_ms() == rig.true_ms - 10 * MINUTE_MS


def test_three_hours_are_kept_for_client_go_before_its_first_gc():
    rig = Rig((1, 2))
    rig.ask(m.GetGcState(is_poll=True))
    rig.run(HOUR_MS)
    assert rig.collect_ms() == rig.true_ms - 3 * HOUR_MS


def test_a_clock_that_is_behind_gives_no_timestamp_below_the_safe_point():
    rig = Rig((1, 2))
    rig.timestamp_ms()
    rig.run(HOUR_MS)
    safe_point = rig.ask(m.BeginGc()).new
    rig.errors[0] = -DAY_MS
    rig.restart()
    assert rig.timestamp_ms() << LOGICAL_BITS > safe_point


@pytest.mark.parametrize("elsewhere", [0, 1])
def test_members_that_start_on_one_wrong_machine_do_not_change_the_time_of_stores(elsewhere):
    rig = Rig()
    rig.errors[0] = DAY_MS
    rig.restart()
    leader, other = rig.pd.core.time.clock, ClusterClock(7)
    other.machine = leader.machine
    leader.expect("peer", [2, 3][: 1 + elsewhere])
    other.expect("peer", [1, 3][: 1 + elsewhere])

    def exchange():
        for clock in (leader, other):
            clock.advance(rig.pd.now_ms, rig.true_ms + DAY_MS)
        for _ in range(2):
            other.hear(("peer", 1), leader.report(("peer", 2)))
            leader.hear(("peer", 2), other.report(("peer", 1)))

    for heard in ([1], [1], [1], None, None):
        exchange()
        rig.run(2_000, heard)
        assert rig.stores[1].time_ms == rig.true_ms
    assert leader.time_ms == rig.true_ms


def test_a_store_that_hears_other_machines_does_not_follow_a_vote_of_its_own_machine():
    clock = ClusterClock(1)
    clock.machine = 1
    clock.expect("pd", [0])
    clock.expect("peer", [2, 3])
    clock.advance(0, WALL_MS + DAY_MS)
    for number in (2, 3):
        clock.hear(("peer", number), ClockReport(WALL_MS, machine=number, echo_process=1))
    clock.hear(PD, ClockReport(WALL_MS + DAY_MS, WALL_MS + DAY_MS, True, machine=1, echo_process=1))
    assert clock.time_ms == WALL_MS
