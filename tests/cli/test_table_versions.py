"""Commands never take a row of an older version for one of the current version."""

import json
from dataclasses import dataclass

import pytest

import flaredb
from flaredb.testing import MemoryDatabase
from tests.cli.rig import run
from tests.cli.test_table import done, load


@dataclass
class Item:
    name: str
    price: int


def in_dollars(db):
    return db.table("items", Item, key="name", indexes={"price": flaredb.Unique("price")})


def in_cents(db, indexes=None):
    upgrades = {2: {"price": lambda row: row["price"] * 100}}
    return db.table("items", Item, key="name", indexes=indexes, version=2, upgrades=upgrades)


INDEXES = {"price": "price"}
ITEMS = [Item("new", 250), Item("old", 300)]


@pytest.fixture
def db(rig):
    """The row "old" is stored as 3 dollars."""
    with MemoryDatabase(rig.store) as db:
        db.table("items", Item, key="name").put(Item("old", 3))
        in_cents(db).put(ITEMS[0])
        yield db


def test_reads_say_which_rows_are_older(db):
    ran = run("table", "scan", "items")
    assert ran.out.splitlines() == ["name\tprice\tflaredb_version", "new\t250\t2", "old\t3\t1"]
    assert "not upgraded to version 2" in ran.err
    assert json.loads(done("get", "items", "old", "-o", "json")) == {"name": "old", "price": 3, "flaredb_version": 1}


def test_older_rows_keep_their_version_in_jsonl_and_stay_out_of_csv(db, tmp_path):
    ran = run("table", "export", "items", str(tmp_path / "items.csv"))
    assert (ran.code, "export to jsonl" in ran.err, list(tmp_path.iterdir())) == (1, True, [])
    done("export", "items", tmp_path / "items.jsonl")
    plain, indexed = in_cents(db.view("plain/")), in_cents(db.view("indexed/"), INDEXES)
    plain.build_indexes()
    indexed.build_indexes()
    done("import", "items", tmp_path / "items.jsonl", "--view", "plain/")
    assert list(plain.scan()) == ITEMS
    ran = run("table", "import", "items", str(tmp_path / "items.jsonl"), "--view", "indexed/")
    assert (ran.code, "drop_index()" in ran.err, list(indexed.scan())) == (1, True, [])


@pytest.mark.parametrize(
    ("text", "options", "reason"),
    [
        ("name,price\nx,4\n", [], "--row-version 2"),
        ("name,price\nx,4\n", ["--row-version", "1"], "are unknown"),
        ("name,price,flaredb_version\nx,4,3\n", [], "newer program"),
        ("name\nold\n", ["--row-version", "2"], "all its fields are needed"),
    ],
)
def test_a_file_of_an_unknown_or_other_version_is_refused(rig, db, text, options, reason):
    ran = load(rig, text, *options, name="items")
    assert (ran.code, reason in ran.err, list(in_cents(db).scan())) == (1, True, ITEMS)


def test_an_import_leaves_the_version_of_a_row_that_it_keeps(rig, db):
    assert load(rig, "name,price\nold,1\nx,4\n", "--row-version", "2", "--if-absent", name="items").code == 0
    assert list(in_cents(db).scan()) == [*ITEMS, Item("x", 4)]


def test_kv_import_restores_a_table_in_the_middle_of_an_upgrade(rig, tmp_path):
    with MemoryDatabase(rig.store) as db:
        in_dollars(db).put_many([Item("a", 1), Item("b", 100)])
        rig.done("export", str(tmp_path / "before.jsonl"))
        indexes = {"price": flaredb.Unique("price")}
        in_cents(db, indexes).delete("none")  # upgrades the definition, so the index starts anew
        rig.done("export", str(tmp_path / "during.jsonl"))
        rig.done("import", str(tmp_path / "during.jsonl"), "--into-prefix", "copy/")
        copy = in_cents(db.view("copy/"), indexes)
        copy.build_indexes()
        assert ([item.price for item in copy.index("price").scan()], copy.check().problems) == ([100, 10_000], [])
        ran = rig.kv("import", str(tmp_path / "before.jsonl"), "--into-prefix", "copy/")
        assert (ran.code, "older version 1" in ran.err, copy.check().problems) == (1, True, [])


