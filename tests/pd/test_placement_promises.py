"""The promises of docs/internals/placement.md, on drawn stories. PD's core is real, and the cluster is a model.

`make soak` draws new stories for FLAREDB_SOAK_SECONDS. A failure shows its story, and its seed repeats it.
"""

import os
import time
from dataclasses import replace
from itertools import count

import pytest
from bench.placement import scenarios
from bench.placement.workloads import ROWS, WORKS, row_key

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.pd.schedule.load import veto
from flaredb.pd.schedule.load.usages import UNEVEN, Usages
from tests.marks import nightly_after
from tests.pd.stories import (
    PAUSE,
    UNLIMITED,
    Load,
    Story,
    heavy_load,
    hot_range,
    light_load,
    list_of_rows,
    pulse_lengths,
    steady_load,
)

KEPT_S = 300
MERGED_S = 180
"""A spread whose load PD has forgotten is merged within this time."""

FEW = (4, 5, 6)
"""So many stores can take copies, but are too few for transactions to gain from a spread."""


def comes_to_rest(seed, replica_read=False, stores=()):
    """Eight minutes without an order begin within 17 minutes."""
    story = Story(seed, regions=(1, 1, 6, 12, 24), stores=stores)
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
    story.elect_within(180, elections := story.rng.randrange(3))
    lengths_s = story.rng.choices((4.5, 6, 7.5, 9, 12), k=story.rng.choice((1, 1, 2)))
    for seconds in lengths_s:
        story.run(replace(steady_load(story.rng), callers=0, demand=UNLIMITED), seconds)
        story.run(between, story.rng.choice((60, 150)))
    story.run(between, KEPT_S + MERGED_S)
    if not elections:  # a new leader takes the parts for ordinary regions, which need not be small
        assert not story.model.copied_mib or (between is not PAUSE and max(lengths_s) >= 9), story  # busy before
        assert len(story.model.regions) == 1 or story.model.copied_mib, story
    assert story.model.rate >= 0.95 * before or (elections and story.model.mib > 800), story


def other_work_regains_its_rate(seed, stores=()):
    """Within a minute if nothing was copied, and otherwise once PD has forgotten the load, also if that recurs."""
    story = Story(seed, mibs=(20, 200, 800), speeds=(1, 1), stores=stores)
    model, rng, is_three = story.model, story.rng, len(story.model.stores) == 3
    works = [light_load(rng), replace(light_load(rng), callers=rng.choice((1, 16, 192) if is_three else (1, 4)))]
    rates, heavy = [story.run(work, 4.5) for work in works], heavy_load(rng)
    for work, before in zip(works, rates, strict=True):
        seconds = rng.choice((9, 45, 150, 330))
        if seconds > 9 and rng.random() < 0.3:
            story.pulse(heavy, *pulse_lengths(rng), seconds)
        else:
            story.run(heavy, seconds)
        story.run(PAUSE, rng.choice((0, 0, 90)))
        if model.copied_mib:
            story.elect_within(60, rng.randrange(2))
        assert story.run(work, 60 + KEPT_S + MERGED_S if model.copied_mib else 60) >= 0.95 * before, story


def a_burst_on_a_busy_store_copies_nothing(seed):
    story = Story(seed, mibs=(200,), stores=FEW)
    story.run(work := light_load(story.rng), 10)
    story.run(heavy_load(story.rng), story.rng.choice((6, 7.5)))
    story.run(work, 30)
    assert not story.model.copied_mib, story


def reads_of_many_keys_undo_a_split(seed):
    story = Story(seed | 1, mibs=(20, 200, 800), speeds=(1, 1))
    story.run(Load("gets", WORKS["gets"]), story.rng.choice((9, 90)))
    assert len(story.model.regions) > 1, story
    story.run(Load("lists", list_of_rows, story.rng.choice((1, 2, 4))), 60)
    assert len(story.model.regions) == 1, story


def a_short_lull_undoes_nothing(seed):
    """Calls for single keys may go on in it."""
    story = Story(seed, mibs=(20, 200, 800), stores=(3, *FEW))
    load = heavy_load(story.rng)
    before = story.run(load, 240)
    for _ in range(2):
        count = len(story.model.regions)
        story.run(replace(load, demand=story.rng.choice((0, 0.02, 0.1)) * before), story.rng.choice((30, 120, 270)))
        assert len(story.model.regions) >= 0.75 * count, story  # parts with little load merge at any time
        assert story.run(load, 3) >= 0.85 * before, story
        story.run(load, 30)


