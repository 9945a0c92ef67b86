"""An export that pandas or DuckDB has edited imports with its types, or not at all."""
# ruff: noqa: F811

import json
import os
import re
import shlex
from dataclasses import make_dataclass, replace
from datetime import timedelta
from decimal import Decimal

import pydantic
import pytest

from tests.cli.rig import run
from tests.cli.test_table import db, done, load  # noqa: F401
from tests.cli.test_table_parquet import file, rows_of  # noqa: F401
from tests.client.tables.test_frames import FIELDS, HOUR, Row, for_drawn_rows
from tests.frames import duck, pa, pd, pq

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("db")]

USERS = [
    {"id": 1, "name": "Ada", "age": 30, "admin": True, "zip": "80331"},
    {"id": 2, "name": "Bob", "age": 41, "admin": False, "zip": "01067"},
]


def in_pandas(file, shift, computes):
    """Every cell gets the value of another row, and the rows get other ids."""
    frame = pd.read_parquet(file, dtype_backend="pyarrow")
    for name in FIELDS:
        frame[name] = frame[name].array[::-1]
    if computes:
        for name, by in {"count": 1, "price": frame["price"], "local": HOUR, "took": HOUR, "text": "!"}.items():
            frame[name] = frame[name] + by
        frame["flag"] = ~frame["flag"]
    frame.assign(id=frame["id"] + shift).to_parquet(file)


def in_duckdb(file, shift, computes):
    changes = (
        ", count + 1 as count, price + price as price, local + interval 1 hour as local, took + 3600000000 as took, "
        "text || '!' as text, not flag as flag"
    )
    query = f"select * replace ((select max(id) from data) - id + {shift} as id {changes * computes}) from data"
    with duck() as sql:
        sql.read_parquet(file).query("data", query).write_parquet(f"{file}.new")
    os.replace(f"{file}.new", file)


def computed(row):
    changes = {"count": 1, "price": row.price, "local": HOUR, "took": HOUR, "text": "!"}
    values = {name: getattr(row, name) + by for name, by in changes.items() if getattr(row, name) is not None}
    return replace(row, **values, flag=None if row.flag is None else not row.flag)


def import_as_advised(db, name, file, *options):
    """Returns the options that a refusal has named."""
    before, advised = list(db.scan()), []
    while (ran := run("table", "import", name, file, *options, *advised)).code and len(advised) < 100:
        assert ("nothing was written" in ran.err, list(db.scan())) == (True, before), ran.err
        advised += shlex.split(re.search(r"add (--type [^;\n]*)", ran.err)[1])
    assert not ran.code, ran
    return advised


@pytest.mark.parametrize("edit", [in_pandas, in_duckdb])
def test_every_type_is_edited_and_imported(rig, db, file, edit):
    table = db.table("it", Row, key="id")

    @for_drawn_rows(6)
    def _(rows):
        db.delete_range(everything=True)
        table.put_many(records := [Row(0, at, **row) for at, row in enumerate(rows)])
        plain, options = rows_of("it"), ("--key-column", "id", "--format", "jsonl")
        done("export", "it", file, "--force")
        edit(file, 0, True)
        import_as_advised(db, "it", file)
        assert list(table.scan()) == [replace(computed(row), id=at) for at, row in enumerate(records[::-1])]
        for shift in (0, 10):
            assert load(rig, "\n".join(map(json.dumps, plain)), *options, name="classless").code == 0
            done("export", "classless", file, "--force")
            edit(file, shift, False)
            import_as_advised(db, "classless", file)
            assert rows_of("classless")[-len(rows) :] == [row | {"id": at} for at, row in enumerate(plain[::-1], shift)]


@pytest.fixture
def users(rig, file):
    """The export of a table without a class, as a frame."""
    load(rig, "\n".join(map(json.dumps, USERS)), "--key-column", "id", "--format", "jsonl", name="it")
    done("export", "it", file)
    return pd.read_parquet(file)


@pytest.mark.parametrize(("name", "cell"), [("age", "31"), ("admin", "false"), ("name", '"Eve"'), ("age", "1.5")])
def test_one_corrected_cell_needs_its_type_named(db, file, users, name, cell):
    pd.DataFrame({"id": [1], name.upper(): [cell]}).to_parquet(file)
    assert import_as_advised(db, "it", file) == ["--type", f"{name.upper()}=json"]
    assert rows_of("it") == [USERS[0] | {name: json.loads(cell)}, USERS[1]]


