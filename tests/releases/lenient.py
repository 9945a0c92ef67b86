"""Rows that releases before 0.12 took with a warning. A program can still read, correct and delete each of them."""

import warnings
from dataclasses import dataclass, make_dataclass, replace
from datetime import UTC, datetime
from enum import Enum

import pytest

import flaredb
from flaredb.errors import CodecError, IndexNotReadyError, TableError, UniqueError

AWARE, NAIVE = datetime(2030, 1, 2, tzinfo=UTC), datetime(2030, 1, 2)
Role, Renumbered = Enum("Role", "GUEST ADMIN"), Enum("Role", "BANNED GUEST ADMIN")


@dataclass
class User:
    id: int
    email: str


@dataclass
class Order:
    shop: str
    id: int | None
    item: str


@dataclass
class Event:
    id: int
    at: datetime


EVENTS = {"first aware": [AWARE, NAIVE, NAIVE, AWARE], "first naive": [NAIVE, AWARE, NAIVE, NAIVE]}
EVENTS["unrecorded"] = [NAIVE, AWARE, AWARE, NAIVE, AWARE]


def users_in(db, **indexes):
    return db.table("users", User, key="id", indexes=indexes)


def orders_in(db):
    return db.table("orders", Order, key=("shop", "id"), indexes={"item": "item"})


def events_in(db, name):
    return db.table(name, Event, key="id", indexes={"at": "at"})


def program(db, name, annotation, upgrade=None):
    """A table whose rows have an id and a value, and its class."""
    kind = make_dataclass("Row", [("id", int), ("value", annotation)])
    upgrades = {2: {"value": lambda row: upgrade(row["value"])}} if upgrade else {}
    return db.table(name, kind, key="id", version=len(upgrades) + 1, upgrades=upgrades), kind


def write(db):
    """Pre: a release before 0.12 runs this."""

    def put(values, *declared):
        table, kind = program(db, *declared)
        table.put_many(kind(*pair) for pair in values.items())

    with warnings.catch_warnings(action="ignore"):
        users_in(db).put(User(1, "ada"))
        users_in(db, email=flaredb.Unique("email")).put_many(User(number, "ada") for number in (2, 3, 4))
        orders_in(db).put_many(Order(shop, None, "tea") for shop in "abc")
        events_in(db, "unrecorded").build_indexes()
        for name, times in EVENTS.items():
            for pair in enumerate(times):
                events_in(db, name).put(Event(*pair))
        put({1: 17}, "parts", int)
        put({2: "A7", 3: "B8", 4: "C9"}, "parts", str)
        put({1: Role.GUEST, 2: Role.ADMIN, 3: Role.ADMIN}, "members", Role)
        put({4: Renumbered.ADMIN}, "members", Renumbered)
        put({1: "5", 2: "6", 3: "7", 4: "on request", 5: "free"}, "offers", str)
        put({6: 8}, "offers", int, int)


def check_duplicates(db):
    users = users_in(db, email=flaredb.Unique("email"))
    assert [user.email for user in users.scan()] == ["ada"] * 4
    with pytest.raises(UniqueError):
        users.build_indexes()
    with pytest.raises(IndexNotReadyError):
        users.insert(User(5, "ada"))
    users.update(2, lambda user: replace(user, email="bob"))
    users.put(User(3, "eve"))
    assert users.delete(4)
    users.build_indexes()
    assert list(users.index("email").scan(keys_only=True)) == [1, 2, 3]


def check_keys_with_none(db):
    orders = orders_in(db)
    assert orders.get(("a", None)) == Order("a", None, "tea")
    with pytest.raises(CodecError, match="None in the key"):
        orders.put(Order("a", None, "rum"))
    assert orders.rewrite("capitals", lambda order: replace(order, item=order.item.upper())) == 3
    orders.update(("a", None), lambda order: replace(order, id=1))
    orders.update(("b", None), lambda order: replace(order, item="gin"))
    assert orders.expire(("c", None), 3600)
    assert orders.delete(("c", None))
    assert list(orders.index("item").scan()) == [Order("a", 1, "TEA"), Order("b", None, "gin")]
    assert orders.check()


def check_mixed_datetimes(db):
    for name, times in EVENTS.items():
        events = events_in(db, name)
        assert [event.at for event in events.scan()] == times
        assert "has naive datetimes" in events.check().problems[0]
        with pytest.raises(CodecError, match="cannot be compared"):
            events.put(Event(9, AWARE if name == "first naive" else NAIVE))
        first, *naive = (number for number, at in enumerate(times) if at is NAIVE)
        assert events.delete(first)
        for number in naive:
            events.update(number, lambda event: replace(event, at=event.at.replace(tzinfo=UTC)))
        events.put(Event(9, AWARE))
        assert events.index("at").count(start=AWARE) == len(times)
        with pytest.raises(CodecError, match="cannot be compared"):
            events.put(Event(10, NAIVE))


def _correct_by_put_and_delete(table, replacement, doomed, stored):
    errors = []
    readable = list(table.scan(on_invalid=errors.append))
    assert [text in error.data for text, error in zip(stored, errors, strict=True)] == [True] * len(stored)
    table.put(replacement)
    assert table.delete_many(doomed) == len(doomed)
    assert list(table.scan()) == sorted([*readable, replacement], key=lambda row: row.id)
    assert table.check()


def check_other_types(db):
    parts, kind = program(db, "parts", int)
    _correct_by_put_and_delete(parts, kind(2, 7), [3, 4], [b"A7", b"B8", b"C9"])


def check_rows_that_no_upgrade_takes(db):
    offers, kind = program(db, "offers", int, int)
    _correct_by_put_and_delete(offers, kind(5, 0), [4], [b"on request", b"free"])


def check_misread_values(db):
    members, kind = program(db, "members", Renumbered)
    errors = []
    list(members.scan(on_invalid=errors.append))
    assert errors[0].data == b'{"id":1,"value":1}'
    with pytest.raises(TableError, match="next version"):
        members.put(kind(1, Renumbered.GUEST))
    assert members.delete(3)
    members, kind = program(db, "members", Renumbered, lambda number: min(number + 1, 3))
    members.build_indexes()
    assert [member.value.name for member in members.scan()] == ["GUEST", "ADMIN", "ADMIN"]


CHECKS = [
    check_duplicates,
    check_keys_with_none,
    check_mixed_datetimes,
    check_other_types,
    check_rows_that_no_upgrade_takes,
    check_misread_values,
]
