"""Restores of a moment in a window, and under another prefix. The logs are written here, from a watch."""

# ruff: noqa: F811

import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from random import Random

import pytest

import flaredb
from flaredb.backup import last_changes
from flaredb.backup.choice import RestorePoint, choose, period_of
from flaredb.backup.cluster_rows import ClusterRows
from flaredb.backup.last_changes import LastChanges
from flaredb.backup.manifest import Manifest, find_backup, write_manifest
from flaredb.backup.restore import CannotRestore
from flaredb.backup.segments import Segment, list_segments, write_segment
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.times import timestamp_of
from flaredb.backup.windows import find_windows
from flaredb.errors import WatchLostError
from flaredb.local.waiting import wait_until
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET, Offset
from flaredb.tuples import pack
from tests.backup.shop import CENTURY_S, LONG, ORDERS, RAW
from tests.backup.test_expiring import db, with_times  # noqa: F401
from tests.backup.test_restore import PREFIX, cluster, old, rewrite, shop  # noqa: F401
from tests.cli.rig import run
from tests.integration.test_backup import damage
from tests.patience import HANG_S

process = pytest.mark.process


class Log:
    """A base of what the database holds now, and then a segment at each call."""

    def __init__(self, shop, db, place):
        self.shop, self.db, self.storage = shop, db, DirectoryStorage(place)
        shop.backup("create", place)
        rewrite(place, log="one")
        self.until = find_backup(self.storage, "").versions_until
        self.save()

    def save(self):
        """Returns the last timestamp, and the pairs of a snapshot then."""
        with self.db.snapshot() as snapshot:
            ts, pairs = snapshot.ts, list(snapshot.scan_with_expiry())
        changes = []
        with self.db.watch(after=self.until) as watch:
            self.db.put(b"~", b"")
            self.db.delete(b"~")
            for event in watch:
                if event.commit_ts > ts:
                    break
                if not event.expired:
                    changes.append((*event.position, event.value, round((event.expires_at or 0) * 1000)))
        write_segment(self.storage, Segment("one", self.until, ts, len(changes)), changes)
        self.until = ts
        return ts, pairs


@process
def test_each_moment_equals_its_snapshot(shop, db, tmp_path):
    db.put_many({b"account/1": b"base", b"order/1": LONG, b"order/2": b"base", b"order/3": b"base"})
    db.put(b"order/4", LONG, ttl=CENTURY_S)
    shop.db.put(b"plain", b"base")
    log = Log(shop, db, tmp_path)
    moments = [log.save()]
    db.put_many({b"order/1": b"short", b"order/2": LONG, b"zone": LONG}, ttl=CENTURY_S)
    db.persist(b"order/4")
    db.put(b"order/3", b"brief", ttl=0.05)
    assert wait_until(lambda: db.get(b"order/3") is None, HANG_S)
    moments.append(log.save())
    db.delete_range(prefix=b"order/")
    db.put(b"order/5", b"")
    moments.append(log.save())
    shop.db.put(b"plain", b"later")
    for ts, pairs in moments:
        told = shop.backup("restore", tmp_path, "--as-of", ts, "--replace")
        assert (with_times(shop), shop.db.get(b"plain")) == (pairs, b"later")
        assert "raw data is only in periodic backups, and was left alone" in told
    shop.backup("restore", tmp_path, "--as-of", moments[1][0], "--replace", *PREFIX)
    assert with_times(shop) == moments[1][1]
    assert "--as-of latest" in shop.backup("restore", tmp_path, "--replace", code=1)
    shop.wipe()
    told = json.loads(shop.backup("restore", tmp_path, "--as-of", "latest", "-o", "json"))
    assert (with_times(shop), shop.db.get(b"plain"), told["timestamp"]) == (moments[2][1], b"base", log.until)


