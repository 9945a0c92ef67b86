"""A view writes nothing that it could not read, and a call of it that fails changes nothing."""

import itertools
import math
import secrets
import time
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Annotated

import msgspec
import pytest

import flaredb
from flaredb import ClientOptions, codecs
from flaredb.errors import CodecError, ConflictError, DeadlockError, KeyTooLargeError, LockTimeoutError
from flaredb.testing import MemoryClient, MemoryDatabase
from tests.patience import HANG_S


@dataclass
class Reading:
    name: str
    limit: float | None = None


OLD = b'{"title":"of an earlier schema"}'
GOOD = Reading("good")


@pytest.fixture(params=["raw", "database", "optimistic", "pessimistic"])
def place(request):
    """Something that holds bytes, and a function that makes a view of it."""
    with ExitStack() as stack:
        db = stack.enter_context(MemoryClient() if request.param == "raw" else MemoryDatabase())
        if request.param in ("raw", "database"):
            yield db, lambda codec: db.view("", codec)
        else:
            txn = stack.enter_context(db.transaction(pessimistic=request.param == "pessimistic"))
            yield txn, lambda codec: db.view("", codec).within(txn)


WRITES = [
    lambda view, key, value: view.put(key, value),
    lambda view, key, value: view.__setitem__(key, value),
    lambda view, key, value: view.put_many([(key, value)]),
    lambda view, key, value: view.put_if_absent(key, value),
    lambda view, key, value: view.get_and_set(key, value),
    lambda view, key, value: view.compare_and_swap(key, None, value),
    lambda view, key, value: view.update(key, lambda _old: value),
]


@pytest.mark.parametrize(
    ("codec", "key", "value"),
    [
        (codecs.json(Reading), "k", Reading("a", math.inf)),
        (codecs.json(Reading), "k", Reading(None)),
        ("json", "k", {"deep": [(None, {math.nan})]}),
        (codecs.msgpack(Reading), "k", {"title": "a"}),
        (codecs.Codec(str.encode, bytes.decode, str.encode, int), "k", "no number"),
        (codecs.Codec(str.encode, int, bytes, bytes), "no number", b""),
    ],
)
def test_what_could_not_be_read_back_is_refused(place, codec, key, value):
    raw, view_of = place
    for write in WRITES:
        with pytest.raises(ValueError, match=r"could not be read back|infinity or NaN"):
            write(view_of(codec), key, value)
    assert not list(raw.scan())


def test_what_json_holds_is_written():
    view = MemoryClient().view("", "json")
    view.put("k", [None, "null", (1.5,), 10**30])
    assert view.get("k") == [None, "null", [1.5], 10**30]


def test_counters_and_appends_stay_within_what_the_codec_reads(place):
    raw, view_of = place

    def short(data):
        return msgspec.convert(data.decode(), Annotated[str, msgspec.Meta(max_length=3)])

    percent = view_of(codecs.json(Annotated[int, msgspec.Meta(ge=-100, le=100)]))
    texts = view_of(codecs.Codec(str.encode, bytes.decode, str.encode, short))
    for change in (lambda: percent.increment("n", 60), lambda: texts.append("t", "ab")):
        change()
        with pytest.raises(CodecError, match="could not be read back"):
            change()
    assert dict(raw.scan()) == {b"n": b"60", b"t": b"ab"}


@pytest.mark.parametrize(
    "call",
    [
        lambda view: view.get_and_delete("k"),
        lambda view: view.get_and_set("k", GOOD),
        lambda view: view.compare_and_swap("k", GOOD, None),
        lambda view: view.compare_and_swap("k", msgspec.json.decode(OLD), GOOD),
        lambda view: view.update("k", lambda _old: GOOD),
    ],
)
def test_a_value_that_does_not_decode_stays(place, call):
    raw, view_of = place
    raw.put(b"k", OLD)
    with pytest.raises(CodecError) as caught:
        call(view_of(codecs.json(Reading)))
    assert (raw.get(b"k"), caught.value.data, caught.value.undetermined) == (OLD, OLD, False)


def test_values_are_exchanged(place):
    raw, view_of = place
    view = view_of(codecs.json(Reading))
    assert [view.get_and_delete("k"), view.get_and_set("k", GOOD, ttl=100)] == [None, None]
    assert 90 < view.ttl("k") <= 101
    assert [view.get_and_set("k", Reading("b")), view.ttl("k")] == [GOOD, math.inf]
    assert [view.get_and_delete("k"), raw.get(b"k")] == [Reading("b"), None]


