"""The function of run_transaction cannot write outside its transaction, and nothing else is refused."""

import asyncio
import signal
import weakref
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import pytest

from flaredb._sync.recipes.database_jobs import SLOW_COMMIT_BYTES
from flaredb.errors import ConflictError
from flaredb.recipes import Cache, Counter, Lock, Queue, RateLimiter, Semaphore, aio
from flaredb.recipes.aio.lease import Lease
from flaredb.recipes.validity import Validity
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from tests.patience import HANG_S


@dataclass
class Account:
    id: int
    balance: int


def accounts(db):
    return db.table("accounts", Account, key="id")


def in_a_block(db, **options):
    with db.transaction(**options) as txn:
        txn.put(b"k", b"7")


WRITES = {
    "put": lambda db: db.put(b"k", b"7"),
    "item": lambda db: db.__setitem__(b"k", b"7"),
    "put_many": lambda db: db.put_many({b"a": b"", b"k": b"7"}),
    "delete": lambda db: db.delete(b"k"),
    "pop": lambda db: db.pop(b"k"),
    "increment": lambda db: db.increment(b"k"),
    "add": lambda db: db.add(b"k"),
    "swap": lambda db: db.compare_and_swap(b"k", b"1", b"2"),
    "expire": lambda db: db.expire(b"k", 5),
    "delete_range": lambda db: db.delete_range(prefix=b"k"),
    "in batches": lambda db: db.delete_range(prefix=b"k", in_batches=True),
    "block": in_a_block,
    "block that would wait for the lock": lambda db: in_a_block(db, pessimistic=True),
    "nested": lambda db: db.run_transaction(lambda txn: txn.insert(b"new", b"7")),
    "view": lambda db: db.view(b"v/", "json").put("a", 1),
    "add of a view": lambda db: db.view(b"v/", "json").add("n"),
    "update of a view": lambda db: db.view(b"v/", "json").update("n", lambda _: 1),
    "exchange of a view": lambda db: db.view(b"v/", "json").get_and_set("n", 1),
    "insert of a table": lambda db: accounts(db).insert(Account(2, 0)),
    "update of a table": lambda db: accounts(db).update(1, lambda it: replace(it, balance=0)),
    "load": lambda db: accounts(db).load([Account(2, 0)]),
    "job": lambda db: Queue(db, b"q/").put(b"another"),
    "claim": lambda db: Queue(db, b"q/").claim(0),
    "counter": lambda db: Counter(db, b"k").add(),
    "rate limiter": lambda db: RateLimiter(db, b"r/", 5, 60).allow("ada"),
    "cached function": lambda db: Cache(db, b"cache/", ttl=60, timeout=HANG_S)(lambda: db.increment(b"k"))(),
}
refused = pytest.raises(RuntimeError, match=r"Call txn .*\.within\(txn\).*txn=")


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        db.put(b"k", b"1")
        yield db


def rows(db):
    return {key: value for key, value in db.scan() if not key.startswith(b"cache/")}


def twice(db, step):
    """Call ``step`` in both attempts of a transaction, and return its results."""
    results = []

    def work(txn):
        results.append(step(txn))
        txn.put(b"result", b"done")
        if len(results) == 1:
            raise ConflictError("lost")

    db.run_transaction(work, timeout=HANG_S)
    assert db[b"result"] == b"done"
    return results


@pytest.mark.parametrize("write", WRITES)
def test_a_write_is_refused_at_the_first_attempt_and_works_afterwards(db, write):
    accounts(db).put(Account(1, 60))
    Queue(db, b"q/").put(b"job")
    before, runs = rows(db), []

    def work(txn):
        runs.append(txn.increment(b"k"))
        WRITES[write](db)

    with refused:
        db.run_transaction(work, pessimistic=True)
    assert (len(runs), rows(db)) == (1, before)
    WRITES[write](db)
    assert rows(db) != before or db.ttl(b"k") <= 5


def test_a_transaction_from_before_is_outside_too(db):
    with db.transaction() as outer:
        with refused:
            db.run_transaction(lambda _: outer.increment(b"k"))
        outer.put(b"k", b"2")
        with refused:
            db.run_transaction(lambda _: outer.commit())
    assert db[b"k"] == b"1"


def test_the_function_of_a_tables_update_is_refused_too(db):
    accounts(db).put(Account(1, 60))
    with refused:
        accounts(db).update(1, lambda it: replace(it, balance=db.increment(b"k")))
    assert db[b"k"] == b"1"


def test_reads_and_ids_work(db):
    def read(_):
        with db.transaction() as other, db.snapshot() as now:
            found = [db[b"k"], other[b"k"], now[b"k"], db.run_transaction(lambda txn: txn[b"k"])]
        return found, db.new_id() > 0, accounts(db).get(1), Queue(db, b"q/").stats().ready

    assert twice(db, read) == [([b"1"] * 4, True, None, 0)] * 2


