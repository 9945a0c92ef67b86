"""Scans that begin inside a prefix, pages, and cursors that stay inside their range."""

import contextlib
import itertools
import random
import re

import pytest

import flaredb
from flaredb import codecs
from flaredb.client.core.limits import ClientOptions
from flaredb.client.pages import PageQuery
from flaredb.errors import ConflictError, KeyTooLargeError
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase

KEYS = sorted(bytes(key) for size in (1, 2, 3) for key in itertools.product(b"\x00a\xff", repeat=size))
KINDS = ["database", "transaction", "snapshot", "view", "view of transaction", "view of snapshot", "view of raw"]


@contextlib.contextmanager
def opened(kind):
    with MemoryClient() if "raw" in kind else MemoryDatabase() as db:
        calls = db
        if "view" in kind:
            db.put_many(dict.fromkeys([b"v", b"v.\xff", b"v0"], b"outside"))
            calls = db.view(b"v/")
        calls.put_many({key: key for key in KEYS[::2]})
        with calls.transaction() if "transaction" in kind else contextlib.nullcontext(calls) as writer:
            writer.put_many({key: key for key in KEYS[1::2]})
            with calls.snapshot() if "snapshot" in kind else contextlib.nullcontext(writer) as reader:
                yield reader


def queries(count):
    rng = random.Random(1)
    for _ in range(count):
        prefix, start, end = (rng.choice([None, b"", rng.choice(KEYS)[:size]]) for size in (2, 3, 3))
        reverse = rng.random() < 0.5
        keys = [key for key in KEYS if key.startswith(prefix or b"") and (start or b"") <= key < (end or b"\xff" * 4)]
        yield rng, {"prefix": prefix, "start": start, "end": end, "reverse": reverse}, keys[:: -1 if reverse else 1]


def all_pages(calls, **query):
    pages = [calls.page(**query)]
    while pages[-1].cursor is not None:
        assert re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_-]*", pages[-1].cursor)
        assert len(pages) <= len(KEYS)
        pages.append(calls.page(**query, after=pages[-1].cursor))
    return [page.records for page in pages]


@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
def test_a_scan_begins_at_or_after_a_key_in_its_direction(kind):
    with opened(kind) as calls:
        for rng, query, keys in queries(100):
            assert list(calls.scan(**query, keys_only=True)) == keys, query
            assert calls.count(query["start"], query["end"], prefix=query["prefix"]) == len(keys)
            mark = b"" if rng.random() < 0.1 else rng.choice([*KEYS, b"b"])
            rest = [key for key in keys if (key <= mark if query["reverse"] else key >= mark)]
            assert list(calls.scan(**query, start_at=mark, keys_only=True)) == rest, (query, mark)
            after = [key for key in rest if key != mark]
            assert list(calls.scan(**query, start_after=mark, keys_only=True)) == after, (query, mark)
        with pytest.raises(ValueError, match="either start_at or start_after"):
            calls.scan(start_at=b"a", start_after=b"a")


@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
def test_pages_have_each_row_once_and_the_last_has_no_cursor(kind):
    with opened(kind) as calls:
        for rng, query, keys in queries(60):
            limit, rows = rng.choice([2, 3, 13]), [(key, key) for key in keys]
            wanted = [rows[at : at + limit] for at in range(0, len(rows), limit)] or [[]]
            assert all_pages(calls, **query, limit=limit) == wanted, query


def test_a_cursor_outlives_its_row_and_serves_any_limit_and_reader():
    with opened("database") as db:
        first = db.page(b"a", limit=2)
        assert isinstance(first, flaredb.Page)
        db.delete_many([key for key, _ in first.records])
        with db.snapshot() as snapshot:
            assert snapshot.page(b"a", limit=1, after=first.cursor).records == [(b"a\0\0", b"a\0\0")]


def test_the_form_of_a_cursor_stays():
    with opened("database") as db:
        assert db.page(b"a", limit=3).cursor == "AUSe3ZgAAA"


