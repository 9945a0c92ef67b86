"""Reads Arrow data and data frames in slices of Python values."""

from __future__ import annotations

import re
import sys
from collections.abc import Container, Iterator
from contextlib import suppress
from datetime import timedelta
from os import PathLike
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from flaredb.client.tables.arrow.columns import Origin, family_of, field_of, origin_of
from flaredb.client.tables.exact_values import JsonText, NarrowFloat, TextColumn, Unreadable, kind_of
from flaredb.model.limits import MIB

SLICE_ROWS = 1_024
SLICE_BYTES = 2 * MIB

UNNAMED_INDEX = re.compile(r"__index_level_\d+__")
"""The column in which pandas keeps the row labels of a filtered frame."""

Slice = list[tuple[str, list[Any]]]
"""The name and the values of each column."""

_ERRORS = (ValueError, OverflowError, KeyError, TypeError, pa.ArrowNotImplementedError)
_INEXACT_TYPES = re.compile(r"(Object|U?Int128|UHUGEINT|BIGNUM|BIT|TIME WITH TIME ZONE)(\[\d*\])*")
"""Polars and DuckDB hand these over as other values."""


def open_parquet(file: Any) -> Any:
    """A ParquetFile that verifies checksums, and does not read a whole row group at once."""
    return pq.ParquetFile(
        file,
        buffer_size=64 * 1024,
        pre_buffer=False,
        coerce_int96_timestamp_unit="us",  # nanoseconds would overflow silently after 2262
        page_checksum_verification=True,
    )


def range_index(schema: Any) -> dict[str, range]:
    """A named index of evenly spaced integers, which pandas keeps only in the metadata."""
    with suppress(TypeError, ValueError, KeyError):
        (index,) = schema.pandas_metadata["index_columns"]
        if isinstance(index["name"], str) and index["name"] not in schema.names:
            return {index["name"]: range(index["start"], index["stop"], index["step"])}
    return {}


def index_values(index: range, file_rows: int | None, at: int, count: int) -> list[Any]:
    """Some values of a ``range_index``. It is trusted only in a whole file, since it outlives filters and sorts."""
    if len(index) == file_rows:
        return list(index[at : at + count])
    return [Unreadable("pandas has kept this index only in the metadata: call reset_index() on the frame")] * count


def slices(source: Any, fields: Container[str]) -> Iterator[tuple[Slice, Origin | None]]:
    """The rows of a data frame, a dataset, a Parquet file, or anything with Arrow's PyCapsule interface."""
    if isinstance(source, getattr(sys.modules.get("pandas"), "DataFrame", ())):
        yield from ((columns, None) for columns in _frame_slices(source))
    elif isinstance(source, str | PathLike):
        with open(source, "rb") as file:
            yield from slices(open_parquet(file), fields)
    else:
        done, file_rows = 0, source.metadata.num_rows if isinstance(source, pq.ParquetFile) else None
        for batch in _batches(source):
            size = rows_per_slice(batch.num_rows, _size_bytes(batch))
            indexes = [each for each in range_index(batch.schema).items() if each[0] in fields or file_rows]
            for part in (batch.slice(at, size) for at in range(0, batch.num_rows, size)):
                arrays = zip(part.schema, part.columns, strict=True)
                columns = [(c.name, python_values(c, array)) for c, array in arrays if not UNNAMED_INDEX.match(c.name)]
                columns += [(name, index_values(index, file_rows, done, len(part))) for name, index in indexes]
                yield columns, origin_of(batch.schema)
                done += len(part)


def _batches(source: Any) -> Iterator[Any]:
    if isinstance(source, pq.ParquetFile):
        for number in range(source.num_row_groups):
            yield from group_batches(source, number)
    elif hasattr(source, "__arrow_c_stream__"):
        yield from source if isinstance(source, pa.RecordBatchReader) else _reader(source)
    else:
        yield from [pa.record_batch(source)] if hasattr(source, "__arrow_c_array__") else source.to_batches()


def group_batches(parquet: Any, number: int) -> Iterator[Any]:
    """The record batches of one row group of a ParquetFile. Errors: OSError, and those of pyarrow."""
    group, rows = parquet.metadata.row_group(number), 0
    size = rows_per_slice(group.num_rows, group.total_byte_size)
    for batch in parquet.iter_batches(size, [number], use_threads=False):
        rows += batch.num_rows
        yield batch
    if rows != group.num_rows:
        raise OSError(f"a row group has {rows:,} of its {group.num_rows:,} rows")


def _size_bytes(batch: Any) -> int:
    try:
        return int(batch.nbytes)
    except pa.ArrowTypeError:  # pyarrow 21 cannot measure the string views of Polars
        return int(batch.get_total_buffer_size())


