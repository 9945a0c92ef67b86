"""Calls of one transaction that are made at the same time take effect one after the other."""

import asyncio
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from types import NoneType

import pytest

import flaredb
from flaredb import aio, recipes
from flaredb.client.core.txn.state.own_rows import OwnRows
from flaredb.client.views.coding import TypedSwapResult
from flaredb.errors import ClosedError, ConflictError, WrongLoopError
from flaredb.recipes.aio import Queue
from flaredb.recipes.errors import LeaseLostError
from flaredb.testing import MemoryDatabase
from flaredb.txn.commands import KvGet, PessimisticLock
from tests.client.core.txn.test_plans import Interrupted
from tests.patience import HANG_S
from tests.rivals import as_rival

both_kinds = pytest.mark.parametrize("pessimistic", [False, True])


@pytest.fixture
async def db(shared_cluster):
    async with aio.open(shared_cluster.url, timeout=HANG_S) as db:
        yield db


@pytest.fixture
def keys():
    """One in each region."""
    name = secrets.token_hex(4).encode()
    return b"A/order/" + name, b"Z/order/" + name


@both_kinds
async def test_gathered_calls_act_as_if_awaited_in_turn(db, keys, pessimistic):
    a, z = keys
    async with db.transaction(pessimistic=pessimistic) as txn:
        calls = [txn.get(a), txn.increment(a), txn.put(z, b"x"), txn.increment(a), txn.get(a), txn.get_many(keys)]
        calls += [txn.put_if_absent(z, b"y"), txn.delete_range(prefix=z), txn.count(prefix=z), txn.append(z, b"z")]
        assert await asyncio.gather(*calls) == [None, 1, None, 2, b"2", [b"2", b"x"], False, None, 0, 1]
    assert await db.get_many(keys) == [b"2", b"z"]


@both_kinds
async def test_a_commit_takes_the_calls_before_it_and_refuses_those_after(db, keys, pessimistic):
    a, z = keys
    txn, queue = db.transaction(pessimistic=pessimistic), Queue(db, a + b"/queue")
    await asyncio.gather(txn.increment(a), queue.put(b"job", txn=txn), txn.commit())
    assert (await db.get(a), (await queue.claim(timeout=HANG_S)).data) == (b"1", b"job")
    txn = db.transaction(pessimistic=pessimistic)
    outcomes = await asyncio.gather(txn.increment(a), txn.commit(), txn.put(z, b"late"), return_exceptions=True)
    assert await db.get_many(keys) == [b"2", None if isinstance(outcomes[2], ClosedError) else b"late"]


async def test_a_job_that_is_put_while_the_commit_waits_is_queued_or_refused(db, keys):
    a, _ = keys
    txn, queue = db.transaction(pessimistic=True), Queue(db, a + b"/queue")
    *_, put = await asyncio.gather(txn.increment(a), txn.commit(), queue.put(b"job", txn=txn), return_exceptions=True)
    jobs = int(not isinstance(put, ClosedError))
    assert (await db.get(a), await queue.count(), await db.count(prefix=a + b"/queue/due/")) == (b"1", jobs, jobs)


@both_kinds
async def test_a_job_is_done_by_only_one_of_two_gathered_calls(db, keys, pessimistic):
    queue = Queue(db, keys[0] + b"/queue")
    await queue.put(b"job")
    job, txn = await queue.claim(timeout=HANG_S), db.transaction(pessimistic=pessimistic)
    outcomes = await asyncio.gather(job.done(txn=txn), job.done(txn=txn), txn.commit(), return_exceptions=True)
    assert ([type(each) for each in outcomes], await queue.count()) == ([NoneType, LeaseLostError, NoneType], 0)


def test_a_commit_of_another_thread_does_not_come_between_the_steps_of_a_recipe(monkeypatch):
    with MemoryDatabase() as db, ThreadPoolExecutor(1) as thread:
        txn, queue, commits = db.transaction(), recipes.Queue(db, b"queue"), []
        put, acquire, has_tried = txn.put, txn._order._lock.acquire, threading.Event()

        def commit():
            if acquire(blocking=False):
                txn.commit()
                has_tried.set()
            else:
                has_tried.set()
                txn.commit()

        def put_and_let_it_commit(*pair):
            put(*pair)
            commits.append(thread.submit(commit))
            assert has_tried.wait(HANG_S)

        monkeypatch.setattr(txn, "put", put_and_let_it_commit)
        queue.put(b"job", txn=txn)
        commits[0].result(HANG_S)
        assert queue.claim(timeout=0).data == b"job"


