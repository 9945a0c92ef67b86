"""The event loop of a simulated process, which runs on a virtual core.

The world gives the loops short time slices. Work advances a loop's own time, ``now_us``, ahead of the world's, and its
next slice begins only when the world has caught up. So a busy process answers late, and its inputs queue.
"""

import asyncio
import socket
from asyncio import _get_running_loop, _set_running_loop
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any

from flaredb.rpc import nested_loops
from flaredb.sim.system.tcp import Socket
from flaredb.sim.system.threads import Pool, Thread
from flaredb.sim.system.transport import Transport
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.system.process import Process

NEVER_US = 1 << 62
ROUNDS_AT_ONCE, SLICE_US = 8, 150
CLOSING_ROUNDS_MAX = 100


class Handle:
    """A callback that waits for its turn or its time."""

    __slots__ = ("arguments", "at_s", "context", "function")

    def __init__(self, function: Any, arguments: Any, context: Context | None, at_s: float = 0.0) -> None:
        self.function, self.arguments, self.at_s = function, arguments, at_s
        self.context = copy_context() if context is None else context

    def cancel(self) -> None:
        """As asyncio's."""
        self.function = self.arguments = None

    def cancelled(self) -> bool:
        """As asyncio's."""
        return self.function is None

    def when(self) -> float:
        """As asyncio's."""
        return self.at_s