def test_a_cursor_of_another_query_and_a_damaged_one_are_refused():
    with opened("database") as db:
        cursor = db.page(b"a", limit=3).cursor
        for other in ({"prefix": b"\xff"}, {}, {"prefix": b"a", "reverse": True}, {"prefix": b"a", "end": b"aa"}):
            with pytest.raises(ValueError, match="is not a cursor of this query"):
                db.page(**other, after=cursor)
        changed = [cursor[:at] + "~" + cursor[at + 1 :] for at in range(len(cursor))]
        cut = [cursor[:at] for at in range(len(cursor))]
        for garbage in (*changed, *cut, cursor + "A", cursor + "=", f" {cursor}", "é", "\ud800", "A" * 100_000):
            with pytest.raises(ValueError, match=r"^.{2,60} is not a cursor of this query"):
                db.page(b"a", after=garbage)
        with pytest.raises(TypeError, match="cursor of a page"):
            db.page(b"a", after=b"aa")
        for limit in (0, -1, None, True, "5"):
            with pytest.raises(ValueError, match="limit of a page"):
                db.page(limit=limit)


def test_a_cursor_with_a_right_checksum_stays_inside_the_range():
    with opened("database") as db:
        for rng, query, keys in queries(100):
            forger = PageQuery(**query, limit=1, options=ClientOptions())
            for key in (b"", *rng.sample(KEYS, 3)):
                with contextlib.suppress(ValueError):
                    assert dict(db.page(**query, after=forger._cursor(key)).records).keys() <= set(keys)
        with pytest.raises(ValueError, match="is not a cursor"):
            db.page(after=PageQuery(None, None, None, False, 1, ClientOptions())._cursor(b"a" * 100_000))


def test_a_cursor_hides_the_prefix_and_is_of_one_view():
    with MemoryDatabase() as db:
        one, other = (db.view(name * 50, "json") for name in "ab")
        one.put_many({"x": 1, "y": 2})
        cursor = one.page(limit=1).cursor
        assert len(cursor) < 10
        with pytest.raises(ValueError, match="is not a cursor"):
            other.page(after=cursor)


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_pass_keys_of_the_largest_size(reverse):
    with MemoryDatabase() as db:
        rows = [(byte * ClientOptions().key_size_bytes_max, b"") for byte in (b"a", b"b", b"\xff")]
        db.put_many(rows)
        assert all_pages(db, limit=1, reverse=reverse) == [[row] for row in sorted(rows, reverse=reverse)]
        assert next(db.scan(start_at=rows[2][0], reverse=reverse)) == rows[2]
        with pytest.raises(KeyTooLargeError):
            db.delete_range(end=rows[1][0] + b"\0")


@pytest.mark.parametrize("kind", ["database", "view", "view of raw"])
def test_bounds_narrow_the_prefix_of_a_delete_and_do_not_excuse_an_empty_one(kind):
    with opened(kind) as calls:
        for wrong in ({"prefix": b"", "start": b"a"}, {"prefix": b"a", "end": b""}, {"start": b"", "end": b"b"}):
            with pytest.raises(ValueError, match="is empty"):
                calls.delete_range(**wrong)
        calls.delete_range(b"b", prefix=b"a")
        calls.delete_range(b"aa", prefix=b"a")
        assert list(calls.keys()) == [key for key in KEYS if not b"aa" <= key < b"b"]


def test_a_transaction_depends_on_its_page_and_not_on_the_rest_of_the_range():
    with opened("database") as db:
        with db.transaction() as txn:
            txn.put(b"count", b"%d" % len(txn.page(b"a", limit=2).records))
            db.delete(b"a\xff")
        with db.transaction() as txn:
            txn.put(b"count", b"%d" % len(txn.page(b"a", limit=2).records))
            db.delete(b"a\x00")
            with pytest.raises(ConflictError):
                txn.commit()


async def test_pages_in_asyncio():
    async with AsyncMemoryDatabase() as db:
        view = db.view("v/", codecs.tuple_keys("json"))
        await view.put_many({("a", number): number for number in (9, 10, 11)})
        first = await view.page(("a",), limit=2, reverse=True)
        assert first.records == [(("a", 11), 11), (("a", 10), 10)]
        async with view.transaction() as txn:
            assert await txn.page(("a",), reverse=True, after=first.cursor) == flaredb.Page([(("a", 9), 9)], None)
        assert [key async for key in view.scan(start_after=("a", 10), keys_only=True)] == [("a", 11)]
        assert len((await db.page(b"v/")).records) == 3
