"""A step of PD examines a bounded number of stores, because timestamps wait for it."""

from itertools import combinations
from random import Random

import pytest

from flaredb.pd.schedule import patrol
from flaredb.pd.schedule.labels import Locations
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import BalanceRegion
from flaredb.pd.schedule.view import EXAMINED_MAX
from tests.pd.rig import NOW_MS, Rig

STORES = 100


def zoned(zones, replicas=3, regions=200):
    """Stores take the letters of ``zones`` in turn, and regions the stores."""
    rig = Rig((), max_replicas=replicas, location_labels=("zone", "host"))
    for number in range(STORES):
        rig.store(number + 1, labels={"zone": zones[number % len(zones)], "host": f"h{number}"})
    for number in range(regions):
        rig.region(number + 1, [(number + at) % 96 + 1 for at in range(replicas)])
    rig.at(NOW_MS)
    return rig


@pytest.mark.parametrize("seed", range(30))
def test_a_placement_is_ideal_only_if_none_is_better(seed):
    rng, rig = Random(seed), Rig(())
    values = ["a", "b", "c", *[""] * (seed % 3 == 0)]
    for store_id in range(1, 9):
        chosen = {name: rng.choice(values) for name in ("zone", "rack", "host")}
        rig.store(store_id, labels={name: value for name, value in chosen.items() if value})
    locations = Locations([store.meta for store in rig.stores], ("zone", "rack", "host"), ["a"] * (seed % 2))
    for count in range(1, 7):
        placements = list(combinations(range(1, 9), count))
        most = max(map(locations.total, placements))
        best = {voters for voters in placements if locations.total(voters) == most}
        ideal = set(filter(locations.is_ideal, placements))
        assert ideal == best if all(values) and not seed % 2 else ideal <= best


@pytest.mark.thorough
@pytest.mark.parametrize(("zones", "replicas"), [("abc", 3), ("abc", 5), ("ab", 3), ("a", 3), ("abcd", 7)])
def test_no_other_store_is_examined_for_a_well_placed_region(zones, replicas):
    rig = zoned(zones, replicas)
    assert all(patrol.check_region(rig.view, record) is None for record in rig.regions.scan(b"", b"", 200))
    assert rig.view.examined == 0


def test_a_changed_label_is_noticed():
    rig = zoned("ab")
    assert rig.view.locations().is_ideal([1, 2, 3])
    rig.store(STORES, labels={"zone": "c", "host": "new"})
    rig.at(NOW_MS)
    assert not rig.view.locations().is_ideal([1, 2, 3])


@pytest.mark.thorough
def test_a_round_over_regions_that_cannot_be_improved_takes_short_steps(monkeypatch):
    rig, checked, check = zoned("ab"), [], patrol.check_region
    rig.store(STORES, labels={"zone": "c", "host": "lost"}, is_full=True, capacity_bytes=1 << 30)
    monkeypatch.setattr(patrol, "check_region", lambda view, one, _: checked.append(one.region.id) or check(view, one))
    while len(checked) < len(rig.regions):
        rig.at(max(rig.view.now_ms, rig.scheduling.patrol.next_due_ms))
        before = rig.view.examined
        rig.scheduling.patrol.run()
        assert 0 < rig.view.examined - before <= EXAMINED_MAX + 4 * STORES
    assert checked == list(range(1, len(rig.regions) + 1))


@pytest.mark.thorough
def test_scattering_takes_short_steps_and_leaves_room_for_the_other_parts(monkeypatch):
    rig, checked, check = zoned("abc", regions=30), set(), patrol.check_region
    monkeypatch.setattr(patrol, "check_region", lambda view, one, _: checked.add(one.region.id) or check(view, one))
    monkeypatch.setattr(rig.scheduling.startup_wait, "is_over", lambda: True)
    for region_id in range(1, 31):
        rig.scheduling.scatterer.submit(region_id, "group", obey_limits=False)
    while rig.scheduling.scatterer.next_due_ms is not None:
        rig.at(rig.view.now_ms + 10)
        before = rig.view.examined
        rig.scheduling.run()
        assert rig.view.examined - before <= EXAMINED_MAX + 3 * STORES
    assert checked


@pytest.mark.thorough
def test_the_search_for_a_leader_to_move_takes_short_steps_and_ends():
    rig = zoned("a", regions=0)
    for number in range(300):  # half of the stores have all the replicas
        rig.region(number + 1, [(number + at) % 50 + 1 for at in range(3)])
    scheduler, runs = BalanceLeader(), 1
    while (outcome := scheduler.schedule(rig.view)).is_unfinished:
        runs += 1
        assert runs < 1_000
    assert runs > 300 / EXAMINED_MAX
    assert not outcome.operators


@pytest.mark.thorough
def test_balance_finds_its_move_behind_fuller_stores_that_have_none():
    rig = zoned("abcccccccc", regions=0)
    for number in range(400):  # no replica can leave zone a or b, and few stores of zone c have any
        rig.region(number + 1, [number % 10 * 10 + 1, number % 10 * 10 + 2, number % 10 * 10 + 3 + number // 10 % 2])
    scheduler, runs = BalanceRegion(), 1
    while (outcome := scheduler.schedule(rig.view)).is_unfinished:
        runs += 1
        assert runs < 1_000
    assert outcome.operators
    assert runs > 20
    assert rig.view.examined / runs <= 2 * EXAMINED_MAX + STORES
    assert any(scheduler.schedule(rig.view).operators for _ in range(3)), "the next move needs no second long search"


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [BalanceLeader, BalanceRegion])
def test_a_long_search_pauses_in_proportion_to_the_stores(kind, monkeypatch):
    rig, outcomes, schedule = zoned("abcccccccc", regions=0), [], kind.schedule
    for number in range(600):  # thirty stores have all the replicas, and equal numbers of leaders
        rig.region(number + 1, [number % 10 * 10 + 1 + (number // 10 + at) % 3 for at in range(3)])
    monkeypatch.setattr(kind, "schedule", lambda *given: outcomes.append(schedule(*given)) or outcomes[-1])
    for ms in range(0, STORES + STORES // 2, 5):
        rig.at(NOW_MS + ms)
        rig.scheduling.schedulers.run(0)
    assert [outcome.is_unfinished for outcome in outcomes] == [True, True]
