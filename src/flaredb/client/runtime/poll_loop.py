"""The event loop of a synchronous client's I/O thread (docs/design/clients.md#threads).

asyncio's own loops do not fit every program: they keep state in the kernel that a fork would share, follow a clock that
tests freeze, and stay "the running loop" while they wait, which other greenlets would see.
"""

import _socket
import _thread
import asyncio
import logging
import select
import socket
import sys
from collections import deque
from collections.abc import Callable
from contextvars import Context
from heapq import heapify, heappop, heappush
from itertools import count
from math import ceil
from typing import Any, ClassVar

from flaredb.client.runtime.clock import now_s
from flaredb.client.runtime.green_threads import blocking_poll, has_real_threads, is_in_hub
from flaredb.rpc import nested_loops
from flaredb.rpc.descriptors import close_own, is_own, own
from flaredb.rpc.sockets import NO_SIGNAL

READ, WRITE = 1, 4
"""POLLIN and POLLOUT."""

TIMERS_MIN = 64
"""Cancelled timers are removed when the heap has doubled, from this size on."""

WAIT_S_MAX = 2.0
"""The loop wakes at least this often, to notice that the program has closed its descriptors."""

IDLE_S = 0.005
"""After a wait that long it checks them before it uses any."""

log = logging.getLogger("flaredb.client.poll_loop")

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


class DescriptorsClosedError(Exception):
    """The program has closed the loop's descriptors, as by ``os.closerange``. Their numbers may be its own by now."""


class _Waker:
    """Two connected sockets. They close with the last reference, so never under a thread that uses them."""

    _ends: ClassVar[set[socket.socket]] = set()
    """If they were garbage too, the collector would clear the weak references by which ``close_own`` knows them."""

    def __init__(self) -> None:
        self.reader, self.writer = map(own, socket.socketpair())
        self._ends.update((self.reader, self.writer))

    def __del__(self, close: Callable[[socket.socket], None] = close_own) -> None:
        for end in vars(self).values():
            self._ends.discard(end)
            close(end)


class PollLoop(asyncio.AbstractEventLoop):
    """As much of an event loop as tasks, futures and rpc/ need. One thread runs it."""

    def __init__(self, on_woken: Callable[[], None]) -> None:
        """``on_woken`` is called on the loop after ``wake``, once for any number of them."""
        self.time = now_s  # type: ignore[method-assign]
        self._on_woken = on_woken
        self._ready: deque[_Handle] = deque()
        self._gathered: deque[Callable[[], None]] = deque()
        self.before_waiting = self._gathered.append
        self._poll: Any = blocking_poll() if is_in_hub() or has_real_threads() else getattr(select, "poll", _Select)()
        self._masks: dict[int, int] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._readers: dict[int, Callable[[], object]] = {}
        self._writers: dict[int, Callable[[], object]] = {}
        self._timers: list[tuple[float, int, _Handle]] = []
        self._timers_max = TIMERS_MIN
        self._numbers = count()
        self._is_closed = False
        waker = _Waker()
        self._waker: _Waker | None = waker
        self.add_reader(waker.reader.fileno(), self._take_wake)

    def wake(self) -> None:
        """End the loop's wait. Safe in any thread, also after ``close``."""
        if (waker := self._waker) is not None and is_own(waker.writer):
            try:
                waker.writer.send(b"\0", NO_SIGNAL)
            except OSError as error:
                if error.errno is None:
                    raise  # a signal handler's TimeoutError

    def _take_wake(self) -> None:
        if (waker := self._waker) is not None:
            try:
                waker.reader.recv(4096)
            except BlockingIOError:
                pass
            except OSError as error:
                raise DescriptorsClosedError from error
        self._on_woken()

    def wait(self) -> Events:
        """Wait until there is something to do. Errors: DescriptorsClosedError."""
        timers, began_s = self._timers, now_s()
        while timers and timers[0][2].callback is None:
            heappop(timers)
        wait_s = min(timers[0][0] - began_s, WAIT_S_MAX) if timers else WAIT_S_MAX
        events: Events = self._poll.poll(0 if self._ready or self._gathered or wait_s <= 0 else ceil(wait_s * 1000))
        if now_s() - began_s > IDLE_S and self._waker is not None and not is_own(self._waker.reader):
            raise DescriptorsClosedError
        return events

    def run_once(self, events: Events) -> None:
        """Call back for the events of ``wait``, for timers that are due and for what is ready. Errors are logged."""
        outer = nested_loops.enter(self)
        try:
            for fd, mask in events:
                if mask != WRITE and (callback := self._readers.get(fd)) is not None:
                    callback()
                if mask != READ and (callback := self._writers.get(fd)) is not None:
                    callback()
            timers, ready, gathered, began_s = self._timers, self._ready, self._gathered, now_s()
            while timers and timers[0][0] <= began_s:
                heappop(timers)[2].run()
            for _ in range(len(ready)):
                ready.popleft().run()
            while gathered:
                gathered.popleft()()
        except DescriptorsClosedError:
            raise
        except Exception as error:  # what was left out is done the next time
            if isinstance(error, MemoryError) and not self._is_closed:
                raise  # the callback may have dropped a call, which only the thread's end would answer
            self.call_exception_handler({"message": "a callback of the client failed", "exception": error})
        finally:
            nested_loops.leave(outer)

    # ------------------------------------------------------------ asyncio's interface

    def call_soon(self, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        handle = _Handle(callback, arguments, context)
        self._ready.append(handle)
        return handle

    def call_soon_threadsafe(self, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        handle = self.call_soon(callback, *arguments, context=context)
        self.wake()
        return handle

    def call_later(self, delay: float, callback: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """See asyncio."""
        return self.call_at(now_s() + delay, callback, *arguments, context=context)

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
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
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
            self._masks[fd] = mask
            self._poll.register(fd, mask)
        elif self._masks.pop(fd, 0):
            self._poll.unregister(fd)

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
        if is_in_hub():
            return _socket.getaddrinfo(host, port, **options)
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
        """Close the connections, cancel the tasks, and let the timers end early. Nothing waits for the network."""
        self._is_closed = True
        waker, self._waker = self._waker, None
        if waker is not None:
            self._readers.pop(waker.reader.fileno(), None)
        for _, _, timer in self._timers:
            self._ready.append(timer)
        for _ in range(100):
            self._timers.clear()
            for reader in list(self._readers.values()):
                self._ready.appendleft(_Handle(getattr(reader, "__self__").close, ("the client was closed",), None))  # noqa: B009
            for task in list(self._tasks):
                task.cancel()
            if not self._ready:
                break
            self.run_once([])


def start_thread(work: Callable[[], None]) -> bool:
    """Start a daemon thread. False if there are none to be had, as at the end of the process."""
    if sys.is_finalizing():
        return False
    try:
        _thread.start_new_thread(work, ())  # with gevent, a threading.Thread prints a KeyError in a forked child
    except RuntimeError:
        return False
    return True
