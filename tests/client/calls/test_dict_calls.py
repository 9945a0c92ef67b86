"""get with a default, values, pop, setdefault, and the mapping."""

import contextlib
import math
import random
import shelve
from collections.abc import MutableMapping
from concurrent.futures import ThreadPoolExecutor

import pytest

from flaredb import codecs, tuples
from flaredb.errors import CodecError, ConflictError
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase

VIEWS = ["view of database", "view of transaction", "view of pessimistic transaction", "view of raw"]
KINDS = ["database", "transaction", "pessimistic transaction", *VIEWS]


@contextlib.contextmanager
def opened(kind, codec=None):
    with MemoryClient() if "raw" in kind else MemoryDatabase() as db:
        calls = db
        if "view" in kind:
            db.put_many({b"v": b"before", b"v0": b"after"})
            calls = db.view(b"v/", codec)
        if "transaction" in kind:
            with calls.transaction(pessimistic="pessimistic" in kind) as txn:
                yield txn
        else:
            yield calls
        assert "view" not in kind or db.get_many([b"v", b"v0"]) == [b"before", b"after"]


@pytest.mark.parametrize("kind", KINDS)
def test_the_calls_answer_as_those_of_a_dict(kind):
    with opened(kind) as db:
        assert db, "although it is empty"
        assert (db.get(b"k"), db.get(b"k", 7), db.get(b"k", default=7), db.pop(b"k", None)) == (None, 7, 7, None)
        with pytest.raises(KeyError, match="k"):
            db.pop(b"k")
        assert db.setdefault(b"k", b"") == db.setdefault(b"k", b"other", ttl=60) == db.get(b"k", 7) == b""
        assert db.setdefault(b"l", b"2", ttl=600) == b"2"
        assert db.ttl(b"l") < db.ttl(b"k") == math.inf
        assert (list(db.values()), list(db.values(b"l"))) == ([b"", b"2"], [b"2"])
        assert (db.pop(b"k", 7), db.pop(b"l"), list(db)) == (b"", b"2", [])


@pytest.mark.parametrize("kind", VIEWS)
def test_a_stored_none_is_a_value(kind):
    with opened(kind, "json") as view:
        assert view.setdefault("k", None) is None
        assert (view.get("k", 7), view.setdefault("k", 7), list(view.values())) == (None, None, [None])
        assert view.pop("k") is None
        assert view.pop("k", 7) == 7


@pytest.mark.parametrize("kind", VIEWS)
def test_pop_leaves_a_value_that_does_not_decode_and_del_removes_it(kind):
    with opened(kind, "json") as view:
        view.raw.put(b"v/k", b"{")
        for call in (view.pop, view.setdefault, view.mapping().pop):
            with pytest.raises(CodecError):
                call("k", 7)
        assert view.raw.get(b"v/k") == b"{"
        del view.mapping()["k"]
        assert "k" not in view


def test_snapshots_have_the_reads():
    with MemoryDatabase() as db:
        view = db.view("v/", "json")
        view["a"] = 1
        with db.snapshot() as then:
            view["b"] = 2
            assert (then.get(b"v/b", 7), list(then.values())) == (7, [b"1"])
            assert (view.within(then).get("b", 7), list(view.within(then).values())) == (7, [1])


@pytest.mark.parametrize("call", ["pop", "setdefault"])
def test_a_transaction_depends_on_what_the_call_has_found(call):
    with MemoryDatabase() as db:
        txn = db.transaction(isolation="snapshot")
        getattr(txn, call)(b"k", b"mine")
        txn.put(b"result", b"")
        db.put(b"k", b"theirs")
        with pytest.raises(ConflictError):
            txn.commit()


def test_of_many_callers_one_sets_the_default_and_one_pops_each_pair():
    with MemoryDatabase() as db, ThreadPoolExecutor(4) as threads:
        view = db.view("v/", "json")
        assert len(set(threads.map(lambda number: view.setdefault("k", number), range(8)))) == 1
        assert list(threads.map(lambda _: view.pop("k", "gone"), range(8))).count("gone") == 7
        pairs = {str(number): number for number in range(20)}
        view.mapping().update(pairs)
        assert dict(threads.map(lambda _: view.mapping().popitem(), pairs)) == pairs


