"""Tuple keys: their bytes sort as they do, are those of FoundationDB, and make keys of views."""

import enum
import itertools
import math
import random
import struct
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import pytest

from flaredb import codecs
from flaredb.errors import CodecError
from flaredb.model.keys import parse_key, parse_key_list
from flaredb.model.notation import shown, shown_key
from flaredb.model.tuple_notation import _format
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase
from flaredb.tuples import pack, prefix_range, unpack

FLOATS = [0.0, -0.0, 1.0, -1.0, 5e-324, -5e-324, 1.7e308, math.inf, -math.inf, math.nan, -math.nan]
SPAN = datetime.max - datetime.min


def random_moment(rng):
    edge = timedelta(hours=rng.uniform(0, 30))
    naive = datetime.min + rng.choice([timedelta(), SPAN, edge, SPAN - edge, SPAN * rng.random()])
    zone = timezone(timedelta(seconds=rng.uniform(-86_399, 86_399)))
    return rng.choice([naive.date(), naive, naive.replace(tzinfo=UTC), naive.replace(tzinfo=zone)])


def random_integer(rng):
    size = rng.choice([0, 1, 2, 7, 8, 9, rng.randrange(255)])
    return rng.choice([1, -1]) * rng.choice([256**size + rng.randrange(-2, 2), rng.getrandbits(8 * size)])


def random_tuple(rng, moments, depth=0):
    makers = [
        lambda: rng.choice([None, True, False]),
        lambda: bytes(rng.choices(b"\x00\x01a\xfe\xff", k=rng.randrange(4))),
        lambda: "".join(rng.choices("\0\1a'\"), \\é\uffff\U0001f600", k=rng.randrange(4))),
        lambda: random_integer(rng),
        lambda: rng.choice([rng.choice(FLOATS), rng.uniform(-1, 1) * 10.0 ** rng.randrange(-300, 300)]),
        lambda: UUID(int=rng.choice([0, 2**128 - 1, rng.getrandbits(128)])),
        lambda: random_tuple(rng, moments, depth + 1) if depth < 3 else (),
        *[lambda: random_moment(rng)] * moments,
    ]
    return tuple(rng.choice(makers)() for _ in range(rng.randrange(4)))


def random_tuples(seed, moments=True):
    """Many of them share their first parts."""
    rng, keys = random.Random(seed), [()]
    while len(keys) < 2_000:
        keys.append(rng.choice(keys)[: rng.randrange(3)] + random_tuple(rng, moments))
    return keys


def order(part):
    """What sorts as the documentation says that a part does, by Python's own comparisons."""
    if isinstance(part, date):
        tag = b"date" if type(part) is date else b"utc" if part.tzinfo else b"naive"
        return 3, ((1, b"\xff" + tag), (4, part))
    rank = [type(None), bytes, str, tuple, int, float, bool, UUID].index(type(part))
    if isinstance(part, float):
        sign = math.copysign(1, part)
        return rank, (sign, 0, 0) if math.isnan(part) else (0, part, sign)
    return rank, tuple(map(order, part)) if isinstance(part, tuple) else part


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_bytes_sort_as_values_do_and_read_back(seed):
    keys = random_tuples(seed)
    assert [order(unpack(pack(key))) for key in keys] == [order(key) for key in keys]
    for one, other in itertools.pairwise(sorted(keys, key=order)):
        assert pack(one) < pack(other) if order(one) < order(other) else pack(one) == pack(other), (one, other)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_the_bytes_are_those_of_foundationdb(seed):
    theirs = pytest.importorskip("fdb.tuple")
    for key in random_tuples(seed, moments=False):
        assert pack(key) == theirs.pack(key), key
    for key in random_tuples(seed):
        assert theirs.pack(theirs.unpack(pack(key))) == pack(key), key


def test_the_stored_form_stays():
    assert pack(("F\xd4O\0bar", -5551212)) == b"\x02F\xc3\x94O\x00\xffbar\x00\x11\xabK\x93"
    assert pack(((b"foo\0bar", None, ()),)) == b"\x05\x01foo\x00\xffbar\x00\x00\xff\x05\x00\x00"
    assert pack((date(1969, 12, 31),)) == b"\x05\x01\xffdate\x00\x13\xfe\x00"
    assert pack((datetime(1970, 1, 1, 0, 0, 0, 7),)) == b"\x05\x01\xffnaive\x00\x15\x07\x00"
    assert pack((datetime.fromisoformat("1970-01-01T02:00:00.000007+02:00"),)) == b"\x05\x01\xffutc\x00\x15\x07\x00"
    assert unpack(b"\x1c" + b"\xff" * 8 + b"\x0c" + bytes(8)) == (2**64 - 1, 1 - 2**64)  # as Go and Java write them


