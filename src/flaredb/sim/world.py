"""Virtual time: a heap of scheduled actions, named random streams, and a trace with its hash.

The seed determines everything. Every part of the simulation has a random stream of its own, so that a change in one
part does not change the random numbers of others.
"""

import hashlib
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from threading import get_ident
from typing import Protocol, Self

Action = Callable[[], None]

Patch = tuple[object, str, object]
"""A module, class or function, one of its attributes, and the value that it has during a run."""

EVENTS_AT_ONCE_MAX = 20_000


class Owner(Protocol):
    """A process. Its actions are cancelled when it restarts, and wait while it is paused."""

    incarnation: int

    def hold(self, action: Action, incarnation: int) -> bool:
        """True if the process is paused, and has kept the action for later."""


MS = 1_000
"""Microseconds in a millisecond. The simulation's time is in microseconds."""

SECOND = 1_000 * MS

WALL_START_MS = 1_700_000_000_000
"""Unix time at the beginning of a run."""


class Violation(Exception):
    """An invariant or a guarantee was broken."""


class Sink(Protocol):
    """Receives trace lines; for example an open file."""

    def write(self, text: str, /) -> object: ...


class Patched:
    """A context in which patches apply. It may be entered again from within."""

    thread_id = 0
    """The thread that has entered one last."""

    def __init__(self) -> None:
        self.patches: list[Patch] = []
        self._before: list[Patch] = []
        self._depth = 0

    def __enter__(self) -> None:
        if not self._depth:
            Patched.thread_id = get_ident()
            self._before = [(owner, name, getattr(owner, name)) for owner, name, _ in self.patches]
            for owner, name, value in self.patches:
                setattr(owner, name, value)
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        if not self._depth:
            for owner, name, value in self._before:
                setattr(owner, name, value)


