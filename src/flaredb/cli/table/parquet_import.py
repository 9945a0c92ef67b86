"""Makes the rows of a table of those of a Parquet file, whose types take the place of guesses."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import datetime
from typing import Any, BinaryIO

import pyarrow as pa
from msgspec import UNSET
from msgspec.structs import replace

from flaredb.cli.kv.csv_layout import EXPIRES, Note, columns_named
from flaredb.cli.kv.formats import Entry, read_expiry
from flaredb.cli.kv.lines import BadFile, BadLine
from flaredb.cli.table.cells import AS_JSON, JSON
from flaredb.cli.table.file_rows import FileRows
from flaredb.cli.table.opening import VERSION
from flaredb.client.tables.arrow.columns import field_of, origin_of
from flaredb.client.tables.arrow.sources import (
    UNNAMED_INDEX,
    group_batches,
    index_values,
    open_parquet,
    python_values,
    range_index,
)
from flaredb.client.tables.exact_values import GUESSED_JSON, ExactValues, JsonText, Unreadable
from flaredb.client.tables.fields import folded
from flaredb.client.tables.stored import Field


class ParquetSource:
    """A Parquet file, whose rows count as its lines."""

    first_line = ""
    unended_line = 0

    def __init__(self, file: BinaryIO, stack: ExitStack) -> None:
        if not file.seekable():  # the schema is at the end
            pipe, file = file, stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
            shutil.copyfileobj(pipe, file)
        self._file = file
        self._size_bytes = file.seek(0, os.SEEK_END)
        self.lines_read = self.bytes_read = 0
        self.parquet: Any = None

    def open(self) -> None:
        """Read the schema. Errors: BadFile."""
        try:
            self.parquet = open_parquet(self._file)
            self.schema = self.parquet.schema_arrow
        except (pa.ArrowException, OSError, ValueError) as error:
            raise BadFile(0, f"this file cannot be read as Parquet: {error}") from None

    def batches(self, skip: int) -> Iterator[tuple[int, Any]]:
        """Record batches after ``skip`` rows, each with the number of its first row. Errors: OSError."""
        metadata = self.parquet.metadata
        for number in range(metadata.num_row_groups):
            group = metadata.row_group(number)
            end = self.lines_read + group.num_rows
            if end <= skip:
                self.lines_read = end
                continue
            try:
                for batch in group_batches(self.parquet, number):
                    before, self.lines_read = self.lines_read, self.lines_read + batch.num_rows
                    self.bytes_read = self._size_bytes * self.lines_read // max(metadata.num_rows, end)
                    if self.lines_read > skip:
                        yield max(before, skip) + 1, batch.slice(max(skip - before, 0))
            except (pa.ArrowException, OSError) as error:
                raise OSError(
                    f"the file seems damaged, and cannot be read after row {self.lines_read:,}: {error}"
                ) from None


class ParquetRows(FileRows):
    """The rows of one Parquet file. Without a stored table, its schema defines one."""

    def read(self, source: ParquetSource, note: Note, skip: int) -> Iterator[Entry]:
        """As ``entries``. Errors: BadLine, OSError."""
        self.note = note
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
        if self.is_new and not self._file_rows:
            note("empty", 0, "the file has no rows, so no table is created")
        for first, batch in source.batches(skip):
            columns = [self._column(name, each, first, batch, name in as_stored) for name, each in converters.items()]
            for line, values in enumerate(zip(*columns, strict=True), first):
                if Unreadable in (types := list(map(type, values))):
                    at = types.index(Unreadable)
                    advice = ", as --null NaN does" * values[at].why.startswith("nan cannot")
                    raise BadLine(line, values[at].why + advice, list(converters)[at])
                row = {name: value for name, value in zip(fields, values, strict=True) if value is not UNSET}
                version = self._version(line, row.pop(VERSION, None), True)
                if as_stored:
                    self.unchecked[line] = list(as_stored.values())
                yield self._entry_of(line, version, read_expiry(line, row.pop(EXPIRES, None)), row)

    def _column(self, name: str, converter: ExactValues, first: int, batch: Any, is_as_stored: bool) -> list[Any]:
        field = converter.field
        if name == self.choices.line_column:
            return converter.column([first + at + self.choices.line_offset for at in range(batch.num_rows)])
        if name in self._index:
            return converter.column(index_values(self._index[name], self._file_rows, first - 1, batch.num_rows))
        values = python_values(batch.schema.field(name), batch.column(name))
        if is_as_stored:
            texts = (JsonText(each) if isinstance(each, str) else each for each in values)
            return [UNSET if each is None else converter.value(each) for each in texts]
        if self.cells.has_nulls:
            values[:] = (None if self.cells.is_null(field, "NaN" if v != v else str(v)) else v for v in values)
        if field.type == "datetime" and self.cells.zone_of(field):
            values = self._with_zone(field, values)
        if self.choices.types.get(name) == "str":
            values = [str(each) if type(each) is int else each for each in values]
        has_warned, values = converter.guesses_json, converter.column(values)
        if converter.guesses_json and not has_warned:
            self.note("json", 0, f'the column "{name}" {GUESSED_JSON}')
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
        self._index, self._file_rows = range_index(source.schema), source.parquet.metadata.num_rows
        names, asked = [*self._index, *source.schema.names], {*self.choices.key, *self.choices.types, *self._fields}
        self._given = {column.name: field_of(column) for column in source.schema}
        self._given |= {name: Field(name, "int") for name in self._index}
        if len(self._given) < len(names):
            raise BadFile(0, f'there are two columns "{next(name for name in names if names.count(name) > 1)}"')
        self._left_out |= set(filter(UNNAMED_INDEX.fullmatch, names)) - asked
        self._match(0, self._with_line(0, dict.fromkeys(names, ""), True), True)
        self._note_unknown_columns(0, names)
        for column in self.table.key:
            if all(field.name != column.name for field in self._columns.values()):
                raise BadFile(0, f'there is no column "{column.name}" for the key, only {", ".join(names):.200}')
        self._check_types(source)

    def _check_types(self, source: ParquetSource) -> None:
        """Errors: BadFile for a column whose values would all be misread."""
        origin = origin_of(source.schema)
        for column in (each for each in source.schema if each.name in self._columns):
            field = self._columns[column.name]
            if field.type == JSON:
                if re.search(r"decimal\d|binary", str(column.type)):
                    self.note("nested", 0, f'decimals and bytes within "{column.name}" are stored as text in its JSON')
            elif origin and not origin.is_stored and not self.is_new:
                if field.encodings.get("") == "" or (field.type == "str" and field.encodings):
                    raise BadFile(0, "only the class can serialize what to_arrow() gave: use its load()", column.name)
        for leaf in source.parquet.schema:
            if leaf.path in self._columns or leaf.path.partition(".")[0] in self._columns:
                if leaf.converted_type == "INTERVAL":
                    raise BadFile(0, "pyarrow cannot read intervals: convert them, or use --ignore-column", leaf.path)
                if leaf.physical_type == "INT96":
                    self.note("int96", 0, f'the times in "{leaf.path}" are INT96, and are read to the microsecond')

    def _fields_named(self, name: str) -> list[str]:
        """The columns of ``to_arrow`` have the names of attributes, which a Struct may store under others."""
        others = (each for each, field in self._fields.items() if folded(name) in map(folded, (each, *field.aliases)))
        return columns_named(name, self._fields) or list(others)

    def _new_field(self, name: str, _cell: Any, kind: str | None, is_key: bool, _is_csv: bool, /) -> Field:
        if name.endswith(AS_JSON) and not is_key:
            return Field(name.removesuffix(AS_JSON), JSON)
        field = self._given[name] if kind is None else Field(name, kind, nullable=True)
        if field.zone and self.cells.zone_of(field):
            field = replace(field, zone="aware")
        return replace(field, nullable=False, required=True) if is_key else field
