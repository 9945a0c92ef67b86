"""Each type of field goes through pandas, Polars and DuckDB and back, and they can compute with it on the way."""

import enum
from dataclasses import dataclass, make_dataclass, replace
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from typing import Annotated, Any
from uuid import UUID

import msgspec
import pydantic
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from flaredb.recipes import Cache
from tests.client.tables.test_load import Note, table_of
from tests.frames import duck, pa, pd, pl
from tests.patience import HANG_S

pytestmark = pytest.mark.thorough

NOON, HOUR = datetime(2020, 1, 2, 12, tzinfo=UTC), timedelta(hours=1)
YEARS = datetime(1700, 1, 1), datetime(2200, 1, 1)


class Colour(enum.Enum):
    RED = "red"


SCALARS = {
    "count": (int, st.integers(-(2**62), 2**62)),
    "share": (float, st.floats(-1e300, 1e300)),
    "price": (Decimal, st.decimals(-(10**6), 10**6, places=2)),
    "rate": (Decimal, st.decimals(0, 9, places=6) | st.decimals(0, 9, places=0)),
    "moment": (datetime, st.datetimes(*YEARS, timezones=st.sampled_from([UTC, timezone(-5 * HOUR)]))),
    "local": (datetime, st.datetimes(*YEARS)),
    "took": (timedelta, st.timedeltas(timedelta(-9_999), timedelta(9_999))),
    "day": (date, st.dates()),
    "opens": (time, st.times()),
    "text": (str, st.text() | st.sampled_from(["10115", '"a"', "null", "NaN"])),
    "data": (bytes, st.binary()),
    "flag": (bool, st.booleans()),
    "code": (UUID, st.uuids()),
    "colour": (Colour, st.just(Colour.RED)),
    "note": (Note, st.builds(Note, st.integers(0, 9))),
}
FIELDS = {
    **SCALARS,
    **{f"{name}_list": (list[kind], st.lists(values, max_size=2)) for name, (kind, values) in SCALARS.items()},
    "counts": (dict[str, int], st.dictionaries(st.text(), st.integers(0, 9), max_size=2)),
    "more": (Any, st.integers(0, 9) | st.text() | st.lists(st.booleans(), max_size=1)),
}
Row = make_dataclass(
    "Row", [("part", int), ("id", int), *((name, kind | None, None) for name, (kind, _) in FIELDS.items())]
)
FIRST = Row(0, 0, moment=NOON, moment_list=[NOON])
NO_ROWS, ONLY_NONE, MIXED = 1, 2, 3


def for_drawn_rows(examples):
    """Runs a function with lists of rows, as dicts without their key."""
    row = st.fixed_dictionaries({name: values | st.none() for name, (_, values) in FIELDS.items()})
    seeded = settings(
        max_examples=examples,
        deadline=None,
        derandomize=True,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    return lambda check: seeded(given(st.lists(row, min_size=2, max_size=4))(check))()


def computed(row):
    changes = {"count": 1, "share": 1, "price": row.price, "moment": HOUR, "local": HOUR, "took": HOUR}
    values = vars(row) | {
        name: getattr(row, name) + by for name, by in changes.items() if getattr(row, name) is not None
    }
    return Row(**values | {"rate": None if None in (row.rate, row.price) else row.rate * row.id})


def by_pandas(data, _):
    frame = data.to_pandas(types_mapper=pd.ArrowDtype)
    frame["rate"] = frame["rate"].astype(pd.ArrowDtype(pa.decimal128(18, 6)))  # as it has more than four places
    assert len(frame[(frame["moment"] < NOON).fillna(False)]) <= len(frame["price"] * frame["rate"] > 0)
    assert len(frame["price"] / 3) == len(frame)
    for name, by in {
        "count": 1,
        "share": 1,
        "price": frame["price"],
        "moment": HOUR,
        "local": HOUR,
        "took": HOUR,
    }.items():
        frame[name] = frame[name] + by
    frame["rate"] = (frame["rate"] * frame["id"]).where(frame["price"].notna())
    return frame


def by_polars(data, _):
    frame, column = pl.from_arrow(data), pl.col
    assert len(frame.filter(column("moment") < NOON)) <= len(frame.select(column("price") * column("rate")))
    rate = pl.when(column("price").is_not_null()).then(column("rate") * column("id"))
    numbers = column("count", "share") + 1, column("price") + column("price"), rate.alias("rate")
    return frame.with_columns(*numbers, column("moment", "local", "took") + HOUR)


def by_duckdb(data, sql):
    rows = sql.from_arrow(data)
    assert len(rows.filter("moment < now()").select("price * price, price * rate, price / 3").fetchall()) <= len(data)
    times = ", ".join(f'"{name}" + interval 1 hour as "{name}"' for name in ("moment", "local", "took"))
    numbers = (
        "count + 1 as count, share + 1 as share, price + price as price, if(price is null, null, rate * id) as rate"
    )
    return sql.from_arrow(data).query("data", f"select * replace ({numbers}, {times}) from data")


@pytest.mark.parametrize("through", [by_pandas, by_polars, by_duckdb])
def test_every_type_comes_back_after_a_calculation(db, through):
    table, copy = (db.table(name, Row, key=("part", "id")) for name in ("rows", "copy"))

    def check(rows):
        table.drop()
        table.put_many([FIRST, Row(ONLY_NONE, 1), *(Row(MIXED, at, **row) for at, row in enumerate(rows))])
        for part in (NO_ROWS, ONLY_NONE, MIXED):
            copy.drop()
            data, whole = table.to_arrow(part), table.to_arrow().schema
            assert [each for each in data.schema if "decimal" not in str(each.type)] == [
                each for each in whole if "decimal" not in str(each.type)
            ]
            assert copy.load(through(data, sql), is_json={"more": True}) == len(data)
            assert list(copy.scan()) == list(map(computed, table.scan(part)))
        stored = list(db.scan())
        table.load(table.to_arrow())
        assert list(db.scan()) == stored

    with duck() as sql:
        sql.sql("set timezone = 'UTC'")
        for_drawn_rows(10)(check)


def test_every_type_comes_back_from_a_cache(db):
    results = []

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S, ignore="results")
    def cached() -> list[Row]:
        return results.pop()

    @for_drawn_rows(10)
    def _(rows):
        cached.forget()
        results.append(records := [Row(0, at, **row) for at, row in enumerate(rows)])
        assert repr(cached()) == repr(cached()) == repr(records).replace(", fold=1", "")  # it has no effect here


