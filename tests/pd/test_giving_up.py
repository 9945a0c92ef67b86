"""When PD gives up a split by load, and when it copies less than an even spread would take."""

from dataclasses import replace

import pytest

from flaredb.model.cluster import StoreHealth, StoreStats
from flaredb.model.cpu_load import WINDOW_MS, CpuLoad, RegionLoad
from flaredb.pd.cluster.region_loads import KEPT_MS, REPORTED_MS, Load, RegionLoads
from flaredb.pd.schedule.absences import Absences
from flaredb.pd.schedule.load.rejoining import forget_former_bounds
from tests.pd import test_merges
from tests.pd.test_relief import (
    EIGHTHS,
    MINUTE_MS,
    READS,
    beat,
    cluster,
    decided,
    keep,
    merges,
    scheduled,
    searched,
    why,
)

LOAD = Load(0.8, 0, 0.8)


def two_regions(second=(1, 2, 3), settings=None, **says):
    rig = cluster(4, **settings or {})
    test_merges.report(rig, 1, leader=1, **says)
    test_merges.report(rig, 2, second, leader=2, **says)
    beat(rig, after_ms=10 * MINUTE_MS)
    return rig


def commit(rig, minutes, load=0.4, secondary_shares=(0.0, 0.4), region_ids=(1, 2)):
    """Stores 1 and 2 each lead a region with writes."""
    for _ in range(2 * minutes + 1):
        test_merges.hear(rig, rig.view.now_ms + MINUTE_MS // 2)
        for at, share in enumerate(secondary_shares, 1):
            region = RegionLoad(region_ids[at - 1], 1, load, 0.8, secondary_share=share)
            rig.stores.get(at).stats.cpu = CpuLoad(load, 3, 1, at, (region,), 0.3)
        for at in 1, 2:
            rig.scheduling.on_store(rig.stores.get(at).stats)


def split_for_a_load(load=LOAD, **layout):
    """Regions 1 and 2 are the parts of a split, whose load ends now."""
    rig = two_regions(**layout)
    for store in rig.stores:
        store.stats.max_size_bytes, store.stats.max_keys = 384 << 20, 10**7
    keep(rig, {1: load, 2: load})
    rig.view.loads.bounds[rig.regions.by_id(2).region.start_key] = rig.view.now_ms
    return rig


def read(rig, ms, load, secondary_share=0.1):
    """Stores 1 and 2 each lead a region with reads."""
    for _ in range(ms // 5_000):
        test_merges.hear(rig, rig.view.now_ms + 5_000)
        for at in 1, 2:
            regions = (RegionLoad(at, 1, load, secondary_share=secondary_share),) if load else ()
            rig.stores.get(at).stats.cpu = CpuLoad(load, 3, 1, at, regions)
            rig.scheduling.on_store(rig.stores.get(at).stats)


@pytest.mark.parametrize(
    ("load", "secondary_share", "size_mib", "is_merged"),
    [
        pytest.param(0.1, 0.1, 100, True, id="light work"),
        pytest.param(0.35, 0.02, 100, True, id="more work, of which a little spans them"),
        pytest.param(0.1, 0.0, 100, False, id="single keys"),
        pytest.param(0.0, 0.0, 100, False, id="a pause"),
        pytest.param(0.8, 0.1, 100, False, id="too much for one store"),
        pytest.param(0.1, 0.1, 200, False, id="too large for one region"),
    ],
)
def test_a_split_on_the_same_stores_goes_within_seconds_if_work_spans_it(load, secondary_share, size_mib, is_merged):
    rig = split_for_a_load(size_mib=size_mib)
    read(rig, REPORTED_MS, load, secondary_share)
    assert not merges(rig)
    read(rig, REPORTED_MS // 2, load, secondary_share)
    assert merges(rig) == is_merged


@pytest.mark.parametrize("spans", [False, True])
def test_a_split_stays_for_its_own_load_although_that_spans_it(spans):
    rig = split_for_a_load(Load(0.4, 0, 0.4, spans))
    read(rig, 2 * KEPT_MS, 0.35)
    assert merges(rig) != spans


@pytest.mark.parametrize(("interval_minutes", "is_merged"), [(2, True), (60, False)])
def test_only_a_raised_split_merge_interval_delays_that(interval_minutes, is_merged):
    rig = split_for_a_load(settings={"split_merge_interval_ms": interval_minutes * MINUTE_MS})
    rig.view.splits.forget(1)
    read(rig, 2 * REPORTED_MS, 0.1)
    assert merges(rig) == is_merged


def test_parts_on_other_stores_wait_until_the_load_is_forgotten():
    rig = split_for_a_load(second=(2, 3, 4))
    read(rig, KEPT_MS - REPORTED_MS, 0.3)
    assert not merges(rig)
    read(rig, 2 * REPORTED_MS, 0.3)
    assert merges(rig)


def test_a_bound_is_forgotten_unless_a_region_begins_there():
    rig = split_for_a_load()
    (bound,) = rig.view.loads.bounds
    rig.view.loads.bounds[bound + b"x"] = 0
    forget_former_bounds(rig.view)
    assert list(rig.view.loads.bounds) == [bound]


@pytest.mark.parametrize(("interval_ms", "merged_at_minute"), [(2 * MINUTE_MS, 5), (MINUTE_MS, 1)])
def test_a_new_leader_merges_nothing_for_five_minutes_unless_the_interval_was_lowered(interval_ms, merged_at_minute):
    rig = cluster(split_merge_interval_ms=interval_ms)
    test_merges.report(rig, 2)
    rig.view.loads = RegionLoads()
    for minute in range(6):
        beat(rig, after_ms=MINUTE_MS * bool(minute))
        assert merges(rig) == (minute >= merged_at_minute)


@pytest.mark.parametrize(
    ("has_regions", "after_ms", "load", "is_kept"),
    [(True, 0, 0.8, True), (True, 0, 0.3, False), (True, KEPT_MS, 0.8, False), (False, 0, 0.8, False)],
)
def test_a_new_leader_keeps_the_loads_that_it_finds_on_busy_stores(has_regions, after_ms, load, is_kept):
    loads = RegionLoads()
    for now_ms in 0, after_ms:
        loads.advance(now_ms, has_regions=has_regions)
    loads.report(CpuLoad(load, 3, 1, 1, (RegionLoad(1, 1, load),)))
    assert loads.is_kept(1) == is_kept


@pytest.mark.parametrize("size_mib", [10, 54])
def test_bounds_that_only_make_transactions_span_are_merged_within_minutes(size_mib):
    rig = two_regions((2, 3, 4), size_mib=size_mib)
    for store in rig.stores:
        store.stats.split_size_bytes = 128 << 20
    commit(rig, 0)
    assert not merges(rig)
    commit(rig, 1)
    assert merges(rig)
    assert "its bounds only slow the requests that span them" in why(rig)


@pytest.mark.parametrize(
    ("load", "secondary_shares"),
    [(0.95, (0.1, 0.1)), (0.4, (0.0, 0.02)), (0.4, (0.0, 0.0))],
    ids=["one store would be slower", "few transactions span", "stores of 0.7"],
)
def test_other_bounds_stay(load, secondary_shares):
    rig = two_regions()
    commit(rig, 5, load, secondary_shares)
    assert not merges(rig)


def test_a_range_that_has_just_become_costly_does_not_inherit_the_wait_of_another():
    rig = cluster(4)
    for region_id in range(1, 6):
        test_merges.report(rig, region_id)
    beat(rig, after_ms=10 * MINUTE_MS)
    commit(rig, 3)
    commit(rig, 0, region_ids=(1, 5))
    assert list(filter(rig.view.loads.is_unwanted, range(1, 6))) == [1, 2]


@pytest.mark.parametrize(("size_mib", "is_slowed"), [(10, True), (50, False)])
def test_idle_regions_between_spanning_commits_count_only_if_one_region_can_hold_all(size_mib, is_slowed):
    rig = cluster(4)
    for region_id in range(1, 6):
        test_merges.report(rig, region_id, size_mib=size_mib)
    for store in rig.stores:
        store.stats.split_size_bytes = 200 << 20
    commit(rig, 1, region_ids=(1, 5))
    assert rig.view.loads.is_unwanted(3) == is_slowed


@pytest.mark.parametrize(("size_mib", "is_cut"), [(800, True), (10, False)])
def test_a_large_region_is_split_at_all_cuts_while_the_copies_wait(size_mib, is_cut):
    rig = cluster(4)
    test_merges.report(rig, 1, size_mib=size_mib)
    beat(rig, [replace(READS, cuts=EIGHTHS)])
    plan = searched(rig)
    plan.leave_out_copies()
    assert {part.place.stores for part in plan.regions[0].parts} == {(1, 2, 3)}
    assert (len(plan.regions[0].parts) == 8) == is_cut


@pytest.mark.parametrize(("hot", "is_copied"), [(0.35, False), (0.04, True)])
def test_cold_regions_are_copied_only_if_the_hot_ones_are_not_enough(hot, is_copied):
    rig = cluster(6)
    for region_id in 3, 5:
        test_merges.report(rig, region_id, size_mib=2_000)
    regions = [RegionLoad(1, 1, hot), *(RegionLoad(at, 1, (0.95 - hot) / 2) for at in (3, 5))]
    first = decided(rig, regions, {2: 0.75, 3: 0.75})
    moves = [each for each in (first, scheduled(rig), scheduled(rig)) if each and each.desc == "move-hot-region"]
    assert moves
    assert any(each.region_id != 1 for each in moves) == is_copied


def test_nothing_is_copied_if_a_leader_can_end_the_saturation():
    rig = cluster(6)
    for region_id in 3, 5, 7:
        test_merges.report(rig, region_id)
    first = decided(rig, [RegionLoad(at, 1, 0.24) for at in (1, 3, 5, 7)])
    assert {each.desc for each in (first, scheduled(rig), scheduled(rig)) if each} == {"transfer-hot-leader"}


@pytest.mark.parametrize(
    ("absent", "silent_ms", "copies"), [(3, MINUTE_MS, False), (3, 2 * KEPT_MS, True), (6, MINUTE_MS, True)]
)
def test_only_copies_wait_for_an_absent_store_of_a_loaded_region(absent, silent_ms, copies):
    rig = cluster(6)
    beat(rig, [replace(READS, cuts=EIGHTHS)], after_ms=MINUTE_MS)
    rig.at(rig.view.now_ms + 5_000)
    rig.stores.get(absent).heard_at_ms -= silent_ms
    rig.scheduling.on_store(rig.stores.get(1).stats)
    assert any(part.is_copied for part in searched(rig).regions[0].parts) == copies
    assert ("wait for store 3" in why(rig)) != copies
    assert bool(scheduled(rig)) == (absent != 3), "its split could not be merged again"


def test_a_region_with_an_absent_replica_is_split_once_its_load_is_lasting():
    rig, began_ms = cluster(), None
    while not scheduled(rig):
        beat(rig, [READS], after_ms=WINDOW_MS)
        rig.stores.get(1).stats.health = StoreHealth(unheard_stores=(3,))
        began_ms = began_ms or rig.view.now_ms
        assert "it is split only if the load lasts" in why(rig)
        assert rig.view.now_ms - began_ms < MINUTE_MS
    assert rig.view.now_ms - began_ms >= REPORTED_MS


def test_an_absent_store_of_another_loaded_region_delays_no_copy():
    rig = cluster(7)
    test_merges.report(rig, 3, (1, 2, 7))
    busy = dict.fromkeys((2, 3, 7), 0.9) | dict.fromkeys((4, 5, 6), 0.3)
    beat(rig, [replace(READS, load=0.9, cuts=EIGHTHS), RegionLoad(3, 1, 0.05)], busy)
    rig.view.absences.suspect(7)
    assert any(part.is_copied for part in searched(rig).regions[0].parts)


@pytest.mark.parametrize(("others", "copies"), [(0.02, True), (0.51, False)])
def test_after_a_restart_only_stores_that_are_not_busy_get_copies(others, copies):
    rig = cluster(6)
    rig.view.absences.note_away(3, rig.view.now_ms, rig.view.now_ms)
    beat(rig, [RegionLoad(1, 1, 0.3)], {1: 0.95, 2: 0.9, 3: 0.9} | dict.fromkeys((4, 5, 6), others))
    assert searched(rig).copies() == copies


def test_pd_waits_for_a_suspect_until_it_is_heard_longer_after_a_restart_and_not_for_ever():
    absences = Absences()
    for at in 1, 2, 3:
        absences.note_heartbeat(StoreStats(at, start_time_s=100), 0)
        absences.suspect(at)
    assert absences.awaited(0) == {1, 2, 3}
    absences.note_heartbeat(StoreStats(1, start_time_s=100), 0)
    absences.note_heartbeat(StoreStats(2, start_time_s=200), 0)
    absences.note_heartbeat(StoreStats(3, start_time_s=100, is_stopping=True), 0)
    assert [absences.awaited(ms) for ms in (KEPT_MS - 1, KEPT_MS)] == [{2, 3}, set()]
    for now_ms in range(0, 4 * KEPT_MS, MINUTE_MS):
        absences.note_heartbeat(StoreStats(3, start_time_s=now_ms), now_ms)
        assert (3 in absences.awaited(now_ms)) == (now_ms < 2 * KEPT_MS)


@pytest.mark.parametrize(("followers", "is_split"), [(0.02, True), (0.9, False)])
def test_the_first_round_makes_no_parts_that_only_copies_could_use(followers, is_split):
    rig = cluster(9)
    beat(rig, [replace(READS, cuts=EIGHTHS)], {2: followers, 3: followers})
    assert bool(scheduled(rig)) == is_split


def test_the_smaller_of_two_regions_is_copied_for_their_merge():
    rig = cluster(4)
    test_merges.report(rig, 2, (2, 3, 4), size_mib=50)
    beat(rig, after_ms=10 * MINUTE_MS)
    assert test_merges.planned(rig, 1)
    assert not test_merges.planned(rig, 2)
