"""Decides which columns of text are JSON. An export has JSON for a field of any type, but data frames drop that mark.

Text is read as JSON only if an option, a class or the stored rows say so. A file that merely looks like an export is
refused, and any other text stays text.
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
from flaredb.client.tables.exact_values import KEPT_JSON, is_json
from flaredb.client.tables.stored import Field, span
from flaredb.client.tables.untyped import StoredTable, fields_of

SAMPLE_ROWS, SAMPLE_BYTES = 256, 256 * 1024

_JSON_STARTS = frozenset('"[{-0123456789tfn \t\r\n')


def is_open(field: Field) -> bool:
    """Whether a field may hold both text and other values."""
    return field.type == JSON and not field.detail and not field.each


async def stored_types(moment: Any, table: StoredTable) -> dict[str, set[type]]:
    """The types that the open fields have in the table's first rows."""
    found = {name: set[type]() for name, field in fields_of(table.stored).items() if is_open(field)}
    if not found:
        return found
    size_bytes = 0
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
        self.json = self.quoted = self.numbers = self.plain = 0
        """``json`` includes the next two."""
        self.example = ""
        """Of the plain cells."""
        self.has_stored_json = self._needs_quotes = False
        self._stored_texts: set[str] = set()

    def compare(self, pairs: list[tuple[str | None, Any]], types: set[type]) -> None:
        """Learn from some cells with their stored values, and from the ``types`` that the field has in other rows."""
        self.has_stored_json = any(cell == msgspec.json.encode(value).decode() for cell, value in pairs)
        if not self.is_declared:
            self._stored_texts = {value for cell, value in pairs if cell == value}
            has_only_text = types | {type(value) for _, value in pairs} == {str}
            self._needs_quotes = has_only_text or bool(self._stored_texts and not self.has_stored_json)

    def add(self, cells: Iterable[str]) -> None:
        """Count cells. For a field of text, 10115 is plain, because an export would have put it in quotes."""
        starts = {'"'} if self._needs_quotes else _JSON_STARTS
        for cell in cells:
            if cell[:1] in starts and cell not in self._stored_texts and is_json(cell):
                self.json += 1
                self.quoted += cell[0] == '"'
                self.numbers += cell[0] in "-0123456789"
            else:
                self.plain, self.example = self.plain + 1, self.example or cell

    @property
    def looks_exported(self) -> bool:
        """Whether most cells are JSON. For a new field only quotes count: other programs also keep numbers as text."""
        return self.quoted > self.plain if self.is_new else self.json + bool(self.quoted) > self.plain


def json_columns(columns: dict[str, TextCells], note: Callable[[str, str], None]) -> set[str]:
    """Those to read as JSON. Errors: BadFile."""
    is_export = any(each.has_stored_json for each in columns.values())
    columns = {name: each for name, each in columns.items() if each.json}
    found = {name for name, each in columns.items() if each.is_declared or (is_export and not each.is_new)}
    others = {name: each for name, each in columns.items() if name not in found}
    for name in (name for name, each in columns.items() if name in found and each.plain):
        advice = f"put all text in JSON's quotes, or keep all cells as text with {_option(name, 'str')}"
        raise BadFile(0, f"it mixes JSON and plain text such as {columns[name].example!r:.60}: {advice}", name)
    if any(each.looks_exported for each in others.values()):
        options = " ".join(_option(name, JSON) for name in others)  # in a note, because a long error is cut
        note("types of text", f"to read them as JSON, add {options}; for plain text, write str in place of json")
        raise BadFile(0, "columns of text may be the JSON of an export, whose mark a data frame has dropped")
    for name in (name for name, each in others.items() if each.is_new and each.json > each.numbers and not each.plain):
        note("text", f'the column "{name}" {KEPT_JSON}; {_option(name, JSON)} reads it as JSON')
    return found


def _option(name: str, kind: str) -> str:
    return f"--type {shlex.quote(f'{name}={kind}')}"
