"""The three promises of docs/internals/placement.md, on drawn stories. PD's core is real, and the cluster is a model.

`make soak` draws new stories for FLAREDB_SOAK_SECONDS. A failure shows its story, and its seed repeats it.
"""

import os
import time
from dataclasses import replace
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.pd.cluster import region_loads
from flaredb.pd.schedule.load import veto
from flaredb.pd.schedule.load.usages import UNEVEN, Usages
from flaredb.wire.pd_states import KeptLoadRecord
from tests.marks import nightly_after
from tests.pd.stories import PAUSE, UNLIMITED, Story, heavy_load, light_load, steady_load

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
    story = Story(seed, mibs=(20, 200, 800, 1_000, 1_300))
    between = story.rng.choice((PAUSE, replace(heavy_load(story.rng), demand=500), light_load(story.rng)))
    lengths_s = (6, 9, 12) if between is PAUSE else (4.5, 6, 7.5)  # a busy store is saturated sooner
    story.run(between, story.rng.uniform(0, 10))
    story.elect_within(180, story.rng.randrange(3))
    for _ in range(story.rng.choice((1, 1, 2))):
        story.run(replace(steady_load(story.rng), callers=0, demand=UNLIMITED), story.rng.choice(lengths_s))
        story.run(between, story.rng.choice((60, 150)))
    story.run(between, MERGED_S + 120)
    assert (story.model.copied_mib, len(story.model.regions)) == (0, 1), story


@short_days
def other_work_regains_its_rate(seed):
    story = Story(seed, mibs=(20, 200, 800), speeds=(1, 1))
    work = light_load(story.rng)
    before = story.run(work, 30)
    story.run(heavy_load(story.rng), story.rng.choice((9, 45, 150, 420)))
    story.elect_within(KEPT_S, story.rng.randrange(4))
    end_s, breaks = story.now_s + KEPT_S + 2 * MERGED_S, story.rng.choice(((0,), (0, 90), (KEPT_S,)))
    while story.now_s < end_s:
        story.run(PAUSE, story.rng.choice(breaks))
        story.run(work, 180)
    assert story.run(work, 3) >= 0.95 * before, story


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


PROMISES = comes_to_rest, a_burst_leaves_nothing, other_work_regains_its_rate, a_new_leader_decides_alike
HOT_KEY_SEED, DEAD_SPREAD_SEED = 240, 3


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(4, [HOT_KEY_SEED, *range(12)]))
def test_placement_comes_to_rest(seed):
    comes_to_rest(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, [HOT_KEY_SEED, *range(12)]))
def test_it_also_comes_to_rest_if_clients_read_from_all_replicas(seed):
    comes_to_rest(seed, replica_read=True)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(8, range(24)))
def test_a_burst_copies_nothing_and_leaves_no_spread(seed):
    a_burst_leaves_nothing(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, range(3, 9)))
def test_a_load_does_no_lasting_harm(seed):
    other_work_regains_its_rate(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(DEAD_SPREAD_SEED, DEAD_SPREAD_SEED + 5)))
def test_a_new_leader_forgets_nothing_that_matters(seed):
    a_new_leader_decides_alike(seed)


@pytest.mark.soak
def test_new_stories():
    end_s = time.monotonic() + float(os.environ.get("FLAREDB_SOAK_SECONDS", "60"))
    for seed in count(int(time.time()) * 1_000):
        PROMISES[seed % len(PROMISES)](seed)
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
