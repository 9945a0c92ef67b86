"""A restore follows a line of successors, and never chooses between competitors."""

from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from flaredb.backup.choice import Choice, RestorePoint, choose
from flaredb.backup.gaps import gaps_after_restore
from flaredb.backup.histories import History
from flaredb.backup.manifest import Chunk, RegionBackup, find_backup, write_manifest
from flaredb.backup.restore import CannotRestore
from flaredb.backup.segments import Segment, write_segment
from flaredb.backup.storage import DirectoryStorage
from flaredb.backup.succession import acknowledge, ancestors_after
from flaredb.cli.backup.restore import _is_whole
from flaredb.model.restores import ANCESTORS_MAX
from flaredb.wire.pd_states import BackupWriter
from tests.backup.bucket import Bucket
from tests.backup.logs import LOG, add_base, add_segments, changes_of, ts
from tests.backup.test_restore import PREFIX, cluster, rewrite, shop  # noqa: F401

LATEST = RestorePoint("latest")


@pytest.fixture(params=["directory", "bucket"])
def storage(request, tmp_path):
    return DirectoryStorage(tmp_path) if request.param == "directory" else Bucket().storage


def back_up(storage, cluster_id, second, *restored, until=0, branch=0, keys=None, **more):
    """A backup of a cluster into which these backups were restored, one after the other."""
    ancestors = ()
    for each in restored:
        ancestors = ancestors_after(BackupWriter(cluster_id, ancestors=ancestors), each, until)
    storage.put(f"owners/{cluster_id}", b"")
    made = add_base(storage, ts(second), f"{cluster_id}-{branch + 1}", branch=branch, ancestors=ancestors, **more)
    if keys:
        write_manifest(storage, made := replace(made, log="", start_key=keys[0], end_key=keys[1]))
    return made


def assert_competitors(storage, first, second, moments=(None, LATEST)):
    for moment in moments:
        with pytest.raises(CannotRestore, match=f"choose --cluster {first} or --cluster {second}, or"):
            choose(storage, moment)


def test_a_line_is_followed_past_deleted_and_damaged_backups(storage):
    line = [back_up(storage, 9, 1)]
    for second in (2, 3, 4):
        line.append(back_up(storage, 10 - second, second, choose(storage, None).manifest))
    assert choose(storage, None, cluster_id=9).manifest == line[0]
    storage.delete(f"backups/{line[1].id}.json")
    storage.put(f"backups/{line[2].id}.json", b"")
    assert choose(storage, None).manifest == choose(storage, LATEST).manifest == line[3]
    storage.put(f"backups/{ts(3) + 1:020d}.json", b"")
    with pytest.raises(CannotRestore, match="may be another cluster's"):
        choose(storage, None)


def test_a_line_may_be_longer_than_a_manifest_tells():
    last = back_up(storage := Bucket().storage, 1, 1)
    for number in range(2, ANCESTORS_MAX + 4):
        last = back_up(storage, number, number, last)
    assert (choose(storage, None).manifest, len(last.ancestors)) == (last, ANCESTORS_MAX)


def test_two_successors_are_competitors_until_one_is_restored_from_the_other(storage):
    parent = back_up(storage, 7, 1)
    first = back_up(storage, 8, 2, parent)
    back_up(storage, 9, 3, parent)
    assert_competitors(storage, 8, 9)
    assert back_up(storage, 9, 4, parent, first) == choose(storage, None).manifest


@pytest.mark.parametrize("second", [2, 4])
@pytest.mark.parametrize("keys", [None, ("61", "62")])
def test_a_parent_with_a_later_backup_is_a_competitor(storage, second, keys):
    back_up(storage, 8, 3, back_up(storage, 7, 1))
    back_up(storage, 7, second, keys=keys)
    assert_competitors(storage, 7, 8)


def test_a_parents_log_makes_it_a_competitor_only_by_later_changes(storage):
    child = back_up(storage, 8, 5, back_up(storage, 7, 1), until=ts(3))
    write_segment(storage, Segment(LOG, ts(1), ts(8), 2), changes_of(1, 3))
    assert choose(storage, LATEST).manifest == child
    assert_competitors(storage, 7, 8, [RestorePoint("timestamp", ts(5))])
    add_segments(storage, 8, 9)
    assert_competitors(storage, 7, 8)


