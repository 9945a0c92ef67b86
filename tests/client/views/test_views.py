"""Views have all calls, stay inside their prefix, and join transactions: on raw data and on databases."""

import asyncio
import math
from dataclasses import dataclass
from datetime import timedelta

import pytest

import flaredb
from flaredb import codecs
from flaredb.client.raw.aio_typed import AsyncTypedClient
from flaredb.errors import CodecError, ConflictError, KeyExistsError, NotSupportedError, RequestRefusedError
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase, MemoryClient, MemoryDatabase


@dataclass
class User:
    name: str
    age: int = 0


@pytest.fixture(params=[MemoryClient, MemoryDatabase])
def db(request):
    with request.param() as db:
        yield db


def calls_of(thing):
    return {name for name in dir(thing) if not name.startswith("_") and callable(getattr(thing, name))}


@pytest.mark.parametrize("kind", [MemoryClient, MemoryDatabase, AsyncMemoryClient, AsyncMemoryDatabase])
def test_a_view_lacks_no_call(kind):
    db = kind()
    view = db.view("v/", "json")
    assert not calls_of(db) - calls_of(view)


@pytest.mark.parametrize("kind", [MemoryDatabase, AsyncMemoryDatabase])
def test_the_transactions_and_snapshots_of_a_view_lack_no_call(kind):
    db = kind()
    view = db.view("v/", "json")
    assert not calls_of(db.transaction()) - calls_of(view.transaction())
    assert not calls_of(db.snapshot()) - calls_of(view.snapshot())


def test_a_typed_client_lacks_no_call():
    assert not calls_of(MemoryClient()) - calls_of(flaredb.TypedClient(MemoryClient(), codecs.text()))
    assert not calls_of(AsyncMemoryClient()) - calls_of(AsyncTypedClient(AsyncMemoryClient(), codecs.text()))


@pytest.mark.parametrize("prefix", [b"u/", b"u\xff", b"\xff"])
def test_ranges_stay_inside_the_prefix(db, prefix):
    outside = dict.fromkeys((b"a", b"u", b"u.", b"u0", b"v", b"\xfe\xff"), b"?")
    db.put_many(outside)
    view = db.view(prefix, "json")
    rows = {"": 0, "a/1": 1, "a/2": None, "b": 3}
    view.put_many(rows)
    assert db.get(prefix + b"b") == b"3"
    assert dict(view.scan()) == dict(view.items()) == dict(view.scan("", "")) == rows
    assert list(view.scan(reverse=True, keys_only=True)) == ["b", "a/2", "a/1", ""]
    assert (view.count(), view.count(prefix="a/"), view.count(start="a/2"), view.count(end="a/2")) == (4, 2, 2, 2)
    assert view.checksum() == db.checksum(prefix=prefix)
    assert ("a/2" in view, view["a/2"], "c" in view, view.get_many(["c", "b"])) == (True, None, False, [None, 3])
    for wrong in ({}, {"prefix": ""}, {"start": "a", "end": ""}, {"prefix": "a", "everything": True}):
        with pytest.raises(ValueError, match=r"every|all keys"):
            view.delete_range(**wrong)
    with pytest.raises(TypeError, match="not one key"):
        view.delete_many("b")
    view.delete_range(start="a/2")
    assert list(view) == ["", "a/1"]
    view.delete_range(everything=True)
    assert dict(db.scan()) == outside


def test_views_nest_and_share_the_connection(db):
    with db.view("shop/") as shop:
        shop[b"k"] = b"v"
    users = shop.view("user/", codecs.json(User))
    users.view("old/").put("1", User("Ada"), ttl=timedelta(minutes=1))
    assert list(db.keys()) == [b"shop/k", b"shop/user/old/1"]
    assert (users["old/1"], users.ttl("old/1") <= 61) == (User("Ada"), True)
    assert (users.persist("old/1"), users.ttl("old/1")) == (True, math.inf)
    shop.view("", "utf-8").delete_range(everything=True)
    assert not list(db.keys())


@pytest.mark.parametrize("codec", ["json", "msgpack", codecs.msgpack(int)])
def test_counters_are_values_of_the_codec(db, codec):
    view = db.view("n/", codec)
    assert [view.increment("a", ttl=100), view.increment("a", 4, ttl=1000), view.get("a")] == [1, 5, 5]
    assert 90 < view.ttl("a") <= 102
    assert [view.maximum("a", 3), view.minimum("a", -300), view.maximum("b", 7)] == [5, -300, 7]
    assert dict(view.scan()) == {"a": -300, "b": 7}


@pytest.mark.parametrize("codec", ["json", "msgpack"])
def test_a_counter_refuses_an_endless_ttl_as_put_does(db, codec):
    view = db.view("n/", codec)
    with pytest.raises(ValueError, match="ttl"):
        view.increment("a", ttl=math.inf)
    assert view.get("a") is None


