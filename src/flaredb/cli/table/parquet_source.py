"""Reads a Parquet file, or a folder of them, for ``table import``."""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import pyarrow as pa
from msgspec.structs import replace

from flaredb.cli.kv.lines import BadFile
from flaredb.client.tables.arrow.columns import METADATA, Origin, field_of, origin_of
from flaredb.client.tables.arrow.folders import Part, own_partition, parts_of
from flaredb.client.tables.arrow.pandas_index import index_values, range_index
from flaredb.client.tables.arrow.sources import group_batches, is_about_encryption, open_parquet
from flaredb.client.tables.arrow.values import python_values
from flaredb.client.tables.exact_values import LIKE_NULL
from flaredb.client.tables.stored import Field


@dataclass(frozen=True)
class Batch:
    """Some rows of one file."""

    first: int
    """The number of the first row in the whole source, from 1."""

    data: Any
    others: dict[str, list[Any]]
    """The columns that the file has only in its metadata or its path."""

    def __len__(self) -> int:
        return int(self.data.num_rows)

    def values(self, name: str) -> list[Any] | None:
        """Those of a column; None if this file lacks it."""
        if name in self.data.schema.names:
            return python_values(self.data.schema.field(name), self.data.column(name))
        return self.others.get(name)


class ParquetSource:
    """The rows count as the lines of one file. The attributes describe all files, once ``open`` has returned."""

    first_line = ""
    unended_line = 0

    def __init__(self, name: str, stack: ExitStack) -> None:
        """Errors: OSError."""
        self._name, self._parts = name, list[Part]()
        self._file: BinaryIO | None = None
        if name == "-" or not os.path.isdir(name):
            file = sys.stdin.buffer if name == "-" else stack.enter_context(open(name, "rb"))  # noqa: SIM115
            if not file.seekable():  # the schema is at the end
                pipe, file = file, stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
                shutil.copyfileobj(pipe, file)
            self._file = file
        self.lines_read = self.bytes_read = self.size_bytes = self.rows = 0
        self.where = ""
        """In a folder, the file that is being read, for the end of an error."""
        self.fields: dict[str, Field] = {}
        """For each column, the field of a new table. It is provisional if no row has a value."""
        self.types: dict[str, Any] = {}
        """The Arrow types of the columns that files have."""
        self.leaves: set[tuple[str, str, str]] = set()
        """Path, converted type and physical type of Parquet's own columns."""
        self.origins: list[Origin] = []
        self.unmarked: set[str] = set()
        """The columns of text for which a file does not say whether that is JSON."""
        self.of_folders: set[tuple[str, Any]] = set()
        """The names and values of the partitions that have rows."""
        self.outer: set[str] = set()
        """The columns that only the source's own path has."""
        self.is_folder = self._file is None
        self.zones: set[tuple[str, str]] = set()
        """The name and the zone of each column that has datetimes in some file."""

    def open(self) -> None:
        """Read the schemas, unless that is done. Errors: BadFile."""
        if self._parts:
            return
        self.rows = self.size_bytes = 0
        try:
            parts = [Part(Path(self._name), {})] if self._file else parts_of(self._name)
            in_files, files_with = dict[str, Field](), dict[str, int]()
            outer, inner = own_partition(self._name) if self._name != "-" else {}, set[str]()
            for at, part in enumerate(parts):
                with self._opened(part) as (parquet, size_bytes):
                    parts[at] = Part(part.path, outer | part.partition).as_meant(parquet)
                    self.of_folders.update(parts[at].partition.items() if parquet.metadata.num_rows else ())
                    inner.update(part.partition)
                    self.rows, self.size_bytes = self.rows + parquet.metadata.num_rows, self.size_bytes + size_bytes
                    for field in self._describe(parquet):
                        in_files[field.name] = _common(in_files.get(field.name, field), field)
                        if field.zone and not field.provisional:
                            self.zones.add((field.name, field.zone))
                        files_with[field.name] = files_with.get(field.name, 0) + 1
        except (pa.ArrowException, OSError, ValueError) as error:
            what = "folder" if self._file is None else "file"
            why = _ENCRYPTED if is_about_encryption(error) else error
            raise BadFile(0, f"this {what} cannot be read as Parquet: {why}{self.where}") from None
        self.fields = {n: replace(f, nullable=f.nullable or files_with[n] < len(parts)) for n, f in in_files.items()}
        for name in dict.fromkeys(name for part in parts for name in part.partition if name not in in_files):
            self.fields[name] = self._field_of_paths(name, {part.partition.get(name) for part in parts}, parts[0])
        self.outer = {name for name in outer if name not in in_files and name not in inner}
        self._parts, self.where = parts, ""

    @contextmanager
    def _opened(self, part: Part) -> Iterator[tuple[Any, int]]:
        with ExitStack() as stack:
            self.where = "" if self._file else f" (in {part.path})"
            file = self._file or stack.enter_context(open(part.path, "rb"))
            size_bytes = file.seek(0, os.SEEK_END)
            yield open_parquet(file), size_bytes

    def _describe(self, parquet: Any) -> Iterator[Field]:
        """Note the schema of one file, and iterate over the fields for its columns. Errors: BadFile."""
        schema, metadata = parquet.schema_arrow, parquet.metadata
        if len(set(names := schema.names)) < len(names):
            twice = next(name for name in names if names.count(name) > 1)
            raise BadFile(0, f'there are two columns "{twice}"{self.where}')
        if (origin := origin_of(schema)) and origin not in self.origins:
            self.origins.append(origin)
        self.leaves |= {(leaf.path, leaf.converted_type, leaf.physical_type) for leaf in parquet.schema}
        empty = _empty_columns(parquet)
        yield from (Field(name, "int") for name in range_index(schema, metadata.num_rows))
        for column in schema:
            field, is_own = field_of(column), METADATA in (column.metadata or {})
            if not (is_empty := column.name in empty) or column.name not in self.types:
                self.types[column.name] = column.type
            if (field.type, field.each, is_own) == ("str", False, False):
                self.unmarked.add(column.name)
            may_have_nan = field.type == "float" and not field.each  # --null NaN must be able to settle that
            yield field if is_own else replace(field, provisional=is_empty, nullable=field.nullable or may_have_nan)

    def _field_of_paths(self, name: str, values: set[Any], part: Part) -> Field:
        """A path has no types. Its values are integers only if that loses nothing, and pandas does not disagree."""
        are_numbers = all(re.fullmatch(r"0|-?[1-9]\d{0,17}", each, re.ASCII) for each in values - {None})
        with suppress(TypeError, ValueError, KeyError), self._opened(part) as (parquet, _):
            types = {each["name"]: each["pandas_type"] for each in parquet.schema_arrow.pandas_metadata["columns"]}
            are_numbers &= types[name] not in ("unicode", "object")
        nullable = None in values or not LIKE_NULL.isdisjoint(values)  # --null must be able to settle those
        return Field(name, "int" if are_numbers else "str", nullable=nullable, provisional=values == {None})

    def preview(self, skip: int, names: list[str] | None = None) -> Generator[Batch]:
        """As ``batches``, but with only some columns, and its rows do not count as read. It stops at an error."""
        try:
            with suppress(OSError):  # the import reports it
                yield from self.batches(skip, names)
        finally:
            self.lines_read, self.bytes_read, self.where = 0, 0, ""

    def batches(self, skip: int, names: list[str] | None = None) -> Iterator[Batch]:
        """The rows after the first ``skip``. Errors: OSError."""
        for part in self._parts:
            try:
                with self._opened(part) as (parquet, _):
                    yield from self._batches_of(parquet, part, skip, names)
            except (pa.ArrowException, OSError) as error:
                why = _ENCRYPTED if is_about_encryption(error) else error
                state = "" if is_about_encryption(error) else " seems damaged, and"
                text = f"the file{state} cannot be read after row {self.lines_read:,}: {why}{self.where}"
                raise OSError(text) from None

    def _batches_of(self, parquet: Any, part: Part, skip: int, names: list[str] | None) -> Iterator[Batch]:
        metadata, begun = parquet.metadata, self.lines_read
        indexes = range_index(parquet.schema_arrow, metadata.num_rows)
        for number in range(metadata.num_row_groups):
            if (end := self.lines_read + metadata.row_group(number).num_rows) <= skip:
                self.lines_read = end
                continue
            for data in group_batches(parquet, number, names):
                before, self.lines_read = self.lines_read, self.lines_read + data.num_rows
                self.bytes_read = self.size_bytes * self.lines_read // max(self.rows, end)
                if (count := self.lines_read - (at := max(before, skip))) > 0:
                    others = {name: [value] * count for name, value in part.partition.items()}
                    for name, index in indexes.items():
                        others[name] = index_values(index, metadata.num_rows, at - begun, count)
                    yield Batch(at + 1, data.slice(at - before), others)


_ENCRYPTED = "it is encrypted, so decrypt it first"


def _empty_columns(parquet: Any) -> set[str]:
    """Those without any value. Their types say little: DuckDB writes them as int32, and pandas perhaps as float64.

    It reads them up to their first value, because pyarrow aborts the process if statistics are encrypted.
    """
    empty = {column.name for column in parquet.schema_arrow if column.nullable}
    try:
        for number in range(parquet.num_row_groups):
            for batch in group_batches(parquet, number, sorted(empty)) if empty else ():
                if not (empty := {name for name in empty if batch.column(name).null_count == len(batch)}):
                    break
    except pa.ArrowException, OSError, KeyError:  # the import reports that when it gets there
        return set()
    return empty


def _common(earlier: Field, later: Field) -> Field:
    """The field for a column of two files. The first values decide, but pandas makes floats of integers beside null."""
    takes_later = (earlier.provisional and not later.provisional) or (
        (earlier.type, later.type) == ("int", "float") and not later.provisional
    )
    return replace(later if takes_later else earlier, nullable=earlier.nullable or later.nullable)