class World:
    """Runs actions in the order of their time, and those of the same time in the order in which they were scheduled.

    ``run_until`` raises Violation after ``events_max`` actions, because something must be looping. A world with
    processes must be closed.
    """

    __slots__ = (
        "_events",
        "_events_max",
        "_failure",
        "_hash",
        "_heap",
        "_last_order",
        "_lines",
        "_planned",
        "_sink",
        "closers",
        "now_us",
        "patched",
        "seed",
    )

    def __init__(self, seed: int, events_max: int = 20_000_000, sink: Sink | None = None) -> None:
        self.seed = seed
        self.now_us = 0
        self._events = 0
        self._events_max = events_max
        self._planned = 0
        self._last_order = 0
        self._heap: list[tuple[int, int, Action, Owner | None, int]] = []
        self._hash = hashlib.blake2b(digest_size=16)
        self._lines: list[str] = []
        self._sink = sink
        self._failure: BaseException | None = None
        self.patched = Patched()
        """Entered whenever code of a process runs."""
        self.closers: list[Action] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End all processes, and delete their files."""
        with self.patched:
            while self.closers:
                self.closers.pop()()
        self._heap.clear()

    def fail(self, error: BaseException) -> None:
        """Let ``run_until`` raise the error after this action. The code of a process may catch what is raised in it."""
        self._failure = self._failure or error

    def guarded(self, function: Callable[..., object]) -> Callable[..., None]:
        """The function for the code of a process to call: its errors go to ``fail``."""

        def call(*arguments: object) -> None:
            try:
                function(*arguments)
            except Exception as error:
                self.fail(error)

        return call

    @property
    def events(self) -> int:
        """Actions run so far."""
        return self._events

    @property
    def is_traced(self) -> bool:
        """True if the trace is written somewhere, so that ``explain`` is worth its cost."""
        return self._sink is not None

    def rng(self, name: str) -> Random:
        """A new random stream, the same for the same seed and name."""
        return Random(f"{self.seed}/{name}")

    def next_order(self) -> int:
        """The next number of a counter that orders the calls and returns of clients."""
        self._last_order += 1
        return self._last_order

    def at(self, when_us: int, action: Action) -> None:
        """Run ``action`` at ``when_us``, or now if that has passed."""
        self._planned += 1
        heappush(self._heap, (max(when_us, self.now_us), self._planned, action, None, 0))

    def after(self, delay_us: int, action: Action, owner: Owner | None = None, incarnation: int = 0) -> None:
        """Run ``action`` after ``delay_us``; with an ``owner``, only if it has not restarted by then."""
        self._planned += 1
        heappush(self._heap, (self.now_us + delay_us, self._planned, action, owner, incarnation))

    def run_until(self, end_us: int, is_done: Callable[[], bool] | None = None) -> None:
        """Run all actions up to ``end_us``, or until ``is_done`` returns true after one."""
        with self.patched:
            self._run_until(end_us, is_done)

    def _run_until(self, end_us: int, is_done: Callable[[], bool] | None) -> None:
        heap = self._heap
        looked_us = -1
        while heap and heap[0][0] <= end_us:
            self.now_us, _, action, owner, incarnation = heappop(heap)
            self._events += 1
            if self._events > self._events_max:
                raise Violation(f"more than {self._events_max} events: something runs in circles")
            if not self._events % EVENTS_AT_ONCE_MAX:
                if looked_us == self.now_us:
                    raise Violation(f"{EVENTS_AT_ONCE_MAX} events while no time passes: a process spins")
                looked_us = self.now_us
            if owner is None or (owner.incarnation == incarnation and not owner.hold(action, incarnation)):
                action()
            if self._failure is not None:
                raise self._failure
            if is_done is not None and is_done():
                return
        self.now_us = max(self.now_us, end_us)

    def trace(self, who: str, what: str, detail: str = "") -> None:
        """Add an event to the trace and to its hash."""
        line = f"{self.now_us:>12} {who:<4} {what:<10} {detail}\n"
        self._lines.append(line)
        if self._sink is not None:
            self._sink.write(line)
        if len(self._lines) >= 1_000:
            self._digest()

    def explain(self, who: str, what: str, detail: str) -> None:
        """Add a line for people to the trace, but not to its hash."""
        if self._sink is not None:
            self._sink.write(f"{self.now_us:>12} {who:<4} {what:<10} {detail}\n")

    def trace_hash(self) -> str:
        """Hash of the trace so far. It is the same in every run of the same seed and code."""
        self._digest()
        return self._hash.hexdigest()

    def _digest(self) -> None:
        self._hash.update("".join(self._lines).encode())
        self._lines.clear()


class Clock:
    """A process's monotonic clock. Its start and rate differ from others', and it may jump ahead.

    Invariant: its process never sees it go back.
    """

    __slots__ = ("_base_ms", "_base_us", "_rate", "_world")

    def __init__(self, world: World, base_ms: float) -> None:
        self._world = world
        self._base_us = world.now_us
        self._base_ms = float(base_ms)
        self._rate = 1.0

    def seconds_at(self, when_us: int) -> float:
        """What the process reads at this virtual time."""
        return (self._base_ms + (when_us - self._base_us) * self._rate / MS) / 1_000

    @property
    def rate(self) -> float:
        """Speed of the clock; 1 is the true one."""
        return self._rate

    def set_rate(self, rate: float) -> None:
        """Run at ``rate`` times the true speed from now on."""
        self._rebase()
        self._rate = rate

    def jump(self, ahead_ms: float) -> None:
        """Skip ``ahead_ms``, as when the machine was suspended."""
        self._rebase()
        self._base_ms += ahead_ms

    def when_us(self, at_ms: float) -> int:
        """Virtual time at which this clock will show ``at_ms``, if its rate stays the same."""
        return self._base_us + round((at_ms - self._base_ms) * MS / self._rate) + 1

    def _rebase(self) -> None:
        now_us = self._world.now_us
        self._base_ms += (now_us - self._base_us) * self._rate / MS
        self._base_us = now_us
