"""What PD says about late garbage collection and a late backup, and how an operator ends a barrier."""

import msgspec
import pytest

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.gc import FOREVER_S
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.server.pd.pages.metrics import hold_metrics
from flaredb.status.facts import ClusterFacts, RegionFacts, StoreFacts
from flaredb.status.verdict import Level, advice, judge
from flaredb.wire.pd_states import GcRecord, LogReport, ServiceClaim
from flaredb.wire.records import dump_record, load_record
from tests.pd.helpers import Driver

MINUTE_MS = 60_000


def driver_with(**settings):
    return Driver(PdConfig(schedule=ScheduleConfig(**settings)))


def now_ts(driver):
    stamp = driver.timestamps()
    return stamp.physical_ms << LOGICAL_BITS | stamp.logical


def holds_after(driver, minutes):
    driver.wall_ms += minutes * MINUTE_MS
    now_ts(driver)
    return tuple(driver.core.holds(driver.now_ms))


def facts_with(holds):
    return ClusterFacts((StoreFacts(1),), (RegionFacts(2, (1,), leader=1),), replicas_wanted=1, holds=holds)


def late_causes(holds):
    return [(labels["work"], labels["cause"]) for labels, count in hold_metrics(list(holds))[1][3] if count]


def test_a_barrier_makes_the_cluster_degraded_an_hour_after_its_versions_were_due():
    driver = Driver()
    driver.ask(m.SetGcBarrier(b"my job", now_ts(driver), FOREVER_S, "a client\x1b[2J"))
    verdict = judge(facts_with(holds_after(driver, 69)))
    assert (verdict.level, verdict.notes) == (Level.HEALTHY, ())
    facts = facts_with(holds_after(driver, 2))
    verdict = judge(facts)
    assert verdict.sentence.startswith("Degraded: garbage collection is 6")
    assert "a client\\x1b[2J needs old versions. To end that, run: flaredb ctl hold end 'my job'" in verdict.notes[0]
    assert advice(facts, verdict) == verdict.notes[0]
    assert late_causes(facts.holds) == [("gc", "barrier")]


def test_many_late_barriers_make_few_notes():
    driver = Driver()
    for number in range(9, 0, -1):
        driver.ask(m.SetGcBarrier(b"%d" % number, now_ts(driver), FOREVER_S))
    notes = judge(facts_with(holds_after(driver, 80))).notes
    assert [note[-1] for note in notes] == ["9", "8", "7", "."]


def test_nothing_is_late_in_an_idle_cluster_or_without_garbage_collection():
    assert not holds_after(Driver(), 10_000)
    driver = driver_with(gc_life_time_ms=0)
    driver.ask(m.SetGcBarrier(b"job", now_ts(driver), FOREVER_S))
    assert not late_causes(holds_after(driver, 10_000))


@pytest.mark.parametrize("is_go", [False, True])
def test_a_client_that_has_taken_over_is_late_by_the_life_of_its_versions(is_go):
    driver = Driver()
    ts = now_ts(driver)
    driver.ask(m.UpdateGcSafePoint(ts, "the job"))
    driver.ask(m.FinishGc(ts))
    driver.ask(m.GetGcState(is_poll=is_go))
    notes = judge(facts_with(holds_after(driver, 6 * 60))).notes
    assert [note.partition(": ")[2] for note in notes] == [
        "the job has taken it over from PD. To end that, run: flaredb ctl hold end gc_worker"
    ] * (not is_go)
    driver.ask(m.EndGcBarrier(b"gc_worker"))
    assert not holds_after(driver, 0)


def test_failing_rounds_are_late_from_the_first_failure_on():
    driver = Driver()
    for minutes, late in ((59, []), (2, [("gc", "error")])):
        driver.ask(m.FailGc("region 4 has no leader"))
        assert late_causes(holds := holds_after(driver, minutes)) == late
    assert judge(facts_with(holds)).notes == ("Garbage collection is 61 min behind: region 4 has no leader.",)
    driver.ask(m.FinishGc(1))
    assert not holds_after(driver, 0)


def test_a_late_log_has_its_cause():
    driver = driver_with(backup_place="/backups", backup_window_ms=60 * MINUTE_MS)
    driver.ask(m.ReportLog(LogReport(error="the place is down")))
    assert "backup has not begun: the place is down" in judge(facts_with(holds_after(driver, 0))).notes[0]
    ts = now_ts(driver)
    driver.ask(m.ReportLog(LogReport("log", "", ts, ts, True)))
    assert not holds_after(driver, 0)
    assert late_causes(holds_after(driver, 2)) == [("backup", "backlog")]
    driver.ask(m.SetGcBarrier(b"its", ts, FOREVER_S, "a transaction in job.py"))
    driver.ask(m.ReportLog(LogReport(error="it holds a lock", lock_ts=ts + 1)))
    verdict = judge(facts_with(holds_after(driver, 0)))
    assert verdict.sentence.startswith("Degraded: the continuous backup is ")
    assert verdict.notes[0].endswith(f"a transaction in job.py. To end that, run: flaredb ctl hold end txn-{ts + 1}")
    driver.ask(m.ReportLog(LogReport(error="the place is down")))
    assert late_causes(holds_after(driver, 0)) == [("backup", "error")]


def test_an_ended_barrier_cannot_come_back_even_while_another_holds_the_safe_point():
    driver = Driver()
    ts = now_ts(driver)
    for name in (b"ended", b"other"):
        driver.ask(m.SetGcBarrier(name, ts, FOREVER_S))
    driver.ask(m.EndGcBarrier(b"ended"))
    driver = driver.restart(power_cut=True)
    driver.ask(m.DeleteGcBarrier(b"ended"))
    assert "an operator has ended" in driver.ask(m.SetGcBarrier(b"ended", ts, 60)).message
    assert driver.ask(m.UpdateServiceSafePoint(b"ended", 60, ts)).ts > ts + 1
    assert [barrier.name for barrier in driver.ask(m.GetGcState()).barriers] == [b"other"]


@pytest.mark.parametrize("end", [m.EndGcBarrier, m.DeleteGcBarrier])
def test_the_name_of_a_barrier_in_the_future_can_be_used_again(end):
    driver = Driver()
    driver.ask(m.SetGcBarrier(b"job", 2**64 - 1, 60))
    driver.ask(end(b"job"))
    holds_after(driver, 1)
    assert isinstance(driver.ask(m.SetGcBarrier(b"job", now_ts(driver), 60)), m.GcBarrier)


def test_the_record_of_0_4_is_read():
    class OldRecord(msgspec.Struct, array_like=True):
        safe_point: int
        services: dict[bytes, ServiceClaim]
        txn_safe_point: int
        client_until_ms: int

    old = OldRecord(1, {b"a": ServiceClaim(5, 0)}, 2, 3)
    assert load_record(dump_record(old), GcRecord) == GcRecord(1, old.services, 2, 3)