def test_a_table_can_be_set_up_at_its_first_use(db):
    accounts(db).put(Account(1, 60))

    def richest(txn):
        table = db.table("accounts", Account, key="id", indexes={"balance": "balance"})
        table.build_indexes()
        with refused:
            table.put(Account(2, 70))
        return list(table.index("balance").scan(reverse=True))

    assert twice(db, richest) == [[Account(1, 60)]] * 2


def test_caches_and_locks_work_and_leave_the_refusal_in_force(db):
    computed, lock = [], Lock(db, b"lock", ttl=HANG_S)

    @Cache(db, b"cache/", ttl=HANG_S, timeout=HANG_S, ignore=["computed"])
    def price(item: str) -> int:
        computed.append(item)
        return 5

    def step(_):
        with lock as token, Semaphore(db, b"slots", 1, ttl=HANG_S):
            assert Lock(db, b"lock").acquire(0.01) is None
            price("tea")
            price("milk")
            price.forget("milk")
            with refused:
                db.put(b"k", b"2")
        return token

    first, second = twice(db, step)
    assert (first < second, computed, lock.holder()) == (True, ["tea", "milk", "milk"], None)
    assert not list(db.keys(b"lock/line/wait/"))


def test_a_job_can_be_extended_and_ended_with_the_transaction(db):
    queue = Queue(db, b"q/")
    queue.put(b"job")
    job = queue.claim(0)
    with refused:
        db.run_transaction(lambda _: job.done())
    assert twice(db, lambda txn: (job.extend(HANG_S), job.done(txn=txn))) == [(True, None)] * 2
    assert queue.count() == 0


def test_a_function_may_commit_by_itself_and_then_write(db):
    queue = Queue(db, b"q/")

    def work(txn):
        queue.put(bytes(SLOW_COMMIT_BYTES + 1), txn=txn)  # its commit writes a pin beside the transaction
        txn.commit()
        db.increment(b"k")

    db.run_transaction(work)
    assert (queue.count(), db[b"k"]) == (1, b"2")


def test_other_clients_and_threads_write(db):
    with MemoryDatabase() as another, MemoryDatabase(db.store) as same_data, ThreadPoolExecutor() as pool:

        def step(_):
            pool.submit(db.increment, b"k").result()
            same_data.increment(b"k")
            with refused:
                another.run_transaction(lambda _: db.increment(b"k"))
            return another.run_transaction(lambda txn: txn.increment(b"n"))

        assert (twice(db, step), db[b"k"]) == ([1, 2], b"5")


def test_finalizers_and_signal_handlers_are_no_part_of_the_function(db):
    class Session:
        def __del__(self):
            db.increment(b"k")

    def handler(*_):
        db.increment(b"k")
        with refused:
            db.run_transaction(lambda _: db.increment(b"k"))

    def work(_):
        sessions.clear()
        for each in (handler, lambda _number, _frame: handler()):
            signal.signal(signal.SIGUSR1, each)
            signal.raise_signal(signal.SIGUSR1)

    sessions, before = [Session()], signal.getsignal(signal.SIGUSR1)
    weakref.finalize(sessions[0], db.increment, b"k")
    try:
        db.run_transaction(work)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert db[b"k"] == b"5"


async def test_tasks_of_the_function_are_refused_only_while_it_runs():
    async def write_after(event):
        await event.wait()
        await db.increment(b"n")

    async def work(txn):
        began.set()
        await earlier
        with refused:
            await asyncio.gather(db.increment(b"n"))
        await txn.rollback()  # a commit would end the refusal too
        return asyncio.create_task(write_after(ended))

    async with AsyncMemoryDatabase() as db:
        began, ended = asyncio.Event(), asyncio.Event()
        earlier = asyncio.create_task(write_after(began))
        later = await db.run_transaction(work)
        ended.set()
        await later
        assert await db.get(b"n") == b"2"


async def test_a_lock_that_the_function_takes_is_renewed(monkeypatch):
    renewed, renew = asyncio.Queue(), Lease.renew

    async def noting(lease, timeout=None):
        renewed.put_nowait(await renew(lease, timeout))

    async def work(_):
        lock = aio.Lock(db, b"lock", ttl=HANG_S)
        await lock.acquire()
        monkeypatch.setattr(Lease, "renew", noting)
        lock._lease._validity = Validity(HANG_S / 2)
        assert await asyncio.wait_for(renewed.get(), HANG_S)
        await lock.release()

    async with AsyncMemoryDatabase() as db:
        await db.run_transaction(work, timeout=HANG_S)
