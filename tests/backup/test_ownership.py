"""Who may write to a backup location."""

import errno
import os
import shutil
from unittest.mock import Mock

import pytest

from flaredb.backup.ownership import OwnedStorage
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.local import directory_backups
from flaredb.local.directory_backups import timeline_of
from flaredb.wire.pd_states import BackupWriter
from tests.backup.bucket import Bucket
from tests.backup.logs import LOG, add_base, add_segments, ts

FORMAT_1 = b'{"format":1,"timeline":"original"}\n'


def writing(place, timeline="original", cluster_id=7, **known):
    return OwnedStorage(DirectoryStorage(place), str(place), BackupWriter(cluster_id, timeline, **known))


def test_a_copy_is_refused_until_the_location_is_handed_over(tmp_path):
    original, copy = writing(tmp_path), writing(tmp_path, "copy", has_used_place=True, is_copy=True)
    add_base(original, 1)
    assert (tmp_path / "owners/7").read_bytes() == FORMAT_1
    add_base(writing(tmp_path, "", cluster_id=8), 2, "8-1")
    with pytest.raises(StorageError, match=r"another copy.*delete .*/owners/7"):
        add_base(copy, 3)
    (tmp_path / "owners/7").unlink()
    add_base(copy, 3)
    with pytest.raises(StorageError, match="another copy"):
        original.delete("backups/any")


@pytest.mark.parametrize("is_mount_point", [False, True])
def test_a_location_that_has_vanished_is_not_created_again(tmp_path, is_mount_point):
    place = tmp_path / "place"
    add_base(running := writing(place), 1)
    place.rename(tmp_path / "away")
    if is_mount_point:
        place.mkdir()
    for storage in (running, writing(place, has_used_place=True)):
        with pytest.raises(StorageError, match="are gone"):
            add_base(storage, 2)
        with pytest.raises(StorageError, match="are gone"):
            storage.names("backups/")
    assert (place.exists(), [*place.glob("*")]) == (is_mount_point, [])
    (tmp_path / "away").rename(place)
    add_base(running, 2)


def test_a_location_of_0_4_is_adopted_but_not_by_a_copy_that_is_behind_its_log(tmp_path):
    add_base(DirectoryStorage(tmp_path), ts(1))
    add_segments(DirectoryStorage(tmp_path), 1, 3)
    with pytest.raises(StorageError, match="another copy"):
        writing(tmp_path, "copy", has_used_place=True, log=LOG, claimed_ts=ts(2)).names("log/")
    add_segments(writing(tmp_path, has_used_place=True, log=LOG, claimed_ts=ts(3)), 3, 4)
    assert (tmp_path / "owners/7").read_bytes() == FORMAT_1


@pytest.mark.parametrize(("data", "said"), [(b"\xff", "damaged"), (FORMAT_1.replace(b"1", b"2"), "later version")])
def test_an_owner_that_cannot_be_read_is_not_replaced(tmp_path, data, said):
    DirectoryStorage(tmp_path).put("owners/7", data)
    with pytest.raises(StorageError, match=said):
        add_base(writing(tmp_path), 1)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_what_root_writes_belongs_to_the_user_of_the_location(tmp_path):
    os.chown(tmp_path, 54321, 54322)
    add_segments(writing(tmp_path), 1, 2)
    assert {(each.stat().st_uid, each.stat().st_gid) for each in tmp_path.rglob("*")} == {(54321, 54322)}


def test_a_timeline_survives_a_rename_but_no_copy(tmp_path):
    (tmp_path / "a").mkdir()
    known = timeline_of(str(tmp_path / "a"), "")
    moved = (tmp_path / "a").rename(tmp_path / "b")
    moved.chmod(0o700)
    born_ns = moved.stat().st_mtime_ns
    while moved.stat().st_mtime_ns == born_ns:  # the kernel's clock ticks only every few milliseconds
        (moved / "file").touch()
        (moved / "file").unlink()
    assert timeline_of(str(moved), known) == known
    assert timeline_of(str(shutil.copytree(moved, tmp_path / "a")), known) != known


@pytest.mark.parametrize(("birth", "is_same"), [("5.000000123", True), ("5.000000000", False), ("", False)])
def test_only_an_exact_birth_time_outweighs_another_inode(tmp_path, monkeypatch, birth, is_same):
    monkeypatch.setattr(directory_backups, "_linux_birth", lambda _path: birth)
    assert (timeline_of(str(tmp_path), f"0-{birth}") == f"0-{birth}") == is_same


def owning(storage, timeline="original", **known):
    return OwnedStorage(storage, "place", BackupWriter(7, timeline, **known))


def test_the_owner_is_as_young_as_the_newest_backup(tmp_path):
    bucket = Bucket()
    for storage in (writing(tmp_path), owning(bucket.storage)):
        add_base(storage, 1)
    os.utime(tmp_path / "owners/7", (0, 0))
    for each in (writing(tmp_path), storage):
        add_base(each, 2)
    assert (tmp_path / "owners/7").stat().st_mtime >= max(each.stat().st_mtime for each in tmp_path.glob("backups/*"))
    assert [*bucket.objects][-1] == "owners/7"


@pytest.mark.parametrize("rule", ["delete files", "delete objects", "archive objects"])
@pytest.mark.parametrize("is_running", [False, True])
def test_after_a_rule_has_taken_everything_only_the_original_goes_on(tmp_path, rule, is_running):
    bucket = Bucket()
    storage = DirectoryStorage(tmp_path) if rule == "delete files" else bucket.storage
    add_base(running := owning(storage), 1)
    bucket.archive()
    for name in [*storage.names("")] if rule.startswith("delete") else ():
        storage.delete(name)
    with pytest.raises(StorageError, match="another copy"):
        add_base(owning(storage, "copy", has_used_place=True, is_copy=True), 2)
    add_base(running if is_running else owning(storage, has_used_place=True), 3)
    assert storage.get("owners/7") == FORMAT_1


def test_a_copy_that_lacks_a_backup_does_not_adopt_the_location(tmp_path):
    for timestamp in (1, 2):
        add_base(DirectoryStorage(tmp_path), timestamp, branch=0)
    with pytest.raises(StorageError, match=r"another copy.*set backup-place again"):
        add_base(writing(tmp_path, "old", is_copy=True, branch=0, claims=(1,)), 3)
    add_base(writing(tmp_path, "moved", is_copy=True, branch=0, claims=(1, 2)), 3)


@pytest.mark.parametrize("kind", ["directory", "directory without links", "bucket"])
def test_of_two_claimants_one_wins(tmp_path, monkeypatch, kind):
    storage = Bucket().storage if kind == "bucket" else DirectoryStorage(tmp_path)
    if kind == "directory without links":
        monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EPERM, "no links")))

    def get_and_be_overtaken(name):
        del storage.get
        try:
            return storage.get(name)
        finally:
            add_base(owning(storage), 1)

    storage.get = get_and_be_overtaken
    with pytest.raises(StorageError, match="another copy"):
        add_base(owning(storage, "copy"), 2)
    assert storage.get("owners/7") == FORMAT_1
    assert not [*tmp_path.glob("owners/.*")]


def test_a_server_without_conditional_writes_can_be_claimed():
    bucket = Bucket()
    bucket.has_conditions = False
    add_base(owning(bucket.storage), 1)
    assert bucket.objects["owners/7"] == FORMAT_1
