"""Timestamps that a busy client has taken in advance, to identify conditional writes that have read nothing.

They are unique, but order nothing: the leader takes the timestamp that does.

A copy of the process has the same ones. A fork knows itself by its process id. A copy that was resumed from a snapshot
may know nothing, not even that time has passed. But PD's timestamps show that time, and it then gives up its batch.
See docs/design/txn.md#spare-timestamps.
"""

import os
from typing import NamedTuple

from flaredb.txn.times import physical_ms

BATCH = 128
AGE_MS_MAX = 1_000
"""So many are taken at once, and used for so long. The limit of a commit is computed from one, so it must be recent."""

BUSY_MS = 100
"""A client uses them only so soon after its last conditional write. The leader searches a key's versions since then."""

DRIFT_MS_MAX = 50
"""How much PD's clock may gain on that of a client which has not been suspended, during a batch and a call."""


class Spare(NamedTuple):
    """A ``start_ts`` that no other request of this process has."""

    ts: int
    taken_ms: int
    """PD had issued it by then."""

    min_commit_ts: int
    """A bound that any later timestamp of PD reaches."""


def has_stood_still(lead_ms: int, issued_ts: int, now_ms: int) -> bool:
    """True if a timestamp that PD has issued shows time which the client's clock has missed."""
    return physical_ms(issued_ts) - now_ms > lead_ms


class SpareTimestamps:
    """Any thread may call ``take``, with or without the GIL. Invariant: no timestamp is given twice."""

    __slots__ = ("_batch", "_busy_until_ms", "_commit_ts", "_crowded_until_ms")

    def __init__(self) -> None:
        self._batch: tuple[list[int], int, int, int] = [], 0, 0, 0
        """The unused ones, when they were taken, their ``lead_ms``, and by which process."""
        self._commit_ts = self._busy_until_ms = self._crowded_until_ms = 0

    @property
    def lead_ms(self) -> int:
        """The most by which PD's clock is ahead of the client's, unless that has stood still since the last batch."""
        return self._batch[2]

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
        commit_ts = self._commit_ts  # first, because ``note_commit`` gives up the batch before it raises this
        unused, taken_ms, _, process = self._batch
        if now_ms >= self._busy_until_ms or now_ms - taken_ms > AGE_MS_MAX or process != os.getpid():
            return None
        try:
            ts = unused.pop()  # atomic, unlike the next of an iterator
        except IndexError:
            return None
        return Spare(ts, taken_ms, max(ts + 1, commit_ts))

    def fill(self, last_ts: int, asked_ms: int, now_ms: int) -> None:
        """Keep a BATCH that PD has issued since ``asked_ms``, except for its last timestamp."""
        lead_ms = physical_ms(last_ts) - asked_ms + DRIFT_MS_MAX
        self._batch = list(range(last_ts - 1, last_ts - BATCH, -1)), now_ms, lead_ms, os.getpid()

    def discard(self) -> None:
        """Give up the batch, because a copy of this process may be using it."""
        self._batch[0].clear()

    def note_commit(self, commit_ts: int, now_ms: int) -> None:
        """Take the timestamp at which a leader has just committed a conditional write."""
        if has_stood_still(self.lead_ms, commit_ts, now_ms):
            self.discard()
        self._commit_ts, self._busy_until_ms = commit_ts, now_ms + BUSY_MS
