"""Backups to a disk that has little space."""

import os

import pytest

from flaredb.backup.histories import History
from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import backup_ids, chunk_name, known_chunks, write_manifest
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.upkeep import keep_last_good, verify
from flaredb.engine.ballast import FileSystem
from flaredb.model.limits import MIB
from flaredb.testing import Cluster
from tests.backup.logs import add_base, add_segments, spans, ts
from tests.backup.test_places import ROWS, add_backup, add_chunk
from tests.cli.rig import run
from tests.patience import HANG_S


@pytest.mark.process
def test_a_backup_that_does_not_fit_leaves_nothing_and_displaces_only_what_it_may(tmp_path, monkeypatch):
    def back_up(room, keep):
        """``room``: for so many backups, besides the reserve."""

        def small_disk(_path):
            used = sum(each.stat().st_size for each in tmp_path.glob("chunks/*/[!.]*"))
            free = 40 * MIB + int(room * 30_000) - used
            return FileSystem(160 * MIB, free, free)

        monkeypatch.setattr("flaredb.backup.storage.file_system", small_disk)
        db.put_many({key: os.urandom(10_000) for key in (b"a", b"h", b"z")})
        return run("backup", "create", str(tmp_path), "--keep", str(keep), "--pd", cluster.url)

    storage = DirectoryStorage(tmp_path)
    with Cluster(1, split_keys=["g", "p"]) as cluster, cluster.connect(timeout=HANG_S) as db:
        assert back_up(1.5, keep=1).code == 0
        (first,), files = backup_ids(storage), [*storage.names("")]
        assert "its disk is full" in back_up(1.5, keep=1).err
        assert [*storage.names("")] == files
        assert back_up(2.5, keep=2).code == 0
        assert f"deleted {first}" in back_up(2.5, keep=2).out
        assert len(backup_ids(storage)) == 2


@pytest.mark.parametrize(("damaged", "kept"), [("", "3"), ("3", "23"), ("123", "123")])
def test_pruning_without_a_new_backup_keeps_the_last_good_one(tmp_path, damaged, kept):
    storage = DirectoryStorage(tmp_path)
    for name in "123":
        add_backup(storage, name, chunk := add_chunk(storage, ROWS * int(name)))
        if name in damaged:
            storage.put(chunk_name(chunk.sha256), b"")
    add_chunk(storage, ROWS[:1])  # of a backup that was killed
    keep_last_good(storage, (History(7, 0), "", ""), 1)
    assert (backup_ids(storage), len(known_chunks(storage))) == ([*kept], len(kept))


def test_a_log_that_has_stopped_is_pruned_down_to_its_last_base(tmp_path):
    storage = DirectoryStorage(tmp_path)
    add_segments(storage, 0, 9)
    for second in (1, 6):
        add_base(storage, ts(second))
    LogUpkeep(storage, Pace()).prune(7, ts(1_000))
    assert spans(storage) == [(6, 9)]


@pytest.mark.process
def test_a_manifest_that_arrives_after_its_backup_has_failed_finds_its_chunks(tmp_path, monkeypatch):
    late = []

    def time_out(*arguments):
        late.extend(arguments)
        raise StorageError("no response")

    monkeypatch.setattr("flaredb.backup.create.write_manifest", time_out)
    with Cluster(1) as cluster, cluster.connect(timeout=HANG_S) as db:
        db.put(b"key", b"value")
        assert "no response" in run("backup", "create", str(tmp_path), "--pd", cluster.url).err
    write_manifest(*late)
    assert not verify(*late)