@process
def test_a_time_means_the_same_as_for_a_snapshot(shop, db, tmp_path):
    log = Log(shop, db, tmp_path)
    with db.transaction() as txn:
        txn.put(b"price", b"wrong")
    began = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=txn.commit_ts >> LOGICAL_BITS)
    assert wait_until(lambda: shop.now_ts() > txn.commit_ts + (2 << LOGICAL_BITS), HANG_S)
    log.save()
    for microseconds in (0, 1, 500, 999):
        moment = began + timedelta(microseconds=microseconds)
        with db.snapshot(at=moment) as snapshot:
            assert choose(log.storage, RestorePoint("time", timestamp_of(str(moment)))).as_of == snapshot.ts


@process
def test_latest_has_the_newest_raw_data_and_verify_reads_all_that_it_needs(shop, db, tmp_path):
    db.put(b"order/1", b"base")
    shop.db.put_many({b"kept": b"base", b"deleted": b"base"})
    log = Log(shop, db, tmp_path)
    db.put(b"order/2", b"logged")
    shop.db.put(b"kept", b"newer")
    shop.db.delete(b"deleted")
    shop.backup("create", tmp_path)
    db.put(b"order/3", b"logged")
    ts, pairs = log.save()
    shop.backup("create", tmp_path, "--prefix", "none/")
    shop.wipe()
    shop.backup("restore", tmp_path, "--as-of", "latest")
    assert (with_times(shop), dict(shop.db.scan())) == (pairs, {b"kept": b"newer"})
    shop.backup("verify", tmp_path)
    for file in [*tmp_path.glob("chunks/*/*"), *tmp_path.glob("backups/*")]:
        whole = file.read_bytes()
        damage(file)
        assert file.name in shop.backup("verify", tmp_path, code=65)
        file.write_bytes(whole)
    damage(max(tmp_path.glob("backups/*")))
    assert choose(log.storage, RestorePoint("timestamp", ts)).as_of == ts


@process
def test_a_value_that_has_expired_since_stays_expired(shop, db, tmp_path):
    log = Log(shop, db, tmp_path)
    ts, now_ms = log.until, log.until >> LOGICAL_BITS
    changes = [(ts + 2, ts + 1, b"brief", b"1", now_ms + 1), (ts + 2, ts + 1, b"stays", b"2", 0)]
    write_segment(log.storage, Segment("one", ts, ts + 2, 2), changes)
    told = json.loads(shop.backup("restore", tmp_path, "--as-of", ts + 2, "-o", "json"))
    assert (told["rows"], told["expired"], shop.committed()) == (1, 1, {b"stays": b"2"})


@process
def test_nothing_is_deleted_unless_the_log_can_be_read(shop, db, tmp_path, monkeypatch):
    log = Log(shop, db, tmp_path)
    db.put(b"order/1", b"1")
    early, _ = log.save()
    db.put(b"order/2", b"2")
    late, pairs = log.save()
    assert "no live row" in shop.backup("restore", tmp_path, "--as-of", late, "--replace", "--prefix", "x", code=1)
    with monkeypatch.context() as patch:
        patch.setattr(last_changes, "MEMORY_BYTES", 1)
        patch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
        assert "TMPDIR" in shop.backup("restore", tmp_path, "--as-of", late, "--replace", code=1)
    last = tmp_path / list_segments(log.storage)[-1].name
    last.write_bytes(last.read_bytes()[:-1])
    assert "Nothing was changed" in shop.backup("restore", tmp_path, "--as-of", late, "--replace", code=65)
    last.unlink()
    assert "The nearest that it has" in shop.backup("restore", tmp_path, "--as-of", late, "--replace", code=1)
    write_segment(log.storage, Segment("one", late, late + 1, 0), [])
    assert "are missing after" in shop.backup("restore", tmp_path, "--as-of", "latest", "--replace", code=65)
    assert with_times(shop) == pairs
    with db.watch() as watch:
        shop.backup("restore", tmp_path, "--as-of", early, "--replace")
        with pytest.raises(WatchLostError):
            next(iter(watch))
    assert shop.committed() == {b"order/1": b"1"}


