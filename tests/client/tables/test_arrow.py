"""to_arrow and load with the real pyarrow, DuckDB, Polars, pandas and NumPy."""

import inspect
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import pydantic
import pytest

import flaredb
from flaredb import tuples
from flaredb.errors import CodecError
from flaredb.testing import AsyncMemoryDatabase
from tests.client.tables.earlier import any_types_and_zones
from tests.client.tables.issues import declare, issue
from tests.client.tables.test_load import Note, table_of
from tests.frames import duck, np, pa, pd, pl

pytestmark = pytest.mark.thorough

NOON = datetime(2020, 1, 2, 12, tzinfo=UTC)


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    monkeypatch.setattr("flaredb.client.tables.arrow.results.RECORDS_AT_ONCE", 2)
    monkeypatch.setattr("flaredb.client.tables.arrow.values.SLICE_ROWS", 2)


@dataclass
class Order:
    id: int
    parent: int | None = None
    text: str | None = None
    price: Decimal | None = None
    at: datetime | None = None
    day: date | None = None
    took: timedelta | None = None
    opens: time | None = None
    code: UUID | None = None
    data: bytes = b""
    tags: list[str] = field(default_factory=list)
    note: Note | None = None
    more: Any = None


ORDERS = [
    Order(1, more="12"),
    Order(2, 2**60 + 1, "", Decimal("1.5"), NOON, NOON.date(), timedelta(40, 1, 1), time(1), UUID(int=1), more=12),
    Order(3, price=Decimal("0.125"), data=b"\xff", tags=["a"], note=Note(1), more={"a": [None]}),
]


@pytest.fixture
def orders(db):
    table = db.table("orders", Order, key="id")
    table.put_many(ORDERS)
    return table


def test_it_has_the_arguments_and_the_rows_of_a_scan(db):
    assert inspect.signature(flaredb.Table.to_arrow).parameters == inspect.signature(flaredb.Table.scan).parameters
    issues = declare(db)
    issues.put_many(map(issue, range(7)))
    for query in (issues, issues.index("by_state")):
        for named in ({}, {"prefix": "none"}, {"prefixes": ["web"], "reverse": True, "offset": 1, "limit": 3}):
            numbers = [each.number for each in query.scan(**named)]
            assert query.to_arrow(**named)["number"].to_pylist() == numbers
            keys = query.to_arrow(keys_only=True, **named).to_pydict()
            assert keys == {"project": ["web"] * len(numbers), "number": numbers}


def test_it_shows_one_moment_with_defaults_and_upgrades(db):
    notes = db.table("notes", Note, key="id")
    notes.put_many(Note(n, "a") for n in range(5))
    upgrade = {"text": lambda row: (notes.delete(4), row["text"].upper())[1]}
    later = make_dataclass("Later", [("seen", bool, True)], bases=(Note,))
    found = db.table("notes", later, key="id", version=2, upgrades={2: upgrade}).to_arrow()
    assert found.to_pylist() == [{"id": n, "text": "A", "seen": True} for n in range(5)]


@pytest.mark.parametrize(
    "through",
    [
        lambda data, _: data,
        lambda data, _: iter(data.to_batches()),
        lambda data, _: pl.from_arrow(data),
        lambda data, _: data.to_pandas(types_mapper=pd.ArrowDtype).set_index("id"),
        lambda data, _: data.to_pandas(integer_object_nulls=True).iloc[[0, 2, 1]],
        lambda data, sql: sql.from_arrow(data).order("id"),
    ],
)
def test_records_come_back_from_other_libraries(db, orders, through):
    copy = db.table("copy", Order, key="id")
    with duck() as sql:
        assert copy.load(through(orders.to_arrow(), sql), is_json={"more": True}) == 3
    assert list(copy.scan()) == ORDERS


def test_an_id_that_pandas_has_rounded_is_refused(orders):
    with pytest.raises(CodecError, match=r"row 1 .* column 'parent'.* rounded"):
        orders.load(orders.to_arrow().to_pandas().drop(columns="more"))
    assert list(orders.scan()) == ORDERS


@pytest.mark.parametrize("form", [lambda data: data, pl.from_arrow, lambda data: data.to_pandas()])
def test_text_that_may_be_json_is_refused_until_the_caller_says_what_it_is(db, form):
    table, source = table_of(db, int | str), form(pa.table({"id": [1, 2], "a": ["12", '"b"']}))
    with pytest.raises(CodecError, match=r"column 'a'.*is_json=\{'a': True\} or is_json=\{'a': False\}"):
        table.load(source)
    with pytest.raises(ValueError, match="'b', which is no field"):
        table.load(source, is_json={"b": True})
    assert table.count() == 0
    for is_json, values in ((True, [12, "b"]), (False, ["12", '"b"'])):
        table.load(source, is_json={"a": is_json})
        assert [each.a for each in table.scan()] == values


def test_an_extra_field_is_refused_because_it_would_get_no_column(db):
    kind = pydantic.create_model("It", id=int, __config__={"extra": "allow"})
    (table := db.table("it", kind, key="id")).put_many([kind(id=1), kind(id=2, a=3)])
    with pytest.raises(CodecError, match="extra field a,"):
        table.to_arrow()
    assert table.to_arrow(1).to_pylist() == [{"id": 1}]
    assert db.table("it", pydantic.create_model("It", id=int), key="id").to_arrow()["id"].to_pylist() == [1, 2]


