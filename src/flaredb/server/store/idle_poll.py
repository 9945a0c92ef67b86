"""Idle polling: keep the event loop awake for a moment when the next input is expected soon.

Waking a sleeping process takes 50 us to 150 us, more on a virtual machine, and a single put pays that at every hop
between client, leader and follower. So after work for a single client the loop polls its sockets for up to a window of
time before it sleeps, as Seastar (idle-poll-time-us) and Linux (cpuidle-haltpoll) do. Polling costs CPU time, so it is
limited:

- It starts only if recent waits ended within the window. With a request every ten milliseconds the process sleeps.
  Waits for a response that is due and waits for the next request are scored separately.
- Every poll yields the CPU first, so that other runnable processes are never delayed. If they keep the CPU for long,
  the machine is busy: polling stops for a while, twice as long each time.
- It is off during concurrent requests, which keep the loop awake anyway, and while a thread needs the interpreter to
  report a result (loop.py).
"""

import os
import time
from collections.abc import Callable

SCORE_MAX = 8
SCORE_ENOUGH = 4
"""A wait that ends within the window raises the score by one, any other lowers it. Polling needs this score."""

YIELD_SECONDS_MAX = 0.003
"""If one yield takes longer than this, the machine is busy. A step of another store takes 0.3 ms and its sync 1 ms; a
process that computes uses whole time slices of about 3 ms."""

PAUSE_SECONDS_MIN = 0.02
PAUSE_SECONDS_MAX = 2.0


def _yield_cpu() -> None:
    """Yield the CPU, if the system has a call for it."""
    if hasattr(os, "sched_yield"):
        os.sched_yield()


class IdlePoll:
    """Keeps one event loop awake. Times are seconds of the ``now_s`` clock.

    Invariant: at most one poll is scheduled by ``call_soon``, and none after the window has passed.
    """

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], object],
        window_s: float,
        now_s: Callable[[], float] = time.perf_counter,
        yield_cpu: Callable[[], None] = _yield_cpu,
    ) -> None:
        """``window_s`` is the longest time to poll; 0.0 disables polling."""
        self.polled_s = 0.0
        """Total time of polling, including time in which other processes had the CPU."""
        self._call_soon = call_soon
        self._window_s = window_s
        self._now_s = now_s
        self._yield_cpu = yield_cpu
        self._scores = [0, 0]
        """Score of waits for the next request, and of waits for input that a response depends on."""
        self._since_s: float | None = None
        """When the current wait began."""
        self._is_owed = False
        self._until_s = 0.0
        self._is_polling = False
        self._pause_s = PAUSE_SECONDS_MIN
        self._pause_until_s = 0.0

    def expect(self, began_s: float, is_owed: bool) -> None:
        """Begin a wait: a piece of work that began at ``began_s`` has ended, and there is nothing else to do.

        ``is_owed``: a client waits for a response that depends on the next input.
        """
        if not self._window_s:
            return
        self._learn(began_s)
        now_s = self._now_s()
        self._since_s, self._is_owed = now_s, is_owed
        if self._scores[is_owed] < SCORE_ENOUGH or now_s < self._pause_until_s:
            self._until_s = 0.0
            return
        self._until_s = now_s + self._window_s
        if not self._is_polling:
            self._is_polling = True
            self._call_soon(self._poll)

    def forget(self) -> None:
        """End the current wait without scoring it: requests are concurrent, or the loop has stopped."""
        self._since_s = None
        self._until_s = 0.0

    def _learn(self, began_s: float) -> None:
        if self._since_s is None:
            return
        waited_s = began_s - self._since_s
        was_polled = self._until_s > 0
        if was_polled:
            self.polled_s += min(waited_s, self._window_s)
        score = self._scores[self._is_owed]
        if waited_s > self._window_s:
            self._scores[self._is_owed] = max(score - 1, 0)
            return
        self._scores[self._is_owed] = min(score + 1, SCORE_MAX)
        if was_polled:
            self._pause_s = max(self._pause_s / 2, PAUSE_SECONDS_MIN)

    def _poll(self) -> None:
        now_s = self._now_s()
        if now_s >= self._until_s:
            self._is_polling = False
            return
        self._yield_cpu()
        yielded_s = self._now_s() - now_s
        if yielded_s > YIELD_SECONDS_MAX:
            self._pause_until_s = now_s + yielded_s + self._pause_s
            self._pause_s = min(2 * self._pause_s, PAUSE_SECONDS_MAX)
            self._until_s = 0.0
            self._is_polling = False
            return
        # The event loop polls its sockets before the next call.
        self._call_soon(self._poll)
