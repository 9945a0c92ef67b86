"""Timestamps only grow, over restarts, power cuts and clocks that jump, and their time passes like true time."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flaredb.model.timestamps import first_timestamp
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Answer, PdError, RaiseTimestamps, Sync, SyncDone, TakeTimestamps, Timestamps
from flaredb.pd.cluster.state import EXPIRING_KEY, TSO_BOUND_KEY, PdState
from flaredb.pd.cluster.tso import TIMESTAMPS_PER_MS
from tests.pd.helpers import WALL_MS, Driver

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def test_a_batch_is_answered_by_its_last_timestamp() -> None:
    driver = Driver()
    assert driver.ask(TakeTimestamps(10)) == Timestamps(WALL_MS, 9, 10, spare=127)
    assert driver.ask(TakeTimestamps(1)) == Timestamps(WALL_MS, 10 + 127, 1, spare=127)
    driver.wall_ms += 1
    assert driver.ask(TakeTimestamps(1)) == Timestamps(WALL_MS + 1, 0, 1, spare=127)


def test_a_full_millisecond_is_followed_by_the_next_one() -> None:
    driver = Driver()
    driver.ask(TakeTimestamps(TIMESTAMPS_PER_MS - 1))
    assert driver.ask(TakeTimestamps(2)) == Timestamps(WALL_MS + 1, 1, 2, spare=127)


def test_the_counter_tells_the_microsecond_of_the_call() -> None:
    driver, asked_us = Driver(), WALL_MS * 1_000 + 700
    stamp = driver.ask(TakeTimestamps(1, asked_us))
    assert stamp.physical_ms << 18 | stamp.logical == first_timestamp(asked_us)
    assert driver.ask(TakeTimestamps(1, asked_us - 1)).logical == stamp.logical + stamp.spare + 1
    driver.pass_time(1)
    assert driver.ask(TakeTimestamps(1, asked_us)).logical == 0


@pytest.mark.parametrize("down_ms", [0, 200, 499, 500, 10_000])
def test_a_new_leader_waits_for_the_bound_instead_of_leaping_to_it(down_ms: int) -> None:
    driver = Driver()
    driver.timestamps()
    driver = driver.restart()
    driver.pass_time(down_ms)
    assert driver.timestamps() == Timestamps(driver.wall_ms, 0, 1, spare=127)
    assert driver.wall_ms == WALL_MS + max(down_ms, 500)


@pytest.mark.parametrize("ahead_ms", [0, HOUR_MS])
def test_the_bound_of_a_leader_before_0_4_is_waited_for(ahead_ms: int) -> None:
    """It has left the other row as it was."""
    driver = Driver()
    driver.timestamps()
    driver.pass_time(10_000)
    state, bound_ms = PdState(driver.engine), driver.wall_ms + ahead_ms + 3_000
    state.put(TSO_BOUND_KEY, bound_ms)
    state.write_staged()
    driver = driver.restart()
    assert driver.timestamps().physical_ms == bound_ms
    assert driver.now_ms - 10_000 == pytest.approx(3_000, abs=5)


def set_back(by_ms: int) -> Driver:
    """PD has issued a timestamp at WALL_MS, and then its clock was set back."""
    driver = Driver()
    driver.timestamps()
    driver.wall_ms -= by_ms
    assert driver.timestamps().physical_ms == WALL_MS
    return driver


@pytest.mark.parametrize("restarts", [False, True])
def test_time_passes_as_before_after_the_clock_was_set_back(restarts: bool) -> None:
    driver = set_back(DAY_MS)
    for pause_ms in (1_000, 5_000, 6 * HOUR_MS, 1_000):
        before_ms = driver.timestamps().physical_ms
        driver = driver.restart(power_cut=True) if restarts else driver
        driver.pass_time(pause_ms)
        stamp = driver.timestamps()
        assert pause_ms * 0.999 - 1 <= stamp.physical_ms - before_ms <= pause_ms
        assert stamp.offset.physical_ms(driver.wall_ms) == stamp.physical_ms
        assert stamp.offset.unix_ms(stamp.physical_ms) == pytest.approx(driver.wall_ms, abs=1)


def test_time_in_which_nobody_asked_counts_when_the_clock_is_set_back() -> None:
    driver = Driver()
    driver.timestamps()
    driver.pass_time(40_000)
    driver.settle()
    driver.wall_ms -= 30_000
    assert driver.timestamps().physical_ms == WALL_MS + 40_000


@pytest.mark.parametrize("restarts", [False, True])
def test_a_clock_that_was_ahead_while_nobody_asked_leaves_no_offset(restarts: bool) -> None:
    driver = Driver()
    driver.timestamps()
    for jump_ms in (DAY_MS, -DAY_MS):
        driver = driver.restart() if restarts else driver
        driver.wall_ms += jump_ms
        driver.settle()
        driver.pass_time(1_000)
    assert driver.timestamps() == Timestamps(WALL_MS + 2_000, 0, 1, spare=127)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("error_ms", [0, -20_000])
def test_nothing_expires_early_when_a_clock_that_was_behind_is_corrected(restarts: bool, error_ms: int) -> None:
    driver = set_back(DAY_MS)
    driver = driver.restart() if restarts else driver
    driver.pass_time(1_000)
    driver.wall_ms += DAY_MS + error_ms
    assert WALL_MS <= driver.timestamps().physical_ms <= WALL_MS + 1_000


@pytest.mark.parametrize("jumps_ms", [[HOUR_MS, HOUR_MS], [2 * HOUR_MS - 120_000], [-DAY_MS, DAY_MS]])
def test_nothing_expires_early_when_a_clock_is_corrected_in_part(jumps_ms: list[int]) -> None:
    driver = set_back(2 * HOUR_MS)
    for jump_ms in jumps_ms:
        driver.wall_ms += jump_ms
        stamp = driver.timestamps()
        assert stamp.physical_ms == stamp.offset.physical_ms(driver.wall_ms) == WALL_MS


def test_a_timestamp_from_before_an_offset_tells_its_own_time() -> None:
    driver = Driver()
    driver.ask(RaiseTimestamps((WALL_MS + HOUR_MS) << 18))
    assert driver.timestamps().offset.unix_ms(WALL_MS - 1) == WALL_MS - 1


@pytest.mark.parametrize(("by_ms", "gone_after_ms"), [(800, 1_600), (HOUR_MS, 1_000 * HOUR_MS)])
def test_an_offset_shrinks_until_it_is_gone(by_ms: int, gone_after_ms: int) -> None:
    driver = set_back(by_ms)
    driver.pass_time(gone_after_ms // 2)
    assert driver.timestamps().physical_ms == driver.wall_ms + by_ms // 2
    driver.pass_time(gone_after_ms // 2)
    assert driver.timestamps() == Timestamps(driver.wall_ms, 0, 1, spare=127)


@pytest.mark.parametrize("has_expiring", [False, True])
def test_a_backup_with_a_large_offset_fits_a_cluster_in_which_nothing_expires(has_expiring: bool) -> None:
    driver, timestamp = Driver(), (WALL_MS + 7 * DAY_MS) << 18
    state = PdState(driver.engine)
    state.put(EXPIRING_KEY, has_expiring)
    state.write_staged()
    assert isinstance(driver.ask(RaiseTimestamps(timestamp)), PdError)
    assert isinstance(driver.ask(RaiseTimestamps(timestamp, 7 * DAY_MS)), PdError) == has_expiring
    assert (driver.timestamps().physical_ms << 18 > timestamp) != has_expiring


@pytest.mark.parametrize("is_directory", [False, True])
def test_the_bound_is_renewed_twice_in_an_interval_and_no_call_waits(is_directory: bool) -> None:
    driver = Driver(PdConfig(tso_save_interval_ms=100, is_started_by_clients=is_directory))
    driver.ask(TakeTimestamps(1))
    syncs = 0
    for _ in range(1_000):
        driver.wall_ms += 1
        answer, *others = driver.step(TakeTimestamps(1))
        assert isinstance(answer, Answer)
        for sync in others:
            syncs += 1
            driver.step(SyncDone(sync.sequence))
    assert syncs == 20


def test_an_idle_directory_writes_nothing() -> None:
    driver = Driver(PdConfig(is_started_by_clients=True))
    driver.timestamps()
    for _ in range(20):
        driver.pass_time(100)
        assert driver.step() == []
        assert driver.core.tso.due_ms is None


@pytest.mark.parametrize("call", [TakeTimestamps(1), RaiseTimestamps(WALL_MS + 600 << 18)])
def test_a_bound_counts_only_once_it_is_durable(call: TakeTimestamps | RaiseTimestamps) -> None:
    driver = Driver()
    driver.timestamps()
    driver.pass_time(250)
    [sync] = driver.step()
    driver.pass_time(250)
    assert driver.step(call) == []
    assert isinstance(driver.step(SyncDone(sync.sequence))[0], Answer)


@pytest.mark.thorough
@settings(max_examples=100, deadline=None)
@given(st.lists(st.tuples(st.sampled_from([0, 100, 300, 700, -3_000]), st.booleans(), st.booleans()), max_size=30))
def test_no_timestamp_leaves_above_the_bound_on_disk(steps: list[tuple[int, bool, bool]]) -> None:
    driver, durable_ms = Driver(), 0
    syncs: list[tuple[SyncDone, int]] = []
    for passed_ms, asks, is_synced in steps:
        driver.now_ms += abs(passed_ms)
        driver.wall_ms += passed_ms
        inputs = [TakeTimestamps(1)] * asks
        if is_synced and syncs:
            done, durable_ms = syncs.pop(0)
            inputs.append(done)
        for effect in driver.step(*inputs):
            if isinstance(effect, Sync):
                syncs.append((SyncDone(effect.sequence), PdState(driver.engine).read(TSO_BOUND_KEY, int)))
            else:
                assert effect.result.physical_ms < durable_ms


def test_counts_that_fit_no_millisecond_are_refused() -> None:
    driver = Driver()
    for count in (0, TIMESTAMPS_PER_MS + 1):
        assert isinstance(driver.ask(TakeTimestamps(count)), PdError)


EVENTS = st.one_of(
    st.tuples(st.just("take"), st.sampled_from([1, 2, 1_000, TIMESTAMPS_PER_MS // 2, TIMESTAMPS_PER_MS])),
    st.tuples(st.just("clock"), st.integers(-5_000, 5_000)),
    st.tuples(st.just("restart"), st.just(0)),
    st.tuples(st.just("power cut"), st.just(0)),
)


@pytest.mark.thorough
@settings(max_examples=200, deadline=None)
@given(st.lists(EVENTS, max_size=40))
def test_every_timestamp_is_above_all_before(events: list[tuple[str, int]]) -> None:
    driver = Driver(PdConfig(tso_save_interval_ms=50))
    newest = -1
    for event, number in events:
        if event == "clock":
            driver.wall_ms += number
        elif event != "take":
            driver = driver.restart(PdConfig(tso_save_interval_ms=50), power_cut=event == "power cut")
        else:
            stamps = driver.timestamps(number)
            first = (stamps.physical_ms << 18) + stamps.logical - number + 1
            assert stamps.count == number
            assert stamps.logical - number + 1 >= 0
            assert stamps.logical < TIMESTAMPS_PER_MS
            assert first > newest
            newest = (stamps.physical_ms << 18) + stamps.logical