@pytest.mark.parametrize("target", ["new", "emptied", "without values"])
def test_for_a_table_without_such_values_the_options_are_named(rig, file, users, target):
    users.to_parquet(file)
    if target == "new":
        done("drop", "it", "--yes")
    elif target == "emptied":
        for key in "12":
            done("delete", "it", key)
    else:
        nulls = "\n".join(json.dumps(dict.fromkeys(row) | {"id": row["id"]}) for row in USERS)
        load(rig, nulls, "--format", "jsonl", name="it")
    ran = run("table", "import", "it", file, "--key-column", "id", "--dry-run")
    assert ran.code == 1
    done("import", "it", file, "--key-column", "id", *shlex.split(re.search(r"add (--type [^;]*)", ran.err)[1]))
    assert rows_of("it") == USERS


@pytest.mark.parametrize(("name", "cell"), [("name", "Eve"), ("name", "Bob"), ("zip", "01067")])
def test_plain_text_among_json_is_refused_before_any_row_is_written(file, users, monkeypatch, name, cell):
    monkeypatch.setattr("flaredb.client.tables.arrow.values.SLICE_ROWS", 2)
    users.loc[1, name] = cell
    pd.concat([users[:1], users[:1].assign(id=3), users[1:]]).to_parquet(file, index=False)
    ran = run("table", "import", "it", file)
    assert (ran.code, "mixes JSON and plain text" in ran.err, rows_of("it")) == (1, True, USERS)


def test_plain_text_stays_text(file, users):
    pd.DataFrame({"id": [3, 4], "name": ["Heroes", "Low"], "zip": ["01", "02"]}).to_parquet(file)
    done("import", "it", file)
    assert rows_of("it")[2:] == [{"id": 3, "name": "Heroes", "zip": "01"}, {"id": 4, "name": "Low", "zip": "02"}]


def test_each_file_of_a_folder_counts(db, tmp_path, users):
    (folder := tmp_path / "parts").mkdir()
    pd.DataFrame({"id": [3]}).to_parquet(folder / "0.parquet")
    pd.DataFrame({"id": [4], "admin": ["false"]}).to_parquet(folder / "1.parquet")
    assert import_as_advised(db, "it", str(folder)) == ["--type", "admin=json"]
    assert rows_of("it")[3] == {"id": 4, "admin": False}


def test_a_new_table_names_text_that_may_be_json(file, users):
    users[["id", "age", "admin"]].to_parquet(file)
    said = run("table", "import", "copy", file, "--key-column", "id").err
    assert "--type age=json --type admin=json" in said
    pd.DataFrame({"id": [1], "etag": ['"9b2c"'], "path": ["a/b"]}).to_parquet(file)
    ran = run("table", "import", "files", file, "--key-column", "id")
    assert (ran.code, "--type etag=json" in ran.err) == (1, True)
    done("import", "files", file, "--key-column", "id", "--type", "etag=str")
    assert rows_of("files")[0]["etag"] == '"9b2c"'


def test_a_csv_of_pandas_needs_the_type_of_its_booleans(rig, tmp_path, users):
    load(rig, '{"id": 3, "name": "False", "age": null, "admin": null, "zip": "x"}', "--format", "jsonl", name="it")
    stored = rows_of("it")
    done("export", "it", path := tmp_path / "it.csv")
    text = pd.read_csv(path).to_csv(index=False)
    assert "--type admin=bool or --type admin=str" in load(rig, text, name="it").err
    assert (load(rig, text, "--type", "admin=bool", name="it").code, rows_of("it")) == (0, stored)


def test_an_import_keeps_the_stored_zeros_and_offsets(rig, db, file):
    text = "id,a,at\n1,1.5,2024-01-01T10:00:00+02:00\n2,0.125,2024-01-01T10:00:00Z\n"
    load(rig, text, "--key-column", "id", "--type", "a=decimal", "--type", "at=datetime", name="it")
    stored = list(db.scan())
    done("export", "it", file)
    done("import", "it", file)
    assert list(db.scan()) == stored
    load(rig, "id,a\n1,1.50\n", name="it")
    assert rows_of("it")[0]["a"] == "1.50"


def test_an_export_has_the_places_that_a_class_has_declared(db, file):
    for places, wanted in ((None, (18, 2)), (6, (19, 6)), (3, (19, 6)), (None, (19, 6))):
        limits = pydantic.Field(max_digits=places and 20, decimal_places=places)
        kind = pydantic.create_model("It", id=int, a=(Decimal, limits))
        (table := db.table("it", kind, key="id")).put(kind(id=table.count(), a=1))
        done("export", "it", file, "--force")
        assert pq.read_schema(file).field("a").type == pa.decimal128(*wanted)


def test_integers_are_durations_only_if_an_option_says_so(db, file):
    (table := db.table("it", make_dataclass("It", [("id", int), ("a", timedelta | None)]), key="id")).build_indexes()
    pq.write_table(pa.table({"id": [1, 2], "a": [None, -5]}), file)
    assert import_as_advised(db, "it", file) == ["--type", "a=int"]
    assert table.get(2).a == timedelta(microseconds=-5)