def test_a_moment_is_taken_from_the_cluster_of_its_time(storage):
    back_up(storage, 8, 5, back_up(storage, 7, 1), until=ts(3))
    add_segments(storage, 1, 3)
    add_segments(storage, 5, 7, log="8-1")
    moments = RestorePoint("timestamp", ts(2)), RestorePoint("timestamp", ts(6)), LATEST
    assert [choose(storage, each).manifest.cluster_id for each in moments] == [7, 8, 8]
    with pytest.raises(CannotRestore, match="does not have"):
        choose(storage, RestorePoint("timestamp", ts(4)))


def test_a_restore_replaces_the_ancestors(storage):
    parent = back_up(storage, 6, 1)
    child = back_up(storage, 7, 2, parent)
    back_up(storage, 8, 3, child, parent)
    assert_competitors(storage, 7, 8)
    back_up(storage, 8, 5, child, back_up(storage, 9, 4))
    assert_competitors(storage, 7, 8)


def test_going_back_to_an_own_backup_undoes_only_later_restores(storage):
    own = back_up(storage, 8, 2, parent := back_up(storage, 6, 1))
    assert back_up(storage, 8, 3, parent, own) == choose(storage, None).manifest
    back_up(storage, 8, 5, back_up(storage, 7, 4), own)
    assert_competitors(storage, 7, 8)


def test_trying_both_branches_continues_only_the_last(storage):
    back_up(storage, 8, 4, back_up(storage, 7, 1), back_up(storage, 7, 3, branch=ts(2)))
    assert_competitors(storage, "7 --branch 0", 8)


def test_a_commit_during_the_restored_backup_may_be_only_in_the_log(storage):
    parent = back_up(storage, 7, 1, timestamp=ts(3))
    write_segment(storage, Segment(LOG, ts(1), ts(4), 1), changes_of(1, 2))
    back_up(storage, 8, 5, parent)
    assert_competitors(storage, 7, 8)
    assert back_up(storage, 8, 6, parent, until=ts(4)) == choose(storage, None).manifest


def test_ancestors_and_acknowledgements_as_0_7_stored_them():
    """Cluster 7 has an acknowledged fork, from which cluster 8 was restored. Never rewrite these files."""
    storage = DirectoryStorage(Path(__file__).parent / "testdata" / "succession")
    assert (choose(storage, None).manifest.cluster_id, choose(storage, None, cluster_id=7).manifest.branch) == (
        8,
        ts(2),
    )


def test_a_range_continues_only_a_history_without_other_keys(storage):
    keys = "61", "62"
    assert back_up(storage, 8, 3, back_up(storage, 7, 2, keys=keys), keys=keys) == choose(storage, None).manifest
    back_up(storage, 7, 1)
    assert_competitors(storage, 7, 8)
    back_up(storage, 8, 5, back_up(storage, 7, 4), keys=keys)
    assert_competitors(storage, 7, 8)


def test_a_restore_that_leaves_raw_data_out_is_partial(tmp_path):
    backup = back_up(DirectoryStorage(tmp_path), 7, 1)
    with_raw = replace(backup, regions=[RegionBackup(1, "", "", 1, 1, 1, 1, [Chunk("", "default", 1, 1)])])
    choices = Choice(backup, ts(1)), Choice(with_raw), Choice(with_raw, ts(1))
    assert [_is_whole(each, b"", b"") for each in choices] == [True, True, False]


def test_the_gap_of_a_whole_restore_shows_the_parent_of_an_old_backup(storage):
    parent = back_up(storage, 7, 1, versions_since=0)
    back_up(storage, 8, 3, version_gaps=gaps_after_restore(parent, b"a", b"b", 0, ts(2)))
    assert_competitors(storage, 7, 8)
    child = back_up(storage, 8, 3, version_gaps=gaps_after_restore(parent, b"", b"", 0, ts(2)))
    assert choose(storage, None).manifest == child


