"""Keeps the range deletions of one batch from overlapping.

RocksDB cuts n overlapping ones into n * n / 2 pieces. It flushes a memtable that has many, but only between batches.
"""

from bisect import bisect_left, bisect_right, insort


class DeletedRanges:
    """What a batch has deleted of one column family so far, and the keys that it has put there again."""

    __slots__ = ("_bounds", "_put_keys")

    def __init__(self) -> None:
        self._bounds: list[bytes] = []
        """Start and end of each deleted range, in order."""
        self._put_keys: list[bytes] = []

    def note_put(self, key: bytes) -> None:
        """Note that the batch puts a key."""
        if bisect_right(self._bounds, key) % 2:
            insort(self._put_keys, key)

    def add(self, start: bytes, end: bytes) -> tuple[list[tuple[bytes, bytes]], list[bytes]]:
        """Add [start, end). Returns the ranges and the keys whose deletion leaves no row in it. Pre: start < end."""
        bounds, put_keys = self._bounds, self._put_keys
        first, last = bisect_left(bounds, start), bisect_right(bounds, end)
        head, tail = [] if first % 2 else [start], [] if last % 2 else [end]
        edges = head + bounds[first:last] + tail
        bounds[first:last] = head + tail
        inside = slice(bisect_left(put_keys, start), bisect_left(put_keys, end))
        keys = put_keys[inside]
        del put_keys[inside]
        return [(low, high) for low, high in zip(edges[::2], edges[1::2], strict=True) if low < high], keys
