"""The promises of docs/internals/placement.md, on drawn stories. PD's core is real, and the cluster is a model.

`make soak` draws new stories for FLAREDB_SOAK_SECONDS. A failure shows its story, and its seed repeats it.
"""

import os
import time
from dataclasses import replace
from itertools import count
from random import Random
from unittest.mock import patch

import pytest
from bench.placement.workloads import WORKS

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.pd.cluster import region_loads
from flaredb.pd.schedule.load import veto
from flaredb.pd.schedule.load.usages import UNEVEN, Usages
from flaredb.wire.pd_states import KeptLoadRecord
from tests.marks import nightly_after
from tests.pd.stories import PAUSE, UNLIMITED, Load, Story, heavy_load, light_load, pulse_lengths, steady_load

KEPT_S = 900
short_days = patch.object(region_loads, "KEPT_MS", 1_000 * KEPT_S)
"""A quarter of an hour stands for the four days for which a load is kept."""

MERGED_S = 300
"""A spread whose load has been given up is merged within this time."""


def comes_to_rest(seed, replica_read=False):
    """Eight minutes without an order begin within 17 minutes."""
    story = Story(seed, regions=(1, 1, 6, 12, 24))
    story.model.replica_read = replica_read
    if story.rng.random() < 0.5:
        story.run(heavy_load(story.rng), story.rng.choice((9, 45, 120)))
    load = steady_load(story.rng)
    story.elect_within(900, story.rng.randrange(3))
    quiet_minutes = 0
    for _ in range(25):
        story.run(load, 60)
        quiet_minutes = 0 if story.operators() else quiet_minutes + 1
        if quiet_minutes == 8:
            return
    raise AssertionError(story)


def a_burst_leaves_nothing(seed):
    story = Story(seed, mibs=(20, 200, 800, 1_000, 1_300), speeds=(1, 1))
    between = story.rng.choice((PAUSE, replace(heavy_load(story.rng), demand=500), light_load(story.rng)))
    before = story.run(between, story.rng.uniform(1, 10))
    story.elect_within(180, story.rng.randrange(3))
    lengths_s = story.rng.choices((4.5, 6, 7.5, 9, 12), k=story.rng.choice((1, 1, 2)))
    for seconds in lengths_s:
        story.run(replace(steady_load(story.rng), callers=0, demand=UNLIMITED), seconds)
        story.run(between, story.rng.choice((60, 150)))
    story.run(between, MERGED_S + 120)
    if between is PAUSE or max(lengths_s) < 9:  # a busy store is saturated sooner
        assert not story.model.copied_mib, story
    assert len(story.model.regions) == 1 or story.model.copied_mib, story
    assert story.model.rate >= 0.95 * before, story


def other_work_regains_its_rate(seed):
    """Within a minute if nothing was copied, and otherwise once the copies are no longer held."""
    story = Story(seed, mibs=(20, 200, 800), speeds=(1, 1))
    model, rng = story.model, story.rng
    works = [light_load(rng), replace(light_load(rng), callers=rng.choice((1, 4) if seed % 2 == 0 else (1, 16, 192)))]
    rates = [story.run(work, 4.5) for work in works]
    began_s = story.now_s
    for work, before in zip(works, rates, strict=True):
        heavy, seconds = heavy_load(rng), rng.choice((9, 45, 150, 330))
        if seconds > 9 and rng.random() < 0.3:
            story.pulse(heavy, *pulse_lengths(rng), seconds)
        else:
            story.run(heavy, seconds)
        age_s = story.now_s - began_s
        held_s = region_loads.HELD_FACTOR * age_s if 1_000 * age_s >= region_loads.HELD_AGE_MS_MIN else 0
        story.run(PAUSE, rng.choice((0, 0, 90)))
        if model.copied_mib:
            story.elect_within(held_s, rng.randrange(3))
        assert story.run(work, held_s + MERGED_S if model.copied_mib else 60) >= 0.95 * before, story
        if model.copied_mib and age_s > 90:  # the next load would count as its return, and be held for an hour
            break


def a_returning_load_is_relieved_again(seed):
    """On three stores, where other work has undone its split."""
    story = Story(seed | 1, mibs=(20, 200, 800), speeds=(1, 1))
    heavy = Load(name := story.rng.choice(("gets", "mixed", "pages")), WORKS[name])
    alone = story.run(heavy, 3)
    for _ in range(2):
        story.run(heavy, story.rng.choice((9, 90)))
        story.run(light_load(story.rng), 60)
        assert len(story.model.regions) == 1, story
        assert story.run(heavy, 12) >= 1.4 * alone, story


def pulses_spread_like_a_steady_load(seed):
    steady, story = Story(seed, mibs=(20, 200)), Story(seed, mibs=(20, 200))
    load = heavy_load(story.rng)
    rate = story.pulse(load, *pulse_lengths(story.rng), 300)
    assert rate >= 0.8 * steady.run(load, 180), story
    assert len(story.model.regions) <= 4 * len(story.model.stores), story


def a_rolling_restart_copies_nothing(seed):
    """Afterwards the load has its rate again, and only the balance of sizes may go on."""
    story = Story(seed, mibs=(200, 1_000), regions=(1, 3))
    model, load = story.model, heavy_load(story.rng)
    before = story.run(load, 420)
    away_s, pause_s = story.rng.choice((4.5, 12, 21, 60)), story.rng.choice((30, 60, 120))
    story.operators()
    model.copied_mib = 0
    for host in sorted({store.number for store in model.loaded.values()}):
        story.take_away([at for at, store in model.loaded.items() if store.number == host], load, away_s)
        story.run(load, pause_s)
    assert not model.copied_mib, story
    assert story.run(load, 360) >= 0.85 * before, story
    assert "move-hot-region" not in story.operators(), story


