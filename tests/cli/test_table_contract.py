"""An import that succeeds leaves rows that the application can use, or says what it could not verify."""
# ruff: noqa: F811

import json
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, time, timedelta
from typing import Annotated

import msgspec
import pydantic
import pytest

from flaredb.client.tables.stored import Layout
from tests.cli.test_table import db, done, load  # noqa: F401
from tests.client.tables.test_contract import program
from tests.client.tables.test_defaults import EUR, USD, nested


@dataclass
class Trip:
    id: int
    leaves: time = time(8)
    takes: timedelta | None = None
    stops: dict[str, int] = field(default_factory=dict)
    seats: list[int] = field(default_factory=list)
    booked: datetime | None = None


def as_0_5_defines(db):
    key = Layout(b"", "t").definition
    stored = json.loads(db.get(key))
    known = ("name", "type", "each", "nullable", "required", "default", "choices")
    fields = [{name: each[name] for name in known if name in each} for each in stored["fields"]]
    db.put(
        key,
        json.dumps({name: stored[name] for name in ("format", "key", "indexes", "id")} | {"fields": fields}).encode(),
    )


@pytest.fixture
def trips(db):
    table = db.table("t", Trip, key="id")
    table.put(Trip(1))
    return table


def test_times_of_day_and_durations_are_converted(rig, trips):
    ran = load(rig, "id,leaves,takes\n1,9:30 PM,1 days 02:00:00\n2,07:00:00,P1Y2DT60S\n3,7:05,NA\n", name="t")
    assert (ran.code, ran.err.count("\n")) == (0, 1), ran
    expected = [(time(21, 30), timedelta(hours=26)), (time(7), timedelta(367, 60)), (time(7, 5), None)]
    assert [(trip.leaves, trip.takes) for trip in trips.scan()] == expected


@pytest.mark.parametrize(
    ("column", "cell", "code", "said"),
    [
        ("leaves", "noon", 1, "no valid time"),
        ("leaves", "null", 1, "no valid time"),
        ("takes", "1:30", 1, "not a duration"),
        ("takes", "90", 1, "--allow seconds"),
        ("stops", "3", 1, "not a JSON object"),
        ("stops", '{"a": "b"}', 0, "not verified"),
        ("seats", "[null]", 0, "items of seats"),
        ("seats:json", "3", 0, "does not have the type"),
        ("booked", "2024-01-01", 0, "time zone in booked"),
    ],
)
def test_a_doubtful_cell_is_refused_or_reported(rig, trips, column, cell, code, said):
    ran = load(rig, f"id;{column}\n1;{cell}\n", name="t")
    assert (ran.code, said in ran.err) == (code, True), ran


@pytest.mark.parametrize("is_old", [False, True])
def test_the_kind_of_zone_is_known_although_the_first_rows_have_no_time(rig, db, trips, is_old):
    moment = datetime(2024, 1, 1, tzinfo=UTC)
    trips.put_many([*map(Trip, range(120)), Trip(500, booked=moment)])
    if is_old:
        as_0_5_defines(db)
    text = "id,booked\n1,2024-01-01\n"
    assert ("--zone booked=UTC" in load(rig, text, name="t").err, trips.get(1).booked) == (True, None)
    assert (load(rig, text, "--zone", "booked=UTC", name="t").code, trips.get(1).booked) == (0, moment)


def test_a_definition_of_0_5_is_not_taken_for_complete(rig, db, trips):
    as_0_5_defines(db)
    ran = load(rig, "id,leaves\n1,09:30\n", name="t")
    assert ("class requires" in ran.err, "leaves, whose type" in ran.err) == (True, True)


def test_a_field_with_a_validator_is_reported(rig, db):
    class Login(pydantic.BaseModel):
        id: int
        name: str = pydantic.Field(min_length=3)

    db.table("t", Login, key="id").build_indexes()
    assert "name, which the class may refuse" in load(rig, "id,name\n1,x\n", name="t").err


