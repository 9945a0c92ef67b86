"""Every duration of the public API takes a timedelta."""

import inspect
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta

import pytest

import flaredb
from flaredb import codecs
from flaredb.integrations import asgi
from flaredb.testing import MemoryClient, MemoryDatabase
from tests.patience import HANG_S

DURATION = re.compile(r"timeout|ttl|deadline|delay|interval|\w+_age|\w+_s")
LONG = timedelta(seconds=HANG_S)


@dataclass
class Item:
    id: int
    name: str


def calls_of(owner):
    """The public functions of a class that have a duration, each with all of its parameters."""
    for name, function in inspect.getmembers(owner, inspect.isfunction):
        parameters = inspect.signature(function).parameters
        if (name == "__init__" or not name.startswith("_")) and any(map(DURATION.fullmatch, parameters)):
            yield name, parameters


def test_every_signature_says_so():
    owners = [flaredb, flaredb.aio, asgi.SessionMiddleware]
    for module, names in ((flaredb, dir(flaredb)), *((each, each.__all__) for each in (flaredb.aio, flaredb.testing))):
        owners += filter(inspect.isclass, (getattr(module, name) for name in names))
    types = {
        f"{owner.__name__}.{call}({name})": str(parameter.annotation)
        for owner in owners
        for call, parameters in calls_of(owner)
        for name, parameter in parameters.items()
        if DURATION.fullmatch(name)
    }
    assert len(types) > 500
    assert [where for where, text in types.items() if not re.search("Timeout|Ttl|timedelta", text)] == []


def call_all(target, **given):
    given = {"keys": [given["key"]], "number": 1, "change": lambda old: old, "work": lambda _: None} | given
    for name, parameters in calls_of(type(target)):
        if name in ("__init__", "drop", "drop_index"):
            continue
        named = {each: LONG for each in parameters if DURATION.fullmatch(each)}
        needed = [each for each in list(parameters.values())[1:] if each.default is each.empty]
        values = [given[p.name] for p in needed if p.kind <= p.POSITIONAL_OR_KEYWORD and p.name not in named]
        if name == "delete_range":
            named["prefix"] = given["key"]
        elif name in ("pop", "update"):
            target.put(*[given["record"]] if "record" in given else [given["key"], given["value"]])
        elif name.startswith("insert"):
            target.delete(given["key"])
        result = getattr(target, name)(*values, **named)
        if name == "watch":
            result.next(timedelta(milliseconds=30))
        elif name in ("transaction", "snapshot"):
            with result:
                result.get(given["key"])
        elif isinstance(result, Iterator):
            list(result)


@pytest.mark.thorough
@pytest.mark.parametrize("place", ["memory", pytest.param("servers", marks=pytest.mark.process)])
def test_every_call_works_with_one(place, request):
    url = request.getfixturevalue("shared_cluster").url if place == "servers" else None
    with (
        flaredb.open(url, timeout=LONG) if url else MemoryDatabase() as db,
        flaredb.connect(url, timeout=LONG) if url else MemoryClient() as raw,
    ):
        key, view = b"durations/k", db.view(b"durations/", codecs.binary())
        given = dict.fromkeys(("value", "old", "new", "default"), b"1") | {"key": key, "pairs": {key: b"1"}}
        for target in (db, raw, view):
            call_all(target, **given)
        with db.transaction(timeout=LONG) as txn:
            for target in (txn, txn.unchecked, view.within(txn)):
                call_all(target, **given)
        table = view.table("items", Item, key="id", indexes={"name": flaredb.Unique("name")})
        table.put(Item(1, "a"))
        call_all(table, key=1, version=1, record=Item(1, "a"), records=[Item(2, "b")], source=[Item(3, "c")])
        assert table.index("name").get("a", timeout=LONG) == Item(1, "a")
        table.drop(timeout=LONG)
        view.delete_range(everything=True)
        raw.delete(key)


def test_its_length_counts():
    assert flaredb.ClientOptions(timeout_ms=timedelta(seconds=2)).timeout_ms == 2_000
    with MemoryDatabase() as db, db.transaction(pessimistic=True) as holder:
        holder.lock(b"k")
        with pytest.raises(flaredb.LockTimeoutError):
            db.put(b"k", b"v", timeout=timedelta(milliseconds=20))
        with pytest.raises(ValueError, match="above 0"):
            db.get(b"k", timeout=timedelta())


def test_the_default_timeout_of_djangos_cache():
    from flaredb.integrations.django import FlareDBCache

    with MemoryDatabase() as db:
        cache = FlareDBCache(db, {"TIMEOUT": timedelta(days=1)})
        cache.set("a", 1)
        cache.set("b", 1, timedelta(days=2))
        assert [round(db.ttl(key) / 86_400) for key in db] == [1, 2]