def a_moving_load_leaves_no_trail(seed):
    """As in a time series. Only the ranges of the last minutes have parts."""
    story, counts = Story(seed, mibs=(200, 800), stores=(3, *FEW)), []
    for at in range(10):
        story.run(hot_range(at, 10), 150)
        counts.append(len(story.model.regions))
    assert counts[-1] <= 1.5 * max(counts[:3]), f"{counts} regions: {story}"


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


def restarts_under_a_limited_load_copy_nothing(seed):
    """The stores have time left until one is away. Many regions have no replica on it, but their leaders make room."""
    story = Story(seed, mibs=(200,), regions=(9, 12, 18), stores=(5, 6, 9))
    model, load = story.model, Load(name := story.rng.choice(("gets", "gets", "mixed")), WORKS[name])
    load = replace(load, demand=story.rng.uniform(0.5, 0.9) * story.run(load, 60))
    story.run(load, 30)
    model.copied_mib = 0
    for store_id in story.rng.sample(sorted(model.stores), 3):
        story.take_away([store_id], load, story.rng.choice((21, 42)))
        story.run(load, 30)
    assert not model.copied_mib, story


def a_distant_absence_delays_nothing(seed):
    """The absent store has no replica of the hot region, but may share other regions with its stores."""
    rates = []
    for is_absent in False, True:
        story = Story(seed, mibs=(300,), regions=(12, 24), stores=(6, 9, 12))
        count, writes = len(story.model.regions), story.rng.choice((0, 0.2))
        usual = Load("mixed", WORKS["mixed"], demand=story.rng.choice((500, 5_000)))
        story.run(usual, 30)
        hot = story.rng.randrange(count)
        others = story.model.stores.keys() - story.stores_of(row_key(ROWS * hot // count + 1))
        absent, away_s = story.rng.choice(sorted(others)), story.rng.choice((3, 30, 120))
        if is_absent:
            story.model.kill(absent)
        story.run(usual, away_s)
        rates.append(story.run(hot_range(hot, count, writes), 120) / (len(story.model.stores) - is_absent))
    assert rates[1] >= 0.75 * rates[0], story


def a_burst_beside_an_absent_store_splits_nothing(seed):
    """A merge needs all replicas, so the split would stay."""
    story = Story(seed, mibs=(20, 200), speeds=(1, 1), stores=(3, *FEW))
    story.model.kill(story.rng.choice(sorted(story.stores_of(b""))))
    work = light_load(story.rng)
    story.run(story.rng.choice((PAUSE, work)), story.rng.choice((15, 60, 300)))
    for _ in range(3):
        story.run(heavy_load(story.rng), story.rng.choice((6, 12, 18)))
        story.run(work, 30)
    assert len(story.model.regions) == 1, story


def a_lasting_load_beside_an_absent_store_is_split(seed):
    """Nothing is copied, and the split is undone once the store is back."""
    story = Story(seed, speeds=(1, 1))
    model, load = story.model, Load(name := story.rng.choice(("gets", "mixed", "pages")), WORKS[name])
    (made,) = model.regions.values()
    model.kill(absent := story.rng.choice(made.region.peers).store_id)
    story.run(PAUSE, story.rng.choice((3, 30, 120)))
    alone = story.run(load, 3)
    assert story.run(load, 45) >= 1.4 * alone, story
    story.run(load, 120)
    assert not model.copied_mib, story
    story.run(work := light_load(story.rng), 30)
    model.revive(absent)
    story.run(work, 60)
    assert len(model.regions) == 1, story


def a_load_after_a_restart_spreads(seed):
    story = Story(seed, mibs=(200,), stores=(6, 9))
    story.take_away([story.rng.choice(sorted(story.stores_of(b"")))], PAUSE, 30)
    story.run(PAUSE, story.rng.choice((15, 60)))
    alone = story.run(load := Load("gets", WORKS["gets"]), 3)
    assert story.run(load, 90) >= 0.7 * len(story.model.stores) * alone, story


def relief_begins_within_8_s(seed):
    """Whatever came before."""
    story = Story(seed, mibs=(20, 200), speeds=(1, 1), stores=(3, *FEW))
    before = story.rng.choice((PAUSE, Load("inserts", WORKS["inserts"], 1), light_load(story.rng)))
    story.run(before, story.rng.uniform(1, 40))
    story.run(Load("gets", WORKS["gets"], story.rng.choice((32, 0))), 7.5)
    assert "split-region" in story.operators(), story


def a_new_leader_waits_five_minutes(seed):
    """Then it merges what has no load."""
    story = Story(seed, mibs=(20, 200), stores=(3, *FEW))
    story.run(heavy_load(story.rng), story.rng.choice((36, 150)))
    story.run(PAUSE, story.rng.choice((15, 120)))
    story.model.restart_pd()
    story.operators()
    story.run(PAUSE, KEPT_S - 10)
    assert "merge-region" not in story.operators(), story
    story.run(PAUSE, MERGED_S)
    assert len(story.model.regions) == 1, story


def a_new_leader_keeps_no_split_for_the_work_that_it_slows(seed):
    """That work keeps the stores busy, and the new leader has seen no other."""
    story = Story(seed, mibs=(20, 200, 800), speeds=(1, 1), stores=(3, 3, 4))
    before = story.run(work := light_load(story.rng), 6)
    story.run(heavy_load(story.rng), story.rng.choice((9, 45)))
    story.run(work, story.rng.choice((0, 12)))
    story.model.restart_pd()
    assert story.run(work, KEPT_S + MERGED_S) >= 0.95 * before, story


SHORT_PROMISES = (
    a_burst_on_a_busy_store_copies_nothing,
    reads_of_many_keys_undo_a_split,
    a_short_lull_undoes_nothing,
    a_moving_load_leaves_no_trail,
    restarts_under_a_limited_load_copy_nothing,
    a_distant_absence_delays_nothing,
    a_burst_beside_an_absent_store_splits_nothing,
    a_lasting_load_beside_an_absent_store_is_split,
    a_load_after_a_restart_spreads,
    relief_begins_within_8_s,
    a_new_leader_waits_five_minutes,
    a_new_leader_keeps_no_split_for_the_work_that_it_slows,
)
PROMISES = (
    comes_to_rest,
    a_burst_leaves_nothing,
    other_work_regains_its_rate,
    a_returning_load_is_relieved_again,
    pulses_spread_like_a_steady_load,
    a_rolling_restart_copies_nothing,
    *SHORT_PROMISES,
)
HOT_KEY_SEED, BUSY_FOLLOWERS_SEED = 240, 6


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, [HOT_KEY_SEED, *range(12)]))
def test_placement_comes_to_rest(seed):
    comes_to_rest(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(8)))