async def test_asyncio_has_the_calls():
    async with AsyncMemoryDatabase() as db:
        view = db.view("v/")
        async with view.transaction() as typed, db.transaction() as txn:
            for calls in (db, view, typed, txn):
                assert await calls.get(b"k", 7) == await calls.pop(b"k", 7) == 7
                assert await calls.setdefault(b"k", b"1") == await calls.setdefault(b"k", b"2") == b"1"
                assert [key async for key in calls.keys(b"k")] == [b"k"]
                assert [value async for value in calls.values()] == [b"1"]
                assert [pair async for pair in calls.items()] == [(b"k", b"1")]
                assert await calls.pop(b"k") == b"1"


# ------------------------------------------------ the mapping

ANY_SCALAR = codecs.Codec(
    lambda key: tuples.pack((key,)),
    lambda data: tuples.unpack(data)[0],
    lambda value: tuples.pack((value,)),
    lambda data: tuples.unpack(data)[0],
)
MAPPING_CALLS = (
    lambda mapping, key, value: mapping[key],
    lambda mapping, key, value: mapping.__setitem__(key, value),
    lambda mapping, key, value: mapping.__delitem__(key),
    lambda mapping, key, value: (mapping.get(key), mapping.get(key, value)),
    lambda mapping, key, value: mapping.pop(key),
    lambda mapping, key, value: mapping.pop(key, value),
    lambda mapping, key, value: mapping.setdefault(key, value),
    lambda mapping, key, value: mapping.update({key: value}, named=value),
    lambda mapping, key, value: mapping.update([(key, 0), (key, value)]),
    lambda mapping, key, value: mapping.update([(key, value, value)]),
    lambda mapping, key, value: mapping.update(42),
    lambda mapping, key, value: mapping.clear() if value is None else len(mapping),
    lambda mapping, key, value: (key in mapping, (key, value) in mapping.items(), value in mapping.values()),
    lambda mapping, key, value: (bool(mapping), set(mapping), mapping.keys() - {key}, mapping == {key: value}),
)


@pytest.mark.parametrize("kind", ["view of database", "view of transaction"])
def test_the_mapping_behaves_as_a_dict(kind):
    def outcome(call, *arguments):
        try:
            return call(*arguments)
        except (KeyError, TypeError, ValueError) as error:
            return type(error)

    rng, model = random.Random(1), {}
    with opened(kind, ANY_SCALAR) as view:
        mapping = view.mapping()
        for _ in range(200):
            call, key, value = rng.choice(MAPPING_CALLS), rng.choice((1, "a", b"a")), rng.choice((None, 0, "", "x"))
            assert outcome(call, mapping, key, value) == outcome(call, model, key, value)
            assert dict(mapping.items()) == model
        while model:
            key, value = mapping.popitem()
            assert model.pop(key) == value
        assert outcome(mapping.popitem) is KeyError


@pytest.mark.parametrize("kind", KINDS)
def test_the_mapping_carries_a_shelf(kind):
    with opened(kind) as db:
        with shelve.Shelf(db.mapping(), writeback=True) as shelf:
            assert not shelf
            shelf.update(a={1, 2}, b=None)
            shelf["a"].add(3)
        with shelve.Shelf(db.mapping()) as shelf:
            assert (len(shelf), dict(shelf)) == (2, {"a": {1, 2, 3}, "b": None})
            del shelf["b"]
            with pytest.raises(KeyError):
                del shelf["b"]
        mapping = db.mapping()
        assert isinstance(mapping, MutableMapping)
        mapping[b"b"] = b"2"
        assert (list(reversed(mapping)), mapping.setdefault(b"b")) == ([b"b", b"a"], b"2")
        mapping.clear()
        assert (bool(mapping), bool(db)) == (False, True)


def test_the_mapping_updates_all_or_nothing_and_iterates_over_one_moment():
    with MemoryDatabase() as db:
        mapping = db.view("v/", codecs.json(int)).mapping()
        with pytest.raises(CodecError):
            mapping.update(a=1, b="two")
        assert mapping == {}
        mapping.update(a=1, b=2)
        items, values = iter(mapping.items()), iter(mapping.values())
        assert (next(items), next(values)) == (("a", 1), 1)
        del mapping["b"]
        assert (list(items), list(values)) == ([("b", 2)], [2])
