"""Dataclasses, Structs and Pydantic models are records, and their fields sort by value in keys."""

from __future__ import annotations

import math
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import flaredb
from flaredb.client.tables.stored import Column, values_of
from flaredb.errors import CodecError, UniqueError
from flaredb.tuples import pack

NOON = datetime(2026, 1, 5, 12, tzinfo=UTC)


class Colour(Enum):
    RED = "b"
    BLUE = "a"


class Size(IntEnum):
    SMALL = 9
    LARGE = 10


ASCENDING = {
    "moment": (datetime, [NOON.astimezone(timezone(timedelta(hours=9))), NOON + timedelta(microseconds=1)]),
    "day": (date | None, [None, date(1969, 1, 1)]),
    "token": (UUID, [UUID(int=1), UUID(int=2**127)]),
    "colour": (Colour, [Colour.BLUE, Colour.RED]),
    "size": (Size, list(Size)),
    "price": (Decimal, [Decimal("9.50"), Decimal("10")]),
    "score": (float, [2.5, 3]),
    "blob": (bytes, [b"\0", b"\x7f"]),
    "flag": (bool, [False, True]),
    "big": (Annotated[int, "a note"], [-(2**70), 2**70]),
    "word": (Literal["x", "y"], ["x", "y"]),
}
FIELDS = [(name, kind) for name, (kind, _) in ASCENDING.items()]


def pydantic_model(name, fields):
    pydantic = pytest.importorskip("pydantic")
    config = pydantic.ConfigDict(alias_generator=str.upper, populate_by_name=True, strict=True)
    return pydantic.create_model(name, __config__=config, **{each: (kind, ...) for each, kind in fields})


def renamed_struct(name, fields):
    return msgspec.defstruct(name, fields, rename="upper")


@pytest.mark.parametrize("make", [make_dataclass, renamed_struct, pydantic_model])
def test_fields_are_found_and_sort_by_value(db, make):
    kind = make("Thing", [("id", int), *FIELDS])
    records = [kind(id=-at, **{name: values[at] for name, (_, values) in ASCENDING.items()}) for at in (0, 1)]
    things = db.table("things", kind, key="id", indexes={name: name for name in ASCENDING})
    things.put_many(records)
    for name, (_, values) in ASCENDING.items():
        assert list(things.index(name).scan()) == records
        assert [list(things.index(name).scan(value)) for value in values] == [records[:1], records[1:]]
    assert things.check()


@pytest.mark.parametrize(
    ("kind", "one", "same"),
    [
        (float, 3, 3.0),
        (float, 0.0, -0.0),
        (Decimal, Decimal("1.50"), Decimal("15e-1")),
        (datetime, NOON, NOON.astimezone(timezone(timedelta(hours=2)))),
    ],
)
def test_equal_values_are_one_key(db, kind, one, same):
    thing = make_dataclass("Thing", [("id", kind), ("other", kind | None)])
    things = db.table("things", thing, key="id", indexes={"other": flaredb.Unique("other")})
    with things.watch() as watch:
        things.insert(thing(one, one))
        assert watch.next(5).key == same
    assert things.get(same) == thing(one, one)
    with pytest.raises(UniqueError):
        things.insert(thing(one + (timedelta(1) if kind is datetime else 1), same))


@pytest.mark.thorough
@settings(deadline=None)
@given(st.lists(st.decimals(allow_nan=False, allow_infinity=False), min_size=2, max_size=8))
def test_decimals_sort_by_value_and_are_read_back(numbers):
    keys = sorted(pack((Column("price", "decimal").part(str(number)),)) for number in numbers)
    assert [values_of(key)[0] for key in keys] == sorted(numbers)


@pytest.mark.parametrize("kind", [int | float, Any, dict[str, int], timedelta, tuple[int, str]])
def test_a_field_without_one_order_is_refused(db, kind):
    with pytest.raises(TypeError, match="the field id of Thing cannot be part of a key"):
        db.table("things", make_dataclass("Thing", [("id", kind)]), key="id")


def test_a_struct_that_omits_defaults_is_indexed_by_its_own(db):
    def declared(default):
        kind = msgspec.defstruct("Thing", [("id", int), ("level", int, default)], omit_defaults=True)
        return kind, db.table("things", kind, key="id", indexes={"level": "level"})

    for default in (1, 2):
        kind, things = declared(default)
        things.put(kind(default))
    assert [(found.id, found.level) for found in things.index("level").scan(start=1)] == [(1, 1), (2, 2)]


