"""Files of received snapshots: what a kill leaves, what a sweep removes, and damage that is noticed."""

import os
import threading
import time
import zlib
from pathlib import Path

import pytest

from flaredb.server.peers.snapshot_files import (
    FREE_STEP_BYTES,
    PARTIAL_FILES_MAX,
    PARTIAL_SECONDS_MAX,
    UNUSED_SECONDS_MAX,
    DiskSnapshotFiles,
    SnapshotFile,
    SnapshotWriter,
)
from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.peer_stream import FrameKind, FrameReader
from flaredb.wire.peers.snapshot_stream import ChunkFrame, SentChunks, SnapshotHead, SnapshotTotals, encode_end
from flaredb.wire.records import StateCorrupted
from flaredb.wire.snapshot_file import _RECORD, MAGIC, PLAIN_MAGIC
from tests.server.snapshot_rig import snapshot_envelope

CHUNKS = [b"first", b"second " * 1000, b"3"]


@pytest.fixture
def files(tmp_path: Path) -> DiskSnapshotFiles:
    return DiskSnapshotFiles(tmp_path / "snap")


def begin(files: DiskSnapshotFiles, region_id: int = 10, transfer_id: bytes = b"a" * 16) -> SnapshotWriter:
    writer = files.create(SnapshotHead(snapshot_envelope(region_id), 0, transfer_id))
    writer.begin(lambda chunk: None)
    return writer


def write(files: DiskSnapshotFiles, chunks: list[bytes] = CHUNKS) -> SnapshotFile:
    writer, sent = begin(files), SentChunks(0)
    frames = b"".join(sent.add(ChunkFrame.of(chunk)) for chunk in chunks)
    file = writer.write(FrameReader(1 << 20).feed(frames + encode_end(sent.totals)))
    writer.close()
    return file


def names(files: DiskSnapshotFiles) -> list[str]:
    return sorted(path.name for path in files.directory.iterdir())


def test_files_survive_a_restart_under_their_names(files: DiskSnapshotFiles) -> None:
    name = write(files).name
    again = DiskSnapshotFiles(files.directory)
    found = again.open(name)
    assert found is not None
    assert list(found.chunks()) == CHUNKS
    assert found.size_bytes == sum(map(len, CHUNKS)) > 10 * (files.directory / name).stat().st_size
    assert again.open("10-25-00000000.snap") is None


def test_two_snapshots_of_one_index_do_not_share_a_file(files: DiskSnapshotFiles) -> None:
    assert write(files).name != write(files).name


@pytest.mark.parametrize("name", ["../elsewhere.snap", "/etc/passwd", "", ".", "x.tmp"])
def test_only_names_of_snapshots_are_opened_or_deleted(files: DiskSnapshotFiles, name: str) -> None:
    (files.directory.parent / "elsewhere.snap").write_bytes(b"precious")
    (files.directory / "x.tmp").write_bytes(b"unfinished")
    assert files.open(name) is None
    files.discard(name)
    assert (files.directory.parent / "elsewhere.snap").exists()
    assert (files.directory / "x.tmp").exists()


def test_a_partial_file_outlives_a_restart_and_expires_unless_it_is_written(files: DiskSnapshotFiles) -> None:
    writer = begin(files)
    (name,) = names(files)
    assert DiskSnapshotFiles(files.directory).sweep(set()) == []
    os.utime(files.directory / name, (0, time.time() - PARTIAL_SECONDS_MAX - 60))
    assert files.sweep(set()) == []
    writer.close(keep=True)
    assert files.sweep(set()) == [name]


def test_partial_files_are_bounded_for_a_region_and_for_the_store(files: DiskSnapshotFiles) -> None:
    for transfer_id in (b"a" * 16, b"b" * 16):
        begin(files, 1, transfer_id).close(keep=True)
    assert names(files) == [f"1-25-{'62' * 16}.tmp"]
    for region_id in range(10, 10 + PARTIAL_FILES_MAX):
        begin(files, region_id).close(keep=True)
    oldest = names(files)[0]
    os.utime(files.directory / oldest, (0, time.time() - PARTIAL_SECONDS_MAX / 2))
    assert files.trim_partial() == [oldest]
    assert len(files.trim_partial(0)) == PARTIAL_FILES_MAX


