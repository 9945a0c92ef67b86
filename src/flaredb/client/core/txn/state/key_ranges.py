"""Sets of key ranges. As everywhere in the client, a range is [low, high), and an empty ``high`` means no bound."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain

from flaredb.client.core.scans import BEYOND_ALL_KEYS

Range = tuple[bytes, bytes]

INDEXED_KEYS_MAX = 1_024
"""A write with more keys, or with a range, is compared at every lookup instead."""


class KeyRanges:
    """Ranges in ascending order, of which none touches another. They never change, so a scan can keep them."""

    __slots__ = ("_bounds",)

    def __init__(self, bounds: list[bytes]) -> None:
        """``bounds``: the low and the high one of each range."""
        self._bounds = bounds

    def __len__(self) -> int:
        return len(self._bounds) // 2

    def __iter__(self) -> Iterator[Range]:
        return _pairs(self._bounds)

    def __contains__(self, key: bytes) -> bool:
        return bisect_right(self._bounds, key) % 2 == 1

    def plus(self, ranges: Iterable[Range]) -> KeyRanges:
        """These ranges joined with others."""
        bounds = self._bounds.copy()
        for low, high in ranges:
            if low < (high := high or BEYOND_ALL_KEYS):
                first, last = bisect_left(bounds, low), bisect_right(bounds, high)
                bounds[first:last] = [low] * (first % 2 == 0) + [high] * (last % 2 == 0)
        return KeyRanges(bounds)

    def outside(self, low: bytes, high: bytes) -> list[Range]:
        """The parts of [low, high) that are in none of the ranges."""
        if low >= (high := high or BEYOND_ALL_KEYS):
            return []
        first, last = bisect_right(self._bounds, low), bisect_left(self._bounds, high)
        return list(_pairs([low] * (first % 2 == 0) + self._bounds[first:last] + [high] * (last % 2 == 0)))

    def around(self, key: bytes, below: bool) -> Range | None:
        """The range that holds ``key``, or what is just below it. Its ``high`` is never empty."""
        at = (bisect_left if below else bisect_right)(self._bounds, key)
        return (self._bounds[at - 1], self._bounds[at]) if at % 2 else None


NO_RANGES = KeyRanges([])


def _pairs(bounds: list[bytes]) -> Iterator[Range]:
    for low, high in zip(bounds[::2], bounds[1::2], strict=True):
        yield low, b"" if high == BEYOND_ALL_KEYS else high


def holds(key_range: Range, key: bytes) -> bool:
    """Whether the key is in the range."""
    return key_range[0] <= key and (not key_range[1] or key < key_range[1])


class WriteSet:
    """The keys and ranges that a write may change or lock."""

    __slots__ = ("_sorted", "keys", "ranges")

    def __init__(self, keys: Iterable[bytes], ranges: Iterable[Range] = ()) -> None:
        self.keys, self.ranges = set(keys), NO_RANGES.plus(ranges) or None
        self._sorted: list[bytes] = []

    def shared_key(self, other: WriteSet) -> bytes | None:
        """A key that is in both."""
        if not self.keys.isdisjoint(other.keys):
            return min(self.keys & other.keys)
        return next(chain(self._within(other), other._within(self)), None)

    def _within(self, other: WriteSet) -> Iterator[bytes]:
        """Keys, and starts of ranges, that lie in the other's ranges."""
        for each in other.ranges or ():
            keys = self._sorted = self._sorted or sorted([*self.keys, *(low for low, _ in self.ranges or ())])
            if (at := bisect_left(keys, each[0])) < len(keys) and holds(each, keys[at]):
                yield keys[at]


class WriteIndex[T]:
    """Writes by their keys. It only grows, so a transaction can keep it, and threads can share it without a lock."""

    def __init__(self) -> None:
        self.size = 0
        self._by_key: dict[bytes, list[T]] = {}
        self._wide: list[tuple[T, WriteSet]] = []

    def add(self, write: T, written: WriteSet) -> None:
        """Enter a write."""
        self.size += 1
        if written.ranges or len(written.keys) > INDEXED_KEYS_MAX:
            self._wide.append((write, written))
        else:
            for key in written.keys:
                self._by_key.setdefault(key, []).append(write)

    def overlapping(self, wanted: WriteSet) -> Iterator[tuple[T, bytes]]:
        """The writes that share a key with ``wanted``, each with that key. A key's newest write comes first."""
        keys = self._by_key.keys() & wanted.keys
        for low, high in wanted.ranges or ():
            keys.update([key for key in list(self._by_key) if low <= key and (key < high or not high)])
        yield from ((write, key) for key in sorted(keys) for write in reversed(self._by_key[key]))
        for write, written in reversed(self._wide):
            if (shared := written.shared_key(wanted)) is not None:
                yield write, shared


class PendingWrites[T]:
    """The abandoned writes that can still land. Their index is rebuilt when most of its entries have ended."""

    def __init__(self) -> None:
        self.writes: dict[T, WriteSet] = {}
        self.index: WriteIndex[T] = WriteIndex()

    def add(self, write: T, written: WriteSet) -> None:
        """Note that a write is abandoned."""
        self.writes[write], index = written, None
        while index is not self.index:  # another thread may replace it
            (index := self.index).add(write, written)

    def discard(self, write: T) -> None:
        """Note that a write has ended."""
        if self.writes.pop(write, None) and (size := (old := self.index).size) > 2 * len(self.writes):
            new: WriteIndex[T] = WriteIndex()
            for each in self.writes.copy().items():
                new.add(*each)
            if self.index is old and old.size == size:  # or another thread has added one
                self.index = new
