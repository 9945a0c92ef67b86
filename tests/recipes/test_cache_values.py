"""A cached function returns what it would return without the cache, or the cache warns."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from http import HTTPStatus
from time import tzset
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest

from flaredb import ConversionWarning, codecs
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
    ("kind", "value", "read", "said"),
    [
        (datetime, IN_BERLIN, LOCAL, r"\+0200 in place of the time zone Europe/Berlin"),
        (datetime, LOCAL.replace(tzinfo=timezone(timedelta(hours=2), "CEST")), LOCAL, "CEST"),
        (time, IN_BERLIN.timetz(), time(10), "Europe/Berlin"),
        (Any, [LOCAL], [IN_UTC], r"of \[0\] \(the time zone UTC in place of the time zone \+0200"),
        (Slot, Slot(IN_UTC, more=LOCAL), Slot(IN_UTC, more=IN_UTC), "of more"),
        (Any, Slot(LOCAL), vars(Slot(LOCAL)) | {"at": IN_UTC}, "dict in place of Slot"),
        (Any, [0] * 200 + [HTTPStatus.OK], [0] * 200 + [200], "int in place of HTTPStatus"),
        (dict[str, int], defaultdict(int), {}, "dict in place of defaultdict"),
        (dict[str, int], Counter("a"), {"a": 1}, "dict in place of Counter"),
        (set[int], frozenset([1]), {1}, "set in place of frozenset"),
        (Visit, visit_with("a"), Visit(at=LOCAL.isoformat()), "_note"),
    ],
)
def test_any_other_change_is_named(db, kind, value, read, said):
    compute = cached(db, kind, value)
    with pytest.warns(ConversionWarning, match=said) as caught:
        first = compute()
    assert (repr(first), repr(compute()), [each.filename for each in caught]) == (repr(read), repr(read), [__file__])


def test_the_second_of_two_equal_local_times_is_named(db, monkeypatch):
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "Europe/Berlin")
            tzset()
            with pytest.warns(ConversionWarning, match="repeated hour"):
                cached(db, datetime, datetime(2030, 10, 27, 2, 30, fold=1))()
    finally:
        tzset()


def test_a_fixed_zone_of_another_class_is_its_offset(db):
    class Fixed(tzinfo):
        utcoffset, tzname, dst = (lambda *_, it=it: it for it in (timedelta(hours=2), None, None))

    assert repr(cached(db, datetime, LOCAL.replace(tzinfo=Fixed()))()) == repr(LOCAL)


def test_a_model_keeps_its_offset_without_a_warning(db):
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


async def test_the_asyncio_cache():
    async with AsyncMemoryDatabase() as db:

        @aio.Cache(db, b"cache/", ttl=3600, timeout=HANG_S)
        async def echo(at: datetime) -> datetime:
            return at

        assert [(await echo(at)).hour for at in (LOCAL, LOCAL, IN_UTC)] == [10, 10, 8]
