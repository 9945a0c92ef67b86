"""Transactions that want the same keys: who gives way, and that nobody starves."""

from typing import Any

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.errors import ConflictError, LockTimeoutError
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import BatchRollback, CheckTxnStatus, Mutation, Op, PessimisticLock, Prewrite, ScanLock
from tests.client.core.txn.test_plans import Interrupted

APART = ClientOptions(batch_keys_max=1)
"""Each key has a request of its own, as if it were in another region."""


def overwrite(db: MemoryDatabase, key: bytes) -> bool:
    """Another transaction changes the key, unless it is locked."""
    try:
        with db.transaction(timeout=0.01) as txn:
            txn.put(key, b"%d" % (int(txn.get(key) or 0) + 10))
    except LockTimeoutError:
        return False
    return True


def locks_in(store: MemoryStore) -> list[Any]:
    return store._txns.answer(ScanLock(2**63)).locks


@pytest.fixture(autouse=True)
def long_retry_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.client.core.txn.commit.retries.RETRY_LOCK_MS_MIN", 20_000)


@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_transaction_that_keeps_losing_takes_retry_locks(pessimistic: bool) -> None:
    store = MemoryStore()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    overtaken = []

    def work(txn: Any) -> None:
        value = int(txn.get(b"hot") or 0)
        overtaken.append(overwrite(other, b"hot"))
        txn.put_many({b"hot": b"%d" % (value + 1), b"cold": b"1"})

    db.run_transaction(work, pessimistic=pessimistic)
    assert overtaken == [True, True, False]
    assert db.snapshot().get_many([b"hot", b"cold"]) == [b"21", b"1"]
    assert not locks_in(store)


def test_a_retry_lock_on_one_key_loses_no_update_of_another() -> None:
    store = MemoryStore()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    victims = [b"a", b"a", b"b"]

    def work(txn: Any) -> None:
        values = txn.get_many([b"a", b"b"])
        keys = [b"a"] if len(victims) > 1 else [b"a", b"b"]
        if victims:
            assert overwrite(other, victims.pop(0))
        txn.put_many({key: b"%d" % (int(value or 0) + 1) for key, value in zip(keys, values, strict=False)})

    db.run_transaction(work)
    assert db.snapshot().get_many([b"a", b"b"]) == [b"21", b"11"]
    assert not locks_in(store)


def test_retry_locks_are_also_on_the_keys_that_each_attempt_writes() -> None:
    store = MemoryStore()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    overtaken: list[bool] = []

    def work(txn: Any) -> None:
        txn.get_many([b"a", b"b"])
        txn.put_many({b"a": b"1", b"b": b"1", b"attempt %d" % len(overtaken): b"1"})
        if len(overtaken) == 2:
            assert [lock.key for lock in locks_in(store)] == [b"a", b"b"]
        overtaken.append(overwrite(other, b"a" if len(overtaken) < 2 else b"b"))

    db.run_transaction(work)
    assert overtaken == [True, True, False]


def test_writes_that_depend_on_no_read_take_retry_locks() -> None:
    store = Interrupted()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    overtaken = []

    def interfere(command: Any) -> None:
        if isinstance(command, Prewrite) and command.mutations[0].value == b"1":
            overtaken.append(overwrite(other, b"a"))

    store.before = interfere
    with db.transaction() as txn:
        txn.put_many({b"a": b"1", b"b": b"2"})
    assert overtaken == [True, True, False]
    assert db.snapshot().get_many([b"a", b"b"]) == [b"1", b"2"]
    assert not locks_in(store)


@pytest.mark.parametrize("holder", ["younger", "pessimistic"])
def test_a_transaction_with_prewritten_keys_gives_way(holder: str) -> None:
    store = MemoryStore()
    db = MemoryDatabase(store, isolation="snapshot", options=APART)
    other = MemoryDatabase(store, isolation="snapshot").transaction(pessimistic=True)
    if holder == "pessimistic":
        other.lock(b"b")
    txn = db.transaction()
    txn.get(b"a")
    txn.put_many({b"a": b"1", b"b": b"1"})
    if holder == "younger":
        store._txns.answer(Prewrite([Mutation(Op.PUT, b"b")], b"b", store._txns.timestamp(), 60_000))
    with pytest.raises(ConflictError, match="is changing key"):
        txn.commit()
    assert [lock.key for lock in locks_in(store)] == [b"b"]


def test_a_reader_goes_on_when_a_lock_goes_whose_primary_was_never_locked() -> None:
    store = Interrupted()
    ts = store._txns.timestamp()
    store._txns.answer(Prewrite([Mutation(Op.PUT, b"b")], b"a", ts, 60_000))

    def roll_back(command: Any) -> None:
        if isinstance(command, CheckTxnStatus):
            store._txns.answer(BatchRollback([b"b"], ts))

    store.before = roll_back
    assert MemoryDatabase(store, isolation="snapshot").snapshot().get(b"b") is None


@pytest.mark.parametrize("keys", [[b"c"], [b"a", b"b", b"c", b"d"]])
def test_a_pessimistic_waiter_gets_the_holders_value_without_starting_over(keys: list[bytes]) -> None:
    store = Interrupted()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    asked = []

    def overtake(command: Any) -> None:
        if isinstance(command, PessimisticLock) and b"c" in [each.key for each in command.mutations]:
            asked.append(command)
            assert overwrite(other, b"c")

    store.before = overtake
    with db.transaction(pessimistic=True) as txn:
        txn.lock(*keys)
        assert len(asked) == min(len(keys), 2)
        assert txn.get(b"c") == b"%d" % (10 * len(asked))
        assert [lock.key for lock in locks_in(store)] == keys
    assert not locks_in(store)
