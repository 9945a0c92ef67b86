"""The commands on a database, by URL (in memory) and by path."""

import json
import math

import pytest

import flaredb
from tests.cli.rig import run
from tests.local.directories import servers_of
from tests.patience import HANG_S

DB = ("--db", "flaredb://pd")


@pytest.fixture
def db(rig):
    return rig.db


def test_every_command_uses_the_data_of_the_database(rig, db):
    for line, out in [
        ("put a 1 --ttl 1h", "OK"),
        ("increment a -3", "-2"),
        ("persist a", "OK"),
        ("ttl a", "never expires"),
        ("cas a x --absent", None),
        ("cas b x --absent", "OK"),
        ("expire b 1h", "OK"),
        ("put c 3 --if-absent", "OK"),
        ("delete c", "OK"),
        ("count", "2"),
        ("get a", "b'-2'"),
        ("scan --keys-only", "key\na\nb"),
    ]:
        ran = rig.kv(*line.split(), *DB)
        assert (ran.code, ran.out) == ((0, f"{out}\n") if out else (3, "")), line
    assert (dict(db.scan()), dict(rig.raw.scan())) == ({b"a": b"-2", b"b": b"x"}, {})
    assert 3_000 < db.ttl(b"b") <= 3_600
    assert set(rig.addresses) == {"flaredb://pd"}


def test_a_watch_goes_on_after_a_revision(rig, db):
    with db.watch() as watch:
        db.put_many({b"a": b"1", b"b": b"2"})
        db.delete(b"a")
        ran = rig.kv("watch", *DB, "--after", watch.revision, "--limit", "2", "-o", "jsonl")
        first, second = map(json.loads, ran.out.splitlines())
        assert (first["key"], second["key"], first["commit_ts"]) == ("a", "b", second["commit_ts"])
        assert rig.kv("watch", *DB, "--after", ran.err.split()[-1], "--limit", "1").out == "deleted\ta\n"


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_files_keep_expiry_times(rig, db, tmp_path, form):
    file = str(tmp_path / f"shop.{form}")
    db.put(b"stays", b"{}")
    db.put(b"goes", b"{}", ttl=9_000)
    rig.done("export", file, *DB)
    db.delete_range(everything=True)
    rig.done("import", file)
    assert (db.ttl(b"stays"), db.ttl(b"goes")) == (math.inf, pytest.approx(9_000, abs=HANG_S))
    assert "the times at which 1 of the values expire" in rig.kv("export", "-", "--objects").err


def test_a_file_without_kinds_goes_into_the_database(rig, db):
    rig.stdin(b'{"key": "a", "value": "1"}\n{"key": "e", "value": "1", "flaredb_expires": "2001-01-01T00:00:00Z"}')
    assert "1 pair that expired" in rig.kv("import", "-").err
    assert (dict(db.scan()), dict(rig.raw.scan())) == ({b"a": b"1"}, {})


def test_the_shell(rig, db):
    lines = ["put a 1", "begin", "increment a", "put b 2 --ttl 1h", "ttl b", "commit", "get a"]
    ran = run("shell", *DB, *(word for line in lines for word in ("-e", line)))
    assert (ran.code, ran.out.split()) == (0, ["OK", "OK", "2", "OK", "3600", "OK", "2"])
    assert dict(db.scan()) == {b"a": b"2", b"b": b"2"}


@pytest.mark.parametrize("command", ["kv get k", "kv scan", "status", "backup create place"])
def test_a_mistyped_path_makes_no_database(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    ran = run(*command.split(), "--db", "shpo")
    assert (ran.code, "there is no database" in ran.err, (tmp_path / "shpo").exists()) == (2, True, False)


@pytest.mark.process
def test_by_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert run("kv", "put", "k", "1", "--ttl", "1h", "--db", "shop").code == 0
    with flaredb.open("shop", timeout=HANG_S) as db:
        assert db.increment(b"k") == 2
        assert run("--url", "./shop", "shell", "-e", "get k", "-e", "stores").out.startswith("2\n")
        assert "Healthy: 1 store" in run("status", "--db", "shop").out
        assert run("backup", "create", "place", "--db", "shop").code == 0
    assert run("backup", "restore", "place", "--db", "new").code == 0
    monkeypatch.setenv("FLAREDB_URL", "./new")
    assert 0 < float(run("kv", "ttl", "k").out) <= 3_600
    assert not servers_of(tmp_path.resolve() / "new")


def test_a_dry_run_creates_no_directory(tmp_path):
    file, path = tmp_path / "pairs.csv", tmp_path / "new"
    file.write_text("key,value\na,1\n", encoding="utf-8")
    ran = run("kv", "import", str(file), "--dry-run", "--db", str(path), "-o", "json")
    assert (ran.code, json.loads(ran.out)["pairs"]) == (0, 1)
    assert not path.exists()
