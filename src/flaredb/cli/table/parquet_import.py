"""Makes the rows of a table of those of a Parquet file, whose types take the place of guesses."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Any

import msgspec
import pyarrow as pa
from msgspec import UNSET
from msgspec.structs import replace

from flaredb.cli.kv.csv_layout import EXPIRES, Note, columns_named
from flaredb.cli.kv.formats import Entry, read_expiry
from flaredb.cli.kv.lines import BadFile, BadLine
from flaredb.cli.table.cells import AS_JSON, JSON, Cells
from flaredb.cli.table.file_rows import FileRows
from flaredb.cli.table.opening import VERSION
from flaredb.cli.table.parquet_source import Batch, ParquetSource
from flaredb.client.core.errors import CodecError
from flaredb.client.tables.exact_values import (
    GUESSED_JSON,
    KEPT_JSON,
    ExactValues,
    JsonText,
    PathText,
    TextColumn,
    Unreadable,
)
from flaredb.client.tables.fields import folded
from flaredb.client.tables.row_labels import UNNAMED_INDEX, are_row_numbers
from flaredb.client.tables.stored import Field, key_of
from flaredb.client.tables.untyped import StoredTable, fields_of


def typed_columns(source: ParquetSource, cells: Cells) -> dict[str, Field]:
    """The fields of a new table for the columns that have values."""
    return {name: _with_zone_option(field, cells) for name, field in source.fields.items() if not field.provisional}


def _with_zone_option(field: Field, cells: Cells) -> Field:
    return replace(field, zone="aware") if field.zone and cells.zone_of(field) else field


async def exported_columns(moment: Any, table: StoredTable, source: ParquetSource) -> set[str]:
    """The columns whose text is JSON, if a cell of the file's first rows is exactly the JSON of its stored value.

    A data frame drops the mark of such columns from an export. Only a table without a class needs the proof.
    A column is plain text all the same if one of its cells is the stored text itself.
    """
    fields = fields_of(table.stored)
    names = [
        name for name, field in fields.items() if field.type == JSON and not field.detail and name in source.fields
    ]
    try:
        batch = None if table.stored.detailed or not names else source.head()
    except OSError:  # the import reports it
        return set()
    if batch is None or not (texts := {n: v for n in names if isinstance(v := batch.values(n), TextColumn)}):
        return set()
    parts = {c.name: ExactValues(fields[c.name]).column(batch.values(c.name) or []) for c in table.key}
    keys: dict[bytes, int] = {}
    for at, values in enumerate(zip(*parts.values(), strict=False)):
        with suppress(TypeError, ValueError):
            keys[table.layout.rows + key_of(table.key, dict(zip(parts, values, strict=True)))] = at
    is_export, plain = False, set[str]()
    for key, data in (await moment.get_dict(keys)).items():
        with suppress(CodecError):
            row = table.decode(None, data)[1]
            cells = {name: column[keys[key]] for name, column in texts.items() if row.get(name) is not None}
            is_export |= any(cell == msgspec.json.encode(row[name]).decode() for name, cell in cells.items())
            plain |= {name for name, cell in cells.items() if cell == row[name]}
    return set(names) - plain if is_export else set()


class ParquetRows(FileRows):
    """The rows of one Parquet file or folder. Without a stored table, its schema defines one."""

    def read(self, source: ParquetSource, note: Note, skip: int, exported: set[str]) -> Iterator[Entry]:
        """As ``entries``. ``exported``: see exported_columns. Errors: BadLine, OSError."""
        self.note, self._exported, self._noted = note, exported, set[str]()
        source.open()
        self._match_schema(source)
        own = {VERSION: Field(VERSION, "int", nullable=True), EXPIRES: Field(EXPIRES, "datetime", nullable=True)}
        own = {name: field for name, field in own.items() if name in self._given and name not in self.choices.ignored}
        as_stored = {name: field.name for name, field in self._columns.items() if name == field.name + AS_JSON}
        converters = {
            name: ExactValues(replace(field, nullable=True) if name in as_stored else field)
            for name, field in (self._columns | own).items()
        }
        fields = [each.field.name for each in converters.values()]
        if as_stored and not self.is_new:
            note("unfit", 0, f"not verified: {', '.join(as_stored):.200}, which are stored as they are")
        if self.is_new and not source.rows:
            note("empty", 0, "the file has no rows, so no table is created")
        for batch in source.batches(skip):
            self._note_labels(batch, source.rows)
            columns = [self._column(name, each, batch, name in as_stored) for name, each in converters.items()]
            for line, values in enumerate(zip(*columns, strict=True), batch.first):
                if Unreadable in (types := list(map(type, values))):
                    at = types.index(Unreadable)
                    advice = ", as --null NaN does" * bool(re.fullmatch("nan cannot.*null", values[at].why))
                    raise BadLine(line, values[at].why + advice + source.where, list(converters)[at])
                row = {name: value for name, value in zip(fields, values, strict=True) if value is not UNSET}
                version = self._version(line, row.pop(VERSION, None), True)
                if as_stored:
                    self.unchecked[line] = list(as_stored.values())
                yield self._entry_of(line, version, read_expiry(line, row.pop(EXPIRES, None)), row)

    def _note_once(self, topic: str, sentence: str) -> None:
        if sentence not in self._noted:
            self._noted.add(sentence)
            self.note(topic, 0, sentence)

    def _note_labels(self, batch: Batch, rows: int) -> None:
        """Say what becomes of an index of pandas without a name, unless it is only the numbers of these rows."""
        for name in self._labels:
            index = f'the index of pandas has no name, and is the column "{name}"'
            if name not in self._left_out:
                self._note_once("index", index)
            elif not are_row_numbers(batch.values(name) or [], rows):
                advice = f"--type {name}={self._given[name].type} stores it"
                self._note_once("left out", f"{index}, which is left out; {advice}")

    def _column(self, name: str, converter: ExactValues, batch: Batch, is_as_stored: bool) -> list[Any]:
        field = converter.field
        if name == self.choices.line_column:
            return converter.column([batch.first + at + self.choices.line_offset for at in range(len(batch))])
        if (values := batch.values(name)) is None:  # another file of the folder has it
            return [None if self.is_new and field.nullable and not is_as_stored else UNSET] * len(batch)
        if is_as_stored:
            texts = (JsonText(each) if isinstance(each, str) else each for each in values)
            return [UNSET if each is None else converter.value(each) for each in texts]
        if self.cells.has_nulls:
            values[:] = (None if self.cells.is_null(field, "NaN" if v != v else str(v)) else v for v in values)
        if field.type == "datetime" and self.cells.zone_of(field):
            values = self._with_zone(field, values)
        if self.choices.types.get(name) == "str":
            values = [str(each) if type(each) is int else each for each in values]
        if not (self.table.stored.detailed or name in self._exported or self.choices.types.get(name) == JSON):
            if isinstance(values, TextColumn) and field.detail in ("object", "array"):
                converter = ExactValues(replace(field, strict=True))  # so that "10115" does not become a number
            values = list(values)  # no longer a TextColumn: without a class, nothing says that text stands for JSON
        if field.type == "int" and not self.table.stored.detailed and values and type(values[0]) is PathText:
            if re.fullmatch(r"0\d+", text := values[0]):
                self._note_once("zeros", f'the folder "{name}={text}" loses its leading zeros: the field is an int')
        values = converter.column(values)
        if converter.guesses_json:
            self._note_once("json", f'the column "{name}" {GUESSED_JSON}')
        if converter.keeps_json:
            self._note_once("text", f'the column "{name}" {KEPT_JSON}; --type "{name}=json" reads it as JSON')
        return values

    def _with_zone(self, field: Field, value: Any) -> Any:
        if isinstance(value, list):
            return [self._with_zone(field, each) for each in value]
        if not isinstance(value, datetime | str):
            return value
        try:
            return self.cells.spelling.moment(str(value), self.cells.zone_of(field))
        except ValueError as error:
            return Unreadable(f"{value} {error}")

    def _match_schema(self, source: ParquetSource) -> None:
        """Errors: BadFile."""
        self._given = source.fields
        names, asked = list(self._given), {*self.choices.key, *self.choices.types, *self.choices.ignored, *self._fields}
        self._labels = [name for name in names if UNNAMED_INDEX.fullmatch(name) and name not in asked]
        for name in self._labels:  # a filter leaves the numbers of its rows as int64
            if not self.is_new or source.types.get(name, pa.int64()) in (pa.int64(), pa.null()):
                self._left_out.add(name)
        self._match(0, self._with_line(0, dict.fromkeys(names, ""), True), True)
        self._note_unknown_columns(0, names)
        for column in self.table.key:
            if all(field.name != column.name for field in self._columns.values()):
                raise BadFile(0, f'there is no column "{column.name}" for the key, only {", ".join(names):.200}')
        self._check_types(source)

    def _check_types(self, source: ParquetSource) -> None:
        """Errors: BadFile for a column whose values would all be misread."""
        for name, field in self._columns.items():
            if self.is_new and source.rows:
                self._check_new_field(name, field, source)
            if field.type == JSON:
                if re.search(r"decimal\d|binary", str(source.types.get(name))):
                    self.note("nested", 0, f'decimals and bytes within "{name}" are stored as text in its JSON')
            elif name in source.types and not self.is_new and not all(each.is_stored for each in source.origins):
                if field.encodings.get("") == "" or (field.type == "str" and field.encodings):
                    raise BadFile(0, "only the class can serialize what to_arrow() gave: use its load()", name)
        for path, converted_type, physical_type in sorted(source.leaves):
            if path in self._columns or path.partition(".")[0] in self._columns:
                if converted_type == "INTERVAL":
                    raise BadFile(0, "pyarrow cannot read intervals: convert them, or use --ignore-column", path)
                if physical_type == "INT96":
                    self.note("int96", 0, f'the times in "{path}" are INT96, and are read to the microsecond')

    def _check_new_field(self, name: str, field: Field, source: ParquetSource) -> None:
        """Errors: BadFile."""
        if source.zones >= {(name, "naive"), (name, "aware")} and not self.cells.zone_of(field):
            raise BadFile(0, "the times of some files have a zone: name that of the others with --zone", name)
        if field.provisional and field.type in ("int", "float"):
            self.note(
                "provisional",
                0,
                f'the column "{name}" has no values, so a later Parquet file can replace its type {field.type}; '
                f'a csv or jsonl file does that only with --type "{name}=TYPE"',
            )

    def _fields_named(self, name: str) -> list[str]:
        """The columns of ``to_arrow`` have the names of attributes, which a Struct may store under others."""
        others = (each for each, field in self._fields.items() if folded(name) in map(folded, (each, *field.aliases)))
        return columns_named(name, self._fields) or list(others)

    def _new_field(self, name: str, _cell: Any, kind: str | None, is_key: bool, _is_csv: bool, /) -> Field:
        if name.endswith(AS_JSON) and not is_key:
            return Field(name.removesuffix(AS_JSON), JSON)
        field = _with_zone_option(self._given[name], self.cells) if kind is None else Field(name, kind, nullable=True)
        return replace(field, nullable=False, required=True, provisional=False) if is_key else field
