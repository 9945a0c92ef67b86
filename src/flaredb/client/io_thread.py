"""A thread that runs plans of a synchronous client, on an event loop and connections that nobody else touches (ADR 54).

Other threads only add to its queue and wake it. They hold no lock for that, so they may be interrupted anywhere.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import deque
from collections.abc import Callable
from typing import Any

from flaredb.client import thread_context
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.driver import Driver, make_core, transaction_code
from flaredb.client.poll_loop import DescriptorsClosedError, PollLoop

CLOSE_DEADLINE_S = 10.0


class Call:
    """A plan on its way to an I/O thread, and then its outcome."""

    __slots__ = ("error", "is_given_up", "is_over", "lock", "offered_to", "taken_by", "unstarted", "value")

    offered_to: IoThread
    """The last thread that it was offered to."""

    def __init__(self, plan: Plan[Any], lock: Any) -> None:
        """``lock``: a new one. It is held until the plan ends."""
        self.unstarted = [plan]
        """Whoever pops the plan has it, so a call can be offered to several threads and still runs once."""

        self.taken_by: IoThread | None = None
        self.lock = lock
        self.is_over = self.is_given_up = False
        self.value: Any = None
        self.error: BaseException | None = None
        lock.acquire()

    def take(self) -> Plan[Any] | None:
        """The plan, for the first who asks."""
        try:
            return self.unstarted.pop()
        except IndexError:
            return None

    def done(self) -> bool:
        """True if the caller has stopped waiting."""
        return self.is_given_up

    def set_result(self, result: Any, /) -> None:
        """Take the plan's result."""
        self.value = result
        self.is_over = True
        self.lock.release()

    def set_exception(self, error: BaseException, /) -> None:
        """Take the error that the plan raised."""
        self.error = error
        self.set_result(None)


class IoThread:
    """The state of one I/O thread. ``offer``, ``wake`` and ``close`` are safe anywhere."""

    def __init__(
        self, clients_core: Core, has_own_core: bool, sibling: IoThread | None, on_end: Any, blocks_hub: bool = False
    ) -> None:
        """``sibling``: an earlier thread of the client. This one keeps to its cluster, and takes over its open
        transactions if it has ended. ``on_end``: a new lock. It is held until the thread ends.
        """
        self._clients_core = clients_core
        self._core = make_core(clients_core.options) if has_own_core else clients_core
        self.own_core: Callable[[Core], Core] | None = self._own_core if has_own_core else None
        self._sibling = sibling
        self._pid = os.getpid()
        self._queue: deque[Call] = deque()
        self._loop = PollLoop(self._take_calls, blocks_hub)  # type: ignore[abstract]
        self._driver: Driver | None = None
        self._is_closing = False
        self._closing: asyncio.Task[None] | None = None
        self.wakes = 0
        """How often it has looked at its queue."""

        self._woken_at = -1
        self.blocked_at = -1
        """``wakes`` when a caller last found it blocked."""

        self.has_ended = False
        self.on_end = on_end
        on_end.acquire()

    def offer(self, call: Call) -> None:
        """Have the call run, unless another thread takes it first."""
        call.offered_to = self
        self._queue.append(call)
        wakes = self.wakes
        if self._woken_at != wakes:
            self._loop.wake()
            self._woken_at = wakes  # only now: the caller may be interrupted before

    def wake(self) -> None:
        """Have it count a wake, unless it is blocked."""
        self._loop.wake()

    def close(self) -> None:
        """Have it close its connections and end."""
        self._is_closing = True
        self._loop.wake()

    def serve(self, only: Call | None = None) -> None:
        """The thread's work, until it is closed, or until the call ``only`` and what it leaves behind have ended."""
        thread_context.current.set(self)
        loop = self._loop
        try:
            while self._closing is None or not self._closing.done():
                events = loop.wait()
                if self._pid != os.getpid():  # a greenlet survives a fork
                    return
                loop.run_once(events)
                if only is not None and only.is_over and not self._is_closing:
                    self.close()
        except DescriptorsClosedError:
            pass
        finally:
            if self._pid == os.getpid() and (only is not None or not sys.is_finalizing()):
                self._end()

    def _take_calls(self) -> None:
        self.wakes += 1  # before the queue is read: a caller that has seen the former count is in it
        queue = self._queue
        for _ in range(len(queue)):
            call = queue.popleft()
            if (plan := call.take()) is not None:
                call.taken_by = self
                try:
                    driver = self._driver or self._connect()
                except Exception as error:
                    call.set_exception(error)
                else:
                    driver.start(plan, call)
        if self._is_closing and self._closing is None:
            self._closing = self._loop.create_task(self._close())

    def _connect(self) -> Driver:
        """Errors: ConfigError."""
        driver = self._driver = Driver(self._core, self._loop)
        sibling = self._sibling
        while sibling is not None and sibling._driver is None:
            sibling = sibling._sibling
        if sibling is not None and sibling._driver is not None:
            driver.learn_from(sibling._driver)
            if sibling.has_ended and sibling._core.txn is not None:
                driver.transactional().take_over_from(sibling._core)
        return driver

    def _own_core(self, core: Core) -> Core:
        if core is self._clients_core:
            return self._core
        if core is self._clients_core.txn:
            return self._core.txn or transaction_code().txn_core(self._core)
        return core  # another client's, or that of the parent process

    async def _close(self) -> None:
        self._core.is_closing = self._clients_core.is_closing
        if self._driver is not None:
            async with asyncio.timeout(CLOSE_DEADLINE_S):
                await self._driver.close()

    def _end(self) -> None:
        """Plans that are still under way end with ClosedError at their next step."""
        try:
            if self._driver is not None:
                self._driver.closed = True
            self._loop.close()
        finally:
            self.has_ended = True
            self.on_end.release()
