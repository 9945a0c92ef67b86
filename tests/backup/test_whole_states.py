"""A restore brings back a whole state that was meant, or changes nothing. No backup holds half of a restore."""

# ruff: noqa: F811

import json
import re
from unittest.mock import Mock

import pytest
from botocore.parsers import ResponseParserError

import flaredb
from flaredb.backup import create
from flaredb.backup.choice import RestorePoint, choose
from flaredb.backup.committing import Committer
from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import BackupDamaged, backup_ids
from flaredb.backup.restore import CannotRestore
from flaredb.backup.s3_storage import S3Storage
from flaredb.backup.segments import Segment, list_segments, write_segment
from flaredb.backup.shortfall import check_no_half
from flaredb.backup.storage import DirectoryStorage, FileMissing, StorageError
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from flaredb.model.restores import HalfRestored, Restore
from flaredb.status.pd_http import Pd
from tests.backup.bucket import Bucket, refusal
from tests.backup.logs import LOG, add_base, ts
from tests.backup.test_expiring import db  # noqa: F401
from tests.backup.test_moments import Log
from tests.backup.test_restore import PREFIX, cluster, shop  # noqa: F401
from tests.cli.rig import run
from tests.patience import HANG_S

process = pytest.mark.process
LATEST = ("--as-of", "latest")
ROWS = {b"account/1": b"1", b"order/1": b"2"}


def back_up(shop, place, *words):
    return json.loads(shop.backup("create", place, *words, "-o", "json"))["id"]


@pytest.fixture
def begin_restore(shop):
    return lambda *keys: Pd(shop.cluster.url).post("/backups/restores", {"restore": Restore(*map(bytes.hex, keys))})


@process
def test_a_backup_of_a_part_is_restored_only_if_it_is_meant(shop, db, tmp_path):
    db.put_many(ROWS)
    moment, whole = shop.now_ts(), back_up(shop, tmp_path)
    db.put(b"order/1", b"newer")
    part = back_up(shop, tmp_path, *PREFIX)
    shop.wipe()
    for words in ((), ("--prefix", "o"), ("--prefix", "account/"), ("--as-of", moment), (part, "--prefix", "o")):
        told = shop.backup("restore", tmp_path, *words, code=1)
        assert (f"{part} has only [order/, order0)" in told, whole in told, dict(db.scan())) == (True, True, {})
    for words in ((part,), PREFIX, (*LATEST, *PREFIX)):
        shop.backup("restore", tmp_path, *words, "--replace")
        assert dict(db.scan()) == {b"order/1": b"newer"}
    shop.backup("restore", tmp_path, *LATEST, "--replace")
    assert dict(db.scan()) == ROWS


@process
def test_a_backup_is_not_taken_for_the_newest_state_once_the_log_has_later_commits(shop, db, tmp_path):
    db.put_many(ROWS)
    log = Log(shop, db, tmp_path)
    shop.backup("restore", tmp_path, "--replace", "--prefix", "account/")
    db.delete_range(prefix=b"order/")
    write_segment(log.storage, Segment("one", log.until, end := shop.now_ts(), 1), [], ranges=[(end, 1, b"o", b"p")])
    (base,) = backup_ids(log.storage)
    for words in ((), PREFIX):
        told = shop.backup("restore", tmp_path, "--replace", *words, code=1)
        assert (base in told, "--as-of latest" in told, b"order/1" in db) == (True, True, False)
    shop.backup("restore", tmp_path, "--replace", "--prefix", "account/")
    shop.backup("restore", tmp_path, base, "--replace")
    assert dict(db.scan()) == ROWS


@process
def test_latest_does_not_stop_before_commits_that_lack_a_base(shop, db, tmp_path):
    db.put_many(ROWS)
    log = Log(shop, db, tmp_path)
    later, since = f"{Pd(shop.cluster.url).cluster().id}-2", log.until + 10
    write_segment(log.storage, Segment(later, since, since + 1, 0), [])
    shop.backup("restore", tmp_path, *LATEST, "--replace")
    write_segment(log.storage, Segment(later, since + 1, since + 2, 1), [(since + 2, since, b"order/1", b"3", 0)])
    shop.wipe()
    assert f"--as-of {log.until}" in shop.backup("restore", tmp_path, *LATEST, code=1)
    shop.backup("restore", tmp_path, code=1)
    for words in (("--as-of", log.until), (*backup_ids(log.storage), *LATEST)):
        shop.backup("restore", tmp_path, *words, "--replace")
        assert dict(db.scan()) == ROWS


@process
def test_a_restore_of_nothing_succeeds_only_for_a_database_that_had_nothing(shop, db, tmp_path):
    back_up(shop, tmp_path)
    shop.backup("restore", tmp_path)
    db.put_many(ROWS)
    useful = back_up(shop, tmp_path)
    shop.wipe()
    assert "no live row" in shop.backup("restore", tmp_path, "--prefix", "typo/", code=1)
    back_up(shop, tmp_path)
    assert useful in shop.backup("restore", tmp_path, code=1)


@process
def test_no_backup_is_made_of_an_unfinished_restore(shop, db, tmp_path, begin_restore):
    db.put_many(ROWS)
    whole = [back_up(shop, tmp_path), back_up(shop, tmp_path)]
    begin_restore(b"order/1", b"order/2")
    for words in ((), PREFIX):
        assert "flaredb backup abandon" in shop.backup("create", tmp_path, "--keep", 1, *words, code=1)
    assert backup_ids(DirectoryStorage(tmp_path)) == whole
    back_up(shop, tmp_path / "other", "--end", "order/1")
    shop.backup("restore", tmp_path, "--replace")
    back_up(shop, tmp_path)


