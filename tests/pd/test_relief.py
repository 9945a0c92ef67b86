"""When PD splits or moves a region because its leader's store has no CPU time left, and when it merges again."""

from __future__ import annotations

from dataclasses import replace

import pytest

from flaredb.model.cluster import NO_SPLITS, StoreStats
from flaredb.model.cpu_load import CpuLoad, Cut, Obstacle, RegionLoad
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.loads import ALL_HEARD_MS, Move, Trial
from flaredb.pd.schedule.schedulers.balance_hot_region import BalanceHotRegion
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import BalanceRegion
from flaredb.pd.schedule.schedulers.relieve_stores import relieve
from flaredb.pd.schedule.split_trials import review_splits
from flaredb.pd.schedule.view import roles
from flaredb.wire.pd_convert import stats_from_pb, stats_to_pb
from tests.pd import test_merges
from tests.pd.rig import NOW_MS

KEY = b"000001-5"
HALVES = (Cut(KEY, 0.52, 0.52),)
READS = RegionLoad(1, 1, 0.95, 0.0, HALVES)
WRITES = replace(READS, write_share=1.0)
MINUTE_MS = 60_000


def cluster(stores=3, **settings):
    rig = test_merges.rig(stores=range(1, stores + 1), **settings)
    test_merges.report(rig, 1)
    return rig


def beat(rig, regions=(), loads=None, *, shared=None, after_ms=0):
    """Store 1 leads ``regions``. ``loads``: of other stores; None: of 0.3. ``shared``: idle and used cores of all."""
    test_merges.hear(rig, rig.view.now_ms + after_ms)
    for store in rig.stores:
        at = store.meta.id
        load = (loads or {}).get(at, sum(region.load for region in regions) if at == 1 else 0.02)
        cpu = None
        if load is not None:
            cores = (*shared, 99) if shared else (4 - load, load, at)
            cpu = CpuLoad(load, *cores, tuple(regions) if at == 1 else ())
        store.stats = replace(store.stats, cpu=cpu)
        rig.scheduling.on_store(store.stats)


def decided(rig, *says, **more):
    """What the scheduler does once the stores have reported the same for long enough."""
    beat(rig, *says, **more)
    beat(rig, *says, **more, after_ms=ALL_HEARD_MS)
    return next(iter(BalanceHotRegion().schedule(rig.view).operators), None)


def why(rig, region_id=1):
    return rig.scheduling.why.region(rig.regions.by_id(region_id))


def plan(rig):
    ((_, move),) = rig.view.loads.moves.values()
    return sorted(move.wanted), move.leader


def test_reads_that_fill_a_core_are_split_for_the_idlest_follower():
    rig = cluster(5)
    operator = decided(rig, [READS], {2: 0.6})
    assert (operator.desc, operator.step.keys) == ("split-region", (KEY,))
    assert "store 1 had no CPU time left" in operator.brief
    assert plan(rig) == ([1, 2, 3], 3)


def test_a_burst_is_not_enough():
    rig = cluster()
    for regions in ([READS], [], [READS], [READS]):
        beat(rig, regions, after_ms=10_000)
        assert not BalanceHotRegion().schedule(rig.view).operators
    assert "will be split if that lasts" in why(rig)
    rig.scheduling.schedulers.remove(BalanceHotRegion.name)
    assert "balance-hot-region-scheduler does not run" in why(rig)


def test_writes_are_split_only_for_stores_without_a_replica():
    followers = {2: 0.45, 3: 0.45}
    rig = cluster(3)
    assert decided(rig, [WRITES], followers) is None
    assert "would be nearly full afterwards" in why(rig)
    rig = cluster(4)
    assert decided(rig, [WRITES], followers).desc == "split-region"
    assert plan(rig) == ([2, 3, 4], 4)
    rig = cluster(6)
    assert decided(rig, [WRITES], {2: 0.9, 3: 0.9}).desc == "split-region"
    assert plan(rig)[0] == [4, 5, 6]


