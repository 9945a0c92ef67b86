"""Raw clients, databases, transactions and their views take the same arguments."""

import contextlib
import math

import pytest

from flaredb import codecs
from flaredb.errors import ClosedError, LockTimeoutError
from flaredb.recipes import Lock
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase

CALLS = {
    "get": lambda db, **named: db.get(b"n", **named),
    "get_many": lambda db, **named: db.get_many([b"n", b"m"], **named),
    "get_dict": lambda db, **named: db.get_dict([b"n", b"m"], **named),
    "count": lambda db, **named: db.count(prefix=b"n", **named),
    "scan": lambda db, **named: list(db.scan(prefix=b"n", **named)),
    "put": lambda db, **named: db.put(b"n", b"7", idempotent=True, **named),
    "put with ttl": lambda db, **named: db.put(b"n", b"7", ttl=600, idempotent=False, **named),
    "put_many": lambda db, **named: db.put_many({b"m": b"7"}, idempotent=True, **named),
    "delete": lambda db, **named: db.delete(b"n", idempotent=True, **named),
    "delete_many": lambda db, **named: db.delete_many([b"n"], idempotent=True, **named),
    "delete_range": lambda db, **named: db.delete_range(prefix=b"n", idempotent=True, **named),
    "put_if_absent": lambda db, **named: db.put_if_absent(b"m", b"7", **named),
    "compare_and_swap": lambda db, **named: bool(db.compare_and_swap(b"n", b"5", b"7", **named)),
    "increment": lambda db, **named: db.increment(b"n", 2, idempotent=True, **named),
    "minimum": lambda db, **named: db.minimum(b"n", 2, **named),
    "maximum": lambda db, **named: db.maximum(b"n", 7, **named),
    "append": lambda db, **named: db.append(b"n", b"7", **named),
    "get_and_set": lambda db, **named: db.get_and_set(b"n", b"7", **named),
    "get_and_delete": lambda db, **named: db.get_and_delete(b"n", **named),
}
KINDS = ["database", "transaction", "view of database", "view of transaction"]


@contextlib.contextmanager
def opened(kind, codec=None, value=b"5"):
    with MemoryClient() if "raw" in kind else MemoryDatabase() as db:
        calls = db.view(b"v/", codec) if "view" in kind else db
        calls.put(b"n", value, ttl=600)
        with calls.transaction() if "transaction" in kind else contextlib.nullcontext(calls) as used:
            yield used


@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
def test_calls_with_the_raw_arguments_have_the_raw_results(kind):
    for name, call in CALLS.items():
        for named in ({"cf": "default", "timeout": 60}, {"cf": None, "timeout": None}):
            with opened("raw") as raw, opened(kind) as db:
                assert call(db, **named) == call(raw, **named), name
                assert list(db.scan()) == list(raw.scan()), name


@pytest.mark.parametrize("kind", KINDS)
def test_wrong_arguments_are_refused_before_anything_is_written(kind):
    with opened(kind) as db:
        for call in CALLS.values():
            with pytest.raises(ValueError, match="without column families: leave cf 'lock' out"):
                call(db, cf="lock")
            with pytest.raises(ValueError, match="timeout must be above 0"):
                call(db, timeout=-1)
        assert list(db.scan()) == [(b"n", b"5")]


@pytest.mark.parametrize("kind", ["view of raw", "view of database", "view of transaction"])
def test_a_counter_that_the_client_computes_keeps_its_expiry_in_the_named_family(kind):
    packed = codecs.Codec(bytes, bytes, lambda number: bytes([number]), ord)
    with opened(kind, packed, 5) as view:
        assert view.increment(b"n", cf="default", idempotent=True, timeout=60) == 6
        assert view.ttl(b"n") <= 600
        assert view.get_and_set(b"n", 9, cf="default", timeout=60) == 6
        assert view.update(b"n", lambda number: number + 1, timeout=60) == 10


def test_a_timeout_of_a_call_replaces_that_of_its_transaction_for_this_call():
    with MemoryDatabase() as db, db.transaction(pessimistic=True) as holder:
        holder.lock(b"k")
        with db.transaction(pessimistic=True, timeout=3_600) as txn:
            with pytest.raises(LockTimeoutError):
                txn.put(b"k", b"v", timeout=0.02)
            assert txn._operations._deadline_ms() - txn._operations.core.now_ms() > 3_000_000


@pytest.mark.parametrize("kind", ["raw", *KINDS])
def test_a_ttl_of_none_means_never_in_expire_as_in_put(kind):
    with opened(kind) as db:
        assert db.expire(b"n", None)
        assert db.ttl(b"n") == math.inf


def test_a_lock_cannot_be_required_once_the_commit_has_begun(monkeypatch):
    with MemoryDatabase() as db:
        lock, txn = Lock(db, b"lock"), db.transaction()
        commit = txn._operations.commit

        def commit_after_another_thread():
            with pytest.raises(ClosedError, match="is being committed"):
                lock.require(txn)
            return commit()

        monkeypatch.setattr(txn._operations, "commit", commit_after_another_thread)
        with lock, txn:
            txn.put(b"k", b"v")
        assert db.get(b"k") == b"v"


async def test_the_asyncio_database_takes_the_arguments_too():
    async with AsyncMemoryDatabase() as db:
        await db.put(b"n", b"5", cf="default", idempotent=True)
        async with db.transaction() as txn:
            assert await txn.increment(b"n", idempotent=True, timeout=60) == 6
        with pytest.raises(ValueError, match="without column families"):
            await db.get(b"n", cf="write")


@pytest.mark.parametrize("make", [MemoryClient, MemoryDatabase])
def test_every_call_of_a_view_takes_options_that_are_none(make):
    with make() as db:
        view, none = db.view(b"v/"), {"cf": None, "idempotent": None}
        assert view.put_if_absent(b"n", b"1", **none)
        assert view.get_and_set(b"n", b"2", **none) == b"1"
        assert view.compare_and_swap(b"n", b"2", b"3", **none)
        assert (view.minimum(b"n", 2, **none), view.maximum(b"n", 4, **none)) == (2, 4)
        assert view.append(b"n", b"0", **none) == 2
        assert view.get_many([b"n"], **none) == [view.get(b"n", **none)] == [b"40"]
        assert dict(view.scan(**none)) == view.get_dict([b"n"], **none)
        assert view.count(**none) == 1
        assert view.get_and_delete(b"n", **none) == b"40"
