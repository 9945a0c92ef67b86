"""Commands warn before they change other data than was probably meant."""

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
        assert run(*words).err.startswith("flaredb: warning: this changes keys of table 'issues'")
        db.put_many(stored)
    assert "warning" not in rig.kv(*line.split(), "--ignore-tables").err


def test_keys_that_belong_to_no_table_get_no_warning(rig, db):
    declare(db).put(issue(1))
    rig.done("put", "b''+('table', 'kitchen', 'row', 1)", "own")
    rig.done("delete", "--prefix", "other/", "--yes")
    rig.done("delete", "--all", "--yes")


def test_a_shell_that_ends_in_a_transaction(db):
    assert "rolled back" in run("shell", "-e", "begin", "-e", "put k v").err
    assert not db.count()


@pytest.mark.parametrize(
    ("words", "warning"),
    [
        (["put", "k", "v", "--pd", ""], "--pd is empty"),
        (["--db", "a:1", "put", "k", "v", "--pd", "b:1"], "--db is ignored"),
        (["delete", "./shop", "k"], "./shop is taken as a key"),
        (["get", "k", "--db", "pd.corp.invalid"], "'pd.corp.invalid' is taken as a directory"),
    ],
)
def test_another_database_than_was_meant(rig, words, warning, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / MARKER).touch()
    assert rig.kv(*words).err.startswith(f"flaredb: warning: {warning}")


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


def test_deleting_a_view_with_its_tables_gets_no_warning(rig, db):
    declare(db.view(b"acme/")).put(issue(1))
    assert not rig.kv("delete", "--prefix", "acme/", "--yes").err
    assert not db.count()


@pytest.mark.parametrize("shown", ["table 'users' (1)", "a/: table 'users' index 'e' ('b')", "table 'u' definition"])
def test_a_description_that_the_shell_splits_into_keys(rig, shown):
    assert "separate keys" in run("shell", "-e", f"delete {shown}").err
    rig.done("delete", "table", "chair", "lamp")
