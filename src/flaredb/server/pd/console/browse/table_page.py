"""Finds the rows of a table, and shows a page of them in columns."""

from contextlib import suppress
from itertools import islice
from typing import Any

import msgspec

from flaredb.client.core.errors import CodecError, RequestRefusedError, TableError
from flaredb.client.database.aio_database import Database
from flaredb.client.tables.stored import JSON, TYPES, Column, Definition, Layout, prefix_range
from flaredb.client.tables.untyped import column_names, place_of, scalar_of, text_of
from flaredb.model.notation import shown_key
from flaredb.server.pd.console.browse.values import cell
from flaredb.tuples import pack

COLUMNS_MAX = 50

_TEXTS = ("str", "utf8")
_EXAMPLES = {"date": "2025-01-31", "datetime": "2025-01-31T12:00:00Z", "bool": "true"}


class TablePage:
    """Collects the cells of one page."""

    def __init__(self, layout: Layout, definition: Definition) -> None:
        self.layout = layout
        self._definition = definition
        self._rows: dict[bytes, tuple[int, dict[str, str | None]]] = {}

    @classmethod
    async def of(cls, db: Database, prefix: bytes) -> TablePage | None:
        """The page for a prefix; None unless its keys are rows of a table whose definition can be read."""
        layout, part = place_of(prefix)
        with suppress(TableError, RequestRefusedError):
            if layout is not None and part == "row" and (data := await db.get(layout.definition)):
                return cls(layout, layout.parse(data))
        return None

    def range_of(self, index_name: str, texts: list[str]) -> tuple[bytes, bytes]:
        """Where the rows, or the entries of an index, have these values in their first fields.

        The last value may be the beginning of a text, unless it is in quotes. Errors: ValueError.
        """
        prefix, columns = self.layout.rows, self._definition.key
        if index_name:
            index = next((each for each in self._definition.indexes if each.name == index_name), None)
            if index is None or not index.ready:
                raise ValueError(f"The index {cell(index_name)} {'is not built yet' if index else 'does not exist'}.")
            prefix, columns = self.layout.entries_of(index), index.columns
        if len(texts) > len(columns):
            raise ValueError("There are more values than fields.")
        parts = tuple(map(_part, columns, texts, strict=False))
        is_beginning = bool(parts) and columns[len(parts) - 1].type in _TEXTS and _text(texts[-1]) == texts[-1]
        return prefix_range(prefix + pack(parts)[: -1 if is_beginning else None])

    def add(self, key: bytes, value: bytes) -> None:
        """Add a row. A value that is none gets no cells."""
        with suppress(CodecError, RecursionError):
            version, row = self.layout.versioned_row(key.removeprefix(self.layout.rows), value)
            names = islice((name for name in column_names(self._definition, [row]) if name in row), COLUMNS_MAX + 1)
            self._rows[key] = version, {name: None if row[name] is None else cell(text_of(row[name])) for name in names}

    def shown(self, keys: list[bytes]) -> dict[str, Any]:
        """The table's part of the response. A cell is null for None, and empty if the row lacks the field."""
        names = column_names(self._definition, (cells for _, cells in self._rows.values()))
        rows = [
            found and {"version": found[0], "cells": [found[1].get(name, "") for name in names[:COLUMNS_MAX]]}
            for found in map(self._rows.get, keys)
        ]
        return {
            "name": cell(self.layout.name),
            "version": self._definition.version,
            "columns": [cell(name) for name in names[:COLUMNS_MAX]],
            "has_more_columns": len(names) > COLUMNS_MAX,
            "rows": rows,
            "view": shown_key(view) if (view := self.layout.prefix) else "",
            "prefix": shown_key(self.layout.rows),
            "lookups": [
                _lookup("", self._definition.key),
                *(_lookup(index.name, index.columns) for index in self._definition.indexes),
            ],
        }


def _lookup(index: str, columns: tuple[Column, ...]) -> dict[str, Any]:
    fields = [{"name": cell(column.label), "type": cell(column.type)} for column in columns]
    return {"index": index, "label": f"index {cell(index)}" if index else "key", "fields": fields}


def _text(typed: str) -> str | None:
    """The value for a field of text: null and a text in quotes are JSON, and anything else stands for itself."""
    value = scalar_of(typed)
    return value if isinstance(value, str | None) else typed


def _part(column: Column, text: str) -> Any:
    """The part of a key for a value as its cell shows it. Errors: ValueError."""
    try:
        if column.type in _TEXTS:
            return column.part(_text(text))
        if column.type == JSON:
            return column.part(scalar_of(text))
        kind: Any = TYPES.get(column.type, bytes)
        return None if text == "null" else column.part(msgspec.convert(text.strip(), kind, strict=False))
    except TypeError, ValueError:
        example = f", such as {_EXAMPLES[column.type]}" if column.type in _EXAMPLES else ""
        needed = f"{cell(column.label)} needs a value of type {cell(column.type)}{example}"
        raise ValueError(f'The field {needed}, not "{cell(text)}".') from None
