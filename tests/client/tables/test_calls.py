"""Listing tables, deleting many rows, bounds on text and None, timeouts, and what errors name."""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, make_dataclass, replace
from datetime import timedelta
from decimal import Decimal
from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import flaredb
from flaredb._sync.tables import deletes as sync_deletes
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from flaredb.tuples import pack
from tests.client.tables.issues import MONDAY, declare, issue, numbers
from tests.tidy.sources import ROOT

MODES = [{}, {"isolation": "snapshot"}, {"pessimistic": True}, {"pessimistic": True, "isolation": "snapshot"}]


@dataclass
class Note:
    id: int
    text: str | None = None


@pytest.mark.parametrize("fields", [(), ("email",), ("a", "b"), ("a", "b", "c", "d")])
@pytest.mark.parametrize("options", [{}, {"unique": True}])
def test_an_index_that_is_called_as_a_declaration_says_how_to_declare_one(fields, options):
    with pytest.raises(TypeError, match=r"indexes=.*Unique"):
        flaredb.Index(*fields, **options)


def test_tables_are_listed_by_name(db):
    assert db.tables() == []
    names = ["a", "a\0b", "ab", "ü"]
    for name in reversed(names):
        db.table(name, Note, key="id", indexes={"text": "text"}).put_many(map(Note, range(3)))
    db.table("never written", Note, key="id")
    db.view("shop/").table("orders", Note, key="id").build_indexes()
    stem = pack(("table",))
    own = [pack(("table", "oak", 1)), pack(("table", 7)), pack(("table", "")), stem + b"\x02\xfe\x00", stem + b"\x02a"]
    db.put_many(dict.fromkeys(own, b""))
    assert (db.tables(), db.view("shop/").tables(timeout=60)) == (names, ["orders"])
    db.table("a", Note, key="id").drop()
    assert db.tables() == names[1:]


def small_database():
    return MemoryDatabase(options=flaredb.ClientOptions(transaction_bytes_max=20_000))


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [str, bytes])
@settings(deadline=None, max_examples=25)
@given(st.lists(st.text("a\0\1ÿ", max_size=3), min_size=2, max_size=8))
def test_startswith_agrees_with_python(kind, texts):
    values = texts if kind is str else [text.encode("latin-1") for text in texts]
    thing = make_dataclass("Thing", [("id", int), ("name", kind | None)])
    with MemoryDatabase() as db:
        things = db.table("things", thing, key="id", indexes={"name": "name"})
        things.put_many(thing(*pair) for pair in enumerate([None, *values]))
        for stem in values:
            found = [each.name for each in things.index("name").scan(startswith=stem)]
            assert found == sorted(value for value in values if value.startswith(stem))


def test_startswith_and_bounds_apply_to_the_field_after_the_prefix(db):
    issues = declare(db, {"slug": ("project", "slug")})
    issues.put_many([issue(1, slug=None), issue(2, slug="ab"), issue(3, slug="ac"), issue(4, project="webs")])
    index = issues.index("slug")
    assert numbers(index.scan("web", end="ac")) == [2]
    assert numbers(index.page("web", startswith="a", start="ac").records) == [3]
    assert (index.count("web", start=""), issues.count(startswith="we")) == (2, 4)
    with pytest.raises(TypeError, match="startswith needs text"):
        issues.count("web", startswith="1")
    with pytest.raises(ValueError, match="needs a field after the prefix"):
        index.count(("web", "ab"), startswith="a")


@pytest.mark.parametrize("is_naive", [False, True])
def test_a_bound_of_the_other_kind_of_datetime_is_refused(db, is_naive):
    stored, other = (MONDAY, MONDAY.replace(tzinfo=None))[:: -1 if is_naive else 1]
    issues = declare(db)
    issues.put(issue(1, created=stored))
    index, prefix = issues.index("by_state"), ("web", "open")
    for call in (index.count, index.page, index.delete_range, lambda *first, **more: list(index.scan(*first, **more))):
        for bounds in ({"start": other}, {"end": other}, {"end": (*prefix, other)}, {"start": stored, "end": other}):
            with pytest.raises(TypeError, match=r"table 'issues' has \w+ datetimes in the field created"):
                call(prefix, **bounds)
    assert (index.count(prefix, start=stored), index.count(("web", "closed"), start=other)) == (1, 0)


