"""Jobs for any number of workers. A job whose worker dies is given to another one."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import timedelta

from flaredb.client.clock import now_s
from flaredb.client.core.limits import as_bytes
from flaredb.client.database.aio_database import Database
from flaredb.errors import ClientError
from flaredb.recipes.aio.calls import Txn, transaction_of
from flaredb.recipes.aio.database_jobs import DatabaseJobs
from flaredb.recipes.aio.raw_jobs import RawJobs
from flaredb.recipes.aio.tasks import Counted, Db, check_client, whole
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.claims import Claim


@dataclass
class Job:
    """A job that this worker has claimed."""

    id: bytes
    data: bytes
    tries: int
    """How often the job was claimed, this time included."""

    _queue: Queue = field(repr=False)
    _owner: bytes = field(repr=False)

    async def done(self, *, txn: Txn | None = None) -> None:
        """Remove the job: its work is done.

        With ``txn`` it is removed by that transaction's commit, and of all transactions that do so only one commits.
        Errors then: LeaseLostError if the job has gone to another worker, was given back, or is done.
        """
        await self._queue.finish(self.id, self._owner, txn=txn)

    async def retry(self, after: float | timedelta = 0) -> None:
        """Give the job back. Another worker can claim it after ``after`` seconds."""
        await self._queue.give_back(self.id, self._owner, after)

    async def extend(self, deadline: float | timedelta) -> bool:
        """Keep the job for ``deadline`` seconds from now. False if the claim has expired: another may work on it."""
        return await self._queue.extend(self.id, self._owner, deadline)


class Queue(Counted):
    """A queue below ``prefix``. Threads or tasks may share an object; one that is kept finds jobs with less work."""

    def __init__(self, db: Db, prefix: bytes, *, deadline: float | timedelta = 60, tries_max: int = 5) -> None:
        """``deadline``: seconds until a claimed job goes to another worker. ``tries_max``: a job that was claimed so
        often and not done becomes a dead letter.
        """
        prefix, deadline = as_bytes(prefix, "the prefix"), seconds_of(deadline)
        check_at_least(1, deadline=deadline, tries_max=tries_max)
        self._db = check_client(db)
        self._prefix = prefix
        self._jobs = (
            DatabaseJobs(db, prefix, deadline, tries_max)
            if isinstance(db, Database)
            else RawJobs(db, prefix, deadline, tries_max)
        )

    async def put(self, data: bytes, *, txn: Txn | None = None) -> bytes:
        """Add a job and return its id. With ``txn`` the job exists if and when that transaction commits.

        Errors: ClientError; if it is undetermined, the job may have been added. TypeError for ``txn`` on raw data.
        """
        if txn is None:
            return await self._jobs.put(data)
        joined = transaction_of(self._db, txn)
        assert isinstance(self._jobs, DatabaseJobs)
        return await self._jobs.put_in(joined, data)

    async def claim(self, timeout: float | None = None) -> Job | None:
        """Wait for a job, about in the order in which they were put. None after ``timeout`` seconds."""
        claims: list[Claim] = []
        try:
            await self._jobs.claim(claims, None if timeout is None else now_s() + timeout)
            return next((Job(claim.id, claim.data, claim.tries, self, claim.owner) for claim in claims), None)
        except BaseException:  # such as a cancellation: nobody will work on it
            for claim in claims:
                with contextlib.suppress(ClientError):
                    await whole(self._jobs.unclaim(claim))
            raise

    async def count(self) -> int:
        """The number of jobs that are not done, claimed ones included. Reads all their keys."""
        return await self._db.count(prefix=self._prefix + b"job/")

    async def dead_letters(self) -> AsyncIterator[tuple[bytes, bytes]]:
        """(id, data) of jobs that were given up."""
        stem = self._prefix + b"dead/"
        async for key, data in self._db.scan(prefix=stem):
            yield key.removeprefix(stem), data

    async def revive(self, job_id: bytes) -> None:
        """Make a job of a dead letter again."""
        await whole(self._jobs.revive(job_id))

    # ------------------------------------------------ what jobs call

    async def finish(self, job_id: bytes, owner: bytes, *, txn: Txn | None = None) -> None:
        """Remove a job."""
        if txn is None:
            await whole(self._jobs.finish(job_id, owner))
            return
        joined = transaction_of(self._db, txn)
        assert isinstance(self._jobs, DatabaseJobs)
        await self._jobs.finish_in(joined, job_id, owner)

    async def give_back(self, job_id: bytes, owner: bytes, after: float | timedelta) -> None:
        """End a claim at once, or after ``after`` seconds."""
        after = seconds_of(after)
        check_at_least(0, after=after)
        await whole(self._jobs.give_back(job_id, owner, after))

    async def extend(self, job_id: bytes, owner: bytes, deadline: float | timedelta) -> bool:
        """Prolong a claim. False if it has expired."""
        deadline = seconds_of(deadline)
        if not deadline > 0:
            raise ValueError(f"deadline must be above 0, not {deadline}")
        return await self._jobs.extend(job_id, owner, deadline)