@process
def test_a_log_that_lacks_its_first_segments_is_reported(shop, db, tmp_path):
    db.put(b"order/1", b"1")
    log = Log(shop, db, tmp_path)
    db.put(b"order/2", b"2")
    late, pairs = log.save()
    for segment in list_segments(log.storage):
        log.storage.delete(segment.name)
    write_segment(log.storage, Segment("one", late, late + 1, 0), [])
    latest = ("restore", tmp_path, "--as-of", "latest")
    assert "lacks the changes that follow backup" in shop.backup("verify", tmp_path, code=65)
    assert "name that backup" in shop.backup(*latest, "--replace", code=65)
    assert with_times(shop) == pairs
    assert "are missing after" in shop.backup(*latest, "--into-prefix", "then/", code=65)
    shop.backup(*latest, "--replace", json.loads(shop.backup("show", tmp_path, "-o", "json"))["id"])
    assert shop.committed() == {b"order/1": b"1"}


def test_list_tells_a_missing_location_from_an_empty_one(tmp_path):
    assert "does not exist" not in run("backup", "list", str(tmp_path)).out
    assert "does not exist" in run("backup", "list", str(tmp_path / "typo")).out


@process
def test_an_interrupted_restore_is_repeated(shop, db, tmp_path, monkeypatch):
    async def write(self, rows, true=ClusterRows.write):
        await true(self, rows[:1])
        raise StorageError("the end")

    log = Log(shop, db, tmp_path)
    db.put_many({b"order/1": b"1", b"order/2": LONG})
    words = ("restore", tmp_path, "--as-of", log.save()[0], *PREFIX, "--into-prefix", "then/")
    with monkeypatch.context() as patch:
        patch.setattr(ClusterRows, "write", write)
        assert "incomplete: [then/, then0)" in shop.backup(*words, code=1)
    shop.backup(*words, "--replace")
    assert dict(db.scan(prefix=b"then/")) == {b"then/1": b"1", b"then/2": LONG}


@process
def test_timestamps_are_raised_to_the_moment(shop, db, tmp_path):
    log = Log(shop, db, tmp_path / "backups")
    ahead = log.until + (60_000 << LOGICAL_BITS)
    write_segment(log.storage, Segment("one", log.until, ahead, 1), [(ahead, ahead - 1, b"late", b"1", 0)])
    ran = run("backup", "restore", str(tmp_path / "backups"), "--as-of", "latest", "--db", str(tmp_path / "then"))
    assert ran.code == 0, ran
    with flaredb.open(tmp_path / "then", timeout=HANG_S) as then:
        assert dict(then.scan()) == {b"late": b"1"}


@process
@pytest.mark.parametrize("new", [b"o/", b"order/then/"])
def test_a_backup_of_an_earlier_release_under_another_prefix(shop, old, new):
    def moved(pairs):
        return {new + key[6:]: value for key, value in pairs.items() if key.startswith(b"order/")}

    shop.database.run_transaction(lambda txn: txn.put_many({b"order/1": b"today", new + b"x": b"in the way"}))
    words = ("restore", old / "all", *PREFIX, "--into-prefix", new.decode())
    assert "already has rows" in shop.backup(*words, code=1)
    shop.backup(*words, "--replace")
    assert (shop.committed(), dict(shop.db.scan())) == (moved(ORDERS) | {b"order/1": b"today"}, moved(RAW))
    assert CENTURY_S / 2 < shop.db.ttl(new + b"lasting") < CENTURY_S


@dataclass
class User:
    id: int
    name: str


@process
def test_tables_and_tuple_keys_under_another_prefix(shop, db, tmp_path):
    def users(prefix):
        return db.view(prefix).table("users", User, key="id", indexes={"name": flaredb.Unique("name")})

    users(b"app/").put(User(1, "Ada"))
    db.put_many({pack(("a", 1)): b"1", pack(("a\0", 1)): b"other", pack(("b\0", 1)): b"stays"})
    log = Log(shop, db, tmp_path)
    users(b"app/").put(User(2, "Bob"))
    ts, _ = log.save()
    shop.backup("restore", tmp_path, "--as-of", ts, "--prefix", "app/", "--into-prefix", "then/")
    assert (users(b"then/").index("name").get("Bob"), users(b"then/").check().entries) == (User(2, "Bob"), {"name": 2})
    shop.backup(
        "restore", tmp_path, "--as-of", ts, "--prefix", "b''+('a',)", "--into-prefix", "b''+('b',)", "--replace"
    )
    assert dict(db.scan(prefix=b"\x02b")) == {pack(("b", 1)): b"1", pack(("b\0", 1)): b"stays"}