def test_show_and_check_say_whether_older_rows_are_left(db):
    for command in ("show", "check"):
        assert "left with version 1: 1 row" in done(command, "items").splitlines()
        assert json.loads(done(command, "items", "-o", "json"))["old_rows"] == {"1": 1}
    assert "the upgrade to version 2 sets price" in done("show", "items")
    in_cents(db).rewrite("save")
    assert all("no rows of earlier versions are left" in done(command, "items") for command in ("show", "check"))


def test_rollback_lowers_the_version_unless_a_row_has_it(db):
    ran = run("table", "rollback", "items", "1")
    assert (ran.code, "row ('new') is saved with version 2" in ran.err) == (1, True)
    in_cents(db).delete("new")
    assert "has version 1 again" in done("rollback", "items", 1)
    assert list(db.table("items", Item, key="name").scan()) == [Item("old", 3)]


@pytest.mark.parametrize("name", ["items.jsonl", "items.csv", "items.parquet"])
def test_commands_read_copy_and_roll_back_the_rows_that_a_build_has_saved(rig, db, tmp_path, name):
    if name.endswith("parquet"):
        pytest.importorskip("pyarrow")
    in_cents(db, INDEXES).build_indexes()
    done("export", "items", tmp_path / name)
    rig.done("export", str(tmp_path / "all.jsonl"))
    rig.done("import", str(tmp_path / "all.jsonl"), "--into-prefix", "copy/")
    assert list(in_cents(db.view("copy/"), INDEXES).index("price").scan()) == ITEMS
    in_cents(db.view("copy/")).delete_many(["new", "old"])
    assert [key for key, value in db.scan(prefix=b"copy/") if b'"old"' in value] == []
    done("import", "items", tmp_path / name)
    assert (list(in_cents(db).scan()), "300" in done("get", "items", "old")) == (ITEMS, True)
    in_cents(db).delete("new")
    assert "has version 1 again" in done("rollback", "items", 1)
    assert list(db.table("items", Item, key="name").scan()) == [Item("old", 3)]


@pytest.mark.parametrize("name", ["all.jsonl", "all.csv", "all.csv --hex"])
def test_kv_import_continues_behind_the_definition_of_a_half_upgraded_table(rig, tmp_path, name):
    file, *options = name.split()
    file, start, indexes = tmp_path / file, tmp_path / f"start-{file}", {"price": flaredb.Unique("price")}
    with MemoryDatabase(rig.store) as db:
        in_dollars(db).put_many([Item("a", 1), Item("b", 100)])
        in_cents(db, indexes).delete("none")
        rig.done("export", str(file), *options)
        start.write_text("".join(lines := file.read_text().splitlines(True)[:-1]))
        rig.done("import", str(start), "--into-prefix", "copy/")
        ran = rig.kv("import", str(file), "--into-prefix", "copy/", "--skip", str(len(lines)))
        assert (ran.code, ran.err) == (0, "")
        (copy := in_cents(db.view("copy/"), indexes)).build_indexes()
        assert [item.price for item in copy.index("price").scan()] == [100, 10_000]


@dataclass
class Offer(Item):
    shop: str = ""


@pytest.mark.parametrize("indexes", [{}, {"shop": flaredb.Unique("shop")}])
def test_an_older_row_is_corrected_and_keeps_its_other_fields(rig, db, indexes):
    db.table("offers", Offer, key="name", indexes=indexes).put_many([Offer("a", 0, "north"), Offer("b", 100)])
    upgrades = {2: {"price": lambda row: 100 // row["price"]}}
    offers = db.table("offers", Offer, key="name", indexes=indexes, version=2, upgrades=upgrades)
    db.table("offers", Offer, key="name", version=2, upgrades={2: {"price": lambda _: 1}}).put(Offer("b", 1))
    for words in (["price=4"], ["gone=4"], ["gone=4", "flaredb_version=1"]):
        assert 'JSON object with "flaredb_version": 1' in run("table", "put", "offers", "name=a", *words).err
    done("put", "offers", '{"name": "a", "price": 4, "flaredb_version": 1}')
    assert offers.get("a") == Offer("a", 25, "north")
    load(
        rig,
        '{"name": "a", "shop": "south"}\n{"name": "a", "price": 5}\n',
        "--row-version",
        "1",
        "--last-wins",
        name="offers",
    )
    assert (offers.get("a"), offers.check().problems) == (Offer("a", 20, "south"), [])
    assert "newer version 2" in run("table", "put", "offers", '{"name": "b", "price": 4, "flaredb_version": 1}').err
    assert offers.get("b") == Offer("b", 1)
