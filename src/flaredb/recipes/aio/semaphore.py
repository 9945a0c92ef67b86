"""Limits how many processes do something at the same time."""

from __future__ import annotations

import os
from datetime import timedelta
from types import TracebackType

from flaredb.aio import Database
from flaredb.recipes.acquisition import WaitQueueKeys
from flaredb.recipes.aio.calls import DbOrView, Key, Txn, locate
from flaredb.recipes.aio.lease import Lease
from flaredb.recipes.aio.tasks import Event, whole
from flaredb.recipes.aio.wait_queue import QueueWait
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.errors import LeaseLostError


class Semaphore:
    """At most ``count`` holders at a time, in the order of asking. All users of a ``key`` must give the same count.

        async with Semaphore(db, b"semaphores/mail", 5):
            ...

    Each object is one holder: make one for each thread or task. A holder that dies makes room after ``ttl`` seconds.
    """

    def __init__(self, db: DbOrView, key: Key, count: int, *, ttl: float | timedelta = 10) -> None:
        ttl = seconds_of(ttl)
        check_at_least(1, count=count, ttl=ttl)
        self._db, self._key = locate(db, key, "the key")
        self._places = [self._key + b"/%d" % number for number in range(count)]
        self._ttl = ttl
        self._lease: Lease | None = None
        self._used_in = 0
        """The process's id, from the beginning of ``acquire`` to ``release``: a forked child has no place yet."""

    @property
    def lost(self) -> Event:
        """An event that is set if the slot expires before it is released. Call ``acquire`` first."""
        assert self._lease is not None, "acquire first"
        return self._lease.lost

    def require(self, txn: Txn) -> None:
        """Let a transaction commit only if this object holds its slot until then; see Lock.require."""
        (self._lease or Lease(self._db, self._key, self._ttl)).require(txn)

    async def acquire(self, timeout: float | timedelta | None = None) -> bool:
        """Wait for a slot. Returns False after ``timeout`` seconds. Errors: ClientError."""
        timeout = None if timeout is None else seconds_of(timeout)
        leases = [Lease(self._db, place, self._ttl) for place in self._places]

        async def attempt(queue: WaitQueueKeys | None) -> Lease | None:
            if isinstance(self._db, Database):
                taken, _ = await Lease.take_any(self._db, leases, queue)
                if taken is not None:
                    taken.keep()
                return taken
            for lease, holder in zip(leases, await self._db.get_many(self._places), strict=True):
                if (not holder or lease.is_in_doubt) and await lease.take():
                    lease.keep()
                    return lease
            return None

        async def release_others() -> None:
            for lease in leases:
                if lease is not self._lease:
                    await lease.release()

        if (pid := os.getpid()) == self._used_in:
            raise RuntimeError("this object already holds a slot, or waits for one: make an object for each holder")
        self._used_in = pid
        try:
            self._lease = await QueueWait(self._db, self._key, self._places, self._ttl).wait(attempt, timeout)
            await whole(release_others())
        except BaseException:
            self._lease = None
            await whole(release_others())
            raise
        finally:
            if self._lease is None:
                self._used_in = 0
                for lease in leases:
                    lease.is_left = True
        return self._lease is not None

    async def release(self) -> None:
        """Release the slot."""
        lease = self._lease
        try:
            await whole(self._release())
        finally:
            if lease is not None:
                lease.is_left = True

    async def _release(self) -> None:
        lease, self._lease = self._lease, None
        if lease is not None and not lease.is_inherited:
            try:
                await lease.release()
            finally:
                self._used_in = 0

    async def __aenter__(self) -> Semaphore:
        await self.acquire()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        """Release the slot. Errors: LeaseLostError if it had ended before."""
        try:
            was_held = self._lease is not None and self._lease.is_held
        finally:  # even if it is interrupted just there
            await self.release()
        if not was_held and error is None:
            raise LeaseLostError("the slot was lost before its block ended: others may have had it meanwhile")