def event_table(db, kind=datetime):
    fields = [("id", int), ("at", kind | None, None), ("times", list[kind] | None, None)]
    return db.table("events", event := make_dataclass("Event", fields), key="id", indexes={"at": "at"}), event


@pytest.mark.parametrize("has_first_value", [True, False])
def test_results_without_values_have_the_zone_of_the_table(db, has_first_value):
    table, event = event_table(db)
    table.put(event(0, NOON, [NOON]) if has_first_value else event(0))
    table.put_many([*map(event, range(1, 300)), event(300, NOON, [NOON])])
    whole, fresh = table.to_arrow().schema, event_table(db)[0]
    assert whole.field("at").type.tz == whole.field("times").type.value_type.tz == "UTC"
    with db.transaction() as txn, db.snapshot() as now:
        for query in (fresh, fresh.index("at"), fresh.within(txn), fresh.within(now)):
            assert query.to_arrow(limit=0).schema == query.to_arrow(offset=1, limit=1).schema == whole
        table.put(event(0))  # the commit does not depend on the rows that have shown the zone
        txn.put(b"other", b"")


def test_keys_and_a_table_without_rows_have_their_zone(db):
    by_time = db.table("log", log := make_dataclass("Log", [("at", datetime)]), key="at")
    by_time.put(log(NOON))
    by_time.delete(NOON)
    declared = event_table(db, Annotated[datetime, msgspec.Meta(tz=True)])[0]
    assert {each.schema.field("at").type.tz for each in (by_time.to_arrow(keys_only=True), declared.to_arrow())} == {
        "UTC"
    }


@pytest.mark.parametrize(
    ("values", "digits", "places"),
    [
        ([], 18, 2),
        (["5", "19.99"], 18, 2),
        (["1.5", "0.125"], 18, 3),
        (["9.995000000000000000000000", "1"], 18, 3),
        (["0.0001"], 18, 4),
        (["0.00001", "1"], 19, 5),
        (["1e16", "0.5"], 19, 2),
        (["1e17", "0.5"], 28, 2),
        (["1", "1e37"], 38, 0),
    ],
)
def test_decimals_have_no_more_digits_than_they_need(db, monkeypatch, values, digits, places):
    monkeypatch.setattr("flaredb.client.tables.arrow.results.RECORDS_AT_ONCE", 1)
    table = table_of(db, Decimal)
    table.load({"id": at, "a": each} for at, each in enumerate(values))
    column = table.to_arrow()["a"]
    assert (column.type, column.to_pylist()) == (pa.decimal128(digits, places), list(map(Decimal, values)))


