"""Makes Python values of Arrow arrays. Nested arrays are taken apart, so each rule holds at any depth."""

import re
from datetime import timedelta
from itertools import islice
from typing import Any

import pyarrow as pa

from flaredb.client.tables.arrow.columns import family_of, field_of
from flaredb.client.tables.exact_values import JsonText, NarrowFloat, TextColumn, Unreadable, kind_of
from flaredb.errors import CodecError
from flaredb.model.limits import MIB

ERRORS = (ValueError, OverflowError, KeyError, TypeError, pa.ArrowNotImplementedError)
"""What pyarrow raises for a value that it cannot convert."""

SLICE_ROWS = 1_024
SLICE_BYTES = 2 * MIB

UNNAMED_LEVEL = "__index_level_{}__"
"""The column in which pandas keeps a level of an index that has no name."""

_EXACT_BELOW = {pa.float32(): 2**24, pa.float16(): 2**11}


def rows_per_slice(rows: int, size_bytes: int) -> int:
    """How many of these rows to make Python objects of at a time."""
    return max(1, min(SLICE_ROWS, SLICE_BYTES * rows // max(size_bytes, 1)))


def by_name(columns: list[tuple[str, list[Any]]]) -> dict[str, list[Any]]:
    """Errors: CodecError if a name is there twice."""
    if len(named := dict(columns)) < len(columns):
        twice = next(name for name, values in columns if named[name] is not values)
        raise CodecError(f"the source has two columns {twice!r}: rename or drop one")
    return named


def columns_of(batch: Any) -> dict[str, list[Any]]:
    """The values of a record batch. Errors: CodecError."""
    return by_name([(c.name, python_values(c, array)) for c, array in zip(batch.schema, batch.columns, strict=True)])


def python_values(column: Any, array: Any) -> list[Any]:
    """The values of a column of a schema, with aware times in UTC. One that Python cannot hold is an Unreadable."""
    try:
        values = _exact_list(array)
    except ERRORS:
        values = [_exact_item(array.slice(at, 1)) for at in range(len(array))]
    unregistered = (column.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace")
    if found := re.search(r"extension<(pandas\.\w+|arrow\.opaque)", f"{array.type} extension<{unregistered}"):
        return [Unreadable(f"the value has the type {found[1]}: convert the column first")] * len(array)
    if family_of(array.type) in ("str", "json"):
        if kind_of(field_of(column)) == "json":
            return [JsonText(each) if type(each) is str else each for each in values]
        return TextColumn(values)
    return values


def _exact_item(array: Any) -> Any:
    try:
        return _exact_list(array)[0]
    except ERRORS as error:
        if "would lose data" in str(error):
            return Unreadable("the value has nanoseconds, which Python's times lack: round the column to microseconds")
        return Unreadable(f"this value of the type {array.type!s:.80} has no equal in Python ({error})")


def _exact_list(array: Any) -> list[Any]:
    """It casts no nested array, because pyarrow's cast gives a view of lists other items."""
    kind = array.type
    if isinstance(kind, pa.BaseExtensionType):
        return _exact_list(array.storage) if kind.storage_type.num_fields else list(array.to_pylist())
    if pa.types.is_dictionary(kind) or pa.types.is_run_end_encoded(kind):
        return list(array.to_pylist()) if family_of(kind) in ("str", "bytes") else _exact_list(_decoded(array))
    if pa.types.is_map(kind):
        return [None if pairs is None else _dict_of(pairs) for pairs in _lists(_entries(array))]
    if pa.types.is_struct(kind):
        names, parts = [each.name for each in kind], map(_exact_list, array.flatten())
        if len(set(names)) < len(names):
            raise ValueError("it has duplicate names")
        rows = zip(array.is_valid().to_pylist(), *parts, strict=True)
        return [dict(zip(names, row, strict=True)) if is_valid else None for is_valid, *row in rows]
    return _lists(array) if family_of(kind) == "array" else _scalars(array)


def _decoded(array: Any) -> Any:
    if pa.types.is_dictionary(array.type):
        return array.dictionary_decode()
    import pyarrow.compute

    return pyarrow.compute.run_end_decode(array)


def _entries(array: Any) -> Any:
    """A map as a list of structs, which is how it is laid out."""
    kind = pa.list_(array.values.type)
    return pa.Array.from_buffers(kind, len(array), array.buffers()[:2], offset=array.offset, children=[array.values])


def _lists(array: Any) -> list[Any]:
    items = iter(_exact_list(array.flatten()))
    return [None if size is None else list(islice(items, size)) for size in array.value_lengths().to_pylist()]


def _dict_of(entries: list[dict[str, Any]]) -> dict[Any, Any]:
    if len(made := dict(map(dict.values, entries))) < len(entries):  # type: ignore[arg-type, var-annotated]
        raise ValueError("it has duplicate keys")
    return made


def _scalars(array: Any) -> list[Any]:
    """A cast to microseconds fails where pyarrow's own conversion might truncate."""
    if pa.types.is_timestamp(kind := array.type):
        kind = pa.timestamp("us", kind.tz and "UTC")
    elif getattr(kind, "unit", "") == "ns":
        kind = pa.duration("us") if pa.types.is_duration(kind) else pa.time64("us")
    array = array if kind == array.type else array.cast(kind)
    values: list[Any] = array.to_pylist()
    if pa.types.is_time(kind) and not pa.array(values, kind).equals(array):
        raise ValueError("it is not before 24:00")
    if pa.types.is_interval(kind):
        return [None if each is None else _duration(each) for each in values]
    if pa.types.is_floating(kind) and (exact_below := _EXACT_BELOW.get(kind)):
        return [NarrowFloat(each) if each and abs(each) >= exact_below else each for each in values]
    return values


def _duration(interval: Any) -> timedelta:
    if interval.months or interval.nanoseconds % 1_000:
        raise ValueError("a timedelta has neither months nor nanoseconds")
    return timedelta(interval.days, microseconds=interval.nanoseconds // 1_000)
