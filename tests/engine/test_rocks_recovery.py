"""What a power cut leaves opens, and damage before the last sync never does (docs/design/disks.md#errors)."""

import errno
import os
import subprocess
import sys
from contextlib import closing
from random import Random

import pytest

from flaredb.engine import rocks_log
from flaredb.engine.base import BadBlock, BadTable, EngineCorrupted, EngineError, EngineFailed, EngineLocked
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_errors import raise_open_error, raise_read_error
from flaredb.engine.rocks_log import encode_records, read_records
from flaredb.engine.rocks_mark import MARK_FILE
from tests.engine.killed import copy_live

PAGE = 4096
ROWS = [(b"%d" % number, Random(number).randbytes(20_000)) for number in range(6)]


class Image:
    """The files after three synced writes and three more, and the mark as each of them would leave it."""

    def __init__(self, home, between=lambda _engine: None):
        self.path, self.marks = home / "image", {}
        with closing(open_rocks(home / "live")) as engine:
            for count, row in enumerate(ROWS, 1):
                (batch := engine.batch()).put("default", *row)
                engine.write(batch)
                if count == 3:
                    between(engine)
                engine.sync()
                self.marks[count] = (home / "live" / MARK_FILE).read_bytes()
                if count == 3:
                    self.synced_bytes = max(home.glob("live/*.log")).stat().st_size
            copy_live(home / "live", self.path)
        self.log = max(self.path.glob("*.log"))
        self.mark(3)

    def mark(self, count):
        (self.path / MARK_FILE).write_bytes(self.marks.get(count, b""))

    def zero(self, start, end=None, file=None):
        data = bytearray((file or self.log).read_bytes())
        data[start:end] = bytes(len(data[start:end]))
        (file or self.log).write_bytes(data)

    def rows(self):
        with closing(open_rocks(self.path)) as engine:
            return list(engine.scan("default", b"", None))

    def check_refused(self, error=EngineCorrupted):
        before = {file: file.read_bytes() for file in self.path.glob("[0M]*")}
        with pytest.raises(error):
            self.rows()
        assert {file: file.read_bytes() for file in self.path.glob("[0M]*")} == before


def ingest(engine):
    """Over older rows it takes a number that no log has."""
    load = engine.bulk_load()
    load.add("default", ROWS[:1])
    load.finish()


TEARS = {
    "no page": lambda at, _page: (at, None),
    "only the first page": lambda _at, page: (page, None),
    "all but the first page": lambda at, page: (at, page),
    "all but one sector": lambda _at, page: (page + 512, page + 1024),
}


