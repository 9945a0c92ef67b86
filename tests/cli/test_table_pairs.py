"""``flaredb kv import`` of the keys of tables leaves their indexes right."""

import pytest

from flaredb.cli.files import importing
from flaredb.client.tables.stored import Layout
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.client.tables.issues import declare, issue, numbers

DATABASE = ("--data", "database")
LAYOUT = Layout(b"", "issues")


@pytest.fixture
def db(rig, monkeypatch):
    monkeypatch.setattr(importing, "BATCH_PAIRS", 7)
    with MemoryDatabase(rig.store) as db:
        declare(db).put_many([issue(number, labels=["a"]) for number in range(10)], ttl=3600)
        yield db


@pytest.fixture
def file(rig, db, tmp_path):
    rig.done("export", str(tmp_path / "all.jsonl"), "--db", "flaredb://127.0.0.1:1")
    return str(tmp_path / "all.jsonl")


def everything(db):
    with db.snapshot() as moment:
        return list(moment.scan_with_expiry())


@pytest.mark.thorough
@pytest.mark.parametrize("deleted", [LAYOUT.table_prefix, LAYOUT.rows, LAYOUT.below("index")])
@pytest.mark.parametrize("options", [[], ["--if-absent"]])
def test_what_was_deleted_comes_back_with_its_very_expiry(rig, db, file, deleted, options):
    before = everything(db)
    db.delete_range(prefix=deleted)
    rig.done("import", file, *options)
    assert everything(db) == before


@pytest.mark.parametrize("options", [[], ["--if-absent"]])
def test_rows_join_the_indexes_of_a_table_that_exists(rig, db, file, options):
    table = declare(db.view("copy/"))
    table.put_many([issue(3, slug="own"), issue(100)])
    rig.done("import", file, "--into-prefix", "copy/", *options)
    assert (numbers(table.index("slug").scan("own")), table.index("slug").get("s9")) == (
        [3] * len(options),
        issue(9, labels=["a"]),
    )
    assert (table.count(), table.check().problems) == (11, [])


def test_a_duplicate_ends_the_import(rig, db, file):
    table = declare(db.view("copy/"))
    table.put(issue(100, slug="s4"))
    ran = rig.kv("import", file, "--into-prefix", "copy/")
    assert (ran.code, "is unique" in ran.err, table.count(), table.check().problems) == (1, True, 5, [])


def test_indexes_are_not_taken_for_complete_beside_rows_without_a_definition(rig, db, file):
    table = declare(db.view("copy/"), indexes={})
    table.put(issue(100))
    db.delete(b"copy/" + LAYOUT.definition)
    assert "needs build_indexes()" in rig.kv("import", file, "--into-prefix", "copy/").err
    table = declare(db.view("copy/"))
    table.build_indexes()
    assert (table.index("slug").count(), table.check().problems) == (11, [])


def test_objects_under_the_prefix_of_rows_are_refused(rig, db):
    before = everything(db)
    rig.stdin(b"project,number\nweb,1\n")
    rows = "b''+('table', 'issues', 'row')"
    ran = rig.kv("import", "-", "--format", "csv", "--key-column", "project", "--prefix", rows, *DATABASE)
    assert (ran.code, "flaredb table import" in ran.err, everything(db)) == (1, True, before)


def test_keys_that_only_look_like_those_of_a_table_are_copied(rig, db):
    own = {pack(("table", "oak", *rest)): b"x" for rest in [("definition",), ("index", 1), ("row", 1)]}
    rig.stdin(("key_hex,value\n" + "".join(f"{key.hex()},x\n" for key in own)).encode())
    rig.done("import", "-", "--format", "csv", *DATABASE)
    assert db.get_dict(own) == own


def test_a_dry_run_says_that_it_has_not_asked_the_tables(rig, file):
    assert "not verified: whether the stored tables" in rig.kv("import", file, "--dry-run").err
