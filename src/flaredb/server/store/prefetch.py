"""Reads rows from the disk in threads before the store needs them (docs/design/load.md#prefetching).

The core reads one row after the other, and while it waits for the disk nothing else happens in the store. So as long as
reads wait for it, requests that look up keys are held here while threads look up the same keys, many at once. What
the threads find is dropped: it only fills the engine's cache. For the core this is a delay in the network, so no result
depends on it.

Invariants: every request is passed on exactly once, unless the store stops; writes of transactions keep their order.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread

from flaredb.engine.base import Reader
from flaredb.model.commands import Request, TxnDelete, TxnWrite
from flaredb.model.limits import KIB, MIB
from flaredb.server.observe.counters import Counters
from flaredb.server.store.disk_waits import DiskWaits, pages_read
from flaredb.store.footprints import Lookup, footprint_of
from flaredb.store.messages import Input, RequestsReceived
from flaredb.store.reads.lookups import look_up
from flaredb.support.lazy_dataclasses import dataclass

THREADS = 16
"""Reads that the disk has at once."""

JOB_KEYS_MAX = 8
JOB_BYTES = 256 * KIB
"""A thread takes as many keys at once as had values of about this size."""

REQUEST_KEYS_MAX = 2048
"""Of a request with more keys, only the first are read ahead."""

HELD_KEYS_MAX = 4096
HELD_BYTES_MAX = 16 * MIB
"""Beyond these all held requests go on, and meet the limits of the store."""

POLL_SECONDS = 0.05


@dataclass(slots=True, eq=False)
class _Held:
    """Requests that came together, and go on together."""

    requests: list[Request]
    keys: int
    size_bytes: int
    jobs_left: int = 0
    """0: they need not wait any longer."""


@dataclass(slots=True)
class _Job:
    """The work of one thread, and what it has noticed."""

    held: _Held
    lookup: Lookup
    keys: list[bytes]
    pages: int = 0
    seconds: float = 0.0
    largest_bytes: int = 0


class Prefetcher:
    """Stands before ``submit``. Use it on the event loop's thread. The threads start when they are first needed."""

    def __init__(
        self,
        engine: Reader,
        submit: Callable[[Input], None],
        counters: Counters,
        count_pages: Callable[[], int] = pages_read,
    ) -> None:
        self._counters = counters
        self._engine = engine
        self._submit = submit
        self._count_pages = count_pages
        self._loop = asyncio.get_running_loop()
        self._threads: list[Thread] = []
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._done: deque[_Job] = deque()
        self._is_told = False
        """The event loop is going to look at ``_done``."""
        self._is_closed = False
        self._reads: dict[_Held, None] = {}
        self._writes: deque[_Held] = deque()
        self._held_keys = 0
        self._held_bytes = 0
        self._job_keys = 1
        self._next_poll_s = 0.0
        self._waits = DiskWaits(count_pages())

    def submit(self, item: Input) -> None:
        """Give an input to the store, now or when its rows are in the cache. Never waits."""
        if type(item) is not RequestsReceived or self._is_closed:
            self._submit(item)
            return
        if (now_s := self._loop.time()) >= self._next_poll_s:
            self._next_poll_s = now_s + POLL_SECONDS
            self._waits.poll(self._count_pages(), self._held_keys > 0)
        is_alone = len(item.requests) == 1 and not self._reads
        if self._writes or (self._waits.are_long and not (is_alone and _has_one_key(item.requests[0]))):
            self._sort(item.requests)
        else:
            self._waits.note_keys(len(item.requests))
            self._submit(item)

    def close(self) -> None:
        """Pass on what is held, and wait for the running lookups."""
        self._is_closed = True
        self._release_all()
        for _ in self._threads:
            self._jobs.put(None)
        while self._threads:
            self._threads.pop().join()

    def _sort(self, requests: list[Request]) -> None:
        reads: list[Request] = []
        writes: list[Request] = []
        others: list[Request] = []
        read_keys: dict[Lookup, list[bytes]] = {}
        write_keys: dict[Lookup, list[bytes]] = {}
        for request in requests:
            footprint = footprint_of(request)
            lookup = footprint.lookup if self._waits.are_long and footprint.keys else None
            if isinstance(request.command, TxnWrite | TxnDelete):
                writes.append(request)
                if lookup is not None:
                    write_keys.setdefault(lookup, []).extend(footprint.keys[:REQUEST_KEYS_MAX])
            elif lookup is not None:
                reads.append(request)
                read_keys.setdefault(lookup, []).extend(footprint.keys[:REQUEST_KEYS_MAX])
            else:
                others.append(request)
        if others:
            self._waits.note_keys(len(others))
            self._submit(RequestsReceived(others))
        if reads:
            self._reads[self._hold(reads, read_keys, 0)] = None
        if writes:
            size_bytes = sum(footprint_of(write).size_bytes for write in writes)
            self._writes.append(self._hold(writes, write_keys, size_bytes))
            self._release_writes()
        if self._held_keys > HELD_KEYS_MAX or self._held_bytes > HELD_BYTES_MAX or not self._threads:
            self._release_all()

    def _hold(self, requests: list[Request], wanted: dict[Lookup, list[bytes]], size_bytes: int) -> _Held:
        held = _Held(requests, max(sum(map(len, wanted.values())), len(requests)), size_bytes)
        self._waits.note_keys(held.keys)
        self._held_keys += held.keys
        self._held_bytes += size_bytes
        if not self._threads:
            self._start_threads()
        size = self._job_keys
        jobs = [
            _Job(held, lookup, keys[at : at + size])
            for lookup, keys in wanted.items()
            for at in range(0, len(keys), size)
        ]
        if self._threads:
            held.jobs_left = len(jobs)
            for job in jobs:
                self._jobs.put(job)
        return held

    def _start_threads(self) -> None:
        """Start as many as the system allows."""
        with suppress(RuntimeError):
            for _ in range(THREADS):
                thread = Thread(target=self._serve, name="flaredb-prefetch")
                thread.start()
                self._threads.append(thread)

    def _serve(self) -> None:
        """Body of a thread. The core meets an error again, and knows what to do about it."""
        while (job := self._jobs.get()) is not None:
            if not job.held.jobs_left:
                continue
            pages, began_s = self._count_pages(), time.perf_counter()
            with suppress(Exception):
                self._read(job)
            job.pages, job.seconds = self._count_pages() - pages, time.perf_counter() - began_s
            self._done.append(job)
            if not self._is_told:
                self._is_told = True
                with suppress(RuntimeError):  # the loop may have been closed meanwhile
                    self._loop.call_soon_threadsafe(self._take_done)

    def _read(self, job: _Job) -> None:
        """The values of a batch may all be much larger than earlier ones, so there the first is read alone."""
        keys, held = job.keys, job.held
        count = 1 if held.keys >= len(held.requests) + JOB_KEYS_MAX else len(keys)
        while keys:
            job.largest_bytes = max(job.largest_bytes, look_up(self._engine, job.lookup, keys[:count]))
            keys, count = keys[count:], max(JOB_BYTES // (job.largest_bytes + 1), 1)

    def _take_done(self) -> None:
        self._is_told = False
        while self._done:
            job = self._done.popleft()
            self._counters.keys_prefetched += len(job.keys)
            self._waits.note_job(job.pages, job.seconds)
            self._job_keys = max(min(self._job_keys + 1, JOB_KEYS_MAX, JOB_BYTES // (job.largest_bytes + 1)), 1)
            held = job.held
            if held.jobs_left:
                held.jobs_left -= 1
                if not held.jobs_left and held in self._reads:
                    del self._reads[held]
                    self._release(held)
        self._release_writes()

    def _release_writes(self) -> None:
        while self._writes and not self._writes[0].jobs_left:
            self._release(self._writes.popleft())

    def _release_all(self) -> None:
        every, self._reads, self._writes = [*self._writes, *self._reads], {}, deque()
        for held in every:
            self._release(held)

    def _release(self, held: _Held) -> None:
        held.jobs_left = 0
        self._held_keys -= held.keys
        self._held_bytes -= held.size_bytes
        self._submit(RequestsReceived(held.requests))


def _has_one_key(request: Request) -> bool:
    footprint = footprint_of(request)
    return footprint.lookup is None or footprint.rows <= 1
