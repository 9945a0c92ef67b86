"""Places whose listings, downloads and clocks cannot be trusted, and which several commands use at once."""

import errno
import hashlib
import io
import os
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest
from botocore.exceptions import ReadTimeoutError
from botocore.response import StreamingBody
from msgspec.structs import replace

from flaredb.backup.manifest import Chunk, chunk_name, find_backup, known_chunks, pack_chunk, spellings, write_manifest
from flaredb.backup.markers import BackupMarker
from flaredb.backup.reuse import EarlierBackups
from flaredb.backup.s3_storage import S3Storage
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.upkeep import keep_newest, verify
from flaredb.wire.snapshots import decode_chunk, encode_chunk
from tests.backup.test_places import ROWS, add_backup, add_chunk

ENCODED = encode_chunk(0, ROWS)
DIGEST = hashlib.sha256(ENCODED).hexdigest()


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr("flaredb.backup.storage.RETRY_PAUSES_S", (0, 0))


@pytest.fixture
def storage(tmp_path):
    return DirectoryStorage(tmp_path)


def failing_once(function, number, fault):
    calls = iter(range(1_000))
    return lambda *arguments: fault(*arguments) if next(calls) == number else function(*arguments)


def begin_backup(storage):
    """Writes or reuses ROWS. Returns the function that finishes the backup."""
    marker = BackupMarker(storage)
    earlier = EarlierBackups(storage, pytest.fail, marker.set())
    digest, data = earlier.spell(encode_chunk(0, ROWS))
    earlier.keep(digest, data)

    def finish():
        manifest = add_backup(storage, marker.backup_id, Chunk(digest, "default", 2, 4), cluster_id=8)
        marker.remove(pytest.fail)
        return manifest

    return finish


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO, errno.ENOENT])
@pytest.mark.parametrize("number", range(7))
def test_a_failed_listing_costs_no_backup(storage, monkeypatch, code, number):
    backups = [add_backup(storage, str(count), add_chunk(storage, ROWS * count)) for count in (1, 2, 3)]
    fault = Mock(side_effect=OSError(code, os.strerror(code)))
    with monkeypatch.context() as patch, suppress(StorageError):
        patch.setattr(os, "scandir", failing_once(os.scandir, number, fault))
        keep_newest(storage, backups[-1], 2)
    assert fault.called
    assert [verify(storage, each) for each in backups[1:]] == [[], []]
    assert len(known_chunks(storage)) == (2 if code in (errno.EIO, errno.ENOENT) else 3)


@pytest.mark.parametrize("folder", ["backups/", "running/"])
def test_a_listing_from_a_cache_deletes_nothing(storage, folder):
    newest = add_backup(storage, "1")
    cached, names = list(storage.names(folder)), storage.names
    finish = begin_backup(storage)
    if folder == "backups/":
        finish()
    storage.names = lambda prefix: cached if prefix == folder else names(prefix)
    with pytest.raises(StorageError, match="out of date"):
        keep_newest(storage, newest, 1)
    assert len(known_chunks(storage)) == 1


@pytest.mark.thorough
def test_a_backup_may_begin_and_end_at_any_step_of_pruning(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _file: None)

    def interleave(begin, end):
        place = tmp_path / f"{begin}-{end}"
        storage, pruned, steps, made = DirectoryStorage(place), DirectoryStorage(place), [], []
        add_chunk(storage, ROWS)

        def step(*arguments):
            if len(steps) == begin:
                made.append(begin_backup(storage))
            if len(steps) == end:
                made.append(made[0]())
            steps.append(arguments)
            return storage._do(*arguments)

        pruned._do = step
        keep_newest(pruned, add_backup(storage, "1"), 1)
        if made:
            assert verify(storage, made[1] if made[1:] else made[0]()) == [], (begin, end)
        else:
            assert not known_chunks(storage)
        return len(steps)

    count = interleave(-1, -1)
    for begin in range(count):
        for end in range(begin, count + 1):
            interleave(begin, end)


def test_a_deletion_that_arrives_late_does_no_harm(storage):
    name, delete = chunk_name(add_chunk(storage, ROWS).sha256), storage.delete
    storage.delete = lambda file: Mock(side_effect=StorageError("timed out"))() if file == name else delete(file)
    with pytest.raises(StorageError):
        keep_newest(storage, add_backup(storage, "1"), 1)
    manifest = begin_backup(storage)()
    delete(name)
    assert verify(storage, manifest) == []


def test_all_spellings_of_a_chunk_have_the_same_rows():
    assert [decode_chunk(data) for data in set(spellings(encode_chunk(5, ROWS)))] == [(5, ROWS)] * 9