def test_types_that_arrow_lacks_are_refused(db):
    periods = pd.Categorical(pd.period_range("2020", periods=1, freq="M"))
    with duck() as sql:
        for kind, source in (
            (bytes, pl.DataFrame({"id": [1], "a": pl.Series([b"a"], dtype=pl.Object)})),
            (time, sql.sql("select 1 id, '10:00:00+02'::timetz a")),
            (int, pd.DataFrame({"id": [1], "a": periods})),
        ):
            with pytest.raises((TypeError, CodecError), match=r"'a'.* has the type"):
                table_of(db, kind).load(source)


def test_dicts_in_pandas_keep_their_own_keys(db):
    table, values = table_of(db, dict), [{"a": 1}, {"b": 2**60 + 1}]
    table.load(pd.DataFrame({"a": values}).rename_axis("id"))
    assert [it.a for it in table.scan()] == values


@pytest.mark.parametrize(
    ("kind", "column", "cause"),
    [
        (int, lambda: pa.array([0, 0, 0, 2.0**24], pa.float32()), "rounded"),
        (datetime, lambda: pa.array([0, 0, 1000, 1], pa.timestamp("ns")), "nanoseconds"),
        (time, lambda: pa.array([0, 0, 1000, 1], pa.time64("ns")), "nanoseconds"),
        (list[datetime], lambda: pa.array([[], [], [0], [1]], pa.list_(pa.timestamp("ns"))), "nanoseconds"),
        (date, lambda: pa.array([0, 0, 0, 2**30], pa.date32()), "no equal"),
        (timedelta, lambda: pa.array([(0, 1, 0)] * 3 + [(1, 0, 0)], pa.month_day_nano_interval()), "months"),
        (dict, lambda: pa.array([[]] * 3 + [[("a", 1), ("a", 2)]], pa.map_(pa.string(), pa.int8())), "duplicate"),
        (Any, lambda: pa.array(["[draft]", None, None, "12"]), "may be JSON"),
        (time, lambda: pa.array([0, 0, 0, 86_400], pa.time32("s")), "24:00"),
    ],
)
def test_what_python_would_change_is_refused(db, kind, column, cause):
    with pytest.raises(CodecError, match=rf"row 3 .* column 'a'.* {cause}"):
        table_of(db, kind).load(pa.table({"id": range(4), "a": column()}))


@pytest.mark.parametrize(
    "values",
    [
        [1, 2**70, 10**40],
        [Decimal("1e-20"), Decimal(1), Decimal("1e20")],
        [NOON, NOON, datetime.max.replace(tzinfo=timezone(timedelta(hours=-5)))],
        [time(1), time(2), time(3, tzinfo=UTC)],
        [timedelta(1), timedelta(2), timedelta.max],
    ],
)
def test_a_column_that_no_type_holds_is_text_and_loads_back(db, values):
    table = table_of(db, type(values[0]))
    table.load({"id": n, "a": value} for n, value in enumerate(values))
    data = table.to_arrow()
    assert data["a"].type == pa.string()
    table.drop()
    table.load(data)
    assert [it.a for it in table.scan()] == values


def test_a_column_with_both_kinds_of_datetimes_is_text(db):
    table = table_of(db, datetime)
    with any_types_and_zones():
        table.load([{"id": 1, "a": NOON}, {"id": 2, "a": NOON.replace(tzinfo=None)}])
    assert table.to_arrow()["a"].type == pa.string()


def test_types_of_pydantic_have_the_values_that_a_program_reads(db):
    kind = pydantic.create_model("It", id=pydantic.Base64Bytes, text=pydantic.Base64Str, url=pydantic.HttpUrl)
    table, copy = (db.table(name, kind, key="id") for name in "ab")
    table.put(it := kind(id="/w==", text="YWJjZA==", url="https://example.com/"))
    assert table.to_arrow().to_pylist() == [{"id": b"\xff", "text": "abcd", "url": "https://example.com/"}]
    copy.load(table.to_arrow())
    assert list(copy.scan()) == [it]


def test_scalars_of_numpy_work_as_keys_and_in_records(db):
    values = 7, 0.5, True, "a", date(2020, 1, 2), datetime(2020, 1, 2, 3)
    scalars = np.int32(7), np.float64(0.5), np.True_, np.str_("a"), np.datetime64(values[4])
    scalars += (np.datetime64(values[5], "ns"),)
    kind = make_dataclass("It", zip("abcdef", map(type, values), strict=True))
    table = db.table("all", kind, key=tuple("abcdef"))
    table.put(kind(*scalars))
    assert (table.get(scalars), tuples.pack(scalars)) == (kind(*values), tuples.pack(values))
    assert table.count(prefixes=np.arange(9)) == table.delete_range(np.int64(7), start=np.float32(0)) == 1
    with pytest.raises(TypeError):
        table.get((*values[:5], np.datetime64(1, "ns")))
    with pytest.raises(ValueError, match="NaN"):
        db.view("json/", "json").put("a", [np.float64("nan")])


async def test_the_asyncio_client():
    async with AsyncMemoryDatabase() as db:
        notes, data = db.table("notes", Note, key="id"), pa.table({"id": [1, 2, 3], "text": list("abc")})
        assert (await notes.load(data), await notes.to_arrow()) == (3, data)
