"""The files of a continuous backup: windows, damage, joining and pruning."""

from pathlib import Path

import pytest

from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import BackupDamaged, backup_ids, read_manifest
from flaredb.backup.markers import BackupMarker
from flaredb.backup.segments import Segment, list_segments, piece_name, read_content, write_piece, write_segment
from flaredb.backup.storage import DirectoryStorage
from flaredb.backup.upkeep import keep_newest, verify_logs
from flaredb.backup.windows import find_windows, offset_of, read_changes
from flaredb.model.restores import HalfRestored, Restore
from flaredb.model.timestamps import Offset
from tests.backup.logs import LOG, add_base, add_segments, all_changes, all_ranges, changes_of, spans, ts


@pytest.fixture
def storage(tmp_path):
    return DirectoryStorage(tmp_path)


def upkeep(storage, window_s=1_000, **more):
    return LogUpkeep(storage, Pace(upkeep_ms=10_000, window_ms=window_s * 1_000, **more))


def test_the_first_format_is_read():
    """Never rewrite these files."""
    storage = DirectoryStorage(Path(__file__).parent / "testdata" / "log-1")
    (window,) = find_windows(storage)
    assert (window.cluster_id, window.since, window.until) == (7, ts(1), ts(9))
    assert all_changes(storage, window) == [
        (ts(2), 5, b"a", b"1", 0),
        (ts(2), 5, b"b", b"", 60_000),
        (ts(2), 5, b"c", None, 0),
        (ts(3), 6, b"a", None, 0),
    ]
    assert offset_of(storage, window) == Offset(5, 6)
    assert read_manifest(storage, window.bases[0].id).start_key == ""


def test_the_second_format_is_read():
    """Never rewrite these files."""
    storage = DirectoryStorage(Path(__file__).parent / "testdata" / "log-2")
    (window,) = find_windows(storage)
    assert all_changes(storage, window) == [(ts(2), 5, b"a", b"1", 0), (ts(3), 6, b"b", b"2", 0)]
    assert all_ranges(storage, window) == [(ts(3), 6, b"a", b"c"), (ts(4), 7, b"x", b"")]
    assert verify_logs(storage) == []


def test_a_note_of_a_restore_is_read():
    """Never rewrite this file."""
    storage = DirectoryStorage(Path(__file__).parent / "testdata" / "half-restored")
    (segment,) = list_segments(storage)
    assert read_content(storage, segment).half_restored == [HalfRestored(Restore("61", "62", False, "b", "7f"), 5, 7)]


def test_only_a_file_with_ranges_has_the_second_format(storage):
    first = DirectoryStorage(Path(__file__).parent / "testdata" / "log-1")
    for segment in list_segments(first):
        content = read_content(first, segment)
        write_segment(storage, segment, content.changes, content.offset, content.pieces)
        assert storage.get(segment.name)[:33] == first.get(segment.name)[:33], "the format and the data's checksum"
    write_segment(storage, segment, [], ranges=[(segment.until, 1, b"a", b"b")])
    assert storage.get(segment.name)[0] == 2


def test_a_window_needs_a_base_of_its_log_and_ends_at_a_hole(storage):
    add_segments(storage, 10, 20)
    add_segments(storage, 21, 30)
    add_base(storage, ts(9))
    add_base(storage, ts(11), log="8-1")
    add_base(storage, ts(12), log="")
    add_base(storage, ts(19), timestamp=ts(22))
    assert spans(storage) == []
    add_base(storage, ts(13))
    add_base(storage, ts(25))
    assert spans(storage) == [(13, 20), (25, 30)]
    assert ["lacks the changes" in text for text in verify_logs(storage)] == [True]
    assert verify_logs(storage, LOG, ts(25)) == []


def test_overlapping_segments_give_each_change_once(storage):
    add_base(storage, ts(1))
    add_segments(storage, 0, 12, step=3)
    add_segments(storage, 2, 22, step=5)
    assert all_changes(storage, find_windows(storage)[0]) == changes_of(1, 22)


@pytest.mark.parametrize("victim", ["pieces/*", "0*-2"])
@pytest.mark.parametrize("harm", [lambda data: data[:-3], lambda data: b"\x03" + data[1:], lambda _: b""])
def test_damage_is_found(storage, tmp_path, victim, harm):
    add_base(storage, ts(1))
    piece = write_piece(storage, LOG, ts(1), changes_of(1, 2))
    write_segment(storage, Segment(LOG, ts(1), ts(3), 2), changes_of(2, 3), pieces=[piece])
    assert verify_logs(storage) == []
    (file,) = (tmp_path / "log" / LOG).glob(victim)
    file.write_bytes(harm(file.read_bytes()))
    assert file.name in verify_logs(storage)[0]
    with pytest.raises(BackupDamaged, match=file.name):
        all_changes(storage, find_windows(storage)[0])