def test_what_pydantic_would_not_read_back_is_refused(db):
    pydantic = pytest.importorskip("pydantic")
    fields = {"secret": (pydantic.SecretStr | None, None), "score": (float | None, None)}
    kind = pydantic.create_model("Thing", at=(pydantic.AwareDatetime, NOON), **fields)
    things = db.table("things", kind, key="at")
    for wrong in (kind(secret="password"), kind(score=math.inf)):
        with pytest.raises(CodecError, match="another value"):
            things.put(wrong)
    things.put(kind())
    assert things.get(NOON) == kind()


def test_what_pydantic_leaves_out_of_its_json_is_refused(db):
    pydantic = pytest.importorskip("pydantic")
    login = pydantic.create_model("Login", digest=(str, pydantic.Field("", exclude=True)))
    masked = Annotated[str, pydantic.PlainSerializer(lambda text: "*" * len(text))]
    kind = pydantic.create_model("User", __base__=login, id=(int, 1), logins=(list[login], []), card=(masked, ""))
    longer = pydantic.create_model("Longer", __base__=login, host=(str, ...))
    users = db.table("users", kind, key="id")
    for name, value in [
        ("digest", "x"),
        ("logins", [login(digest="x")]),
        ("logins", [longer(host="x")]),
        ("card", "1"),
    ]:
        with pytest.raises(CodecError, match=f"another value of {name}"):
            users.put(kind(**{name: value}))
    users.put(kind(logins=[login()]))
    assert users.get(1) == kind(logins=[login()])


class Autumn(tzinfo):
    """A zone in the hour that it repeats. Python finds such a time unequal to all times of other zones."""

    def utcoffset(self, moment):
        return timedelta(hours=2 - moment.fold)

    def dst(self, _moment):
        return None


@pytest.mark.parametrize("make", [make_dataclass, pydantic_model])
def test_a_time_in_a_repeated_hour_is_stored(db, make):
    kind = make("Thing", [("id", datetime)])
    things = db.table("things", kind, key="id")
    things.put_many(kind(id=NOON.replace(tzinfo=Autumn(), fold=fold)) for fold in (0, 1))
    assert [thing.id for thing in things.scan()] == [NOON - timedelta(hours=2), NOON - timedelta(hours=1)]


def test_a_record_is_refused_that_would_be_read_with_another_key_or_indexed_value(db):
    def renumber(thing):
        thing.id += 1

    counting = make_dataclass("Thing", [("id", int)], namespace={"__post_init__": renumber})
    with pytest.raises(CodecError, match="another value of id"):
        db.table("counting", counting, key="id").put(counting(1))
    kind = make_dataclass("Thing", [("id", UUID), ("times", list[datetime])])
    things = db.table("things", kind, key="id", indexes={"times": flaredb.Each("times")})
    with pytest.raises(CodecError, match="another value of times"):  # JSON has no seconds in an offset
        things.put(kind(UUID(int=1), [NOON.replace(tzinfo=timezone(timedelta(minutes=19, seconds=32)))]))
    things.put(kind(UUID(int=1), (NOON,)))
    assert things.get(UUID(int=1)) == kind(UUID(int=1), [NOON])


def test_text_is_no_value_of_a_field_of_bytes(db):
    with pytest.raises(TypeError, match="does not fit the field id: bytes"):
        db.table("things", make_dataclass("Thing", [("id", bytes)]), key="id").delete("abcd")


def test_an_earlier_field_that_a_validator_reads_does_not_undo_a_write(db):
    pydantic = pytest.importorskip("pydantic")

    class Named(pydantic.BaseModel):
        id: int
        title: str

        @pydantic.model_validator(mode="before")
        @classmethod
        def renamed(cls, data):
            return data | {"title": data["name"]} if "name" in data else data

    before = make_dataclass("Before", [("id", int), ("name", str), ("other", int)])
    db.table("things", before, key="id").put(before(1, "old", 7))
    things = db.table("things", Named, key="id")
    things.put(Named(id=1, title="new"))
    assert things.get(1).title == "new"
    strict = pydantic.create_model("Strict", __config__={"extra": "forbid"}, id=(int, ...), title=(str, ...))
    with pytest.raises(CodecError, match="must keep fields that Strict refuses"):
        db.table("things", strict, key="id").put(strict(id=1, title="newer"))
    assert msgspec.json.decode(db[pack(("table", "things", "row", 1))]) == {"id": 1, "title": "new", "other": 7}
