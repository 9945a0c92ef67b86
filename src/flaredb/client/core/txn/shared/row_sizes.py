"""Estimates how many bytes a read of several rows will return, so that it knows whether one response holds them.

Rule: a read is like the noted one whose key shares the longest prefix with its own, as tables and tenants do. Promise:
a read that is repeated at once is estimated by its own size. A wrong estimate costs one request, and no rows.
"""

from bisect import bisect_left, insort
from os.path import commonprefix

PLACES_MAX = 256
"""With so many keys, the one that was noted first is forgotten."""

KEY_BYTES_MAX = 128


class RowSizes:
    """The bytes that recent scans, pages and batches of gets have got for each row that they asked for.

    Any thread may use it, and may be interrupted anywhere (one_request.py). At worst a note is then lost.
    """

    def __init__(self) -> None:
        self._noted: tuple[dict[bytes, int], list[bytes]] = {}, []
        """The bytes for each row, and the same keys in order. A new key replaces both at once."""
        self._largest = 0

    def is_below(self, key: bytes, rows: int, limit_bytes: int) -> bool:
        """Whether the estimate is below a limit. A client that has met only small rows need not look it up."""
        return rows * self._largest < limit_bytes or self.estimate(key, rows) < limit_bytes

    def estimate(self, key: bytes, rows: int) -> int:
        """The bytes of a read that asks for so many rows from ``key`` on; 0 if no noted key resembles that."""
        key, (sizes, keys) = key[:KEY_BYTES_MAX], self._noted
        if (row_bytes := sizes.get(key)) is None:
            at = bisect_left(keys, key)
            near = keys[max(at - 1, 0) : at + 1]
            shared = [(len(commonprefix((key, each))), each) for each in near]  # noqa: RUF071 - keys are no paths
            length, nearest = max(shared, default=(0, b""))
            row_bytes = sizes[nearest] if length else 0
        return rows * row_bytes

    def note(self, key: bytes, rows: int, size_bytes: int) -> None:
        """Learn from a read. ``rows`` includes those that it asked for, but that do not exist."""
        key, (sizes, keys) = key[:KEY_BYTES_MAX], self._noted
        if is_new := key not in sizes:
            sizes, keys = sizes.copy(), keys.copy()
            if len(keys) == PLACES_MAX:
                del sizes[oldest := next(iter(sizes))]
                del keys[bisect_left(keys, oldest)]
            insort(keys, key)
        sizes[key] = row_bytes = max(1, -(-size_bytes // rows))
        self._largest = max(self._largest, row_bytes)
        if is_new:
            self._noted = sizes, keys
