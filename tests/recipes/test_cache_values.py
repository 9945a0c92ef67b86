"""A cached function returns what it would return without the cache, or the cache refuses."""

import threading
from collections import Counter, defaultdict, namedtuple
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from functools import cached_property
from http import HTTPStatus
from time import tzset
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest

from flaredb import codecs
from flaredb.recipes import Cache, aio
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from tests.patience import HANG_S

LOCAL = datetime(2031, 7, 1, 10, tzinfo=timezone(timedelta(hours=2)))
IN_UTC, IN_BERLIN = LOCAL.astimezone(UTC), LOCAL.astimezone(ZoneInfo("Europe/Berlin"))


@dataclass
class Slot:
    at: datetime = field(compare=False)
    data: bytes = b"\xff"
    more: Any = None
    label: str = ""

    def __post_init__(self):
        self.label = f"{self.at:%H:%M}"

    @cached_property
    def day(self):
        return self.at.date()


def slot_with(note):
    slot = Slot(IN_UTC)
    slot._note = note
    return slot


class Visit(pydantic.BaseModel):
    at: datetime
    _note: Any = None


def visit_with(note):
    visit = Visit(at=LOCAL)
    visit._note = note
    return visit


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        yield db


def cached(db, kind, value):
    results = [value]  # a second computation would fail

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S, ignore="results")
    def compute() -> kind:
        return results.pop()

    return compute


def stored_result(db):
    ((key, value),) = [pair for pair in db.scan() if b"/result/" in pair[0]]
    return key, value.split(b" ", 2)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (datetime | None, LOCAL),
        (tuple[datetime, ...], (IN_UTC, LOCAL, LOCAL.replace(tzinfo=None))),
        (dict[datetime, set[datetime]], {LOCAL: {LOCAL}}),
        (list[datetime], [IN_UTC] * 200 + [LOCAL]),
        (Slot, Slot(LOCAL, more={"a": [1, b"b"]})),
        (Slot, Slot(LOCAL, more=IN_UTC)),
        (time, LOCAL.timetz()),
        (Any, {"at": IN_UTC, "a": [1.5, None]}),
    ],
)
def test_a_result_keeps_its_offsets_also_for_a_program_that_reads_it_with_the_codec(db, kind, value):
    compute = cached(db, kind, value)
    assert repr(compute()) == repr(compute()) == repr(value)
    assert repr(codecs.msgpack(kind).decode_value(stored_result(db)[1][2])) == repr(value)


def test_an_entry_with_a_timestamp_is_still_read(db):
    (compute := cached(db, datetime, LOCAL))()
    key, (version, read_at, _) = stored_result(db)
    db.put(key, b" ".join((version, read_at, msgspec.msgpack.encode(LOCAL))))
    assert repr(compute()) == repr(IN_UTC)


