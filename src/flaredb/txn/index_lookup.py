"""An index lookup: one request for the first entries of several ranges of an index, and for the rows that they name.

Take the first 3 posts of ann and bob, by an index on (author, time). Keys are simplified:

    range with the prefix "ann/":   ann/1 -> p7    ann/4 -> p2    ann/6 -> p5
    range with the prefix "bob/":   bob/2 -> p9    bob/5 -> p3
    rows with the prefix "row/":    row/p2    row/p3    row/p5    row/p7    row/p9

The store takes three steps (lookup_reads.py):

1. It merges the ranges. An **entry** is a pair in one of them, and what follows its range's prefix orders it. That
   gives ann/1, bob/2, ann/4, bob/5, and so on.
2. It returns one entry less than the limit, here ann/1 and bob/2, and then the **stops**: the next entry of each range,
   here ann/4 and bob/5. The first stop completes the result. A range without a stop has ended.
3. It **follows** the wanted entries: the row prefix and an entry's value make the key of a row, which it reads too.
   Here these are row/p7, row/p9 and row/p2. A page does not follow the entries before its offset.

Invariants:

- Each range is known completely up to its stop. So the client can cache it, and merge it with other regions' ranges.
- A row that the response lacks may still exist, for example in another region. The client then gets it itself.

The request is sent as a MessagePack array, and a store refuses more fields than it knows.
See docs/design/tables.md#lookups for the rejected alternatives.
"""

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from msgspec import Struct

RANGES_MAX, ENTRIES_MAX = 256, 4_096
"""Of one request."""

REMEMBERED_RANGES_MAX = 32
"""Of one without a timestamp, whose ranges the store must remember (store/txn/single_gets.py)."""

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
    """The offset of a page: so many of the first entries are not followed."""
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
        """The part of each range up to and including its stop; the whole range if it has none. ``stops``: their
        keys."""
        parts = [(low, high) for _, low, high in self.ranges]
        for key in stops:
            low, high = parts[at := self.range_of(key)]
            parts[at] = (key, high) if self.reverse else (low, key + b"\x00")
        return parts

    def row_keys(self, entries: list[tuple[bytes, bytes]]) -> list[bytes]:
        """The keys of the wanted rows, each once. ``entries``: the first of the lookup."""
        row_prefix, wanted = self.row_prefix, entries[self.skipped : self.skipped + self.followed]
        return list(map(row_prefix.__add__, dict.fromkeys(map(_VALUE, wanted))))
