"""Tables to and from Parquet files, also those of DuckDB, Polars and pandas."""
# ruff: noqa: F811

import enum
import os
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

import msgspec
import pydantic
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from tests.cli.rig import run
from tests.cli.test_table import Book, books, db, done  # noqa: F401
from tests.frames import duck, pa, pd, pl, pq

pytestmark = pytest.mark.thorough


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    LOW = 1


@dataclass
class Part:
    name: str
    made: date


def fields(has_binary):
    floats, zones = st.floats(allow_nan=False, allow_infinity=False), [UTC, timezone(timedelta(minutes=-330))]
    scalars = [
        *((kind, st.from_type(kind)) for kind in (str, int, bool, UUID, date, datetime, time, Colour, Level)),
        (float, floats),
        (bytes, st.binary() if has_binary else st.text().map(str.encode)),
        (Decimal, st.decimals(-(10**9), 10**9, places=2) | st.decimals(allow_nan=False, allow_infinity=False)),
        (datetime, st.datetimes(timezones=st.sampled_from(zones))),
        (timedelta, st.timedeltas(timedelta(-(10**8) * 2), timedelta(10**8 * 2))),
        (Literal["a", "b"], st.sampled_from("ab")),
        (Part, st.builds(Part)),
    ]
    return [
        *((kind | None, values | st.none()) for kind, values in scalars),
        *((list[kind], st.lists(values, max_size=2)) for kind, values in scalars),
        *((kind, st.from_type(kind)) for kind in (set[str], tuple[int, ...], tuple[int, str], int | str)),
        (dict[int, str], st.dictionaries(st.integers(-9, 9), st.text(), max_size=2)),
        (list[int | None], st.lists(st.integers() | st.none(), max_size=2)),
        (Any, st.recursive(st.none() | st.text() | floats, st.lists, max_leaves=3)),
    ]


CLASSES = {
    "dataclass": lambda types: make_dataclass("It", types.items()),
    "Struct": lambda types: msgspec.defstruct("It", list(types.items()), rename="camel"),
    "Pydantic": lambda types: pydantic.create_model("It", **types),
}


