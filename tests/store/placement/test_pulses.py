"""A store reports pulses that fill most of the time as a steady load, and any other load as it is."""

from random import Random

import pytest

from flaredb.model.commands import Get, Request
from flaredb.model.cpu_load import PERIOD_MS, WINDOW_MS, CpuLoad
from flaredb.store.placement.load import LoadWindow

PERIOD_S = PERIOD_MS / 1000
REQUEST = Request(None, Get(0, b"k"), 1, 1, 11, 1)


def reports(load_at, seconds):
    """The end of each period, and the report at that time."""
    window, found = LoadWindow({}, {}), []
    for period in range(int(seconds / PERIOD_S)):
        load = sum(load_at((period + tenth / 10) * PERIOD_S) for tenth in range(10)) / 10
        window.sampler.offer([REQUEST] * round(20 * load), 0)
        window.end_period(CpuLoad(load, 4 - load, load, 1))
        found.append(((period + 1) * PERIOD_S, window.report()))
    return found


def pulses(on_s, off_s, high=1.0, low=0.0, start_s=0.0, end_s=1e9):
    return lambda at_s: high if start_s <= at_s < end_s and (at_s - start_s) % (on_s + off_s) < on_s else low


@pytest.mark.parametrize("seed", range(12))
def test_pulses_that_fill_most_of_the_time_are_reported_at_their_height(seed):
    rng = Random(seed)
    on_s, high = rng.choice((3, 3, 4, 7, 12, 20)), rng.choice((1.0, 1.0, 0.5))
    load_at = pulses(on_s, on_s * rng.uniform(0.3, 0.8), high, rng.choice((0.0, 0.1)), rng.uniform(0, 9))
    late = [cpu.load for at_s, cpu in reports(load_at, 150) if at_s > 70]
    assert sum(0.8 * high <= load <= high for load in late) >= 0.9 * len(late)


@pytest.mark.parametrize(
    ("on_s", "off_s", "low"), [(3, 6, 0.0), (3, 20, 0.5), (9, 15, 0.0), (20, 30, 0.0), (12, 999, 0.0)]
)
def test_the_pauses_of_other_bursts_are_not_left_out(on_s, off_s, low):
    assert not any(cpu.paused_ms for _, cpu in reports(pulses(on_s, off_s, low=low, start_s=4), 120))


def test_a_report_says_how_far_back_it_reaches_and_the_end_of_the_pulses_is_reported():
    found = reports(pulses(9, 4.5, end_s=63), 75)
    for at_s, cpu in found:
        assert not cpu.is_saturated or at_s - (WINDOW_MS + cpu.paused_ms) / 1000 <= 63 - WINDOW_MS / 1000
    assert all(cpu.is_saturated for at_s, cpu in found if 18 <= at_s <= 66)
    assert found[-1][1].load == 0


def test_the_noise_of_a_steady_load_is_no_pause():
    rng = Random(1)
    assert not any(cpu.paused_ms for _, cpu in reports(lambda _: rng.gauss(0.7, 0.12), 120))
