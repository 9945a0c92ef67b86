"""Stores count every conflict and lock wait once, whoever finds it and whatever the form of the commit."""

import asyncio

import pytest

from flaredb.errors import ConflictError, DeadlockError, KeyExistsError, LockTimeoutError
from flaredb.recipes.aio import Election, Lock, Queue, Semaphore
from flaredb.store.txn.holders import lock_holders
from tests.promises.kinds import SHORTCUTS, Page, keys, pages
from tests.promises.rig import Rig, outcome

GENERAL = [name for name in SHORTCUTS if name != "write_lock_waits"]  # without which no deadlock is found
pytestmark = pytest.mark.parametrize(
    "without", [(), ["conditional_writes"], GENERAL], ids=["conditional", "short", "general"]
)


async def counts(rig):
    await asyncio.sleep(1.1)
    store = rig.cluster.stores[0].store
    return {each.key: each for each in store.contention.recent(store.now_ms)}


@pytest.mark.thorough
def test_each_lost_commit_is_one_conflict_at_its_key(without):
    async def test(rig):
        db, lost = await keys(await rig.open()), 0
        for rival in (db, rig.other):
            for pessimistic in (False, True):
                for written in ([b"a"], [b"a", b"z"], [b"b"], [b"z"]):
                    txn = db.transaction(pessimistic=pessimistic)
                    await txn.get(b"a")
                    await rival.run_transaction(lambda other: other.increment(b"a"))
                    error = await outcome(txn.put_many(dict.fromkeys(written, b"0"))) or await outcome(txn.commit())
                    await txn.rollback()
                    assert isinstance(error, ConflictError)
                    lost += 1
                    found = {key: each.conflicts for key, each in (await counts(rig)).items() if each.conflicts}
                    assert found == {b"a": lost}, (rival is db, pessimistic, written)

    Rig(without).run(test)


@pytest.mark.thorough
def test_a_client_reports_its_own_conflicts_together_before_it_closes(without):
    async def test(rig):
        db, attempts = await rig.open(), []

        async def work(txn):
            attempts.append(await txn.increment(b"a"))

        await asyncio.gather(*(db.run_transaction(work) for _ in range(6)))
        await db.close()
        assert (await counts(rig))[b"a"].conflicts >= len(attempts) - 6 > 0
        assert sum(bool(getattr(command, "contention", ())) for command in db.link.sent) <= 1

    Rig(without).run(test)


@pytest.mark.thorough
def test_scans_swaps_and_deadlocks_count(without):
    async def test(rig):
        db = await keys(await rig.open())
        txn = db.transaction()
        await txn.put(b"z", b"%d" % await txn.count(prefix=b"few/"))
        await rig.other.put(b"few/3", b"")
        assert isinstance(await outcome(txn.commit()), ConflictError)
        assert not await db.compare_and_swap(b"list", b"old", b"new")
        async with db.transaction(pessimistic=True) as one, db.transaction(pessimistic=True) as two:
            await one.lock(b"a")
            await two.lock(b"b")
            waiting = asyncio.create_task(one.lock(b"b"))
            await asyncio.sleep(0.1)
            assert isinstance(await outcome(two.lock(b"a")), DeadlockError)
            await two.rollback()
            await waiting
        found = {key: each.conflicts for key, each in (await counts(rig)).items() if each.conflicts}
        assert found == {b"few/": 1, b"a": 1} | ({} if without else {b"list": 1})

    Rig(without).run(test)


@pytest.mark.thorough
@pytest.mark.parametrize("is_range", [False, True])
def test_a_long_wait_counts_once_with_its_time_and_its_holder(without, is_range):
    async def test(rig):
        db, store = await keys(await rig.open(2)), rig.cluster.stores[0].store
        async with rig.other.transaction(pessimistic=True) as holder:
            await (holder.count(b"a", b"c") if is_range else holder.lock(b"a", b"b"))
            async with db.transaction(pessimistic=True) as txn:
                errors = await asyncio.gather(outcome(db.put(b"a", b"")), outcome(txn.lock(b"b")))
            assert all(isinstance(each, LockTimeoutError) and f"txn-{holder.start_ts}" in str(each) for each in errors)
            assert [each[0] for each in lock_holders(store)] == [holder.start_ts]
        found = await counts(rig)
        for key in (b"a", b"b"):
            assert (found[key].conflicts, found[key].lock_waits) == (0, 1)
            assert 1_700 < found[key].waited_ms <= 2_100
        assert not [*lock_holders(store)]

    Rig(without).run(test)


@pytest.mark.thorough
def test_a_read_waits_for_a_commit(without):
    async def test(rig):
        db = await keys(await rig.open())
        await asyncio.sleep(0.1)
        db.link.prewrite_delay_s = 0.5
        writing = asyncio.create_task(db.put_many({b"a": b"2", b"z": b"2"}))
        await asyncio.sleep(0.1)
        await rig.other.get(b"a")
        await writing
        read = (await counts(rig))[b"a"]
        assert (read.conflicts, read.lock_waits) == (0, 1)
        assert read.waited_ms >= 30

    Rig(without).run(test)


@pytest.mark.thorough
def test_a_lone_client_has_no_conflicts(without):
    async def test(rig):
        db = await keys(await rig.open())
        table = await pages(db)
        await table.put(Page(1, "/1", 7))  # it guesses that the row is new
        assert isinstance(await outcome(table.insert(Page(2, "/2"))), KeyExistsError)
        assert not await db.put_if_absent(b"a", b"2")
        assert await db.compare_and_swap(b"a", b"1", b"1")
        assert not [each for each in (await counts(rig)).values() if each.conflicts]

    Rig(without).run(test)


@pytest.mark.thorough
def test_waits_for_locks_and_semaphores_count_but_not_those_of_candidates(without):
    async def take(lock):
        async with lock:
            pass

    async def test(rig):
        db, stop = await rig.open(), asyncio.Event()
        shared = Lock(db, b"shared")
        async with shared, Lock(db, b"lock"), Semaphore(db, b"slots", 1), Lock(db, b"leader"):
            waiters = shared, Lock(db, b"lock"), Semaphore(db, b"slots", 1)
            assert not any([await each.acquire(0) for each in waiters[1:]])
            waiting = asyncio.gather(Election(db, b"leader", "b").run(None, stop), *map(take, waiters))
            await asyncio.sleep(0.5)
            stop.set()
        await waiting
        found = await counts(rig)
        assert b"leader" not in found
        for key in (b"shared", b"lock", b"slots"):
            assert found[key].lock_waits == 1
            assert 450 < found[key].waited_ms < 900

    Rig(without).run(test)


@pytest.mark.thorough
def test_the_jobs_of_a_queue_count_together(without):
    async def test(rig):
        db = await rig.open()
        for _ in range(3):
            await Queue(db, b"mail/").put(bytes(20_000))  # workers race for a job of this size
            jobs = await asyncio.gather(*(Queue(db, b"mail/").claim(0) for _ in range(2)))
            assert jobs.count(None) == 1
        found = await counts(rig)
        assert [key for key in found if key.startswith(b"mail/due/")] == [b"mail/due/"]
        assert found[b"mail/due/"].conflicts

    Rig(without).run(test)
