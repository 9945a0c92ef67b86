"""A write that would break a table's declaration, or stop the running release, is refused and changes nothing."""

from contextlib import contextmanager
from dataclasses import make_dataclass, replace
from datetime import datetime
from decimal import Decimal
from enum import Enum

import pytest

from flaredb import Each, Unique
from flaredb._sync.tables import admission as sync_admission
from flaredb.errors import CodecError, ConflictError, IndexNotReadyError, KeyExistsError, TableError, UniqueError
from flaredb.testing import AsyncMemoryDatabase
from tests.client.tables.test_contract import AWARE, NAIVE, program, stored_fields

USER = [("email", str | None), ("visits", int, 0)]
EMAIL = {"email": Unique("email")}
AT = [("at", datetime | None)]
Role, Renumbered = Enum("Role", "GUEST ADMIN"), Enum("Role", "BANNED GUEST ADMIN")


@contextmanager
def refusal(db, error, text):
    stored = list(db.scan())
    with pytest.raises(error, match=text):
        yield
    assert list(db.scan()) == stored


def assert_no_way_in(db, table, record, error, text):
    for write in (table.put, table.insert, lambda it: table.put_many([it]), lambda it: table.load([it])):
        with refusal(db, error, text):
            write(record)
    stored = list(db.scan())
    with db.transaction() as txn, pytest.raises(error, match=text):
        table.within(txn).put(record)
    assert list(db.scan()) == stored


@pytest.fixture
def users(db):
    """A program whose ``Unique`` is not built, and its class."""
    old, kind = program(db, USER)
    old.put_many([kind(1, "a"), kind(2, "a"), kind(3, "c")])
    return program(db, USER, indexes=EMAIL)


@pytest.mark.parametrize("upgrades", [[], [{}]])
@pytest.mark.parametrize("stored", [{}, {"email": "email"}])
def test_no_row_is_added_while_a_unique_index_is_not_built(db, stored, upgrades):
    old, kind = program(db, USER, indexes=stored)
    old.put(kind(1, "a"))
    table, kind = program(db, USER, *upgrades, indexes=EMAIL)
    if not upgrades:
        table.insert(kind(9, None))  # the next insert would commit without reading
    text = "call drop_index.* and then build_indexes" if stored else "call build_indexes"
    assert_no_way_in(db, table, kind(2, "b"), IndexNotReadyError, text)
    table.drop_index("email")
    table.build_indexes()
    table.put(kind(2, "b"))


@pytest.mark.parametrize("unique", [Unique("email"), Unique("visits", "email"), Unique("id", "visits")])
def test_a_unique_index_that_follows_from_the_key_or_another_index_stops_no_write(db, unique):
    program(db, USER, indexes=EMAIL)[0].build_indexes()
    table, kind = program(db, USER, indexes={"new": unique})
    table.insert(kind(1, "a"))
    assert table.count() == 1


def test_rows_are_corrected_before_the_build_but_get_no_further_duplicate(db, users):
    table, kind = users
    table.update(1, lambda it: replace(it, visits=1))
    for write in (
        lambda: table.put(kind(3, "a")),
        lambda: table.update(2, lambda it: replace(it, email="c")),
        lambda: table.put_many([kind(1, "x"), kind(2, "x")]),
        lambda: table.put_many([kind(1, "c"), kind(3, "c")]),
        lambda: table.update_range(lambda it: replace(it, email="x")),
    ):
        with refusal(db, UniqueError, "would both have"):
            write()
    table.put_many([kind(2, "c"), kind(3, "b")])
    table.update(3, lambda it: replace(it, id=4))
    table.build_indexes()
    assert list(table.index("email").scan(keys_only=True)) == [1, 4, 2]


def test_the_items_of_lists_are_compared_before_the_build(db):
    old, kind = program(db, fields := [("tags", list[str])])
    old.put_many([kind(1, ["a", "b"]), kind(2, ["c"])])
    table, kind = program(db, fields, indexes={"tags": Unique(Each("tags"))})
    table.put(kind(2, ["c", "d", "d"]))
    with refusal(db, UniqueError, "would both have"):
        table.put(kind(2, ["c", "b"]))


@pytest.mark.parametrize("options", [{}, {"isolation": "snapshot"}, {"pessimistic": True}])
def test_two_corrections_cannot_take_the_same_value(db, users, options):
    table, kind = users
    with pytest.raises(ConflictError), db.transaction(**options) as txn:  # noqa: PT012
        table.within(txn).put(kind(1, "x"))
        table.put(kind(2, "x"))
    with db.transaction(**options) as txn:
        table.within(txn).put(kind(1, "y"))
        table.put(kind(3, "z"))
    assert [each.email for each in table.scan()] == ["y", "x", "z"]


def test_a_large_table_is_corrected_only_by_a_rewrite(db, users, monkeypatch):
    monkeypatch.setattr(sync_admission, "COMPARED_ROWS_MAX", 2)
    table, kind = users
    with refusal(db, IndexNotReadyError, "rewrite"):
        table.put(kind(2, "b"))
    table.rewrite("correct", lambda it: replace(it, email=str(it.id)), batch=1)
    table.build_indexes()
    assert table.index("email").get("2").id == 2


