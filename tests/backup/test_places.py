"""Places for backups: manifests, chunks, damage, and what --keep deletes."""

import errno
import hashlib
import os
import zlib
from pathlib import Path
from random import Random

import pytest

from flaredb.backup.manifest import (
    RUNNING,
    BackupDamaged,
    Chunk,
    Manifest,
    RegionBackup,
    backup_ids,
    chunk_name,
    find_backup,
    known_chunks,
    new_id,
    pack_chunk,
    read_chunk,
    write_manifest,
)
from flaredb.backup.storage import DirectoryStorage, Storage, StorageError, open_storage
from flaredb.backup.upkeep import keep_newest, verify
from flaredb.model.errors import ConfigError
from flaredb.wire.snapshots import encode_chunk

ROWS = [(b"a", b"1"), (b"b", b"2")]


def add_chunk(storage: Storage, rows: list[tuple[bytes, bytes]]) -> Chunk:
    data = encode_chunk(0, rows)
    digest = hashlib.sha256(data).hexdigest()
    storage.put(chunk_name(digest), pack_chunk(data))
    return Chunk(digest, "default", len(rows), 4)


def add_backup(
    storage: Storage, backup_id: str, *chunks: Chunk, cluster_id: int = 7, keys: tuple[bytes, bytes] = (b"", b"")
) -> Manifest:
    region = RegionBackup(1, "", "", 1, 1, 5, 6, list(chunks), process=1)
    bounds = keys[0].hex(), keys[1].hex()
    manifest = Manifest(backup_id, cluster_id, "2026-01-01T00:00:00Z", "0.1", *bounds, 0, 12, ["default"], [region])
    write_manifest(storage, manifest)
    return manifest


@pytest.fixture
def storage(tmp_path: Path) -> Storage:
    return DirectoryStorage(tmp_path / "place")


def test_a_backup_reads_back(storage: Storage) -> None:
    manifest = add_backup(storage, "1", add_chunk(storage, ROWS))
    assert find_backup(storage, "") == manifest
    assert (manifest.rows, manifest.size_bytes) == (2, 4)
    assert read_chunk(storage, manifest.regions[0].chunks[0]) == ROWS
    assert verify(storage, manifest) == []


def test_damage_is_found_and_named(storage: Storage, tmp_path: Path) -> None:
    chunk = add_chunk(storage, ROWS)
    manifest = add_backup(storage, "1", chunk)
    file = tmp_path / "place" / chunk_name(chunk.sha256)
    whole = file.read_bytes()
    for damaged in (whole[:-1], whole[:9] + bytes([whole[9] ^ 1]) + whole[10:], b"", pack_chunk(encode_chunk(0, []))):
        file.write_bytes(damaged)
        (problem,) = verify(storage, manifest)
        assert chunk.sha256 in problem
    file.unlink()
    assert "cannot be read" in verify(storage, manifest)[0]
    path = tmp_path / "place" / "backups" / "1.json"
    path.write_bytes(path.read_bytes().replace(b'"rows": 2', b'"rows": 3'))
    with pytest.raises(BackupDamaged, match="checksum"):
        find_backup(storage, "1")


def test_only_chunks_that_no_backup_needs_are_deleted(storage: Storage) -> None:
    shared, old = add_chunk(storage, ROWS), add_chunk(storage, ROWS[:1])
    add_backup(storage, "1", shared, old)
    newest = add_backup(storage, "2", shared)
    running = f"{RUNNING}{new_id()}"
    storage.put(running, b"")
    assert keep_newest(storage, newest, 1) == ["1"]
    assert known_chunks(storage) == {shared.sha256, old.sha256}, "another backup may use any chunk"
    storage.delete(running)
    assert keep_newest(storage, newest, 1) == []
    assert (backup_ids(storage), known_chunks(storage)) == (["2"], {shared.sha256})


