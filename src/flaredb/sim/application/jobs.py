"""A queue whose workers finish each job in a transaction. Every job that was put is done exactly once.

A recurring job has a key, so there is never a second one, however many processes schedule it.
"""

import asyncio
from datetime import UTC, datetime
from random import Random

from flaredb import aio
from flaredb.recipes.aio import Job, Queue
from flaredb.sim.application.part import Call, Connection, Part, expect

DEADLINE_S = 1
RECURRING = b"app/recurring"
PAST = datetime(1970, 1, 1, tzinfo=UTC)


def _queue(db: aio.Database) -> Queue[bytes]:
    return Queue(db, b"app/jobs/", deadline=DEADLINE_S, tries_max=1_000)


class Jobs(Part):
    """A job's data is the key that counts how often it was done."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._confirmed: list[bytes] = []
        self._finished: set[bytes] = set()

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.put, self.schedule, self.work, self.work]

    async def audit(self, on: Connection) -> None:
        """See Part."""
        while await on.declared(_queue).count():
            if job := await on.declared(_queue).claim(timeout=DEADLINE_S):
                await self._finish(on, job, recurs=False)
        done = {key: count async for key, count in on.db.scan(prefix=b"app/done/")}
        for key in (*self._confirmed, *done):
            expect(done.get(key) == b"1", f"a job is done {int(done.get(key, 0))} times: {key!r}")

    async def put(self, on: Connection) -> None:
        """Add a job, by itself or in a transaction."""
        data, delay = b"app/done/%x" % self.rng.getrandbits(48), self.rng.choice((0, 0, 0.2))
        if self.rng.random() < 0.5:
            await on.declared(_queue).put(data, delay=delay)
        else:
            await on.db.run_transaction(lambda txn: on.declared(_queue).put(data, txn=txn, delay=delay))
        self._confirmed.append(data)

    async def schedule(self, on: Connection) -> None:
        """Put the recurring job, as a program does at each start. Whoever finishes it puts the next."""
        queue = on.declared(_queue)
        await queue.put(RECURRING, key=RECURRING, at=PAST)
        count = [data async for _, data in on.db.scan(prefix=b"app/jobs/job/")].count(RECURRING)
        expect(count == 1, f"{count} jobs have the same key")

    async def work(self, on: Connection) -> None:
        """Claim a job, and finish it in time or too late, or give it back."""
        if job := await on.declared(_queue).claim(timeout=self.rng.choice((0, 0.1))):
            if (dice := self.rng.random()) < 0.2:
                await job.retry()
            else:
                await asyncio.sleep(1.3 * DEADLINE_S if dice < 0.3 else 0)
                await self._finish(on, job, recurs=True)

    async def _finish(self, on: Connection, job: Job[bytes], recurs: bool) -> None:
        async with on.db.transaction() as txn:
            await job.done(txn=txn)
            await txn.add(job.data, 1)
            if recurs and job.data == RECURRING:
                await on.declared(_queue).put(RECURRING, key=RECURRING, delay=0.2, txn=txn)
        expect(job.id not in self._finished, f"a job is done again after its confirmed end: {job.data!r}")
        self._finished.add(job.id)
