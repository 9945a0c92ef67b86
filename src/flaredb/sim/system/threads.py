"""The threads of a simulated process. None really runs beside another: each does its work at once, in borrowed time.

A thread's clock goes ahead while it works or waits, and the event loop gets its result only when that time has come.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from queue import Empty
from typing import TYPE_CHECKING, Any, Self, cast

from flaredb.sim.world import SECOND

if TYPE_CHECKING:
    from flaredb.sim.system.loop import Loop

SWITCH_US = 30
"""What it takes to hand work to a thread."""


running_loop = cast("Callable[[], Loop]", asyncio.get_running_loop)
"""Returns the loop of the process whose code runs."""


class _Idle(BaseException):
    """Unwinds a thread that waits for an empty queue."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue


class Thread:
    """As threading.Thread, for a target that is a loop around ``Queue.get``: it starts anew with each item."""

    idle_until_us = 0
    """Up to when the thread that is running sees the timeouts of its waits."""

    def __init__(self, target: Callable[..., object], args: tuple[Any, ...] = (), **_options: Any) -> None:
        self._loop, self._target, self._arguments = running_loop(), target, args
        self._queue: Queue | None = None

    def start(self) -> None:
        """As threading's."""
        self._loop.threads.append(self)
        self.run()

    def run(self, idle_until_us: int = 0) -> None:
        """Run the target until it waits."""
        if self._queue is not None:
            self._queue.waiting.remove(self)
        self._queue, before, Thread.idle_until_us = None, Thread.idle_until_us, idle_until_us
        try:
            with self._loop.in_thread():
                self._loop.now_us += SWITCH_US
                self._target(*self._arguments)
        except _Idle as idle:
            self._queue = idle.queue
            idle.queue.waiting.append(self)
        else:
            self._loop.threads.remove(self)
        finally:
            Thread.idle_until_us = before

    def join(self) -> None:
        """As threading's; the thread has done its work already."""


class Queue:
    """As queue.SimpleQueue."""

    def __init__(self) -> None:
        self._items: deque[Any] = deque()
        self.waiting: list[Thread] = []

    def put(self, item: Any) -> None:
        """Add an item, and let a waiting thread work."""
        self._items.append(item)
        if self.waiting:
            self.waiting[0].run()

    def get(self, timeout: float | None = None) -> Any:
        """The next item. Errors: Empty after the timeout."""
        if self._items:
            return self._items.popleft()
        loop = running_loop()
        if timeout is None or loop.now_us + timeout * SECOND > Thread.idle_until_us:
            raise _Idle(self)
        loop.now_us += int(timeout * SECOND)
        raise Empty


class Pool:
    """As a ThreadPoolExecutor with one thread. Its futures are those of asyncio."""

    def __init__(self, _threads_max: int = 1, name: str = "", job_us: Callable[[str], int] = lambda _name: 0) -> None:
        """``job_us``: how long the next job of a pool with this name takes, beside its waits."""
        self._name, self._job_us = name, job_us
        self._free_us = 0

    def submit(self, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        """Run a job after the earlier ones."""
        loop = running_loop()
        future = loop.create_future()

        def finish(settle: Callable[[Any], None], outcome: Any) -> None:
            if not future.done():
                settle(outcome)

        with loop.in_thread():
            loop.now_us = max(loop.now_us, self._free_us) + SWITCH_US + self._job_us(self._name)
            try:
                loop.call_soon_threadsafe(finish, future.set_result, function(*arguments))
            except Exception as error:
                loop.call_soon_threadsafe(finish, future.set_exception, error)
            self._free_us = loop.now_us
        return future

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def map(self, function: Callable[[Any], Any], items: Iterable[Any]) -> list[Any]:
        """As an executor's, for a program without an event loop: one job after the other."""
        return [function(item) for item in items]

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """As an executor's; all jobs are done already."""
