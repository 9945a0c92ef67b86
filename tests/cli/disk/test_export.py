"""``flaredb disk export`` gives what was committed, and names what one directory cannot decide."""

import json
import math

import msgspec
import pytest

from flaredb import Database
from flaredb.engine.rocks import open_rocks
from flaredb.model import commands
from flaredb.model.keys import install_key, log_key, range_records_key
from flaredb.raft import Entry
from flaredb.store.replicas.bootstrap import create_regions, write_store_ident
from flaredb.store.watches.gaps import restore_mark
from flaredb.testing import Cluster
from flaredb.txn import rows
from flaredb.txn.commands import Op, RangeMode
from flaredb.txn.range_changes import Finish, Place, as_operation
from flaredb.txn.range_records import TOMBSTONE, RangeRecord
from flaredb.txn.rows import encode_key
from flaredb.wire.entries import SPLIT, encode_write
from flaredb.wire.records import dump_record
from flaredb.wire.states import encode_log_entry
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.store.harness import region

REGION = region(1, end=b"t")
"""One of three replicas. The keys from t on are on other stores."""

DATABASE, RAW = ("--data", "database"), ("--data", "raw")


@pytest.fixture
def export(tmp_path):
    engine = open_rocks(tmp_path / "store")
    write_store_ident(engine, 7, 1)
    create_regions(engine, 1, [REGION, region(2, start=b"t")])
    engine.close()
    run("disk", "tombstone", str(tmp_path / "store"), "2", "--yes")

    def exported(stored, *options):
        engine = open_rocks(tmp_path / "store")
        batch = engine.batch()
        for row in stored:
            batch.put(*row)
        engine.write(batch)
        engine.close()
        ran = run("disk", "export", str(tmp_path / "store"), "-", *options)
        assert ran.code == bool(ran.err), ran
        return {line["key"]: line["value"] for line in map(json.loads, ran.out.splitlines())}, ran.err

    return exported


def version(key, value=b"old", start_ts=1, kind=rows.PUT):
    return "txn-latest", encode_key(key), rows.encode_version(kind, start_ts + 1, start_ts, start_ts + 1, value)


def lock(key, primary, op=Op.PUT, value=b"new", **more):
    return "txn-lock", encode_key(key), rows.encode_lock(rows.Lock(op, 10, primary, 3000, value=value, **more))


def log(*payloads):
    entries = [Entry(term=6, index=index, data=data) for index, data in enumerate(payloads, 6)]
    return [("raft", log_key(1, entry.index), encode_log_entry(entry)) for entry in entries]


def write(*operations, version=REGION.epoch.version):
    return encode_write(version, list(operations))


COMMITTED = version(b"p", start_ts=10)
ASYNC = {"use_async_commit": True, "min_commit_ts": 11}
LONG = ("txn-history", rows.value_key(encode_key(b"k"), 10), b"long")
STATUSES = {
    "committed": ([lock(b"k", b"p"), COMMITTED], "new", ""),
    "a long value": ([lock(b"k", b"p", value=None), LONG, COMMITTED], "long", ""),
    "a delete": ([lock(b"k", b"p", Op.DELETE, None), COMMITTED], None, ""),
    "only locked": ([lock(b"k", b"p", Op.LOCK, None), COMMITTED], "old", ""),
    "pessimistic": ([lock(b"k", b"p", Op.PESSIMISTIC_LOCK, None), COMMITTED], "old", ""),
    "rolled back": ([lock(b"k", b"p"), ("txn-history", rows.rollback_key(encode_key(b"p"), 10), b"")], "old", ""),
    "async": ([lock(b"k", b"p", **ASYNC), lock(b"p", b"p", secondaries=[b"k"], **ASYNC)], "new", ""),
    "async, in part elsewhere": ([lock(b"k", b"k", secondaries=[b"x"], **ASYNC)], "old", "decided by x"),
    "primary elsewhere": ([lock(b"k", b"x")], "old", "decided by x"),
    "primary locked": ([lock(b"k", b"p"), lock(b"p", b"p")], "old", "had not committed"),
    "a lost value": ([version(b"k", b"", kind=rows.PUT_LONG)], None, "value is missing"),
    "half a snapshot": ([("meta", install_key(1), b"")], "old", "snapshot was being installed"),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("stored", "value", "doubt"), STATUSES.values(), ids=STATUSES)