def _reader(source: Any) -> Any:
    if isinstance(types := getattr(source, "dtypes", None), list):
        for name, kind in zip(source.columns, types, strict=True):
            if _INEXACT_TYPES.fullmatch(str(kind)):
                raise TypeError(f"the column {name!r} has the type {kind}, which Arrow lacks: convert it to text")
    try:
        return pa.RecordBatchReader.from_stream(source)
    except pa.ArrowInvalid as error:
        raise TypeError(f"this {type(source).__name__} is no table that pyarrow can read: {error}") from error


def rows_per_slice(rows: int, size_bytes: int) -> int:
    """How many of these rows to make Python objects of at a time."""
    return max(1, min(SLICE_ROWS, SLICE_BYTES * rows // max(size_bytes, 1)))


def _frame_slices(frame: Any) -> Iterator[Slice]:
    """The stream of pandas copies the whole frame, drops some named indexes, and gives all dicts the same keys."""
    levels = [name for name in frame.index.names if name is not None and name not in frame.columns]
    size = rows_per_slice(len(frame), int(frame.memory_usage().sum()))
    for at in range(0, len(frame), size):
        part = frame.iloc[at : at + size]
        columns = (part.reset_index(levels) if levels else part).items()
        yield [(name, _series_values(series)) for name, series in columns]


def _series_values(series: Any) -> list[Any]:
    if series.dtype != object:
        try:
            array = pa.array(series)
            return python_values(pa.field("", array.type), array)
        except _ERRORS:  # such as sparse data
            pass
    values = [None if is_missing else value for value, is_missing in zip(series, series.isna(), strict=True)]
    return TextColumn(values) if set(map(type, values)) <= {str, type(None)} else values


def python_values(column: Any, array: Any) -> list[Any]:
    """The values of a column of a schema, with aware times in UTC. One that Python cannot hold is an Unreadable."""
    try:
        values = _exact_list(array)
    except _ERRORS:
        values = [_exact_item(array.slice(at, 1)) for at in range(len(array))]
    unregistered = (column.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace")
    if found := re.search(r"extension<(pandas\.\w+|arrow\.opaque)", f"{array.type} extension<{unregistered}"):
        return [Unreadable(f"the value has the type {found[1]}: convert the column first")] * len(array)
    if family_of(array.type) in ("str", "json"):
        if kind_of(field_of(column)) == "json":
            return [JsonText(each) if type(each) is str else each for each in values]
        return TextColumn(values)
    item_type = array.type
    while hasattr(item_type, "value_type"):
        item_type = item_type.value_type
    if item_type in (pa.float32(), pa.float16()):
        return list(_narrow(values, 2**24 if item_type == pa.float32() else 2**11))
    return values


def _narrow(value: Any, exact_below: int) -> Any:
    if type(value) is list:
        return [_narrow(each, exact_below) for each in value]
    return NarrowFloat(value) if type(value) is float and abs(value) >= exact_below else value


def _exact_item(array: Any) -> Any:
    try:
        return _exact_list(array.take([0]) if pa.types.is_nested(array.type) else array)[0]
    except _ERRORS as error:
        if "would lose data" in str(error):
            return Unreadable("the value has nanoseconds, which Python's times lack: round the column to microseconds")
        return Unreadable(f"this value of the type {array.type!s:.80} has no equal in Python ({error})")


def _exact_list(array: Any) -> list[Any]:
    if (kind := _in_microseconds(array.type)) != array.type:
        array = array.cast(kind)
    values: list[Any] = array.to_pylist(maps_as_pydicts="strict") if "map<" in str(kind) else array.to_pylist()
    if pa.types.is_time(kind) and not pa.array(values, kind).equals(array):
        raise ValueError("it is not before 24:00")
    return list(map(_with_durations, values)) if "interval" in str(kind) else values


def _with_durations(value: Any) -> Any:
    if isinstance(value, pa.MonthDayNano):
        if value.months or value.nanoseconds % 1_000:
            raise ValueError("a timedelta has neither months nor nanoseconds")
        return timedelta(value.days, microseconds=value.nanoseconds // 1_000)
    if isinstance(value, dict):
        return {name: _with_durations(each) for name, each in value.items()}
    return list(map(_with_durations, value)) if isinstance(value, list) else value


def _in_microseconds(kind: Any) -> Any:
    """The type whose times are Python's. A cast to it fails where pyarrow's own conversion might truncate."""
    if pa.types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz and "UTC")
    if getattr(kind, "unit", "") == "ns":
        return pa.duration("us") if pa.types.is_duration(kind) else pa.time64("us")
    if not re.search(r"timestamp\[|\[ns\]", str(kind)):
        return kind
    if pa.types.is_struct(kind):
        return pa.struct([each.with_type(_in_microseconds(each.type)) for each in kind])
    if pa.types.is_map(kind):
        return pa.map_(_in_microseconds(kind.key_type), _in_microseconds(kind.item_type))
    if pa.types.is_dictionary(kind):
        return _in_microseconds(kind.value_type)
    return pa.large_list(_in_microseconds(kind.value_type)) if family_of(kind) == "array" else kind
