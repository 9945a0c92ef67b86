"""Limits TLS handshakes, so that a flood of them leaves time and memory for everyone else.

A handshake costs the event loop about 3 ms. All ports of a process share one budget. Addresses take turns, so a flood
from one delays the others by little.
"""

import asyncio
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

UNFINISHED_MAX = 512
"""Connections whose handshake is not finished. Beyond it, the oldest one of the address with the most is closed."""

PER_SECOND = 100.0
"""Handshakes a second: about a third of a core."""

BURST = 300.0
"""Handshakes that may follow each other at once after a pause, as when all clients of a store connect again."""


class Handshakes:
    """The unfinished handshakes of a process. Use it on one event loop only."""

    def __init__(
        self,
        unfinished_max: int = UNFINISHED_MAX,
        per_second: float = PER_SECOND,
        burst: float = BURST,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._now_s = now_s
        self._unfinished_max = unfinished_max
        self._per_second = per_second
        self._burst = burst
        self._unfinished: dict[str, dict[asyncio.Task[object], None]] = {}
        """The tasks of each address, the oldest first."""

        self._count = 0
        self._evicted: set[asyncio.Task[object]] = set()
        self._waiting: OrderedDict[str, deque[asyncio.Future[None]]] = OrderedDict()
        self._budget = burst
        self._refilled_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @contextmanager
    def entered(self, address: str) -> Iterator[None]:
        """Count the current task as unfinished. If there are too many, cancel the oldest one of the busiest address."""
        task = asyncio.current_task()
        assert task is not None, "in a task"
        if self._count >= self._unfinished_max:
            busiest = max(self._unfinished, key=lambda of: len(self._unfinished[of]))
            oldest = next(iter(self._unfinished[busiest]))
            self._evicted.add(oldest)
            oldest.cancel()
        self._unfinished.setdefault(address, {})[task] = None
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1
            del self._unfinished[address][task]
            if not self._unfinished[address]:
                del self._unfinished[address]

    def was_evicted(self) -> bool:
        """True if the current task was cancelled because there were too many."""
        task = asyncio.current_task()
        if task not in self._evicted:
            return False
        self._evicted.discard(task)
        return True

    async def wait_for_budget(self, address: str) -> None:
        """Wait until a connection from ``address`` may begin its handshake."""
        future = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(address, deque()).append(future)
        self._admit_waiting()
        await future

    def _admit_waiting(self) -> None:
        now_s = self._now_s()
        self._budget = min(self._burst, self._budget + (now_s - self._refilled_s) * self._per_second)
        self._refilled_s = now_s
        while self._waiting and self._budget >= 1:
            address, futures = self._waiting.popitem(last=False)
            future = futures.popleft()
            if futures:
                self._waiting[address] = futures  # behind the others
            if not future.done():
                future.set_result(None)
                self._budget -= 1
        if self._waiting and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later((1 - self._budget) / self._per_second, self._on_time)

    def _on_time(self) -> None:
        self._timer = None
        self._admit_waiting()
