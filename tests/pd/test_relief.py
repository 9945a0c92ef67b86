"""When PD splits or moves a region because its leader's store has no CPU time left, and when it merges again."""

from dataclasses import replace

import pytest

from flaredb.model.cluster import NO_SPLITS, StoreStats
from flaredb.model.cpu_load import PERIOD_MS, WINDOW_MS, CpuLoad, Cut, Obstacle, RegionLoad
from flaredb.pd.cluster.region_loads import KEPT_MS, REPORTED_MS, Load
from flaredb.pd.schedule.load.changes import Changes
from flaredb.pd.schedule.load.plan import LoadPlan
from flaredb.pd.schedule.schedulers.balance_hot_region import BalanceHotRegion
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import BalanceRegion
from flaredb.wire.pd_convert import stats_from_pb, stats_to_pb
from tests.pd import test_merges

KEY = b"000001-5"
HALVES = (Cut(KEY, 0.5, 0.5),)
EIGHTHS = tuple(Cut(b"000001-%d" % at, at / 8, 1 - at / 8) for at in range(1, 8))
READS = RegionLoad(1, 1, 0.95, 0.0, HALVES)
WRITES = replace(READS, write_share=1.0)
MINUTE_MS, BEAT_MS = 60_000, 10_000


def cluster(stores=3, **settings):
    rig = test_merges.rig(stores=range(1, stores + 1), **settings)
    test_merges.report(rig, 1)
    rig.scheduler = BalanceHotRegion()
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


def scheduled(rig):
    while (outcome := rig.scheduler.schedule(rig.view)).is_unfinished:
        pass
    return next(iter(outcome.operators), None)


def decided(rig, *says, **more):
    """What the scheduler does once the stores have reported the same for long enough."""
    beat(rig, *says, **more)
    return lasting(rig)


def lasting(rig):
    for _ in range(5):
        if operator := scheduled(rig):
            return operator
        test_merges.hear(rig, rig.view.now_ms + BEAT_MS)
    return None


def why(rig, region_id=1):
    return rig.scheduling.why.region(rig.regions.by_id(region_id))


def searched(rig):
    made = LoadPlan(rig.view)
    list(made.search())
    return made


def plan(rig):
    """The stores and the leader of each part of the busiest region."""
    return sorted((list(part.place.stores), part.place.leader) for part in searched(rig).regions[0].parts)


def test_reads_that_fill_a_core_are_split_for_the_idlest_follower():
    rig = cluster(5)
    operator = decided(rig, [READS], {2: 0.6})
    assert (operator.desc, operator.step.keys) == ("split-region", (KEY,))
    assert "; store 1 was 95% busy, with 2.9 times the average load" in operator.view(0).brief
    assert plan(rig) == [([1, 2, 3], 1), ([1, 2, 3], 3)]


def test_a_saturated_store_is_relieved_at_once_by_a_split():
    rig = cluster(6)
    rig.scheduling.schedulers.run(0)
    beat(rig, [READS], after_ms=1_000)
    assert rig.scheduling.schedulers.next_due_ms <= rig.view.now_ms + 100
    assert scheduled(rig).desc == "split-region"


def test_after_a_round_in_vain_the_next_report_begins_another():
    rig = cluster(6)
    beat(rig, [replace(READS, cuts=(), obstacle=Obstacle.UPKEEP)])
    assert not scheduled(rig)
    beat(rig, [READS], after_ms=PERIOD_MS)
    assert scheduled(rig).desc == "split-region"


def test_a_store_that_is_only_busy_must_stay_uneven():
    rig = cluster()
    test_merges.report(rig, 3)
    regions = [RegionLoad(1, 1, 0.5), RegionLoad(3, 1, 0.1)]
    for said in regions, regions, [], regions, regions:
        beat(rig, said, after_ms=BEAT_MS)
        assert not scheduled(rig)
    assert lasting(rig).desc == "transfer-hot-leader"


