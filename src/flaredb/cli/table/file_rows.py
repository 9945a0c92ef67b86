"""Matches the columns of a file with the fields of a table, and makes rows of its lines."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import click
import msgspec
from msgspec import UNSET

from flaredb.cli.kv import csv_layout, exact_json
from flaredb.cli.kv.csv_layout import EXPIRES, Reading, columns_named
from flaredb.cli.kv.formats import Entry, read_expiry, read_records
from flaredb.cli.kv.kinds import TXN
from flaredb.cli.kv.lines import BadFile, BadLine, Lines
from flaredb.cli.table.cells import AS_JSON, JSON, Cells, is_blank
from flaredb.cli.table.opening import VERSION
from flaredb.client.tables.records import suggestion
from flaredb.client.tables.stored import Column, Definition, Field, Layout, Row, described, encode_row, key_of
from flaredb.client.tables.untyped import StoredTable, fields_of


@dataclass(frozen=True, slots=True)
class Choices:
    """What the options say about the columns."""

    key: tuple[str, ...]
    types: dict[str, str]
    ignored: tuple[str, ...]
    version: int | None
    no_expiry: bool


class FileRows:
    """The rows of one file. Without a stored ``table``, its header row or first object defines one."""

    table: StoredTable

    def __init__(self, layout: Layout, table: StoredTable | None, choices: Choices, cells: Cells) -> None:
        """Errors: UsageError if the choices contradict the table."""
        self._layout = layout
        self._choices = choices
        self._cells = cells
        self._is_defined = table is not None
        self._fields: dict[str, Field] = {}
        self._names: list[str] | None = None
        self._columns: dict[str, Field] = {}
        self._key_fields: list[Field] = []
        if table is None:
            return
        self.table, self._fields = table, fields_of(table.stored)
        if choices.key and [name.lower() for name in choices.key] != [column.name.lower() for column in table.key]:
            raise click.UsageError(f"table {layout.name!r} has the key {described(table.key)}: leave --key-column out")
        for name, field in self._fields.items():
            if choices.types.get(name, field.type) != field.type:
                raise click.UsageError(f"the field {name} has the type {field.type}, which --type cannot change")

    def entries(self, source: Lines, form: str, reading: Reading) -> Iterator[Entry]:
        """The stored key and value of each row, with only the fields that the file has. Errors: BadLine."""
        is_csv = form != "jsonl"

        def on_layout(found: csv_layout.Layout) -> None:
            self._cells.spelling.prefers_point = found.delimiter == ","
            if found.names:
                self._match(found.lines_before, dict.fromkeys(filter(None, found.names), ""), reading, True)

        first, advice = (
            (self.table.key[0].name, "the header row") if self._is_defined else (self._choices.key[0], "--key-column")
        )
        reading = replace(reading, key_field=first, key_source=advice, on_layout=on_layout)
        for line, cells in read_records(source, form, reading):
            if is_csv and cells.pop("", "").strip():
                raise BadLine(line, "a column has text but no name in the header row: give it one")
            version = self._version(line, cells.pop(VERSION, None), is_csv)
            expires_ms = read_expiry(line, cells.pop(EXPIRES, None))
            if self._is_defined and version != self.table.stored.version:  # only the application knows its fields
                columns = {name: Field(name, JSON) for name in cells}
            else:
                if not is_csv and list(cells) != self._names:
                    self._match(line, cells, reading, False)
                columns = self._columns
            row = self._row(line, columns, cells, is_csv)
            try:
                key = self._layout.rows + key_of(self.table.key, row)
            except (TypeError, ValueError) as error:
                raise BadLine(line, f"this row has no key {described(self.table.key)}: {error}") from None
            yield Entry(line, key, encode_row(version, row), TXN, None if self._choices.no_expiry else expires_ms)

    def _version(self, line: int, cell: Any, is_csv: bool) -> int:
        current = self.table.stored.version if self._is_defined else 1
        text = cell.text if isinstance(cell, exact_json.Number) else str(cell or "").strip()
        if text and not (text.isascii() and text.isdigit() and len(text) < 10 and int(text)):
            raise BadLine(line, f'"{VERSION}" is {exact_json.dump(cell)[:40]}: write a whole number')
        version = int(text) if text else self._choices.version or (current == 1)
        has = f"table {self._layout.name!r} has version {current}"
        if not version:
            raise BadLine(
                line,
                f"{has}, and the file does not say which version this row has: add --row-version {current} if it has "
                "today's form, or --row-version 1 if it was exported before the table had versions",
            )
        if version > current:
            raise BadLine(line, f"this row has version {version}, but {has}: let the newer program start first")
        if version < current and is_csv:
            advice = "import the file into a table of that version, and export that to jsonl"
            raise BadLine(line, f"{has}, so the types for these cells of version {version} are unknown: {advice}")
        return int(version)

    def _row(self, line: int, columns: dict[str, Field], cells: dict[str, Any], is_csv: bool) -> Row:
        convert, row = self._cells.of_csv if is_csv else self._cells.of_json, {}
        for name, field in columns.items():
            try:
                value = convert(field, cells[name])
                if is_csv and field in self._key_fields and is_blank(cells[name]):
                    raise ValueError("is empty, but is a part of the key")
            except ValueError as error:
                raise BadLine(line, f"{exact_json.dump(cells[name]):.60} {error}", column=name) from None
            if value is not UNSET:
                row[field.name] = value
        return row

    def _match(self, line: int, cells: dict[str, Any], reading: Reading, is_csv: bool) -> None:
        """Find the field for each column. Errors: BadLine."""
        choices, bad = self._choices, BadFile if is_csv else BadLine
        left_out = {VERSION, EXPIRES, *(name for wanted in choices.ignored for name in columns_named(wanted, cells))}
        names = [name for name in cells if name not in left_out]
        types = {name: kind for wanted, kind in choices.types.items() for name in columns_named(wanted, names)}
        if not self._is_defined:
            self._define(line, {name: cells[name] for name in names}, types, is_csv)
        if self._names is None and not self.table.stored.fields:
            text = "only FlareDB 0.4 has written this table, so just the fields of its key and indexes are checked"
            reading.note("types", line, text)
        self._names, self._columns = list(cells), {}
        for name in names:
            known = [each for each in columns_named(name, self._fields) if each == name or each not in names]
            if len(known) == 1:
                field = self._fields[known[0]]
                if not is_csv and field not in self.table.stored.fields:  # it is unknown whether it may be None
                    field = msgspec.structs.replace(field, nullable=True)
            elif name in types:
                field = Field(name, types[name], nullable=types[name] != "str")
            elif is_csv and not name.endswith(AS_JSON):
                raise bad(
                    line,
                    f'table {self._layout.name!r} has no stored field "{name}"{suggestion(name, self._fields)}. '
                    f'Rename the column, leave it out with --ignore-column, or store it with --type "{name}=TYPE"',
                )
            else:
                field = Field(name.removesuffix(AS_JSON) if is_csv else name, JSON)
                if self.table.stored.fields and field.name not in self._fields:
                    reading.note("field", line, f'"{field.name}" is no field of the table, and is stored as it is')
            if other := next((each for each, taken in self._columns.items() if taken.name == field.name), None):
                raise bad(line, f'the columns "{other}" and "{name}" are both the field {field.name}')
            self._columns[name] = field
        self._key_fields = [field for column in self.table.key if not (field := self._fields[column.name]).nullable]

    def _define(self, line: int, cells: dict[str, Any], types: dict[str, str], is_csv: bool) -> None:
        """Define a new table. Types are never guessed from text: 007 may be a number or a name."""
        for wanted in (*self._choices.key, *self._choices.types):
            if len(columns_named(wanted, cells)) != 1:
                raise BadFile(line, f'there is no "{wanted}", only {", ".join(cells)[:200]}')
        key = list(dict.fromkeys(columns_named(wanted, cells)[0] for wanted in self._choices.key))
        for name, cell in cells.items():
            if name in key:
                kind = types.get(name, "int" if isinstance(cell, exact_json.Number) else "str")
                if kind == JSON:
                    raise BadFile(line, f'"{name}" cannot have the type {JSON}, because it is a part of the key')
                self._fields[name] = Field(name, kind, required=True)
            elif is_csv and name.endswith(AS_JSON):
                self._fields[name.removesuffix(AS_JSON)] = Field(name.removesuffix(AS_JSON), JSON)
            else:
                kind = types.get(name, "str" if is_csv else JSON)
                self._fields[name] = Field(name, kind, nullable=kind != "str")
        columns = tuple(Column(name, self._fields[name].type) for name in key)
        self.table = StoredTable(self._layout, Definition(1, columns, (), fields=tuple(self._fields.values())))
        self._is_defined = True
