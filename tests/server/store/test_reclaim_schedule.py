"""The pauses between the reclaimer's examinations."""

from flaredb.model.limits import MIB
from flaredb.server.store.reclaim_schedule import ReclaimSchedule


def pause_after(schedule, worked_bytes, freed_bytes, reading_s=0.0):
    """The seconds until the next examination, in a store with small writes."""
    schedule.note_examination(worked_bytes, freed_bytes, reading_s, is_outdated=False)
    for polls in range(1, 2_000):
        schedule.note_poll(100 + polls, schedule.is_hurried, 0)
        if schedule.is_due:
            return polls * schedule.poll_s
    return None


def test_the_pause_follows_the_last_result():
    schedule = ReclaimSchedule(5)
    assert [pause_after(schedule, 0, 0, reading_s) for reading_s in (0, 2, 60)] == [5, 100, 600]
    assert [pause_after(schedule, MIB, 0) for _ in range(8)] == [10, 20, 40, 80, 160, 320, 600, 600]
    assert not schedule.may_end_pause
    assert pause_after(schedule, MIB, MIB) == 5


def test_a_store_without_writes_is_examined_once():
    schedule = ReclaimSchedule(5)
    schedule.note_poll(100, False, 0)
    assert schedule.is_due
    schedule.note_examination(0, 0, 0, is_outdated=False)
    schedule.note_poll(100, False, 5)
    assert (schedule.is_due, schedule.may_end_pause, schedule.calm_s) == (False, False, 10)
    schedule.note_poll(100 + MIB, False, 10)
    assert (schedule.is_due, schedule.is_calm, schedule.written_s) == (True, False, 10)


def test_a_short_disk_ends_the_pause_and_shortens_the_next():
    schedule = ReclaimSchedule(5)
    schedule.note_examination(0, 0, 60, is_outdated=False)
    schedule.note_poll(100, True, 0)
    assert schedule.is_due
    assert pause_after(schedule, 0, 0, 60) == 60