def test_a_quotient_that_is_not_rounded_widens_only_its_own_results(db):
    table = table_of(db, Decimal)
    table.load([{"id": 1, "a": Decimal("19.99")}, {"id": 2, "a": Decimal(100) / 3}])
    assert table.to_arrow()["a"].to_pylist() == [Decimal("19.99"), Decimal(100) / 3]
    assert table.to_arrow(1)["a"].type == pa.decimal128(18, 2)


@pytest.mark.parametrize("other", ["0.125", "0.123456", "1e20", "0.30000000000000004"])
def test_other_rows_do_not_decide_the_type_of_decimals(db, other):
    table = table_of(db, Decimal)
    table.load({"id": at, "a": each} for at, each in enumerate(["5", *[other] * 30]))
    assert table.to_arrow(0)["a"].type == table.to_arrow(limit=0)["a"].type == pa.decimal128(18, 2)


def test_limits_that_only_leave_room_spoil_no_product(db):
    money, coins = (pydantic.condecimal(max_digits=d, decimal_places=p) for d, p in ((19, 4), (36, 18)))
    table = db.table("it", it := pydantic.create_model("It", id=int, a=money, b=coins), key="id")
    table.put(it(id=2, a="1.5", b="2500.25"))
    assert table.to_arrow().schema.types[1:] == [pa.decimal128(18, 4), pa.decimal128(18, 2)]


@pytest.mark.parametrize("places", range(13))
def test_duckdb_multiplies_amounts_with_any_places(db, places):
    (table := table_of(db, Decimal)).load([{"id": 1, "a": (amount := 9_999 + Decimal(1).scaleb(-places))}])
    with duck() as sql:
        ((square, doubled),) = sql.from_arrow(table.to_arrow()).select("a * a, a * (id + 1)").fetchall()
    assert (Fraction(square), doubled) == (Fraction(amount) ** 2, 2 * amount)


@pytest.mark.parametrize(
    ("kind", "digits", "places"),
    [
        ((Decimal, pydantic.Field(max_digits=10, decimal_places=3)), 18, 3),
        (pydantic.condecimal(max_digits=12, decimal_places=8) | None, 19, 8),
        (Annotated[Decimal, pydantic.Field(max_digits=30, decimal_places=0)], 18, 2),
        (list[Annotated[Decimal, pydantic.Field(decimal_places=4)]], 18, 4),
    ],
)
def test_declared_places_decide_without_other_rows(db, kind, digits, places):
    table = db.table("it", it := pydantic.create_model("It", id=int, a=kind), key="id")
    is_list, wanted = getattr(kind, "__origin__", None) is list, pa.decimal128(digits, places)
    table.put(it(id=1, a=["5.000000000"] if is_list else "5.000000000"))
    assert {table.to_arrow(key)["a"].type for key in (0, 1)} == {pa.list_(wanted) if is_list else wanted}


@dataclass
class Offer:
    id: int
    price: Decimal
    at: datetime
    steps: list[Decimal]
    label: str = ""

    def __post_init__(self):
        self.label = f"{self.price} at {self.at:%H:%M}"


@pytest.mark.parametrize(
    "through",
    [
        lambda data, _: data,
        lambda data, _: data.to_pandas(),
        lambda data, _: pl.from_arrow(data),
        lambda data, sql: sql.from_arrow(data),
    ],
)
def test_a_result_that_is_loaded_back_keeps_the_stored_zeros_and_offsets(db, through):
    offers, local = db.table("offers", Offer, key="id", indexes={"label": "label"}), NOON.astimezone(timezone(HOUR))
    prices = list(map(Decimal, ["1.5", "1.500", "1E+2", "-0", "0.30000000000000004"]))
    offers.put_many(Offer(at, price, local, prices) for at, price in enumerate(prices))
    stored = list(db.scan())
    with duck() as sql:
        offers.load(through(offers.to_arrow(), sql))
        assert list(db.scan()) == stored
        offers.load(through(pa.table({"id": [0], "price": [prices[1]], "at": [NOON], "steps": [[100, 7]]}), sql))
    assert (offers.get(0).label, list(map(str, offers.get(0).steps))) == ("1.5 at 13:00", ["1E+2", "7"])


def test_text_dicts_and_records_can_change_a_spelling(db):
    (table := table_of(db, Decimal)).load([{"id": 1, "a": "1.5"}])
    for text, source in (
        ("1.50", pa.table({"id": [1], "a": ["1.50"]})),
        ("1.500", [{"id": 1, "a": Decimal("1.500")}]),
        ("1.5", [replace(table.get(1), a=Decimal("1.5"))]),
    ):
        table.load(source)
        assert str(table.get(1).a) == text