def test_what_would_not_decode_is_not_counted_or_appended(db):
    with pytest.raises(TypeError, match="not integers"):
        db.view("u/", codecs.json(User)).increment("a")
    view = db.view("u/", "msgpack")
    view.put("a", "text")
    for call in (lambda: view.increment("a"), lambda: view.append("a", [1])):
        with pytest.raises(RequestRefusedError, match="is str"):
            call()
    with pytest.raises(TypeError, match="can be appended"):
        view.append("a", {})
    assert dict(view.scan()) == {"a": "text"}


@pytest.mark.parametrize(("codec", "part"), [("utf-8", "é"), ("json", "é"), ("json", [1]), ("msgpack", b"x")])
def test_append(db, codec, part):
    view = db.view("l/", codec)
    view.append("a", part)
    assert (view.append("a", part), view.get("a")) == (len(db.get(b"l/a")), part + part)


def test_compare_and_swap_compares_values(db):
    users = db.view("u/", codecs.json(User))
    db.put(b"u/1", b'{ "name": "Ada" }')
    refused = users.compare_and_swap("1", User("Bob"), None)
    assert (bool(refused), refused.previous) == (False, User("Ada"))
    assert not users.compare_and_swap("1", None, User("Bob"))
    assert users.compare_and_swap("1", User("Ada"), User("Ada", 36))
    assert users.compare_and_swap("1", User("Ada", 36), None)
    assert not users.compare_and_swap("1", User("Ada", 36), None)


def test_a_watch_decodes_and_goes_on_behind_what_does_not(db):
    users = db.view("u/", codecs.json(User))
    watch = users.watch(old_values=True)
    db.put(b"v", b"outside")
    users.put("1", User("Ada"))
    db.put(b"u/2", b"?")
    users.delete("1")
    first = watch.next(5)
    assert (first.key, first.value, first.old_value, first.deleted) == ("1", User("Ada"), None, False)
    for each in (watch, users.watch(after=first.revision, old_values=True)):
        with pytest.raises(CodecError, match="u/2"):
            each.next(5)
        last = next(each)
        assert (last.key, last.value, last.old_value, last.deleted) == ("1", None, User("Ada"), True)


def test_views_join_one_transaction_and_one_snapshot():
    db = MemoryDatabase()
    users, stock = db.view("u/", codecs.json(User)), db.view("s/", codecs.msgpack(int))
    with users.snapshot() as before:
        with users.transaction() as txn:
            txn.insert("1", User("Ada"))
            with pytest.raises(KeyExistsError):
                txn.insert("1", User("Bob"))
            assert stock.within(txn).increment("tea", 5) == 5
            assert txn.update("1", lambda user: User(user.name, 36)) == txn["1"]
            assert not list(db.keys())
        assert (list(before), list(stock.within(before))) == ([], [])
        whole = stock.watch(after=before).next_transaction(5)
    assert (whole.commit_ts, [(event.key, event.value) for event in whole.events]) == (txn.commit_ts, [("tea", 5)])
    late = db.transaction()
    users.within(late).put("2", User("Bob", stock.within(late).count()))
    stock.run_transaction(lambda txn: txn.put("milk", 1))
    with pytest.raises(ConflictError):
        late.commit()
    with pytest.raises(NotSupportedError):
        MemoryClient().view("u/").watch().next_transaction(0)


def test_only_transactions_of_the_same_database_are_joined():
    db = MemoryDatabase()
    view = db.view("v/")
    view.within(MemoryDatabase(db.store).transaction())
    with pytest.raises(ValueError, match="of another database"):
        view.within(MemoryDatabase().transaction())
    with pytest.raises(TypeError, match="mixes asyncio"):
        view.within(AsyncMemoryDatabase(db.store).transaction())
    with pytest.raises(TypeError, match="not MemoryDatabase"):
        view.within(db)
    with (
        flaredb.open("flaredb://127.0.0.1:1") as one,
        flaredb.open("flaredb://127.0.0.1:2") as other,
        pytest.raises(ValueError, match="of another database"),
    ):
        one.view("v/").within(other.snapshot())


def test_asyncio():
    async def run():
        db = AsyncMemoryDatabase()
        users, visits = db.view("u/", codecs.json(User)), db.view("n/", "json")
        watch = await users.watch()

        async def work(txn):
            await txn.put("1", User("Ada"))
            return await visits.within(txn).increment("1")

        assert await users.run_transaction(work) == 1
        assert (await anext(watch)).value == User("Ada")
        async with db.snapshot() as now:
            assert [row async for row in visits.within(now).scan()] == [("1", 1)]

    asyncio.run(run())
