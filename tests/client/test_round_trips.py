"""Every way of storing a value gives back an equal one, or refuses it and writes nothing."""

import asyncio
from dataclasses import dataclass, fields, is_dataclass, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from itertools import product
from typing import Any
from unittest.mock import patch
from uuid import UUID

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from flaredb import codecs
from flaredb.integrations.asgi import SessionMiddleware
from flaredb.recipes import Cache, Queue
from flaredb.testing import MemoryDatabase
from flaredb.values import checks
from tests.patience import HANG_S

pydantic = pytest.importorskip("pydantic")


class Color(Enum):
    RED = "red"


@dataclass(eq=False)
class Box:
    item: Any

    def __eq__(self, other):
        return isinstance(other, Box)

    __hash__ = None


ZONES = st.sampled_from([None, UTC, timezone(timedelta(hours=-3.5))])
SCALARS = {
    int: st.integers(-(2**63), 2**63 - 1),
    float: st.floats(allow_nan=False, allow_infinity=False),
    bool: st.booleans(),
    str: st.text(max_size=4),
    Decimal: st.decimals(allow_nan=False, allow_infinity=False, places=2),
    UUID: st.uuids(),
    date: st.dates(),
    datetime: st.datetimes(datetime(1800, 1, 1), datetime(2200, 1, 1), timezones=ZONES),
    Color: st.just(Color.RED),
}
ODD = [
    *(None, b"abcd", b"\xff", "abcd", "red", "12", 2**53 + 1, 10**30, float("inf"), float("nan"), timedelta(1)),
    *({1: 0, "1": 1}, {None: 0}, {b"a": 0}, datetime(1900, 1, 1, tzinfo=timezone(timedelta(0, 3208)))),
    *(Decimal("0.1"), datetime(2026, 1, 1), datetime(2026, 1, 1, tzinfo=UTC), {1}),
]
SCALAR = st.one_of(st.sampled_from(ODD), st.one_of(*SCALARS.values()))
SHAPES = [
    (lambda kind: kind, lambda values: values),
    (lambda kind: kind | None, lambda values: st.none() | values),
    (lambda kind: list[kind], lambda values: st.lists(values, max_size=2) | st.tuples(values)),
    (lambda kind: dict[str, kind], lambda values: st.dictionaries(st.text(max_size=1), values, max_size=2)),
]


@st.composite
def cases(draw):
    """A type, a value, and whether the value was drawn for that type."""
    kind, is_own = draw(st.sampled_from([*SCALARS, bytes, dict, set[float], Box, Any, Any])), draw(st.booleans())
    is_own &= kind in SCALARS
    values = SCALARS[kind] if is_own else SCALAR.map(Box) if kind is Box else SCALAR | st.lists(SCALAR, max_size=2)
    for of_kind, of_values in draw(st.lists(st.sampled_from(SHAPES), max_size=2)):
        kind, values = of_kind(kind), of_values(values)
    return kind, draw(values), is_own


def meaning(value):
    """What is equal for values with the same meaning."""
    if isinstance(value, list | tuple):
        return list(map(meaning, value))
    if isinstance(value, dict):
        return {key: meaning(item) for key, item in value.items()}
    if is_dataclass(value):
        return type(value), [meaning(getattr(value, field.name)) for field in fields(value)]
    return (value, value.utcoffset()) if isinstance(value, datetime) else value if value == value else ("NaN",)


def in_table(make):
    def store(db, kind, value):
        holder, record = make(kind, value)
        table = db.table("things", holder, key="id")
        table.put(record)
        return lambda: table.get(1).value

    return store


def plain(kind, value, **namespace):
    holder = make_dataclass("Holder", [("id", int), ("value", kind)], namespace=namespace)
    return holder, holder(1, value)


def model(kind, value):
    holder = pydantic.create_model("Holder", id=(int, ...), value=(kind, ...))
    return holder, holder.model_construct(id=1, value=value)


def in_view(codec):
    def store(db, kind, value):
        view = db.view("view/", codec(kind))
        view["key"] = value
        return lambda: view["key"]

    return store


def in_queue(db, kind, value):
    queue = Queue(db, b"jobs/", codec=codecs.msgpack(kind))
    queue.put(value)
    return lambda: queue.claim(timeout=HANG_S).data


def in_cache(db, kind, value):
    results = [value]

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S, ignore="results")
    def compute() -> kind:
        return results.pop()

    compute()
    return compute


def in_session(db, _kind, value):
    sent, seen = [], []

    async def app(scope, _receive, send):
        seen.append(scope["session"].setdefault("value", value))
        await send({"type": "http.response.start"})

    async def send(message):
        sent.extend((b"cookie", text) for name, text in message["headers"] if name == b"set-cookie")

    def request():
        asyncio.run(SessionMiddleware(app, db)({"type": "http", "headers": sent[:1]}, None, send))
        return seen[-1]

    request()
    assert sent
    return request


WAYS = {
    "table": in_table(plain),
    "table with __post_init__": in_table(lambda *case: plain(*case, __post_init__=lambda _self: None)),
    "table of a model": in_table(model),
    "view of JSON": in_view(codecs.json),
    "view of MessagePack": in_view(codecs.msgpack),
    "queue": in_queue,
    "cache": in_cache,
    "session": in_session,
}


def with_odd_values(test):
    """Draws would seldom pair each of them with the type that changes it."""
    for kind, value in product([str, float, datetime, Any], ODD):
        test = example(case=(kind, value, False), large_bytes=0)(test)
    return test


@pytest.mark.thorough
@pytest.mark.parametrize("way", WAYS)
@settings(max_examples=150, derandomize=True)
@with_odd_values
@given(case=cases(), large_bytes=st.sampled_from([0, checks.LARGE_BYTES]))
def test_a_value_reads_back_equal_or_is_refused(way, case, large_bytes):
    kind, value, is_own = case
    with MemoryDatabase() as db, patch.object(checks, "LARGE_BYTES", large_bytes):
        try:
            read = WAYS[way](db, kind, value)
        except TypeError, ValueError, OverflowError:
            assert not is_own or way == "session"  # which has no declared types
            assert db.count() == 0
        else:
            assert meaning(read()) == meaning(value)
