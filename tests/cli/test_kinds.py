"""Export, import, count and delete with raw data, the database and expiry times."""

import json
import math

import pytest

from flaredb.cli.kv.formats import PairWriter
from flaredb.errors import UndeterminedError

RAW = ("--data", "raw")
PLAIN = {b"a": b"plain", b"s": b"session"}
TXN = {b"a": b"txn", b"b": b"long" * 100, b"c": b""}


@pytest.fixture(autouse=True)
def both_kinds(rig):
    rig.raw.put_many(PLAIN)
    rig.raw.expire(b"s", 9_000)
    rig.db.put_many({b"a": b"old", b"gone": b"x"})
    rig.db.delete(b"gone")
    rig.db.put_many(TXN)


def stored(rig):
    return dict(rig.raw.scan()), dict(rig.db.scan())


def export_and_delete(rig, folder, form):
    """Returns the arguments that import each kind."""
    both = [str(folder / f"raw.{form}"), *RAW], [str(folder / f"database.{form}"), "--data", "database"]
    for file, *options in both:
        rig.done("export", file, *options)
        rig.done("delete", "--all", "--yes", *options)
    return both


def test_only_what_is_missing_comes_back(rig, tmp_path):
    both = export_and_delete(rig, tmp_path, "jsonl")
    rig.done("put", "a", "newer", *RAW)
    rig.done("put", "b", "")
    for words in both:
        assert "1 had a value already" in rig.done("import", *words, "--if-absent")
        assert rig.done("import", *words, "--if-absent").startswith("imported 0 pairs")
    assert stored(rig) == (PLAIN | {b"a": b"newer"}, TXN | {b"b": b""})
    assert rig.raw.ttl(b"s") <= 9_001


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_everything_comes_back(form, rig, tmp_path):
    rig.db.expire(b"b", 9_000)
    both = export_and_delete(rig, tmp_path, form)
    for options, result in ((["--dry-run"], ({}, {})), ([], (PLAIN, TXN))):
        for words in both:
            rig.done("import", *words, *options)
        assert stored(rig) == result
    for calls, key in ((rig.raw, b"s"), (rig.db, b"b")):
        assert (calls.ttl(b"a"), 8_000 < calls.ttl(key) <= 9_001) == (math.inf, True)


@pytest.mark.parametrize(
    ("kinds", "variable", "options", "places"),
    [
        ("txn", "", "", "txn"),
        ("txn", "raw", "", "txn"),
        ("txn", "", "--data raw", "leave --data out"),
        ("plain", "", "", "add --data raw, or --data database"),
        ("plain", "database", "--db pd:1", "add --data raw, or --data database"),
        ("plain", "raw", "", "plain"),
        ("plain", "", "--data raw", "plain"),
        ("plain", "", "--data database", "txn"),
        ("plain txn", "raw", "", "plain txn"),
        ("plain txn", "raw", "--db pd:1", "plain txn"),
        ("none", "", "", "add --data database or --data raw"),
        ("none", "", "--db pd:1", "txn"),
        ("none", "database", "", "txn"),
        ("none", "raw", "", "plain"),
    ],
)
def test_where_the_pairs_of_a_file_go(kinds, variable, options, places, rig, monkeypatch):
    """Up to 0.11, a file could have both kinds, and one of raw data alone did not name its kind."""
    monkeypatch.setenv("FLAREDB_DATA", variable)
    marks = [{} if kind == "none" else {"flaredb_kind": kind} for kind in kinds.split()]
    rig.stdin("\n".join(json.dumps({"key": "new", "value": "1"} | mark) for mark in marks).encode())
    ran = rig.kv("import", "-", *options.split())
    found = " ".join(kind for kind, pairs in zip(("plain", "txn"), stored(rig), strict=True) if b"new" in pairs)
    if "--data" in places:
        assert (ran.code, places in ran.err, found) == (1, True, "")
    else:
        assert (ran.code, ran.err, found) == (0, "", places)