class Contended(MemoryClient):
    """Another client writes the next of ``values`` just before each of its writes."""

    def __init__(self, *values):
        super().__init__()
        self.values = list(values)

    def compare_and_swap(self, key, *arguments, **named):
        self.put(key, self.values.pop(0))
        return super().compare_and_swap(key, *arguments, **named)

    def get_and_set(self, key, value, **_):
        self.put(key, self.values.pop(0))
        return super().get_and_set(key, value)


def test_raw_data_that_others_write_meanwhile():
    assert Contended(b"1", b"2", b"3", b"4").view("", "json").get_and_set("k", 0) == 4
    for values, left, is_applied in [((b"1", b"?"), b"?", False), ((b"1", b"2", b"3", b"?"), b"0", True)]:
        db = Contended(*values)
        with pytest.raises(CodecError) as caught:
            db.view("", "json").get_and_set("k", 0)
        assert (db.get(b"k"), caught.value.data, caught.value.undetermined) == (left, b"?", is_applied)


def test_values_that_are_too_large_for_one_swap_are_exchanged():
    class Small(MemoryClient):
        def compare_and_swap(self, key, old, new, **_):
            return self.put(key, (old or b"") + new)

    view = Small(options=ClientOptions(write_size_bytes_max=100)).view("", "utf-8")
    view.put("k", "a" * 60)
    assert (view.get_and_set("k", "b" * 60), view.get("k")) == ("a" * 60, "b" * 60)


@pytest.mark.parametrize("call", ["put_many", "get_many", "get_dict", "delete_many"])
def test_no_generator_is_read_beyond_what_is_refused(place, call):
    raw, view_of = place
    raw.put(b"first", b"stays")
    keys = itertools.chain(["first", "x" * 100_000, "unread"])
    with pytest.raises(KeyTooLargeError):
        getattr(view_of("utf-8"), call)(((key, "") for key in keys) if call == "put_many" else keys)
    assert (list(keys), dict(raw.scan())) == (["unread"], {b"first": b"stays"})


def test_a_batch_with_one_unreadable_value_leaves_nothing(place):
    raw, view_of = place
    with pytest.raises(CodecError):
        view_of(codecs.json(int)).put_many({"a": 1, "b": "two"})
    assert not list(raw.scan())


@pytest.mark.parametrize("pessimistic", [None, False, True])
def test_a_counter_that_the_view_computes_keeps_its_expiry(shared_cluster, pessimistic):
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        view = db.view(f"expiry/{secrets.token_hex(4)}/", "msgpack")

        def row():
            with view.snapshot() as now:
                return next(now.scan_with_expiry())

        view.increment("n", ttl=3600)
        _, _, expires_at = row()
        for _ in range(10):
            if pessimistic is None:
                view.increment("n", ttl=60)
            else:
                view.run_transaction(lambda txn: txn.increment("n", ttl=60), pessimistic=pessimistic)
        assert row() == ("n", 11, expires_at)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [MemoryClient, MemoryDatabase])
def test_an_update_that_always_loses_ends_at_its_timeout(kind):
    with kind() as db:
        view, numbers = db.view("", "json"), itertools.count()
        give_up_s = time.monotonic() + HANG_S

        def change(_old):
            assert time.monotonic() < give_up_s
            view.put("k", next(numbers))
            return "mine"

        with pytest.raises(TimeoutError, match="conflicts with other writers"):
            view.update("k", change, timeout=0.2)
        assert view.get("k") != "mine"


@pytest.mark.thorough
@pytest.mark.parametrize("losses", [0, 3, 5])
@pytest.mark.parametrize("kind", [ConflictError, DeadlockError, LockTimeoutError, KeyError])
def test_an_exception_of_an_updates_function_reaches_the_caller(kind, losses):
    with MemoryDatabase() as db:
        view, numbers, error = db.view("", "json"), itertools.count(), kind("mine")

        def change(_old):
            number = next(numbers)
            assert number <= losses
            if number == losses:
                raise error
            view.put("k", number)
            return "lost"

        with pytest.raises(kind) as caught:
            view.update("k", change)
        assert (caught.value, error.args, error.__context__) == (error, ("mine",), None)
