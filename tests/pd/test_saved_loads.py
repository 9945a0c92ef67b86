"""What PD knows of loads outlasts its leader, and the rows of earlier releases and of this one are read by both."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.cpu_load import CpuLoad, RegionLoad
from flaredb.pd.cluster.given_up_loads import GIVEN_UP_MAX
from flaredb.pd.cluster.region_loads import (
    BURST_MS,
    CONFIRMED_MS,
    HELD_FACTOR,
    KEPT_MS,
    REPORTED_MS,
    SAVED_MS,
    RegionLoads,
)
from flaredb.pd.cluster.state import PdState
from flaredb.wire.pd_states import KeptLoadRecord, LoadRecord
from tests.pd.helpers import WALL_MS
from tests.pd.rig import Rig

LOAD, BEAT_MS, HOUR_MS = LoadRecord(0.8, 0.0), 10_000, 3_600_000


class Leaders:
    """The loads of region 1 under one leader of PD after another, each with a monotonic clock of its own."""

    def __init__(self):
        rig = Rig()
        self.region, self.regions = rig.region(1, (1, 2, 3)).region, rig.regions
        self.state, self.wall_ms = PdState(MemoryEngine()), WALL_MS
        self.elect()

    def elect(self):
        self.state.write_staged()
        self.loads, self.now_ms = RegionLoads(self.state), 0
        self.wait(0)

    def wait(self, ms):
        self.now_ms, self.wall_ms = self.now_ms + ms, self.wall_ms + ms
        self.loads.advance(self.now_ms, self.wall_ms)
        self.loads.give_up_gone(self.regions)

    def report(self, ms):
        for _ in range(ms // BEAT_MS):
            self.wait(BEAT_MS)
            self.loads.report(CpuLoad(0.8, 3, 1, 1, (RegionLoad(1, 1, 0.8),)), 3)

    def is_kept_after(self, ms):
        self.wait(ms)
        return self.loads.is_kept(1)


def placed(lasting_ms):
    pd = Leaders()
    pd.wait(HOUR_MS)
    pd.loads.keep(1, LOAD)
    pd.report(lasting_ms)
    return pd


@pytest.mark.parametrize("lasting_ms", [BURST_MS, HOUR_MS])
def test_the_four_days_go_on_under_new_leaders(lasting_ms):
    pd = placed(lasting_ms)
    for _ in range(4):
        pd.elect()
        assert pd.is_kept_after(KEPT_MS // 4 - SAVED_MS)
    assert not pd.is_kept_after(4 * SAVED_MS)


def test_a_new_leader_gives_up_a_burst_but_not_a_load_that_it_has_yet_to_hear_of():
    for is_present in False, True:
        pd = placed(BEAT_MS)
        pd.wall_ms += REPORTED_MS
        pd.elect()
        assert pd.is_kept_after(BEAT_MS)
        pd.report(BURST_MS) if is_present else pd.wait(BURST_MS)
        assert pd.loads.is_kept(1) == is_present


def test_a_new_leader_knows_that_a_load_has_returned_and_how_high_the_peak_was():
    pd = placed(BEAT_MS)
    pd.loads.note_origin(1)
    pd.elect()
    assert not pd.is_kept_after(HOUR_MS)
    pd.elect()
    assert pd.loads.was_split_within(1, HOUR_MS + 1)
    pd.loads.keep(1, LOAD)
    pd.loads.note_copied(pd.region)
    pd.loads.note_work(3.0)
    pd.elect()
    pd.loads.note_work(1.0)
    assert pd.loads.awaits_peak(1)
    assert is_held_for(pd, HELD_FACTOR * HOUR_MS)


def is_held_for(pd, ms):
    pd.wait(ms - BURST_MS)
    was_held = pd.loads.is_held(1)
    pd.wait(2 * BURST_MS)
    return was_held and not pd.loads.is_held(1)


@pytest.mark.parametrize(("lasted_ms", "patience_ms"), [(HOUR_MS, 0), (0, 2 * HOUR_MS)], ids=["lasted", "returned"])
def test_a_load_that_0_10_has_saved_keeps_its_age_and_its_origin(lasted_ms, patience_ms):
    pd = Leaders()
    pd.state.cache_load(1, KeptLoadRecord(0.8, 0.0, WALL_MS - lasted_ms, WALL_MS, patience_ms, True, (1, 7)))
    pd.elect()
    assert (pd.loads.of(1), pd.loads.origin(1)) == (LOAD, (1, 7))
    assert is_held_for(pd, HELD_FACTOR * HOUR_MS)


@pytest.mark.parametrize(
    ("ms", "is_costly", "renews"), [(CONFIRMED_MS, False, False), (BURST_MS, True, False), (BURST_MS, False, True)]
)
def test_neither_bursts_nor_work_that_the_bounds_slow_renew_a_load(ms, is_costly, renews):
    pd = placed(BURST_MS)
    for _ in range(3):
        pd.wait(KEPT_MS // 3)
        pd.report(BEAT_MS)
        pd.loads.costly = {1} if is_costly else ()
        pd.report(ms - BEAT_MS)
        pd.loads.costly = ()
    assert pd.loads.is_kept(1) == renews


def test_a_lasting_load_is_saved_only_every_few_minutes(monkeypatch):
    pd, saved = placed(10 * SAVED_MS), []
    monkeypatch.setattr(pd.state, "cache_load", lambda *row: saved.append(row))
    pd.report(HOUR_MS)
    assert len(saved) == HOUR_MS // SAVED_MS


@pytest.mark.parametrize(
    "row", [LOAD, KeptLoadRecord(0.8, 0.0, 2 * WALL_MS, 2 * WALL_MS + HOUR_MS)], ids=["0.9", "ahead"]
)
def test_a_load_without_a_plausible_time_is_kept_from_now_on_but_only_once(row):
    pd = Leaders()
    pd.state.cache_load(1, row)
    for is_kept in True, False:
        pd.elect()
        assert pd.is_kept_after(KEPT_MS // 2) == is_kept


def test_few_loads_that_were_given_up_are_saved():
    pd, rig = Leaders(), Rig()
    for region_id in range(1, 2 * GIVEN_UP_MAX):
        pd.loads.keep(region_id, LOAD)
        pd.loads.give_up(rig.region(region_id, (1, 2, 3)).region)
    pd.elect()
    assert len(list(pd.state.given_up_loads())) == GIVEN_UP_MAX
