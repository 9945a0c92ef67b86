"""What a decision sees: the rows of the transactional column families."""

import heapq
import itertools
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Protocol

from flaredb.model.commands import CHANGE_RANGES, DATA_CFS, DELETE, DELETE_RANGE, PUT, Operation

INDEX_CF = "meta"
"""The column family with the index of changes (change_index.py)."""

Rows = list[tuple[bytes, bytes]]
Ranges = Sequence[tuple[bytes, bytes]]


class View(Protocol):
    """Rows by column family. An engine and its snapshots are views; so is MemoryRows."""

    def get(self, cf: str, key: bytes) -> bytes | None:
        """The value, or None for a missing key."""
        ...

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values in the order of ``keys``."""
        ...

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows (key, value) of [start, end), ascending, or descending when ``reverse``; None is no upper bound."""
        ...


class RangesView:
    """The base of the Views that may have a faster way to ``first_rows`` than a scan of each range."""

    __slots__ = ()

    def rows_together(self, ranges: Ranges, reverse: bool, limit: int) -> list[Rows] | None:
        """The result of ``first_rows``; None: each range must be scanned."""
        raise NotImplementedError


def first_rows(view: View, ranges: Ranges, reverse: bool, limit: int) -> list[Rows]:
    """What a scan of ``txn-latest`` returns for each of several ascending ranges."""
    found = view.rows_together(ranges, reverse, limit) if len(ranges) > 1 and isinstance(view, RangesView) else None
    return found or [list(view.scan("txn-latest", *each, reverse=reverse, limit=limit)) for each in ranges]


class MemoryRows:
    """Rows in memory: a View to which decided operations can be applied."""

    def __init__(self) -> None:
        self._values: dict[str, dict[bytes, bytes]] = {cf: {} for cf in (*DATA_CFS, INDEX_CF)}
        self._keys: dict[str, list[bytes]] = {cf: [] for cf in (*DATA_CFS, INDEX_CF)}

    def apply(self, operations: Iterable[Operation]) -> None:
        """Apply puts, deletes and range deletions in order."""
        for operation in operations:
            cf, key = DATA_CFS[operation[1]], operation[2]
            if operation[0] == PUT:
                self.set(cf, key, operation[3])
            elif operation[0] == DELETE:
                self.set(cf, key, None)
            elif operation[0] != CHANGE_RANGES:
                assert operation[0] == DELETE_RANGE, operation
                values, keys = self._values[cf], self._keys[cf]
                at, below = bisect_left(keys, key), bisect_left(keys, operation[3]) if operation[3] else len(keys)
                for gone in keys[at:below]:
                    del values[gone]
                del keys[at:below]

    def set(self, cf: str, key: bytes, value: bytes | None) -> None:
        """Put a row, or with None delete it."""
        values, keys = self._values[cf], self._keys[cf]
        if value is not None:
            if key not in values:
                insort(keys, key)
            values[key] = value
        elif values.pop(key, None) is not None:
            del keys[bisect_left(keys, key)]

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        return self._values[cf].get(key)

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See View."""
        return [self._values[cf].get(key) for key in keys]

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """See View."""
        keys, values = self._keys[cf], self._values[cf]
        first, stop = bisect_left(keys, start), len(keys) if end is None else bisect_left(keys, end)
        found = keys[first : stop if reverse or limit is None else min(stop, first + limit)]
        if reverse:
            found.reverse()
        return iter([(key, b"" if keys_only else values[key]) for key in found[:limit]])


class Overlay:
    """A View that takes puts and deletes like a write batch, and shows them at once. They stay in memory."""

    def __init__(self, below: View) -> None:
        self._below = below
        self._changes: dict[str, dict[bytes, bytes | None]] = defaultdict(dict)
        self._cleared: dict[str, list[tuple[bytes, bytes | None]]] = {}

    def apply(self, operations: Iterable[Operation]) -> None:
        """Take puts and deletes."""
        for each in operations:
            self._changes[DATA_CFS[each[1]]][each[2]] = each[3] if each[0] == PUT else None

    def put(self, cf: str, key: bytes, value: bytes) -> None:
        """See WriteBatch."""
        self._changes[cf][key] = value

    def delete(self, cf: str, key: bytes) -> None:
        """See WriteBatch."""
        self._changes[cf][key] = None

    def delete_range(self, cf: str, start: bytes, end: bytes | None) -> None:
        """See WriteBatch."""
        self._changes[cf] = {key: value for key, value in self._changes[cf].items() if not _within(key, start, end)}
        self._cleared.setdefault(cf, []).append((start, end))

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        if key in (changes := self._changes[cf]):
            return changes[key]
        return None if self._cleared and self._hides(cf, key) else self._below.get(cf, key)

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See View."""
        return [self.get(cf, key) for key in keys]

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """See View."""
        stored = self._below.scan(cf, start, end, reverse=reverse, keys_only=keys_only)
        changed = [
            (key, b"" if keys_only else value)
            for key, value in self._changes[cf].items()
            if value is not None and _within(key, start, end)
        ]
        kept = (row for row in stored if not self._hides(cf, row[0]))
        return itertools.islice(heapq.merge(kept, sorted(changed, reverse=reverse), reverse=reverse), limit)

    def _hides(self, cf: str, key: bytes) -> bool:
        return key in self._changes[cf] or any(_within(key, *bounds) for bounds in self._cleared.get(cf, ()))


def _within(key: bytes, start: bytes, end: bytes | None) -> bool:
    return start <= key and (end is None or key < end)
