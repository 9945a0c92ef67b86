"""When PD makes backups, in virtual time."""

from datetime import UTC, datetime

import pytest

from flaredb.model.restores import UNFINISHED, Ancestor, HalfRestored, Restore
from flaredb.model.version_gaps import VersionGap
from flaredb.pd.cluster.backups import BASE_RETRY_MS, RETRY_MS
from flaredb.pd.cluster.messages import (
    ConfirmPlace,
    EndBackup,
    GetVersionGaps,
    NoteRestore,
    PdError,
    RaiseTimestamps,
    ReportHistory,
    ReportLog,
    SetTimeline,
    SetVersionGaps,
    TakeTimestamps,
)
from flaredb.pd.cluster.restores import GAPS_MAX
from flaredb.pd.cluster.schedule_messages import SetScheduleConfig
from flaredb.pd.cluster.state import RESTORES_KEY
from flaredb.wire.pd_states import CLAIMS_MAX, HistoryReport, LogReport
from tests.pd.helpers import Driver, cluster_of

PLACE = "s3://backups/cluster"
HOUR_MS = 3_600_000


def at_ms(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() * 1000)


def next_at(driver: Driver) -> str:
    """To the minute; "now" if a backup is due."""
    next_ms = driver.core.backups.next_ms(driver.wall_ms)
    assert next_ms is not None
    if next_ms <= driver.wall_ms:
        return "now"
    return datetime.fromtimestamp(next_ms / 1000, UTC).strftime("%a %d %H:%M")


def scheduled(now: str, **settings: str) -> Driver:
    """A cluster that has made its first backup at ``now``."""
    driver = cluster_of(1)
    driver.wall_ms = at_ms(now)
    assert driver.core.backups.next_ms(driver.wall_ms) is None
    changes = {"backup-place": PLACE, **{f"backup-{name}": value for name, value in settings.items()}}
    driver.ask(SetScheduleConfig(tuple(changes.items())))
    assert next_at(driver) == "now", "the first one shows whether the place is good"
    driver.ask(EndBackup(PLACE, ""))
    return driver


@pytest.mark.parametrize(
    ("settings", "then"),
    [
        ({}, "Thu 24 03:00"),
        ({"time": "18:30"}, "Wed 23 18:30"),
        ({"time": "18:00"}, "Thu 24 18:00"),
        ({"interval": "6h"}, "Wed 23 21:00"),
        ({"interval": "7d"}, "Sun 27 03:00"),
        ({"interval": "1h30m", "time": "00:00"}, "Wed 23 19:30"),
    ],
)
def test_backups_begin_at_set_times(settings: dict[str, str], then: str) -> None:
    assert next_at(scheduled("2026-12-23T18:00", **settings)) == then


def test_a_new_log_gets_one_base_at_once():
    driver = scheduled("2026-12-23T18:00", window="7d")
    driver.ask(ReportLog(LogReport("one", "", 5, 5)))
    assert next_at(driver) == "now"
    driver.ask(EndBackup(PLACE, "no space left", "one"))
    assert driver.core.backups.next_ms(driver.wall_ms) <= driver.wall_ms + BASE_RETRY_MS + 1_000
    driver.ask(EndBackup(PLACE, "", "one"))
    assert next_at(driver) == "Thu 24 03:00"
    driver.ask(ReportLog(LogReport("one", "one", 9, 8, has_base=True)))
    driver.ask(ReportLog(LogReport("two", "one", 20, 20)))
    assert next_at(driver) == "now"
    assert driver.core.backups.log.saved_ts == 8, "a log without a base saves nothing"


def test_a_backup_that_has_not_become_a_base_is_repeated():
    driver = scheduled("2026-12-23T18:00", window="7d")
    driver.ask(ReportLog(LogReport("one", "", 5, 5)))
    driver.ask(EndBackup(PLACE, "", "one"))
    driver.wall_ms += 3 * BASE_RETRY_MS
    assert next_at(driver) == "Thu 24 03:00", "the log may only be behind"
    ts = driver.wall_ms << 18
    driver.ask(ReportLog(LogReport("one", "one", ts, ts)))
    assert next_at(driver) == "now"


def test_a_late_follower_does_not_take_the_log_back():
    driver = scheduled("2026-12-23T18:00", window="7d")
    driver.ask(ReportLog(LogReport("one", "", 9, 8, has_base=True)))
    assert driver.ask(ReportLog(LogReport("one", "one", 6, 5, has_base=True))).saved_ts == 8
    driver.ask(ReportLog(LogReport("two", "one", 20, 20)))
    driver = driver.restart()
    record = driver.ask(ReportLog(LogReport("one", "one", 30, 30, has_base=True)))
    assert (record.log, record.saved_ts, record.earlier_ts) == ("two", 0, 8)
    assert driver.core.backups.running_log == ""


def test_missed_backups_are_made_up_for_once() -> None:
    driver = scheduled("2026-12-23T18:00")
    driver.wall_ms = at_ms("2026-12-27T08:00")
    driver = driver.restart()
    driver.wall_ms = at_ms("2026-12-27T08:00")
    assert next_at(driver) == "now", "another leader knows it too"
    driver.ask(EndBackup(PLACE, ""))
    assert next_at(driver) == "Mon 28 03:00"


