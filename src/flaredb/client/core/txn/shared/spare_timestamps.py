"""Timestamps that a busy client has taken in advance, to identify conditional writes that have read nothing (ADR 87).

They are unique, but order nothing: the leader takes the timestamp that does.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import NamedTuple

BATCH = 128
AGE_MS_MAX = 1_000
"""So many are taken at once, and used for so long. The limit of a commit is computed from one, so it must be recent."""

BUSY_MS = 100
"""A client uses them only so soon after its last conditional write. The leader searches a key's versions since then."""


class Spare(NamedTuple):
    """A ``start_ts`` that no other request has."""

    ts: int
    taken_ms: int
    """PD had issued it by then."""

    min_commit_ts: int
    """A bound that any later timestamp of PD reaches."""


class SpareTimestamps:
    """Any thread may call ``take``. Invariant: no timestamp is given twice, not even to a forked process."""

    __slots__ = ("_batch", "_busy_until_ms", "_commit_ts", "_crowded_until_ms")

    def __init__(self) -> None:
        self._batch: tuple[Iterator[int], int, int] = iter(()), 0, 0
        """The unused ones, when they were taken, and by which process."""
        self._commit_ts = self._busy_until_ms = self._crowded_until_ms = 0

    def is_busy(self, now_ms: int) -> bool:
        """True if the client writes often enough to use a batch."""
        return now_ms < self._busy_until_ms

    def is_crowded(self, now_ms: int, has_many_commits: bool) -> bool:
        """True if the client has lately had many commits at once. The first ones of its next batch are no exception."""
        if has_many_commits:
            self._crowded_until_ms = now_ms + BUSY_MS
        return now_ms < self._crowded_until_ms

    def take(self, now_ms: int) -> Spare | None:
        """None if the write has to ask PD."""
        unused, taken_ms, process = self._batch
        if now_ms >= self._busy_until_ms or now_ms - taken_ms > AGE_MS_MAX or process != os.getpid():
            return None
        ts = next(unused, 0)
        return Spare(ts, taken_ms, max(ts + 1, self._commit_ts)) if ts else None

    def fill(self, last_ts: int, now_ms: int) -> None:
        """Keep a BATCH that PD has just issued, except for its last timestamp."""
        self._batch = iter(range(last_ts - BATCH + 1, last_ts)), now_ms, os.getpid()

    def note_commit(self, commit_ts: int, now_ms: int) -> None:
        """Take the timestamp at which a leader has just committed a conditional write."""
        self._commit_ts, self._busy_until_ms = commit_ts, now_ms + BUSY_MS
