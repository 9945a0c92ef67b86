"""Limits for snapshots between stores, and the rate limit that sending and receiving share."""

import asyncio
import time
from collections.abc import Callable, Iterator
from math import ceil, inf
from threading import Lock

from flaredb.model.limits import MIB
from flaredb.support.lazy_dataclasses import dataclass

BURST_SECONDS = 0.1
DEFLATE_CORES = 0.2
DEFLATE_BURST_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class SnapshotLimits:
    """Limits for sending and receiving snapshots. The operator's settings override some of them."""

    sending_max: int = 3
    """server.concurrent-send-snap-limit"""

    receiving_max: int = 3
    """server.concurrent-recv-snap-limit"""

    waiting_max: int = 16
    """Snapshots that may wait to be sent. Further ones fail at once, and Raft requests them again."""

    bytes_per_second: int = 100 * MIB
    """server.snap-io-max-bytes-per-sec; 0: no limit."""

    dial_timeout_ms: int = 10_000
    """For four round trips (PD, TCP, TLS, hello) on a full link, where a lost packet costs a second or more."""

    answer_timeout_ms: int = 10_000
    """Time for the snapshot's head to arrive, and for the response to it once it is the snapshot's turn."""

    queue_timeout_ms: int = 30_000
    """How long a snapshot waits at its receiver for its turn."""

    stall_timeout_ms: int = 30_000
    """A connection that makes no progress for this long is broken. There is no limit for a whole transfer."""

    check_interval_ms: int = 500
    """How often a receiver reports its progress, and a sender checks that its snapshot is still needed."""

    former_leader_timeout_ms: int = 5_000
    """A transfer that stands still for this long is replaced by that of a later leader."""

    resume_bytes_min: int = MIB
    """A transfer that breaks before this many bytes of rows is not worth waiting for."""

    resume_timeout_ms: int = 120_000
    """How long a sender tries to resume a transfer that makes no progress."""

    resume_pause_ms: int = 500
    resend_bytes_max: int = 32 * MIB
    """A sender keeps this much of what it has sent: what the buffers of both ends hold, and the receiver's unsynced
    part."""


class DeflateBudget:
    """Limits the CPU time that a store's senders lose by compression. Any thread may use it.

    Deflating is free as far as it saves time at the rate limit. Beyond that it gets ``DEFLATE_CORES``, which is enough
    for all that a slow link carries, and does not hold a fast one up.
    """

    def __init__(self, bytes_per_second: int, now_s: Callable[[], float] = time.monotonic) -> None:
        self._bytes_per_second = bytes_per_second or SnapshotLimits().bytes_per_second
        self._now_s = now_s
        self._paid_until_s = -inf
        self._lock = Lock()

    def allows(self) -> bool:
        """True if the next chunk may be deflated."""
        return self._now_s() >= self._paid_until_s

    def spend(self, cpu_s: float, saved_bytes: int) -> None:
        """Count a chunk that was deflated."""
        lost_s = cpu_s - saved_bytes / self._bytes_per_second
        with self._lock:
            earliest_s = self._now_s() - DEFLATE_BURST_SECONDS / DEFLATE_CORES
            self._paid_until_s = max(self._paid_until_s, earliest_s) + lost_s / DEFLATE_CORES


class Pace:
    """Rate limiter, first come first served, with bursts of up to ``BURST_SECONDS``."""

    def __init__(self, bytes_per_second: int, now_s: Callable[[], float] = time.monotonic) -> None:
        """``bytes_per_second`` 0 is no limit."""
        self._bytes_per_second = bytes_per_second
        self._now_s = now_s
        self._paid_until_s = now_s()

    def reserve(self, size_bytes: int) -> float:
        """Reserve this many bytes. Returns the seconds to wait before using them."""
        if not self._bytes_per_second:
            return 0.0
        now_s = self._now_s()
        self._paid_until_s = max(self._paid_until_s, now_s - BURST_SECONDS) + size_bytes / self._bytes_per_second
        return max(self._paid_until_s - now_s, 0.0)

    def slices(self, data: bytes | memoryview) -> Iterator[memoryview]:
        """Cut data into bursts, so that a low limit makes many short pauses, which nobody takes for a stall."""
        step = ceil(self._bytes_per_second * BURST_SECONDS) or len(data) or 1
        return (memoryview(data)[at : at + step] for at in range(0, len(data), step))

    async def take(self, size_bytes: int) -> None:
        """Wait until this many bytes may pass."""
        delay_s = self.reserve(size_bytes)
        if delay_s:
            await asyncio.sleep(delay_s)