def test_locks_are_judged(stored, value, doubt, export):
    pairs, said = export([version(b"k"), *stored], "--prefix", "k")
    assert pairs == ({"k": value} if value else {})
    assert doubt in said if doubt else not said


def test_undecided_values_go_to_a_second_file(export, tmp_path):
    pairs, said = export([lock(b"k", b"x")], "--undecided", str(tmp_path / "more.csv"))
    assert (pairs, (tmp_path / "more.csv").read_text()) == ({}, "key,value,flaredb_kind,flaredb_expires\nk,new,txn,\n")
    assert "no complete replica of [raw 't', +inf)" in said


@pytest.mark.thorough
@pytest.mark.parametrize("stored", [[], [lock(b"k", b"x")], log(b"damaged"), log(write((commands.PUT, 0, b"k", b"")))])
def test_the_result_says_whether_there_are_doubts(stored, export, tmp_path):
    export([version(b"k"), *stored], *DATABASE)
    words = "disk", "export", str(tmp_path / "store"), str(tmp_path / "k.csv"), "--prefix", "k", "--force", *DATABASE
    ran = run(*words, "-o", "json")
    assert ran.code == json.loads(ran.out)["doubts"] == len(stored)
    assert ("may be incomplete" in run(*words).out) == bool(stored)


def test_a_directory_with_both_kinds_is_exported_only_by_choice(export, tmp_path, monkeypatch):
    assert export([version(b"k"), ("default", b"a", b"1"), ("lock", b"l", b"1")], *DATABASE)[0] == {"k": "old"}
    pairs, said = export([], *RAW)
    assert (pairs, "use --cf lock" in said) == ({"a": "1"}, True)
    for variable in ("", "raw"):
        monkeypatch.setenv("FLAREDB_DATA", variable)
        ran = run("disk", "export", str(tmp_path / "store"), "-")
        assert (ran.code, ran.out, "again with --data raw" in ran.err) == (2, "", True)


def test_get_and_scan_read_the_database(export, tmp_path):
    export([version(b"k"), version(b"l"), lock(b"k", b"p"), COMMITTED, ("default", b"k", b"raw")], *DATABASE)
    assert run("disk", "get", str(tmp_path / "store"), "k").out == "new\n"
    assert run("disk", "scan", str(tmp_path / "store"), "--limit", "2").out == "key\tvalue\nk\tnew\nl\told\n"


def test_the_end_of_the_log_is_applied_in_memory_and_named(export):
    tail = log(
        b"",
        write((commands.COMPARE_AND_SWAP, 0, b"a", b"1", b"2"), (commands.PUT, 0, b"c", b"1")),
        write((commands.DELETE_RANGE, 0, b"b", b""), (commands.PUT, 0, b"d", b"1")),
        write((commands.PUT, 0, b"refused", b"1"), version=99),
        write((commands.PUT, commands.TXN_LATEST, *COMMITTED[1:])),
        b"damaged",
    )
    pairs, said = export([("default", b"a", b"1"), ("default", b"b", b"1"), lock(b"k", b"p"), *tail], *RAW)
    assert (pairs, export([], *DATABASE)[0]) == ({"a": "2", "d": "1"}, {"k": "new", "p": "old"})
    assert "the deletion of a range, a, c, d, p" in said
    assert "left out from entry 11 on" in said
    assert export([], "--certain-only", *RAW)[0] == {"a": "1", "b": "1"}


def range_records(*found):
    return "raft", range_records_key(1), dump_record(list(found))