@process
def test_a_prefix_that_does_not_fit_changes_nothing(shop, db, tmp_path):
    longest = b"a/".ljust(KEY_SIZE_BYTES_MAX, b"k")
    db.put_many({b"a/1": b"1", longest: b"2", b"bb/1": b"stays"})
    shop.backup("create", tmp_path)
    before = shop.committed()
    for words, code, text in (
        (("--prefix", "a/", "--into-prefix", "bb/"), 1, "choose a shorter prefix"),
        (("--prefix", "a/", "--into-prefix", "a"), 2, "includes the original keys"),
        (("--prefix", "a/", "--into-prefix", ""), 2, "is empty"),
        (("--start", "a/", "--into-prefix", "bb/"), 2, "does not go with --start"),
    ):
        assert text in shop.backup("restore", tmp_path, "--replace", *words, code=code)
    assert shop.committed() == before


# ------------------------------------------------------------ without a cluster


def at(clock):
    return timestamp_of(f"2026-12-24T{clock}:00Z")


def add_window(storage, cluster_id, bases, until, offset=NO_OFFSET):
    log = f"{cluster_id}-{bases[0]}".replace(":", "")
    for base in bases:
        times = {"versions_since": 0, "versions_until": at(base), "log": log}
        write_manifest(
            storage, Manifest(f"{base}-{cluster_id}", cluster_id, "", "", "", "", at(base), 0, [], [], **times)
        )
    write_segment(storage, Segment(log, at(bases[0]), at(until), 0), [], offset)


def test_the_base_is_chosen_and_a_gap_is_refused(tmp_path):
    storage = DirectoryStorage(tmp_path)
    add_window(storage, 7, ["10:00", "11:00"], "12:00")
    add_window(storage, 7, ["13:00"], "14:00")
    for clock, base in (("10:00", "10:00"), ("10:59", "10:00"), ("12:00", "11:00"), ("13:30", "13:00")):
        assert choose(storage, RestorePoint("time", at(clock))).manifest.id == f"{base}-7"
    assert choose(storage, RestorePoint("time", at("11:30")), "10:00-7").replay.base.id == "10:00-7"
    assert choose(storage, RestorePoint("latest")).replay.ts == at("14:00")
    for clock, nearest in (("09:00", "10:00:00"), ("12:30", "11:59:59.* and .*13:00:00"), ("15:00", "13:59:59")):
        with pytest.raises(CannotRestore, match=f"The nearest that it has: 2026-12-24T{nearest}"):
            choose(storage, RestorePoint("time", at(clock)))
    for window in find_windows(storage):
        for shown in period_of(storage, window):
            assert choose(storage, RestorePoint("time", timestamp_of(shown))).replay.window == window


def test_the_list_shows_the_windows(tmp_path):
    add_window(DirectoryStorage(tmp_path), 7, ["10:00", "11:00"], "12:00")
    since, until = "2026-12-24T10:00:00.002Z", "2026-12-24T11:59:59.998Z"
    shown = {form: run("backup", "list", str(tmp_path), "-o", form).out for form in ("table", "tsv", "json")}
    assert f"Window of cluster 7: {since} to {until}" in shown["table"]
    assert [line.split("\t")[6:] for line in shown["tsv"].splitlines()[1:]] == [[since, until]] * 2
    assert json.loads(shown["json"])[0]["window_to"] == until