@pytest.mark.parametrize("form", ["csv", "jsonl"])
@pytest.mark.parametrize("options", [RAW, ("--data", "database")])
def test_an_export_that_is_cut_off_in_a_value_stores_no_part_of_it(form, options, rig):
    rig.done("put", "z", "125000", *options)
    text = rig.kv("export", "-", "--format", form, *options).out
    rig.stdin(text[: text.index("125000") + 3].encode())
    ran = rig.kv("import", "-", "--format", form, *options)
    assert (ran.code, "may be cut off" in ran.err, rig.done("get", "z", *options)) == (1, True, "125000\n")


@pytest.mark.parametrize(
    "line", ["count", "export - --objects --prefix s --db pd:1", "get s", "scan --prefix s", "delete s"]
)
def test_commands_on_the_database_say_nothing_of_raw_data(line, rig):
    ran = rig.kv(*line.split())
    assert ("raw" in ran.out + ran.err, stored(rig)) == (False, (PLAIN, TXN))


def test_a_transactional_export_is_of_one_moment(rig, monkeypatch):
    with rig.db.transaction() as txn:
        txn.put_many({b"n%04d" % number: b"before" for number in range(3_000)})
    write = PairWriter.write

    def write_and_change(self, key, *more):
        if key == b"a":
            rig.db.run_transaction(lambda txn: txn.put(b"n2999", b"after"))
        write(self, key, *more)

    monkeypatch.setattr(PairWriter, "write", write_and_change)
    assert rig.kv("export", "-", "--format", "csv", "--db", "pd:1").out.endswith("n2999,before,txn,\n")
    assert stored(rig)[1][b"n2999"] == b"after"


def test_any_file_can_become_transactional(rig):
    rig.stdin(b'{"key": "d", "value": "1", "flaredb_kind": "plain"}')
    rig.done("import", "-", "--data", "database")
    assert stored(rig) == (PLAIN, TXN | {b"d": b"1"})
    rig.done("delete", "--start", "b", "--in-batches", "--yes", "--data", "database")
    assert stored(rig) == (PLAIN, {b"a": b"txn"})


def test_the_size_is_that_of_the_transactional_data(rig):
    size_bytes = sum(len(key) + len(value) for key, value in TXN.items())
    assert rig.done("size") == f"about {len(TXN)} keys and {size_bytes:,} bytes\n"


def test_expired_pairs_are_left_out_and_counted(rig):
    line = b'{"key": "e", "value": "1", "flaredb_kind": "txn", "flaredb_expires": "2001-01-01T00:00:00Z"}'
    rig.stdin(line)
    ran = rig.kv("import", "-")
    assert ("imported 0 pairs" in ran.out, "1 pair that expired" in ran.err, rig.db.get(b"e")) == (True, True, None)
    rig.stdin(line)
    rig.done("import", "-", "--no-expiry")
    assert rig.db.ttl(b"e") == math.inf


@pytest.mark.parametrize(
    ("cells", "options", "cause"),
    [
        ("raw,", [], "write plain or txn"),
        ("txn,", ["--cf", "lock"], "leave --cf out"),
        ("plain,2999-01-01T00:00Z", ["--cf", "lock"], "--no-expiry"),
        ("plain,2999-01-01 00:00", [], "with its zone"),
    ],
)
def test_contradictions_are_refused(cells, options, cause, rig, monkeypatch):
    monkeypatch.setenv("FLAREDB_DATA", "raw")
    rig.stdin(f"key,value,flaredb_kind,flaredb_expires\nn,1,{cells}\n".encode())
    ran = rig.kv("import", "-", "--format", "csv", *options)
    assert (ran.code, cause in ran.err, stored(rig)) == (1, True, (PLAIN, TXN))


@pytest.mark.parametrize("line", ["put a 1", "cas a txn 1", "delete a", "delete --all --yes --data database"])
def test_ok_comes_after_the_commit(line, rig, monkeypatch):
    def fail(*_arguments):
        raise UndeterminedError("no answer")

    monkeypatch.setattr("flaredb.client.core.txn.commit.stages.commit", fail)
    ran = rig.kv(*line.split())
    assert (ran.code, ran.out) == (1, "")
