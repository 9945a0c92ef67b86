"""Reads that are exempt from a transaction's check."""

import pytest

from flaredb.errors import ClosedError
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase, MemoryStore
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.test_database import conflicts

both_kinds = pytest.mark.parametrize("pessimistic", [False, True])
READS = {
    "get": lambda on: on.get(b"k", timeout=60),
    "get_many": lambda on: on.get_many([b"k", b"k2"]),
    "get_dict": lambda on: on.get_dict([b"k", b"k2"]),
    "ttl": lambda on: on.ttl(b"k2"),
    "scan": lambda on: list(on.scan(prefix=b"k")),
    "count": lambda on: on.count(prefix=b"k"),
    "page": lambda on: on.page(b"k").records,
    "items": lambda on: list(on.items(b"k")),
    "in": lambda on: b"k2" in on,
}


@pytest.fixture
def db():
    with MemoryDatabase(MemoryStore(Clock())) as db:
        db.put(b"k", b"1")
        yield db


@both_kinds
@pytest.mark.parametrize("is_view", [False, True])
@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_it_sees_the_transactions_moment_and_causes_no_conflict(db, pessimistic, is_view, read):
    expected = read(db)
    with (db.view(b"") if is_view else db).transaction(pessimistic=pessimistic) as txn:
        assert read(txn.unchecked) == expected
        db.put_many({b"k": b"2", b"k2": b"2"})
        assert read(txn.unchecked) == expected
        txn.put(b"other", b"")
    assert b"other" in db


@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_the_same_read_without_the_exemption_is_still_checked(db, read):
    txn = db.transaction()
    assert read(txn.unchecked) == read(txn) == read(txn.unchecked)
    db.put_many({b"k": b"2", b"k2": b"2"})
    txn.put(b"other", b"")
    assert conflicts(txn)


@both_kinds
def test_it_sees_writes_and_adds_and_leaves_an_add_free_of_conflicts(db, pessimistic):
    with db.transaction(pessimistic=pessimistic) as txn:
        txn.put(b"j", b"own")
        txn.add(b"k", 2)
        assert (txn.unchecked[b"k"], dict(txn.unchecked.items())) == (b"3", {b"j": b"own", b"k": b"3"})
        db.add(b"k", 10)
    assert db[b"k"] == b"13"


def test_an_optimistic_write_of_the_key_still_conflicts(db):
    txn = db.transaction()
    txn.put(b"k", txn.unchecked[b"k"] + b"0")
    db.put(b"k", b"2")
    assert conflicts(txn)


def test_a_pessimistic_lock_of_the_key_gets_its_newest_value(db):
    with db.transaction(pessimistic=True) as txn:
        assert (txn.unchecked[b"k"], list(txn.unchecked.keys())) == (b"1", [b"k"])
        db.put(b"k", b"2")
        assert txn.increment(b"k") == 3


def test_it_ends_with_its_transaction_and_has_no_writes(db):
    with db.transaction() as txn:
        reads = txn.unchecked
    with pytest.raises(ClosedError):
        reads.get(b"k")
    assert not hasattr(reads, "put")


async def test_asyncio():
    async with AsyncMemoryDatabase() as db:
        async with db.transaction() as txn:
            assert [row async for row in txn.unchecked.scan()] == []
            await db.put(b"k", b"1")
            assert await txn.unchecked.get(b"k") is None
            await txn.put(b"other", b"")
        assert await db.count() == 2