@pytest.mark.parametrize("name", CLASSES)
def test_every_type_comes_back(db, tmp_path, name, monkeypatch):
    monkeypatch.setattr("flaredb.cli.table.exporting.BATCH_ROWS", 2)
    monkeypatch.setattr("flaredb.client.tables.arrow.results.RECORDS_AT_ONCE", 2)
    named = {f"field_{at}": each for at, each in enumerate(fields(name != "Pydantic"))}
    kind = CLASSES[name]({"id": int} | {field: each[0] for field, each in named.items()})
    table, files = db.table("it", kind, key="id"), [tmp_path / "command.parquet", tmp_path / "call.parquet"]

    @settings(
        max_examples=12,
        deadline=None,
        derandomize=True,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(st.lists(st.fixed_dictionaries({field: each[1] for field, each in named.items()}), min_size=1, max_size=3))
    def check(rows):
        table.drop()
        table.put_many(records := [kind(id=at, **row) for at, row in enumerate(rows)])
        done("export", "it", files[0], "--force")
        pq.write_table(table.to_arrow(), files[1])
        for file in files:
            for read in (lambda file: done("import", "it", file), table.load):
                table.delete_range(everything=True)
                read(file)
                assert list(table.scan()) == records
        table.drop()
        done("import", "it", files[0], "--key-column", "id")
        assert list(table.scan()) == records

    check()


@pytest.fixture
def file(tmp_path):
    return str(tmp_path / "it.parquet")


def rows_of(name):
    return [msgspec.json.decode(line) for line in done("export", name, "-").splitlines()]


def test_other_programs_read_an_export_and_write_what_imports(books, file):
    stored = [Book("1", "a", note="", price=Decimal("1.50"), tags=["x"], more={"a": 1}), Book("2", "=b", cover=b"\xff")]
    books.put_many(stored, ttl=3600)
    done("export", "books", file)
    with duck() as sql:
        assert sql.read_parquet(file).select("note, price, tags").fetchall() == [("", 1.5, ["x"]), (None, None, [])]
        writers = sql.read_parquet(file).write_parquet, pl.read_parquet(file).write_parquet
        for write in (*writers, pd.read_parquet(file).iloc[[1, 0]].to_parquet):
            books.delete_range(everything=True)
            write(f"{file}.pq")
            done("import", "books", f"{file}.pq", "--type", "more=json")
            assert (list(books.scan()), books.ttl("1") < 3601, bool(books.check())) == (stored, True, True)


def test_a_new_table_gets_the_types_of_the_file(db, file):
    with duck() as sql:
        columns = "'007' a, 1.50 b, uuid() c, {'x': [1]} d, map {1: 'y'} e, date '2020-01-02' f, interval 1 day g"
        sql.sql(f"select {columns}").write_parquet(file)
    assert 'column "g": pyarrow cannot read intervals' in run("table", "import", "it", file, "--key-column", "a").err
    said = done("import", "it", file, "--line-column", "n", "--ignore-column", "g")
    assert "(n: int, a: str, b: decimal, c: uuid, d: json, e: json, f: date)" in said
    assert [rows_of("it")[0][name] for name in "nabde"] == [1, "007", "1.50", {"x": [1]}, {"1": "y"}]


def test_a_refusal_names_row_and_column(books, file):
    data = {"isbn": list("abcde"), "title": list("abcde"), "copies": [1, 2, 2.0**60, 4, 5]}
    pq.write_table(pa.table(data), file, row_group_size=2)
    ran = run("table", "import", "books", file)
    assert (ran.code, 'row 3, column "copies"' in ran.err, books.count()) == (1, True, 0)
    done("import", "books", file, "--skip", 3)
    assert [book.copies for book in books.scan()] == [4, 5]


def test_options_settle_what_a_row_cannot_hold(db, file):
    pq.write_table(pa.table({"id": [1.0], "x": [float("nan")], "at": [datetime(2020, 1, 1)]}), file)
    words = "import", "it", file, "--key-column", "id"
    assert "NaN" in run("table", *words).err
    assert "is for csv" in run("table", *words, "--no-header").err
    done(*words, "--null", "NaN", "--zone", "UTC", "--type", "id=int")
    assert rows_of("it") == [{"id": 1, "x": None, "at": "2020-01-01T00:00:00Z"}]


def test_a_pipe_is_read_and_a_damaged_file_is_refused(rig, db, file, monkeypatch):
    db.table("it", Part, key="name").put(Part("abcdefgh", date.min))
    data = done("export", "it", "-", "--format", "parquet").encode(errors="surrogateescape")
    for given_data, code in ((data[:-9], 1), (b"", 1), (data.replace(b"abcdefgh", b"abcdefgX", 1), 1), (data, 0)):
        out, into = os.pipe()
        os.write(into, given_data)
        os.close(into)
        with open(out) as pipe:
            monkeypatch.setattr("sys.stdin", pipe)
            ran = run("table", "import", "copy", "-", "--format", "parquet", "--key-column", "name")
        assert (ran.code, "cannot be read" in ran.err) == (code, bool(code))
    assert rows_of("copy") == rows_of("it")


def test_an_index_that_pandas_keeps_in_the_metadata_is_a_column(db, file):
    pd.DataFrame({"a": list("xyz")}, pd.RangeIndex(10, 16, 2, name="n")).to_parquet(file, row_group_size=2)
    done("import", "it", file, "--key-column", "n", "--skip", 1)
    assert rows_of("it") == [{"n": 12, "a": "y"}, {"n": 14, "a": "z"}]
    table = db.table("copy", make_dataclass("It", [("a", str), ("n", int, 0)]), key="a")
    assert (table.load(file), [it.n for it in table.scan()]) == (3, [10, 12, 14])
    with pytest.raises(ValueError, match="reset_index"):
        table.load(pq.read_table(file).take([2, 1, 0]))


def test_a_serializer_is_applied_once(db, file):
    kind = pydantic.create_model("It", id=int, text=pydantic.Base64Str)
    table = db.table("it", kind, key="id")
    table.put(it := kind(id=1, text="YWJjZA=="))
    done("export", "it", file)
    table.load(file)
    pq.write_table(table.to_arrow(), file)
    assert ("use its load()" in run("table", "import", "it", file).err, table.get(1)) == (True, it)


def test_row_groups_are_bounded_and_an_empty_table_has_its_columns(books, file, monkeypatch):
    done("export", "books", file)
    assert pq.read_table(file).schema == books.to_arrow().schema
    monkeypatch.setattr("flaredb.cli.table.exporting.BATCH_BYTES", 1000)
    monkeypatch.setattr("flaredb.cli.table.parquet_export.GROUP_BYTES", 2000)
    books.put_many(Book(name, name * 1000) for name in "abcde")
    done("export", "books", file, "--force")
    assert pq.read_metadata(file).num_row_groups == 3


def test_rows_of_an_older_version_must_be_rewritten_first(db, books, file):
    books.put(Book("1", "a"))
    done("export", "books", f"{file}.pq")
    newer = db.table("books", Book, key="isbn", version=2, upgrades={2: {"copies": lambda _: 7}})
    newer.put(Book("2", "b"))
    assert ("rewrite" in run("table", "export", "books", file).err, os.path.exists(file)) == (True, False)
    with pytest.raises(ValueError, match="has version 1"):
        newer.load(f"{file}.pq")
    newer.rewrite("save")
    done("export", "books", file)
    for read in (lambda: done("import", "books", file), lambda: newer.load(pq.read_table(file))):
        newer.delete_range(everything=True)
        read()
        assert [book.copies for book in newer.scan()] == [7, 0]
