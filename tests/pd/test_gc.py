"""Safe points never go back, and barriers hold them back for as long as they said."""

import pytest

from flaredb.model.cluster import StoreStats
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.gc import BARRIERS_MAX, FOREVER_S
from flaredb.pd.cluster.messages import (
    AdvancedSafePoint,
    AdvanceGcSafePoint,
    AdvanceTxnSafePoint,
    BeginGc,
    DeleteGcBarrier,
    FinishGc,
    GcBarrier,
    GcState,
    GetGcSafePoint,
    GetGcState,
    PdError,
    ReportStore,
    SetGcBarrier,
    TakeTimestamps,
    UpdateGcSafePoint,
)
from flaredb.pd.cluster.messages import UpdateServiceSafePoint as Claim
from flaredb.pd.cluster.settings import ScheduleConfig
from tests.pd.helpers import WALL_MS, Driver, cluster_of


@pytest.fixture
def driver() -> Driver:
    return Driver()


def test_the_gc_safe_point_follows_the_txn_safe_point(driver: Driver) -> None:
    assert isinstance(driver.ask(AdvanceGcSafePoint(10)), PdError)
    assert driver.ask(AdvanceTxnSafePoint(30)) == AdvancedSafePoint(0, 30)
    assert driver.ask(AdvanceGcSafePoint(20)) == AdvancedSafePoint(0, 20)
    for back in (AdvanceTxnSafePoint(29), AdvanceGcSafePoint(19), AdvanceGcSafePoint(31)):
        assert isinstance(driver.ask(back), PdError)
    driver.ask(FinishGc(20))
    assert driver.restart(power_cut=True).ask(GetGcState()) == GcState(30, 20, ())


@pytest.mark.parametrize("call", [AdvanceGcSafePoint, UpdateGcSafePoint])
def test_stores_learn_a_clients_safe_point_only_after_a_round(driver: Driver, call: type) -> None:
    driver.ask(AdvanceTxnSafePoint(30))
    driver.ask(call(10))
    assert (driver.ask(GetGcSafePoint()), driver.ask(BeginGc()).new) == (0, 10)
    driver.ask(call(20))
    driver.ask(FinishGc(10))
    assert (driver.ask(GetGcSafePoint()), driver.ask(BeginGc()).new) == (10, 20)
    driver.ask(FinishGc(20))
    driver.ask(FinishGc(10))
    assert (driver.ask(GetGcSafePoint()), driver.ask(BeginGc())) == (20, None)
    driver.ask(call(30))
    assert driver.restart(power_cut=True).ask(GetGcSafePoint()) == 20


def test_a_barrier_stops_the_txn_safe_point(driver: Driver) -> None:
    driver.ask(SetGcBarrier(b"backup", 10, 60))
    driver.ask(SetGcBarrier(b"export", 20, 600))
    advanced = driver.ask(AdvanceTxnSafePoint(30))
    assert (advanced.new, advanced.blocked_by) == (10, b"backup")
    assert "backup" in advanced.description
    driver = driver.restart(power_cut=True)
    driver.wall_ms += 60_000
    assert driver.ask(AdvanceTxnSafePoint(30)).new == 20, "the first barrier has expired"
    assert driver.ask(GetGcState()).barriers == (GcBarrier(b"export", 20, 540),)
    assert driver.ask(DeleteGcBarrier(b"export")) == GcBarrier(b"export", 20, 540)
    assert driver.ask(DeleteGcBarrier(b"export")) is None
    assert driver.ask(AdvanceTxnSafePoint(30)) == AdvancedSafePoint(20, 30)


def test_a_barrier_below_the_safe_point_is_refused_as_too_late(driver: Driver) -> None:
    driver.ask(AdvanceTxnSafePoint(30))
    for late in (SetGcBarrier(b"backup", 29, 60), SetGcBarrier(b"", 40, 60), SetGcBarrier(b"gc_worker", 40, 60)):
        assert isinstance(driver.ask(late), PdError)
    assert isinstance(driver.ask(SetGcBarrier(b"backup", 40, 0)), PdError)
    assert driver.ask(SetGcBarrier(b"backup", 30, FOREVER_S)) == GcBarrier(b"backup", 30, FOREVER_S)


@pytest.mark.thorough
def test_barriers_are_limited_in_number(driver: Driver) -> None:
    for number in range(BARRIERS_MAX):
        driver.ask(SetGcBarrier(b"%d" % number, 1, 60))
    assert isinstance(driver.ask(SetGcBarrier(b"one more", 1, 60)), PdError)
    driver.wall_ms += 60_000
    assert driver.ask(SetGcBarrier(b"one more", 1, 60)) == GcBarrier(b"one more", 1, 60)


