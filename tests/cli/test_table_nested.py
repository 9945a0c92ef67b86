"""Commands and the console use and maintain nested indexes without the class."""

import json
from dataclasses import make_dataclass

import pytest

from flaredb.server.pd.console.browse.table_page import TablePage
from flaredb.testing import MemoryDatabase
from tests.cli.rig import run
from tests.cli.test_table import done, load
from tests.client.tables.test_nested import AWARE, INDEXES, LAYOUT, NAIVE, STAYS, Address, Guest, Stay, ids, people

Person = make_dataclass("Person", [("id", int), ("address", Address | None, None), ("more", dict | None, None)])


@pytest.fixture
def db(rig):
    with MemoryDatabase(rig.store) as db:
        yield db


@pytest.fixture
def table(db):
    table = people(db, Person, INDEXES | {"size": "more.size"})
    table.put(Person(1, Address("DE", 1, ["a"]), {"size": 5}))
    return table


def scanned(*words):
    return [json.loads(line)["id"] for line in done("scan", "people", "-o", "jsonl", "--index", *words).splitlines()]


def test_commands_maintain_and_query_nested_indexes(rig, table):
    done("put", "people", "id=2", 'address={"code": 2}', 'more={"size": "5"}')
    assert load(rig, '{"id": 3}\n{"id": 4, "address": {"country": "DE", "tags": ["a"]}}\n', name="people").code == 0
    assert load(rig, 'id,address\n5,"{""country"": ""DK""}"\n', name="people").code == 0
    assert "is unique" in run("table", "put", "people", "id=3", 'address={"code": 2}').err
    assert [ids(table, "country", (each,)) for each in ("DE", "US", None)] == [[1, 4], [2], [3]]
    assert (scanned("tag", "DE", "a"), scanned("code", "--start", 2)) == ([1, 4], [2])
    assert (scanned("size", 5), scanned("size", '"5"'), scanned("country", "--startswith", "D")) == (
        [1],
        [2],
        [1, 4, 5],
    )
    done("delete", "people", 1)
    assert "index 'code': unique (address.code: int)" in done("show", "people")
    assert json.loads(done("show", "people", "-o", "json"))["indexes"][0]["fields"] == ["address.country"]
    assert done("check", "people").endswith("agree\n")
    assert table.check()


@pytest.mark.parametrize("form", ["csv", "jsonl", "parquet"])
def test_an_export_comes_back_with_its_entries(table, tmp_path, form):
    done("export", "people", tmp_path / f"people.{form}")
    table.delete(1)
    done("import", "people", tmp_path / f"people.{form}")
    assert (ids(table, "tag", ("DE", "a")), ids(table, "size", 5), table.check().problems) == ([1], [1], [])


def test_an_import_with_a_nested_value_of_another_type_writes_nothing(rig, table):
    lines = [
        json.dumps({"id": n, "address": {"country": "DE" if n < 4999 else 7}, "more": None}) for n in range(2, 5000)
    ]
    ran = load(rig, "\n".join(lines), name="people")
    assert (ran.code, "does not fit the field address.country: str" in ran.err, table.count()) == (1, True, 1)


@pytest.mark.parametrize("is_stored", [False, True])
def test_commands_refuse_the_other_kind_of_nested_datetime(rig, db, is_stored):
    (table := people(db, Guest, STAYS)).build_indexes()
    aware, naive = (json.dumps({"id": n, "address": [{"at": f"{at}"}]}) + "\n" for n, at in enumerate((AWARE, NAIVE)))
    table.put_many([Guest(0, [Stay(AWARE)])] * is_stored)
    ran = load(rig, aware * (not is_stored) + naive, name="people")
    assert (ran.code, "has no time zone" in ran.err, table.count()) == (1, True, is_stored)
    assert load(rig, aware, name="people").code == 0


def test_the_console_looks_up_nested_values(db, table):
    page = TablePage(LAYOUT, LAYOUT.parse(db[LAYOUT.definition]))
    assert page.shown([])["lookups"][1]["fields"] == [{"name": "address.country", "type": "str"}]
    found = [db.count(*page.range_of(*each)) for each in (("country", ["D"]), ("size", ["5"]), ("size", ["x"]))]
    assert found == [table.count(), 1, 0]