def test_a_scan_begins_while_another_thread_writes(monkeypatch):
    with MemoryDatabase() as db, db.transaction() as txn:
        txn.put(b"a", b"1")
        sort = OwnRows.of
        with monkeypatch.context() as patch:
            patch.setattr(OwnRows, "of", lambda *arguments: txn.put(b"later", b"") or sort(*arguments))
            assert list(txn.scan(keys_only=True)) == [b"a"]
        assert list(txn.scan(keys_only=True)) == [b"a", b"later"]


async def test_reads_run_together(db, keys, monkeypatch):
    async with db.transaction() as txn:
        run, started, all_started = db._client._run, [], asyncio.Event()

        async def run_once_all_have_started(plan):
            started.append(plan)
            if len(started) == len(keys):
                all_started.set()
            await asyncio.wait_for(all_started.wait(), HANG_S)
            return await run(plan)

        monkeypatch.setattr(db._client, "_run", run_once_all_have_started)
        assert await asyncio.gather(*map(txn.get, keys)) == [None, None]


async def test_a_commit_that_is_cancelled_while_it_waits_gives_its_locks_up(db, keys):
    a, z = keys
    async with db.transaction(pessimistic=True) as holder:
        await holder.lock(z)
        txn = db.transaction(pessimistic=True)
        await txn.put(a, b"1")
        waiting, commit = asyncio.create_task(txn.put(z, b"1")), asyncio.create_task(txn.commit())
        await asyncio.sleep(0)
        commit.cancel()
        await asyncio.wait([commit])
        assert await holder.get_for_update(a) is None
    with pytest.raises(ClosedError):
        await waiting


@both_kinds
def test_threads_lose_no_call(shared_cluster, keys, pessimistic):
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db, ThreadPoolExecutor(8) as threads:
        with db.transaction(pessimistic=pessimistic) as txn:
            sums = sorted(threads.map(txn.increment, keys * 4))
        assert (sums, db.get_many(keys)) == ([1, 1, 2, 2, 3, 3, 4, 4], [b"4", b"4"])


def test_a_call_inside_another_one_is_refused():
    store = Interrupted()
    with MemoryDatabase(store) as db, db.transaction() as txn:

        def as_a_signal_handler(command):
            if isinstance(command, KvGet):
                with pytest.raises(WrongLoopError, match="was not carried out"):
                    txn.increment(b"n")

        store.before = as_a_signal_handler
        assert txn.increment(b"n") == 1


def test_a_scan_beside_a_lock_loses_no_update():
    store = Interrupted()
    db = MemoryDatabase(store, isolation="snapshot")
    db.put(b"n", b"1")
    txn = db.transaction(pessimistic=True)
    txn.get(b"other")
    db.put(b"n", b"2")
    scanned = []

    def scan(command):
        if isinstance(command, PessimisticLock):
            scanned.extend(txn.scan())

    store.before = scan
    with pytest.raises(ConflictError):
        txn.lock(b"n")
    assert scanned == [(b"n", b"1")]


@both_kinds
async def test_gathered_calls_of_a_view_act_as_if_awaited_in_turn(db, keys, pessimistic):
    async with db.view(keys[0], "msgpack").transaction(pessimistic=pessimistic) as txn:
        calls = [txn.increment("k"), txn.get("k"), txn.update("k", lambda n: n * 10), txn.put("k", 7)]
        calls += [txn.get_and_set("k", 8), txn.compare_and_swap("k", 8, 9), txn.get("k"), txn.commit()]
        assert await asyncio.gather(*calls) == [1, 1, 10, None, 7, TypedSwapResult(True, 8), 9, None]


async def test_a_conflict_inside_a_task_group_is_repeated(db, keys):
    a, z = keys
    attempts = []

    async def work(txn):
        attempts.append(await txn.get(a))
        if len(attempts) == 1:
            with as_rival():
                await db.increment(a)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(txn.increment(a))
            tasks.create_task(txn.increment(z))

    await db.run_transaction(work, pessimistic=True, timeout=HANG_S)
    assert (attempts, await db.get_many(keys)) == ([None, b"1"], [b"2", b"1"])


async def test_another_error_beside_a_conflict_is_raised(db):
    async def work(_txn):
        raise ExceptionGroup("both", [ConflictError("lost"), ExceptionGroup("inner", [KeyError("of the program")])])

    with pytest.raises(ExceptionGroup, match="both"):
        await db.run_transaction(work)
