"""The wait queue of a lock or semaphore (docs/design/tables.md#recipes).

It only decides who may try next. Who holds the lock is decided by the lease alone, so clients that know no wait queue,
and a waiter that was wrongly taken for dead, can disturb the order but never make two holders.
"""

import contextlib
import logging
from collections.abc import Callable, Coroutine
from typing import Any

from flaredb.aio import Database
from flaredb.client.interface import BegunWork, now_s
from flaredb.client.interface.aio_clients import count_wait
from flaredb.client.interface.plans import repeatable
from flaredb.errors import ClientError, ConnectionError, DiskFullError
from flaredb.recipes.acquisition import WaitQueueKeys
from flaredb.recipes.aio.calls import POLL_S, Alarm, seconds_until
from flaredb.recipes.aio.tasks import Db, Event, is_set_within, whole

log = logging.getLogger(__name__)

STOP_S = 1.0
"""How often a waiter checks whether ``stop`` is set."""

TIMED_PLACES_MAX = 8
"""For so many places the first waiter asks when they expire. With more it notices that when it renews its ticket."""


class QueueWait:
    """One wait for one of ``places``, the keys of leases.

    Keys below ``key``/line/: last, the last ticket given out; wait/TICKET, a waiter, which expires unless renewed;
    first, the ticket before which nobody waits, so that no scan passes the deleted keys of earlier waiters.
    Each waiter watches the one before it, and the first watches the places.
    """

    def __init__(self, db: Db, key: bytes, places: list[bytes], ttl: float) -> None:
        self._db, self._name = db, key
        self._keys = WaitQueueKeys(*(key + b"/line/" + name for name in (b"first", b"last", b"wait/")))
        self._first, self._last, self._key = self._keys.first, self._keys.last, self._keys.of
        self._places = places
        self._ttl = ttl
        self._ticket = 0
        """0: not in the wait queue."""
        self._renew_s = 0.0
        """When the ticket is to be renewed."""
        self._is_first = False
        self._alarm: Alarm | None = None

    async def wait[T](
        self,
        attempt: Callable[[WaitQueueKeys | None], Coroutine[Any, Any, T | None]],
        timeout: float | None,
        stop: Event | None = None,
    ) -> T | None:
        """Call ``attempt`` whenever it is this waiter's turn and a place may be free, until it returns something.

        Before it has entered the wait queue, ``attempt`` gets its keys. In a database it must check that nobody waits.

        None after ``timeout`` seconds, or soon after ``stop`` is set. Errors: a ClientError that no repetition can
        cure; DiskFullError. ConnectionError with ``never_connected``: after ``timeout``, or without one at once.
        """
        due_s = None if timeout is None else now_s() + timeout
        since_s = None if stop else now_s()  # the candidates of an election are meant to wait
        stop = stop or Event()
        is_logged = False
        try:
            while True:
                unreached = None
                try:
                    with repeatable():
                        found = await self._step(attempt, due_s, stop)
                    if found is not None:
                        return found
                except ClientError as error:
                    if isinstance(error, ConnectionError) and error.never_connected:
                        unreached = error
                    is_final = isinstance(error, DiskFullError) or not (error.retryable or error.undetermined)
                    if is_final or (unreached and due_s is None):
                        raise
                    if not is_logged:
                        log.warning("waiting for a lease, but the cluster does not answer: %s", error)
                    is_logged, self._alarm = True, None
                    await is_set_within(stop, max(0, seconds_until(due_s, POLL_S)))
                if stop.is_set() or seconds_until(due_s, 1) <= 0:
                    if unreached:
                        raise unreached
                    return None
        finally:
            await whole(self._leave(since_s))

    async def note_wait(self, since_s: float) -> None:
        """In a database, count a wait that ends now."""
        if isinstance(self._db, Database):
            with contextlib.suppress(ClientError):
                await count_wait(self._db, self._name, now_s() - since_s)

    async def _step[T](
        self, attempt: Callable[[WaitQueueKeys | None], Coroutine[Any, Any, T | None]], due_s: float | None, stop: Event
    ) -> T | None:
        """Try if it is this waiter's turn; else wait until it may be."""
        if not self._ticket:
            may_try = isinstance(self._db, Database) or await self._is_empty()
            found = await whole(attempt(self._keys)) if may_try else None
            if found is not None or seconds_until(due_s, 1) <= 0:
                return found
        with BegunWork():
            ahead = await whole(self._stand())
        awaited = [ahead] if ahead else self._places
        bounds = min(awaited), max(awaited) + b"\x00"
        if self._alarm is None or self._alarm.range != bounds:
            self._alarm = Alarm(self._db, *bounds)
        if not self._alarm.is_set:
            await self._alarm.set()
        if not ahead and (found := await whole(attempt(None))) is not None:
            return found
        # The stores report an expiry only when they delete the key, seconds later.
        wake_s = self._renew_s
        for key in awaited if len(awaited) <= TIMED_PLACES_MAX else ():
            wake_s = min(wake_s, (await self._db.ttl(key) or 0) + now_s())
        while not stop.is_set() and (left_s := seconds_until(due_s, wake_s - now_s())) > 0:
            if await self._alarm.wait(min(left_s, STOP_S), lambda _key, value: not value):
                break
        return None

    async def _is_empty(self) -> bool:
        first, last = (int(value or 0) for value in await self._db.get_many([self._first, self._last]))
        if not last or first > last:
            return True
        if await self._last_before(first, last + 1):
            return False
        await self._db.maximum(self._first, last + 1)
        return True

    async def _stand(self) -> bytes | None:
        """Enter the wait queue or stay in it. Returns the key of the waiter before this one; None if there is none."""
        if not self._ticket:
            self._ticket = await self._db.increment(self._last, idempotent=True)
        if now_s() >= self._renew_s:
            self._is_first, renew_s = False, now_s() + self._ttl / 3
            await self._db.put(self._key(self._ticket), b"waits", ttl=self._ttl, idempotent=True)
            self._renew_s = renew_s
        first = int(await self._db.get(self._first) or 0)
        if first > self._ticket:  # others have passed this ticket before its key was written
            first = await self._db.minimum(self._first, self._ticket)
        if self._is_first:
            return None
        ahead = await self._last_before(first, self._ticket)
        if ahead is None and first < self._ticket:
            await self._db.maximum(self._first, self._ticket)
        self._is_first = ahead is None
        return ahead

    async def _last_before(self, first: int, ticket: int) -> bytes | None:
        async for key in self._db.scan(self._key(first), self._key(ticket), reverse=True, keys_only=True, limit=1):
            return key
        return None

    async def _leave(self, since_s: float | None = None) -> None:
        ticket, self._ticket = self._ticket, 0
        if ticket:
            with contextlib.suppress(ClientError), BegunWork(), repeatable():  # then it expires
                await self._db.delete(self._key(ticket), idempotent=True)
            if since_s is not None:
                await self.note_wait(since_s)
