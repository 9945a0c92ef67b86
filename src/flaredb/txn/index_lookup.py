"""What a lookup asks for: the first entries of several ranges in one order, and the rows that they name.

It is sent as a MessagePack array. A store refuses more fields than it knows. See docs/design/tables.md#lookups.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from msgspec import Struct

RANGES_MAX, ENTRIES_MAX = 256, 4_096
"""Of one request."""

REMEMBERED_RANGES_MAX = 32
"""Of one without a timestamp."""

PrefixedRange = tuple[bytes, bytes, bytes]
"""The prefix that all keys of a range begin with, and the range's bounds [low, high)."""

Position = tuple[bytes, bytes]
"""Orders the keys of several ranges: the rest of a key after its prefix, and then the prefix."""

_LOW = _VALUE = itemgetter(1)


class IndexLookup(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The first ``limit`` entries of ascending ranges, in the order of their positions."""

    ranges: list[PrefixedRange]
    limit: int
    reverse: bool = False
    keys_only: bool = False
    row_prefix: bytes = b""
    """An entry names the row whose key is this and the entry's value."""
    skipped: int = 0
    followed: int = 0
    """The rows of so many entries are wanted, after the first ``skipped``."""

    @property
    def low(self) -> bytes:
        """Where the first range begins."""
        return self.ranges[0][1]

    def bounds(self) -> tuple[bytes, bytes]:
        """The smallest range with all entries. Pre: there is a range."""
        return self.low, self.ranges[-1][2]

    def range_of(self, key: bytes) -> int:
        """The number of the range that an entry lies in."""
        return bisect_right(self.ranges, key, key=_LOW) - 1

    def passed(self, stops: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """The part of each range that was read, if these entries are the last that were read of theirs."""
        parts = [(low, high) for _, low, high in self.ranges]
        for key in stops:
            low, high = parts[at := self.range_of(key)]
            parts[at] = (key, high) if self.reverse else (low, key + b"\x00")
        return parts

    def row_keys(self, entries: list[tuple[bytes, bytes]]) -> list[bytes]:
        """The keys of the wanted rows, each once. ``entries``: the first of the lookup."""
        row_prefix, wanted = self.row_prefix, entries[self.skipped : self.skipped + self.followed]
        return list(map(row_prefix.__add__, dict.fromkeys(map(_VALUE, wanted))))
