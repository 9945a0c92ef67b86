"""Finds the watched ranges that hold a key."""


class RangeIndex[T]:
    """A value for each range. Most ranges are a prefix or a single key. These are found by their start, so that
    thousands of them cost a change no more than one.
    """

    __slots__ = ("_by_start", "_others", "_prefix_counts", "ranges")

    def __init__(self) -> None:
        self.ranges: dict[tuple[bytes, bytes], T] = {}
        self._by_start: dict[tuple[int, bytes], T] = {}
        """The ranges that are a prefix, by its length and itself, and the single keys, with length 0."""
        self._prefix_counts: dict[int, int] = {}
        """Number of these by length."""
        self._others: dict[tuple[bytes, bytes], T] = {}

    def add(self, start: bytes, end: bytes, value: T) -> None:
        """Add a range that is not there. An empty end is no bound."""
        self.ranges[start, end] = value
        length = _prefix_bytes(start, end)
        if length < 0:
            self._others[start, end] = value
        else:
            self._by_start[length, start] = value
            self._prefix_counts[length] = self._prefix_counts.get(length, 0) + 1

    def remove(self, start: bytes, end: bytes) -> None:
        """Remove a range that was added."""
        del self.ranges[start, end]
        length = _prefix_bytes(start, end)
        if length < 0:
            del self._others[start, end]
            return
        del self._by_start[length, start]
        self._prefix_counts[length] -= 1
        if not self._prefix_counts[length]:
            del self._prefix_counts[length]

    def holding(self, key: bytes) -> list[T]:
        """The values of the ranges that hold a key."""
        found = [value for (start, end), value in self._others.items() if start <= key and (not end or key < end)]
        for length in self._prefix_counts:
            value = self._by_start.get((length, key[:length] if length else key))
            if value is not None:
                found.append(value)
        return found


def _prefix_bytes(start: bytes, end: bytes) -> int:
    """Length of the prefix that all keys of the range have, if the range is just that; 0 for one key; else -1."""
    if end == start + b"\0":
        return 0
    is_prefix = len(start) == len(end) > 0 and start[:-1] == end[:-1] and start[-1] + 1 == end[-1]
    return len(start) if is_prefix else -1