def test_the_cluster_is_not_guessed(tmp_path):
    """After a disaster, a new and empty cluster uses the same place."""
    storage = DirectoryStorage(tmp_path)
    add_window(storage, 7, ["10:00"], "12:00")
    add_window(storage, 8, ["11:30"], "14:00")
    for moment in (RestorePoint("latest"), RestorePoint("time", at("11:00")), RestorePoint("time", at("11:45"))):
        with pytest.raises(CannotRestore, match="--cluster 7 or --cluster 8"):
            choose(storage, moment)
        assert choose(storage, moment, cluster_id=7).replay.window.cluster_id == 7


def test_a_time_is_converted_by_the_offset_that_it_had(tmp_path):
    storage = DirectoryStorage(tmp_path)
    add_window(storage, 7, ["10:00"], "14:00", Offset(3_600_000, at("12:00") >> LOGICAL_BITS))
    assert choose(storage, RestorePoint("time", at("11:00"))).as_of == at("11:00")
    assert choose(storage, RestorePoint("time", at("12:00"))).as_of == at("13:00")


@pytest.mark.parametrize("last", [NO_OFFSET, Offset(5_000, at("17:30") >> LOGICAL_BITS)])
def test_an_offset_that_is_gone_still_converts_its_times(tmp_path, last):
    storage = DirectoryStorage(tmp_path)
    offset = Offset(10_000, at("12:00") >> LOGICAL_BITS)
    add_window(storage, 7, ["10:00", "17:00"], "11:00")
    for since, until, then in (("11:00", "14:00", offset), ("14:00", "17:00", NO_OFFSET), ("17:00", "18:00", last)):
        write_segment(storage, Segment("7-1000", at(since), at(until), 0), [], then)
    for clock, ahead_ms in (("11:30", 0), ("12:00", 10_000), ("13:00", 6_400), ("16:00", 0)):
        assert choose(storage, RestorePoint("time", at(clock))).as_of == at(clock) + (ahead_ms << LOGICAL_BITS)


def test_a_cluster_is_not_confused_with_its_copy(tmp_path):
    storage = DirectoryStorage(tmp_path)
    add_window(storage, 7, ["10:00"], "13:00")
    add_window(storage, 7, ["12:00"], "14:00")
    assert choose(storage, RestorePoint("time", at("11:00"))).manifest.id == "10:00-7"
    for moment in (RestorePoint("latest"), RestorePoint("time", at("12:30"))):
        with pytest.raises(CannotRestore, match=r"a copy of it.*10:00-7 or 12:00-7"):
            choose(storage, moment)
        assert choose(storage, moment, "10:00-7").replay.window.log == "7-1000"


def test_latest_without_a_window_is_the_last_backup_of_all_data_of_one_cluster(tmp_path):
    def add(clock, cluster_id, start=""):
        write_manifest(storage, Manifest(clock, cluster_id, "", "", start, "", at(clock), 0, [], []))

    storage = DirectoryStorage(tmp_path)
    add("11:00", 7, "61")
    assert choose(storage, RestorePoint("latest")).manifest.id == "11:00"
    add("10:00", 7)
    assert choose(storage, RestorePoint("latest")).manifest.id == "10:00"
    add("12:00", 8)
    with pytest.raises(CannotRestore, match="--cluster 7 or --cluster 8"):
        choose(storage, RestorePoint("latest"))


@pytest.mark.thorough
def test_sorting_keeps_the_last_change_of_each_key_in_few_files(monkeypatch):
    monkeypatch.setattr(last_changes, "MEMORY_BYTES", 2_000)
    monkeypatch.setattr(last_changes, "BLOCK_BYTES", 1_000)
    monkeypatch.setattr(last_changes, "RUNS_AT_ONCE", 3)
    rng = Random(1)
    changes = [(ts, 0, b"%d" % rng.randrange(300), rng.choice((None, b"v")), 0) for ts in range(2_000)]
    found = LastChanges()
    found.add(changes)
    wanted = [change for _, change in sorted({each[2]: each for each in changes}.items())]
    assert list(found) == list(found) == wanted
    assert 0 < len(found._runs.files) <= 12
    found.close()
