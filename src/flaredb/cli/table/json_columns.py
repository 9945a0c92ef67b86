"""Decides which columns of text are JSON. An export has JSON for a field of any type, but data frames drop that mark.

Text is read as JSON only if an option, a class or the stored rows say so. It is refused if it is JSON for a field that
has no such text. Any other text stays text, with a note if it looks like JSON.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import msgspec

from flaredb.cli.kv.lines import BadFile
from flaredb.cli.table.cells import JSON
from flaredb.client.core.errors import CodecError
from flaredb.client.tables.exact_values import is_json
from flaredb.client.tables.stored import Field, span
from flaredb.client.tables.untyped import StoredTable, fields_of

SAMPLE_ROWS, SAMPLE_BYTES = 256, 256 * 1024

_JSON_STARTS = frozenset('"[{-0123456789tfn \t\r\n')


def is_open(field: Field) -> bool:
    """Whether a field may hold both text and other values."""
    return field.type == JSON and not field.detail and not field.each


async def stored_types(moment: Any, table: StoredTable) -> dict[str, set[type]]:
    """The types that the open fields have in the table's first rows."""
    found, size_bytes = {name: set[type]() for name, field in fields_of(table.stored).items() if is_open(field)}, 0
    if found:
        async for _, data in moment.scan(*span(table.layout.rows), limit=SAMPLE_ROWS):
            with suppress(CodecError):
                for name, value in table.decode(None, data)[1].items():
                    if name in found and value is not None:
                        found[name].add(type(value))
            if (size_bytes := size_bytes + len(data)) >= SAMPLE_BYTES:
                break
    return found


class TextCells:
    """Counts what the cells of one column look like."""

    def __init__(self, is_declared: bool, is_new: bool) -> None:
        """``is_declared``: an option or a class says that they are JSON, unless none is. ``is_new``: the field is."""
        self.is_declared, self.is_new = is_declared, is_new
        self.json = self.quoted = self.plain = 0
        """``json`` includes those in quotes."""
        self.example = ""
        """Of the plain cells."""
        self.has_stored_json = self._needs_quotes = self._has_no_text = False
        self._plain_cells: set[str | None] = set()

    def compare(self, pairs: list[tuple[str | None, Any]], types: set[type]) -> None:
        """Learn from some cells with their stored values, and from the ``types`` that the field has in other rows."""
        self.has_stored_json = any(cell == msgspec.json.encode(value).decode() for cell, value in pairs)
        if not self.is_declared:
            own = {type(value) for _, value in pairs}
            has_only_text, self._has_no_text = types | own == {str}, str not in (own or types or {str})
            self._plain_cells = {c for c, value in pairs if c == value or (has_only_text and c and c[0] != '"')}
            self._needs_quotes = not self.has_stored_json and (has_only_text or bool(self._plain_cells))

    def add(self, cells: Iterable[str]) -> None:
        """Count cells. For a field of text, 10115 is plain, because an export would have put it in quotes."""
        starts = {'"'} if self._needs_quotes else _JSON_STARTS
        for cell in cells:
            if cell[:1] in starts and cell not in self._plain_cells and is_json(cell):
                self.json += 1
                self.quoted += cell[0] == '"'
            else:
                self.plain, self.example = self.plain + 1, self.example or cell

    @property
    def looks_exported(self) -> bool:
        """Whether most cells are JSON: in quotes, or for a field whose stored values are not text."""
        return not self.is_new and (self.json * self._has_no_text > self.plain or self.quoted >= max(self.plain, 1))


def json_columns(columns: dict[str, TextCells], note: Callable[[str, str], None]) -> set[str]:
    """Those to read as JSON. Errors: BadFile."""
    is_export = any(each.has_stored_json for each in columns.values())
    plain = [name for name, each in columns.items() if each.plain and not each.json]
    columns = {name: each for name, each in columns.items() if each.json}
    found = {name for name, each in columns.items() if each.is_declared or (is_export and not each.is_new)}
    others = {name: each for name, each in columns.items() if name not in found}
    for name in (name for name, each in columns.items() if name in found and each.plain):
        example = columns[name].example
        advice = f"add {_option(name, JSON)} if that is JSON too" if is_json(example) else "put it in JSON's quotes"
        why = f"it mixes JSON and plain text such as {example!r:.60}: {advice}"
        raise BadFile(0, f"{why}; {_option(name, 'str')} keeps all cells as they are, with their quotes", name)
    is_refused = any(each.looks_exported for each in others.values())
    if doubted := [name for name, each in others.items() if is_refused or each.json > each.plain]:
        options = " ".join(_option(name, JSON) for name in doubted)  # in a note, because a long error is cut
        note("like json", f"some text looks like JSON: to read it so, add {options}; str in place of json keeps it")
    if is_refused:
        raise BadFile(0, "columns of text may be the JSON of an export, whose mark a data frame has dropped")
    if is_export and plain:
        note("plain", f"unlike the rest of this export, these columns are stored as plain text: {', '.join(plain)}")
    return found


def _option(name: str, kind: str) -> str:
    return f"--type {shlex.quote(f'{name}={kind}')}"
