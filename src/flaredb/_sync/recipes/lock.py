"""Generated from recipes/aio/lock.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import os
from datetime import timedelta
from types import TracebackType

from flaredb import Database
from flaredb._sync.interface.clients import timestamp_or_clock
from flaredb._sync.recipes.calls import DbOrView, Key, Txn, locate
from flaredb._sync.recipes.lease import Lease
from flaredb._sync.recipes.wait_queue import QueueWait
from flaredb.client.interface import now_s
from flaredb.model.notation import readable_key
from flaredb.recipes.acquisition import WaitQueueKeys
from flaredb.recipes.arguments import encoded_name, seconds_of
from flaredb.recipes.errors import LeaseLostError
from flaredb.recipes.threads import Event, caller_id, is_set_within, whole
from flaredb.recipes.tokens import RAW_WAIT_MS, least_token_at


class Lock:
    """A lock on ``key``, which waiters get in the order of asking. Not reentrant. Threads or tasks may share an object.

        with Lock(db, b"locks/report") as token:
            ...

    The holder renews it in the background. If it dies, the lock is free after ``ttl`` seconds. ``token`` is larger than
    that of every earlier holder: pass it on with what you write elsewhere, and refuse smaller ones there.
    """

    def __init__(self, db: DbOrView, key: Key, *, ttl: float | timedelta = 10, name: str = "") -> None:
        """``name`` is what ``holder`` returns to others."""
        self._db, self._key = locate(db, key, "the key")
        self._ttl = seconds_of(ttl)
        self._name = encoded_name(name)
        self._lease = Lease(self._db, self._key, self._ttl, self._name)
        self._user: object = None
        """The caller that has asked for ``_lease``."""
        self._callers_by_pid: dict[int, dict[Lease, Event]] = {}
        """A forked child neither has nor frees the lock of its parent."""
        self.token = 0
        """The token from the last time that this object acquired the lock."""

    @property
    def _callers(self) -> dict[Lease, Event]:
        """The callers of this object in the order of asking, each from the beginning of ``acquire`` to ``release``.

        The first has the turn. There is no mutex, which an interrupted caller could leave locked.
        """
        return self._callers_by_pid.setdefault(os.getpid(), {})

    @property
    def is_held(self) -> bool:
        """Whether this object has the lock now."""
        return self._lease.is_held

    @property
    def lost(self) -> Event:
        """An event that is set if the lock expires before it is released. Stop the work then."""
        return self._lease.lost

    def holder(self) -> str | None:
        """The name of the holder; None if the lock is free."""
        value = self._db.get(self._key)
        return Lease.name_in(value).decode() if value else None

    def require(self, txn: Txn) -> None:
        """Let a transaction commit only if this object has had the lock from now until then. Does no I/O.

        Errors, here or from the commit: LeaseLostError; ConflictError if the lock ends during the commit. Nothing is
        written then. TypeError for a lock on raw data, ValueError for a transaction of another database.
        """
        self._lease.require(txn)

    def acquire(self, timeout: float | timedelta | None = None) -> int | None:
        """Wait for the lock. Returns its token, or None after ``timeout`` seconds. Errors: ClientError.

        If the cluster does not answer, it can take longer, by the timeout of the client.
        """
        return self._acquire(None if timeout is None else seconds_of(timeout), None)

    def _acquire(self, timeout: float | None, stop: Event | None) -> int | None:
        due_s = None if timeout is None else now_s() + timeout
        if self._user == caller_id() and self._lease in self._callers:
            if self.is_held:
                raise RuntimeError("this thread or task already holds the lock")
            self.release()  # the lock was lost
        lease = Lease(self._db, self._key, self._ttl, self._name)

        def attempt(queue: WaitQueueKeys | None) -> int | None:
            if (token := self._take(lease, queue)) is None:
                return None
            lease.keep()
            return token

        token, since_s = None, now_s()
        waiter = QueueWait(self._db, self._key, [self._key], self._ttl)
        try:
            self._callers[lease] = called = Event()
            if not (is_first := next(iter(self._callers.copy())) is lease):
                is_first = is_set_within(called, timeout)
                if timeout != 0:
                    waiter.note_wait(since_s)
            if is_first:
                self._lease, self._user = lease, caller_id()
                token = waiter.wait(attempt, None if due_s is None else due_s - now_s(), stop)
        finally:
            if token is None:
                try:
                    whole(self._leave, lease)
                finally:
                    lease.is_left = True
        if token is not None:
            self.token = token
        return token

    def _take(self, lease: Lease, queue: WaitQueueKeys | None) -> int | None:
        """Try once to get the lease and a token."""
        db, counter = self._db, self._key + b"/token"
        if isinstance(db, Database):
            taken, token = Lease.take_any(db, [lease], queue, counter)
            return token if taken else None
        least = least_token_at(timestamp_or_clock(db, RAW_WAIT_MS))
        if not lease.take():
            return None
        token = db.increment(counter, idempotent=True)
        if token < least:
            token = db.maximum(counter, least)
        # Still the holder, so nobody else was between taking the lease and the number: numbers follow the order.
        return token if lease.renew() else None

    def release(self) -> None:
        """Free the lock. Any thread or task may do that."""
        lease = self._lease
        try:
            whole(self._leave, lease)
        finally:
            lease.is_left = True

    def _leave(self, lease: Lease) -> None:
        """Give up a caller's lease, and its turn or its wait for one."""
        callers = self._callers
        try:
            if lease in callers:
                lease.release()
        finally:
            callers.pop(lease, None)
            for called in list(callers.values())[:1]:
                called.set()

    def __enter__(self) -> int:
        token = self.acquire()
        assert token is not None, "without a timeout it waits"
        return token

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        """Free the lock. Errors: LeaseLostError if it had ended before."""
        try:
            was_held = self.is_held
        finally:  # even if it is interrupted just there
            self.release()
        if not was_held and error is None:
            raise LeaseLostError(
                f"the lock {readable_key(self._key)} was lost before its block ended: others may have had it meanwhile"
            )
