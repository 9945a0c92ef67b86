"""A call that a transaction refuses leaves nothing in it."""

from itertools import count

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.errors import TransactionTooLargeError
from flaredb.testing import MemoryDatabase
from tests.client.core.txn.commit.test_contention import locks_in

LIMIT = 10_000

TOO_LARGE = {
    "put": lambda txn: txn.put(b"new", bytes(LIMIT // 2)),
    "insert": lambda txn: txn.insert(b"new", bytes(LIMIT // 2), ttl=5),
    "put_many": lambda txn: txn.put_many({b"before": b"2"} | {b"new/%d" % n: bytes(100) for n in range(99)}, ttl=5),
    "delete_many": lambda txn: txn.delete_many(b"old/%d" % n for n in range(100)),
    "delete_range": lambda txn: txn.delete_range(prefix=b"old/"),
}


@pytest.fixture
def db():
    with MemoryDatabase(options=ClientOptions(transaction_bytes_max=LIMIT)) as db:
        db.put_many({b"old/%d" % number: b"" for number in range(100)})
        yield db


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("call", TOO_LARGE)
def test_a_call_that_is_too_large_leaves_no_write_no_lock_and_no_read(db, call, pessimistic):
    expected = dict(db.scan()) | {b"before": bytes(LIMIT // 2), b"new": b"other", b"old/1": b"other"}
    with db.transaction(pessimistic=pessimistic) as txn:
        txn.put(b"before", bytes(LIMIT // 2))
        with pytest.raises(TransactionTooLargeError):
            TOO_LARGE[call](txn)
        assert len(locks_in(db.store)) == pessimistic
        db.put_many({b"new": b"other", b"old/1": b"other"})
        txn.put(b"after", bytes(LIMIT // 4))
    assert dict(db.scan()) == expected | {b"after": bytes(LIMIT // 4)}
    assert db.ttl(b"before") == float("inf")


@pytest.mark.parametrize("on", ["database", "transaction", "view"])
@pytest.mark.parametrize("call", ["put_many", "delete_many"])
def test_a_generator_is_read_no_further_than_the_limit(db, on, call):
    numbers = count()
    keys = (b"%036d" % next(numbers) for _ in range(10 * LIMIT))
    with db.transaction() as txn:
        target = {"database": db, "transaction": txn, "view": db.view(b"v/")}[on]
        with pytest.raises(TransactionTooLargeError):
            getattr(target, call)(keys if call == "delete_many" else ((key, b"") for key in keys))
    assert next(numbers) <= LIMIT // 100 + 1
    assert db.count() == 100


def test_keys_that_are_given_again_count_once(db):
    with db.transaction() as txn:
        for _ in range(3):
            txn.put_many([(b"k", bytes(LIMIT // 2))] * 3)
    assert len(db.get(b"k")) == LIMIT // 2


def test_a_generator_that_fails_leaves_nothing(db):
    with db.transaction() as txn, pytest.raises(ZeroDivisionError):
        txn.put_many((b"new/%d" % (1 // number), b"") for number in (1, 0))
    assert db.count() == 100
