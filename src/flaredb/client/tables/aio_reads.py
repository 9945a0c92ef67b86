"""Queries of tables and indexes. ``sync_reads.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import nullcontext
from typing import Any, Generic, TypeVar, overload

from flaredb.client.pages import Page, PageQuery
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.declaration import Declaration, as_tuple, bounds, packed
from flaredb.client.tables.stored import StoredIndex
from flaredb.client.txn.aio_transaction import Snapshot, Transaction, UncheckedReads
from flaredb.client.views.joining import client_of

R = TypeVar("R")
T = TypeVar("T")

Reader = Transaction | Snapshot | UncheckedReads

ROWS_AT_ONCE = 256


class Query(Generic[R]):
    """The queries of a table, in the order of its key, or of an index. Each sees one moment.

    ``prefix``: values that the first fields equal; one value needs no tuple. ``start`` is included and ``end`` is not:
    each is a value of the field after the prefix, or a tuple of values from the first field on. None sorts first.

    Errors: TypeError and ValueError for values that do not fit the fields; CodecError for a row that does not fit the
    class; TableError if the table is stored with another key or index; IndexNotReadyError; those of the database.
    """

    def __init__(self, source: Source | Reader, declared: Declaration[R], index: str | None = None) -> None:
        self._source = source
        self._declared = declared
        self._index = index
        self._columns = declared.key if index is None else declared.index(index).columns

    def scan(
        self, prefix: Any = (), *, start: Any = None, end: Any = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[R]:
        """Iterate over the records. If several items of a record's list match, it comes once, at the first."""
        return self._scan(bounds(self._columns, prefix, start, end), reverse, limit)

    async def page(
        self,
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        limit: int = 100,
        reverse: bool = False,
        after: str | None = None,
    ) -> Page[R]:
        """The next ``limit`` records of a scan. ``after``: the cursor of the query's previous page."""
        wanted = bounds(self._columns, prefix, start, end)
        async with self._moment() as reader:
            index, low, high = await self._range(reader, wanted)
            query = PageQuery(low, high, None, reverse, limit, client_of(reader).options)
            found = self._rows(reader, index, low, high, reverse, limit + 1, query.last_key(after))
            rows = [row async for row in found]
        cursor = query.page([(place, data) for place, _, data in rows]).cursor
        return Page([self._declared.decode(key, data) for _, key, data in rows[:limit]], cursor)

    async def count(self, prefix: Any = (), *, start: Any = None, end: Any = None) -> int:
        """The number of records that a scan returns."""
        wanted = bounds(self._columns, prefix, start, end)
        async with self._moment() as reader:
            index, low, high = await self._range(reader, wanted)
            if not any(column.each for column in self._columns[len(as_tuple(prefix)) :]):
                rows: int = await reader.count(low, high)
                return rows
            rows = 0
            async for _ in self._rows(reader, index, low, high, False, None):
                rows += 1
            return rows

    def _moment(self) -> Any:
        return nullcontext(self._source) if isinstance(self._source, Reader) else self._source.snapshot()

    async def _range(self, reader: Any, wanted: tuple[bytes, bytes]) -> tuple[StoredIndex | None, bytes, bytes]:
        layout = self._declared.layout
        definition = self._declared.definition(await reader.get(layout.definition))
        index = None if self._index is None else self._declared.ready_index(definition, self._index)
        stem = layout.rows if index is None else layout.entries_of(index)
        return index, stem + wanted[0], stem + wanted[1]

    async def _scan(self, wanted: tuple[bytes, bytes], reverse: bool, limit: int | None) -> AsyncIterator[R]:
        # Without "with": an iterator may be dropped half way, and the snapshot ends when it is collected.
        reader = self._source if isinstance(self._source, Reader) else self._source.snapshot()
        index, low, high = await self._range(reader, wanted)
        async for _, key, data in self._rows(reader, index, low, high, reverse, limit):
            yield self._declared.decode(key, data)

    async def _rows(
        self,
        reader: Reader,
        index: StoredIndex | None,
        low: bytes,
        high: bytes,
        reverse: bool,
        limit: int | None,
        after: bytes | None = None,
    ) -> AsyncIterator[tuple[bytes, bytes, bytes]]:
        """Iterate over (stored key in the range, primary key, stored row)."""
        layout = self._declared.layout
        if index is None:
            async for name, data in reader.scan(low, high, start_after=after, reverse=reverse, limit=limit):
                yield name, name[len(layout.rows) :], data
            return
        size = limit
        # A row may have several entries. A transaction may also change them while it scans, so it remembers the rows.
        remembers, returned = not isinstance(reader, Snapshot) and after is None, set()
        while True:
            read = 0
            async for entries in _chunks(reader.scan(low, high, start_after=after, reverse=reverse, limit=size)):
                found = await reader.get_many([layout.rows + key for _, key in entries])
                for (entry, key), row in zip(entries, found, strict=True):
                    own = [] if row is None else layout.entries_if_any(index, key, layout.row(key, row))
                    matching = sorted((each for each in own if low <= each < high), reverse=reverse)
                    if row is not None and matching and (key not in returned if remembers else matching[0] == entry):
                        returned.update([key] * remembers)
                        yield entry, key, row
                        if (limit := limit and limit - 1) == 0:
                            return
                read, after = read + len(entries), entries[-1][0]
            if not size or read < size:
                return
            size *= 2


