"""A location with several clusters, or with a fork of one."""

import json
from unittest.mock import AsyncMock, Mock

import pytest

from flaredb.backup import create
from flaredb.backup.choice import RestorePoint, choose
from flaredb.backup.histories import UNKNOWN_BRANCH, ForkCheck
from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import BackupDamaged, find_backup
from flaredb.backup.plan import read_plan
from flaredb.backup.restore import CannotRestore
from flaredb.backup.reuse import EarlierBackups
from flaredb.backup.segments import list_segments
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.upkeep import keep_newest
from flaredb.store.replicas.lifecycle import empty_region
from flaredb.wire.backup_stream import Led, Read, RowsChunk
from flaredb.wire.pd_states import CLAIMS_MAX, BackupWriter
from flaredb.wire.snapshots import encode_chunk
from tests.backup.bucket import Bucket
from tests.backup.logs import LOG, add_base, add_segments, spans, ts
from tests.backup.test_places import ROWS, add_backup, add_chunk
from tests.cli.rig import run

FORK = ts(10)


@pytest.fixture
def storage(tmp_path):
    storage = DirectoryStorage(tmp_path)
    add_base(storage, ts(1), branch=0)
    add_segments(storage, 1, 3)
    return storage


def add_later(storage, log="7-2", branch=FORK):
    add_segments(storage, 11, 13, log=log)
    return add_base(storage, ts(11), log, branch=branch)


@pytest.mark.parametrize("moment", [None, RestorePoint("latest"), RestorePoint("timestamp", ts(12))])
@pytest.mark.parametrize(("log", "branch", "options"), [("8-1", 0, "8"), ("7-2", FORK, f"7 --branch {FORK}")])
def test_a_restore_lists_the_histories_and_asks(storage, moment, log, branch, options):
    later = add_later(storage, log, branch)
    with pytest.raises(CannotRestore, match=f"\n  --cluster 7.*\n  --cluster {options}: newest backup {later.id}"):
        choose(storage, moment)
    with pytest.raises(StorageError, match="different histories"):
        find_backup(storage, "")
    assert choose(storage, moment, "", later.cluster_id, branch).manifest == later
    assert choose(storage, moment, later.id).manifest == later
    with pytest.raises(CannotRestore, match="no such backup"):
        choose(storage, moment, later.id, 7, 0)
    first = choose(storage, RestorePoint("latest"), "", 7, 0)
    assert (first.replay.ts, first.raw.timestamp) == (ts(3), ts(1))


def test_damage_does_not_choose_the_other_cluster(storage):
    add_later(storage, "8-1", 0)
    for name in ("owners/7", "owners/8", f"backups/{ts(1):020d}.json"):
        storage.put(name, b"")
    with pytest.raises(CannotRestore, match=r"damaged.*confirm --cluster 8"):
        choose(storage, None)


@pytest.mark.parametrize("cluster_id", [0, 7])
def test_damage_does_not_choose_the_other_branch(storage, cluster_id):
    later = add_later(storage)
    storage.put(f"backups/{ts(1):020d}.json", b"")
    with pytest.raises(CannotRestore, match=f"damaged.*confirm --cluster 7 --branch {FORK}"):
        choose(storage, RestorePoint("latest"), "", cluster_id)
    assert choose(storage, RestorePoint("latest"), "", cluster_id, FORK).manifest == later


def test_a_branch_keeps_its_log_while_its_backups_are_archived():
    bucket = Bucket()
    add_base(storage := bucket.storage, ts(1), branch=0)
    bucket.archive()
    add_segments(storage, 1, 3)
    add_later(storage)
    assert LogUpkeep(storage, Pace(window_ms=1_000)).run("7-2", ts(13))
    assert len(list_segments(storage, LOG)) == 2


