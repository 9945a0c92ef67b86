"""Warns of writes that are allowed, since programs may rely on them, but are usually mistakes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from flaredb.client.core.errors import TableWarning
from flaredb.client.tables.contract import other_zones
from flaredb.client.tables.stored import Definition, Row, StoredIndex
from flaredb.values.errors import warn_caller


def warn_of_traps(table: str, declared: Iterable[StoredIndex], definition: Definition, rows: list[Row]) -> None:
    """Call this before ``rows`` are written, since a warning may be raised as an error."""
    for text in traps(table, declared, definition, rows):
        warn_caller(text, TableWarning)


def traps(table: str, declared: Iterable[StoredIndex], definition: Definition, rows: list[Row]) -> Iterator[str]:
    """The texts of those warnings."""
    for index in declared:
        if index.unique and not any(_enforces(stored, index) for stored in definition.indexes):
            stored = definition.index(index.name)
            differs = stored is not None and str(stored) != str(index)
            advice = f"drop_index({index.name!r}), since it is stored as {stored}, and then " * differs
            yield (
                f"index {index.name!r} of table {table!r} is declared as {index}, but that is not enforced yet: "
                f"call {advice}build_indexes()"
            )
    for text in other_zones(definition, rows):
        yield f"table {table!r}: {text}, and the two kinds cannot be compared"
    for column in definition.key:
        if any(row.get(column.name) is None for row in rows):
            yield (
                f"a record of table {table!r} has None in the key field {column.name}. Tables do not assign keys, so "
                "such records replace each other: give each a value, such as db.new_id()"
            )


def _enforces(stored: StoredIndex, declared: StoredIndex) -> bool:
    names = [[(column.name, column.each) for column in index.columns] for index in (stored, declared)]
    return stored.ready and stored.unique and names[0] == names[1]
