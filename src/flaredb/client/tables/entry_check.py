"""Makes the entries of many rows column by column, and compares the rows of a page with theirs."""

from collections.abc import Callable, Iterable
from functools import lru_cache
from itertools import repeat
from operator import add, attrgetter, itemgetter
from typing import Any

import msgspec

from flaredb.client.tables.stored import Column, Layout, StoredIndex
from flaredb.errors import CodecError
from flaredb.tuples import pack_part


def packed_column(column: Column, values: list[Any]) -> Iterable[bytes]:
    """``Column.packed`` for the values of many rows. Errors: TypeError, ValueError."""
    if set(map(type, values)) != {column.own_type}:
        return [column.packed({column.name: value}) for value in values]
    distinct = set(values)
    if len(distinct) == len(values):
        return map(pack_part, values)
    return map(dict(zip(distinct, map(pack_part, distinct), strict=True)).__getitem__, values)


def entries_of_all(index: StoredIndex, prefix: bytes, keys: Iterable[bytes], columns: list[list[Any]]) -> list[bytes]:
    """The entry of each row. ``columns``: their values. Errors: TypeError, ValueError, also for an unusual entry."""
    made: Iterable[bytes] = repeat(prefix)
    for column, values in zip(index.columns, columns, strict=True):
        if column.each or column.path or (index.unique and None in values):
            raise ValueError("see Layout.entries")
        made = map(add, made, packed_column(column, values), strict=False)
    return list(made if index.unique else map(add, made, keys, strict=False))


def have_entries(index: StoredIndex, prefix: bytes, entries: list[tuple[bytes, bytes]], rows: list[Any]) -> bool:
    """True if each stored row has its entry, and no other in the index. False says nothing: see Layout.entries."""
    try:
        kind, decode, getters = _decoder(tuple([column.name for column in index.columns]))
        fields = list(map(decode, rows))
        if set(map(type, fields)) != {kind}:
            fields = [each if type(each) is kind else each[1] for each in fields]
        made = entries_of_all(index, prefix, map(itemgetter(1), entries), [list(map(each, fields)) for each in getters])
        return made == list(map(itemgetter(0), entries))
    except TypeError, ValueError:
        return False


def entries_of(layout: Layout, index: StoredIndex, key: bytes, data: bytes) -> list[bytes] | None:
    """The entries of a stored row. None for a value that is no row, which must match, so that decoding reports it."""
    try:
        return layout.entries_if_any(index, key, layout.row(key, data))
    except CodecError:
        return None


def are_matches(layout: Layout, index: StoredIndex, entries: list[tuple[bytes, bytes]], rows: list[bytes]) -> bool:
    """Whether each stored row matches the entry that has led to it."""
    return have_entries(index, layout.prefix_of(index), entries, rows) or all(
        (own := entries_of(layout, index, key, row)) is None or entry in own
        for (entry, key), row in zip(entries, rows, strict=True)
    )


@lru_cache(maxsize=256)
def _decoder(names: tuple[str, ...]) -> tuple[type, Callable[[bytes], Any], list[Callable[[Any], Any]]]:
    """Decodes these fields of a stored row, with its version if it has one. Errors: ValueError for an odd name."""
    own = {f"field{at}": name for at, name in enumerate(names)}
    kind: Any = msgspec.defstruct("Fields", list(own), rename=own, gc=False)
    return kind, msgspec.json.Decoder(kind | tuple[int, kind]).decode, list(map(attrgetter, own))
