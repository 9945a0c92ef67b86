"""Queries of tables and indexes. ``sync_reads.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Generator, Iterable
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Generic, Never, TypeVar, overload

from flaredb.client.core.errors import CodecError
from flaredb.client.core.limits import Timeout
from flaredb.client.pages import Page, PageQuery
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.bounds import Bounds
from flaredb.client.tables.declaration import Declaration, as_tuple
from flaredb.client.tables.stored import StoredIndex, span
from flaredb.client.txn.aio_transaction import Snapshot, Transaction, UncheckedReads
from flaredb.client.views.joining import client_of
from flaredb.model.limits import MIB

R = TypeVar("R")
T = TypeVar("T")

Reader = Transaction | Snapshot | UncheckedReads
OnInvalid = Callable[[CodecError], object]
Found = tuple[bytes, bytes, bytes]
"""A stored key in the range of a query, with the primary key and the stored value of its row."""

ROWS_AT_ONCE = 256
ROWS_AT_ONCE_MAX = 4_096
BYTES_AT_ONCE = 2 * MIB
FIRST_ROWS = 16
"""How many rows a query of an index reads at a time while their size is unknown, unless it has a limit."""


class _IndexReplacedError(Exception):
    """The stored index is not the one that a query has assumed."""


class Query(Generic[R]):
    """The queries of a table, in the order of its key, or of an index. Each sees one moment.

    ``prefix``: values that the first fields equal; one value needs no tuple. ``start`` is included and ``end`` is not:
    each is a value of the field after the prefix, or a tuple of values from the first field on. None sorts first.
    ``startswith``: the text or bytes that the field after the prefix begins with. ``skip_none``: leave out the records
    that have None in that field. ``timeout``: seconds for each step of the call, such as a page of a scan.
    ``on_invalid``: is called with the CodecError of each row that does not fit the class, which is left out.

    Errors: TypeError and ValueError for values that do not fit the fields, such as a naive bound on aware datetimes;
    CodecError for a row that does not fit the class; TableError if the table is stored with another key or index;
    IndexNotReadyError; those of the database.
    """

    def __init__(self, source: Source | Reader, declared: Declaration[R], index: str | None = None) -> None:
        self._source = source
        self._declared = declared
        self._index = index
        self._columns = declared.key if index is None else declared.index(index).columns

    def scan(
        self,
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        reverse: bool = False,
        limit: int | None = None,
        startswith: str | bytes | None = None,
        skip_none: bool = False,
        timeout: Timeout = None,
        on_invalid: OnInvalid | None = None,
    ) -> AsyncIterator[R]:
        """Iterate over the records. If several items of a record's list match, it comes once, at the first."""
        wanted = Bounds(self._declared, self._columns, prefix, start, end, startswith, skip_none)
        return self._scan(wanted, reverse, limit, timeout, on_invalid)

    async def page(
        self,
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        limit: int = 100,
        reverse: bool = False,
        after: str | None = None,
        startswith: str | bytes | None = None,
        skip_none: bool = False,
        timeout: Timeout = None,
        on_invalid: OnInvalid | None = None,
    ) -> Page[R]:
        """The next ``limit`` records of a scan. ``after``: the cursor of the query's previous page."""
        wanted = Bounds(self._declared, self._columns, prefix, start, end, startswith, skip_none)

        async def read(index: StoredIndex | None, low: bytes, high: bytes, is_assumed: bool) -> Page[Found]:
            query = PageQuery(low, high, None, reverse, limit, client_of(reader).options)
            rows = self._rows(reader, index, low, high, reverse, limit + 1, timeout, query.last_key(after), is_assumed)
            return query.page([row async for row in rows])

        page = None
        with self._moment(timeout) as reader:
            # A transaction would depend on a wrong range too.
            if isinstance(reader, Snapshot) and self._index is not None and (assumed := self._assumed_range(wanted)):
                self._allow_lease(reader)
                with suppress(_IndexReplacedError, ValueError):  # the cursor may belong to a newer index
                    page = await read(*assumed, is_assumed=True)
            first_rows = limit + 1 if after is None and type(limit) is int else 0
            page = page or await read(
                *await self._range(reader, wanted, timeout, reverse, first_rows), is_assumed=False
            )
        return Page([each for _, key, data in page.records for each in self._valid(key, data, on_invalid)], page.cursor)

    async def count(
        self,
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        startswith: str | bytes | None = None,
        skip_none: bool = False,
        timeout: Timeout = None,
    ) -> int:
        """The number of records that a scan returns."""
        wanted = Bounds(self._declared, self._columns, prefix, start, end, startswith, skip_none)
        with self._moment(timeout) as reader:
            index, low, high = await self._range(reader, wanted, timeout)
            if not any(column.each for column in wanted.open_columns):
                rows: int = await reader.count(low, high, timeout=timeout)
                return rows
            rows = 0
            async for _ in self._rows(reader, index, low, high, False, None, timeout):
                rows += 1
            return rows

    @contextmanager
    def _moment(self, timeout: Timeout) -> Generator[Reader, None, None]:
        """A snapshot's own ``with`` would cost a synchronous caller two more waits for the I/O thread."""
        if isinstance(self._source, Reader):
            yield self._source
            return
        snapshot = self._source.snapshot(timeout=timeout)
        try:
            yield snapshot
        finally:
            snapshot._operations.abandon()

    def _allow_lease(self, reader: Reader) -> None:
        layout = self._declared.layout
        reader._operations.core.note_stable(layout.definition, layout.rows_end)

    def _assumed_range(self, wanted: Bounds) -> tuple[StoredIndex | None, bytes, bytes] | None:
        """What ``_range`` returns if the definition is as it was last seen."""
        known, layout, index = self._declared.confirmed, self._declared.layout, None
        if wanted.incomparable:
            return None
        if self._index is not None and (known is None or (index := known.index(self._index)) is None):
            return None
        stem = layout.rows if index is None else layout.entries_of(index)
        return index, stem + wanted.low, stem + wanted.high

    def _confirm_index(self, assumed: StoredIndex, definition: bytes | None) -> None:
        """Errors: _IndexReplacedError; TableError and IndexNotReadyError, as for any query."""
        if self._declared.ready_index(self._declared.definition(definition), assumed.name) != assumed:
            raise _IndexReplacedError

    async def _range(
        self, reader: Any, wanted: Bounds, timeout: Timeout, reverse: bool = False, limit: int | None = 0
    ) -> tuple[StoredIndex | None, bytes, bytes]:
        """``reverse``, ``limit``: of the scan that follows. A transaction fetches a page with the definition."""
        layout = self._declared.layout
        self._allow_lease(reader)
        will_scan = limit is None or (type(limit) is int and limit > 0)
        if will_scan and not isinstance(reader, Snapshot) and (assumed := self._assumed_range(wanted)):
            operations, scan = reader._operations.for_call(None, timeout), (assumed[1:], reverse, limit)
            stored = await reader._run(operations.get_before_scan(layout.definition, scan), timeout)
        else:
            stored = await reader.get(layout.definition, timeout=timeout)
        definition = self._declared.definition(stored)
        index = None if self._index is None else self._declared.ready_index(definition, self._index)
        stem = layout.rows if index is None else layout.entries_of(index)
        for other, why in wanted.incomparable.items():
            async for _ in reader.scan(*span(stem + other), keys_only=True, limit=1, timeout=timeout):
                raise TypeError(why)
        return index, stem + wanted.low, stem + wanted.high

    async def _scan(
        self, wanted: Bounds, reverse: bool, limit: int | None, timeout: Timeout, on_invalid: OnInvalid | None
    ) -> AsyncIterator[R]:
        # Without "with": an iterator may be dropped half way, and the snapshot ends when it is collected.
        reader = self._source if isinstance(self._source, Reader) else self._source.snapshot(timeout=timeout)
        index, low, high = await self._range(reader, wanted, timeout, reverse, limit)
        async for _, key, data in self._rows(reader, index, low, high, reverse, limit, timeout):
            if valid := self._valid(key, data, on_invalid):
                yield valid[0]

    def _valid(self, key: bytes, data: bytes, on_invalid: OnInvalid | None) -> list[R]:
        """The record of a row, unless ``on_invalid`` has taken its error."""
        try:
            return [self._declared.decode(key, data)]
        except CodecError as error:
            if on_invalid is None:
                raise
            on_invalid(error)
            return []

    async def _rows(
        self,
        reader: Reader,
        index: StoredIndex | None,
        low: bytes,
        high: bytes,
        reverse: bool,
        limit: int | None,
        timeout: Timeout,
        after: bytes | None = None,
        is_assumed: bool = False,
    ) -> AsyncIterator[Found]:
        """``is_assumed``: the definition has not been read. It comes with the first rows, and must have ``index``."""
        layout = self._declared.layout
        if index is None:
            rows = reader.scan(low, high, start_after=after, reverse=reverse, limit=limit, timeout=timeout)
            async for name, data in rows:
                yield name, name[len(layout.rows) :], data
            return
        size = limit
        # A row may have several entries. A transaction may also change them while it scans, so it remembers the rows.
        remembers, returned = not isinstance(reader, Snapshot) and after is None, set()
        while True:
            read = 0
            pairs = reader.scan(low, high, start_after=after, reverse=reverse, limit=size, timeout=timeout)
            async for entries in chunks(pairs, partial(self._rows_at_once, reader, size)):
                names = [layout.rows + key for _, key in entries]
                found = await reader.get_many(names + [layout.definition] * is_assumed, timeout=timeout)
                if is_assumed:
                    self._confirm_index(index, found.pop())
                    is_assumed = False
                self._declared.row_bytes = sum(map(len, filter(None, found))) // len(found)
                for (entry, key), row in zip(entries, found, strict=True):
                    own = [] if row is None else layout.entries_if_any(index, key, layout.row(key, row))
                    if own != [entry]:
                        own = sorted((each for each in own if low <= each < high), reverse=reverse)
                    if row is not None and own and (key not in returned if remembers else own[0] == entry):
                        if remembers:
                            returned.add(key)
                        yield entry, key, row
                        if (limit := limit and limit - 1) == 0:
                            return
                read, after = read + len(entries), entries[-1][0]
            if is_assumed:
                self._confirm_index(index, await reader.get(layout.definition, timeout=timeout))
            if not size or read < size:
                return
            size *= 2

    def _rows_at_once(self, reader: Reader, limit: int | None, passed: int) -> int:
        """A transaction's number does not grow, because its commit checks all that it has read."""
        row_bytes = self._declared.row_bytes
        grown = min(passed, ROWS_AT_ONCE_MAX) if isinstance(reader, Snapshot) else 0
        return min(max(ROWS_AT_ONCE, grown), BYTES_AT_ONCE // row_bytes + 1 if row_bytes else limit or FIRST_ROWS)


class Index(Query[R]):
    """A table's index, from ``table.index(name)``. Records with equal values are in the order of their keys."""

    def __init__(
        self,
        source: Source | Reader | None = None,
        declared: Declaration[R] | None = None,
        index: str | None = None,
        *_fields: Never,
        **_options: Never,
    ) -> None:
        """See TableReads.index. It takes other arguments only to tell their caller how an index is declared."""
        if source is None or not isinstance(declared, Declaration):
            raise TypeError(
                "Index is what table.index(name) returns. To declare indexes, write "
                'db.table(..., indexes={"by_city": "city", "by_email": flaredb.Unique("email")})'
            )
        super().__init__(source, declared, index)

    @overload
    async def get(self, values: Any, *, timeout: Timeout = None) -> R | None: ...
    @overload
    async def get(self, values: Any, default: T, *, timeout: Timeout = None) -> R | T: ...
    async def get(self, values: Any, default: Any = None, *, timeout: Timeout = None) -> Any:
        """The record that has these values in a unique index; ``default`` if there is none."""
        assert self._index is not None
        if not self._declared.index(self._index).unique or None in as_tuple(values):
            raise ValueError(f"index {self._index!r} may have several records with {values!r:.200}: use scan or page")
        self._declared.parts(self._columns, as_tuple(values), is_whole=True)
        return next(iter((await self.page(values, limit=1, timeout=timeout)).records), default)


class TableReads(Query[R]):
    """The reads of a table, and of ``table.within(snapshot)``. A key is a tuple, or the value of its only field."""

    def index(self, name: str) -> Index[R]:
        """A declared index. Does no I/O. Errors: ValueError if no index has that name."""
        return Index(self._source, self._declared, self._declared.index(name).name)

    @overload
    async def get(self, key: Any, *, timeout: Timeout = None) -> R | None: ...
    @overload
    async def get(self, key: Any, default: T, *, timeout: Timeout = None) -> R | T: ...
    async def get(self, key: Any, default: Any = None, *, timeout: Timeout = None) -> Any:
        """The record of a key; ``default`` if there is none."""
        wanted = self._declared.packed_key(key)
        is_confirmed = await self._confirm_key(timeout)
        data = await self._source.get(self._declared.layout.rows + wanted, timeout=timeout)
        (record,) = await self._records([key], [wanted], [data], is_confirmed, timeout)
        return default if data is None else record

    async def get_many(self, keys: Iterable[Any], *, timeout: Timeout = None) -> list[R | None]:
        """The records of many keys, in the order of ``keys``; None for a key without one."""
        given = keys if isinstance(keys, str | bytes) else list(keys)
        wanted = list(self._declared.packed_keys(given))
        is_confirmed = await self._confirm_key(timeout)
        found = await self._source.get_many([self._declared.layout.rows + key for key in wanted], timeout=timeout)
        return await self._records(given, wanted, found, is_confirmed, timeout)

    async def _records(
        self,
        given: Iterable[Any],
        keys: list[bytes],
        found: list[bytes | None],
        is_confirmed: bool,
        timeout: Timeout,
    ) -> list[R | None]:
        """A missing or unexpected row may mean that the table was created again with another key."""
        declared, is_expected = self._declared, False
        await self._confirm_version(found, timeout)
        try:
            records = [
                None if data is None else declared.decode(key, data) for key, data in zip(keys, found, strict=True)
            ]
            is_expected = all(map(declared.has_key, records, given))
        finally:
            if not is_expected and not is_confirmed:
                await self._confirm_key(timeout, in_doubt=True)
        return records

    async def ttl(self, key: Any, *, timeout: Timeout = None) -> float | None:
        """Seconds until a record expires; math.inf if it never does, and None if there is no such record."""
        name = self._declared.layout.rows + self._declared.packed_key(key)
        is_confirmed = await self._confirm_key(timeout)
        seconds = await self._source.ttl(name, timeout=timeout)
        if seconds is None and not is_confirmed:
            await self._confirm_key(timeout, in_doubt=True)
        return seconds

    async def _confirm_version(self, found: Iterable[bytes | None], timeout: Timeout = None) -> None:
        """Errors: TableError if these stored rows are of another program's version with the same number."""
        declared = self._declared
        if version := declared.unconfirmed_version(found):
            declared.confirm_version(version, await self._source.get(declared.layout.definition, timeout=timeout))

    async def _confirm_key(self, timeout: Timeout, in_doubt: bool = False) -> bool:
        """With another key than the stored one, reads would find nothing. True if it has asked. Errors: TableError."""
        if asks := self._declared.confirmed is None or (in_doubt and self._declared.may_confirm_again()):
            self._declared.definition(await self._source.get(self._declared.layout.definition, timeout=timeout))
        elif not in_doubt and isinstance(self._source, Transaction):  # a write or a scan would need it
            self._source.join().prefetch(self._declared.layout.definition)
        return asks


async def chunks(pairs: AsyncIterator[T], size: Callable[[int], int]) -> AsyncIterator[list[T]]:
    """The pairs of a scan, in lists. ``size`` gives the length of the next one, from the number of pairs so far."""
    chunk, passed, length = [], 0, size(0)
    async for pair in pairs:
        chunk.append(pair)
        if len(chunk) == length:
            yield chunk
            passed += length
            chunk, length = [], size(passed)
    if chunk:
        yield chunk
