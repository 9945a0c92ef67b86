"""Who may write to a backup location."""

import os
import shutil

import pytest

from flaredb.backup.ownership import OwnedStorage
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.local.directory_timeline import timeline_of
from flaredb.wire.pd_states import BackupWriter
from tests.backup.logs import LOG, add_base, add_segments, ts

FORMAT_1 = b'{"format":1,"timeline":"original"}\n'


def writing(place, timeline="original", cluster_id=7, **known):
    return OwnedStorage(DirectoryStorage(place), str(place), BackupWriter(cluster_id, timeline, **known))


def test_a_copy_is_refused_until_the_location_is_handed_over(tmp_path):
    original, copy = writing(tmp_path), writing(tmp_path, "copy", has_used_place=True)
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
    (moved / "file").touch()
    assert timeline_of(str(moved), known) == known
    assert timeline_of(str(shutil.copytree(moved, tmp_path / "a")), known) != known