@process
@pytest.mark.parametrize("is_under_way_before", [False, True])
def test_a_restore_that_begins_or_ends_around_the_moment_is_noticed(
    shop, tmp_path, begin_restore, monkeypatch, is_under_way_before
):
    def check_cover(*_):
        Pd(shop.cluster.url).post("/backups/restores", {"restore": Restore("", ""), "is_over": is_under_way_before})

    if is_under_way_before:
        begin_restore(b"", b"")
    monkeypatch.setattr(create, "_check_cover", check_cover)
    assert "is unfinished" in shop.backup("create", tmp_path, code=1)


@process
def test_no_moment_of_the_log_is_the_half_of_a_restore(tmp_path, monkeypatch):
    place, rows = tmp_path / "backups", {**ROWS, b"order/2": b"3"}

    def command(target, *words, code=0):
        ran = run(*map(str, words), "--db", str(tmp_path / target))
        assert ran.code == code, ran
        return ran.out + ran.err

    def logged_moment():
        with shop.snapshot() as snapshot:
            ts = snapshot.ts
        assert wait_until(lambda: any(each.until > ts for each in find_windows(DirectoryStorage(place))), HANG_S)
        return ts

    async def commit(self, live, history, true=Committer._commit):
        await true(self, live[:1], history)
        raise StorageError("killed")

    with flaredb.open(tmp_path / "shop") as shop, flaredb.open(tmp_path / "other") as other:
        shop.put_many(rows)
        command("shop", "ctl", "config", "set", "backup-window", "1d")
        command("shop", "ctl", "config", "set", "backup-place", place)
        logged_moment()  # the window may begin later
        restore = ("backup", "restore", place, "--replace")
        repeated = (*restore, *PREFIX, "--as-of", logged_moment())
        with monkeypatch.context() as patch:
            patch.setattr(Committer, "_commit", commit)
            assert "killed" in command("shop", *repeated, code=1)
        half = logged_moment()
        for target in ("other", "shop"):
            told = command(target, *restore, *LATEST, code=1)
            assert ("[order/, order0)" in told, dict(other.scan())) == (True, {})
        command("other", *restore, *LATEST, "--prefix", "account/")
        command("other", *restore, *PREFIX, "--as-of", re.search(r"--as-of (\d+)", told)[1])
        assert dict(other.scan()) == rows

        command("shop", *repeated)
        whole = logged_moment()
        assert "was unfinished" in command("other", *restore, "--as-of", half, code=1)
        for moment in (whole, "latest"):
            other.delete(b"order/2")
            command("other", *restore, "--as-of", moment)
            assert dict(other.scan()) == rows


def test_the_half_of_a_restore_stays_known_when_segments_are_joined(tmp_path):
    storage, half = DirectoryStorage(tmp_path), HalfRestored(Restore("61", "62"), ts(2) + 5)
    add_base(storage, ts(1))
    for second in range(20):
        known = [half._replace(until=ts(6) + 5) if second >= 6 else half]
        write_segment(storage, Segment(LOG, ts(second), ts(second + 1), 0), [], halves=known)
    for _ in range(3):
        for moment in (ts(2) + 6, ts(4), ts(6) + 4):
            choice = choose(storage, RestorePoint("timestamp", moment))
            check_no_half(storage, choice, b"b", b"")
            with pytest.raises(CannotRestore, match=f"--as-of {half.since}"):
                check_no_half(storage, choice, b"", b"")
        for moment in (ts(2) + 5, ts(6) + 5):
            check_no_half(storage, choose(storage, RestorePoint("timestamp", moment)), b"", b"")
        assert LogUpkeep(storage, Pace(upkeep_ms=10_000)).run(LOG, ts(20))
    assert len(list_segments(storage)) < 5


@process
def test_only_those_who_have_raw_data_read_of_it(shop, db, tmp_path):
    db.put_many(ROWS)
    log = Log(shop, db, tmp_path)
    told = [
        shop.backup("restore", tmp_path, code=1),
        shop.backup("restore", tmp_path, *LATEST, "--replace"),
        shop.backup("restore", tmp_path, "--as-of", log.until, "--replace"),
        shop.backup("restore", tmp_path, "--as-of", log.until, "--replace", "--prefix", "typo/", code=1),
        shop.backup("list", tmp_path, "-o", "table"),
        run("backup", "restore", "--help").out,
    ]
    assert [text for text in told if "raw" in text.lower() or "only the database" in text] == []


@pytest.mark.parametrize("last", [{}, {"Contents": []}, ResponseParserError("no XML")])
def test_only_the_word_of_s3_ends_a_listing(last):
    client = Mock()
    client.list_objects_v2.side_effect = [{"IsTruncated": True, "NextContinuationToken": "1"}, last]
    with pytest.raises(StorageError, match="cannot be listed"):
        list(S3Storage([client], "bucket", "").names("backups/"))


@pytest.mark.parametrize("code", ["404", "NoSuchKey"])
def test_a_listed_backup_that_cannot_be_fetched_is_not_passed_over(monkeypatch, code):
    def get_object(true=Bucket.get_object, **asked):
        if newest.id in asked["Key"]:
            raise refusal(code)
        return true(bucket, **asked)

    bucket = Bucket()
    add_base(bucket.storage, ts(1))
    newest = add_base(bucket.storage, ts(2))
    monkeypatch.setattr(bucket, "get_object", get_object)
    with pytest.raises((StorageError, BackupDamaged), match=newest.id) as raised:
        choose(bucket.storage, None)
    assert raised.type is not FileMissing