def test_an_indexed_field_that_the_class_computes_is_not_given_its_default(rig, db):
    @dataclass
    class Word:
        text: str
        length: int = 0

        def __post_init__(self):
            self.length = len(self.text)

    words = db.table("t", Word, key="text", indexes={"length": "length"})
    words.build_indexes()
    assert ("needs a value for length" in load(rig, "text\nabc\n", name="t").err, words.count()) == (True, 0)
    assert "length, which the class computes" in load(rig, "text,length\nabc,3\n", name="t").err


def test_a_row_does_not_get_the_default_of_an_earlier_release(rig, db):
    for default in (1, 2):
        kind = make_dataclass("Plan", [("id", int), ("level", int, default)])
        (plans := db.table("t", kind, key="id")).put(kind(default))
    assert (load(rig, "id\n3\n", name="t").code, plans.get(3).level) == (0, 2)


class Place(pydantic.BaseModel):
    town: str


class ParsedPlace(Place):
    @pydantic.model_validator(mode="before")
    @classmethod
    def _of_text(cls, given):
        return {"town": given} if isinstance(given, str) else given


@pytest.mark.parametrize(
    ("is_model", "kind", "code"),
    [
        (False, Trip | None, 1),
        (False, msgspec.defstruct("Point", ["x"]), 1),
        (False, list[Trip], 1),
        (False, Trip | str, 0),
        (True, Place, 1),
        (True, list[Place], 1),
        (True, dict[str, int], 1),
        (True, ParsedPlace, 0),
        (True, pydantic.RootModel[str], 0),
        (True, Annotated[dict, pydantic.BeforeValidator(dict.fromkeys)], 0),
    ],
)
def test_text_for_a_nested_field_is_refused_unless_the_class_may_read_it(rig, db, is_model, kind, code):
    fields = {"id": int, "to": kind}
    made = pydantic.create_model("Kind", **fields) if is_model else make_dataclass("Kind", fields.items())
    (table := db.table("t", made, key="id")).build_indexes()
    assert (load(rig, "id,to\n1,Rome\n", name="t").code, table.check().problems) == (code, [])


def test_a_table_that_a_file_has_defined_knows_nothing_of_its_readers(rig, db):
    load(rig, "id\n1\n", "--key-column", "id", "--type", "id=int", name="t")
    (trips := db.table("t", Trip, key="id")).get(1)
    assert "not verified" in load(rig, "id\n2\n", name="t").err
    trips.build_indexes()
    assert not load(rig, "id\n3\n", name="t").err


def test_a_new_table_with_both_kinds_of_times_needs_a_zone(rig):
    text = "id,at\n1,2024-01-01 10:00\n2,2024-01-01T10:00Z\n"
    assert "with --zone" in load(rig, text, "--key-column", "id", "--type", "at=datetime", name="t").err


def test_commands_give_a_stored_row_the_first_default_and_a_new_one_the_latest(rig, db):
    for number, fields in enumerate([[], [("currency", str, "EUR")], [("currency", str, "USD")]]):
        table, kind = program(db, [("cents", int, 0), *fields])
        table.put(kind(number))
    table.build_indexes()
    assert 'default "USD" ("EUR" in rows that lack it)' in done("show", "it")
    assert "EUR" in done("get", "it", 0)
    assert done("export", "it", "-", "--format", "csv").splitlines()[1] == "0,0,EUR"
    assert load(rig, "id,cents\n0,5\n3,5\n", name="it").code == 0
    assert [each.currency for each in table.scan()] == ["EUR", "EUR", "USD", "USD"]


def test_an_export_has_the_first_defaults_of_nested_objects(db):
    for number, fields in enumerate([[], [EUR], [USD]]):
        table, make = nested(db, "dataclass", *fields)
        table.put(make(number))
    assert [line.count("EUR") for line in done("export", "it", "-", "--format", "jsonl").splitlines()] == [3, 3, 0]