def test_it_comes_to_rest_on_a_few_stores(seed):
    comes_to_rest(seed, stores=FEW)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, [HOT_KEY_SEED, BUSY_FOLLOWERS_SEED, *range(6), *range(7, 12)]))
def test_it_also_comes_to_rest_if_clients_read_from_all_replicas(seed):
    comes_to_rest(seed, replica_read=True)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(8, range(24)))
def test_a_burst_copies_nothing_and_leaves_no_spread(seed):
    a_burst_leaves_nothing(seed)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(2, range(16)))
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
def test_a_recurring_load_does_no_lasting_harm_on_a_few_stores(seed):
    other_work_regains_its_rate(seed, FEW)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(8)))
@pytest.mark.parametrize("promise", SHORT_PROMISES)
def test_a_further_promise(promise, seed):
    promise(seed)


@pytest.mark.thorough
def test_a_peak_that_returns_after_its_parts_have_merged_is_mostly_served():
    assert scenarios.returning(scenarios.Setup(scenarios.layout(3, 2), "gets"))[1] >= 0.85


@pytest.mark.soak
def test_new_stories():
    end_s = time.monotonic() + float(os.environ.get("FLAREDB_SOAK_SECONDS", "60"))
    for seed in count(int(time.time()) * 1_000):
        PROMISES[seed // 2 % len(PROMISES)](seed)
        if time.monotonic() > end_s:
            break


@pytest.mark.nightly
def test_the_stories_find_balancers_with_an_estimate_of_their_own(monkeypatch):
    def burdens(view, record, source, target, weight):
        usages = Usages(view)
        alone = {at: cpu.share * usages.counted[at] for at, cpu in usages.cpus.items()}
        moved = view.loads.of(record.region.id).leading
        return alone.get(target, 0) > max(BUSY_SHARE, weight * (alone.get(source, 0) / UNEVEN - moved))

    monkeypatch.setattr(veto, "_burdens", burdens)
    with pytest.raises(AssertionError, match="balance-leader"):
        comes_to_rest(HOT_KEY_SEED)
