"""A transaction's own rows in key order, so that a scan costs by what it returns, not by what has been written.

Own rows are those that it has written, or has found under its locks. They replace the rows of its snapshot.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from typing import NamedTuple, Protocol


class Found(Protocol):
    """A lock with the value that it has found."""

    value: bytes | None


Entry = bytes | Found | None
"""A written value, a lock, or None for a deleted key."""

CHUNK_KEYS = 256


class OwnKeys:
    """The keys that were a transaction's own at one moment. It takes no memory for them."""

    __slots__ = ("since", "version")

    def __init__(self, since: dict[bytes, int], version: int) -> None:
        """``since``: the version from which on each key is an own one. Later moments share it, and add to it."""
        self.since, self.version = since, version

    def __bool__(self) -> bool:
        return bool(self.since)

    def __contains__(self, key: object) -> bool:
        return key in self.since and self.since[key] <= self.version

    def includes(self, other: OwnKeys) -> bool:
        """True if all keys of ``other`` are known to be among these."""
        return self.since is other.since and self.version >= other.version


class _Chunk(NamedTuple):
    keys: list[bytes]
    entries: list[Entry]
    is_deleted: bool
    """All entries are None."""


class OwnRows:
    """The own rows at one moment. They never change: a later moment shares the chunks that it leaves as they are."""

    __slots__ = ("_chunks", "_firsts", "keys")

    def __init__(self, chunks: list[_Chunk], firsts: list[bytes], keys: OwnKeys) -> None:
        self._chunks, self._firsts, self.keys = chunks, firsts, keys

    def __bool__(self) -> bool:
        return bool(self._chunks)

    @classmethod
    def of(cls, entries: Mapping[bytes, Entry], version: int) -> OwnRows:
        """Sort the rows of a transaction."""
        chunks = _cut(*_in_order(entries))
        return cls(chunks, [chunk.keys[0] for chunk in chunks], OwnKeys(dict.fromkeys(entries, version), version))

    def updated(self, entries: Mapping[bytes, Entry], version: int) -> OwnRows:
        """These rows with some more, or with new values. Pre: there are rows."""
        chunks, firsts, since = self._chunks.copy(), self._firsts.copy(), self.keys.since
        keys = sorted(entries)
        while keys:  # from the end, so that the places of earlier chunks hold
            at = max(bisect_right(firsts, keys[-1]) - 1, 0)
            first = bisect_left(keys, firsts[at]) if at else 0
            new_keys, new_entries = chunks[at].keys.copy(), chunks[at].entries.copy()
            for key in keys[first:]:
                place = bisect_left(new_keys, key)
                if new_keys[place : place + 1] == [key]:
                    new_entries[place] = entries[key]
                else:
                    new_keys.insert(place, key)
                    new_entries.insert(place, entries[key])
                    since.setdefault(key, version)
            del keys[first:]
            parts = _cut(new_keys, new_entries)
            chunks[at : at + 1], firsts[at : at + 1] = parts, [part.keys[0] for part in parts]
        return OwnRows(chunks, firsts, OwnKeys(since, version))

    def between(
        self, low: bytes, high: bytes, reverse: bool = False, with_deleted: bool = False
    ) -> Iterator[tuple[bytes, Entry]]:
        """The rows of [low, high) in a scan's order. An empty ``high`` means no bound."""
        first = max(bisect_right(self._firsts, low) - 1, 0)
        chunks = self._chunks[first : bisect_left(self._firsts, high) if high else None]
        for keys, entries, is_deleted in reversed(chunks) if reverse else chunks:
            if with_deleted or not is_deleted:
                places = range(bisect_left(keys, low), bisect_left(keys, high) if high else len(keys))
                for at in reversed(places) if reverse else places:
                    if with_deleted or entries[at] is not None:
                        yield keys[at], entries[at]


def _in_order(entries: Mapping[bytes, Entry]) -> tuple[list[bytes], list[Entry]]:
    keys = sorted(entries)
    return keys, list(map(entries.__getitem__, keys))


def _cut(keys: list[bytes], entries: list[Entry]) -> list[_Chunk]:
    if 0 < len(keys) < 2 * CHUNK_KEYS:
        parts = [(keys, entries)]
    else:
        parts = [(keys[at : at + CHUNK_KEYS], entries[at : at + CHUNK_KEYS]) for at in range(0, len(keys), CHUNK_KEYS)]
    return [_Chunk(keys, part, part[0] is None and part == [None] * len(part)) for keys, part in parts]


NO_ROWS = OwnRows.of({}, 0)


class ReplacedRanges:
    """Ranges in which own rows replace all rows of a snapshot, so that scans need not fetch those again."""

    __slots__ = ("_lows", "_ranges")

    def __init__(self) -> None:
        self._lows: list[bytes] = []
        self._ranges: list[tuple[bytes, bytes, OwnKeys]] = []
        """In order, and without overlap. An empty upper bound is not allowed."""

    def around(self, key: bytes, below: bool, own: OwnKeys) -> tuple[bytes, bytes] | None:
        """The range that holds ``key``, or what is just below it, if ``own`` replace its rows."""
        at = (bisect_left if below else bisect_right)(self._lows, key) - 1
        if at >= 0:
            low, high, needed = self._ranges[at]
            if (key <= high if below else key < high) and own.includes(needed):
                return low, high
        return None

    def add(self, low: bytes, high: bytes, own: OwnKeys) -> None:
        """Note that all rows of [low, high) have keys of ``own``. Ranges that it meets are joined or forgotten."""
        first, last = bisect_left(self._lows, low), bisect_right(self._lows, high)
        if first and self._ranges[first - 1][1] >= low:
            first -= 1
        for other_low, other_high, needed in self._ranges[first:last]:
            if needed.since is own.since:
                low, high = min(low, other_low), max(high, other_high)
                own = own if own.includes(needed) else needed
        self._lows[first:last], self._ranges[first:last] = [low], [(low, high, own)]
