"""A change of a view's value keeps what it does not name: the expiry, and the fields that the class does not know."""

import math
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import msgspec
import pydantic
import pytest

from flaredb import CodecError, codecs
from flaredb.model.commands import KeyTtl
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase, MemoryStore


@dataclass
class Line:
    item: str


@dataclass
class Order:
    state: str
    first: Line | None = None
    lines: list[Line] = field(default_factory=list)
    notes: dict[str, str] = field(default_factory=dict)


LINE = {"item": "tea", "tax": 0.07}
STORED = {"state": "new", "first": LINE, "lines": [LINE], "notes": {"a": "1", "b": "2"}, "credit": 500}


@contextmanager
def opened(kind):
    with MemoryClient() if kind == "raw" else MemoryDatabase() as db:
        if kind == "transaction":
            with db.transaction() as txn:
                yield lambda codec: db.view("v/", codec).within(txn)
        else:
            yield lambda codec: db.view("v/", codec)


@pytest.fixture(params=["database", "transaction", "raw"])
def view_of(request):
    with opened(request.param) as made:
        yield made


def test_the_expiry_stays_unless_the_call_names_one(view_of):
    view = view_of("json")
    view.put("k", 1, ttl=90_000)
    assert view.update("k", lambda old: old + 1) == view.get("k") == 2
    assert 80_000 < view.ttl("k") <= 90_001
    view.update("k", lambda old: old + 1, ttl=5_000)
    assert view.ttl("k") <= 5_001
    view.update("new", lambda _: 1)
    view.update("new", lambda _: 2)
    assert (view.get("new"), view.ttl("new")) == (2, math.inf)


@pytest.mark.parametrize("conflicts", [1, 3])
def test_an_update_that_meets_other_writers_keeps_the_last_expiry(conflicts):
    with MemoryDatabase() as db:
        view, others = db.view("v/", "json"), list(range(1, conflicts + 1))
        view.put("k", 0)

        def change(old):
            if others:
                view.put("k", others.pop(0), ttl=90_000)
            return old + 10

        assert view.update("k", change) == conflicts + 10
        assert 80_000 < view.ttl("k") <= 90_000


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize(("first", "later"), [(None, 90_000), (500_000, 90_000), (90_000, None)])
def test_an_expiry_that_changes_during_an_update_is_the_one_that_stays(first, later, isolation):
    with MemoryDatabase(isolation=isolation) as db:
        view = db.view("v/", "json")
        view.put("k", 0, ttl=first)
        assert view.update("k", lambda old: old + view.expire("k", later)) == view.get("k") == 1
        assert view.ttl("k") == pytest.approx(later or math.inf, rel=0.1)


def test_frequent_updates_of_raw_data_do_not_keep_a_value_alive(monkeypatch):
    store = MemoryStore(lambda: 1_000_000.0)
    outcome = store._outcome

    def in_whole_seconds(core, step):
        """As a server's response has it."""
        found = outcome(core, step)
        return KeyTtl(found.exists, math.ceil(found.left_ms / 1000) * 1000) if isinstance(found, KeyTtl) else found

    monkeypatch.setattr(store, "_outcome", in_whole_seconds)
    with MemoryClient(store) as raw:
        raw._core.now_ms = lambda: round(store.now() * 1000)
        view = raw.view("v/", "json")
        view.put("k", 0, ttl=10)
        for _ in range(20):
            store.advance(0.25)
            view.update("k", lambda old: old + 1)
        assert view.get("k") == 20
        assert 5 <= view.ttl("k") <= 6


@pytest.mark.parametrize("codec", [codecs.json, codecs.msgpack])
def test_unknown_fields_stay_at_any_depth(view_of, codec):
    plain, orders = view_of(codec()), view_of(codec(Order))
    plain.put("k", STORED)

    def change(order):
        order.state, order.first.item = "paid", "rum"
        order.lines.append(Line("jam"))
        del order.notes["a"]
        return order

    assert orders.update("k", change) == orders.get("k")
    changes = {"state": "paid", "first": LINE | {"item": "rum"}, "lines": [LINE, {"item": "jam"}], "notes": {"b": "2"}}
    assert plain.get("k") == STORED | changes


