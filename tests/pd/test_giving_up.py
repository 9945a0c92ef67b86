"""When PD gives up a split by load, and when it copies less than an even spread would take."""

from dataclasses import replace

import pytest

from flaredb.model.cpu_load import CpuLoad, RegionLoad
from flaredb.pd.cluster.region_loads import KEPT_MS, LASTING_MS, REPORTED_MS
from flaredb.pd.schedule.load.restarts import RESTART_MS
from flaredb.wire.pd_states import LoadRecord
from tests.pd import test_merges
from tests.pd.test_relief import (
    EIGHTHS,
    MINUTE_MS,
    READS,
    WRITES,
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


def two_regions(**says):
    rig = cluster(4)
    for region_id in 1, 2:
        test_merges.report(rig, region_id, leader=region_id, **says)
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


def test_a_burst_is_given_up_and_outlasts_its_pause_only_once_it_has_returned():
    rig = two_regions()
    for is_kept in False, True:
        rig.view.loads.keep(1, LOAD)
        rig.view.loads.note_placed(rig.regions.by_id(1).region)
        assert not merges(rig)
        beat(rig, after_ms=REPORTED_MS)
        beat(rig, after_ms=10 * MINUTE_MS)
        assert merges(rig) != is_kept
    beat(rig, after_ms=15 * MINUTE_MS)
    assert merges(rig)


@pytest.mark.parametrize(("lasted_minutes", "is_given_up"), [(1, True), (5, False), (60, False)])
def test_a_short_load_has_moved_on_if_pd_splits_for_another_after_a_longer_time(lasted_minutes, is_given_up):
    rig = two_regions()
    keep(rig, {2: LOAD})
    beat(rig, after_ms=lasted_minutes * MINUTE_MS)
    rig.view.loads.keep(2, LOAD)
    beat(rig, after_ms=10 * MINUTE_MS)
    assert rig.view.loads.is_kept(2), "it may be a pause"
    assert decided(rig, [READS]).desc == "split-region"
    assert rig.view.loads.is_kept(2) != is_given_up


@pytest.mark.parametrize("size_mib", [10, 54])
def test_bounds_that_only_make_transactions_span_are_merged_within_minutes(size_mib):
    rig = two_regions(size_mib=size_mib)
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


def lasting(rig, load):
    """Regions 1 and 2 have had the load for long."""
    keep(rig, {1: load, 2: load})
    beat(rig, after_ms=LASTING_MS)
    for region_id in 1, 2:
        rig.view.loads.keep(region_id, load)


def test_costly_bounds_of_a_lasting_load_go_only_when_that_has_been_gone_for_days():
    rig = two_regions()
    lasting(rig, LoadRecord(0.4, 0))
    for is_merged in False, False, True:
        commit(rig, 3)
        assert bool(merges(rig)) == is_merged
        test_merges.hear(rig, rig.view.now_ms + KEPT_MS // 2)


@pytest.mark.parametrize(("peak_minutes", "is_merged"), [(0, True), (1, False)])
def test_bounds_that_transactions_have_needed_outlast_a_lull(peak_minutes, is_merged):
    rig = two_regions()
    keep(rig, {1: LOAD, 2: LOAD})
    commit(rig, peak_minutes, 0.95, (0.1, 0.1))
    commit(rig, 10)
    assert bool(merges(rig)) == is_merged


def test_a_short_load_that_has_returned_after_a_day_keeps_its_costly_bounds():
    rig = two_regions()
    for is_merged in True, False:
        keep(rig, {1: LOAD, 2: LOAD})
        rig.view.loads.note_placed(rig.regions.by_id(1).region)
        commit(rig, 10)
        assert bool(merges(rig)) == is_merged
        beat(rig, after_ms=24 * 60 * MINUTE_MS)


@pytest.mark.parametrize(("paused_ms", "patience_ms"), [(0, 0), (REPORTED_MS, KEPT_MS)])
def test_the_parts_of_a_region_that_splits_in_a_pause_await_its_load(paused_ms, patience_ms):
    rig = two_regions()
    lasting(rig, LOAD)
    beat(rig, after_ms=paused_ms)
    rig.view.loads.divide(1, [9])
    assert rig.view.loads.patience_ms(1) == rig.view.loads.patience_ms(9) == patience_ms


@pytest.mark.parametrize(("peak", "step_share", "is_split"), [(3.5, 0.7, False), (3.5, 0.2, True), (1.0, 0.7, True)])
def test_a_lull_changes_a_spread_only_for_a_store_without_reserves(peak, step_share, is_split):
    rig = two_regions()
    lasting(rig, LOAD)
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
    assert rig.view.costly.may_merge
    commit(rig, 0, region_ids=(1, 5))
    assert not rig.view.costly.may_merge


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


@pytest.mark.parametrize(("silent_ms", "is_split"), [(MINUTE_MS, False), (RESTART_MS, True)])
def test_nothing_is_copied_for_stores_that_stand_in_for_a_restarting_one(silent_ms, is_split):
    rig = cluster(6)
    beat(rig, [replace(WRITES, cuts=EIGHTHS)], {2: 0.45})
    rig.stores.get(3).heard_at_ms -= silent_ms
    assert bool(scheduled(rig)) == is_split


def test_the_smaller_of_two_regions_is_copied_for_their_merge():
    rig = cluster(4)
    test_merges.report(rig, 2, (2, 3, 4), size_mib=50)
    beat(rig, after_ms=10 * MINUTE_MS)
    assert test_merges.planned(rig, 1)
    assert not test_merges.planned(rig, 2)
