"""The order of waiters, and what cancelled and dead ones leave. The synchronous recipes are generated from these."""

import asyncio
import random

import pytest

from flaredb.errors import NotSupportedError
from flaredb.recipes.aio import Cache, Counter, Election, Lock, Queue, RateLimiter, Semaphore
from flaredb.recipes.aio.wait_queue import QueueWait
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase, MemoryDatabase
from tests.patience import HANG_S

LONG_S = 3000
"""A ttl with which nothing but a watch wakes a waiter in time."""


class Slow(AsyncMemoryClient):
    """Other tasks run during its calls. As on a network, a call goes on when its caller is cancelled."""

    calls = 0

    async def _run(self, plan, timeout=None):
        self.calls += 1

        async def run():
            await asyncio.sleep(0)
            return await AsyncMemoryClient._run(self, plan)

        return await asyncio.shield(run())


class LikeTikv(Slow):
    async def watch(self, *_arguments):
        raise NotSupportedError("no watches")

    async def compare_and_swap(self, key, old, new, **options):
        if new is None:
            raise NotSupportedError("no deleting by compare-and-swap")
        return await super().compare_and_swap(key, old, new, **options)


def slow_database():
    db = AsyncMemoryDatabase()
    db._client = Slow(db.store)
    return db


ALL = pytest.mark.parametrize("make", [Slow, slow_database, LikeTikv])


def in_loop(test):
    def run(make):
        asyncio.run(asyncio.wait_for(test(make()), HANG_S))

    return run


async def line_up(db, works):
    tasks = []
    for work in works:
        waiting = await db.count(prefix=b"l/line/wait/")
        tasks.append(asyncio.ensure_future(work))
        while await db.count(prefix=b"l/line/wait/") == waiting:
            await asyncio.sleep(0)
    return tasks


async def serve(holder, name, served):
    async with holder:
        served.append(name)


@pytest.mark.thorough
@ALL
@in_loop
async def test_waiters_are_served_in_order(db):
    for make in (lambda: Lock(db, b"l", ttl=LONG_S), lambda: Semaphore(db, b"l", 1, ttl=LONG_S)):
        served, holder = [], make()
        await holder.acquire()
        tasks = await line_up(db, [serve(make(), name, served) for name in range(5)])
        tasks.pop(2).cancel()
        tasks.pop(0).cancel()
        await holder.release()
        await asyncio.gather(serve(holder, "holder", served), *tasks)
        assert served == [1, 3, 4, "holder"]
        assert not await db.count(prefix=b"l/line/wait/")


@pytest.mark.thorough
@pytest.mark.parametrize("make", [Slow, slow_database])
@in_loop
async def test_a_waiter_does_not_poll(db):
    looks = []
    swap = db.compare_and_swap
    async with Lock(db, b"l", ttl=LONG_S):
        db.compare_and_swap = lambda *given, **named: looks.append(given) or swap(*given, **named)
        assert await Lock(db, b"l", ttl=LONG_S).acquire(0.3) is None
        assert len(looks) <= 2


@pytest.mark.thorough
@ALL
@in_loop
async def test_a_dead_holder_and_a_dead_waiter_are_passed(db):
    await db.put(b"l", b"0" * 32 + b"a dead holder", ttl=1)
    await QueueWait(db, b"l", [b"l"], 1)._stand()
    served = []
    await asyncio.gather(*await line_up(db, [serve(Lock(db, b"l", ttl=LONG_S), name, served) for name in "ab"]))
    assert served == ["a", "b"]


@ALL
@in_loop
async def test_a_waiter_that_was_passed_gets_its_place_back(db):
    slow, quick = (QueueWait(db, b"l", [b"l"], LONG_S) for _ in range(2))
    slow._ticket = await db.increment(b"l/line/last")
    assert await quick._stand() is None
    assert await slow._stand() is None
    await quick._leave()
    assert await Lock(db, b"l").acquire(0) is None


@pytest.mark.thorough
@ALL
@in_loop
async def test_a_cancellation_at_any_moment_leaves_nothing_behind(db):
    lock, semaphore = Lock(db, b"l", ttl=LONG_S), Semaphore(db, b"s", 1, ttl=LONG_S)
    queue = Queue(db, b"q/", deadline=LONG_S, tries_max=1)
    for turns in range(60):
        await queue.put(b"job")
        works = (serve(lock, 0, []), serve(semaphore, 0, []), queue.claim())
        tasks = [asyncio.ensure_future(work) for work in works]
        for _ in range(2):
            for _ in range(turns + 1):
                await asyncio.sleep(0)
            for task in tasks:
                task.cancel()
        *_, claimed = await asyncio.gather(*tasks, return_exceptions=True)
        job = await queue.claim(0) if tasks[2].cancelled() else claimed
        assert (job.tries, await lock.holder(), await db.get(b"s/0") or None) == (1, None, None)
        await job.done()
    assert not [task for task in asyncio.all_tasks() if task.get_name() == "flaredb-lease"]


@pytest.mark.thorough
@ALL
@in_loop
async def test_workers_share_the_jobs(db):
    done, enough, rng = [], asyncio.Event(), random.Random(1)

    async def work():
        queue = Queue(db, b"q/", tries_max=100)
        while job := await queue.claim():
            if rng.random() < 0.2:
                await job.retry()
                continue
            done.append(int(job.data))
            await job.done()
            if len(done) == 60:
                enough.set()

    workers = [asyncio.create_task(work()) for _ in range(4)]
    await asyncio.gather(*(Queue(db, b"q/").put(b"%d" % number) for number in range(60)))
    await enough.wait()
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    assert (sorted(done), await Queue(db, b"q/").count()) == (list(range(60)), 0)


@ALL
@in_loop
async def test_the_other_recipes(db):
    counter, limiter, stop, seen = Counter(db, b"c"), RateLimiter(db, b"r/", 1, 60), asyncio.Event(), []
    assert [await counter.add(2), await counter.value, await counter.reset()] == [2, 2, 2]
    assert [await limiter.allow("a"), await limiter.allow("a"), await limiter.wait("a") > 0] == [True, False, True]

    @Cache(db, b"cache/", ttl=60)
    async def twice(number: int) -> tuple[int, int]:
        seen.append(number)
        return number, number

    async def lead(term):
        seen.append((term.token > 0, await election.leader()))
        stop.set()

    assert await twice(7) == await twice(7) == (7, 7)
    election = Election(db, b"e", "me")
    await election.run(lead, stop)
    assert seen == [7, (True, "me")]
    with pytest.raises(TypeError, match="not a synchronous one"):
        Lock(MemoryDatabase(), b"l")


def test_a_lock_that_was_left_empty_on_tikv_is_free():
    async def run():
        db = LikeTikv()
        await db.put(b"l", b"")
        async with Lock(db, b"l", name="me"):
            assert await Lock(db, b"l").holder() == "me"
        assert await db.ttl(b"l") <= 1

    asyncio.run(run())
