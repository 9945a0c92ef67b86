"""The keys of a raw write that is held back. Its client's later writes of them must not pass it."""

from flaredb.model.commands import DELETE_RANGE, LongWrite, Write


class WrittenKeys:
    """It may include more: all column families, and every key between those of a long write."""

    __slots__ = ("_end", "_keys", "_start")

    def __init__(self, write: Write | LongWrite) -> None:
        self._keys: set[bytes] = set()
        """Empty if it is a range."""
        if isinstance(write, LongWrite):
            self._start, self._end = write.lowest_key, write.highest_key + b"\0"
            return
        for operation in write.operations:
            if operation[0] == DELETE_RANGE:  # any others are for the same range
                self._start, self._end = operation[2], operation[3]
                return
            self._keys.add(operation[2])
        self._start, self._end = min(self._keys, default=b""), max(self._keys, default=b"") + b"\0"

    def overlaps(self, other: WrittenKeys) -> bool:
        """True if the two may share a key."""
        if self._keys and other._keys:
            return not self._keys.isdisjoint(other._keys)
        return not (b"" < self._end <= other._start or b"" < other._end <= self._start)