@pytest.mark.thorough
@pytest.mark.parametrize("between", [lambda _: None, lambda engine: engine.flush(), ingest])
@pytest.mark.parametrize("tear", TEARS)
def test_missing_sectors_are_damage_only_before_the_last_sync(tmp_path, tear, between):
    image = Image(tmp_path, between)
    image.zero(*TEARS[tear](image.synced_bytes, (image.synced_bytes // PAGE + 1) * PAGE))
    image.mark(4)
    image.check_refused()
    image.mark(3)
    assert image.rows() == ROWS[:3]


@pytest.mark.thorough
@pytest.mark.parametrize("offset", [0, 4, 5, 6, 9, 30_000, -1])
def test_a_flipped_bit_is_damage_however_old_the_mark_is(tmp_path, offset):
    image = Image(tmp_path)
    data = bytearray(image.log.read_bytes())
    data[image.synced_bytes + offset if offset >= 0 else offset] ^= 1
    image.log.write_bytes(data)
    image.check_refused()


def test_no_sound_record_is_cut_off_without_a_mark(tmp_path):
    image = Image(tmp_path)
    image.zero(PAGE, 2 * PAGE)
    image.mark(None)
    image.check_refused()


def test_a_log_that_a_flush_has_synced_is_never_torn(tmp_path):
    def flush_another_family(engine):
        (batch := engine.batch()).put("lock", b"k", b"v")
        engine.write(batch)
        engine._sources["lock"].flush(True)

    image = Image(tmp_path, flush_another_family)
    image.zero(12 * PAGE, file=min(image.path.glob("*.log")))
    image.mark(1)
    image.check_refused()


@pytest.mark.thorough
@pytest.mark.parametrize("end", ["missing", "short", "zeros"])
def test_an_older_log_without_its_end_leaves_no_hole(tmp_path, end):
    image = Image(tmp_path)
    data = image.log.read_bytes()
    image.log.with_name("000099.log").write_bytes(encode_records(read_records(data)[0][4:]))
    image.log.write_bytes(data[: image.synced_bytes + 100 * (end == "short")] + bytes(100 * (end == "zeros")))
    image.mark(6)
    image.check_refused()
    image.mark(3)
    assert image.rows() == image.rows() == ROWS[:3]


def test_two_logs_that_continue_each_other_are_whole(tmp_path):
    image = Image(tmp_path, ingest)
    records, _ = read_records(image.log.read_bytes())
    image.log.write_bytes(encode_records(records[:-1]))
    image.log.with_name("000099.log").write_bytes(encode_records(records[-1:]))
    assert image.rows() == ROWS


def test_other_files_that_were_being_written(tmp_path):
    image = Image(tmp_path)
    (manifest,) = image.path.glob("MANIFEST-*")
    manifest.write_bytes(manifest.read_bytes() + encode_records([b"x" * 2 * PAGE]))
    image.zero(PAGE, file=manifest)
    for name in ("MANIFEST-000090", "000091.sst", "OPTIONS-000092.dbtmp", "rocksdict-config.json"):
        (image.path / name).write_bytes(bytes(PAGE) + b"x" * 100)
    assert image.rows() == ROWS


@pytest.mark.parametrize("marked", [3, 6])
def test_the_log_of_another_process_is_neither_cut_nor_judged(tmp_path, marked):
    image = Image(tmp_path)
    image.mark(marked)
    (loading := image.path / "loading" / "table").touch()
    image.zero(image.synced_bytes)
    code = "import fcntl, sys; fcntl.lockf(f := open('LOCK', 'a'), fcntl.LOCK_EX); print(); sys.stdin.read()"
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-Suc", code], cwd=image.path, stdin=pipe, stdout=pipe) as other:
        other.stdout.readline()
        image.check_refused(EngineLocked)
    assert loading.exists()


def test_a_second_opening_leaves_the_engine_its_load_and_its_lock(tmp_path):
    with closing(open_rocks(tmp_path)) as engine:
        (load := engine.bulk_load()).add("default", ROWS)
        with pytest.raises(EngineLocked):
            open_rocks(tmp_path)
        load.finish()
        assert list(engine.scan("default", b"", None)) == ROWS
        code = "import fcntl; fcntl.lockf(open('LOCK', 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
        other = subprocess.run([sys.executable, "-Sc", code], cwd=tmp_path, capture_output=True, check=False)
        assert b"BlockingIOError" in other.stderr


@pytest.mark.parametrize(("code", "error"), [(errno.EIO, EngineCorrupted), (errno.EMFILE, EngineFailed)])
def test_a_log_that_cannot_be_read(tmp_path, monkeypatch, code, error):
    def fail(_path):
        raise OSError(code, os.strerror(code))

    image = Image(tmp_path)
    monkeypatch.setattr(rocks_log, "_blocks", fail)
    image.check_refused(error)


@pytest.mark.parametrize(
    ("action", "code", "of_read", "of_open"),
    [
        ("While pread offset 7 len 9", errno.EIO, BadBlock, BadTable),
        ("While open a file for random read", errno.EBADMSG, BadBlock, BadTable),
        ("While open a file for random read", errno.EMFILE, EngineError, EngineFailed),
        ("While fdatasync", errno.EIO, EngineError, EngineFailed),
        ("While appending to file", errno.EIO, EngineError, EngineFailed),
    ],
)
def test_only_a_failed_read_is_damage(action, code, of_read, of_open):
    for convert, expected in ((raise_read_error, of_read), (raise_open_error, of_open)):
        with pytest.raises(EngineError, match=rf"000012\.sst.*{os.strerror(code)}") as raised:
            convert("/my db", Exception(f"IO error: {action}: /my db/000012.sst: {os.strerror(code)}"))
        assert raised.type is expected


@pytest.mark.thorough
@pytest.mark.parametrize("end", ["whole", "short", "torn"])
def test_the_tail_that_is_cut_off_is_kept_and_logged_once(tmp_path, caplog, end):
    image = Image(tmp_path)
    if end == "short":
        os.truncate(image.log, image.synced_bytes + 100)
    elif end == "torn":
        image.zero(image.synced_bytes, image.synced_bytes + PAGE)
    kept = image.path / f"cut-{image.log.name}-at-{image.synced_bytes}"
    tails = {} if end == "whole" else {str(kept): image.log.read_bytes()[image.synced_bytes :]}
    assert image.rows() == image.rows() == (ROWS[:3] if tails else ROWS)
    assert {str(file): file.read_bytes() for file in image.path.glob("cut-*")} == tails
    assert [record.fields["file"] for record in caplog.records] == [*tails]


def test_a_tail_that_cannot_be_kept_is_not_cut_off(tmp_path):
    image = Image(tmp_path)
    image.zero(image.synced_bytes, image.synced_bytes + PAGE)
    (image.path / f"cut-{image.log.name}-at-{image.synced_bytes}").mkdir()
    image.check_refused(EngineError)


def test_a_tail_that_does_not_fit_on_the_disk_is_cut_off_without_a_copy(tmp_path, monkeypatch, caplog):
    def fill_disk(source, target):
        target.write(source.read(PAGE))
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    image = Image(tmp_path)
    image.zero(image.synced_bytes, image.synced_bytes + PAGE)
    with monkeypatch.context() as patch:
        patch.setattr("shutil.copyfileobj", fill_disk)
        assert image.rows() == ROWS[:3]
    assert "no room for a copy" in caplog.text
    assert not list(image.path.glob("cut-*"))
    assert image.rows() == ROWS[:3]


def test_a_cut_deletes_all_earlier_tails_but_the_newest_twenty(tmp_path):
    image = Image(tmp_path)
    earlier = [image.path / f"cut-{number}.log-at-7" for number in range(25)]
    for second, file in enumerate([notes := image.path / "cut-notes-at-noon", *earlier]):
        file.touch()
        os.utime(file, (second, second))
    os.truncate(image.log, image.synced_bytes + 100)
    assert image.rows() == ROWS[:3]
    new = image.path / f"cut-{image.log.name}-at-{image.synced_bytes}"
    assert set(image.path.glob("cut-*")) == {notes, *earlier[-20:], new}


def test_logs_are_not_left_unchecked_if_the_manifest_cannot_be_examined(tmp_path, monkeypatch):
    image, stat = Image(tmp_path), os.stat

    def failing(path, **options):
        if "MANIFEST-" in str(path):
            raise OSError(errno.EIO, "Input/output error")
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", failing)
    with pytest.raises(EngineError, match="Input/output error"):
        image.rows()
