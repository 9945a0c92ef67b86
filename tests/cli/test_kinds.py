"""Export, import, count and delete with plain data, transactional data and expiry times."""

from __future__ import annotations

import math

import pytest

from flaredb.cli.kv.formats import PairWriter
from flaredb.client.core.txn import single_calls
from flaredb.errors import UndeterminedError
from flaredb.testing import AsyncMemoryClient

PLAIN = {b"a": b"plain", b"s": b"session"}
TXN = {b"a": b"txn", b"b": b"long" * 100, b"c": b""}


@pytest.fixture(autouse=True)
def both_kinds(rig):
    rig.db.put_many(PLAIN)
    rig.db.expire(b"s", 9_000)
    for pairs in ({b"a": b"old", b"gone": b"x"}, TXN):
        with rig.db.transaction() as txn:
            txn.delete(b"gone")
            txn.put_many(pairs)


def stored(rig):
    with rig.db.snapshot() as snapshot:
        return dict(rig.db.scan()), dict(snapshot.scan())


def test_only_what_is_missing_comes_back(rig, tmp_path):
    file = str(tmp_path / "all.jsonl")
    rig.done("export", file, "--all-kinds", "--expiry")
    rig.done("delete", "--all", "--all-kinds", "--yes")
    rig.done("put", "a", "newer")
    rig.done("put", "--txn", "b", "")
    told = rig.done("import", file, "--if-absent")
    assert (told.startswith("imported 3 pairs"), "2 had a value already" in told) == (True, True)
    assert stored(rig) == (PLAIN | {b"a": b"newer"}, TXN | {b"b": b""})
    assert rig.db.ttl(b"s") <= 9_001
    assert rig.done("import", file, "--if-absent").startswith("imported 0 pairs")


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_everything_comes_back(form, rig, tmp_path, monkeypatch):
    monkeypatch.setattr(single_calls, "BATCH_KEYS", 2)
    file = str(tmp_path / f"all.{form}")
    assert rig.done("count", "--all-kinds") == "5\n"
    assert rig.done("export", file, "--all-kinds", "--expiry").startswith("exported 5 pairs")
    rig.done("delete", "--all", "--all-kinds", "--yes")
    rig.done("import", file, "--dry-run")
    assert stored(rig) == ({}, {})
    rig.done("import", file)
    assert stored(rig) == (PLAIN, TXN)
    assert (rig.db.ttl(b"a"), 8_000 < rig.db.ttl(b"s") <= 9_001) == (math.inf, True)


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("count", "not counted: 3 database keys"),
        ("export - --start b", "not exported: 2 database keys"),
        ("export - --txn", "not exported: 2 raw keys"),
        ("delete --all --yes", "not deleted: 3 database keys"),
        ("delete a s", "not deleted: 1 database key;"),
    ],
)
def test_what_is_left_out_is_named(line, note, rig):
    ran = rig.kv(*line.split())
    assert (ran.code, note in ran.err, stored(rig)[1]) == (0, True, TXN)


def test_a_failed_look_at_the_other_kind_does_not_fail_the_command(rig, monkeypatch):
    def refuse(*_arguments, **_options):
        raise UndeterminedError("no transactions here")

    monkeypatch.setattr(AsyncMemoryClient, "snapshot", refuse)
    ran = rig.kv("count")
    assert (ran.code, ran.out, "if there are any" in ran.err) == (0, "2\n", True)


def test_the_limit_is_for_both_kinds(rig):
    assert [rig.kv("export", "-", "--all-kinds", "--limit", limit).out.count("\n") for limit in "23"] == [2, 3]


def test_a_transactional_export_is_of_one_moment(rig, monkeypatch):
    with rig.db.transaction() as txn:
        txn.put_many({b"n%04d" % number: b"before" for number in range(3_000)})
    write = PairWriter.write

    def write_and_change(self, key, *more):
        if key == b"a":
            rig.db.run_transaction(lambda txn: txn.put(b"n2999", b"after"))
        write(self, key, *more)

    monkeypatch.setattr(PairWriter, "write", write_and_change)
    assert rig.kv("export", "-", "--txn", "--format", "csv").out.endswith("n2999,before,txn\n")
    assert stored(rig)[1][b"n2999"] == b"after"


def test_any_file_can_become_transactional(rig):
    rig.stdin(b'{"key": "d", "value": "1", "kind": "plain"}')
    rig.done("import", "-", "--txn")
    assert stored(rig) == (PLAIN, TXN | {b"d": b"1"})
    rig.done("delete", "--txn", "--start", "b", "--in-batches", "--yes")
    assert stored(rig) == (PLAIN, {b"a": b"txn"})


def test_the_size_is_that_of_the_transactional_data(rig):
    size_bytes = sum(len(key) + len(value) for key, value in TXN.items())
    assert rig.done("size") == f"about {len(TXN)} keys and {size_bytes:,} bytes\n"
    assert "the range has 1 raw key" in rig.kv("size", "--prefix", "s").err


def test_expired_pairs_are_left_out_and_counted(rig):
    line = b'{"key": "e", "value": "1", "flaredb_expires": "2001-01-01T00:00:00Z"}'
    rig.stdin(line)
    ran = rig.kv("import", "-")
    assert ("imported 0 pairs" in ran.out, "1 pair that expired" in ran.err, rig.db.get(b"e")) == (True, True, None)
    rig.stdin(line)
    rig.done("import", "-", "--no-expiry", "--no-txn")
    assert rig.db.ttl(b"e") == math.inf


@pytest.mark.parametrize(
    ("cells", "options", "cause"),
    [
        ("raw,", [], "write plain or txn"),
        ("plain,", ["--txn"], "is raw data"),
        ("txn,", ["--cf", "lock"], "leave --cf out"),
        ("plain,2999-01-01T00:00Z", ["--cf", "lock"], "--no-expiry"),
        ("plain,2999-01-01 00:00", [], "with its zone"),
    ],
)
def test_contradictions_are_refused(cells, options, cause, rig):
    rig.stdin(f"key,value,flaredb_kind,flaredb_expires\nn,1,{cells}\n".encode())
    ran = rig.kv("import", "-", "--format", "csv", *options)
    assert (ran.code, cause in ran.err, stored(rig)) == (1, True, (PLAIN, TXN))


@pytest.mark.parametrize("line", ["put a 1", "cas a txn 1", "delete a", "delete --all --yes"])
def test_ok_comes_after_the_commit(line, rig, monkeypatch):
    def fail(*_arguments):
        raise UndeterminedError("no answer")

    monkeypatch.setattr("flaredb.client.core.txn.commit.stages.commit", fail)
    ran = rig.kv(*line.split(), "--txn")
    assert (ran.code, ran.out) == (1, "")