class _Task(asyncio.Task[Any]):
    """A task whose place in a set does not depend on its address."""

    def __init__(self, coroutine: Any, number: int, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class Loop(asyncio.AbstractEventLoop):
    """Has the methods of asyncio's loops that FlareDB uses. It lasts from a start of its process to the end."""

    def __init__(self, process: Process) -> None:
        self.process, self.world = process, process.world
        self.now_us = self.world.now_us
        """The world's time at which the running code is."""
        self.used_us = 0
        """CPU time so far."""
        self.is_alive = self.is_in_thread = False
        self.sockets: dict[int, Socket] = {}
        self.polled: dict[Socket, None] = {}
        """The sockets that may be ready."""
        self.threads: list[Thread] = []
        self._ready: deque[Handle] = deque()
        self._timers: list[tuple[float, int, Handle]] = []
        self._tasks: dict[_Task, None] = {}
        self._wakes_us = NEVER_US
        """The time of the next slice; -1 during a slice."""
        self._planned_us: set[int] = set()
        """The times at which the world will call ``_run_slice``."""
        self._read_s = 0.0
        self._count = 0
        self._is_blocked = False
        self._pool = Pool()
        self._dialled: dict[object, tuple[str, int]] = {}
        self.rng = self.world.rng(f"{process.name}/{self.world.next_order()}")

    def open(self) -> None:
        """Let it run."""
        self.is_alive = True
        self.world.closers.append(self._release)

    def end(self, *, is_silent: bool) -> None:
        """Run nothing any more. Its objects stay until the world is closed, so that no finalizer runs meanwhile."""
        self.is_alive, self.now_us = False, max(self.now_us, self.world.now_us)
        for each in list(self.sockets.values()):
            each.close(is_silent=is_silent)

    def _release(self) -> None:
        self.end(is_silent=True)
        with self.entered():
            for _ in range(CLOSING_ROUNDS_MAX):
                for task in list(self._tasks):
                    task.cancel()
                for _ in range(len(self._ready) if self._tasks else 0):
                    if (handle := self._ready.popleft()).function is not None:
                        with suppress(Exception):
                            handle.context.run(handle.function, *handle.arguments)
                if not self._tasks:
                    break

    # ------------------------------------------------ the core

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Run the block as code of this process, between the rounds of its loop."""
        before = _get_running_loop()
        self.now_us = max(self.now_us, self.world.now_us)
        with self.world.patched:
            _set_running_loop(self)
            try:
                yield
            finally:
                _set_running_loop(before)

    def spend(self, cpu_us: int) -> None:
        """Let the running code take so long."""
        self.now_us += cpu_us
        self.used_us += cpu_us

    def block(self, until_us: int) -> None:
        """Let the running code wait for a system call. While the loop itself waits, its idle threads go on."""
        if not self.is_in_thread and until_us > self.now_us + 10 * MS:
            self._is_blocked, self.process.blocked_until_us = True, until_us
            for thread in self.threads:
                thread.run(until_us)
        self.now_us = max(self.now_us, until_us)

    @contextmanager
    def in_thread(self) -> Iterator[None]:
        """Run the block on another core: the time that it takes does not pass for the loop."""
        before = self.now_us, self.used_us, self._read_s, self.is_in_thread
        self.is_in_thread = True
        try:
            yield
        finally:
            self.now_us, self.used_us, self._read_s, self.is_in_thread = before

    def wake(self) -> None:
        """Begin a round as soon as the core is free."""
        if self._wakes_us >= 0:
            self._wake_at(max(self.now_us, self.world.now_us))

    def _wake_at(self, when_us: int) -> None:
        if when_us < self._wakes_us and self.is_alive:
            self._wakes_us = when_us
            if when_us not in self._planned_us:
                self._planned_us.add(when_us)
                self.world.at(when_us, self._run_slice)

    def _run_slice(self) -> None:
        """Run a round, and the next ones too while no message from elsewhere could have arrived."""
        now_us, process = self.world.now_us, self.process
        self._planned_us.discard(now_us)
        if not 0 <= self._wakes_us <= now_us or not self.is_alive:
            return  # an earlier slice has taken its place, or the running one lets the world run
        if self.now_us <= now_us >= process.paused_until_us:
            before, self.now_us, self._wakes_us = nested_loops.enter(self), now_us, -1
            for _ in range(ROUNDS_AT_ONCE):
                self._run_round()
                if not self._ready or self.now_us > now_us + SLICE_US or not self.is_alive:
                    break
            nested_loops.leave(before)
        timers, self._wakes_us = self._timers, NEVER_US
        while timers and timers[0][2].function is None:
            heappop(timers)
        free_us = max(self.now_us, now_us, process.paused_until_us)
        if self._ready or self.polled:
            self._wake_at(free_us)
        elif timers:
            self._wake_at(max(process.clock.when_us(timers[0][0] * 1_000), free_us))

    def _run_round(self) -> None:
        ready, timers, cost_us = self._ready, self._timers, self.process.costs.callback
        if self.polled:
            polled, self.polled = self.polled, {}
            ready.extend([Handle(each.serve, (), each.context) for each in polled])
        now_s = self.time()
        while timers and timers[0][0] <= now_s:
            ready.append(heappop(timers)[2])
        self._is_blocked = False
        for _ in range(len(ready)):
            handle = ready.popleft()
            if handle.function is not None:
                self.now_us += cost_us
                self.used_us += cost_us
                try:
                    handle.context.run(handle.function, *handle.arguments)
                except Exception as error:
                    self.fail(error)
                if self._is_blocked or not self.is_alive:
                    return

    def fail(self, error: BaseException) -> None:
        """End the run with an error of this process. What a killed process still does counts for nothing."""
        if self.is_alive:
            self.world.fail(error)

    # ------------------------------------------------ asyncio's methods

    def time(self) -> float:
        now_s = self.process.clock.seconds_at(self.now_us)
        if now_s > self._read_s:
            self._read_s = now_s
        return self._read_s

    def call_soon(self, function: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        handle = Handle(function, arguments, context)
        self._ready.append(handle)
        if self._wakes_us >= 0:
            self.wake()
        return handle

    def call_at(self, at_s: float, function: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        handle = Handle(function, arguments, context, at_s)
        self._count += 1
        heappush(self._timers, (at_s, self._count, handle))
        if self._wakes_us >= 0:
            self._wake_at(max(self.process.clock.when_us(at_s * 1_000), self.world.now_us))
        return handle

    def call_later(self, delay_s: float, function: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        return self.call_at(self.time() + delay_s, function, *arguments, context=context)

    def call_soon_threadsafe(self, function: Any, *arguments: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        """A thread is ahead of the world, so the loop hears of it only when that time has come."""
        if self.is_alive:
            delay_us = max(self.now_us - self.world.now_us, 0)
            self.process.later(delay_us, lambda: self.call_soon(function, *arguments, context=context))

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coroutine: Coroutine[Any, Any, Any], **options: Any) -> asyncio.Task[Any]:  # type: ignore[override]
        self._count += 1
        task = _Task(coroutine, self._count, loop=self, **options)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def run_in_executor(self, executor: Any, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        return (executor or self._pool).submit(function, *arguments)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self.fail(context.get("exception") or Violation(f"{self.process.name}: {context['message']}"))

    def get_debug(self) -> bool:
        return False

    def is_closed(self) -> bool:
        return not self.is_alive

    def is_running(self) -> bool:
        return self.is_alive

    def add_reader(self, which: Any, function: Callable[..., Any], *arguments: Any) -> None:  # type: ignore[override]
        self._socket(which).watch("reader", lambda: function(*arguments))

    def add_writer(self, which: Any, function: Callable[..., Any], *arguments: Any) -> None:  # type: ignore[override]
        self._socket(which).watch("writer", lambda: function(*arguments))

    def remove_reader(self, which: Any) -> bool:
        return self._socket(which).watch("reader", None)

    def remove_writer(self, which: Any) -> bool:
        return self._socket(which).watch("writer", None)

    def _socket(self, which: Socket | int) -> Socket:
        return self.sockets[which] if isinstance(which, int) else which

    async def getaddrinfo(self, host: Any, port: Any, **_options: Any) -> Any:
        return resolve(host, port)

    async def connect_accepted_socket(self, make_protocol: Any, sock: Any, **_options: Any) -> Any:  # type: ignore[override]
        protocol = make_protocol()
        return Transport(sock, protocol), protocol

    async def sock_connect(self, sock: Any, address: Any) -> None:
        """aiohttp's client brings a real socket, which ``create_connection`` then replaces."""
        sock.close()
        self._dialled[sock] = address

    async def create_connection(self, make_protocol: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        sock, is_writable = Socket(), asyncio.Event()
        try:
            sock.connect_ex(self._dialled.pop(options.get("sock"), (host, port)))
            sock.watch("writer", is_writable.set)
            await is_writable.wait()
            sock.watch("writer", None)
            sock.raise_error()
        except BaseException:
            sock.close()
            raise
        return await self.connect_accepted_socket(make_protocol, sock)


def resolve(host: str | bytes, port: int, **_options: Any) -> list[Any]:
    """As socket.getaddrinfo. The name of a process serves as its address."""
    name = host.decode() if isinstance(host, bytes) else host
    return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (name, port))]