@pytest.mark.parametrize("other", [0, ts(5)])
def test_an_acknowledged_fork_is_chosen_until_another_branch_goes_on(storage, other):
    former, fork = back_up(storage, 7, 1), back_up(storage, 7, 3, branch=ts(2))
    assert_competitors(storage, "7 --branch 0", f"7 --branch {ts(2)}")
    acknowledge(storage, History(7, ts(2)), ts(4))
    assert (choose(storage, None).manifest, choose(storage, None, branch=0).manifest) == (fork, former)
    back_up(storage, 7, 6, branch=other)
    assert_competitors(storage, *(f"7 --branch {each}" for each in sorted((other, ts(2)))))


def test_nothing_is_acknowledged_in_a_location_that_the_cluster_has_not_used(storage):
    acknowledge(storage, History(7, ts(2)), ts(4))
    assert not [*storage.names("acknowledged/")]


@pytest.mark.process
@pytest.mark.thorough
def test_only_a_whole_restore_makes_a_cluster_the_successor(shop, tmp_path):  # noqa: F811
    shop.write(b"1")
    shop.backup("create", tmp_path)
    rewrite(tmp_path, cluster_id=1)
    parent = find_backup(DirectoryStorage(tmp_path), "").id
    for words in (PREFIX, ("--into-prefix", "copy/"), ()):
        shop.backup("restore", tmp_path, parent, "--replace", *words)
        shop.backup("create", tmp_path)
        assert ("more than one history" in shop.backup("show", tmp_path)) == bool(words)
    assert parent not in shop.backup("restore", tmp_path, "--replace")


@pytest.mark.parametrize("moment", [None, LATEST, RestorePoint("timestamp", ts(6))])
def test_a_living_cluster_gets_its_successors_data_only_by_name(storage, moment):
    trial = back_up(storage, 8, 5, back_up(storage, 7, 1))
    add_segments(storage, 5, 7, log="8-1")
    for branch in (None, 0):
        with pytest.raises(CannotRestore, match=r"--cluster 7 or --cluster 8.*own is --cluster 7"):
            choose(storage, moment, branch=branch, target=lambda: History(7, 0))
    for target, how in ((7, {"cluster_id": 8}), (7, {"backup_id": trial.id}), (8, {}), (9, {})):
        assert choose(storage, moment, **how, target=partial(History, target, 0)).manifest == trial


@pytest.mark.parametrize("target", [7, 8])
def test_a_moment_of_the_targets_own_past_needs_no_option(storage, target):
    back_up(storage, 8, 5, parent := back_up(storage, 7, 1), until=ts(3))
    add_segments(storage, 1, 3)
    assert choose(storage, RestorePoint("timestamp", ts(2)), target=lambda: History(target, 0)).manifest == parent


def test_a_living_cluster_is_a_competitor_of_its_acknowledged_copy(storage):
    back_up(storage, 7, 1)
    fork = back_up(storage, 7, 3, branch=ts(2))
    acknowledge(storage, History(7, ts(2)), ts(4))
    with pytest.raises(CannotRestore, match="own is --cluster 7 --branch 0"):
        choose(storage, None, cluster_id=7, target=lambda: History(7, 0))
    assert choose(storage, None, target=lambda: History(7, ts(2))).manifest == fork


def test_a_cluster_whose_backups_are_damaged_does_not_get_its_successors(storage):
    trial = back_up(storage, 8, 2, own := back_up(storage, 7, 1))
    storage.put(f"backups/{own.id}.json", b"")
    with pytest.raises(CannotRestore, match=r"damaged or gone.*confirm --cluster 8"):
        choose(storage, None, target=lambda: History(7, 0))
    assert choose(storage, None, cluster_id=8, target=lambda: History(7, 0)).manifest == trial


@pytest.mark.process
@pytest.mark.thorough
def test_the_restore_command_knows_its_target(shop, tmp_path):  # noqa: F811
    shop.write(b"1")
    shop.backup("create", tmp_path)
    own = find_backup(storage := DirectoryStorage(tmp_path), "")
    ancestors = ancestors_after(BackupWriter(1), own, 0)
    write_manifest(storage, replace(own, id=own.id + "1", cluster_id=1, ancestors=ancestors))
    for words in ((), PREFIX, ("--into-prefix", "copy/"), ("--as-of", "latest")):
        assert f"own is --cluster {own.cluster_id}" in shop.backup("restore", tmp_path, "--replace", *words, code=1)
    shop.backup("restore", tmp_path, "--replace", "--cluster", own.cluster_id)
