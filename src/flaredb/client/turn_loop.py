"""A small asyncio event loop that threads run in turns (ADR 54).

Unlike asyncio's own loops it is tied to no thread, keeps nothing in the kernel that a fork would share, and is "the
running loop" only while it calls back: greenlets that run while it waits do not see it.
"""

from __future__ import annotations

import _thread
import asyncio
import logging
import select
import socket
import sys
import time
from asyncio import _get_running_loop, _set_running_loop
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from heapq import heapify, heappop, heappush
from itertools import count
from math import ceil
from typing import Any

from flaredb.rpc.descriptors import own

READ, WRITE = 1, 4
"""POLLIN and POLLOUT."""

TIMERS_MIN = 64
"""Cancelled timers are removed when the heap has doubled, from this size on."""

log = logging.getLogger(__name__)

Events = list[tuple[int, int]]


class _Handle:
    """A callback that can be cancelled."""

    __slots__ = ("arguments", "callback", "context")

    def __init__(self, callback: Callable[..., object], arguments: tuple[Any, ...], context: Context | None) -> None:
        self.callback: Callable[..., object] | None = callback
        self.arguments = arguments
        self.context = context

    def cancel(self) -> None:
        self.callback, self.arguments = None, ()

    def run(self) -> None:
        if self.callback is None:
            return
        if self.context is None:
            self.callback(*self.arguments)
        else:
            self.context.run(self.callback, *self.arguments)


class _Select:
    """``select.poll`` where there is none: with eventlet, and on Windows."""

    def __init__(self) -> None:
        self._masks: dict[int, int] = {}
        self.register = self._masks.__setitem__
        self.unregister = self._masks.pop

    def poll(self, timeout_ms: int) -> Events:
        readers, writers = ([fd for fd, mask in self._masks.items() if mask & bit] for bit in (READ, WRITE))
        readable, writable, failed = select.select(readers, writers, writers, timeout_ms / 1000)
        return [*((fd, READ) for fd in readable), *((fd, WRITE) for fd in (*writable, *failed))]


def new_poll(masks: dict[int, int]) -> Any:
    """A poll object for these file descriptors. ``select`` is looked at now, because gevent may have patched it."""
    poll = getattr(select, "poll", _Select)()
    for fd, mask in masks.items():
        poll.register(fd, mask)
    return poll


class _Pair:
    """Two connected sockets. They close with the last reference, so never under a thread that uses them."""

    def __init__(self) -> None:
        self.ends = tuple(map(own, socket.socketpair()))

    def __del__(self) -> None:
        for end in getattr(self, "ends", ()):
            end.close()


class Bell:
    """Wakes a thread that polls ``fd``."""

    def __init__(self) -> None:
        pair = _Pair()
        self._pair: _Pair | None = pair
        self.fd = pair.ends[0].fileno()

    def ring(self) -> None:
        """Safe in any thread, also after ``close``."""
        try:
            if (pair := self._pair) is not None:
                pair.ends[1].send(b"\0")
        except OSError as error:
            if error.errno is None:
                raise  # a signal handler's TimeoutError

    def reset(self) -> None:
        """Forget the rings so far."""
        if (pair := self._pair) is not None:
            with suppress(BlockingIOError):
                pair.ends[0].recv(4096)

    def close(self) -> None:
        """Free the sockets."""
        self._pair = None


