"""Reads a Parquet file, or a folder of them, for ``load`` and ``table import``."""

import os
import re
from collections.abc import Callable, Collection, Generator, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from flaredb.client.tables.arrow.columns import origin_of
from flaredb.client.tables.arrow.folders import Part, own_partition, parts_of
from flaredb.client.tables.arrow.values import UNNAMED_LEVEL, columns_of, rows_per_slice
from flaredb.client.tables.exact_values import Unreadable
from flaredb.client.tables.pipeline import Batch
from flaredb.errors import CodecError

NOT_FOR_A_FILE = "gives no column to a single file: if it is a partition, name the folder instead"
LOST_INDEX = Unreadable("pandas has kept this index only in the metadata: call reset_index() on the frame")


class ParquetSource:
    """The files are read in the order of their names, and each can have its own columns.

    Errors: CodecError for a file that is damaged, encrypted or no Parquet; ValueError for a folder; OSError.
    """

    def __init__(
        self, path: str | os.PathLike[str], field_of: Callable[[str], str | None], file: BinaryIO | None = None
    ) -> None:
        """``field_of``: the field that takes a column of this name, if any. ``file``: is read in place of ``path``."""
        self._file, self.is_folder = file, file is None and os.path.isdir(path)
        self.files: list[tuple[Part, Any, Any]] = []
        """Each with its Arrow schema, and Parquet's own."""
        self.outer: set[str] = set()
        """The columns from the source's own path, such as sales/year=2024. They count where a field lacks another."""
        self.rows: list[int] = []
        """How many each file has."""
        own = {name: text for name, text in own_partition(path).items() if field_of(name) and path != "-"}
        for part in parts_of(path) if self.is_folder else [Part(Path(path), {})]:
            with self._opened(part) as parquet:
                schema, rows = parquet.schema_arrow, parquet.metadata.num_rows
                given = set(map(field_of, (*schema.names, *range_index(schema, rows), *part.partition)))
                lacking = {name: text for name, text in own.items() if field_of(name) not in given}
                self.files.append((Part(part.path, lacking | part.partition).as_meant(parquet), schema, parquet.schema))
                self.outer.update(lacking)
                self.rows.append(rows)

    def batches(self, names: Collection[str] | None = None, only: int | None = None) -> Iterator[Batch]:
        """All rows, or those of the file at the place ``only``. ``names``: the columns that are needed."""
        done = 0
        for part, _, _ in self.files if only is None else [self.files[only]]:
            with self._opened(part) as parquet:
                for columns, rows in file_columns(parquet, names):
                    columns |= {name: [value] * rows for name, value in part.partition.items()}
                    numbers, done = range(done + 1, done + rows + 1), done + rows
                    yield Batch(
                        numbers, columns, f" (in {part.path})" * self.is_folder, origin_of(parquet.schema_arrow)
                    )

    @contextmanager
    def _opened(self, part: Part) -> Generator[Any]:
        with nullcontext(self._file) if self._file else open(part.path, "rb") as file:
            try:
                yield open_parquet(file)
            except (pa.ArrowException, OSError) as error:
                is_encrypted = re.search("[de][en]crypt", str(error), re.IGNORECASE)  # pyarrow has no class for that
                why = "it is encrypted, so decrypt it first" if is_encrypted else error
                raise CodecError(f"{part.path} cannot be read as Parquet: {why}") from error


def open_parquet(file: Any) -> Any:
    """A ParquetFile that verifies checksums, and does not read a whole row group at once."""
    return pq.ParquetFile(
        file,
        buffer_size=64 * 1024,
        pre_buffer=False,
        coerce_int96_timestamp_unit="us",  # nanoseconds would overflow silently after 2262
        page_checksum_verification=True,
    )


def file_columns(parquet: Any, names: Collection[str] | None = None) -> Iterator[tuple[dict[str, list[Any]], int]]:
    """The columns of some rows of a ParquetFile at a time, with the number of these rows."""
    schema, done = parquet.schema_arrow, 0
    indexes = range_index(schema, parquet.metadata.num_rows)
    for number in range(parquet.num_row_groups):
        for batch in group_batches(parquet, number, None if names is None else [n for n in schema.names if n in names]):
            begun, done = done, done + batch.num_rows
            own = {
                name: list(index[begun:done]) if index else [LOST_INDEX] * len(batch) for name, index in indexes.items()
            }
            yield columns_of(batch) | own, batch.num_rows


def group_batches(parquet: Any, number: int, columns: list[str] | None) -> Iterator[Any]:
    """The record batches of one row group of a ParquetFile. Errors: OSError, and those of pyarrow."""
    group, rows = parquet.metadata.row_group(number), 0
    size = rows_per_slice(group.num_rows, group.total_byte_size)
    for batch in parquet.iter_batches(size, [number], columns, use_threads=False):
        rows += batch.num_rows
        yield batch
    if rows != group.num_rows:
        raise OSError(f"a row group has {rows:,} of its {group.num_rows:,} rows")


def range_index(schema: Any, file_rows: int | None) -> dict[str, range | None]:
    """An index of evenly spaced integers, which pandas keeps only in the metadata.

    That outlives filters and sorts, so it has values only in a whole file, which has ``file_rows``.
    """
    with suppress(TypeError, ValueError, KeyError):
        (index,) = schema.pandas_metadata["index_columns"]
        values = range(index["start"], index["stop"], index["step"])
        name = UNNAMED_LEVEL.format(0) if index["name"] is None and len(values) == file_rows else index["name"]
        if isinstance(name, str) and name not in schema.names:
            return {name: values if len(values) == file_rows else None}
    return {}