def test_a_failed_backup_is_tried_again_soon() -> None:
    driver = scheduled("2026-12-23T18:00")
    driver.wall_ms = at_ms("2026-12-24T03:00")
    driver.ask(EndBackup(PLACE, "no route to host"))
    assert driver.core.backups.newest.error == "no route to host"
    assert next_at(driver) == "Thu 24 03:10"
    driver.wall_ms += RETRY_MS
    driver.ask(EndBackup(PLACE, ""))
    assert (driver.core.backups.newest.error, next_at(driver)) == ("", "Fri 25 03:00")


def test_a_backup_that_a_restore_has_stopped_is_made_at_its_end():
    driver = scheduled("2026-12-24T10:00Z")
    driver.ask(NoteRestore(Restore("", ""), False))
    driver.ask(EndBackup(PLACE, "the restore is unfinished"))
    driver.ask(NoteRestore(Restore("", ""), False))
    assert next_at(driver) != "now"
    driver.ask(NoteRestore(Restore("", ""), True))
    assert next_at(driver) == "now"


def test_a_range_is_half_restored_until_a_restore_that_covers_it_has_ended():
    driver, part, everything = scheduled("2026-12-24T10:00Z"), Restore("61", "62"), Restore("", "")
    driver.ask(NoteRestore(part, False))
    (half,) = driver.core.half_restored
    driver.ask(TakeTimestamps(1))
    for again in (part, everything):
        driver.ask(NoteRestore(again, False))
        driver = driver.restart()
        assert driver.core.half_restored == [HalfRestored(part, half.since, UNFINISHED)]
    driver.ask(NoteRestore(everything, True))
    (ended,) = driver.restart().core.half_restored
    assert half.since == ended.since < ended.until < UNFINISHED


def test_halves_follow_what_a_leader_of_the_last_release_has_noted():
    driver, later = scheduled("2026-12-24T10:00Z"), Restore("63", "64")
    driver.ask(NoteRestore(Restore("61", "62"), False))
    driver.core.backups._state.put(RESTORES_KEY, [later])
    driver.ask(TakeTimestamps(1))
    assert driver.restart().core.half_restored == [HalfRestored(later, 0, UNFINISHED)]


def test_another_place_gets_a_backup_at_once() -> None:
    driver = scheduled("2026-12-23T18:00")
    driver.ask(EndBackup(PLACE, "no such bucket"))
    driver.ask(SetScheduleConfig((("backup-place", "/mnt/backups"),)))
    assert (driver.core.backups.newest.error, next_at(driver)) == ("", "now")


def test_a_place_that_was_used_must_exist_also_after_a_failure_and_a_restart():
    driver = scheduled("2026-12-23T18:00")
    driver.ask(EndBackup(PLACE, "they are gone"))
    driver = driver.restart()
    assert driver.core.backups.has_used_place
    driver.ask(ConfirmPlace(PLACE, is_empty=False))
    assert next_at(driver) == "now"
    driver.ask(SetScheduleConfig((("backup-place", "/mnt/backups"),)))
    assert not driver.core.backups.has_used_place


@pytest.mark.parametrize("call", [SetTimeline("copy"), ConfirmPlace(PLACE, is_empty=True)])
def test_a_copy_or_an_emptied_place_counts_on_no_backup(call):
    driver = scheduled("2026-12-23T18:00", window="7d")
    driver.ask(ReportLog(LogReport("one", "", 9, 8, has_base=True)))
    driver.ask(SetTimeline("original"))
    assert driver.core.backups.log.saved_ts == 8, "a directory of 0.4 goes on with its log"
    driver.ask(call)
    assert driver.core.backups.log.saved_ts == 0
    driver = driver.restart()
    assert (driver.core.backups.log.saved_ts, next_at(driver)) == (0, "now")


def test_a_fork_begins_one_branch_and_is_shown_until_it_is_acknowledged():
    driver = scheduled("2026-12-23T18:00", window="7d")
    driver.ask(ReportLog(LogReport("one", "", 9, 8, has_base=True)))
    driver.ask(ReportHistory(HistoryReport(0, PLACE, 0)))
    forked = driver.core.backups.writer(7, 0)
    assert (bool(forked.branch), forked.log, next_at(driver)) == (True, "", "now")
    driver = driver.restart()
    assert driver.core.backups.forked_place == PLACE
    driver.ask(ConfirmPlace(PLACE, is_empty=False))
    driver.ask(ReportHistory(HistoryReport(0, PLACE, 0)))  # another process has found the same
    assert (driver.core.backups.writer(7, 0).branch, driver.core.backups.forked_place) == (forked.branch, "")


def test_a_branch_has_the_time_of_the_fork_although_no_timestamp_was_issued():
    driver = scheduled("2026-12-23T18:00")
    driver.ask(ReportHistory(HistoryReport(0, PLACE, 0)))
    assert driver.core.backups.writer(7, 0).branch >> 18 == driver.core.time.time_ms