class TurnLoop(asyncio.AbstractEventLoop):
    """As much of an event loop as tasks, futures and rpc/ need. One thread at a time uses it."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """``wake`` is called by any thread that has added to ``ready``."""
        self.ready: deque[_Handle] = deque()
        """What ``call_soon`` has scheduled: mostly steps of tasks."""

        self.gathered: deque[Callable[[], None]] = deque()
        self.before_waiting = self.gathered.append
        self.masks: dict[int, int] = {}
        self.poll = new_poll({})
        self.is_shareable = not isinstance(self.poll, _Select)
        """Whether two threads may wait for one socket; eventlet refuses that."""

        self.is_strict = False
        """A caller runs the loop. Unexpected errors must reach it: they may come from a signal handler."""

        self.tasks: set[asyncio.Task[Any]] = set()
        self.time = time.monotonic  # type: ignore[method-assign]
        self._wake = wake
        self._readers: dict[int, Callable[[], object]] = {}
        self._writers: dict[int, Callable[[], object]] = {}
        self._timers: list[tuple[float, int, _Handle]] = []
        self._timers_max = TIMERS_MIN
        self._numbers = count()
        self._is_closed = False

    # ------------------------------------------------------------ turns

    def timeout_ms(self) -> int:
        """How long a poll may wait for the sake of timers."""
        timers = self._timers
        while timers and timers[0][2].callback is None:
            heappop(timers)
        wait_s = timers[0][0] - time.monotonic() if timers else 60.0
        return ceil(wait_s * 1000) if wait_s > 0 else 0

    def dispatch(self, events: Events) -> None:
        """Call back for the events of a poll and for timers that are due, and send what has gathered.

        Pre: this is the running loop. Errors: those of the callbacks; what was left out then is done the next time.
        """
        for fd, mask in events:
            if mask != WRITE and (callback := self._readers.get(fd)) is not None:
                callback()
            if mask != READ and (callback := self._writers.get(fd)) is not None:
                callback()
        timers = self._timers
        if timers:
            now_s = time.monotonic()
            while timers and timers[0][0] <= now_s:
                heappop(timers)[2].run()
        gathered = self.gathered
        while gathered:
            gathered.popleft()()

    def turn(self, events: Events, work: deque[Callable[[], None]]) -> None:
        """Like ``dispatch``, and run ``work`` and what is ready. Errors are logged."""
        outer = _get_running_loop()
        _set_running_loop(self)
        try:
            self.dispatch(events)
            for _ in range(len(work)):
                work.popleft()()
            for _ in range(len(self.ready)):
                self.ready.popleft().run()
            while self.gathered:
                self.gathered.popleft()()
        except Exception as error:
            self.call_exception_handler({"message": "a callback of the client failed", "exception": error})
            self._wake()  # for what was left out
        finally:
            _set_running_loop(outer)

    # ------------------------------------------------------------ asyncio's interface

    def call_soon(self, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        handle = _Handle(callback, arguments, context)
        self.ready.append(handle)
        return handle

    def call_soon_threadsafe(self, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        handle = self.call_soon(callback, *arguments, context=context)
        self._wake()
        return handle

    def call_later(self, delay: float, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        return self.call_at(time.monotonic() + delay, callback, *arguments, context=context)

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        timers, handle = self._timers, _Handle(callback, arguments, context)
        if len(timers) >= self._timers_max:
            timers[:] = [timer for timer in timers if timer[2].callback is not None]
            heapify(timers)
            self._timers_max = max(TIMERS_MIN, 2 * len(timers))
        heappush(timers, (when, next(self._numbers), handle))
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        """See asyncio."""
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """See asyncio."""
        task = asyncio.Task(coro, loop=self, **options)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def add_reader(self, fd: Any, callback: Any) -> None:  # type: ignore[override]
        """See asyncio."""
        self._readers[fd] = callback
        self._register(fd)

    def add_writer(self, fd: Any, callback: Any) -> None:  # type: ignore[override]
        """See asyncio."""
        self._writers[fd] = callback
        self._register(fd)

    def remove_reader(self, fd: Any) -> bool:
        """See asyncio."""
        found = self._readers.pop(fd, None)
        self._register(fd)
        return found is not None

    def remove_writer(self, fd: Any) -> bool:
        """See asyncio."""
        found = self._writers.pop(fd, None)
        self._register(fd)
        return found is not None

    def _register(self, fd: int) -> None:
        if mask := READ * (fd in self._readers) | WRITE * (fd in self._writers):
            self.masks[fd] = mask
            self.poll.register(fd, mask)
        elif self.masks.pop(fd, 0):
            self.poll.unregister(fd)

    def run_in_executor(self, _executor: Any, function: Any, *arguments: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run a function in a thread of its own; at the end of the process, where there are none, at once."""
        future = self.create_future()

        def settle(setter: Callable[[Any], None], outcome: Any) -> None:
            if not future.done():
                setter(outcome)

        def work() -> None:
            try:
                self.call_soon_threadsafe(settle, future.set_result, function(*arguments))
            except Exception as error:
                self.call_soon_threadsafe(settle, future.set_exception, error)

        if not start_thread(work):
            work()
        return future

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """See asyncio."""
        return await self.run_in_executor(None, lambda: socket.getaddrinfo(host, port, **options))

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Log an error that nobody waits for."""
        if not self._is_closed and not sys.is_finalizing():
            log.error("%s", context["message"], exc_info=context.get("exception"))

    def get_debug(self) -> bool:
        """See asyncio."""
        return False

    def is_running(self) -> bool:
        """See asyncio."""
        return not self._is_closed

    def is_closed(self) -> bool:
        """See asyncio."""
        return self._is_closed

    def close(self) -> None:
        """Cancel the tasks, close the connections, and forget the timers. Nothing waits for the network."""
        self._is_closed = True
        for _ in range(100):
            for task in list(self.tasks):
                task.cancel()
            for reader in list(self._readers.values()):
                self.call_soon(getattr(reader, "__self__").close, "the client was closed")  # noqa: B009
            self._timers.clear()
            if not self.ready:
                break
            self.turn([], deque())


def start_thread(work: Callable[[], None]) -> bool:
    """Start a daemon thread. False if there are none to be had, as at the end of the process."""
    if sys.is_finalizing():
        return False
    try:
        _thread.start_new_thread(work, ())  # with gevent, a threading.Thread prints a KeyError in a forked child
    except RuntimeError:
        return False
    return True
