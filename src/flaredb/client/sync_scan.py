"""Generated from aio_scan.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from flaredb.client.core.errors import ClosedError
from flaredb.client.core.scans import Paged
from flaredb.client.pending import SyncPending as Pending

__all__ = ["Pending", "SyncScan"]

_Whole = list[Any] | None


class SyncScan(Iterator[Any]):
    """Iterator over the rows of a scan. Fetches the next page while the current one is used."""

    def __init__(
        self,
        fetch: Callable[[], Pending[list[Any]]],
        cursor: Paged,
        whole: Callable[[], _Whole] | None = None,
    ) -> None:
        """``whole`` is tried before the first page, and gives all rows or None. It does not move the cursor, so it may
        be interrupted anywhere.
        """
        self._fetch, self._whole, self._has_all = fetch, whole, False
        self._cursor = cursor
        self._pending: Pending[list[Any]] | None = None
        self._is_beginning = False
        self._rows: list[Any] = []
        """The rest of the current page in reverse, so that pop() returns the next row."""

    def __del__(self) -> None:
        if hasattr(self, "_cursor"):
            self._cursor.is_dropped = True

    def __iter__(self) -> SyncScan:
        return self

    def __next__(self) -> Any:
        if not self._rows:
            self._next_page()
        return self._rows.pop()

    def _next_page(self) -> None:
        """A page moves the cursor, so it must not get lost if the caller is interrupted and asks again."""
        if self._is_beginning:
            raise ClosedError("this scan was interrupted, and may have lost a page: begin another")
        if self._whole is not None and self._pending is None and not self._has_all:
            if (whole := self._whole()) is not None:
                self._rows, self._has_all = self._reversed(whole), True
                if whole:
                    return
        pending = None if self._has_all else self._pending or self._begin_page()
        self._whole = None
        if pending is None:
            raise StopIteration
        try:
            rows = pending.result()
        finally:
            if pending.has_failed:
                self._pending = None
        self._rows, self._pending = self._reversed(rows), None
        if not rows:
            raise StopIteration
        if not self._cursor.waits_for_reader:
            self._begin_page()

    def _reversed(self, rows: list[Any]) -> list[Any]:
        return [key for key, _ in reversed(rows)] if self._cursor.spec.projection.keys_only else rows[::-1]

    def _begin_page(self) -> Pending[list[Any]] | None:
        if not self._cursor.finished:
            self._is_beginning = True
            self._pending, self._is_beginning = self._fetch(), False
        return self._pending