@pytest.mark.parametrize(
    ("reason", "region", "loads", "shared"),
    [
        ("store 1 does not fill its core", replace(READS, load=0.6), {}, None),
        ("nearly full afterwards", READS, {2: 0.8, 3: 0.8, 4: 0.8}, None),
        ("too few idle cores", replace(WRITES, load=0.6), {2: 0.25, 3: 0.25}, (0.1, 1.9)),
        ("too few idle cores", replace(WRITES, load=0.85), {2: 0.3, 3: 0.3}, (0.4, 1.6)),
        ("too few idle cores", replace(READS, load=0.3), {}, (0.0, 2.0)),
        ("would add 70% to the work", replace(READS, cuts=(Cut(KEY, 0.85, 0.85),)), {}, None),
        ("one key", replace(READS, cuts=(), obstacle=Obstacle.ONE_KEY), {}, None),
        ("appends", replace(WRITES, cuts=(), obstacle=Obstacle.APPENDS), {}, None),
        ("one after the other", replace(READS, cuts=(), obstacle=Obstacle.SERIAL), {}, None),
        ("upkeep", replace(READS, load=0.3, cuts=(), obstacle=Obstacle.UPKEEP), {1: 0.95}, None),
        ("no other store can take", READS, {2: None, 3: None, 4: None}, None),
    ],
)
def test_no_split_where_it_would_not_help(reason, region, loads, shared):
    rig = cluster(4)
    assert decided(rig, [region], loads, shared=shared) is None
    assert reason in why(rig)


def test_reads_spread_on_two_cores_of_which_one_is_mostly_idle():
    assert decided(cluster(), [READS], shared=(0.7, 1.3)).desc == "split-region"


def test_a_store_that_gets_little_of_its_machine_gives_the_whole_region_away():
    rig = cluster()
    beat(rig, [replace(READS, load=0.3)])
    rig.stores.get(1).stats.cpu = cpu = replace(rig.stores.get(1).stats.cpu, idle_cores=0, used_cores=4)
    rig.view.loads.report(1, cpu, NOW_MS)
    test_merges.hear(rig, NOW_MS + ALL_HEARD_MS)
    assert BalanceHotRegion().schedule(rig.view).operators[0].desc == "transfer-hot-leader"


def test_a_move_is_preferred_to_a_split_and_balance_leaves_it():
    rig = cluster()
    test_merges.report(rig, 3)
    operator = decided(rig, [replace(READS, load=0.5), RegionLoad(3, 1, 0.45)], {3: 0.5})
    assert (operator.desc, operator.step.at.store_id) == ("transfer-hot-leader", 2)
    rig = cluster(5)
    for region_id in range(2, 9):
        test_merges.report(rig, region_id)
    assert BalanceLeader().schedule(rig.view).operators
    assert BalanceRegion().schedule(rig.view).operators
    for record in rig.regions:
        rig.view.loads.note_change(record.region, Move({}, 1), NOW_MS)
    assert not BalanceLeader().schedule(rig.view).operators
    assert not BalanceRegion().schedule(rig.view).operators
    beat(rig, after_ms=2 * MINUTE_MS)
    assert BalanceLeader().schedule(rig.view).operators


def test_a_region_does_not_move_back_soon():
    rig, load = cluster(), RegionLoad(1, 1, 0.4)
    assert decided(rig, [load], {1: 0.95, 3: 0.9}).step.at.store_id == 2
    test_merges.report(rig, 1, leader=2)
    for minutes, moves in ((1, False), (1, False), (10, True)):
        beat(rig, [], {2: 0.95, 3: 0.9}, after_ms=minutes * MINUTE_MS)
        rig.stores.get(2).stats.cpu = CpuLoad(0.95, 3, 1, 2, (load,))
        assert bool(BalanceHotRegion().schedule(rig.view).operators) == moves


def test_a_smaller_part_goes_to_a_store_with_little_room():
    rig = cluster()
    quarter = Cut(b"000001-2", 0.26, 0.76)
    assert decided(rig, [replace(READS, cuts=(quarter, *HALVES))], {2: 0.5, 3: 0.5}).step.keys == (quarter.key,)
    assert rig.view.loads.moves[quarter.key][0]


def test_reports_from_before_a_change_cause_no_second_one():
    rig = cluster()
    assert decided(rig, [READS])
    assert decided(rig, [READS]) is None


def test_explicit_settings_keep_their_meaning():
    assert decided(cluster(leader_schedule_limit=0), [READS]) is None
    assert decided(cluster(4, region_schedule_limit=0), [WRITES], {2: 0.45, 3: 0.45}) is None
    rig = cluster()
    rig.stores.get(1).stats.split_size_bytes = NO_SPLITS
    assert decided(rig, [READS]) is None
    assert "region-split-size is 0" in why(rig)
    rig = cluster()
    rig.settings.set_weights(1, 100, 1)
    assert decided(rig, [READS]) is None


