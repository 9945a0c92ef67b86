"""Finds sparse ranges (sparse_ranges.py) when their keys are deleted or expire, before a scan meets them.

Every replica looks at the neighbours of a sample of these keys, and goes on as long as most of them are gone too.
See docs/design/mvcc.md#counts.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from heapq import heappop, heappush

from flaredb.engine.base import KEY_SIZE_BYTES_MAX, Engine, TooManyDeleted
from flaredb.model.commands import TXN_LATEST
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.store.reads.empty_ranges import EmptyRanges
from flaredb.store.reads.engine_view import DELETED_MAX
from flaredb.store.reads.sparse_ranges import LIVE_MAX, SparseRange
from flaredb.store.scans import Job, Work
from flaredb.store.state import StoreState
from flaredb.txn.rows import DELETE, expiry_of, gone_since

Rows = list[tuple[bytes, bytes]]

DELETES_PER_PROBE = 32
EXPIRING_PER_PROBE = 128
PROBES_MAX = 4_096
"""Of each kind, so many keys wait at most: the newest deleted ones, and those that expire first."""

CHUNK_ROWS = 32
"""Rows that are judged together. A new range needs nearly all of them gone, and its continuation half."""

PROBE_ROWS = 512
"""Rows that one probe reads in each direction."""

SLICE_ROWS = 512
"""Rows that a slice reads."""

TRACES_MAX = 256
"""A probe ends at so many removed rows in a row. They are left to scans."""

_ABOVE_EVERY_KEY = b"\xff" * (KEY_SIZE_BYTES_MAX + 1)


class Survey(Job):
    """The keys to look at."""

    grows_with = TXN_LATEST

    def __init__(self, engine: Engine, known: EmptyRanges) -> None:
        self._engine, self._known = engine, known
        self._due: deque[bytes] = deque(maxlen=PROBES_MAX)
        self._expiring: list[tuple[int, bytes]] = []
        """A heap of times of expiry with their keys."""
        self._deletes = self._expiries = 0
        self._left_rows = 0

    def note(self, rows: Rows) -> None:
        """Take the rows of ``txn-latest`` that a step has written, and that are deletes or expire."""
        for key, row in rows:
            if row[0] == DELETE:
                self._deletes += 1
                if self._deletes % DELETES_PER_PROBE == 0:
                    self._due.append(key)
            else:
                self._expiries += 1
                if self._expiries % EXPIRING_PER_PROBE == 0:
                    heappush(self._expiring, (expiry_of(row), key))
        if len(self._expiring) > PROBES_MAX:
            self._expiring = sorted(self._expiring)[: PROBES_MAX * 3 // 4]

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        while self._expiring and self._expiring[0][0] <= store.wall_ms:
            self._due.append(heappop(self._expiring)[1])
        return bool(self._due)

    def run_slice(self, store: StoreState) -> Work:
        """Look at some keys. Pre: the sparse ranges know of the step's batch."""
        self._left_rows = SLICE_ROWS
        while self._due and self._left_rows > 0:
            key = self._due.popleft()
            for reverse in (False, True):
                with suppress(TooManyDeleted):
                    self._probe(key, reverse, store.wall_ms << LOGICAL_BITS)
        return Work(SLICE_ROWS - self._left_rows)

    def _probe(self, key: bytes, reverse: bool, ts: int) -> None:
        """Note the sparse rows that follow the key, or the known ranges in which it is."""
        sparse, start, end = self._known.sparse, *((b"", key) if reverse else (key, _ABOVE_EVERY_KEY))
        is_continued = reverse and sparse.latest.covers(key)
        for low, high, known in sparse.latest.pieces(start, end, reverse):
            if known is None:
                found = self._sparse_part(low, high, reverse, ts, is_continued)
                if found is None:
                    return
                is_whole, low, high = (found.start, found.end) == (low, high), found.start, found.end
                sparse.latest.insert(found)
                self._note_locks(low, high)
                if not is_whole or self._left_rows <= 0:
                    return
            is_continued = True

    def _sparse_part(self, low: bytes, high: bytes, reverse: bool, ts: int, is_continued: bool) -> SparseRange | None:
        """The beginning of [low, high), as seen in the direction, as far as it is sparse."""
        rows: Rows = []
        start, end = low, high
        with suppress(TooManyDeleted):
            while start < end and len(rows) < PROBE_ROWS:
                self._left_rows -= CHUNK_ROWS
                chunk = list(
                    self._engine.scan(
                        "txn-latest", start, end, reverse=reverse, limit=CHUNK_ROWS, deleted_max=TRACES_MAX
                    )
                )
                live = sum(gone_since(row, ts) is None for _, row in chunk)
                is_continued |= bool(rows)
                if live > CHUNK_ROWS // (2 if is_continued else 16) or not (
                    is_continued or 2 * len(chunk) > CHUNK_ROWS
                ):
                    break
                rows += chunk
                if reverse:
                    end = chunk[-1][0] if len(chunk) == CHUNK_ROWS else start
                else:
                    start = chunk[-1][0] + b"\x00" if len(chunk) == CHUNK_ROWS else end
        if (start, end) == (low, high):
            return None
        return SparseRange.of(end, high, rows[::-1], ts) if reverse else SparseRange.of(low, start, rows, ts)

    def _note_locks(self, start: bytes, end: bytes) -> None:
        """Each of the deletes has left the trace of its lock there."""
        family = self._known.sparse.locks
        for low, high, known in family.pieces(start, end, False):
            if known is None:
                rows = self._engine.scan("txn-lock", low, high, limit=LIVE_MAX, keys_only=True, deleted_max=DELETED_MAX)
                if len(keys := [key for key, _ in rows]) < LIVE_MAX:
                    family.insert(SparseRange(low, high, live=keys))