async def test_a_branch_takes_no_region_from_another(tmp_path, monkeypatch):
    """A store that is resumed from an image of its memory reaches the same term and index with other rows."""
    storage, pd = DirectoryStorage(tmp_path), AsyncMock(cluster_id=7)
    pd.gc_safe_point.return_value = 0

    async def back_up(value, branch):
        async def read(_wanted):
            yield RowsChunk(0, 1, 2, encode_chunk(0, [(b"k", value)]))

        part = create._Part(Mock(read=read), Led(b"", 5, 9), empty_region(1), Read(b"", b""), process=3)
        monkeypatch.setattr(create, "_catch_cut", AsyncMock(return_value=create._Cut([part])))
        return (await create.create_backup(pd, storage, create.Options(claim=lambda *_: branch))).regions

    original, resumed = await back_up(b"1", 0), await back_up(b"2", FORK)
    assert resumed != original
    assert await back_up(b"not read", FORK) == resumed


def test_what_0_5_writes_after_a_fork_joins_a_branch_only_by_its_log(storage):
    add_later(storage)
    made = [add_base(storage, ts(second), log) for second, log in ((2, ""), (12, "7-2"), (14, ""))]
    assert [read_plan(storage).histories[each.id].branch for each in made] == [0, FORK, UNKNOWN_BRANCH]


def test_a_branch_is_pruned_only_after_its_backups_were_removed(storage):
    add_base(storage, ts(2), "", branch=0)
    later, upkeep = add_later(storage), LogUpkeep(storage, Pace(window_ms=1_000))
    assert upkeep.run("7-2", ts(13))
    upkeep.prune(7, ts(13), FORK)
    assert keep_newest(storage, later, 1) == []
    assert spans(storage) == [(1, 3), (11, 13)]
    storage.delete(f"backups/{ts(1):020d}.json")
    assert upkeep.run("7-2", ts(13))
    assert not list_segments(storage, LOG)


def test_list_show_and_verify_tell_of_both(storage, tmp_path):
    add_later(storage)
    assert [each["branch"] for each in json.loads(run("backup", "list", str(tmp_path), "-o", "json").out)] == [0, FORK]
    assert f"Window of cluster 7, branch {FORK}: " in run("backup", "list", str(tmp_path), "-o", "table").out
    assert "--branch 0" in run("backup", "show", str(tmp_path)).err
    assert f"also whole: {ts(1):020d}" in run("backup", "verify", str(tmp_path)).out


@pytest.mark.parametrize(
    ("known", "is_behind"),
    [
        ({"claims": (ts(1),), "log": LOG, "claimed_ts": ts(3)}, False),
        ({"claims": (ts(1),), "log": LOG, "claimed_ts": ts(2)}, True),
        ({"claims": (ts(5),)}, True),
        ({"claims": tuple(range(ts(5), ts(5) + CLAIMS_MAX))}, False),
        ({"branch": FORK, "claims": ()}, False),
        ({}, False),
    ],
)
def test_a_writer_is_behind_if_its_branch_has_what_pd_does_not_know(storage, known, is_behind):
    add_base(storage, ts(2))
    add_later(storage, "8-1", 0)
    assert ForkCheck(storage).is_behind(BackupWriter(7, **known)) == is_behind


def test_archived_backups_stop_neither_backups_nor_restores():
    bucket = Bucket()
    storage = bucket.storage
    add_backup(storage, "1", old := add_chunk(storage, ROWS))
    bucket.archive()
    earlier = EarlierBackups(storage, pytest.fail)
    assert (earlier.regions(7), earlier.has(old.sha256), earlier.damaged) == ({}, False, set())
    add_backup(storage, "2")
    add_segments(storage, 11, 13)
    add_base(storage, ts(11))
    assert LogUpkeep(storage, Pace()).run(LOG, ts(13))
    assert choose(storage, RestorePoint("latest")).replay.ts == ts(13)
    assert keep_newest(storage, find_backup(storage, ""), 1) == ["2"]
    assert [*storage.names("chunks/")], "the archived backup needs them once it is retrieved"
    with pytest.raises(BackupDamaged, match="is archived"):
        choose(storage, None, "1")