DELETING = RangeRecord(encode_key(b"k"), encode_key(b"l"), RangeMode.DELETE, 10, primary=b"p")
DELETED = RangeRecord(encode_key(b"k"), encode_key(b"l"), TOMBSTONE, 10, 11)
RESTORED = [(commands.PUT, commands.TXN_LATEST, *version(b"k")[1:])]
RANGES = {
    "a tombstone": ([range_records(DELETED)], None, ""),
    "written again": ([range_records(DELETED), version(b"k", b"new", 20)], "new", ""),
    "committed": ([range_records(DELETING), COMMITTED], None, ""),
    "its own put": ([range_records(DELETING), lock(b"k", b"p"), COMMITTED], "new", ""),
    "undecided": ([range_records(DELETING), lock(b"p", b"p")], "old", "which would delete it, had not committed"),
    "protected": ([range_records(msgspec.structs.replace(DELETING, kind=RangeMode.EXCLUSIVE)), COMMITTED], "old", ""),
    "in the log": (log(*(write(as_operation(each)) for each in (Place(DELETING), Finish(10, 11)))), None, "of a range"),
    "restored": ([range_records(DELETED), *log(write(*RESTORED, restore_mark(RESTORED)))], "old", ": k"),
    "damaged": ([("raft", range_records_key(1), b"damaged")], "old", "range tombstones cannot be read"),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("stored", "value", "doubt"), RANGES.values(), ids=RANGES)
def test_range_deletes_are_judged(stored, value, doubt, export):
    pairs, said = export([version(b"k"), *stored], "--prefix", "k")
    assert pairs == ({"k": value} if value else {})
    assert doubt in said if doubt else not said


def test_the_range_records_of_a_replica_are_counted(export, tmp_path):
    export([range_records(DELETING, DELETED, msgspec.structs.replace(DELETED, start_ts=20, commit_ts=21))])
    (shown,) = json.loads(run("disk", "regions", str(tmp_path / "store"), "-o", "json").out)["regions"]
    assert (shown["range_locks"], shown["range_tombstones"]) == (1, 2)


def test_writes_after_an_unapplied_split_are_named(export):
    split = msgspec.msgpack.encode([SPLIT, 1, 1, True, [[b"g", 2, [21, 22, 23]]]])
    pairs, said = export(log(split, write((commands.PUT, 0, b"a", b"1"))))
    assert (pairs, "split or merge in its log are left out: a" in said) == ({}, True)


@pytest.mark.process
def test_all_that_a_killed_store_acknowledged_is_imported_again(rig, tmp_path):
    orders = {b"a": b"1", b"x": b"long" * 100}
    with Cluster(stores=1, split_keys=["m"], directory=tmp_path / "cluster") as cluster:
        with cluster.connect(timeout=HANG_S) as db:
            db.put(b"a", b"plain")
            Database(db).put_many(orders)
            db.put(b"s", b"session", ttl=9_000)
        cluster.kill(cluster.stores[0])
        (current,) = (tmp_path / "cluster").glob("store*/CURRENT")
        for options in (DATABASE, RAW):
            ran = run("disk", "export", str(current.parent), str(tmp_path / "rows.csv"), "--force", *options)
            assert (ran.out, ran.err) == ("exported 2 pairs\n", "")
            rig.done("import", str(tmp_path / "rows.csv"), *options)
    assert dict(rig.db.scan()) == orders
    assert (rig.raw[b"a"], rig.raw.ttl(b"a"), 8_000 < rig.raw.ttl(b"s") <= 9_001) == (b"plain", math.inf, True)


def test_transactional_values_keep_their_times(export, tmp_path):
    stored = [version(b"a", (1_000).to_bytes(8) + b"old", kind=rows.PUT_EXPIRING), COMMITTED]
    export([*stored, lock(b"k", b"p", expires_ms=2_000)])
    lines = map(json.loads, run("disk", "export", str(tmp_path / "store"), "-").out.splitlines())
    found = [(line["key"], line["value"], line.get("flaredb_expires", "")[:19]) for line in lines]
    assert found == [("a", "old", "1970-01-01T00:00:01"), ("k", "new", "1970-01-01T00:00:02"), ("p", "old", "")]
