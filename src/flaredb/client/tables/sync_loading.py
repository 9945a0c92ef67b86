"""Generated from tables/aio_loading.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import msgspec

from flaredb.client.core.errors import CodecError, LimitError, TableWarning, TransactionTooLargeError, UniqueError
from flaredb.client.core.limits import Timeout, check_exact_ttl
from flaredb.client.tables.repeated_keys import RepeatedKeys
from flaredb.client.tables.results import noting_stop
from flaredb.client.tables.source_records import SourceRecords, items_of, place
from flaredb.client.tables.stored import Row, shown_key
from flaredb.client.tables.sync_writes import TableWrites, Ttl
from flaredb.model.limits import MIB
from flaredb.values.errors import warn_caller

BATCH_ROWS = 1_000
BATCH_BYTES = MIB
"""A batch ends with the record that takes it to this size."""


class Loading[R]:
    """One call of Table.load. Batches are written in their order, so the last record of a key counts."""

    def __init__(self, table: TableWrites[R], ttl: Ttl | None, timeout: Timeout) -> None:
        check_exact_ttl(ttl)
        self._table, self._ttl, self._timeout = table, ttl, timeout
        self._records = SourceRecords(table._declared)
        self._batch: list[Row] = []
        self._batch_bytes = 0
        self._written = 0
        self._keys = RepeatedKeys()

    def run(self, source: Any) -> int:
        """Write all rows of the source, and return their number."""
        items = items_of(source, self._table._declared.records.kind)
        with (
            closing(self._keys),
            noting_stop(lambda: f"the load stopped after {self._written:,} rows: repeat it from the source's start"),
        ):
            if hasattr(items, "__iter__"):
                for item in items:
                    self._add(item)
            else:
                for item in items:
                    self._add(item)
            self._flush()
        self._warn_of_keys()
        return self._written

    def _warn_of_keys(self) -> None:
        keys, load = self._keys, f"the load of table {self._table._declared.layout.name!r}"
        if keys.example is not None:
            row, key = keys.example
            warn_caller(
                f"in {load}, {keys.count:,} of {self._written:,} rows have replaced an earlier one with the same key, "
                f"first {place(row)} with {shown_key(key)}: to keep all rows, the key needs a further field",
                TableWarning,
            )
        if keys.failure:
            warn_caller(f"{load} is complete, but could not look for repeated keys: {keys.failure}", TableWarning)

    def _add(self, item: Any) -> None:
        for row in self._records.of(item):
            self._batch.append(row)
            self._batch_bytes += len(msgspec.json.encode(row))
            if len(self._batch) >= BATCH_ROWS or self._batch_bytes >= BATCH_BYTES:
                self._flush()

    def _flush(self) -> None:
        self._records.warn_of_json()
        self._write(self._batch)
        self._keys.add(list(map(self._table._declared.key_of, self._batch)))
        self._batch, self._batch_bytes = [], 0

    def _write(self, rows: list[Row]) -> None:
        """Halves a batch that is too large or is refused, which leads to the row that is the cause."""
        try:
            if rows:
                self._table._put_rows(rows, self._ttl, self._timeout, False, self._records.replacing)
                self._written += len(rows)
            return
        except (TransactionTooLargeError, CodecError, LimitError, UniqueError, TypeError) as error:
            if len(rows) == 1:
                error.args = (f"cannot load {place(self._written)}: {error}",)
                raise
        self._write(rows[: len(rows) // 2])
        self._write(rows[len(rows) // 2 :])
