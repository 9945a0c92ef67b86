"""Loads a table in batches."""

import asyncio
from collections.abc import Mapping
from contextlib import closing
from typing import Any, Generic, TypeVar

from flaredb.client.interface import Timeout, check_exact_ttl, client_of
from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_trial import Purpose
from flaredb.client.tables.aio_writes import TableWrites, Ttl
from flaredb.client.tables.pipeline import Spool
from flaredb.client.tables.results import noting_stop
from flaredb.client.tables.source_records import SourceError, SourceRecords, SourceRow, items_of, place
from flaredb.errors import CodecError, LimitError, TransactionTooLargeError, UniqueError
from flaredb.model.limits import MIB

R = TypeVar("R")


BATCH_ROWS = 1_000
BATCH_BYTES = MIB
"""A batch ends with the record that takes it to this size."""

CHECKED_ROWS = 500


class Loading(Generic[R]):
    """One call of Table.load: see pipeline.py. Rows take effect in their order, wherever the batches end."""

    def __init__(
        self, table: TableWrites[R], ttl: Ttl | None, last_wins: bool, is_json: Mapping[str, bool], timeout: Timeout
    ) -> None:
        check_exact_ttl(ttl)
        self._table, self._ttl, self._timeout = table, ttl, timeout
        self._records = SourceRecords(table._declared, is_json)
        self._latest: list[SourceRow] = []
        self._latest_bytes = self._written = 0
        self._last_wins = last_wins
        self._has_incomplete_rows = False

    async def run(self, source: Any) -> int:
        """Write all rows of the source, and return their number."""
        items = items_of(source, self._table._declared.records.kind)
        self._spool = Spool[SourceRow](BATCH_ROWS, BATCH_BYTES, client_of(self._table._source).options)
        with (
            closing(self._spool),
            noting_stop(lambda: f"the load stopped after {self._written:,} rows: repeat it from the source's start"),
        ):
            if hasattr(items, "__aiter__"):
                async for item in items:
                    await self._add(item)
            else:
                for item in items:
                    await self._add(item)
            self._keep()
            await self._rehearse()
            for rows in self._spool:
                await self._write(rows)
        return self._written

    async def _add(self, item: Any) -> None:
        for row in self._records.of(item):
            self._latest.append(row)
            self._latest_bytes += row.size_bytes
            if len(self._latest) >= CHECKED_ROWS or self._latest_bytes >= BATCH_BYTES:
                self._keep()
                await asyncio.sleep(0)

    def _keep(self) -> None:
        """Check the latest rows, and put them into the spool."""
        rows, self._latest, self._latest_bytes = self._latest, [], 0
        self._records.keep(rows, self._spool, self._last_wins)
        self._has_incomplete_rows |= any(isinstance(row.alone, SourceError) for row in rows)

    async def _rehearse(self) -> None:
        """Find the flaws that show only in the rows as they will be written, with their stored fields and defaults."""
        prefix, indexes = self._table._declared.layout.rows, self._table._declared.indexes.values()
        needs_old_rows = self._has_incomplete_rows or any(index.unique for index in indexes)
        for rows in self._spool if needs_old_rows or indexes else ():
            keys = [row.key for row in rows if needs_old_rows and row.given is not None]
            stored = (
                await self._table._source.get_many([prefix + k for k in keys], timeout=self._timeout) if keys else []
            )
            may_repeat = self._last_wins and needs_old_rows
            self._records.rehearse(rows, dict(zip(keys, stored, strict=True)), self._spool, may_repeat)
            await asyncio.sleep(0)

    async def _write(self, rows: list[SourceRow]) -> None:
        """Halves a batch that is too large or is refused, which leads to the row that is the cause."""
        try:
            if rows:
                await self._commit(rows)
                self._written += len(rows)
            return
        except SourceError:
            raise
        except (TransactionTooLargeError, CodecError, LimitError, UniqueError, TypeError) as error:
            if len(rows) == 1:
                error.args = (f"cannot load {place(self._written)}: {error}",)
                raise
        await self._write(rows[: len(rows) // 2])
        await self._write(rows[len(rows) // 2 :])

    async def _commit(self, rows: list[SourceRow]) -> None:
        def put(stored: Rows[R]) -> None:
            for each in rows:
                change = stored.changes[each.key]
                if each.is_partial and (error := change.error or change.misread):
                    raise error
                row = self._records.written(each, change.new if change.error is None else None)
                stored.put(each.key, row, change.ttl if self._ttl is None else self._ttl, is_insert=False)

        async def work(stored: Rows[R]) -> None:
            put(stored)

        purpose: Purpose = "write" if any(each.is_partial for each in rows) else "put"
        new = {each.key: each.alone for each in rows if not isinstance(each.alone, SourceError)}
        if len(new) == len(rows):
            await self._table._put_rows(new.items(), self._ttl, self._timeout, False, put, purpose)
        else:  # some rows need the stored one, or an earlier one of this batch
            await self._table._write(list(dict.fromkeys(each.key for each in rows)), work, self._timeout, purpose)