def test_a_change_that_could_lose_fields_of_items_is_refused(view_of):
    view_of("json").put("k", STORED)
    with pytest.raises(CodecError, match="items of lines have fields"):
        view_of(codecs.json(Order)).update("k", lambda order: replace(order, lines=[Line("jam")]))
    assert view_of("json").get("k") == STORED


def test_append_keeps_the_fields_of_earlier_items(view_of):
    view_of("json").put("k", [LINE])
    view_of(codecs.json(list[Line])).append("k", [Line("jam")])
    assert view_of("json").get("k") == [LINE, {"item": "jam"}]


def test_a_field_that_the_function_removes_is_gone(view_of):
    view_of(codecs.binary()).put(b"k", b'{"b": 1, "a": 2}')
    view_of("json").update("k", lambda old: {"b": old["b"]})
    assert view_of("json").get("k") == {"b": 1}


def test_a_struct_that_is_stored_as_an_array_keeps_its_later_fields(view_of):
    class Short(msgspec.Struct, array_like=True):
        item: str

    view_of("msgpack").put("k", ["tea", 500])
    view_of(codecs.msgpack(Short)).update("k", lambda _: Short("rum"))
    assert view_of("msgpack").get("k") == ["rum", 500]


def test_unknown_numbers_keep_their_digits(view_of):
    stored = view_of(codecs.binary())
    stored.put(b"k", b'{"item":"tea","price":0.1000000000000000000010}')
    view_of(codecs.json(Line)).update("k", lambda _: Line("rum"))
    assert stored.get(b"k") == b'{"item":"rum","price":0.1000000000000000000010}'


def test_an_earlier_name_does_not_undo_the_change(view_of):
    class Renamed(pydantic.BaseModel):
        name: str

        @pydantic.model_validator(mode="before")
        @classmethod
        def rename(cls, data):
            return {"name": data["title"]} if "title" in data else data

    view_of("json").put("k", {"title": "old", "credit": 500})
    view_of(codecs.json(Renamed)).update("k", lambda _: Renamed(name="new"))
    assert view_of("json").get("k") == {"name": "new", "credit": 500}


async def test_asyncio_keeps_both():
    async with AsyncMemoryDatabase() as db:
        plain = db.view("v/", "json")
        await plain.put("k", LINE, ttl=90_000)
        await db.view("v/", codecs.json(Line)).update("k", lambda _: Line("rum"))
        assert await plain.get("k") == LINE | {"item": "rum"}
        assert await plain.ttl("k") <= 90_000


class Point(msgspec.Struct, array_like=True):
    x: int


@dataclass
class Route:
    start: Point
    stops: list[Point]


def test_nested_structs_that_are_stored_as_arrays_keep_their_later_fields(view_of):
    plain, routes = view_of("json"), view_of(codecs.json(Route))
    plain.put("k", {"start": [1, 500], "stops": [[2, 600]]})
    routes.update("k", lambda old: Route(Point(3), [*old.stops, Point(4)]))
    with pytest.raises(CodecError, match="items of stops have fields"):
        routes.update("k", lambda old: replace(old, stops=old.stops[::-1]))
    assert plain.get("k") == {"start": [3, 500], "stops": [[2, 600], [4]]}


def test_the_repeated_items_of_a_set_are_no_later_fields(view_of):
    view_of("json").put("k", [1, 2, 2])
    view_of(codecs.json(set[int])).update("k", lambda _: {1, 3})
    assert sorted(view_of("json").get("k")) == [1, 3]


def test_unknown_fields_move_with_their_object(view_of):
    plain, lines = view_of("json"), view_of(codecs.json(dict[str, Line]))
    plain.put("k", {"a": LINE, "b": {"item": "jam", "tax": 0.19}})
    lines.update("k", lambda old: {"b": Line("tea"), "c": old["a"]})
    assert plain.get("k") == {"b": {"item": "tea", "tax": 0.19}, "c": LINE}