def test_small_segments_are_joined_beside_a_reader(storage):
    add_base(storage, ts(0) + 1)
    add_segments(storage, 0, 32)
    add_segments(storage, 4, 12, step=2)
    reading = read_changes(storage, find_windows(storage)[0], 0, ts(32))
    first = next(reading)
    keeper = upkeep(storage)
    assert keeper.run(LOG, ts(32))
    assert keeper.run(LOG, ts(32))
    assert len(list_segments(storage)) == 6
    assert [change for batch in (first, *reading) for change in batch.changes] == changes_of(0, 32)


@pytest.mark.parametrize(("file_bytes", "most"), [(700, 3), (70_000, 10)])
def test_ranges_are_joined_and_counted(storage, file_bytes, most):
    add_base(storage, ts(1))
    ranges = [(ts(second), 1, b"log/", b"log/%02d" % second) for second in range(1, 21)]
    for since in range(0, 20, 2):
        write_segment(storage, Segment(LOG, ts(since), ts(since + 1), 1), [], ranges=ranges[since : since + 1])
        write_segment(storage, Segment(LOG, ts(since + 1), ts(since + 2), 1), [], ranges=ranges[since + 1 : since + 2])
    write_segment(storage, Segment(LOG, ts(12), ts(14), 2), [], ranges=ranges[12:14])
    assert upkeep(storage, file_bytes=file_bytes).run(LOG, ts(20))
    assert max(segment.changes for segment in list_segments(storage)) == most
    assert all_ranges(storage, find_windows(storage)[0]) == ranges[1:]


def test_a_reader_misses_no_range_if_a_segment_with_its_keys_is_replaced(storage):
    add_base(storage, ts(1))
    deletes = [(ts(1) + 1, 5, key, None, 0) for key in (b"a", b"b")]
    pieces = [write_piece(storage, LOG, ts(1), [each]) for each in deletes]
    by_keys = Segment(LOG, ts(1), ts(2), 2)
    write_segment(storage, by_keys, [], pieces=pieces)
    reading = read_changes(storage, find_windows(storage)[0], ts(1), ts(2))
    assert next(reading).changes == deletes[:1]
    write_segment(storage, Segment(LOG, ts(1), ts(3), 1), [], ranges=[(ts(1) + 1, 5, b"", b"c")])
    for name in (by_keys.name, piece_name(LOG, pieces[1])):
        storage.delete(name)
    assert [each for batch in reading for each in batch.ranges] == [(ts(1) + 1, 5, b"", b"c")]


def test_joined_segments_stay_small(storage):
    add_base(storage, ts(1))
    add_segments(storage, 0, 20)
    assert upkeep(storage, file_bytes=700).run(LOG, ts(20))
    assert max(segment.changes for segment in list_segments(storage)) == 3


def test_upkeep_notices_holes_and_damage(storage):
    add_base(storage, ts(1))
    add_segments(storage, 0, 12)
    victim = list_segments(storage)[5].name
    storage.put(victim, b"rubbish")
    assert not upkeep(storage).run(LOG, ts(12))
    storage.delete(victim)
    assert not upkeep(storage).run(LOG, ts(12))


def test_pruning_keeps_the_window_whole_and_spares_other_clusters(storage):
    add_segments(storage, 0, 20, step=10, log="7-0")
    write_piece(storage, "7-0", ts(20), changes_of(20, 21))
    add_segments(storage, 0, 20, step=10, log="8-0")
    add_segments(storage, 20, 100, step=10)
    add_base(storage, ts(2), log="7-0")
    add_base(storage, ts(3), log="8-0")
    add_base(storage, ts(25))
    add_base(storage, ts(45), is_extra=True)
    newest = [add_base(storage, ts(second)) for second in (65, 85)][-1]
    assert keep_newest(storage, newest, 1) == []

    restore = BackupMarker(storage)
    restore.set()
    assert upkeep(storage, 40).run(LOG, ts(100))
    assert sorted(spans(storage)) == [(2, 20), (3, 20), (25, 100)]
    restore.remove(pytest.fail)

    assert upkeep(storage, 40).run(LOG, ts(100), Offset(50_000, 49_000))
    assert len(spans(storage)) == 3, "a leap of timestamps makes nothing older"
    assert upkeep(storage, 40).run(LOG, ts(100))
    assert len(keep_newest(storage, newest, 1)) == 2
    assert spans(storage) == [(3, 20), (45, 100)]
    assert [*storage.names("log/7-0/"), *storage.names("running/")] == []


def test_a_leap_before_the_window_does_not_lengthen_it(storage):
    add_segments(storage, 1_000, 1_100, step=10)
    for second in (1_005, 1_045):
        add_base(storage, ts(second))
    assert upkeep(storage, 40).run(LOG, ts(1_100), Offset(999_000, 1_000))
    assert spans(storage) == [(1_045, 1_100)]


def test_extra_bases_push_out_no_scheduled_backups(storage):
    nightly = [add_base(storage, ts(second), log="").id for second in (1, 2)]
    newest = [add_base(storage, ts(second), is_extra=True) for second in (3, 4, 5)][-1]
    keep_newest(storage, newest, 2)
    assert backup_ids(storage) == [*nightly, newest.id]
