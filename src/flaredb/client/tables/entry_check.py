"""Compares the rows of a page with their entries all at once, and decodes only the indexed fields for that."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from operator import add
from typing import Any, TypedDict

import msgspec

from flaredb.client.tables.stored import StoredIndex


def have_entries(index: StoredIndex, stem: bytes, entries: list[tuple[bytes, bytes]], rows: list[Any]) -> bool:
    """True if each stored row has its entry, and no other in the index. False says nothing: see Layout.entries."""
    if not rows or any(column.each for column in index.columns):
        return False
    decode = _decoder(tuple([(column.name, column.own_type) for column in index.columns]))
    made = [stem] * len(rows)
    try:
        fields = [each if type(each) is dict else each[1] for each in map(decode, rows)]
        for column in index.columns:
            values = [each[column.name] for each in fields]
            if index.unique and None in values:
                return False
            is_prefix = column.own_type and values.count(values[0]) == len(values)
            parts = [column.packed(fields[0])] * len(rows) if is_prefix else map(column.packed, fields)
            made = list(map(add, made, parts))
    except (TypeError, ValueError):
        return False
    names, keys = zip(*entries, strict=True)
    return names == tuple(made if index.unique else map(add, made, keys))


@lru_cache(maxsize=256)
def _decoder(types: tuple[tuple[str, type | None], ...]) -> Callable[[bytes], Any]:
    """Decodes these fields of a stored row, with its version if it has one."""
    typed_dict: Any = TypedDict
    fields = typed_dict("Fields", {name: Any if kind is None else kind | None for name, kind in types})
    return msgspec.json.Decoder(fields | tuple[int, fields]).decode  # type: ignore[valid-type]
