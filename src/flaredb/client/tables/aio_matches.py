"""Finds the rows of a query."""

from collections.abc import AsyncIterator, Callable
from typing import Any

from flaredb.client.interface import Row, Timeout, check_flag, check_range
from flaredb.client.interface.aio_transactions import Snapshot, Transaction, UncheckedReads
from flaredb.client.interface.plans import FirstEntries, Merge, first_entries
from flaredb.client.tables.bounds import Selection
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.entry_check import entries_of, have_entries
from flaredb.client.tables.stored import StoredIndex
from flaredb.txn.index_lookup import IndexLookup

Reader = Transaction | Snapshot | UncheckedReads
Found = tuple[bytes, bytes, bytes]
"""A stored key in the range of a query, with the primary key and the stored value of its row; b"": not fetched."""

ENTRIES_AT_ONCE = 1_024
FIRST_ENTRIES = 256
"""A query that may need more than ENTRIES_AT_ONCE begins with a lookup of so many."""

LEFT_ROWS = 32
"""If a query without a limit was left within so many rows, the next one of that index begins with no more."""

REMEMBERED_MAX = 100_000
"""A snapshot remembers so many keys to recognise a record's later entries. After that it looks at the rows."""


class WrongGuessError(Exception):
    """A query must begin again: it has assumed another index."""


