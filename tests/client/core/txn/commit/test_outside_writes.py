"""A write that the function of run_transaction makes outside its transaction is named if it makes that fail."""

import asyncio
from contextvars import Context
from dataclasses import dataclass

import pytest

import flaredb
from flaredb.errors import ClientError, SelfConflictWarning
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from tests.patience import HANG_S


@dataclass
class Account:
    id: int
    balance: int


def in_a_block(db):
    with db.transaction(pessimistic=True) as txn:
        txn.put(b"k/1", b"7")


WRITES = {
    "put": lambda db: db.put(b"k/1", b"7"),
    "put_many": lambda db: db.put_many({b"a": b"", b"k/1": b"7"}),
    "delete": lambda db: db.delete(b"k/1"),
    "increment": lambda db: db.increment(b"k/1"),
    "add": lambda db: db.add(b"k/1"),
    "delete_range": lambda db: db.delete_range(prefix=b"k/"),
    "in batches": lambda db: db.delete_range(prefix=b"k/", in_batches=True),
    "block": in_a_block,
    "nested": lambda db: db.run_transaction(lambda txn: txn.put(b"k/1", b"7")),
    "outside of a nested one too": lambda db: db.run_transaction(lambda _: db.put(b"k/1", b"7")),
}
READS = {
    "get": lambda txn: txn.get(b"k/1"),
    "increment": lambda txn: txn.increment(b"k/1"),
    "scan": lambda txn: list(txn.scan(prefix=b"k/")),
}


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        db.put_many({b"k/%d" % number: b"1" for number in range(300)})
        yield db


def line_of(write):
    return write.__code__.co_firstlineno + (write is in_a_block)


def runs_of(db, read, write):
    """How often a function runs that makes an outside write in its first run."""
    runs = []

    def work(txn):
        runs.append(read(txn))
        if len(runs) == 1:
            write(db)
        txn.put(b"outside/result", b"")

    db.run_transaction(work, timeout=HANG_S)
    return len(runs)


@pytest.mark.thorough
@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("write", WRITES)
def test_the_warning_points_at_the_write_and_the_retry_goes_on(db, read, write):
    with pytest.warns(SelfConflictWarning, match=r"\.within\(txn\)") as warned:
        assert runs_of(db, READS[read], WRITES[write]) == 2
    assert [(each.filename, each.lineno) for each in warned] == [(__file__, line_of(WRITES[write]))]


def test_as_an_error_the_warning_ends_a_transfer_after_one_debit(db):
    accounts = db.table("accounts", Account, key="id")
    accounts.put_many([Account(1, 60), Account(2, 0)])

    def transfer(txn):
        if accounts.within(txn).get(1).balance >= 10:
            accounts.update(1, lambda account: Account(1, account.balance - 10))
            accounts.within(txn).put(Account(2, 10))

    with pytest.raises(SelfConflictWarning):
        db.run_transaction(transfer)
    assert [account.balance for account in accounts.scan()] == [50, 0]


@pytest.mark.thorough
@pytest.mark.parametrize("pessimistic", [False, True])
def test_the_last_error_names_the_cause(db, pessimistic):
    def work(txn):
        txn.increment(b"k/1")
        db.increment(b"k/1", timeout=0.05)

    with pytest.warns(SelfConflictWarning), pytest.raises(ClientError, match=r"within\(txn\).*k/1") as caught:
        db.run_transaction(work, pessimistic=pessimistic, timeout=0.2)
    assert "nothing was applied" not in str(caught.value)
    assert "wait longer" not in str(caught.value)


@pytest.mark.thorough
def test_a_write_that_outlasts_a_retry_lock_is_noticed(db):
    runs = []

    def work(txn):
        runs.append(txn.increment(b"k/1"))
        txn.put(b"a", b"")
        if len(runs) < 3:
            Context().run(db.increment, b"k/1")
        elif len(runs) == 3:
            db.increment(b"k/1", timeout=HANG_S)

    with pytest.warns(SelfConflictWarning):
        db.run_transaction(work, timeout=HANG_S)


def test_an_error_of_the_program_gets_a_note(db):
    def work(txn):
        if txn.increment(b"k/1", -1) < 0:
            raise ValueError("sold out")
        db.increment(b"k/1", -1)

    with pytest.warns(SelfConflictWarning), pytest.raises(ValueError, match=r"sold out\n.*within"):
        db.run_transaction(work)


def test_writes_that_are_not_the_cause_get_no_warning(db):
    def read(txn):
        db.put(b"k/1", b"before the snapshot")
        return txn.get(b"k/1")

    def write(db):
        db.increment(b"audit")
        with MemoryDatabase() as another:
            another.put(b"k/1", b"in another database")
        Context().run(db.put, b"k/1", b"by another thread or task")

    assert runs_of(db, read, write) == 2
    assert db[b"audit"] == b"1"


async def test_tasks_of_the_function_count_and_other_tasks_do_not():
    async def increment(txn):
        await txn.increment(b"n")
        await asyncio.sleep(0)

    async def stray():
        await db.increment(b"m")

    async def forgetful(txn):
        if await txn.increment(b"m") == 1:
            await asyncio.gather(stray())

    async with AsyncMemoryDatabase() as db:
        await asyncio.gather(*(db.run_transaction(increment) for _ in range(3)))
        with pytest.warns(SelfConflictWarning) as warned:
            await db.run_transaction(forgetful)
        assert [each.filename for each in warned] == [__file__]
        assert await db.get_many([b"n", b"m"]) == [b"3", b"2"]


@pytest.mark.parametrize("write", ["put", "append"])
def test_a_write_through_another_client_of_the_same_cluster_counts(shared_cluster, write):
    url, key = f"flaredb://{shared_cluster.address}", b"outside/" + write.encode()
    with flaredb.open(url, timeout=HANG_S) as db, flaredb.open(url, timeout=HANG_S) as other:
        with pytest.warns(SelfConflictWarning):
            assert runs_of(db, lambda txn: txn.get(key), lambda _: getattr(other, write)(key, b"1")) == 2
        db.delete_range(prefix=b"outside/")