@pytest.mark.parametrize("key", ["id", ("shop", "id")])
def test_no_row_gets_none_in_its_key(db, key):
    kind = make_dataclass("Order", [("shop", str), ("id", int | None)])
    table = db.table("orders", kind, key=key)
    for number in range(6):  # later writes would commit without reading
        table.put(kind("a", number))
    assert_no_way_in(db, table, kind("a", None), CodecError, "None in the key field id")
    with refusal(db, CodecError, "None in the key field id"):
        table.update_range(lambda it: replace(it, id=it.id or None))
    with refusal(db, CodecError, "None in the key field id"):
        table.rewrite("clear", lambda it: replace(it, id=it.id or None))


@pytest.mark.parametrize("is_built_first", [False, True])
@pytest.mark.parametrize(("usual", "other"), [(AWARE, NAIVE), (NAIVE, AWARE)])
def test_a_field_keeps_its_kind_of_datetime(db, is_built_first, usual, other):
    table, kind = program(db, AT)
    if is_built_first:
        table.build_indexes()
    with refusal(db, CodecError, "cannot be compared"):
        table.put_many([kind(1, usual), kind(2, other)])
    table.put(kind(1, usual))
    with refusal(db, CodecError, "cannot be compared"):
        table.update(1, lambda it: replace(it, at=other))
    for number in range(2, 8):
        table.put(kind(number, usual if number % 2 else None))
    assert_no_way_in(db, table, kind(9, other), CodecError, "cannot be compared")
    fresh, kind = program(db, AT)
    assert_no_way_in(db, fresh, kind(9, other), CodecError, "cannot be compared")


def test_two_first_datetimes_of_different_kinds_conflict(db):
    table, kind = program(db, AT)
    table.build_indexes()
    with pytest.raises(ConflictError), db.transaction() as txn:  # noqa: PT012
        table.within(txn).put(kind(1, AWARE))
        table.put(kind(2, NAIVE))


def test_the_kind_is_recorded_if_the_first_rows_cannot_tell_it(db, monkeypatch):
    monkeypatch.setattr(sync_admission, "COMPARED_ROWS_MAX", 2)
    table, kind = program(db, AT)
    table.put_many(kind(number, None) for number in range(5))
    table.put(kind(8, AWARE))
    with refusal(db, CodecError, "cannot be compared"):
        table.put(kind(9, NAIVE))


def test_an_upgrade_changes_the_kind_of_datetimes(db):
    old, kind = program(db, AT)
    old.put(kind(1, NAIVE))
    new, kind = program(db, AT, {"at": lambda row: row["at"] + "Z"})
    with refusal(db, CodecError, "cannot be compared"):
        new.put(kind(2, NAIVE))
    new.put(kind(2, AWARE))
    assert [each.at for each in new.scan()] == [AWARE, AWARE]


@pytest.mark.parametrize(
    ("before", "stored", "after", "value"),
    [
        (int, 17, str, "A7"),
        (str, "a", list[str], ["a"]),
        (bytes, b"abc", str, "abc"),
        (Role, Role.GUEST, Renumbered, Renumbered.BANNED),
    ],
)
def test_a_class_that_stores_a_field_in_another_way_cannot_write(db, before, stored, after, value):
    (old, old_kind), (new, kind) = program(db, [("it", before)]), program(db, [("it", after)])
    old.put(old_kind(1, stored))
    assert_no_way_in(db, new, kind(2, value), TableError, "the field it .* next version")
    for call in (new.build_indexes, lambda: new.put(kind(1, value))):
        with refusal(db, TableError, "cannot write"):
            call()
    assert new.delete(1)
    new.redefine()
    new.put(kind(2, value))
    assert list(new.scan()) == [kind(2, value)]


def test_a_renumbered_enum_in_a_key_or_index_deletes_no_other_rows(db):
    kind, other = (make_dataclass("Member", [("id", int), ("role", each)]) for each in (Role, Renumbered))
    for name, declared in {"a": {"key": "role"}, "b": {"key": "id", "indexes": {"role": "role"}}}.items():
        db.table(name, kind, **declared).put(kind(1, Role.ADMIN))
        table = db.table(name, other, **declared)
        with refusal(db, TableError, "would find the wrong rows"):
            (table.index("role") if name == "b" else table).delete_range(Renumbered.GUEST)
    with refusal(db, TableError, "would find the wrong rows"):
        db.table("a", other, key="role").delete(Renumbered.GUEST)


@pytest.mark.parametrize("wider", [float, Decimal])
def test_a_release_with_a_wider_type_does_not_stop_the_writes_of_the_running_one(db, wider):
    (old, kind), (new, _) = program(db, [("it", int)]), program(db, [("it", wider)])
    old.put(kind(1, 1))
    new.build_indexes()
    old.put(kind(2, 2))
    old.build_indexes()
    assert ([each.it for each in new.scan()], stored_fields(db)["it"].type) == ([1, 2], wider.__name__.lower())


def test_a_refused_write_does_not_raise_the_version_when_its_transaction_goes_on(db):
    old, old_kind = program(db, USER)
    old.put(old_kind(1, "a"))
    new, kind = program(db, USER, {})
    with db.transaction() as txn, pytest.raises(KeyExistsError):
        new.within(txn).insert(kind(1, "b"))
    old.put(old_kind(2, "b"))
    assert old.count() == 2


async def test_the_asyncio_client_refuses_the_same():
    async with AsyncMemoryDatabase() as db:
        old, kind = program(db, USER)
        await old.put_many([kind(1, "a"), kind(2, "b")])
        table, kind = program(db, USER, indexes=EMAIL)
        with pytest.raises(IndexNotReadyError):
            await table.put(kind(3, "a"))
        with pytest.raises(UniqueError):
            await table.put(kind(2, "a"))