def test_zones_hold():
    def zoned(zones, **settings):
        rig = cluster(len(zones), **settings)
        for store, zone in zip(rig.stores, zones, strict=True):
            rig.stores.set_labels(store, (("zone", zone),), replace_all=True)
        return rig

    assert decided(zoned("abc", leader_zones=("a",)), [READS]) is None
    rig = zoned("abcba", leader_zones=("a",))
    assert decided(rig, [READS])
    assert plan(rig) == ([2, 3, 5], 5)


def test_a_report_of_another_range_or_with_a_key_outside_is_not_followed():
    assert decided(cluster(), [replace(READS, version=2)]) is None
    for key in (b"000001", b"000002", b""):
        assert decided(cluster(), [replace(READS, cuts=(Cut(key, 0.5, 0.5),))]) is None


def test_a_store_of_0_3_is_not_split_by_load():
    rig = cluster()
    test_merges.report(rig, 1, keys_per_s=90_000, keys=10_000)
    assert decided(rig, [], {1: None}) is None
    assert "store 1 does not report its CPU time" in why(rig)


def split_by_load(rig, times=1, **says):
    """Regions 1 and 2, whose bound has come from so many splits of the same range."""
    records = [test_merges.report(rig, region_id, keys_per_s=2_000, **says) for region_id in (1, 2)]
    whole = replace(records[0].region, end_key=records[1].region.end_key)
    for _ in range(times):
        rig.view.loads.note_split(whole, b"000002", "there was a reason", NOW_MS)


def minutes_until_merge(rig):
    beat(rig, [READS], after_ms=10 * MINUTE_MS)
    for minutes in range(100):
        if test_merges.planned(rig, 1) or test_merges.planned(rig, 2):
            return minutes
        beat(rig, [replace(READS, load=0.1)], after_ms=MINUTE_MS)
    return None


@pytest.mark.parametrize(("times", "minutes"), [(1, 2), (2, 8), (3, 32), (9, 60)])
def test_parts_merge_when_they_have_little_load_and_ever_later_if_it_returns(times, minutes):
    rig = cluster()
    split_by_load(rig, times)
    assert "split by load 0 s ago: there was a reason" in why(rig, 2)
    assert f"after {minutes * 60} s with little load" in why(rig, 2)
    assert minutes_until_merge(rig) == minutes


@pytest.mark.parametrize(
    ("size_max", "size_mib", "minutes"), [(512, 100, 2), (512, 150, None), (54, 100, None), (0, 1, None)]
)
def test_parts_merge_within_the_settings_and_the_split_size(size_max, size_mib, minutes):
    rig = cluster(max_merge_region_size=size_max)
    split_by_load(rig, size_mib=size_mib)
    assert minutes_until_merge(rig) == minutes


def test_the_load_crosses_the_wire_and_may_be_absent():
    stats = StoreStats(
        1, cpu=CpuLoad(0.9, 1.5, 2.5, 1 << 55, (READS, RegionLoad(2, 3, 0.1, 1, (), Obstacle.APPENDS, 7.5)))
    )
    assert stats_from_pb(stats_to_pb(stats)) == stats
    assert stats_from_pb(stats_to_pb(StoreStats(1))).cpu is None
    later = stats_to_pb(stats)
    later.cpu_load.regions[1].obstacle = 99
    assert stats_from_pb(later).cpu.regions[1].obstacle is Obstacle.NONE


@pytest.mark.parametrize("absurd", [float("inf"), float("-inf"), float("nan"), -1.0, 0.0, 1e308])
def test_no_number_in_a_report_stops_pd(absurd):
    for changed in range(7):
        numbers = [0.95, 1.0, 1.0, 0.95, 0.0, 0.52, 0.52]
        numbers[changed] = absurd
        region = RegionLoad(1, 1, *numbers[3:5], (Cut(KEY, *numbers[5:]),))
        said = StoreStats(1, cpu=CpuLoad(*numbers[:3], 7, (region,)))
        rig = cluster(4)
        beat(rig, [READS])
        beat(rig, [READS], after_ms=ALL_HEARD_MS)
        rig.stores.get(1).stats.cpu = stats_from_pb(stats_to_pb(said)).cpu
        assert why(rig)
        BalanceHotRegion().schedule(rig.view)


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_part_is_not_moved_to_a_store_that_has_begun_to_stop_since_the_plan(is_stopping):
    rig = cluster()
    split_by_load(rig)
    rig.view.loads.moves[b"000002"] = False, Move(roles(rig.regions.by_id(2)), 3)
    rig.stores.get(3).stats.is_stopping = is_stopping
    assert (relieve(rig.view) is None) == is_stopping


