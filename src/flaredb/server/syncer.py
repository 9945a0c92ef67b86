"""Syncs the engine: on the event loop if the disk is fast, otherwise in a thread.

A sync of 50 us is cheaper than the switch to a thread. One of more than about a millisecond would delay the messages of
all regions. So the disk is measured at start. One sync covers all requests made while the previous one was running.

If no other request is pending, a sync on the event loop delays nobody, so it is done there on slightly slower disks
too. That decision uses the duration of recent syncs, because on a busy machine every disk looks slow at start. After
much data any disk is slow: the thread does those syncs.

A fast disk may become slow or stall. The thread does all syncs while the recent ones are slow, and for a while after a
long one. If one hangs on the event loop, only the thread can still act: it reports that to ``on_blocked``.

A sync for which the disk has no room is not begun, because it would fail. It waits, like one on a disk that hangs.

The thread marks a sync (engine/rocks_mark.py) after it has reported it, to spare the writes one more wait for the
interpreter lock. When writes pause, one more sync sends the last mark to the disk.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import Thread, get_ident

from flaredb.engine.base import CF_META, Engine, EngineError
from flaredb.engine.rocks import RocksEngine
from flaredb.engine.rocks_mark import MARK_EVERY_S
from flaredb.model.keys import PROBE_KEY
from flaredb.model.limits import KIB
from flaredb.server.observe.histogram import Timeline

INLINE_SYNC_SECONDS_MAX = 0.0005
ALONE_SYNC_SECONDS_MAX = 0.001
"""Longest typical sync that is done on the event loop when nothing else is pending. Switching to the thread and back
takes a tenth of it."""

SLOW_FASTEST_SECONDS = 0.002
SLOW_MEDIAN_SECONDS = 0.01
"""A disk has become slow if the fastest of its recent syncs took longer than the first, or most of them longer than the
second. The thread's times include its wait for the interpreter lock, which can take 5 ms."""

SMALL_BYTES = 64 * KIB
"""Most data that is synced on the event loop. 5 MB take 10 ms and more."""

PAUSE_SECONDS = MARK_EVERY_S + 0.1
"""After this long without a sync, one more is made. It finds nothing to write, and the mark old enough."""

STALL_SECONDS = 0.1
DISTRUST_SECONDS = 30.0
"""After a sync on the event loop took STALL_SECONDS, the thread syncs until none has taken as long for this time."""

POLL_SECONDS = 0.25
"""How often the idle thread looks whether the event loop hangs in a sync."""

NO_ROOM_SECONDS = 0.05

_RECENT_SYNCS = 9
_PROBE_ROUNDS = 5