class Matches:
    """One run of a query. It reads entries first, and then only the rows that it needs.

    An entry is written and expires together with its row, so it proves that the row matches. A row that is at hand is
    compared with its entry all the same, because a transaction may have changed it, or have locked a newer version.

    ``is_assumed``: the definition has not been read. It comes with the first rows, and must have ``index``.
    """

    def __init__(
        self,
        reader: Reader,
        declared: Declaration[Any],
        index: StoredIndex | None,
        wanted: Selection,
        timeout: Timeout,
        reverse: bool = False,
        is_assumed: bool = False,
    ) -> None:
        self._reader, self._declared, self._index, self._wanted = reader, declared, index, wanted
        self._timeout, self._reverse, self._is_assumed = timeout, reverse, is_assumed
        self.key_prefix = declared.layout.prefix_of(index)
        self._first = FirstEntries([], is_all=False)
        """What is left of the lookup that a snapshot's query has begun with."""
        self._after: bytes | None = None
        self._size: int | None = None
        """The limit of the current scan of entries."""
        self._unread: int | None = None
        self._entries: Merge | AsyncIterator[Row] | None = None
        self._seen: set[bytes] | None = None
        """The primary keys of all matches so far, if they are needed and known."""

    def found(
        self,
        rows_at_once: Callable[[int], int],
        after: bytes | None = None,
        offset: int = 0,
        limit: int | None = None,
        keys_only: bool = False,
        spare: int = 0,
    ) -> AsyncIterator[Found]:
        """Iterate over the matches behind the stored key ``after``. ``spare`` more follow the limit, without rows.

        ``rows_at_once`` gives the number of rows to fetch next, from the number of matches so far.
        """
        self._after = after
        if self._index is None and self._wanted.is_one_range:
            return self._rows(offset, None if limit is None else limit + spare, keys_only)
        return self._by_entries(rows_at_once, offset, None if limit is None else offset + limit, keys_only, spare)

    async def _rows(self, offset: int, limit: int | None, keys_only: bool) -> AsyncIterator[Found]:
        ((_, low, high),), after, begin = self._wanted.ranges(self.key_prefix), self._after, len(self.key_prefix)
        reader, reverse, timeout = self._reader, self._reverse, self._timeout
        if offset or keys_only:
            size = offset if not keys_only else None if limit is None else offset + limit
            names = reader.scan(
                low, high, start_after=after, reverse=reverse, keys_only=True, limit=size, timeout=timeout
            )
            async for after in names:
                if (offset := offset - 1) < 0:
                    yield after, after[begin:], b""
        if offset == 0 and not keys_only:
            rows = reader.scan(low, high, start_after=after, reverse=reverse, limit=limit, timeout=timeout)
            async for name, data in rows:
                yield name, name[begin:], data

    async def _by_entries(
        self, rows_at_once: Callable[[int], int], offset: int, end: int | None, keys_only: bool, spare: int
    ) -> AsyncIterator[Found]:
        is_snapshot, repeats = isinstance(self._reader, Snapshot), self._wanted.repeats
        if self._after is None and (repeats or not is_snapshot):  # a transaction may move entries while it scans
            self._seen = set()
        total = self._size = None if end is None else end + spare
        done = refused = 0
        left, name = self._declared.left_scans, self._index.name if self._index else None
        first = LEFT_ROWS if end is None and not offset and name in left else FIRST_ENTRIES
        if total != 0:
            await self._begin(offset, end, 0 if keys_only else rows_at_once(0), first)
        while total is None or done < total:
            if is_snapshot and self._seen is not None and len(self._seen) > REMEMBERED_MAX:
                self._seen = None
            fetches, stop = True, total
            if self._seen is not None or not repeats:  # otherwise only a row tells which of its entries is the first
                fetches = not keys_only and done >= offset and (end is None or done < end)
                stop = offset if done < offset else end if fetches else total
            count = rows_at_once(done) if fetches else ENTRIES_AT_ONCE
            if first == LEFT_ROWS and not done:
                count = min(count, first)
            if stop is not None:
                count = min(count, max(stop - done, refused * fetches))
            if not (entries := await self._next_entries(count)):
                break
            if self._seen:
                entries = [each for each in entries if each[1] not in self._seen]
            rows = await self._fetch(entries) if fetches else self._own_rows(entries)
            found = self._matching(entries, rows)
            if returned := found[max(offset - done, 0) : None if total is None else total - done]:
                await self._confirm_index()
                if end is None and not done:
                    left.add(name)
                for part in (returned[:LEFT_ROWS], returned[LEFT_ROWS:]):
                    for entry, key, row in part:
                        yield entry, key, b"" if keys_only else row
                    if end is None:
                        left.discard(name)
            done += len(found)
            if fetches:  # or many entries that do not count would each take a request
                refused += len(entries if self._seen is None else rows) - len(found)
        await self._confirm_index()

    async def _begin(self, offset: int, end: int | None, rows: int, first: int) -> None:
        """Ask for the first entries, the definition and up to ``rows`` of the returned rows together."""
        reader, layout, timeout = self._reader, self._declared.layout, self._timeout
        operations, definition = reader._operations.for_call(None, timeout), layout.definition * self._is_assumed
        ranges = [
            each for each in self._wanted.ranges(self.key_prefix, self._after, self._reverse) if each[1] < each[2]
        ]
        for _, low, high in ranges:
            check_range(low, high, None, operations.options)
        limit = self._size if self._size and self._size <= ENTRIES_AT_ONCE else first
        skipped, can_follow = min(offset, limit), self._index is not None and not (offset and self._wanted.repeats)
        followed = min(rows, min(end or limit, limit) - skipped) if can_follow else 0
        lookup = IndexLookup(
            ranges, limit, check_flag("reverse", self._reverse), self._index is None, layout.rows, skipped, followed
        )
        if not isinstance(reader, Snapshot):
            stored = await reader._run(first_entries.in_transaction(operations, lookup, definition), timeout)
            if definition:  # before any scan, or the transaction could depend on a wrong index
                self._compare_index(stored)
            return
        self._first = await reader._run(first_entries.in_snapshot(operations, lookup, definition), timeout)
        if self._size and len(self._first.entries) < self._size:
            self._size -= len(self._first.entries)
        if definition in self._first.values:
            self._compare_index(self._first.values.pop(definition))

    async def _next_entries(self, count: int) -> list[Row]:
        """Up to ``count`` stored keys, each with its primary key; [] at the end."""
        first = self._first
        entries, first.entries = first.entries[:count], first.entries[count:]
        if not entries and not first.is_all:
            entries = await self._scan_entries(count)
        if entries:
            self._after = entries[-1][0]
        return entries if self._index else [(name, name[len(self.key_prefix) :]) for name, _ in entries]

    async def _scan_entries(self, count: int) -> list[Row]:
        reader, timeout = self._reader, self._timeout
        if self._entries is None or self._unread == 0:
            self._unread, self._size = self._size, self._size and 2 * self._size
            ranges = self._wanted.ranges(self.key_prefix, self._after, self._reverse)
            if not self._wanted.is_one_range:
                operations = reader._operations.for_call(None, timeout)
                self._entries = Merge(operations, ranges, self._reverse, self._index is None, self._unread)
            else:
                self._entries = reader.scan(*ranges[0][1:], reverse=self._reverse, limit=self._unread, timeout=timeout)
        entries = []
        if isinstance(self._entries, Merge):
            if self._entries.lacks(count):
                await reader._run(self._entries.fetch(count), timeout)
            entries = self._entries.take(count)
        else:
            async for entry in self._entries:
                entries.append(entry)
                if len(entries) == count:
                    break
        self._unread = self._unread and self._unread - len(entries)
        return entries

    async def _fetch(self, entries: list[Row]) -> dict[bytes, bytes | None]:
        """The stored rows of entries, by their primary keys."""
        layout, keys = self._declared.layout, [key for _, key in entries]
        if not keys:
            return {}
        names = [layout.rows + key for key in keys] + [layout.definition] * self._is_assumed
        known, self._first.values = self._first.values, {}
        if missing := [name for name in names if name not in known]:
            known.update(zip(missing, await self._reader.get_many(missing, timeout=self._timeout), strict=True))
        rows = list(map(known.get, names))
        if self._is_assumed:
            self._compare_index(rows.pop())
        self._declared.row_bytes = sum(map(len, filter(None, rows))) // len(rows)
        return dict(zip(keys, rows, strict=True))

    def _own_rows(self, entries: list[Row]) -> dict[bytes, bytes | None]:
        """Like _fetch, for the rows that a transaction has written or locked. They cost no request."""
        prefix = self._declared.layout.rows
        own = self._reader._operations.txn.own_values(prefix + key for _, key in entries)
        return {name[len(prefix) :]: row for name, row in own.items()}

    def _matching(self, entries: list[Row], rows: dict[bytes, bytes | None]) -> list[Found]:
        """Pre: the rows are in the order of their entries, and earlier matches are not among them."""
        layout, index, seen, found = self._declared.layout, self._index, self._seen, []
        if (
            index
            and len(rows) == len(entries) > 1
            and have_entries(index, self.key_prefix, entries, list(rows.values()))
        ):
            if seen is not None:
                seen.update(rows)
            return [(entry, key, rows[key] or b"") for entry, key in entries]
        for entry, key in entries:
            if (row := rows.get(key, b"")) is None or (seen is not None and key in seen):
                continue
            if index and key in rows and (own := entries_of(layout, index, key, row)) not in ([entry], None):
                first = self._wanted.first(self.key_prefix, own or [], self._reverse)
                if first is None or (first != entry and (seen is None or isinstance(self._reader, Snapshot))):
                    continue
            if seen is not None:
                seen.add(key)
            found.append((entry, key, row))
        return found

    async def _confirm_index(self) -> None:
        if self._is_assumed:
            self._compare_index(await self._reader.get(self._declared.layout.definition, timeout=self._timeout))

    def _compare_index(self, definition: bytes | None) -> None:
        """Errors: WrongGuessError; TableError and IndexNotReadyError, as for any query."""
        declared, self._is_assumed = self._declared, False
        if isinstance(self._reader, Snapshot):
            self._reader._definitions[declared.layout.definition] = definition
        if self._index and declared.ready_index(declared.definition(definition), self._index.name) != self._index:
            raise WrongGuessError
