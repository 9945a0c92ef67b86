"""The index of a frame of pandas in Arrow data, where it is a column or only a note in the metadata."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from flaredb.client.tables.exact_values import Unreadable


def level_name(level: int) -> str:
    """The column in which pandas keeps a level of an index that has no name."""
    return f"__index_level_{level}__"


def range_index(schema: Any, file_rows: int | None) -> dict[str, range]:
    """An index of evenly spaced integers, which pandas keeps only in the metadata. ``file_rows``: of a whole file."""
    with suppress(TypeError, ValueError, KeyError):
        (index,) = schema.pandas_metadata["index_columns"]
        values = range(index["start"], index["stop"], index["step"])
        name = level_name(0) if index["name"] is None and len(values) == file_rows else index["name"]
        if isinstance(name, str) and name not in schema.names:
            return {name: values}
    return {}


def index_values(index: range, file_rows: int | None, at: int, count: int) -> list[Any]:
    """Some values of a ``range_index``. It is trusted only in a whole file, since it outlives filters and sorts."""
    if len(index) == file_rows:
        return list(index[at : at + count])
    return [Unreadable("pandas has kept this index only in the metadata: call reset_index() on the frame")] * count