def measure_sync_seconds(engine: Engine) -> float:
    """Measure the median time of a small write with its sync."""
    samples = []
    for _ in range(_PROBE_ROUNDS):
        batch = engine.batch()
        batch.put(CF_META, PROBE_KEY, b"\x01")
        started = time.perf_counter()
        engine.write(batch)
        engine.sync()
        samples.append(time.perf_counter() - started)
    return sorted(samples)[len(samples) // 2]


Done = Callable[[int], None]
Failed = Callable[[Exception], None]


class Syncer:
    """Runs at most one sync at a time. The next one covers all sequences requested meanwhile.

    A failure is final: what the disk holds is unknown then, and a later success would prove nothing.

    It uses a thread with a queue instead of an executor, because there are thousands of syncs per second, and an
    executor's futures and callbacks cost as much as a write.
    """

    def __init__(self, engine: Engine, inline: bool, durations: Timeline) -> None:
        self.is_inline = inline
        self.on_blocked: Callable[[float], None] = _ignore
        """Called in the thread, again and again, with the seconds for which a sync has blocked the event loop."""
        self.on_synced: Callable[[], None] = lambda: None
        """Called after each sync and before it counts, in the thread that made it."""
        self._inline_sequence = 0
        """The sync that runs on the event loop now; 0: none."""
        self._distrusted_until_s = 0.0
        """0: the disk is trusted."""
        self._durations = durations
        self._engine = engine
        self._loop = asyncio.get_running_loop()
        self._orders: SimpleQueue[tuple[int, Done] | None] = SimpleQueue()
        """At most one sync for the thread; None ends the thread."""
        self._thread = Thread(target=self._serve, name="flaredb-sync")
        self._thread.start()
        self._recent: deque[float] = deque(maxlen=_RECENT_SYNCS)
        """Durations of the last syncs in seconds."""
        self._wanted = 0
        self.is_busy = False
        """The thread is running a sync, or one waits for room."""
        self._is_closed = False
        self._error: Exception | None = None
        self._done: Done = _ignore
        self._failed: Failed = _ignore
        """Of the last request."""
        self._pause: asyncio.TimerHandle | None = None
        self._synced_before_pause = 0

    def sync(self, sequence: int, done: Done, failed: Failed, *, size_bytes: int = 0, is_alone: bool = False) -> None:
        """Make everything written so far durable, then call ``done(sequence)`` on the loop's thread.

        ``size_bytes``: how much that is, about. ``is_alone``: no other request is pending, so the event loop may wait
        for the disk if recent syncs were fast.
        """
        if self._error is not None:
            failed(self._error)
            return
        self._done, self._failed = done, failed
        if self._pause is None:
            self._await_pause()
        may_wait = (self.is_inline and not self._is_slow()) or (is_alone and self._is_fast())
        may_wait = may_wait and size_bytes <= SMALL_BYTES and not self.is_busy and not self._distrusted_until_s
        if may_wait and self._engine.make_room():
            try:
                self._sync_inline(sequence)
            except EngineError as error:
                self._error = error
                failed(error)
            else:
                done(sequence)
            return
        self._wanted = sequence
        if not self.is_busy:
            self._begin(done)

    def close(self) -> None:
        """Wait for the running sync, and start no more."""
        self._is_closed = True
        if self._pause is not None:
            self._pause.cancel()
        self._orders.put(None)
        self._thread.join()

    def _await_pause(self) -> None:
        self._synced_before_pause = self._durations.count
        self._pause = self._loop.call_later(PAUSE_SECONDS, self._on_pause)

    def _on_pause(self) -> None:
        self._pause = None
        if self._error is not None:
            return
        if self.is_busy or self._durations.count != self._synced_before_pause:
            self._await_pause()
        else:
            self._begin(_ignore)

    def _sync_inline(self, sequence: int) -> None:
        self._inline_sequence = sequence
        try:
            self._timed_sync()
        finally:
            self._inline_sequence = 0

    def _timed_sync(self) -> None:
        started = time.perf_counter()
        self._durations.begin(started)
        self._engine.sync()
        ended = time.perf_counter()
        self.on_synced()
        self._durations.end(ended)
        self._recent.append(ended - started)
        if ended - started >= STALL_SECONDS and (self._inline_sequence or self._distrusted_until_s):
            self._distrusted_until_s = ended + DISTRUST_SECONDS
        elif ended >= self._distrusted_until_s:
            self._distrusted_until_s = 0.0

    def _is_fast(self) -> bool:
        recent = sorted(self._recent)
        return len(recent) == _RECENT_SYNCS and recent[_RECENT_SYNCS // 2] <= ALONE_SYNC_SECONDS_MAX

    def _is_slow(self) -> bool:
        recent = sorted(self._recent)
        return len(recent) == _RECENT_SYNCS and (
            recent[0] > SLOW_FASTEST_SECONDS or recent[_RECENT_SYNCS // 2] > SLOW_MEDIAN_SECONDS
        )

    def _begin(self, done: Done) -> None:
        self.is_busy = True
        if self._is_closed:
            return
        if self._engine.make_room():
            self._orders.put((self._wanted, done))
        else:
            self._loop.call_later(NO_ROOM_SECONDS, lambda: self._begin(self._done))

    def _serve(self) -> None:
        """Body of the thread. Results are dropped if the event loop is closed."""
        rocks = self._engine if isinstance(self._engine, RocksEngine) else None
        if rocks is not None:
            rocks.marking_thread = get_ident()
        while (order := self._next_order()) is not None:
            error: Exception | None = None
            try:
                self._timed_sync()
            except Exception as trouble:
                error = trouble
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._finish, error, *order)
            if rocks is not None:
                with suppress(EngineError):  # the engine's next call raises it again
                    rocks.mark_synced()

    def _next_order(self) -> tuple[int, Done] | None:
        """Wait for an order, and watch the event loop meanwhile. It counts polls, so a pause is no hang."""
        seen = polls = 0
        while True:
            try:
                return self._orders.get(timeout=POLL_SECONDS)
            except Empty:
                running = self._inline_sequence
                seen, polls = running, polls + 1 if running and running == seen else 0
            if polls:
                self.on_blocked(polls * POLL_SECONDS)

    def _finish(self, error: Exception | None, sequence: int, done: Done) -> None:
        self.is_busy = False
        if error is not None:
            self._error = error
            self._failed(error)
            return
        done(sequence)
        if self._wanted > sequence and not self._is_closed:
            self._begin(self._done)


def _ignore(_: object) -> None:
    pass
