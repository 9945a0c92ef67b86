"""Estimates the keys and bytes of a range by reading a bounded number of rows (ADR 71).

The keys form a tree by their bytes. The estimate descends it level by level. It counts small subtrees, and opens only
a sample of the large ones, each of which then stands for some that were left out (priority sampling).
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Generator
from math import log2
from random import Random
from typing import NamedTuple

from flaredb.model.keys import shared_bytes
from flaredb.txn.answers import Tally
from flaredb.txn.rows import LONG_KINDS, decode_key, has_value
from flaredb.txn.versions import value_of
from flaredb.txn.view import View

COUNTED_ROWS = 1_024
"""A range with fewer rows is counted."""

SMALL_ROWS = 32
"""So is a subtree."""

SCANS_MAX = 3_000
"""No subtree is opened after so many scans."""

LONG_VALUES, LONG_BYTES = 64, 4 * 1024 * 1024
"""So many of the values that have a row of their own are read, to learn their size."""

OUTLIERS = 3
"""So many of the largest do not count towards LONG_BYTES, or one huge value would stand for all that are unread."""

_Rows = list[tuple[bytes, bytes]]


class _Subtree(NamedTuple):
    first: bytes
    last: bytes
    likely_size: float
    """Relative to others. It only decides how likely the subtree is to be opened."""

    weight: float = 1
    """How many subtrees it stands for."""

    @property
    def share(self) -> float:
        return self.weight * self.likely_size


_Branches = tuple[_Rows, list[_Subtree]]
"""Of a subtree: the rows of its small branches, and its large ones."""


def estimate(view: View, start: bytes, end: bytes | None, ts: int, scans: int) -> Generator[int, None, Tally]:
    """Of the newest committed values in an encoded range that have not expired at ``ts``. Yields the bytes read.

    ``scans``: how many short scans to spend. It takes more if one path to the smallest subtrees needs them.
    """
    sample = _Sample(view, ts)
    rows = sample.scan(start, end, COUNTED_ROWS)
    if len(rows) < COUNTED_ROWS:
        sample.count(rows, 1)
    else:
        level = [sample.subtree(rows[:SMALL_ROWS], end)]
        while level and sample.scans < SCANS_MAX:
            level = yield from sample.descend(level, (min(scans, SCANS_MAX) - sample.scans) // 3)
        sample.keys += sum(each.weight * SMALL_ROWS for each in level)
    yield from sample.add_long_values()
    return Tally(round(sample.keys), round(sample.size_bytes))


class _Sample:
    def __init__(self, view: View, ts: int) -> None:
        self._view, self._ts = view, ts
        self._rng = Random(0)  # the same rows give the same result
        self._long: list[tuple[bytes, bytes, float]] = []
        self.scans = 0
        self.keys = self.size_bytes = 0.0

    def scan(self, start: bytes, end: bytes | None, limit: int, reverse: bool = False) -> _Rows:
        self.scans += 1
        return list(self._view.scan("txn-latest", start, end, reverse=reverse, limit=limit))

    def count(self, rows: _Rows, weight: float) -> None:
        for encoded, row in rows:
            if has_value(row, self._ts):
                self.keys += weight
                self.size_bytes += weight * len(decode_key(encoded))
                if row[0] in LONG_KINDS:
                    self._long.append((encoded, row, weight))
                else:
                    self.size_bytes += weight * len(value_of(self._view, encoded, row) or b"")

    def subtree(self, rows: _Rows, end: bytes | None) -> _Subtree:
        """The keys from the first of ``rows`` up to ``end``. It is the larger, the less of it these rows span."""
        first = rows[0][0]
        last = max(self.scan(first, end, 1, reverse=True) + rows[-1:])[0]
        bits = _distance_bits(first, last) - _distance_bits(rows[len(rows) // 2][0], rows[-1][0])
        return _Subtree(first, last, 2 ** (min(bits, 40) * 0.4))  # decimal digits use 0.4 of a byte's bits

    def descend(self, level: list[_Subtree], scans: int) -> Generator[int, None, list[_Subtree]]:
        """Open subtrees for about so many scans, likely large ones first. Result: the next level."""
        until = self.scans + scans
        closed = sorted((each.share / (1 - self._rng.random()), each) for each in level)
        opened: list[tuple[_Subtree, _Branches]] = []
        drawn: list[_Subtree] = []  # those that were opened by chance: they stand for the closed ones
        while closed and not (drawn and self.scans >= until) and self.scans < SCANS_MAX:
            tree = closed.pop()[1]
            opened.append((tree, (yield from self._open(tree))))
            drawn = [each for each, _ in opened if closed and each.share < closed[-1][0]]
        total = sum(each.share for each in (*drawn, *(each for _, each in closed)))
        below = []
        for tree, (rows, large) in opened:
            weight = total / len(drawn) / tree.likely_size if tree in drawn else tree.weight
            self.count(rows, weight)
            yield len(rows) * SMALL_ROWS
            below += [each._replace(weight=weight) for each in large]
        return below

    def _open(self, tree: _Subtree) -> Generator[int, None, _Branches]:
        small: _Rows = []
        large = []
        depth = shared_bytes(tree.first, tree.last) + 1
        start, end = tree.first, tree.last + b"\x00"
        while start < end:
            rows = self.scan(start, end, SMALL_ROWS)
            yield sum(len(encoded) + len(row) for encoded, row in rows)
            if len(rows) < SMALL_ROWS:
                small += rows
                break
            branch = rows[-1][0][:depth]
            if rows[0][0].startswith(branch):
                start = end if branch[-1] == 0xFF else min(branch[:-1] + bytes([branch[-1] + 1]), end)
                large.append(self.subtree(rows, start))
            else:
                small += [row for row in rows if row[0] < branch]
                start = branch
        return small, large

    def add_long_values(self) -> Generator[int, None, None]:
        self._rng.shuffle(self._long)
        sizes: list[int] = []
        read_weight = weighted_bytes = 0.0
        for encoded, row, weight in self._long[:LONG_VALUES]:
            size_bytes = len(value_of(self._view, encoded, row) or b"")
            yield size_bytes
            insort(sizes, size_bytes)
            read_weight += weight
            weighted_bytes += weight * size_bytes
            if sum(sizes[:-OUTLIERS]) >= LONG_BYTES:
                break
        if read_weight:
            self.size_bytes += weighted_bytes / read_weight * sum(weight for *_, weight in self._long)


def _distance_bits(low: bytes, high: bytes) -> float:
    """The logarithm of the distance of two keys, if their bytes are the digits of a fraction."""
    size = max(len(low), len(high))
    return log2(int.from_bytes(high.ljust(size, b"\x00")) - int.from_bytes(low.ljust(size, b"\x00")) + 1) - 8 * size
