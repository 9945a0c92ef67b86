"""Rows on disk with changes that stay in memory."""

from __future__ import annotations

import heapq
import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence

from flaredb.txn.view import View


class Overlay:
    """A View that takes puts and deletes like a write batch, and shows them at once."""

    def __init__(self, below: View) -> None:
        self._below = below
        self._changes: dict[str, dict[bytes, bytes | None]] = defaultdict(dict)
        self._cleared: dict[str, list[tuple[bytes, bytes | None]]] = defaultdict(list)

    def put(self, cf: str, key: bytes, value: bytes) -> None:
        """See WriteBatch."""
        self._changes[cf][key] = value

    def delete(self, cf: str, key: bytes) -> None:
        """See WriteBatch."""
        self._changes[cf][key] = None

    def delete_range(self, cf: str, start: bytes, end: bytes | None) -> None:
        """See WriteBatch."""
        self._changes[cf] = {key: value for key, value in self._changes[cf].items() if not _within(key, start, end)}
        self._cleared[cf].append((start, end))

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        return self._changes[cf].get(key) if self._hides(cf, key) else self._below.get(cf, key)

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
        return key in self._changes[cf] or any(_within(key, *bounds) for bounds in self._cleared[cf])


def _within(key: bytes, start: bytes, end: bytes | None) -> bool:
    return start <= key and (end is None or key < end)
