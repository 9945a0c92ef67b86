"""Concurrent tasks, locks and time have the same results in memory as on servers."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
import time_machine

import flaredb
from flaredb.recipes import aio as recipes
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from tests.patience import HANG_S

TASKS = 8


@pytest.fixture(params=["memory", pytest.param("servers", marks=pytest.mark.process)])
def url(request):
    return request.getfixturevalue("shared_cluster").url if request.param == "servers" else None


@pytest.fixture
async def db(url):
    options = flaredb.ClientOptions(timeout_ms=HANG_S * 1000)
    async with flaredb.aio.open(url, options=options) if url else AsyncMemoryDatabase(options=options) as opened:
        view = opened.view(b"concurrent/")
        yield view
        await view.delete_range(everything=True)


def together(work, tasks=TASKS):
    return asyncio.gather(*(work() for _ in range(tasks)), return_exceptions=True)


async def extend(calls):
    await calls.put(b"log", await calls.get(b"log", b"") + b".")


async def until(holds):
    async with asyncio.timeout(HANG_S):
        while not await holds():
            pass


async def test_a_read_and_a_write_without_a_transaction_lose_updates(db):
    await together(lambda: extend(db))
    assert len(await db.get(b"log")) < TASKS


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
async def test_blocks_on_one_key_conflict(db, isolation):
    async def block():
        async with db.transaction(isolation=isolation) as txn:
            await extend(txn)

    errors = [type(error) for error in await together(block) if error]
    assert set(errors) == {flaredb.ConflictError}
    assert len(await db.get(b"log")) == TASKS - len(errors)


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
async def test_only_snapshot_isolation_lets_several_book_the_last_seat(db, isolation):
    async def book(txn):
        if not [key async for key in txn.scan(keys_only=True)]:
            await txn.put(b"%d" % txn.start_ts, b"")

    assert not any(await together(lambda: db.run_transaction(book, isolation=isolation, timeout=HANG_S)))
    assert (await db.count() == 1) == (isolation == "serializable")


@pytest.mark.parametrize("pessimistic", [False, True])
async def test_run_transaction_repeats_its_function_and_loses_nothing(db, pessimistic):
    runs = []

    async def work(txn):
        runs.append(txn)
        await extend(txn)

    assert not any(await together(lambda: db.run_transaction(work, pessimistic=pessimistic, timeout=HANG_S)))
    assert len(await db.get(b"log")) == TASKS < len(runs)


async def test_atomic_calls_lose_nothing(db):
    assert sorted(await together(lambda: db.increment(b"n"))) == list(range(1, TASKS + 1))
    assert sum(await together(lambda: db.put_if_absent(b"once", b""))) == 1
    await together(lambda: db.update(b"log", lambda old: (old or b"") + b"."))
    assert len(await db.get(b"log")) == TASKS


async def test_locks_in_opposite_orders_deadlock(db):
    async def take(first, second):
        async with db.transaction(pessimistic=True) as txn:
            await txn.lock(first)
            await txn.lock(second)

    errors = await asyncio.gather(take(b"a", b"b"), take(b"b", b"a"), return_exceptions=True)
    assert {type(error) for error in errors if error} == {flaredb.DeadlockError}


async def test_a_lock_protects_a_read_and_a_write(db):
    async def guarded():
        async with recipes.Lock(db, b"lock", ttl=HANG_S):
            await extend(db)

    assert not any(await together(guarded, 4))
    assert await db.get(b"log") == b"...."


async def test_each_job_goes_to_one_worker(db):
    queue = recipes.Queue(db, b"jobs/", deadline=HANG_S)
    for number in range(4):
        await queue.put(b"%d" % number)
    assert sorted(job.data for job in await together(queue.claim, 4)) == [b"0", b"1", b"2", b"3"]


@pytest.mark.parametrize("is_locked", [False, True])
async def test_a_write_goes_on_after_its_task_is_cancelled(db, is_locked):
    async with db.transaction(pessimistic=True) as holder:
        await holder.lock(b"k" if is_locked else b"other")
        writing = asyncio.create_task(db.put(b"k", b"late"))
        await asyncio.sleep(0)
        assert writing.cancel()
        await asyncio.wait([writing])
    await until(lambda: db.get(b"k"))


async def test_a_cancelled_waiter_leaves_no_lock(db):
    async def wait():
        async with db.transaction(pessimistic=True) as txn:
            await txn.put(b"a", b"lost")
            has_first.set()
            await txn.lock(b"b")

    has_first = asyncio.Event()
    async with db.transaction(pessimistic=True) as holder:
        await holder.lock(b"b")
        waiting = asyncio.create_task(wait())
        await has_first.wait()
        waiting.cancel()
        await asyncio.wait([waiting])
        assert await holder.get_for_update(b"a") is None


async def test_a_scan_goes_on_after_a_cancelled_step(db):
    await db.put_many({b"a": b"", b"b": b""})
    keys = db.raw.keys(db.prefix)
    step = asyncio.ensure_future(anext(keys))
    await asyncio.sleep(0)
    assert step.cancel()
    await asyncio.wait([step])
    assert len([key async for key in keys]) == 2


async def test_time_travel_of_the_program_does_not_move_expiry(db):
    await db.put(b"long", b"v", ttl=timedelta(hours=1))
    with time_machine.travel(timedelta(days=1)):
        assert await db.get(b"long") == b"v"
    await db.put(b"short", b"v", ttl=0.02)

    async def has_expired():
        return await db.get(b"short") is None

    await until(has_expired)


def test_threads_without_a_transaction_lose_updates(url):
    start = threading.Barrier(4)

    def work(_):
        start.wait(HANG_S)
        for _ in range(5):
            db.put(b"threads", db.get(b"threads", b"") + b".")

    with flaredb.open(url, timeout=HANG_S) if url else MemoryDatabase() as db, ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
        assert len(db.pop(b"threads")) < 20
