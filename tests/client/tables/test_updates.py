"""update_range, and watches that meet a row which they cannot read."""

from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import pydantic
import pytest

import flaredb
from flaredb.errors import CodecError, KeyExistsError, TableError, UniqueError
from flaredb.testing import AsyncMemoryDatabase
from tests.rivals import as_rival


@dataclass
class Item:
    id: int
    state: str = "new"
    count: int = 0
    tags: list[str] = field(default_factory=list)


@pytest.fixture
def items(db, monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.updates.BATCH_ROWS", 2)
    table = db.table("items", Item, key="id", indexes={"state": ("state", "count"), "tags": flaredb.Each("tags")})
    table.put_many(Item(n, tags=["a", "b"]) for n in range(6))
    return table


def counted(item):
    return replace(item, count=item.count + 1)


def counts(table):
    return [item.count for item in table.scan()]


def test_only_changed_rows_are_written_and_they_keep_expiry_and_unknown_fields(db, items):
    items.expire(1, 3600)
    kind = make_dataclass("Short", [("id", int), ("count", int)])
    short = db.table("items", kind, key="id", version=2, upgrades={2: {}})
    assert short.update_range(lambda item: counted(item) if item.id == 1 else replace(item)) == 1
    assert (short.check().old_rows, short.ttl(1) <= 3600) == ({1: 5}, True)
    assert db.table("items", Item, key="id", version=2, upgrades={2: {}}).get(1) == Item(1, "new", 1, ["a", "b"])


def test_each_record_of_a_query_changes_once_although_it_moves_ahead(items):
    assert items.index("state").update_range(counted, "new") == items.index("tags").update_range(counted) == 6
    assert items.update_range(counted, prefixes=iter([1, 9])) == items.update_range(counted, start=2, end=3) == 1
    assert items.update_range(lambda item: replace(item, id=item.id + 10)) == 6
    assert (counts(items), bool(items.check())) == ([2, 3, 3, 2, 2, 2], True)
    with pytest.raises(KeyExistsError):
        items.update_range(lambda item: replace(item, id=15), 10)


@pytest.mark.parametrize("is_model", [False, True])
@pytest.mark.parametrize(
    ("kind", "old", "new"),
    [
        (Any, 1, True),
        (Decimal, Decimal("1.5"), Decimal("1.50")),
        (datetime, datetime(2020, 1, 1, 1, tzinfo=timezone(timedelta(hours=1))), datetime(2020, 1, 1, tzinfo=UTC)),
    ],
)
def test_a_change_in_place_to_an_equal_value_counts(db, is_model, kind, old, new):
    fields = {"id": int, "values": list[kind]}
    record = pydantic.create_model("It", **fields) if is_model else make_dataclass("It", fields.items())
    table = db.table("it", record, key="id")
    table.put(record(id=1, values=[old]))

    def change(it):
        it.values[0] = new
        return it

    assert [table.update_range(change), table.update_range(change)] == [1, 0]
    assert str(table.get(1).values[0]) == str(new)


@pytest.mark.parametrize("call", [1, 3], ids=["during the scan", "during the transaction"])
def test_concurrent_writes_are_kept(items, call):
    calls = []

    def change(item):
        calls.append(item.id)
        if len(calls) == call:
            with as_rival():
                items.put_many([Item(0, count=10), Item(1, "done")])
                items.delete(2)
        return counted(item)

    assert items.index("state").update_range(change, "new") == 4
    assert (counts(items), bool(items.check())) == ([11, 0, 1, 1, 1], True)


def test_a_failure_says_how_far_it_came_and_a_transaction_changes_nothing(db, items):
    def change(item):
        return counted(item) if item.id < 5 else None

    for pessimistic in (False, True):
        with db.transaction(pessimistic=pessimistic) as txn:
            with pytest.raises(TypeError, match="must return the changed record"):
                items.within(txn).update_range(change)
            assert items.within(txn).update_range(counted, 0) == 1
    assert counts(items) == [2, 0, 0, 0, 0, 0]
    with pytest.raises(TypeError, match="had changed at least 4 rows"):
        items.update_range(change)
    assert counts(items) == [3, 1, 1, 1, 0, 0]
    with pytest.raises(TypeError, match="first takes a function"):
        items.update_range(1, counted)


def test_a_row_that_moves_to_the_key_of_a_deleted_one_moves_once(items):
    deletes = [5]

    def change(item):
        if deletes:
            items.delete(deletes.pop())
        return replace(item, id=item.id + 5)

    assert (items.update_range(change), list(items.scan(keys_only=True))) == (5, [5, 6, 7, 8, 9])


def test_unique_indexes_hold(db):
    table = db.table("items", Item, key="id", indexes={"count": flaredb.Unique("count")})
    table.put_many([Item(0), Item(1, count=1)])
    with pytest.raises(UniqueError):
        table.update_range(counted, 0)


def test_a_dropped_table_is_not_created_again(db, items):
    with pytest.raises(TableError, match="dropped during the update"):
        items.update_range(lambda item: items.drop() or counted(item))
    assert (items.update_range(counted), db.tables()) == (0, [])


def test_a_row_is_found_although_its_class_shows_another_key(db, items):
    shifted = make_dataclass("Shifted", [], bases=(Item,), namespace={"__post_init__": lambda it: setattr(it, "id", 9)})
    assert db.table("items", shifted, key="id").update_range(counted, 0) == 1


async def test_the_asyncio_client_updates_and_loads_from_a_scan():
    async with AsyncMemoryDatabase() as db:
        first, second = (db.table(name, Item, key="id") for name in "ab")
        assert await first.load(map(Item, range(3))) == await second.load(first.scan()) == 3
        assert await second.update_range(counted, start=1) == 2


@dataclass
class Picky(Item):
    def __post_init__(self):
        if self.state == "odd":
            raise ValueError("unknown state")


def test_unreadable_rows_can_be_left_out(db, items):
    items.put(Item(2, "odd"))
    errors = []
    assert (db.table("items", Picky, key="id").update_range(counted, on_invalid=errors.append), len(errors)) == (5, 1)


@pytest.mark.parametrize("bad", [{0}, {3}, {1, 2}, {0, 1, 2, 3}])
@pytest.mark.parametrize("way", ["whole", "single", "whole, restarted", "single, restarted"])
def test_a_watch_delivers_the_rest_of_a_transaction(db, items, bad, way):
    picky = db.table("items", Picky, key="id")
    watch, keys, errors = picky.watch(), [], set()
    items.put_many(Item(n, "odd" if n in bad else "fine") for n in range(4))
    items.put(Item(9))
    for _ in range(10):
        if 9 in keys:
            break
        try:
            events = [watch.next(60)] if errors and "single" in way else watch.next_transaction(60).events
            keys += [event.key for event in events]
        except CodecError as error:
            errors.add(str(error))
        if "restarted" in way:
            watch = picky.watch(after=watch.revision)
    assert (keys, len(errors)) == (sorted({0, 1, 2, 3, 9} - bad), len(bad))
    assert not [text for text in errors if "a view cannot" in text]


@pytest.mark.parametrize("kind", [pydantic.Base64Bytes, pydantic.Base64Str])
def test_serialized_keys_from_a_scan_find_their_rows(db, kind):
    record = pydantic.create_model("It", id=kind)
    table = db.table("it", record, key="id")
    table.put(it := record(id="YWJj"))
    assert table.get_many(table.scan(keys_only=True)) == [it]