@pytest.mark.thorough
def test_a_prefix_range_has_exactly_the_tuples_that_begin_with_its_parts():
    keys = [(pack(key), order(key)[1]) for key in random_tuples(0)]
    for prefix in random_tuples(0)[:100]:
        (start, end), parts = prefix_range(prefix), order(prefix)[1]
        assert all((start <= data < end) == (key[: len(parts)] == parts) for data, key in keys), prefix


def test_an_hour_that_a_zone_repeats_has_keys_of_its_own():
    class Autumn(tzinfo):
        def utcoffset(self, moment):
            return timedelta(hours=2 - moment.fold)

    first = datetime(2025, 10, 26, 2, 30, tzinfo=Autumn())
    read = unpack(pack((first, first.replace(fold=1))))
    assert [moment.isoformat() for moment in read] == ["2025-10-26T00:30:00+00:00", "2025-10-26T01:30:00+00:00"]


def test_subclasses_are_stored_as_their_base():
    class Pair(NamedTuple):
        state: object
        level: object

    state, level = enum.Enum("State", {"OPEN": "open"}, type=str), enum.IntFlag("Level", {"HIGH": 4})
    assert pack(Pair(state.OPEN, Pair(level.HIGH, bytearray(b"a")))) == pack(("open", (4, b"a")))
    assert len({pack((part,)) for part in (1, 1.0, True, "1", b"1")}) == 5


@pytest.mark.parametrize(
    ("key", "kind", "said"),
    [
        ("a", TypeError, r"a tuple of one part is \(part,\)"),
        (([1],), TypeError, "cannot be list"),
        ((Decimal(1),), TypeError, "cannot be Decimal"),
        ((enum.Enum("State", "OPEN").OPEN,), TypeError, "cannot be State: use its .value"),
        (("\ud800",), ValueError, "valid Unicode"),
        ((-(256**255),), ValueError, "at most 255 bytes"),
        (((b"\xffutc", 5),), ValueError, "reserved"),
    ],
)
def test_what_has_no_encoding_is_refused(key, kind, said):
    with pytest.raises(kind, match=said):
        pack(key)


def test_other_bytes_are_refused_or_are_a_tuple_that_names_them():
    rng = random.Random(0)
    for data in (b"\x05" * 5_000, b"\x02\xff\x00", b"\x15\x00", b"\x05\x01\xffutc\x00\x1c" + b"\x7f" * 8 + b"\x00"):
        with pytest.raises(ValueError, match="the key is not a tuple"):
            unpack(data)
    for key in random_tuples(0):
        data = bytearray(pack(key) + b"\x14")
        data[rng.randrange(len(data))] = rng.randrange(256)
        del data[rng.randrange(2 * len(data)) :]
        try:
            read = unpack(data)
        except ValueError:
            continue
        assert pack(read) == data


# ---------------------------------------------------------------- views

INSIDE = [("a",), ("a", None), ("a", 9), ("a", 10), ("a", UUID(int=2**128 - 1))]
AROUND = [(b"a",), ("",), ("a\0",), ("a\0b", 1), ("ab",)]


@pytest.fixture(params=[MemoryClient, MemoryDatabase])
def db(request):
    with request.param() as db:
        yield db


def test_the_prefix_of_a_view_matches_whole_parts(db):
    view = db.view("v/", codecs.tuple_keys(codecs.json(int)))
    with view.watch(prefix=("a",)) as watch:
        view.put_many(dict.fromkeys(AROUND + INSIDE, 1))
        assert {watch.next(timeout=60).key for _ in INSIDE} == set(INSIDE)
        view["a", 9] = 2
        assert watch.next(timeout=60).value == view.get(("a", 9)) == 2
    assert db.get(b"v/" + pack(("a", 9))) == b"2"
    assert list(view.keys(("a",))) == [key for key, _ in view.page(("a",)).records] == INSIDE
    assert list(view.scan(prefix=("a",), start_at=("a", 9), reverse=True, keys_only=True)) == INSIDE[2::-1]
    assert list(view.scan(prefix=("a",), start_after=("a",), keys_only=True)) == INSIDE[1:]
    assert (view.count(prefix=("a",)), view.count(("a", 9), ("a", 11)), view.count(prefix=())) == (5, 2, 10)
    with pytest.raises(ValueError, match="prefix is empty"):
        view.delete_range(prefix=())
    for start in ((), ("",), ("", 1), (None,)):
        with pytest.raises(ValueError, match="start is empty"):
            view.delete_range(start=start, end=("b",))
    view.delete_range(prefix=("a",))
    assert list(view) == AROUND


