"""When PD gives up a split by load, and when it copies less than an even spread would take."""

from dataclasses import replace

import pytest

from flaredb.model.cluster import StoreStats
from flaredb.model.cpu_load import CpuLoad, RegionLoad
from flaredb.pd.cluster.region_loads import HELD_FACTOR, REPORTED_MS
from flaredb.pd.schedule.absences import AWAITED_MS_MAX, RESTART_MS, Absences
from flaredb.pd.schedule.load.undoing import SPARE_MS
from flaredb.wire.pd_states import LoadRecord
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

LOAD = LoadRecord(0.8, 0)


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


def split_for_a_load(lasted_ms, **layout):
    """Regions 1 and 2 are the parts of a split, whose load ends now."""
    rig = two_regions(**layout)
    keep(rig, {1: LOAD})
    rig.view.loads.note_origin(1)
    rig.view.loads.divide(1, [2])
    beat(rig, after_ms=lasted_ms - MINUTE_MS)
    for region_id in 1, 2:
        rig.view.loads.keep(region_id, LOAD)
    return rig


def read(rig, ms, load):
    """Stores 1 and 2 each lead a region with reads."""
    for _ in range(ms // 5_000 + 1):
        test_merges.hear(rig, rig.view.now_ms + 5_000)
        for at in 1, 2:
            rig.stores.get(at).stats.cpu = CpuLoad(load, 3, 1, at, (RegionLoad(at, 1, load),) if load else ())
        rig.scheduling.on_store(rig.stores.get(1).stats)


@pytest.mark.parametrize(
    ("load", "size_mib", "is_merged"),
    [(0.1, 100, True), (0.35, 100, True), (0.0, 100, False), (0.39, 100, False), (0.8, 100, False), (0.1, 200, False)],
    ids=["light work", "more work", "a pause", "too much for one store", "the same load", "too large for one region"],
)
def test_a_split_on_the_same_stores_goes_within_seconds_if_other_work_uses_it(load, size_mib, is_merged):
    rig = split_for_a_load(600 * MINUTE_MS, size_mib=size_mib)
    for store in rig.stores:
        store.stats.max_size_bytes, store.stats.max_keys = 384 << 20, 10**7
    read(rig, SPARE_MS // 2, load)
    assert not merges(rig)
    read(rig, SPARE_MS // 2, load)
    assert merges(rig) == is_merged


@pytest.mark.parametrize(("interval_minutes", "is_merged"), [(2, True), (60, False)])
def test_only_a_raised_split_merge_interval_delays_that(interval_minutes, is_merged):
    rig = split_for_a_load(MINUTE_MS, settings={"split_merge_interval_ms": interval_minutes * MINUTE_MS})
    for store in rig.stores:
        store.stats.max_size_bytes, store.stats.max_keys = 384 << 20, 10**7
    rig.view.splits.forget(1)
    read(rig, SPARE_MS, 0.1)
    assert merges(rig) == is_merged


@pytest.mark.parametrize(("lasted_minutes", "held_minutes"), [(4, 2), (5, 5 * HELD_FACTOR), (60, 60 * HELD_FACTOR)])
def test_copies_are_held_for_a_multiple_of_the_age_of_a_lasting_load(lasted_minutes, held_minutes):
    rig = split_for_a_load(lasted_minutes * MINUTE_MS, second=(2, 3, 4))
    commit(rig, held_minutes - 1)
    assert not merges(rig)
    commit(rig, 1)
    assert merges(rig)


def test_copies_do_not_go_for_work_whose_cost_is_unknown():
    rig = split_for_a_load(MINUTE_MS, second=(2, 3, 4))
    read(rig, 10 * MINUTE_MS, 0.05)
    assert not merges(rig)


@pytest.mark.parametrize("size_mib", [10, 54])
def test_bounds_that_only_make_transactions_span_are_merged_within_minutes(size_mib):
    rig = two_regions((2, 3, 4), size_mib=size_mib)
    for store in rig.stores:
        store.stats.split_size_bytes = 128 << 20
    keep(rig, {1: LoadRecord(0.4, 0), 2: LoadRecord(0.4, 0)})
    commit(rig, 1)
    assert not merges(rig)
    commit(rig, 1)
    assert merges(rig)
    assert "its bounds only slow transactions" in why(rig)


@pytest.mark.parametrize(
    ("load", "secondary_shares"),
    [(0.95, (0.1, 0.1)), (0.4, (0.0, 0.02)), (0.4, (0.0, 0.0))],
    ids=["one store would be slower", "few transactions span", "stores of 0.7"],
)
def test_other_bounds_stay(load, secondary_shares):
    rig = two_regions()
    commit(rig, 5, load, secondary_shares)
    assert not merges(rig)


def test_a_short_load_that_needs_copies_again_after_a_day_keeps_its_costly_bounds():
    rig = two_regions((2, 3, 4))
    for is_merged in True, False:
        keep(rig, {1: LOAD, 2: LOAD})
        rig.view.loads.note_copied(rig.regions.by_id(1).region)
        commit(rig, 10)
        assert bool(merges(rig)) == is_merged
        beat(rig, after_ms=24 * 60 * MINUTE_MS)


@pytest.mark.parametrize(("peak", "step_share", "is_split"), [(3.5, 0.7, False), (3.5, 0.2, True), (1.0, 0.7, True)])
def test_a_lull_changes_a_spread_only_for_a_store_without_reserves(peak, step_share, is_split):
    rig = two_regions()
    keep(rig, {1: LOAD, 2: LOAD})
    rig.view.loads.note_work(peak)
    beat(rig, [READS], after_ms=REPORTED_MS)
    rig.view.loads.note_work(0.8)
    stats = rig.stores.get(1).stats
    stats.cpu = replace(stats.cpu, step_share=step_share)
    assert (len(searched(rig).regions[0].parts) > 1) == is_split
    assert ("it was placed for a higher load" in why(rig)) != is_split


def test_a_range_that_has_just_become_costly_does_not_inherit_the_wait_of_another():
    rig = cluster(4)
    for region_id in range(1, 6):
        test_merges.report(rig, region_id)
    beat(rig, after_ms=10 * MINUTE_MS)
    commit(rig, 3)
    assert rig.view.unwanted == {1, 2}
    commit(rig, 0, region_ids=(1, 5))
    assert rig.view.unwanted == {1, 2}


@pytest.mark.parametrize(("size_mib", "is_merged"), [(10, True), (50, False)])
def test_a_paused_spread_between_spanning_commits_goes_only_if_one_region_can_hold_all(size_mib, is_merged):
    rig = cluster(4)
    for region_id in range(1, 6):
        test_merges.report(rig, region_id, size_mib=size_mib)
    beat(rig, after_ms=10 * MINUTE_MS)
    keep(rig, dict.fromkeys((2, 3, 4), LOAD))
    for store in rig.stores:
        store.stats.split_size_bytes = 200 << 20
    commit(rig, 3, region_ids=(1, 5))
    assert bool(test_merges.planned(rig, 3)) == is_merged
    assert rig.view.loads.is_kept(3) != is_merged


@pytest.mark.parametrize(("size_mib", "alike", "is_cut"), [(800, 0, True), (800, 5, False), (10, 0, False)])
def test_a_large_region_with_an_unusual_load_is_split_at_all_cuts_while_the_copies_wait(size_mib, alike, is_cut):
    rig = cluster(4)
    test_merges.report(rig, 1, size_mib=size_mib)
    for region_id in range(2, 2 + alike):
        test_merges.report(rig, region_id)
    beat(rig, [replace(READS, cuts=EIGHTHS), *(RegionLoad(at, 1, 0.01) for at in range(2, 2 + alike))])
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
    ("absent", "silent_ms", "copies"), [(3, MINUTE_MS, False), (3, AWAITED_MS_MAX, True), (6, MINUTE_MS, True)]
)
def test_only_copies_wait_for_an_absent_store_of_a_loaded_region(absent, silent_ms, copies):
    rig = cluster(6)
    beat(rig, [replace(READS, cuts=EIGHTHS)], after_ms=MINUTE_MS)
    rig.at(rig.view.now_ms + 5_000)
    rig.stores.get(absent).heard_at_ms -= silent_ms
    rig.scheduling.on_store(rig.stores.get(1).stats)
    assert any(part.is_copied for part in searched(rig).regions[0].parts) == copies
    assert ("wait for store 3" in why(rig)) != copies
    assert scheduled(rig).desc == "split-region"


@pytest.mark.parametrize(("others", "copies"), [(0.02, True), (0.4, False)])
def test_after_a_restart_only_nearly_idle_stores_get_copies(others, copies):
    rig = cluster(6)
    rig.view.absences.note_away(3, rig.view.now_ms, rig.view.now_ms)
    beat(rig, [RegionLoad(1, 1, 0.4)], {1: 0.95, 2: 0.9, 3: 0.9} | dict.fromkeys((4, 5, 6), others))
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
    assert [absences.awaited(ms) for ms in (RESTART_MS - 1, RESTART_MS)] == [{2, 3}, set()]
    for now_ms in range(0, 2 * AWAITED_MS_MAX, MINUTE_MS):
        absences.note_heartbeat(StoreStats(3, start_time_s=now_ms), now_ms)
        assert (3 in absences.awaited(now_ms)) == (now_ms < AWAITED_MS_MAX)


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
