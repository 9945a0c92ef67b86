"""Commands stop before they change other data than was probably meant."""

from dataclasses import make_dataclass

import pytest

from flaredb.client.directory.layout import MARKER
from flaredb.client.tables.stored import Layout
from flaredb.testing import MemoryDatabase
from tests.cli.rig import run
from tests.client.tables.issues import declare, issue

WRITES = ["put {} 1", "cas {} 1 2", "increment {}", "expire {} 1h", "persist {}", "delete {}"]
WRITES += ["delete --yes --prefix {}", "delete --yes --start {}", "delete --yes --end {}"]


@pytest.fixture
def db(rig):
    with MemoryDatabase(rig.store) as db:
        yield db


@pytest.mark.thorough
@pytest.mark.parametrize("line", WRITES)
@pytest.mark.parametrize(("prefix", "part"), [(b"", "row"), (b"acme/", "index")])
def test_a_write_to_the_keys_of_a_table(rig, db, line, prefix, part):
    table = declare(db.view(prefix))
    table.put(issue(1))
    db.put_many({b"\x00": b"", b"z": b""})
    stored, line = dict(db.scan()), line.format("hex:" + next(db.keys(Layout(prefix, "issues").below(part))).hex())
    for words in (["kv", *line.split()], ["shell", "-e", "begin", "-e", line, "-e", "commit"]):
        ran = run(*words)
        assert (ran.code, "keys of table 'issues'" in ran.err, dict(db.scan())) == (2, True, stored)
    assert "keys of table" not in rig.kv(*line.split(), "--ignore-tables").err


def test_keys_that_belong_to_no_table_are_written(rig, db):
    declare(db).put(issue(1))
    rig.done("put", "b''+('table', 'kitchen', 'row', 1)", "own")
    rig.done("delete", "--prefix", "other/", "--yes")
    rig.done("delete", "--all", "--yes", "--data", "database")


@pytest.mark.parametrize("end", [[], ["-e", "exit"], ["--keep-going"]])
def test_a_script_that_ends_in_a_transaction_fails(db, end):
    ran = run("shell", "-e", "begin", "-e", "put k v", *end)
    assert (ran.code, "rolled back" in ran.err, db.count()) == (1, True, 0)


@pytest.mark.parametrize("line", ["cas k 0 1", "put k 2 --if-absent", "expire none 1h", "persist none"])
def test_a_write_that_is_not_made_fails_a_script_and_its_transaction(db, line):
    db.put(b"k", b"1")
    assert run("shell", "-e", line, "-e", "put paid yes").code == 3
    assert run("shell", "--keep-going", "-e", "begin", "-e", line, "-e", "put paid yes", "-e", "commit").code == 1
    assert dict(db.scan()) == {b"k": b"1"}


@pytest.mark.parametrize(
    ("line", "refusal"),
    [
        ("kv put k v --pd=", "--pd is empty"),
        ("--pd= kv put k v", "--pd is empty"),
        ("kv --db a:1 put k v --pd b:1", "two locations"),
        ("--db a:1 kv put k v --db b:1", "two locations"),
        ("kv put k v --db a:1 --db b:1", "two locations"),
        ("kv put k v -u a:1 --pd b:1", "two locations"),
        ("console ./shop --db ./other", "two locations"),
        ("kv delete ./shop k", "./shop is a database"),
        ("kv put k v --db pd.corp.invalid", "could be a path or an address"),
        ("table drop users --yes --view=", "--view is empty"),
        ("pd --join= --config missing.toml", "--join is empty"),
        ("pd --data-dir= --config missing.toml", "--data-dir is empty"),
    ],
)
def test_another_database_than_was_meant(rig, line, refusal, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / MARKER).touch()
    ran = run(*line.split())
    assert (ran.code, refusal in ran.err, rig.db.count()) == (2, True, 0)
    assert [each.name for each in tmp_path.iterdir()] == ["shop"]


def test_one_location_may_be_named_twice_and_outranks_the_environment(rig, monkeypatch):
    monkeypatch.setenv("FLAREDB_URL", "b:1, c:1")
    rig.done("--pd", "a:1", "put", "k", "v", "--db", "a:1")
    rig.done("put", "k", "v")
    assert rig.addresses == ["a:1", "b:1, c:1"]


@pytest.mark.parametrize("line", ["shell {}", "status {}", "top {}", "kv put {} k v", "table list {}", "kv {}", "{}"])
@pytest.mark.parametrize("location", ["./shop", "flaredb://pd1", "pd1:2379"])
def test_a_location_without_its_option(line, location):
    ran = run(*line.format(location).split())
    assert ran.code == 2
    assert f"write --db {location}" in ran.err


@pytest.mark.parametrize("line", ["delete k ./shop", "get k ./shop", "get ./shop k", "ttl ./shop"])
def test_a_directory_among_the_keys(rig, line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop").mkdir()
    assert "--db" not in rig.kv(*line.split()).err
    (tmp_path / "shop" / MARKER).touch()
    assert rig.kv(*line.split()).err.count("write --db ./shop") == 1


@pytest.mark.parametrize("prefix", ["tenants/acme/", "tenants/"])
def test_views_are_deleted_with_their_tables(rig, db, prefix):
    declare(db.view(b"tenants/acme/")).put(issue(1))
    rig.done("delete", "--prefix", prefix, "--yes")
    assert not db.count()


@pytest.mark.parametrize("shown", ["table 'users' (1)", "a/: table 'users' index 'e' ('b')", "table 'u' definition"])
def test_a_description_that_the_shell_splits_into_keys(rig, shown):
    rig.done("put", "table", "oak")
    assert "separate keys" in run("shell", "-e", f"delete {shown}").err
    assert rig.done("get", "table") == "oak\n"
    rig.done("delete", "table", "chair", "lamp")


def test_a_text_that_looks_like_a_description_is_shown_as_commands_read_it(rig, db):
    db.put(b"table 'users' (1)", b"x")
    assert rig.kv("delete", "table 'users' (1)").code == 2
    rig.done("delete", rig.done("scan", "--keys-only", "-o", "tsv").splitlines()[-1])
    assert not db.count()


@pytest.mark.parametrize("words", [["id=1", f"digest={'9e10' * 8}"], ['{"id": 1, "digets": "YQ=="}']])
def test_table_put_stops_at_a_likely_mistake(db, words):
    files = db.table("files", make_dataclass("File", [("id", int), ("digest", bytes)]), key="id")
    files.build_indexes()
    assert run("table", "put", "files", "id=1", "digest=YWI=").code == 0
    stored = dict(db.scan())
    ran = run("table", "put", "files", *words)
    assert (ran.code, "a likely mistake" in ran.err, dict(db.scan())) == (1, True, stored)
    assert run("table", "put", "files", "id=1", f'digest:json="{"9e10" * 8}"').code == 0
    assert len(files.get(1).digest) == 24