def test_a_view_below_a_tuple_leaves_longer_parts_alone(db):
    outer = db.view(b"", codecs.tuple_keys())
    outer.put_many(dict.fromkeys(AROUND + INSIDE, b""))
    inner = outer.view(pack(("a",)))
    assert list(inner) == [key[1:] for key in INSIDE]
    inner.delete_range(everything=True)
    assert list(outer) == AROUND


@pytest.mark.parametrize("foreign", [b"text", b"\xff", b"\x02open"])
def test_a_key_that_is_no_tuple_is_named(db, foreign):
    view = db.view("v/", codecs.tuple_keys())
    db.put(b"v/" + foreign, b"")
    for read in (lambda: list(view), view.page):
        with pytest.raises(CodecError, match="the key is not a tuple") as raised:
            read()
        assert raised.value.key == b"v/" + foreign
    view.delete_range(everything=True)
    assert db.count() == 0


async def test_transactions_and_snapshots_take_tuples():
    async with AsyncMemoryDatabase() as db:
        view, day = db.view("v/", codecs.tuple_keys("utf-8")), date(2025, 1, 31)
        await view.put(("a\0", day), "stays")
        async with view.snapshot() as before, view.transaction() as txn:
            await txn.insert(("a", day), "new")
            await txn.lock(("a", 1), ("a", 2))
            assert [row async for row in txn.scan(prefix=("a",))] == [(("a", day), "new")]
            assert await before.count(prefix=("a",)) == 0
        assert await view.get_dict([("a", day), ("b",)]) == {("a", day): "new"}


# ---------------------------------------------------------------- the notation of the command line


@pytest.mark.thorough
def test_what_is_shown_reads_back_as_the_same_bytes():
    for key in random_tuples(0):
        data = b"it's/" + pack(key)
        assert parse_key(shown_key(data)) == data
        assert shown_key(data).isprintable()
        assert parse_key_list(f"a,{shown_key(data)} , b") == (b"a", data, b"b")
        if pack((-math.nan,)) not in data:
            assert parse_key(f"b''+{_format(key)}") == pack(key)


@pytest.mark.parametrize("prefix", [b"", b"issues/", b"users", b"v10/0/", "é:".encode()])
def test_usual_keys_are_shown_as_tuples(prefix):
    for text in (
        "('web', 10)",
        "(0,)",
        "(1735689600000000, -1.5, b'\\xff')",
        "('web', None, '', (True, ()))",
        "(UUID('f81d4fae-7dec-11d0-a765-00a0c91e6bf6'), 1)",
        "(date('2025-01-31'), datetime('2025-01-31T12:00:00+00:00'))",
    ):
        assert shown_key(parse_key(f"{prefix!r}+{text}")) == f"{prefix!r}+{text}"


@pytest.mark.thorough
def test_other_keys_are_shown_as_before():
    texts = [
        b"('web', 10)",
        b"it's",
        b"a/!12345678",
        b"a\r\nfoobar",
        b"\x1b[31mred",
        b"b'a'+(1,)",
        b"a\0",
        b"a\0b",
        b"",
    ]
    counters = [b"n/" + struct.pack(form, number) for form in (">I", "<I", ">Q", "<Q") for number in range(6_000)]
    assert [key for key in texts + counters if shown_key(key) != shown(key)] == []
    assert parse_key("('web', 10)") == b"('web', 10)"


@pytest.mark.parametrize(
    "text",
    ["('a')", "(a,)", "(1,", "(1j,)", "(print('a'),)", "(date('x'),)", "(1,)+(2,)", f"({'-' * 9_999}1,)"],
    ids=len,
)
def test_a_wrong_tuple_is_no_key(text):
    with pytest.raises(ValueError, match="is not a key: "):
        parse_key(f"b'a'+{text}")