@pytest.mark.parametrize(
    ("kind", "value", "said"),
    [
        (Any, {"price": Decimal("4.50")}, r"\['price'\] \(str in place of Decimal.*annotation"),
        (datetime, IN_BERLIN, r"\+0200 in place of the time zone Europe/Berlin.*fixed offset"),
        (datetime, IN_BERLIN.replace(tzinfo=timezone(timedelta(hours=2), "CEST")), "CEST.*offset without a name"),
        (datetime, LOCAL.replace(tzinfo=timezone(timedelta(hours=2), "CEST")), "CEST"),
        (time, IN_BERLIN.timetz(), "Europe/Berlin"),
        (Any, [LOCAL], r"of \[0\] \(the time zone UTC in place of the time zone \+0200"),
        (Slot, Slot(IN_UTC, more=LOCAL), "of more"),
        (Any, Slot(LOCAL), "dict in place of Slot"),
        (Any, [0] * 200 + [HTTPStatus.OK], "int in place of HTTPStatus"),
        (Any, {1}, "list in place of set"),
        (Any, namedtuple("Point", "x y")(1, 2), "list in place of Point"),
        (dict[str, int], defaultdict(int), "dict in place of defaultdict"),
        (dict[str, int], Counter("a"), "dict in place of Counter"),
        (set[int], frozenset([1]), "set in place of frozenset"),
        (float, 2**53 + 1, "float in place of int"),
        (HTTPStatus, 200, "HTTPStatus in place of int"),
        (Visit, {"at": LOCAL}, "Visit in place of dict"),
        (Visit, pydantic.create_model("Long", __base__=Visit, more=(int, 1))(at=LOCAL), "Visit in place of Long"),
        (Any, pydantic.create_model("Login", key=(pydantic.SecretStr, ...))(key="a"), "would be lost"),
        (Visit, visit_with("a"), "_note"),
        (Slot, slot_with("a"), "_note"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_any_other_change_is_refused_and_named(db, kind, value, said):
    with pytest.raises(TypeError, match=f"compute cannot be cached.*{said}"):
        cached(db, kind, value)()
    assert not list(db.keys())


def test_harmless_changes_are_accepted(db):
    (slot := Slot(LOCAL)).day  # noqa: B018
    for kind, value, read in (Any, {"a": (1, 2)}, {"a": [1, 2]}), (tuple[float, ...], [1], (1.0,)), (Slot, slot, slot):
        (compute := cached(db, kind, value)).forget()
        assert repr(compute()) == repr(compute()) == repr(read)


def test_a_result_whose_class_links_its_parts_is_accepted(db):
    class Node(pydantic.BaseModel):
        _neighbours: list[Any]

        def model_post_init(self, _):
            self._neighbours = [self] * 3

    node = cached(db, Node, Node())()
    assert node._neighbours[0] is node


def test_the_second_of_two_equal_local_times_is_refused(db, monkeypatch):
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "Europe/Berlin")
            tzset()
            with pytest.raises(TypeError, match="repeated hour"):
                cached(db, datetime, datetime(2030, 10, 27, 2, 30, fold=1))()
    finally:
        tzset()


def test_a_fixed_zone_of_another_class_is_its_offset(db):
    class Fixed(tzinfo):
        utcoffset, tzname, dst = (lambda *_, it=it: it for it in (timedelta(hours=2), None, None))

    assert repr(cached(db, datetime, LOCAL.replace(tzinfo=Fixed()))()) == repr(LOCAL)


def test_a_model_keeps_its_offset(db):
    for at in (LOCAL, LOCAL.isoformat(), IN_UTC.isoformat()):
        compute = cached(db, list[Visit], [visit := Visit(at=at)])
        compute.forget()
        assert compute()[0].at.isoformat() == compute()[0].at.isoformat() == visit.at.isoformat()


@pytest.mark.parametrize(
    "wrap", [lambda at: at, lambda at: {"a": [at, IN_UTC]}, lambda at: {at}, lambda at: Visit(at=at)]
)
def test_one_moment_in_other_zones_is_another_argument(db, wrap):
    calls = []

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S, ignore="calls")
    def shown(value) -> str:
        calls.append(value)
        return repr(value)

    values = list(map(wrap, (IN_UTC, LOCAL, IN_BERLIN)))
    assert (list(map(shown, values * 2)), len(calls)) == (list(map(repr, values * 2)), 3)
    shown.forget(values[2])
    assert (shown(values[1]), len(calls)) == (repr(values[1]), 4)  # they share their markers


class Search(pydantic.BaseModel):
    limit: int = 10


def test_arguments_that_a_function_can_tell_apart_have_their_own_results(db):
    calls, locks, naive = [], [threading.Lock(), threading.Lock()], datetime(2031, 7, 1)

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S, ignore="calls")
    def number(value=None, **named) -> int:
        calls.append(value)
        return len(calls)

    def values():
        texts = ["7", Decimal(7), Decimal("7.0"), UUID(int=7), str(UUID(int=7)), naive, naive.isoformat()]
        plain = [1, 1.0, True, 200, HTTPStatus.OK, b"7", bytearray(b"7"), [1], (1,), {1}, frozenset([1])]
        dicts = [{"a": 1, "b": 2}, {"b": 2, "a": 1}, Counter(a=1, b=2), defaultdict(int), defaultdict(list), {}]
        sets = [{"1", Decimal(2)}, {Decimal(1), "2"}]
        notes = ["a", "b", 1 << 80, pydantic.SecretStr("a"), pydantic.SecretStr("b"), *locks]
        records = [*map(visit_with, notes), *map(slot_with, notes), Search(), Search(limit=10)]
        return [*texts, *plain, *dicts, *sets, *records]

    for _ in range(2):
        found = [*map(number, values()), *(number([each]) for each in values()[8:]), number(a=1, b=2), number(b=2, a=1)]
        assert found == list(range(1, len(found) + 1))


async def test_the_asyncio_cache():
    async with AsyncMemoryDatabase() as db:

        @aio.Cache(db, b"cache/", ttl=3600, timeout=HANG_S)
        async def echo(at: datetime) -> datetime:
            return at

        assert [(await echo(at)).hour for at in (LOCAL, LOCAL, IN_UTC)] == [10, 10, 8]
