"""Remembers key ranges without rows that were found by scans over many deleted rows.

In a queue each row that is taken from the front leaves a deleted row. Every poll of the first row would have to skip
all of them until the engine has compacted them away.
"""

from __future__ import annotations

from collections.abc import Mapping

from flaredb.store.reads.sparse_ranges import SparseRanges

RANGES_MAX = 16


class EmptyRanges:
    """Up to RANGES_MAX ranges (column family, start, end) of the engine. New ones replace the oldest.

    Invariant: no range contains a row. So ``written`` must be called for all rows, in the step that writes them.
    """

    __slots__ = ("_ranges", "sparse")

    def __init__(self) -> None:
        self._ranges: list[tuple[int, bytes, bytes]] = []
        self.sparse = SparseRanges()
        """What takes their place for transactional scans."""

    def __bool__(self) -> bool:
        return bool(self._ranges or self.sparse)

    def add(self, cf: int, start: bytes, end: bytes) -> None:
        """Add [start, end), which has no row now. Adjacent ranges are merged."""
        kept = []
        for known in self._ranges:
            if known[0] == cf and known[1] <= end and start <= known[2]:
                start, end = min(start, known[1]), max(end, known[2])
            else:
                kept.append(known)
        if start < end:
            kept.append((cf, start, end))
        self._ranges = kept[-RANGES_MAX:]

    def narrow(self, cf: int, start: bytes, end: bytes) -> tuple[bytes, bytes]:
        """[start, end) without the parts at its ends that are known to be empty."""
        for known_cf, known_start, known_end in self._ranges:
            if known_cf == cf and known_start <= start < known_end:
                start = min(known_end, end)
            if known_cf == cf and known_start < end <= known_end:
                end = max(known_start, start)
        return start, end

    def written(self, rows: Mapping[tuple[int, bytes], bytes | None]) -> None:
        """Take out the rows that a step has written, by column family and key. None: deleted."""
        if self.sparse:
            self.sparse.written(rows)
        if not self._ranges:
            return
        for (cf, key), value in rows.items():
            if value is None:
                continue
            for at, (known_cf, start, end) in enumerate(self._ranges):
                if known_cf == cf and start <= key < end:
                    parts = ((cf, start, key), (cf, key + b"\0", end))
                    self._ranges[at : at + 1] = [part for part in parts if part[1] < part[2]]
                    break
        del self._ranges[:-RANGES_MAX]

    def clear(self) -> None:
        """Forget all ranges, because rows were written without a call of ``written``."""
        self._ranges, self.sparse = [], SparseRanges()
