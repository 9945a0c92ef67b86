"""Gives a type to the fields that an import has created from columns without values, in a table without a class."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from flaredb.cli.files.names import columns_named
from flaredb.cli.table.cells import JSON
from flaredb.client.core.errors import CodecError, TableError
from flaredb.client.tables.stored import Definition, Field, Layout, prefix_range
from flaredb.client.tables.untyped import StoredTable

Retyped = dict[str, tuple[Field, Field]]
"""The stored field and the new one, by their name."""


async def retyped_fields(moment: Any, table: StoredTable, columns: Mapping[str, Field]) -> Retyped:
    """The fields that take the type of their column, because no row has a value for them yet."""
    stored, found = table.stored, Retyped()
    indexed = {column.name for each in (stored.key, *(index.columns for index in stored.indexes)) for column in each}
    for old in () if stored.detailed else stored.fields:
        is_open = old.provisional or old == Field(old.name, JSON, nullable=True)  # as jsonl and 0.9 leave it
        if is_open and old.name not in indexed and len(names := columns_named(old.name, columns)) == 1:
            if (new := replace(columns[names[0]], name=old.name, nullable=True)) != old:
                found[old.name] = old, new
    if not found:
        return found
    has_rows = False
    async for _, data in moment.scan(*prefix_range(table.layout.rows)):
        with suppress(CodecError):
            has_rows, row = True, table.decode(None, data)[1]
            if not (found := {name: pair for name, pair in found.items() if row.get(name) is None}):
                break
    return {name: pair for name, pair in found.items() if has_rows or pair[0].provisional}


def with_types(definition: Definition, retyped: Retyped) -> Definition:
    """The definition with the new fields."""
    return replace(definition, fields=tuple(retyped.get(each.name, (each, each))[1] for each in definition.fields))


async def store_types(txn: Any, layout: Layout, retyped: Retyped) -> None:
    """Write the new fields. Errors: TableError if somebody else has given them other types."""
    data = await txn.get(layout.definition)
    stored = None if data is None else layout.parse(data)
    if stored is None or stored.detailed or any(f not in retyped.get(f.name, (f,)) for f in stored.fields):
        raise TableError(f"the fields of table {layout.name!r} have changed meanwhile: import the file again")
    await txn.put_many({layout.definition: msgspec.json.encode(with_types(stored, retyped))})
