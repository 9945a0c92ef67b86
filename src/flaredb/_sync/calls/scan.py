"""Generated from client/calls/aio_scan.py by scripts/gen_sync_calls.py: change that file instead."""

from collections.abc import Callable, Iterator
from typing import Any

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClosedError
from flaredb.client.core.scans import Paged
from flaredb.client.runtime.pending import SyncPending as Pending

__all__ = ["Pending", "SyncScan"]

_Whole = list[Any] | Deadline | None


class SyncScan(Iterator[Any]):
    """Iterator over the rows of a scan. Once past its first page, it fetches the next while the current one is used."""

    def __init__(
        self,
        fetch: Callable[..., Pending[list[Any]]],
        cursor: Paged,
        whole: Callable[[], _Whole] | None = None,
    ) -> None:
        """``whole`` is tried once, before the first page. It gives all rows, or the argument of that page's ``fetch``.

        It does not move the cursor, so it may be interrupted anywhere. Pages then follow, which outlast interruptions.
        """
        self._fetch, self._whole, self._has_all = fetch, whole, False
        self._cursor = cursor
        self._pending: Pending[list[Any]] | None = None
        self._is_beginning = self._is_long = False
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
        whole, self._whole = self._whole, None
        if whole is not None and not self._cursor.finished:
            if not isinstance(found := whole(), list):
                self._begin_page(found)
            else:
                self._rows, self._has_all = self._reversed(found), True
                if found:
                    return
        pending = None if self._has_all else self._pending or self._begin_page()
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
        if self._is_long and not self._cursor.waits_for_reader:  # many scans are left within their first page
            self._begin_page()
        self._is_long = True

    def _reversed(self, rows: list[Any]) -> list[Any]:
        return [key for key, _ in reversed(rows)] if self._cursor.spec.projection.keys_only else rows[::-1]

    def _begin_page(self, *given: Deadline | None) -> Pending[list[Any]] | None:
        if not self._cursor.finished and self._pending is None:
            self._is_beginning = True
            self._pending, self._is_beginning = self._fetch(*given), False
        return self._pending
