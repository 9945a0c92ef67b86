"""Expiry under wrong clocks: stores' cores, and PD's clock."""

import pytest
from msgspec.structs import replace

from flaredb.model.clocks import ClusterClock
from flaredb.model.commands import COMPARE_AND_SWAP, MODIFY, PUT_EXPIRING, CasResult, GetTtl, Write
from flaredb.model.errors import ServerIsBusy
from flaredb.model.modify import Action
from flaredb.store.messages import AskClock, ClockHeard
from tests.store.harness import CONFIG, Cluster, decoded, region

DAY_MS = 86_400_000
ERRORS = pytest.mark.parametrize("error_ms", [2 * DAY_MS, -2 * DAY_MS])


class Rig(Cluster):
    """``errors`` are by store id; 0 is PD. ``pd`` is "up" or "down"."""

    def __init__(self, stores, errors=None, pd="up"):
        self.errors, self.pd = errors or {}, pd
        self.start_ms = 1_700_000_000_000
        self.pd_clock = ClusterClock(1)
        self.pd_clock.expect("store", range(1, stores + 1))
        self.whole = region(1, stores=tuple(range(1, stores + 1)))
        super().__init__([self.whole], stores, CONFIG.changed(sweep_interval_ms=100))
        self.leader = self.await_leader(1).store.store_id
        self.idle(2_500)

    def wall_ms(self, number):
        return self.start_ms + self.now_ms + self.errors.get(number, 0)

    def step_node(self, node, inputs):
        effects = node.store.step(self.now_ms, decoded(inputs), self.wall_ms(node.store.store_id))
        for effect in effects:
            if isinstance(effect, AskClock):
                node.inbox.append(self.compare(effect))
            self._perform(node, effect)
        return effects

    def compare(self, asked):
        if self.pd == "down":
            return ClockHeard()
        self.pd_clock.advance(self.now_ms, self.wall_ms(0))
        self.pd_clock.hear(("store", asked.store_id), asked.report)
        return ClockHeard(self.pd_clock.report(("store", asked.store_id), asked.report))

    def idle(self, duration_ms):
        for _ in range(duration_ms // 50):
            self.round(50)

    def ask(self, command):
        return self.call(self.await_leader(1), self.whole, command)

    def put_for(self, key, ttl_ms):
        assert self.ask(Write([(PUT_EXPIRING, 0, key, b"v", ttl_ms)], 10)) is None

    def restart_all(self):
        for number in list(self.nodes):
            self.crash(number, "all")
            self.restart(number)

    def stored(self):
        return [key for key, _ in self.rows(self.leader)]


@pytest.mark.thorough
@ERRORS
@pytest.mark.parametrize(("stores", "pd"), [(3, "up"), (3, "down"), (1, "up"), (1, "down")])
def test_a_leader_whose_clock_jumps_goes_by_the_cluster_time(stores, pd, error_ms):
    rig = Rig(stores)
    rig.put_for(b"before", DAY_MS)
    rig.pd, rig.errors[rig.leader] = pd, error_ms
    assert rig.ask(Write([(COMPARE_AND_SWAP, 0, b"before", None, b"taken")], 10)) == CasResult(False, b"v")
    rig.put_for(b"during", DAY_MS)
    rig.put_for(b"short", 1_000)
    rig.idle(8_000)
    assert [key for key, _ in rig.scan(rig.whole)] == rig.stored() == [b"before", b"during"]
    rig.errors.clear()
    assert DAY_MS - 10_000 < rig.ask(GetTtl(b"during")).left_ms < DAY_MS


@pytest.mark.thorough
@ERRORS
@pytest.mark.parametrize(("stores", "pd"), [(3, "up"), (3, "down"), (1, "up")])
@pytest.mark.parametrize("wrong", [0, 1])
def test_a_clock_that_is_wrong_from_the_start_deletes_nothing(stores, pd, wrong, error_ms):
    rig = Rig(stores, {wrong: error_ms}, pd)
    rig.put_for(b"first", DAY_MS)
    rig.errors.clear()
    rig.idle(3_000)
    rig.put_for(b"second", DAY_MS)
    rig.errors[wrong] = error_ms
    rig.restart_all()
    rig.idle(4_000)
    assert [key for key, _ in rig.scan(rig.whole)] == [b"first", b"second"]


def test_a_store_that_hears_no_other_clock_refuses_only_what_depends_on_the_time():
    rig = Rig(1)
    rig.put_for(b"k", DAY_MS)
    rig.pd, rig.errors[1] = "down", 2 * DAY_MS
    rig.restart_all()
    assert rig.put(rig.whole, b"plain", b"v") is None
    assert rig.get(rig.whole, b"plain") == b"v"
    assert isinstance(rig.get(rig.whole, b"k"), ServerIsBusy)
    assert isinstance(rig.ask(Write([(COMPARE_AND_SWAP, 0, b"k", None, b"taken")], 10)), ServerIsBusy)
    rig.pd = "up"
    assert rig.get(rig.whole, b"k") == b"v"


@pytest.mark.thorough
@pytest.mark.parametrize("stores", [1, 3])
@pytest.mark.parametrize("how", ["all clocks jump", "suspended", "stopped"])
def test_values_expire_when_time_has_really_passed(stores, how):
    rig = Rig(stores)
    rig.put_for(b"old", DAY_MS)
    if how == "all clocks jump":
        rig.start_ms += 2 * DAY_MS
    else:
        rig.now_ms += 2 * DAY_MS
    if how == "stopped":
        rig.restart_all()
    rig.put_for(b"new", DAY_MS)
    assert rig.get(rig.whole, b"old") is None
    rig.idle(3_000)
    assert rig.stored() == [b"new"]


@pytest.mark.parametrize("operation", [(MODIFY, 0, b"k", Action.CREATE, b"v", 0), (PUT_EXPIRING, 0, b"k", b"v", 0)])
def test_replicas_can_read_what_was_written_while_the_time_was_unknown(operation):
    rig = Rig(3, pd="down")
    for node in rig.nodes.values():
        node.store.time.tell = lambda *_: None
    rig.idle(500)
    rig.now_ms += 60_000
    assert not isinstance(rig.ask(Write([operation], 10)), Exception)
    assert not rig.await_leader(1).store.time.is_known
    rig.run_until(lambda: all(rig.rows(number) == [(b"k", b"v")] for number in rig.nodes))


def test_a_store_remembers_timestamps_that_are_ahead_through_a_power_cut():
    def compare(asked):
        remembered.append(asked.report.timestamp_ms)
        return ClockHeard(replace(Rig.compare(rig, asked).report, timestamp_ms=told_ms))

    rig, remembered = Rig(1), []
    rig.compare, told_ms = compare, rig.wall_ms(0) + DAY_MS
    rig.idle(2_500)
    rig.put_for(b"key", DAY_MS)
    ahead_ms, told_ms = told_ms, 0
    rig.crash(1)
    rig.restart(1)
    remembered.clear()
    rig.idle(2_500)
    assert set(remembered) == {ahead_ms}
