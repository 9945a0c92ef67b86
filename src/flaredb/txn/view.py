"""What a decision sees: the rows of the transactional column families."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Sequence
from typing import Protocol

from flaredb.model.commands import CHANGE_SPANS, DATA_CFS, DELETE, DELETE_RANGE, PUT, Operation

INDEX_CF = "meta"
"""The column family with the index of changes (change_index.py)."""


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
            elif operation[0] != CHANGE_SPANS:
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
    """A View of rows as a few puts and deletes will leave them. Its scans read their whole range at once."""

    def __init__(self, rows: View) -> None:
        self._rows = rows
        self._changed: dict[tuple[str, bytes], bytes | None] = {}

    def apply(self, operations: Iterable[Operation]) -> None:
        """Take puts and deletes."""
        for each in operations:
            self._changed[DATA_CFS[each[1]], each[2]] = each[3] if each[0] == PUT else None

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        return self._changed[cf, key] if (cf, key) in self._changed else self._rows.get(cf, key)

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
        own = {
            key: row
            for (family, key), row in self._changed.items()
            if family == cf and start <= key and (end is None or key < end)
        }
        stored = self._rows.scan(cf, start, end, reverse=reverse, limit=limit and limit + len(own))
        rows = sorted((dict(stored) | own).items(), reverse=reverse)
        return iter([(key, b"" if keys_only else row) for key, row in rows if row is not None][:limit])