@pytest.mark.parametrize("mode", MODES)
def test_many_rows_are_deleted_with_their_entries(db, mode, monkeypatch):
    monkeypatch.setattr(sync_deletes, "DELETED_AT_ONCE", 2)
    issues = declare(db)
    issues.put_many(issue(number, labels=["a", "b", "c"] if number in (5, 6) else []) for number in range(12))
    with db.transaction(**mode) as txn:
        within = issues.within(txn)
        within.put(issue(20, project="app"))
        assert within.delete_many(("web", number) for number in (0, 1, 1, 99)) == 2
        assert within.index("by_state").delete_range(("web", "open"), end=MONDAY + timedelta(hours=5)) == 3
        assert within.index("by_label").delete_range("web") == 2
        assert within.delete_range("web", start=10) == 2
        assert within.delete_range("app") == 1
    assert numbers(issues.scan()) == [7, 8, 9]
    assert issues.check().entries == {"slug": 3, "by_state": 3, "by_label": 0}
    assert issues.check()


def test_a_delete_of_everything_must_say_so(db):
    issues = declare(db)
    issues.put(issue(1))
    for wrong in ({}, {"end": None}, {"startswith": ""}, {"start": ()}, {"prefix": "web", "everything": True}):
        with pytest.raises(ValueError, match="everything=True"):
            issues.delete_range(**wrong)
    with pytest.raises(TypeError, match="not one key"):
        issues.delete_many("web")
    assert issues.delete_range(everything=True) == 1


def test_a_row_that_has_left_the_range_is_not_deleted(db):
    issues = declare(db)
    issues.put_many(map(issue, (1, 2)))
    with db.transaction(pessimistic=True, isolation="snapshot") as txn:
        txn.get(b"fixes the snapshot")
        issues.update(("web", 1), lambda found: replace(found, state="closed"))
        assert issues.within(txn).index("by_state").delete_range(("web", "open")) == 1
    assert numbers(issues.scan()) == [1]


@pytest.mark.thorough
def test_a_delete_that_is_too_large_removes_nothing_unless_it_is_in_batches(monkeypatch):
    monkeypatch.setattr(sync_deletes, "DELETED_AT_ONCE", 30)
    with small_database() as db:
        issues = declare(db)
        for number in range(200):
            issues.put(issue(number, labels=list("abcde") * (number >= 60)))
        txn = db.transaction()
        with pytest.raises(flaredb.TransactionTooLargeError):
            issues.within(txn).delete_range("web")
        with pytest.raises(flaredb.TableError, match="half way"):
            txn.commit()
        assert issues.count() == 200
        assert issues.delete_range("web", end=199, in_batches=True) == 199
        assert issues.check().entries == {"slug": 1, "by_state": 1, "by_label": 5}


@pytest.mark.thorough
def test_a_delete_makes_as_many_calls_for_many_rows_as_for_few(db, monkeypatch):
    issues, calls, run = declare(db), [], db._client._run
    monkeypatch.setattr(db._client, "_run", lambda *arguments: calls.append(1) or run(*arguments))

    def cost(rows):
        issues.put_many(map(issue, range(rows)))
        calls.clear()
        assert issues.index("by_state").delete_range("web") == rows
        return len(calls)

    assert 0 < cost(300) <= cost(3) + 3


