"""Clients of objects: what goes in comes out, whatever the codec."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from typing import Any

import pytest

import flaredb
from flaredb import codecs
from flaredb._sync.raw.typed import TypedClient
from flaredb.client.raw.aio_typed import AsyncTypedClient
from flaredb.errors import CodecError
from flaredb.testing import AsyncMemoryClient, MemoryClient


@dataclass
class Order:
    item: str
    count: int = 1
    notes: dict[str, str] = field(default_factory=dict)


CODECS = [
    (codecs.codec_of("utf-8"), "é"),
    (codecs.codec_of("json"), {"b": [1, None, "é"], "a": 1.5}),
    (codecs.codec_of("msgpack"), {"b": b"\xff"}),
    (codecs.json(Order), Order("tea", 2, {"z": "1", "a": "2"})),
    (codecs.msgpack(Order), Order("tea")),
]


@pytest.mark.parametrize(("codec", "value"), CODECS)
def test_every_call_takes_and_gives_objects(codec: Any, value: Any) -> None:
    with TypedClient(MemoryClient(), codec) as db:
        db.put("k/é", value, ttl=100)
        assert (db.get("k/é"), db.get("no"), db.ttl("no")) == (value, None, None)
        assert db.expire("k/é", 50)
        assert 40 < (db.ttl("k/é") or 0) <= 50
        assert [db.put_if_absent("k/é", value), db.get_and_set("k/é", value), db.ttl("k/é")] == [False, value, math.inf]
        db.put_many({"k/a": value, "z": value})
        assert db.get_dict(["z", "no"]) == {"z": value}
        assert list(db.scan(prefix="k/")) == [("k/a", value), ("k/é", value)]
        assert list(db.scan(start="k/b", reverse=True, limit=1)) == [("z", value)]
        assert (db.get_and_delete("z"), db.get("z")) == (value, None)
        db.delete_many(["k/a"])
        db.delete("k/é")
        assert list(db.scan()) == []


def test_an_update_that_forgets_to_return_the_value_does_not_remove_it() -> None:
    def add_one(order: Order | None) -> None:
        assert order is not None
        order.count += 1

    with TypedClient(MemoryClient(), codecs.json(Order)) as db:
        db.raw.put(b"o", b'{ "count": 7, "item": "tea" }')
        with pytest.raises(TypeError, match="return the value"):
            db.update("o", add_one)
        assert db.get("o") == Order("tea", 7)


def test_an_update_may_remove_a_list_that_it_has_emptied() -> None:
    with TypedClient(MemoryClient(), codecs.json(list)) as db:
        db.put("jobs", ["one"])
        assert db.update("jobs", lambda jobs: jobs.clear() or jobs or None) is None
        assert db.get("jobs") is None


def test_updates_see_what_others_wrote() -> None:
    with TypedClient(MemoryClient(), codecs.json(Order)) as db:
        calls: list[Order | None] = []

        def add(order: Order | None) -> Order | None:
            calls.append(order)
            if len(calls) == 1:
                db.raw.put(b"o", b'{ "count": 7, "item": "tea" }')
            return Order("tea", (order.count if order else 0) + 1)

        assert db.update("o", add) == Order("tea", 8)
        assert calls == [None, Order("tea", 7)]
        assert db.update("o", lambda _order: None) is None
        assert db.get("o") is None


def test_what_does_not_decode_is_told_with_its_key() -> None:
    with TypedClient(MemoryClient(), codecs.json(Order)) as db:
        db.raw.put(b"o", b'{"item": 3}')
        with pytest.raises(CodecError, match=r"key o does not decode: Expected `str`") as caught:
            db.get("o")
        assert caught.value.key == b"o"
        with pytest.raises(TypeError, match="this codec takes str"):
            db.get(b"o")  # type: ignore[arg-type]


def test_asyncio() -> None:
    async def run() -> None:
        async with AsyncTypedClient(AsyncMemoryClient(), codecs.json(Order)) as db:
            await db.put("o", Order("tea"))
            assert [row async for row in db.scan()] == [("o", Order("tea"))]

    asyncio.run(run())


def test_connect_names_codecs() -> None:
    with flaredb.connect("127.0.0.1:1", codec="json") as db:
        assert isinstance(db, flaredb.TypedClient)
    with pytest.raises(ValueError, match="there is no codec 'pickle'; use one of utf-8, json, msgpack"):
        flaredb.connect("127.0.0.1:1", codec="pickle")  # type: ignore[call-overload]