def test_a_copy_waits_for_a_report_whose_pulses_all_lie_after_the_first_round():
    rig = cluster(4)
    beat(rig, [RegionLoad(1, 1, 0.4)], {1: 0.95, 2: 0.7, 3: 0.7})
    assert not scheduled(rig)
    stats = rig.stores.get(1).stats
    stats.cpu = replace(stats.cpu, paused_ms=3_000)
    for after_ms, copies in (WINDOW_MS, False), (3_000, True):
        test_merges.hear(rig, rig.view.now_ms + after_ms)
        assert bool(scheduled(rig)) == copies


@pytest.mark.parametrize("lasts", [False, True])
def test_a_copy_waits_for_a_later_report_of_saturation(lasts):
    rig, region = cluster(4), RegionLoad(1, 1, 0.4)
    for after_ms in 0, WINDOW_MS - 1:
        beat(rig, [region], {1: 0.95, 2: 0.7, 3: 0.7}, after_ms=after_ms)
        assert not scheduled(rig)
    beat(rig, [region], {1: 0.95 if lasts else 0.7, 2: 0.7, 3: 0.7}, after_ms=1)
    assert bool(scheduled(rig)) == lasts


def test_why_says_what_will_become_of_a_busy_region():
    rig = cluster()
    beat(rig, [READS])
    assert "is split or moved as far as other stores can take its load" in why(rig)
    rig.scheduling.schedulers.remove(BalanceHotRegion.name)
    assert "balance-hot-region-scheduler does not run" in why(rig)


def test_writes_that_keep_their_followers_busy_are_split_only_for_further_stores():
    followers = {2: 0.45, 3: 0.45}
    rig = cluster(3)
    assert decided(rig, [WRITES], followers) is None
    assert "smaller batches of writes could add 50% to the work" in why(rig)
    for stores in 4, 6:
        rig = cluster(stores)
        assert decided(rig, [replace(WRITES, cuts=EIGHTHS)], followers).desc == "split-region"
        assert {at for place, _ in plan(rig) for at in place} == set(range(1, stores + 1))


