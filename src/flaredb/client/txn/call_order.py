"""Orders the calls of one transaction that are made at the same time, as by asyncio.gather or by several threads.

A call that writes or locks waits for servers between its read and its write, so it must run alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import TimeoutError, WrongLoopError
from flaredb.client.core.limits import Timeout
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.runtime.green_threads import new_reentrant_lock

if TYPE_CHECKING:
    from flaredb._sync.txn.runner import SyncRunner
    from flaredb.client.txn.aio_runner import AsyncRunner

POLL_S = 1.0


class AsyncCallOrder:
    """Calls take effect in the order in which they began. Reads that follow each other run together."""

    __slots__ = ("_client", "_current_task", "_lock", "_operations", "_owner", "_reads", "_reads_ended")

    def __init__(self, client: AsyncRunner, operations: TxnOperations) -> None:
        self._client = client
        self._operations = operations
        self._current_task = getattr(client, "_current_task", asyncio.current_task)  # the simulator has no event loop
        self._lock = asyncio.Lock()
        self._owner: asyncio.Task[Any] | None = None
        """The task that is inside ``alone``."""
        self._reads = 0
        self._reads_ended: asyncio.Event | None = None

    async def read[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        """Run a plan that only reads. It keeps its own deadline."""
        plan = self._operations.admitted(plan)
        if self._owner is not None and self._owner is self._current_task():
            return await self._client._run(plan)
        await self._lock.acquire()  # "async with" would run two more coroutines for every call
        self._reads += 1
        self._lock.release()
        try:
            return await self._client._run(plan)
        finally:
            self._reads -= 1
            if not self._reads and self._reads_ended is not None:
                self._reads_ended.set()

    async def change[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        """Run a plan alone."""
        plan = self._operations.admitted(plan)
        if self._owner is not None and self._owner is self._current_task():
            return await self._client._run(plan)
        await self._lock.acquire()
        try:
            if self._reads:
                await self._await_reads()
            return await self._client._run(plan)
        finally:
            self._lock.release()

    def alone(self) -> AbstractAsyncContextManager[None]:
        """Let the calls that this task makes in the block count as one. Not reentrant."""
        return self  # an asynchronous generator would cost every commit much more

    async def __aenter__(self) -> None:
        await self._lock.acquire()
        try:
            if self._reads:
                await self._await_reads()
            self._owner = self._current_task()
        except BaseException:
            self._lock.release()
            raise

    async def __aexit__(self, *_exception: object) -> None:
        self._owner = None
        self._lock.release()

    async def _await_reads(self) -> None:
        self._reads_ended = asyncio.Event()
        await self._reads_ended.wait()


class SyncCallOrder:
    """A lock that lets the calls which several threads make on one transaction run one after the other."""

    __slots__ = ("_client", "_is_running", "_lock", "_operations")

    def __init__(self, client: SyncRunner, operations: TxnOperations) -> None:
        self._client = client
        self._operations = operations
        self._lock = new_reentrant_lock()
        self._is_running = False

    def change[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        """Run a plan alone. Errors: WrongLoopError inside another call of the transaction; ForkError."""
        plan = self._operations.admitted(plan)
        timeout = self._acquire(timeout)
        was_running = self._is_running
        try:
            if was_running:
                raise WrongLoopError(
                    "this call has interrupted another one of the same transaction, from a signal handler or a "
                    "finalizer, and was not carried out; give it a transaction of its own"
                )
            self._is_running = True
            return self._client._run(plan, timeout)
        finally:
            self._is_running = was_running
            self._lock.release()

    read = change

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Let the calls that this thread makes in the block count as one."""
        self._acquire(None)
        try:
            yield
        finally:
            self._lock.release()

    def _acquire(self, timeout: Timeout) -> float:
        """Returns the call's timeout. Errors: TimeoutError; ForkError in a child, which lacks the holder's thread."""
        timeout = left_s = self._operations.seconds_for(timeout)
        while not self._lock.acquire(timeout=max(0, min(left_s, POLL_S))):
            self._operations.core.now_ms()
            if (left_s := left_s - POLL_S) <= 0:
                raise TimeoutError("the deadline passed while another call of this transaction ran in another thread")
        return timeout
