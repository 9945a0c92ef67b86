"""The writes of tables. ``sync_writes.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from datetime import timedelta
from typing import Any, TypeVar

from flaredb.client.core.limits import check_exact_ttl
from flaredb.client.tables.aio_reads import TableReads
from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_source import Source
from flaredb.client.txn.aio_transaction import Transaction

R = TypeVar("R")
T = TypeVar("T")

Ttl = float | timedelta


class TableWrites(TableReads[R]):
    """The reads and writes of a table, and of ``table.within(txn)``. A row and its index entries change atomically.

    ``ttl``: seconds or a timedelta until a record expires, together with its entries. Stored fields that the record's
    class does not know are kept.

    Errors: also UniqueError and KeyExistsError, after which a transaction can continue; CodecError for a record that
    could not be read back, or does not fit a stored index.
    """

    _source: Source | Transaction

    async def insert(self, record: R, *, ttl: Ttl | None = None) -> None:
        """Write a new record. Errors: KeyExistsError if a record with its key exists."""
        await self._put([record], ttl, is_insert=True)

    async def put(self, record: R, *, ttl: Ttl | None = None) -> None:
        """Write a record, replacing any with the same key. Without ``ttl`` it never expires."""
        await self._put([record], ttl, is_insert=False)

    async def put_many(self, records: Iterable[R], *, ttl: Ttl | None = None) -> None:
        """Write all records, or none. If a key is given twice, its last record counts."""
        await self._put(records, ttl, is_insert=False)

    async def update(self, key: Any, change: Callable[[R], R]) -> R | None:
        """Write ``change(record)`` in place of a record, and return it; None if there is none. It keeps its expiry.

        ``change`` is called again after a conflict, so it must have no side effects. If it changes the key, the record
        moves. Errors: KeyExistsError if the new key has a record.
        """

        async def work(rows: Rows[R]) -> R | None:
            return next(iter((await rows.update(change, self._declared.records)).values()), None)

        return await self._write([self._declared.packed_key(key)], work)

    async def delete(self, key: Any) -> bool:
        """Remove a record. False if there was none."""

        async def work(rows: Rows[R]) -> bool:
            (change,) = rows.changes.values()
            change.new = None
            return change.old is not None

        return await self._write([self._declared.packed_key(key)], work)

    async def expire(self, key: Any, ttl: Ttl | None) -> bool:
        """Make a record expire after ``ttl``, or never if that is None. Returns False if there is no such record."""
        check_exact_ttl(ttl)

        async def work(rows: Rows[R]) -> bool:
            (change,) = rows.changes.values()
            change.ttl = ttl
            return change.old is not None

        return await self._write([self._declared.packed_key(key)], work)

    async def _put(self, records: Iterable[R], ttl: Ttl | None, is_insert: bool) -> None:
        check_exact_ttl(ttl)
        given = {self._declared.key_of(row): row for row in map(self._declared.records.row, records)}

        async def work(rows: Rows[R]) -> None:
            for key, row in given.items():
                rows.put(key, row, ttl, is_insert)

        await self._write(list(given), work)

    async def _write(self, keys: list[bytes], work: Callable[[Rows[R]], Awaitable[T]]) -> T:
        async def in_transaction(txn: Transaction) -> T:
            async with txn.join().order.alone():
                rows = Rows(txn, self._declared)
                await rows.read(keys)
                result = await work(rows)
                await rows.write()
                return result

        if isinstance(self._source, Transaction):
            return await in_transaction(self._source)
        return await self._source.run_transaction(in_transaction)