@pytest.mark.parametrize(
    ("reason", "region", "loads", "shared"),
    [
        (
            "uses 60% of the CPU time that it can get; regions are split by load from 80%",
            replace(READS, load=0.6),
            {},
            None,
        ),
        ("less than 10% more load than the average", READS, {2: 0.85, 3: 0.85, 4: 0.85}, None),
        ("too few idle cores", replace(WRITES, load=0.6), {2: 0.25, 3: 0.25}, (0.1, 1.9)),
        ("too few idle cores", replace(WRITES, load=0.85), {2: 0.3, 3: 0.3}, (0.4, 1.6)),
        ("too few idle cores", replace(READS, load=0.3), {}, (0.0, 2.0)),
        ("keys in both parts could add 270% to the work", replace(READS, cuts=(Cut(KEY, 0.95, 0.95),)), {}, None),
        ("one key", replace(READS, cuts=(), obstacle=Obstacle.ONE_KEY), {}, None),
        ("replica_read=True", replace(READS, cuts=(), obstacle=Obstacle.ONE_KEY, write_share=0.01), {}, None),
        ("serve already", replace(READS, cuts=(), obstacle=Obstacle.ONE_KEY, replica_read_share=1.0), {}, None),
        ("appends", replace(WRITES, cuts=(), obstacle=Obstacle.APPENDS), {}, None),
        ("one after the other", replace(READS, cuts=(), obstacle=Obstacle.SERIAL), {}, None),
        ("upkeep", replace(READS, load=0.3, cuts=(), obstacle=Obstacle.UPKEEP), {1: 0.95}, None),
        ("more load than the average", READS, {2: None, 3: None, 4: None}, None),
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
    rig.stores.get(1).stats.cpu = replace(rig.stores.get(1).stats.cpu, idle_cores=0, used_cores=4)
    assert lasting(rig)
    assert all(leader != 1 for _, leader in plan(rig))


def test_a_move_is_preferred_to_a_split():
    rig = cluster()
    test_merges.report(rig, 3)
    operator = decided(rig, [replace(READS, load=0.5), RegionLoad(3, 1, 0.45)], {3: 0.5})
    assert (operator.desc, operator.step.at.store_id) == ("transfer-hot-leader", 2)


@pytest.mark.parametrize(("load", "moves"), [(0.3, True), (0.2, False)])
def test_a_busy_store_gives_a_leader_away_before_it_is_saturated(load, moves):
    rig = cluster(5)
    test_merges.report(rig, 3)
    operator = decided(rig, [RegionLoad(at, 1, load, cuts=HALVES) for at in (1, 3)])
    assert (operator and operator.desc) == ("transfer-hot-leader" if moves else None)


def test_a_store_that_is_busy_with_small_batches_takes_load_from_one_with_a_long_queue():
    for step_share, target in (0.2, None), (0.01, 2):
        rig = cluster()
        test_merges.report(rig, 3)
        beat(rig, [RegionLoad(at, 1, 0.48) for at in (1, 3)], {2: 0.96, 3: 0.96})
        rig.stores.get(2).stats.cpu = replace(rig.view.cpu(2), step_share=0.8)
        rig.stores.get(1).stats.cpu = replace(rig.view.cpu(1), step_share=step_share)
        operator = lasting(rig)
        assert (operator and operator.step.at.store_id) == target


@pytest.mark.parametrize(("step_share", "moves"), [(0.2, False), (0.01, True)])
def test_balance_too_leaves_out_the_cost_of_steps_only_beside_a_long_queue(step_share, moves):
    rig = cluster()
    for region_id in range(1, 9):
        test_merges.report(rig, region_id, keys_per_s=5)
    beat(rig, [], dict.fromkeys((1, 2, 3), 0.96))
    for at, share in (1, step_share), (2, 0.8), (3, 0.8):
        rig.stores.get(at).stats.cpu = replace(rig.view.cpu(at), step_share=share)
    assert bool(BalanceLeader().schedule(rig.view).operators) == moves


@pytest.mark.parametrize(
    ("stores", "added", "following", "step_share", "splits"),
    [
        (12, 1.5, 0.25, 0.2, True),  # inserts into an indexed table, from 48 callers
        (12, 1.5, 0.25, 0.4, False),
        (48, 0.7, 0.25, 0.7, False),  # transfers from four
        (6, 1.5, 0.25, 0.04, False),
        (3, 0.0, 0.47, 0.0, False),  # a store of 0.6
        (3, 0.0, 0.47, 0.1, True),
        (3, 0.0, 0.47, 0.4, False),
    ],
)
def test_a_split_of_writes_costs_less_if_their_batches_are_large(stores, added, following, step_share, splits):
    rig = cluster(stores)
    cuts = tuple(Cut(cut.key, cut.left + added / 2, cut.right + added / 2) for cut in EIGHTHS)
    beat(rig, [replace(WRITES, cuts=cuts)], {2: following, 3: following})
    rig.stores.get(1).stats.cpu = replace(rig.view.cpu(1), step_share=step_share)
    plan = LoadPlan(rig.view)
    assert bool(plan.cuts(plan.regions[0])[0]) == splits


@pytest.mark.parametrize(("elsewhere", "is_balanced"), [(0.8, False), (0.0, True)])
def test_balance_moves_regions_that_were_placed_by_load_only_if_that_evens_it_out(elsewhere, is_balanced):
    rig = cluster(6)
    for region_id in range(1, 9):
        test_merges.report(rig, region_id)
        keep(rig, {region_id: Load(0.1, 0.05, 0.1)})
    for at in range(2, 7):
        test_merges.report(rig, 10 + at, (at,))
        keep(rig, {10 + at: Load(elsewhere / (2 if at <= 3 else 1), 0, elsewhere)})
    beat(rig, after_ms=4 * MINUTE_MS)
    for scheduler in BalanceLeader(), BalanceRegion():
        assert bool(scheduler.schedule(rig.view).operators) == is_balanced


@pytest.mark.parametrize(("keys_per_s", "moves"), [(0, True), (5, False)])
def test_a_busy_store_with_few_leaders_gets_only_idle_ones(keys_per_s, moves):
    rig = cluster()
    for region_id in range(1, 9):
        test_merges.report(rig, region_id, keys_per_s=keys_per_s)
    beat(rig, [], {2: 0.7, 3: 0.7})
    assert bool(BalanceLeader().schedule(rig.view).operators) == moves


def test_a_smaller_part_goes_to_a_store_with_little_room():
    rig = cluster()
    quarter = Cut(b"000001-2", 0.26, 0.76)
    assert decided(rig, [replace(READS, cuts=(quarter, *HALVES))], {2: 0.4, 3: 0.75}).step.keys == (quarter.key,)


def test_reports_from_before_a_change_cause_no_second_one():
    rig = cluster()
    test_merges.report(rig, 3)
    moved = decided(rig, [RegionLoad(at, 1, 0.48) for at in (1, 3)])
    test_merges.report(rig, moved.region_id, leader=2)
    for _ in range(19):
        rig.at(rig.view.now_ms + 1_000)
        assert scheduled(rig) is None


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


@pytest.mark.parametrize(("closed", "limits", "stores"), [(4, (0, None), [2, 3, 5]), (1, (None, 0), [1, 3, 4])])
def test_the_plan_goes_around_a_store_limit(closed, limits, stores):
    rig = cluster(5)
    rig.settings.set_limits(closed, *limits)
    beat(rig, [RegionLoad(1, 1, 0.4)], {1: 0.95, 2: 0.9, 3: 0.9})
    assert plan(rig)[0][0] == stores


def test_a_region_that_would_fill_any_store_stays_where_it_is():
    assert decided(cluster(), [RegionLoad(1, 1, 0.8, obstacle=Obstacle.ONE_KEY)], {1: 0.95}) is None


def test_zones_hold():
    def zoned(zones, **settings):
        rig = cluster(len(zones), **settings)
        for store, zone in zip(rig.stores, zones, strict=True):
            rig.stores.set_labels(store, (("zone", zone),), replace_all=True)
        return rig

    assert decided(zoned("abc", leader_zones=("a",)), [READS]) is None
    rig = zoned("abcba", leader_zones=("a",))
    assert decided(rig, [READS])
    assert plan(rig) == [([1, 2, 3], 1), ([2, 3, 5], 5)]


def test_a_report_of_another_range_or_with_a_key_outside_is_not_followed():
    assert decided(cluster(), [replace(READS, version=2)]) is None
    for key in (b"000001", b"000002", b""):
        assert decided(cluster(), [replace(READS, cuts=(Cut(key, 0.5, 0.5),))]) is None


def test_a_store_that_reports_no_cpu_time_is_not_split_by_load():
    rig = cluster()
    test_merges.report(rig, 1, keys_per_s=90_000, keys=10_000)
    assert decided(rig, [], {1: None}) is None
    assert "store 1 does not report its CPU time" in why(rig)


def keep(rig, loads):
    for region_id, load in loads.items():
        rig.view.loads.keep(region_id, load)


def placed_by_load():
    rig = cluster()
    test_merges.report(rig, 2)
    beat(rig, after_ms=10 * MINUTE_MS)
    keep(rig, {1: Load(0.8, 0, 0.8)})
    return rig


def merges(rig):
    return bool(test_merges.planned(rig, 1) or test_merges.planned(rig, 2))


def test_regions_merge_only_when_their_load_has_been_gone_for_five_minutes():
    rig = placed_by_load()
    for load, is_merged in (0.8, False), (0.4, False), (0.1, True):
        assert "not merged until that has been gone for 5 minutes" in why(rig)
        beat(rig, [replace(READS, load=load)], after_ms=KEPT_MS - BEAT_MS)
        beat(rig, after_ms=REPORTED_MS)
        assert merges(rig) == is_merged
    beat(rig, [replace(READS, load=0.2)], after_ms=20 * MINUTE_MS)
    assert not merges(rig)


def test_removing_the_scheduler_lets_them_merge():
    rig = placed_by_load()
    assert not merges(rig)
    rig.scheduling.schedulers.remove(BalanceHotRegion.name)
    assert merges(rig)


def test_a_small_kept_load_prevents_no_merge():
    rig = placed_by_load()
    keep(rig, {1: Load(0.03, 0, 0.05)})
    assert merges(rig)


def test_why_gives_size_and_load_beside_the_thresholds():
    rig = cluster()
    test_merges.report(rig, 1, keys=1_234)
    rig.stores.get(1).stats.max_size_bytes, rig.stores.get(1).stats.max_keys = 384 << 20, 3_840_000
    beat(rig, [replace(READS, load=0.3)], {1: 0.4})
    rig.scheduling.splitter.explain(7, [1], is_by_size=True)
    assert why(rig).endswith(
        "It was last split because it had reached region-max-size or region-max-keys. "
        "It has about 10 MiB and 1,234 keys, "
        "and splits at 384 MiB or 3,840,000 keys. Regions of up to 54 MiB and 640,000 keys may merge. Leading it "
        "takes 30% of a core. Store 1 uses 40% of the CPU time that it can get; regions are split by load from 80%."
    )


def test_the_load_crosses_the_wire_and_may_be_absent():
    stats = StoreStats(
        1,
        cpu=CpuLoad(0.9, 1.5, 2.5, 1 << 55, (READS, RegionLoad(2, 3, 0.1, 1, (), Obstacle.APPENDS, 0.5)), 0.25, 9),
        max_size_bytes=5,
        max_keys=6,
    )
    assert stats_from_pb(stats_to_pb(stats)) == stats
    assert stats_from_pb(stats_to_pb(StoreStats(1))).cpu is None
    later = stats_to_pb(stats)
    later.cpu_load.regions[1].obstacle = 99
    assert stats_from_pb(later).cpu.regions[1].obstacle is Obstacle.NONE


@pytest.mark.thorough
@pytest.mark.parametrize("absurd", [float("inf"), float("-inf"), float("nan"), -1.0, 0.0, 1e308])
def test_no_number_in_a_report_stops_pd(absurd):
    for changed in range(8):
        numbers = [0.95, 1.0, 1.0, 0.95, 0.5, 0.52, 0.52, 0.1]
        numbers[changed] = absurd
        region = RegionLoad(1, 1, *numbers[3:5], (Cut(KEY, *numbers[5:7]),))
        said = StoreStats(1, cpu=CpuLoad(*numbers[:3], 7, (region,), numbers[7]))
        rig = cluster(4)
        beat(rig, [READS])
        beat(rig, [READS], after_ms=BEAT_MS)
        rig.stores.get(1).stats.cpu = stats_from_pb(stats_to_pb(said)).cpu
        assert why(rig)
        lasting(rig)


@pytest.mark.parametrize("event", ["", "a stop", "other members"])
def test_a_move_is_checked_again_before_it_begins(event):
    rig = cluster(4)
    beat(rig, [RegionLoad(1, 1, 0.4)], {1: 0.95, 3: 0.5})
    changes = Changes(rig.view, searched(rig))
    rig.stores.get(2).stats.is_stopping = event == "a stop"
    if event == "other members":
        test_merges.report(rig, 1, (1, 2, 3, 4), conf_ver=2)
    assert (changes.next_operator() is None) == bool(event)


def test_a_store_that_is_full_as_a_follower_gives_a_replica_away():
    rig = cluster(4)
    operator = decided(rig, [replace(WRITES, load=0.6, cuts=())], {2: 0.95, 3: 0.3})
    assert "store 2 to 4" in operator.brief


def test_an_idle_store_says_why_it_gets_no_load():
    rig = cluster(4)
    assert decided(rig, [replace(WRITES, cuts=(), obstacle=Obstacle.APPENDS)], {2: 0.45, 3: 0.45}) is None
    assert "region 1 is not split: its requests move along the keys" in rig.scheduling.why.store(rig.stores.get(4))