def test_ancestors_and_the_time_of_an_acknowledgement_are_kept():
    driver, ancestors = scheduled("2026-12-23T18:00"), (Ancestor(6, 0, 5, "id", "", ""),)
    for report in (HistoryReport(ancestors=ancestors), HistoryReport(9), HistoryReport(0, PLACE, 0)):
        driver.ask(ReportHistory(report))
    assert not driver.core.backups.writer(7, 0).acknowledged_ts
    driver.ask(ConfirmPlace(PLACE, is_empty=False))
    writer = driver.restart().core.backups.writer(7, 0)
    assert writer.acknowledged_ts >= writer.branch > 0
    assert writer.ancestors == ancestors


@pytest.mark.parametrize("other", ["", "/elsewhere"])
def test_a_fork_that_leaves_a_location_replaces_nothing_until_it_returns(other):
    driver = scheduled("2026-12-23T18:00")
    driver.ask(ReportHistory(HistoryReport(0, PLACE, 0)))
    for place, is_changed in ((other, True), (other, False), (f"{PLACE}/", True)):
        driver.ask(SetScheduleConfig((("backup-place", place),)))
        driver.ask(ConfirmPlace(place, is_empty=False, is_changed=is_changed))
        driver = driver.restart()
        assert not driver.core.backups.forked_place
        assert bool(driver.core.backups.writer(7, 0).acknowledged_ts) == (place != other)


def test_timestamps_tell_of_a_fork_in_the_same_millisecond():
    driver = scheduled("2026-12-23T18:00")
    before = driver.ask(TakeTimestamps(1))
    driver.ask(ReportHistory(HistoryReport(0, PLACE, 0)))
    assert before.forked_ts == 0 < before.physical_ms < driver.ask(TakeTimestamps(1)).forked_ts >> 18


def test_only_the_last_claims_are_kept():
    driver = scheduled("2026-12-23T18:00")
    for timestamp in range(1, CLAIMS_MAX + 2):
        driver.ask(ReportHistory(HistoryReport(timestamp)))
    assert driver.restart().core.backups.writer(7, 0).claims == tuple(range(2, CLAIMS_MAX + 2))


def test_a_copy_counts_as_refused_until_it_has_written():
    driver = scheduled("2026-12-23T18:00", window="7d")
    for call in (SetTimeline("original"), ReportLog(LogReport("one", "", 9, 8)), SetTimeline("copy")):
        driver.ask(call)
    assert driver.core.backups.error(7).endswith("/owners/7")
    assert driver.core.backups.writer(7, 0).claimed_ts == 9
    driver.ask(ReportLog(LogReport("one", "one", 10, 9)))
    assert not driver.core.backups.error(7)


def test_a_clock_that_was_wrong_does_not_end_backups() -> None:
    driver = scheduled("2036-12-23T18:00")
    driver.wall_ms = at_ms("2026-12-23T18:00")
    assert next_at(driver) == "now"


@pytest.mark.parametrize(
    ("name", "value", "hint"),
    [
        ("backup-place", "backups", "begin with /"),
        ("backup-place", "gs://bucket", "s3://BUCKET/PREFIX"),
        ("backup-place", "s3://KEY:SECRET@bucket", "credentials"),
        ("backup-time", "3pm", 'a time of day such as "03:00"'),
        ("backup-time", "24:00", 'a time of day such as "03:00"'),
        ("backup-interval", "10ms", "at least 1s"),
    ],
)
def test_settings_that_cannot_work_are_refused(name: str, value: str, hint: str) -> None:
    refusal = cluster_of(1).ask(SetScheduleConfig(((name, value),)))
    assert isinstance(refusal, PdError)
    assert hint in refusal.message
    assert "SECRET" not in refusal.message


def test_version_gaps_last_until_their_whole_range_is_restored() -> None:
    driver = cluster_of(1)
    inner, open_ended = VersionGap("61", "62", 1, 2), VersionGap("6161", "", 3, 4)
    driver.ask(SetVersionGaps("", "", (inner, open_ended)))
    driver.ask(SetVersionGaps("61", "63", ()))
    driver = driver.restart()
    assert driver.ask(GetVersionGaps()) == [open_ended]
    driver.ask(SetVersionGaps("61", "62", tuple(inner._replace(until=ts + 1) for ts in range(GAPS_MAX))))
    assert driver.ask(GetVersionGaps()) == [VersionGap("", "", 0, GAPS_MAX)]


def test_timestamps_are_raised_for_a_restore_but_never_lowered() -> None:
    driver = cluster_of(1)
    ahead_ms = driver.wall_ms + HOUR_MS
    driver.ask(RaiseTimestamps(ahead_ms << 18 | 77))
    driver = driver.restart()
    driver.ask(RaiseTimestamps(1))
    assert "more than 24 h ahead" in str(driver.ask(RaiseTimestamps(driver.wall_ms + 25 * HOUR_MS << 18)))
    assert ahead_ms < driver.timestamps().physical_ms < ahead_ms + 60_000
