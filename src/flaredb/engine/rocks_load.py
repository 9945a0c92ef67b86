"""Bulk loads of the RocksDB engine: table files that are written separately, and then renamed into the database.

They have a directory of their own inside the database's. Files that a crash leaves there are deleted at the next start.
"""

import os
import shutil
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from math import inf
from threading import Thread
from typing import Any

from flaredb.support.lazy_dataclasses import dataclass

LOADING_DIRECTORY = "loading"


def clear_loading(directory: str) -> None:
    """Create the directory for bulk loads of a database, or empty it. Errors: OSError."""
    loading = os.path.join(directory, LOADING_DIRECTORY)
    shutil.rmtree(loading, ignore_errors=True)
    os.makedirs(loading, exist_ok=True)


def _close_all(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        with suppress(OSError):
            os.close(descriptor)


@dataclass(slots=True)
class _Table:
    cf: str
    path: str
    size_bytes: int = 0
    """Of its rows."""


class RocksLoad:
    """A `BulkLoad`. A table file ends once its rows reach ``table_size_bytes``, so that its sync stays short."""

    __slots__ = ("_cf", "_flush", "_open_table", "_paths", "_table_size_bytes", "_tables", "_take", "_writer")

    def __init__(
        self,
        paths: Iterator[str],
        table_size_bytes: int,
        open_table: Callable[[str, str], Any],
        flush: Callable[[str], None],
        take: Callable[[dict[str, list[str]], Exception | None], None],
    ) -> None:
        """``open_table(cf, path)`` opens the library's writer for one of the unused ``paths``.

        ``flush(cf)`` begins a flush. If a memtable holds older deletions of the range, the library flushes it before it
        takes in the tables. To save that wait, the flush begins with the first table of a column family.

        ``take(tables, error)`` adds the files to the database, or fails the engine.
        """
        self._paths = paths
        self._table_size_bytes = table_size_bytes
        self._open_table = open_table
        self._flush = flush
        self._take = take
        self._tables: deque[_Table] = deque()
        self._cf = ""
        self._writer: Any | None = None
        """Of the last table, until that ends."""

    def add(self, cf: str, rows: Sequence[tuple[bytes, bytes]]) -> None:
        if not rows:
            return
        if cf != self._cf or self._writer is None or self._tables[-1].size_bytes >= self._table_size_bytes:
            self._end_table()
            self._begin_table(cf)
        writer = self._writer
        assert writer is not None, "a table was begun"
        try:
            for key, value in rows:
                writer[key] = value
        except Exception as error:
            self._take({}, error)
        self._tables[-1].size_bytes += sum(map(len, chain.from_iterable(rows)))

    def prepare(self) -> None:
        for cf in dict.fromkeys(table.cf for table in self._tables):
            self._flush(cf)

    def finish(self, size_bytes: float = inf) -> bool:
        paths: dict[str, list[str]] = {}
        while self._tables and size_bytes > 0:
            table = self._tables.popleft()
            paths.setdefault(table.cf, []).append(table.path)
            size_bytes -= table.size_bytes
        if not self._tables:
            self._end_table()
        self._take(paths, None)
        return not self._tables

    def abandon(self) -> None:
        self._writer = None
        self._cf = ""
        # To free a file's blocks takes milliseconds. That happens when it is closed, if it is open while it is deleted.
        descriptors = []
        while self._tables:
            path = self._tables.pop().path
            with suppress(OSError):
                descriptors.append(os.open(path, os.O_RDONLY))
            with suppress(OSError):  # the next start deletes it
                os.unlink(path)
        if descriptors:
            Thread(target=_close_all, args=(descriptors,), name="flaredb-load-delete", daemon=True).start()

    def _begin_table(self, cf: str) -> None:
        table = _Table(cf, next(self._paths))
        self._writer = self._open_table(cf, table.path)
        self._tables.append(table)
        if cf != self._cf:
            self._flush(cf)
        self._cf = cf

    def _end_table(self) -> None:
        """Post: the file is whole and synced."""
        writer, self._writer = self._writer, None
        if writer is None:
            return
        try:
            writer.finish()
        except Exception as error:
            self._take({}, error)
