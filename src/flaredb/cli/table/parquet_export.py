"""Writes the rows of a table to a Parquet file, one row group at a time."""

from collections.abc import AsyncIterator
from datetime import datetime
from typing import Any, BinaryIO
from uuid import UUID

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec import UNSET

from flaredb.cli.files.names import EXPIRES
from flaredb.cli.table.cells import AS_JSON, JSON
from flaredb.cli.table.opening import VERSION
from flaredb.client.tables.arrow.columns import ColumnEncoder, Origin
from flaredb.client.tables.exact_values import typed_values
from flaredb.client.tables.stored import Field, Row
from flaredb.client.tables.untyped import StoredTable, column_names, fields_of
from flaredb.model.limits import MIB

GROUP_BYTES = 8 * MIB
"""A row group is in memory until it has this size."""

_OWN = {VERSION: Field(VERSION, "int"), EXPIRES: Field(EXPIRES, "datetime", nullable=True, zone="aware")}


class ParquetExport:
    """The schema precedes the rows, so it reads them twice. A column with misfits is JSON, or null if absent."""

    def __init__(self, table: StoredTable) -> None:
        self._table = table
        self._typed = {name: ColumnEncoder(name, field) for name, field in (fields_of(table.stored) | _OWN).items()}
        self._names: list[str] = []

    async def examine(self, batches: AsyncIterator[list[Row]]) -> None:
        """Choose the columns and their types."""
        seen: dict[str, Any] = {}
        async for rows in batches:
            for row in rows:
                seen |= row
            for name, column in list(self._typed.items()):
                try:
                    values = self._values(column, rows)
                    if name not in _OWN:
                        _check_fit(column, values)
                    column.array(values)
                except ValueError:
                    del self._typed[name]
        own = [name for name in _OWN if seen.pop(name, None)]
        self._names = column_names(self._table.stored, [seen]) + own

    async def write(self, batches: AsyncIterator[list[Row]], target: BinaryIO) -> None:
        """Write the rows that were examined."""
        columns = [self._typed.get(name) or ColumnEncoder(name + AS_JSON, Field(name, JSON)) for name in self._names]
        schema = Origin(self._table.layout.name, self._table.stored.version, True).schema(columns)
        group, size_bytes = [], 0
        with pq.ParquetWriter(target, schema, compression="zstd", write_page_checksum=True) as writer:
            async for rows in batches:
                group.append(pa.table([column.array(self._values(column, rows)) for column in columns], schema=schema))
                if (size_bytes := size_bytes + group[-1].nbytes) >= GROUP_BYTES:
                    writer.write_table(pa.concat_tables(group))
                    group, size_bytes = [], 0
            if group:
                writer.write_table(pa.concat_tables(group))

    def notes(self) -> list[str]:
        """Which columns do not have the type of their field."""
        notes = [f"the column {c.name} {c.remark}" for c in self._typed.values() if c.remark]
        if names := ", ".join(name + AS_JSON for name in self._names if name not in self._typed):
            notes.append(f"these columns are JSON text, because not all rows have a stored type there: {names:.200}")
        return notes

    def _values(self, column: ColumnEncoder, rows: list[Row]) -> list[Any]:
        """Errors: ValueError if a row does not have the type of the column."""
        name = column.field.name
        if name not in self._typed:
            return [msgspec.json.encode(row[name]) if name in row else None for row in rows]
        absent = None if name in _OWN else UNSET
        if UNSET in (stored := [row.get(name, absent) for row in rows]):
            raise ValueError("a row lacks the field")
        return typed_values(column.field, stored)


def _check_fit(column: ColumnEncoder, values: list[Any]) -> None:
    """Errors: ValueError if an import would refuse or change a value, because another class has written it."""
    field = column.field
    items = [each for each in values if each is not None]
    fits = field.nullable or len(items) == len(values)
    if field.each:
        items = [item for each in items for item in each if item is not None]
    if field.choices:
        fits &= set(msgspec.to_builtins(items)) <= set(field.choices)
    elif column.kind == "uuid":
        fits &= all(str(UUID(each)) == each for each in items)
    elif field.zone:
        fits &= {offset is None for offset in map(datetime.utcoffset, items)} <= {field.zone == "naive"}
    elif field.detail in ("object", "array"):
        fits &= all(each.startswith(b"{" if field.detail == "object" else b"[") for each in items)
    if not fits:
        raise ValueError("a value does not fit the field")