def test_a_safe_point_in_the_future_would_stop_all_reads(driver: Driver) -> None:
    for call in (AdvanceTxnSafePoint, UpdateGcSafePoint):
        assert isinstance(driver.ask(call((WALL_MS + 60_000) << 18)), PdError)
        assert not isinstance(driver.ask(call((WALL_MS - 60_000) << 18)), PdError)


@pytest.mark.parametrize("call", [AdvanceTxnSafePoint, UpdateGcSafePoint, lambda ts: Claim(b"gc_worker", 60, ts)])
def test_a_safe_point_cannot_make_timestamps_leap(driver: Driver, call) -> None:
    now = driver.ask(TakeTimestamps(1))
    assert "in the future" in str(driver.ask(call(now.physical_ms + 1 << 18)))
    assert driver.ask(TakeTimestamps(1)).physical_ms == now.physical_ms
    assert not isinstance(driver.ask(call(now.physical_ms << 18 | now.logical)), PdError)


def test_clients_that_know_one_safe_point_raise_both(driver: Driver) -> None:
    assert driver.ask(GetGcSafePoint()) == 0
    assert driver.ask(UpdateGcSafePoint(50)) == 50
    assert driver.ask(UpdateGcSafePoint(40)) == 50
    driver.ask(SetGcBarrier(b"backup", 60, 600))
    assert driver.ask(UpdateGcSafePoint(70)) == 60
    assert driver.restart(power_cut=True).ask(GetGcState()).txn_safe_point == 60


def test_the_older_protocol_sets_barriers_as_service_safe_points(driver: Driver) -> None:
    worker = GcBarrier(b"gc_worker", 0, FOREVER_S)
    assert driver.ask(Claim(b"backup", 60, 10)) == worker
    assert driver.ask(Claim(b"gc_worker", 1, 30)) == GcBarrier(b"backup", 10, 60)
    assert driver.ask(Claim(b"cdc", 60, 5)) == GcBarrier(b"gc_worker", 10, FOREVER_S), "too late"
    assert driver.ask(GetGcState()).barriers == (GcBarrier(b"backup", 10, 60),)
    driver.ask(Claim(b"backup", 0, 0))
    assert driver.ask(Claim(b"gc_worker", 1, 30)) == GcBarrier(b"gc_worker", 30, FOREVER_S)
    for claim in (Claim(b"", 60, 1), Claim(b"gc_worker", 0, 1)):
        assert isinstance(driver.ask(claim), PdError)


def test_a_round_is_due_once_versions_have_lived_long_enough(driver: Driver) -> None:
    minute_ms = 60_000
    assert driver.ask(BeginGc()) is None, "there was no transaction yet"
    driver.ask(TakeTimestamps(1))
    begun = driver.ask(BeginGc())
    assert begun.new == (WALL_MS - 10 * minute_ms) << 18
    assert driver.ask(BeginGc()) == AdvancedSafePoint(begun.new, begun.new), "the round was not finished"
    driver.ask(FinishGc(begun.new))
    driver.wall_ms += 9 * minute_ms
    assert driver.ask(BeginGc()) is None
    driver.wall_ms += minute_ms
    driver.ask(FinishGc(driver.ask(BeginGc()).new))
    driver.wall_ms += 10 * minute_ms
    assert driver.ask(BeginGc()) is None, "nothing has been written since"
    driver.ask(TakeTimestamps(1))
    driver.ask(SetGcBarrier(b"export", begun.new + (15 * minute_ms << 18), 600))
    assert driver.ask(BeginGc()).blocked_by == b"export"


def test_rounds_can_be_closer_together_and_still_keep_versions_for_their_life(driver: Driver) -> None:
    driver.ask(TakeTimestamps(1))
    driver.ask(FinishGc(driver.ask(BeginGc()).new))
    driver.wall_ms += 60_000
    assert driver.ask(BeginGc(interval_ms=60_001)) is None
    assert driver.ask(BeginGc(interval_ms=60_000)).new == (driver.wall_ms - 10 * 60_000) << 18


def test_garbage_collection_can_be_switched_off() -> None:
    driver = Driver(PdConfig(schedule=ScheduleConfig(gc_life_time_ms=0)))
    driver.ask(TakeTimestamps(1))
    assert driver.ask(BeginGc()) is None


def test_a_rebuilt_pd_takes_the_highest_safe_point_of_its_stores_unless_it_lies_in_the_future() -> None:
    driver = cluster_of(3)
    for store_id, safe_point in enumerate((30, 20, (WALL_MS + 60_000) << 18), 1):
        driver.ask(ReportStore(StoreStats(store_id, safe_point=safe_point)))
    assert isinstance(driver.ask(SetGcBarrier(b"watch", 29, 60)), PdError)
    assert driver.restart(power_cut=True).ask(GetGcState()) == GcState(30, 30, ())
