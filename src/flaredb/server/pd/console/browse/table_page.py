"""Shows a page of keys as the rows and columns of a table."""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from typing import Any

from flaredb.client.core.errors import CodecError, RequestRefusedError, TableError
from flaredb.client.database.aio_database import Database
from flaredb.client.tables.stored import Definition, Layout
from flaredb.client.tables.untyped import column_names, place_of, text_of
from flaredb.server.pd.console.browse.values import cell

COLUMNS_MAX = 50


class TablePage:
    """Collects the cells of one page."""

    def __init__(self, layout: Layout, definition: Definition) -> None:
        self._layout = layout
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

    def add(self, key: bytes, value: bytes) -> None:
        """Add a row. A value that is none gets no cells."""
        with suppress(CodecError, RecursionError):
            version, row = self._layout.versioned_row(key.removeprefix(self._layout.rows), value)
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
            "name": cell(self._layout.name),
            "version": self._definition.version,
            "columns": [cell(name) for name in names[:COLUMNS_MAX]],
            "has_more_columns": len(names) > COLUMNS_MAX,
            "rows": rows,
        }