def test_backups_of_the_same_millisecond_get_different_ids(storage, monkeypatch):
    ids = iter("112")
    monkeypatch.setattr("flaredb.backup.markers.new_id", lambda at_s=None: "0" if at_s else next(ids))
    markers = [BackupMarker(storage), BackupMarker(storage)]
    for marker in markers:
        marker.set()
    assert [marker.backup_id for marker in markers] == ["1", "2"]


def test_a_clock_that_is_behind_does_not_make_the_newest_backup_old(storage):
    newest = replace(add_backup(storage, "2026"), id="1970", timestamp=5)
    write_manifest(storage, newest)
    assert find_backup(storage, "") == newest
    assert keep_newest(storage, newest, 1) == ["2026"]


def test_a_failing_place_is_not_called_damage(storage):
    chunk, told = add_chunk(storage, ROWS), []
    manifest = add_backup(storage, "1", chunk)
    storage.get = Mock(side_effect=StorageError("timed out"))
    with pytest.raises(StorageError):
        verify(storage, manifest)
    earlier = EarlierBackups(storage, told.append)
    assert (earlier.regions(7), earlier.has(chunk.sha256), earlier.damaged) == ({}, False, set())
    assert told == ["timed out. This backup does not reuse it"]


def test_a_reused_file_is_as_young_as_the_backup(storage, tmp_path):
    file = tmp_path / chunk_name(add_chunk(storage, ROWS).sha256)
    os.utime(file, (0, 0))
    begin_backup(storage)
    assert file.stat().st_mtime > 0


def bucket(page=None):
    client = Mock()
    client.list_objects_v2.return_value = page
    return client, S3Storage([client], "bucket", "")


def test_a_download_that_breaks_off_is_repeated():
    client, storage = bucket()
    client.get_object.side_effect = [{"Body": StreamingBody(io.BytesIO(data), 5)} for data in (b"wh", b"whole")]
    assert storage.get("x") == b"whole"


def test_a_listing_without_its_last_page_fails():
    with pytest.raises(StorageError, match="to its end"):
        known_chunks(bucket({"IsTruncated": True})[1])


@pytest.mark.parametrize(
    ("days", "expires", "is_reused"), [(0, True, True), (1, True, False), (1, False, True), (8, False, False)]
)
def test_objects_that_a_lifecycle_rule_may_delete_are_written_again(days, expires, is_reused):
    client, storage = bucket_with(ENCODED, days)
    client.head_object.return_value = {"Expiration": "soon"} if expires else {}
    assert EarlierBackups(storage, pytest.fail).has(DIGEST) == is_reused


def bucket_with(data, days=0):
    listed = {"Key": chunk_name(DIGEST), "LastModified": datetime.now(UTC) - timedelta(days)}
    client, storage = bucket({"Contents": [listed], "IsTruncated": False})
    client.get_object.return_value = {"Body": io.BytesIO(pack_chunk(data))}
    return client, storage


def test_a_damaged_object_is_not_reused():
    earlier = EarlierBackups(bucket_with(b"other rows")[1], pytest.fail)
    assert earlier.keep(DIGEST, ENCODED)
    assert earlier.damaged == {DIGEST}


def test_a_listing_has_all_pages():
    client, storage = bucket()
    pages = {
        None: {"Contents": [{"Key": "log/a"}], "IsTruncated": True, "NextContinuationToken": "next"},
        "next": {"Contents": [{"Key": "log/b"}], "IsTruncated": False},
    }
    client.list_objects_v2.side_effect = lambda **asked: pages[asked.get("ContinuationToken")]
    assert [*storage.names("log/")] == ["log/a", "log/b"]


def test_a_stalled_request_is_repeated_with_more_patience(monkeypatch):
    made = []

    def client_of(_service, config):
        made.append(config)
        is_hasty = config.read_timeout < 30
        return Mock(put_object=Mock(side_effect=ReadTimeoutError(endpoint_url="") if is_hasty else stored))

    stored = Mock()
    monkeypatch.setattr("boto3.client", client_of)
    S3Storage.open("s3://bucket").put("x", b"1")
    stored.assert_called_once_with(Bucket="bucket", Key="x", Body=b"1")
    assert max(made[0].read_timeout, made[0].connect_timeout) * made[0].retries["total_max_attempts"] <= 5


def test_a_folder_that_is_created_while_it_is_listed(tmp_path, monkeypatch):
    def scandir(path, true=os.scandir):
        try:
            return true(path)
        finally:
            os.makedirs(path, exist_ok=True)

    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", scandir)
        assert [*DirectoryStorage(tmp_path).names("backups/")] == []


def test_a_passing_error_is_not_taken_for_a_volume_that_is_gone(tmp_path, monkeypatch):
    (tmp_path / "backups").mkdir()
    errors, stat = [OSError(errno.ESTALE, "Stale file handle")], os.stat

    def failing(path, **options):
        if errors and str(path) == str(tmp_path / "backups"):
            raise errors.pop()
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", failing)
    assert DirectoryStorage(tmp_path).is_mounted()