def an_absent_store_delays_only_copies(seed):
    """The split is undone once the store is back, because a merge needs all replicas."""
    story = Story(seed, speeds=(1, 1))
    model, load = story.model, Load(name := story.rng.choice(("gets", "mixed", "pages")), WORKS[name])
    (made,) = model.regions.values()
    model.kill(absent := story.rng.choice(made.region.peers).store_id)
    story.run(PAUSE, story.rng.choice((3, 30, 300)))
    alone = story.run(load, 3)
    assert story.run(load, 45) >= 1.4 * alone, story
    story.run(load, 120)
    assert not model.copied_mib, story
    story.run(work := light_load(story.rng), 30)
    model.revive(absent)
    story.run(work, 60)
    assert len(model.regions) == 1, story


def _spreads(seed, elections):
    """For each minute of a story, whether the database has several regions."""
    story = Story(seed, mibs=(20, 200, 400))
    heavy, light, spread = heavy_load(story.rng), light_load(story.rng), []
    for _ in range(story.rng.choice((1, 2, 2))):
        story.run(heavy, story.rng.choice((36, 150, 420)))
        load, minutes = story.rng.choice((PAUSE, light)), story.rng.choice((8, 25))
        story.elect_within(60 * minutes, elections, Random(seed))
        for _ in range(minutes):
            story.run(load, 60)
            spread.append(len(story.model.regions) > 1)
    return story, spread


@short_days
def a_new_leader_decides_alike(seed):
    (_, by_one), (story, by_several) = _spreads(seed, 0), _spreads(seed, 1 + seed % 3)
    for minute, is_spread in enumerate(by_several):
        assert is_spread in by_one[max(minute - 5, 0) : minute + 3], f"minute {minute} of the pauses: {story}"


PROMISES = (
    comes_to_rest,
    a_burst_leaves_nothing,
    other_work_regains_its_rate,
    a_returning_load_is_relieved_again,
    pulses_spread_like_a_steady_load,
    a_rolling_restart_copies_nothing,
    an_absent_store_delays_only_copies,
    a_new_leader_decides_alike,
)
HOT_KEY_SEED, DEAD_SPREAD_SEED, BUSY_FOLLOWERS_SEED = 240, 3, 6


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(4, [HOT_KEY_SEED, *range(12)]))
def test_placement_comes_to_rest(seed):
    comes_to_rest(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, [HOT_KEY_SEED, *range(12)]))
def test_it_also_comes_to_rest_if_clients_read_from_all_replicas(seed, request):
    if seed == BUSY_FOLLOWERS_SEED:
        reason = "a known fault: steps fill the followers of one region (docs/internals/placement.md)"
        request.applymarker(pytest.mark.xfail(reason=reason, raises=AssertionError, strict=True))
    comes_to_rest(seed, replica_read=True)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(8, range(24)))
def test_a_burst_copies_nothing_and_leaves_no_spread(seed):
    a_burst_leaves_nothing(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(4, range(16)))
def test_a_load_does_no_lasting_harm(seed):
    other_work_regains_its_rate(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(1, 8, 2)))
def test_a_load_that_returns_to_a_merged_region_is_relieved_in_seconds(seed):
    a_returning_load_is_relieved_again(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(3, range(16)))
def test_pulses_spread_like_a_steady_load(seed):
    pulses_spread_like_a_steady_load(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(2, 12)))
def test_a_rolling_restart_copies_nothing(seed):
    a_rolling_restart_copies_nothing(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, range(8)))
def test_an_absent_store_delays_only_copies(seed):
    an_absent_store_delays_only_copies(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(DEAD_SPREAD_SEED, DEAD_SPREAD_SEED + 5)))
def test_a_new_leader_forgets_nothing_that_matters(seed):
    a_new_leader_decides_alike(seed)


@pytest.mark.soak
def test_new_stories():
    end_s = time.monotonic() + float(os.environ.get("FLAREDB_SOAK_SECONDS", "60"))
    for seed in count(int(time.time()) * 1_000):
        PROMISES[seed // 2 % len(PROMISES)](seed)
        if time.monotonic() > end_s:
            break


@pytest.mark.thorough
def test_the_stories_find_balancers_with_an_estimate_of_their_own(monkeypatch):
    def burdens(view, record, source, target, weight):
        usages = Usages(view)
        alone = {at: cpu.share * usages.counted[at] for at, cpu in usages.cpus.items()}
        moved = view.loads.of(record.region.id).leading
        return alone.get(target, 0) > max(BUSY_SHARE, weight * (alone.get(source, 0) / UNEVEN - moved))

    monkeypatch.setattr(veto, "_burdens", burdens)
    with pytest.raises(AssertionError, match="balance-leader"):
        comes_to_rest(HOT_KEY_SEED)


@pytest.mark.thorough
def test_the_stories_find_a_new_leader_that_renews_every_load(monkeypatch):
    kept_of = region_loads._kept_of
    monkeypatch.setattr(region_loads, "_kept_of", lambda saved: kept_of(KeptLoadRecord(saved.leading, saved.following)))
    with pytest.raises(AssertionError, match="PD has a new leader"):
        a_new_leader_decides_alike(DEAD_SPREAD_SEED)