def test_deletes_with_asyncio():
    async def main():
        async with AsyncMemoryDatabase() as db:
            issues = declare(db)
            await issues.put_many(map(issue, range(4)), timeout=60)
            async with db.transaction() as txn:
                within = issues.within(txn)
                both = within.delete_many([("web", 0)]), within.index("slug").delete_range(end="s2", timeout=60)
                assert await asyncio.gather(*both) == [1, 1]
            assert await issues.delete_range(startswith="w", in_batches=True) == 2
            assert await db.tables() == ["issues"]

    asyncio.run(main())


def test_calls_read_no_more_than_a_transaction_can_hold():
    with small_database() as db:
        notes = db.table("notes", Note, key="id")
        for call, make in ((notes.put_many, Note), (notes.delete_many, int)):
            source = count()
            with pytest.raises(flaredb.TransactionTooLargeError):
                call(map(make, source))
            assert next(source) < 300


def test_a_timeout_ends_the_wait_for_a_locked_row(db):
    notes = db.table("notes", Note, key="id")
    notes.put(Note(1))
    with db.transaction(pessimistic=True) as holder, db.transaction(pessimistic=True, timeout=3600) as waiter:
        notes.within(holder).put(Note(1, "held"))
        for table in (notes, notes.within(waiter)):
            with pytest.raises(flaredb.TimeoutError, match=r"key \(1\) of table 'notes'"):
                table.delete(1, timeout=0.05)
        notes.within(waiter).put(Note(2))
    assert notes.count() == 2


def test_every_call_checks_its_timeout(db):
    issues, key = declare(db), ("web", 1)
    calls = {"get": [key], "get_many": [[key]], "ttl": [key], "page": [], "count": [], "insert": [issue(1)]}
    calls |= {"put": [issue(1)], "put_many": [[]], "update": [key, replace], "delete": [key], "expire": [key, 1]}
    calls |= {"delete_many": [[key]], "delete_range": ["web"]}
    with db.transaction() as txn:
        for table in (issues, issues.within(txn)):
            for name, arguments in calls.items():
                with pytest.raises(ValueError, match="timeout"):
                    getattr(table, name)(*arguments, timeout=-1)
            with pytest.raises(ValueError, match="timeout"):
                list(table.index("slug").scan(timeout=-1))


def test_errors_name_the_table_and_the_row(db):
    kind = make_dataclass("Price", [("amount", Decimal), ("name", str)])
    prices = db.view("shop/").table("prices", kind, key="amount", indexes={"name": "name"})
    one = Decimal("1.5")
    prices.put(kind(one, "a"))
    with pytest.raises(flaredb.KeyTooLargeError, match=r"key \('xxx.* in index 'name' of table 'prices' under shop/"):
        prices.put(kind(one, "x" * 9000))
    with pytest.raises(flaredb.CodecError, match=r"row \(Decimal\('1.5'\)\) of table 'prices': .* value of name"):
        prices.put(kind(one, b"a"))
    with pytest.raises(TypeError, match=r"table 'prices': .* does not fit the field amount"):
        prices.get([])
    for read, changed, text in (
        (lambda table: table.get(one), one, r"key \(1.5\) of table 'prices'"),
        (
            lambda table: table.index("name").count(startswith="a"),
            one + 1,
            r"\('a'\.\.\.\) in index 'name' of table 'prices'",
        ),
    ):
        txn = db.transaction()
        read(prices.within(txn))
        txn.put(b"other", b"")
        prices.put(kind(changed, "ab"))
        with pytest.raises(flaredb.ConflictError, match=text):
            txn.commit()


def test_the_types_and_errors_of_the_guide_are_in_the_package():
    text = (ROOT / "docs/modelling.md").read_text() + (ROOT / "docs/reference/tables.md").read_text()
    named = set(re.findall(r"`(\w+(?:Error|Warning))`", text))
    for name in named - {"TypeError", "ValueError"} | set(flaredb.errors.__all__):
        assert getattr(flaredb, name) is getattr(flaredb.errors, name)
    assert all(hasattr(flaredb, name) for name in dir(flaredb))
    assert flaredb.TypedWatch is not flaredb.aio.TypedWatch