class Index(Query[R]):
    """A table's index, from ``table.index(name)``. Records with equal values are in the order of their keys."""

    @overload
    async def get(self, values: Any) -> R | None: ...
    @overload
    async def get(self, values: Any, default: T) -> R | T: ...
    async def get(self, values: Any, default: Any = None) -> Any:
        """The record that has these values in a unique index; ``default`` if there is none."""
        assert self._index is not None
        if not self._declared.index(self._index).unique or None in as_tuple(values):
            raise ValueError(f"index {self._index!r} may have several records with {values!r:.200}: use scan or page")
        packed(self._columns, as_tuple(values), is_whole=True)
        return next(iter((await self.page(values, limit=1)).records), default)


class TableReads(Query[R]):
    """The reads of a table, and of ``table.within(snapshot)``. A key is a tuple, or the value of its only field."""

    def index(self, name: str) -> Index[R]:
        """A declared index. Does no I/O. Errors: ValueError if no index has that name."""
        return Index(self._source, self._declared, self._declared.index(name).name)

    @overload
    async def get(self, key: Any) -> R | None: ...
    @overload
    async def get(self, key: Any, default: T) -> R | T: ...
    async def get(self, key: Any, default: Any = None) -> Any:
        """The record of a key; ``default`` if there is none."""
        wanted = self._declared.packed_key(key)
        await self._confirm_key()
        data = await self._source.get(self._declared.layout.rows + wanted)
        return default if data is None else self._declared.decode(wanted, data)

    async def get_many(self, keys: Iterable[Any]) -> list[R | None]:
        """The records of many keys, in the order of ``keys``; None for a key without one."""
        if isinstance(keys, str | bytes):
            raise TypeError("keys must be a list (or another iterable) of keys, not one key; write [key]")
        wanted = [self._declared.packed_key(key) for key in keys]
        await self._confirm_key()
        found = await self._source.get_many([self._declared.layout.rows + key for key in wanted])
        pairs = zip(wanted, found, strict=True)
        return [None if data is None else self._declared.decode(key, data) for key, data in pairs]

    async def ttl(self, key: Any) -> float | None:
        """Seconds until a record expires; math.inf if it never does, and None if there is no such record."""
        name = self._declared.layout.rows + self._declared.packed_key(key)
        await self._confirm_key()
        return await self._source.ttl(name)

    async def _confirm_key(self) -> None:
        """With another key than the stored one, reads would find nothing. Errors: TableError."""
        if self._declared.confirmed is None:
            self._declared.definition(await self._source.get(self._declared.layout.definition))


async def _chunks(pairs: AsyncIterator[tuple[bytes, bytes]]) -> AsyncIterator[list[tuple[bytes, bytes]]]:
    """The pairs of a scan, in lists."""
    chunk = []
    async for pair in pairs:
        chunk.append(pair)
        if len(chunk) == ROWS_AT_ONCE:
            yield chunk
            chunk = []
    if chunk:
        yield chunk
