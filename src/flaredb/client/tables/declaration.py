"""What a program declares of a table, and how that compares with the stored definition."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from msgspec.structs import replace

from flaredb.client.core.errors import IndexNotReadyError, TableError
from flaredb.client.tables.records import RecordType, record_type, suggestion
from flaredb.client.tables.stored import FORMAT, Column, Definition, Layout, Row, StoredIndex, described, key_of
from flaredb.tuples import pack

R = TypeVar("R")


@dataclass(frozen=True)
class Each:
    """In an index: the items of a list, as in ``("project", Each("labels"))``. An empty list has no entry."""

    field: str


class Unique:
    """An index in which no two rows have the same values. As in SQL, any number of rows may have None in a field."""

    def __init__(self, *fields: str | Each) -> None:
        self.fields = fields

    def __repr__(self) -> str:
        return f"Unique({', '.join(map(repr, self.fields))})"


Indexes = Mapping[str, str | Each | Unique | Sequence[str | Each]]


class Declaration(Generic[R]):
    """The arguments of ``db.table``. Errors: TypeError, ValueError."""

    def __init__(self, prefix: bytes, name: str, kind: type[R], key: str | Sequence[str], indexes: Indexes) -> None:
        self.layout = Layout(prefix, name)
        self.records = record_type(kind)
        self.has_plain_key = isinstance(key, str)
        self.key = self._columns(key, "the key")
        if any(column.each for column in self.key):
            raise ValueError("a row has one key: only an index can have Each")
        if not isinstance(indexes, Mapping) or not all(isinstance(each, str) and each for each in indexes):
            raise TypeError('indexes must be a dict of names and fields, such as {"by_state": ("state", "created")}')
        self.indexes = {
            each: StoredIndex(each, self._columns(fields, f"index {each!r}"), isinstance(fields, Unique))
            for each, fields in indexes.items()
        }
        self.confirmed: Definition | None = None
        """The last stored definition that had this key."""

    def _columns(self, given: Any, what: str) -> tuple[Column, ...]:
        fields = given.fields if isinstance(given, Unique) else (given,) if isinstance(given, str | Each) else given
        if not isinstance(fields, tuple | list) or not fields:
            raise TypeError(f"{what} must be the name of a field, or a tuple of names, not {given!r}")
        column = self.records.column
        columns = tuple(column(each.field, True) if isinstance(each, Each) else column(each, False) for each in fields)
        if len({column.name for column in columns}) < len(columns) or sum(column.each for column in columns) > 1:
            raise ValueError(f"{what} can have each field once, and at most one Each")
        return columns

    def new_definition(self, version: int, is_empty: bool = True) -> Definition:
        """The definition of a table that has none. Without rows, its indexes are complete."""
        indexes = tuple(replace(index, version=version, ready=is_empty) for index in self.indexes.values())
        return Definition(FORMAT, self.key, indexes)

    def definition(self, data: bytes | None) -> Definition:
        """The stored definition, or that of an empty table. Errors: TableError if it has another key."""
        if data is None:
            return self.new_definition(0)
        stored = self.layout.parse(data)
        if stored is not self.confirmed and described(stored.key) != described(self.key):
            raise TableError(
                f"table {self.layout.name!r} has the key {described(stored.key)}, but this program declares "
                f"{described(self.key)}: for another key, copy the rows into a new table"
            )
        self.confirmed = stored
        return stored

    def index(self, name: str) -> StoredIndex:
        """A declared index. Errors: ValueError."""
        if name not in self.indexes:
            raise ValueError(f"table {self.layout.name!r} declares no index {name!r}{suggestion(name, self.indexes)}")
        return self.indexes[name]

    def stored_index(self, definition: Definition, name: str) -> StoredIndex | None:
        """The stored index for a declared one. Errors: TableError if they differ."""
        stored = definition.index(name)
        if stored is not None and str(stored) != str(self.indexes[name]):
            raise TableError(
                f"index {name!r} of table {self.layout.name!r} is {stored}, but this program declares "
                f"{self.indexes[name]}: give the new one another name, or call drop_index({name!r}) first"
            )
        return stored

    def ready_index(self, definition: Definition, name: str) -> StoredIndex:
        """Like stored_index, for a query. Errors: also IndexNotReadyError."""
        stored = self.stored_index(definition, name)
        if stored is None or not stored.ready:
            state = "was dropped, or never built" if stored is None else "is not complete yet"
            raise IndexNotReadyError(f"index {name!r} of table {self.layout.name!r} {state}: call build_indexes()")
        return stored

    def packed_key(self, key: Any) -> bytes:
        """The primary key that a caller names. Errors: TypeError, ValueError."""
        return packed(self.key, as_tuple(key), is_whole=True)

    def key_of(self, row: Row) -> bytes:
        """The primary key of a row."""
        return key_of(self.key, row)

    def decode(self, key: bytes, data: bytes, records: RecordType[Any] | None = None) -> R:
        """The record of a row, by default of the declared class. Errors: CodecError."""
        records = records or self.records
        try:
            return records.decode(data)
        except Exception as error:
            unfit = self.layout.unfit(key, f"is not a valid {records.kind.__name__}: {error}")
            unfit.data = data
            raise unfit from error


def as_tuple(values: Any) -> tuple[Any, ...]:
    """One value may stand for a tuple of one."""
    return values if isinstance(values, tuple) else (values,)


def packed(columns: tuple[Column, ...], values: tuple[Any, ...], is_whole: bool = False) -> bytes:
    """The bytes for values of the first columns, or of all. Errors: TypeError, ValueError."""
    if len(values) > len(columns) or (is_whole and len(values) < len(columns)):
        raise ValueError(f"{values!r:.200} does not have a value for each of {described(columns)}, in a tuple")
    for column, value in zip(columns, values, strict=False):
        if column.type == "bytes" and isinstance(value, str):  # it would be taken for base64, as in a row
            raise TypeError(f"{value!r:.80} does not fit the field {column}")
    return pack(tuple(map(Column.part, columns, values)))


def bounds(columns: tuple[Column, ...], prefix: Any, start: Any, end: Any) -> tuple[bytes, bytes]:
    """The range of a query, below the stem of its rows or entries. Errors: TypeError, ValueError."""
    values = as_tuple(prefix)
    stem = packed(columns, values)
    low, high = (
        otherwise if bound is None else packed(columns, bound if isinstance(bound, tuple) else (*values, bound))
        for bound, otherwise in ((start, stem), (end, stem + b"\xff"))
    )
    low = max(low, stem)
    return low, max(low, min(high, stem + b"\xff"))
