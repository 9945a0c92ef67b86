"""A table's own export imports, whichever classes have written its rows."""
# ruff: noqa: F811

from datetime import datetime
from typing import Literal
from uuid import UUID

import pytest

import flaredb
from tests.cli.test_table import db, done, load  # noqa: F401
from tests.client.tables.earlier import any_types_and_zones
from tests.client.tables.test_contract import AWARE, LAYOUT, NAIVE, program


def rows_of(db):
    return [LAYOUT.row(*pair) for pair in db.scan(prefix=LAYOUT.rows)]


@pytest.mark.thorough
@pytest.mark.parametrize("form", ["csv", "jsonl", "parquet"])
@pytest.mark.parametrize(
    "writes",
    [
        [(("a", Literal["x"]), "x"), (("a", Literal["y"]), "y")],
        [(("a", int), 1), (("a", float | None), 1.5), (("a", float | None), None)],
        [(("a", UUID), UUID(int=1)), (("a", str), "F" * 32), (("a", int), 5)],
        [(("a", datetime), AWARE), (("a", datetime), NAIVE)],
        [(("a", list[int]), [1]), (("a", dict), {"b": 1})],
        [(("a", int), 1), (("b", str), "required")],
        [(("net_weight", int, 0), 1), (("netWeight", int, 0), 2)],
    ],
)
@any_types_and_zones()
def test_an_export_restores_the_rows_of_all_classes(db, tmp_path, writes, form):
    for number, (field, value) in enumerate(writes):
        table, kind = program(db, [field])
        table.put(kind(number, value))
    stored, file = rows_of(db), tmp_path / f"it.{form}"
    for _ in range(2):
        done("export", "it", file, "--force")
        db.delete_range(prefix=LAYOUT.rows)
        done("import", "it", file)
        assert rows_of(db) == stored
        table.build_indexes()  # stores the types of the last class


def test_an_import_takes_the_choices_of_all_classes_and_no_others(rig, db):
    for choices in (Literal["x"], Literal["x", "y"]):
        table, kind = program(db, [("a", choices)])
        table.put(kind(table.count(), "x"))
    assert [load(rig, f"id,a\n1,{cell}\n", name="it").code for cell in "yz"] == [0, 1]
    assert "unchecked" not in done("export", "it", "-")
    assert "must be a list" in load(rig, '{"id": 1, "flaredb_unchecked": 1}', name="it").err


def test_an_export_imports_while_a_unique_index_waits_for_its_build(rig, db):
    old, kind = program(db, [("a", int)], indexes={"a": flaredb.Unique("a")})
    old.put(kind(1, 1))
    program(db, [("a", int)], dict)[0].delete(9)
    assert load(rig, done("export", "it", "-"), name="it").code == 0
    assert load(rig, "id,a,flaredb_version\n2,1,2\n", name="it").code == 1


@pytest.mark.thorough
@pytest.mark.parametrize("upgrade", [{"a": lambda row: row["a"] * 2}, lambda row: row | {"a": row["a"] * 2}])
@pytest.mark.parametrize("indexes", [{}, {"a": "a"}, {"b": flaredb.Unique("b")}])
def test_an_export_with_older_rows_is_restored_without_the_indexes_that_their_upgrade_changes(
    rig, db, indexes, upgrade
):
    fields = [("a", int), ("b", int)]
    old, kind = program(db, fields, indexes=indexes)
    old.put_many(kind(n, n, n) for n in range(3))
    new, kind = program(db, fields, upgrade, indexes=indexes)
    new.delete(9)
    records, text = list(new.scan()), done("export", "it", "-")
    assert load(rig, text, name="it").code == 0
    new.delete_range(everything=True)
    if "a" in indexes or (indexes and callable(upgrade)):
        assert "call drop_index()" in load(rig, text, name="it").err
        new.drop_index(*indexes)
    assert load(rig, text, name="it").code == 0
    new.build_indexes()
    assert (list(new.scan()), new.check().problems) == (records, [])