def test_a_store_that_is_full_as_a_follower_gives_a_replica_away():
    rig = cluster(4)
    operator = decided(rig, [replace(WRITES, load=0.6, cuts=())], {2: 0.95, 3: 0.3})
    assert "store 2 to 4" in operator.brief


def test_an_idle_store_says_why_it_gets_no_load():
    rig = cluster(4)
    assert decided(rig, [replace(WRITES, cuts=(), obstacle=Obstacle.APPENDS)], {2: 0.45, 3: 0.45}) is None
    assert "region 1 is not split: its requests move along the keys" in rig.scheduling.why.store(rig.stores.get(4))


def test_a_part_stays_if_the_new_region_has_elected_another_leader():
    rig = cluster()
    split_by_load(rig)
    rig.view.loads.moves[b"000002"] = False, Move(roles(rig.regions.by_id(2)), 3)
    test_merges.report(rig, 1, leader=3)
    assert relieve(rig.view) is None
    assert not rig.view.loads.moves


@pytest.mark.parametrize(
    ("served", "settings", "is_undone"),
    [
        ((400, 400, 400), {}, True),
        ((400, 460, 400), {}, False),
        ((400, 0, 400), {}, False),
        ((400, 400, 400), {"max_merge_region_size": 0}, False),
    ],
)
def test_a_split_is_undone_if_its_parts_keep_serving_less(served, settings, is_undone):
    rig = cluster(**settings)
    split_by_load(rig)
    whole = replace(rig.regions.by_id(1).region, end_key=rig.regions.by_id(2).region.end_key)
    rig.view.loads.trials[b"000002"] = Trial(whole, 1_000, True)
    for keys_per_s in served:
        beat(rig, [RegionLoad(at, 1, 0.3, keys_per_s=keys_per_s) for at in (1, 2)], after_ms=10_000)
        operator = relieve(rig.view)
    assert (operator is not None and operator.desc == "merge-region") == is_undone
    assert ("was undone" in rig.view.loads.split_refusal(whole, 1_000, 3, rig.view.now_ms)) == is_undone
    assert not rig.view.loads.split_refusal(whole, 1_000, 4, rig.view.now_ms), "a store was added"
    assert not rig.view.loads.split_refusal(whole, 1_000, 3, rig.view.now_ms + 10 * MINUTE_MS)


@pytest.mark.parametrize(("keys_per_s", "is_split"), [(1_000, False), (750, False), (0, False), (600, True)])
def test_an_undone_split_is_repeated_if_the_merged_region_serves_less_than_its_parts_did(keys_per_s, is_split):
    rig = cluster()
    split_by_load(rig)
    whole = replace(rig.regions.by_id(1).region, end_key=rig.regions.by_id(2).region.end_key)
    rig.view.loads.trials[b"000002"] = Trial(whole, 20_000, True)  # an import was running
    for _ in range(3):
        beat(rig, [RegionLoad(at, 1, 0.3, keys_per_s=400) for at in (1, 2)], after_ms=10_000)
        operator = relieve(rig.view)
    assert operator.desc == "merge-region"
    assert bool(rig.view.loads.split_refusal(whole, keys_per_s, 3, rig.view.now_ms)) != is_split


@pytest.mark.parametrize(("stores", "is_promising"), [(3, False), (6, True)])
def test_parts_that_serve_less_are_split_further_if_idle_stores_can_make_up_for_it(stores, is_promising):
    rig = cluster(stores)
    split_by_load(rig)
    part = rig.regions.by_id(1).region
    rig.view.loads.trials[b"000002"] = Trial(replace(part, end_key=rig.regions.by_id(2).region.end_key), 1_000, True)
    for seconds in range(0, 100, 10):
        beat(rig, [RegionLoad(at, 1, 0.48, keys_per_s=350) for at in (1, 2)], {2: 0.4, 3: 0.4}, after_ms=10_000)
        if review_splits(rig.view, Forecast(rig.view)):
            assert seconds == (60 if is_promising else 20), "no further split has followed"
            return
        assert bool(rig.view.loads.split_refusal(part, 350, stores, rig.view.now_ms)) != is_promising
    pytest.fail("the split is not undone")
