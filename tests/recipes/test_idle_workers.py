"""Workers that wait for jobs take turns at a real store."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from flaredb import aio
from flaredb.recipes.aio import Queue
from flaredb.recipes.aio.calls import Alarm
from flaredb.recipes.aio.database_claims import DatabaseClaims
from flaredb.testing import Cluster
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

WORKERS, JOBS = 40, 10


@pytest.fixture(scope="module")
def url():
    with Cluster(1, split_keys=["split/due/0"]) as cluster:
        yield cluster.url


@pytest.fixture
def counts(monkeypatch):
    """Of the waits that have begun and ended, and of the jobs that workers have asked for."""
    counts, wait, take = Counter(), Alarm.wait_in_turn, DatabaseClaims._take_first

    async def counted_wait(*given):
        counts["waiting"] += 1
        try:
            return await wait(*given)
        finally:
            counts["waiting"] -= 1

    def counted_take(*given):
        counts["takes"] += 1
        return take(*given)

    monkeypatch.setattr(Alarm, "wait_in_turn", counted_wait)
    monkeypatch.setattr(DatabaseClaims, "_take_first", counted_take)
    return counts


@asynccontextmanager
async def waiting(db, prefix, counts, workers):
    """Yields tasks that wait for one job each."""
    before = counts["waiting"]
    tasks = [asyncio.create_task(Queue(db, prefix).claim()) for _ in range(workers)]
    try:
        while counts["waiting"] < before + workers:
            await asyncio.sleep(0.01)
        await db.get(prefix)
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def run(url, test):
    async def opened():
        async with asyncio.timeout(HANG_S), aio.open(url, timeout=HANG_S) as db:
            await test(db)

    asyncio.run(opened())


@pytest.mark.parametrize("delay", [0, 0.2])
def test_a_job_wakes_few_of_the_waiting_workers(url, counts, delay):
    async def test(db):
        prefix = b"few %f/" % delay
        async with waiting(db, prefix, counts, WORKERS) as tasks:
            claimed = aiter(asyncio.as_completed(tasks))
            for number in range(JOBS):
                await Queue(db, prefix).put(b"%d" % number, delay=delay)
                assert (await (await anext(claimed))).data == b"%d" % number
        assert 0 < counts["takes"] < JOBS * WORKERS / 8

    run(url, test)


@pytest.mark.parametrize("prefix", [b"whole/", b"split/"])
@pytest.mark.parametrize("delay", [0, 0.2])
def test_a_burst_reaches_all_workers_although_the_newest_have_left(url, counts, monkeypatch, prefix, delay):
    monkeypatch.setattr("flaredb.recipes.aio.database_claims.HORIZON_S", 10 * HANG_S)

    async def test(db):
        async with waiting(db, prefix, counts, JOBS) as tasks:
            async with waiting(db, prefix, counts, 2 * JOBS):
                pass
            async with db.transaction() as txn:
                ids = {await Queue(db, prefix).put(b"job", txn=txn, delay=delay) for _ in range(JOBS)}
            jobs = await asyncio.gather(*tasks)
        assert {job.id for job in jobs} == ids
        for job in jobs:
            await job.done()

    run(url, test)