def test_closing_deletes_what_was_written_and_nothing_once_it_is_whole(files: DiskSnapshotFiles) -> None:
    begin(files).close()
    assert names(files) == []
    name = write(files).name
    assert names(files) == [name]


def test_a_sweep_keeps_what_the_core_names_and_what_is_young_enough(files: DiskSnapshotFiles) -> None:
    wanted, old, young = (write(files).name for _ in range(3))
    long_ago_s = time.time() - UNUSED_SECONDS_MAX - 60
    for name in (wanted, old):
        os.utime(files.directory / name, (long_ago_s, long_ago_s))
    (files.directory / "notes.txt").write_text("whoever wrote this may keep it")
    assert files.sweep({wanted}, UNUSED_SECONDS_MAX) == [old]
    assert files.sweep({wanted}) == [young]
    assert names(files) == sorted([wanted, "notes.txt"])


@pytest.mark.parametrize("is_linked", [False, True])
def test_a_large_file_is_freed_in_steps_unless_it_has_another_name(files: DiskSnapshotFiles, is_linked: bool) -> None:
    path = files.directory / write(files).name
    os.truncate(path, 4 * FREE_STEP_BYTES)
    if is_linked:
        os.link(path, files.directory.parent / "copy")
    with path.open("rb") as kept:
        files.discard(path.name)
        assert names(files) == []
        for thread in threading.enumerate():
            if thread.name == "flaredb-snapshot-delete":
                thread.join()
        assert os.fstat(kept.fileno()).st_size == (4 if is_linked else 1) * FREE_STEP_BYTES


def test_a_damaged_chunk_is_not_taken(files: DiskSnapshotFiles) -> None:
    writer = begin(files)
    with pytest.raises(FrameError, match="chunk 0 of the snapshot was damaged"):
        writer.write([(FrameKind.SNAPSHOT_CHUNK, memoryview(b"crc!abc"))])
    writer.close()


def as_stored_by_0_4(chunks: list[bytes]) -> bytes:
    """Such a file may have been half installed when its store was stopped for the upgrade."""
    records, totals = [], SnapshotTotals()
    for chunk in chunks:
        records.append(_RECORD.pack(len(chunk), zlib.crc32(chunk)) + chunk)
        totals.add(len(chunk), zlib.crc32(chunk))
    return PLAIN_MAGIC + b"".join(records) + _RECORD.pack(0, 0) + totals.encode()


@pytest.mark.parametrize("magic", [MAGIC, PLAIN_MAGIC])
def test_any_flipped_bit_and_any_cut_is_noticed(files: DiskSnapshotFiles, magic: bytes) -> None:
    small = [b"ab", b"c" * 50]
    path = files.directory / write(files, small).name
    whole = path.read_bytes() if magic == MAGIC else as_stored_by_0_4(small)
    for position in range(len(whole)):
        path.write_bytes(whole[:position] + bytes([whole[position] ^ 4]) + whole[position + 1 :])
        with pytest.raises(StateCorrupted, match="is damaged"):
            list(SnapshotFile(path).chunks())
        path.write_bytes(whole[:position])
        with pytest.raises(StateCorrupted, match="is damaged"):
            list(SnapshotFile(path).chunks())
    path.write_bytes(whole)
    assert list(SnapshotFile(path).chunks()) == small
    assert whole.startswith(magic)


def test_a_file_that_vanished_is_corruption_to_its_reader(files: DiskSnapshotFiles) -> None:
    file = write(files)
    (files.directory / file.name).unlink()
    with pytest.raises(StateCorrupted, match="cannot be read"):
        list(file.chunks())


def test_a_file_that_cannot_be_deleted_is_left_to_the_sweep(
    files: DiskSnapshotFiles, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    name = write(files).name

    def fail(*_: object, **__: object) -> None:
        raise OSError("read-only file system")

    with monkeypatch.context() as patched:
        patched.setattr(Path, "unlink", fail)
        files.discard(name)
    assert "cannot be deleted now" in caplog.text
    assert files.sweep(set()) == [name]