def test_only_backups_of_the_same_cluster_and_range_push_each_other_out(storage: Storage) -> None:
    chunk = add_chunk(storage, ROWS)
    add_backup(storage, "1", chunk, cluster_id=6)
    add_backup(storage, "2", chunk)
    for number in (3, 4):
        hourly = add_backup(storage, str(number), chunk, keys=(b"user/", b"user0"))
    assert keep_newest(storage, hourly, 1) == ["3"]
    nightly = add_backup(storage, "5", chunk)
    assert keep_newest(storage, nightly, 1) == ["2"]
    assert backup_ids(storage) == ["1", "4", "5"]


def test_an_empty_backup_never_pushes_out_one_with_rows(storage: Storage) -> None:
    chunk = add_chunk(storage, ROWS)
    for number in range(3):
        add_backup(storage, str(number), chunk)
    for number in range(3, 6):
        newest = add_backup(storage, str(number))
    assert keep_newest(storage, newest, 2) == ["0", "3"]
    assert backup_ids(storage) == ["1", "2", "4", "5"]


def test_a_damaged_manifest_keeps_all_chunks(storage: Storage, tmp_path: Path) -> None:
    """Nothing says whose it is, so it stays until somebody deletes it."""
    for number in range(1, 4):
        newest = add_backup(storage, str(number), add_chunk(storage, ROWS * number))
    damaged = tmp_path / "place" / "backups" / "2.json"
    damaged.write_bytes(b"")
    told: list[str] = []
    assert keep_newest(storage, newest, 1, told.append) == ["1"]
    assert (len(told), len(known_chunks(storage))) == (1, 3)
    assert "backups/2.json is damaged" in told[0]
    damaged.unlink()
    assert keep_newest(storage, newest, 1, told.append) == []
    assert (len(told), len(known_chunks(storage))) == (1, 1)


def test_an_unfinished_file_has_no_name_and_a_missing_one_is_told(storage: Storage, tmp_path: Path) -> None:
    storage.put("chunks/aa/1", b"x")
    (tmp_path / "place" / "chunks" / "aa" / ".part-1").write_bytes(b"y")
    assert list(storage.names("chunks/")) == ["chunks/aa/1"]
    storage.delete("chunks/aa/2")
    with pytest.raises(StorageError, match="No such file"):
        storage.get("chunks/aa/2")
    with pytest.raises(StorageError, match="no backup here"):
        find_backup(storage, "")


@pytest.mark.parametrize(
    ("content", "ratio"),
    [
        (b"".join(b'{"name": "user%d", "active": true}' % number for number in range(4_000)), 0.2),
        (Random(1).randbytes(50_000).hex().encode(), 0.6),
        (Random(1).randbytes(100_000), 1.01),
        (b"", 100),
    ],
    ids=["text", "encoded", "random", "empty"],
)
def test_chunks_are_packed_as_their_content_suggests(content: bytes, ratio: float) -> None:
    packed = pack_chunk(content)
    assert zlib.decompress(packed) == content
    assert len(packed) <= ratio * max(len(content), 1)


def test_values_that_do_not_shrink_are_not_searched_for_repetitions() -> None:
    """That would take four fifths of a backup's processor time, to save the keys' common beginnings."""
    rng = Random(1)
    chunk = encode_chunk(0, [(b"row-%09d" % number, rng.randbytes(1_000)) for number in range(100)])
    assert chunk[:1_000] in pack_chunk(chunk)


def test_a_full_disk_is_named_and_keeps_what_is_there(
    storage: Storage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    manifest = add_backup(storage, "1", add_chunk(storage, ROWS))

    def fail(_file: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        with pytest.raises(StorageError, match=r"backups/2\.json cannot be written: No space left on device"):
            add_backup(storage, "2")
    assert not list(tmp_path.rglob(".part-*"))
    assert find_backup(storage, "") == manifest


def test_places_are_directories_or_buckets() -> None:
    with pytest.raises(ConfigError, match="directory or at s3"):
        open_storage("ftp://host/x")
