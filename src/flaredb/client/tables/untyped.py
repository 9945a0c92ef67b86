"""Tables without the application's class, for commands and the console: the stored definition stands in for it."""

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import UNSET

from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_trial import Purpose
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.stored import JSON, Column, Definition, Field, Layout, Row, described, values_of, version_of
from flaredb.errors import IndexNotReadyError, TableError
from flaredb.tuples import Key, unpack

_PLACE = re.compile(
    rb"\x02table\x00(\x02(?:[^\x00]|\x00\xff)++\x00)\x02(definition|row|original|index|build|drop)\x00(?!\xff)"
)

VersionedRow = tuple[int, Row]


class StoredTable(Declaration[VersionedRow]):
    """Declares a table as it is stored. Its records are rows as they are, with their version: nothing upgrades them."""

    has_plain_key = False

    def __init__(self, layout: Layout, stored: Definition) -> None:
        self.layout = layout
        self.stored = stored
        self.key = stored.key
        self.indexes = {index.name: index for index in stored.indexes}
        self.confirmed = None
        self._ready, self._plain_kind = {}, None
        self.left_scans = set()

    def new_definition(self, *_arguments: Any, **_named: Any) -> Definition:
        """Errors: TableError, since only a class or a file can say what the table is to be."""
        raise TableError(f"table {self.layout.name!r} was dropped meanwhile")

    def definition(self, data: bytes | None, *_arguments: Any, **_named: Any) -> Definition:
        """The stored definition. Errors: TableError if rows have another form than when this object was made."""
        found = self.new_definition() if data is None else self.layout.parse(data)
        is_other = found.id != self.stored.id and found.id and self.stored.id
        if is_other or found.version != self.stored.version or described(found.key) != described(self.key):
            raise TableError(f"table {self.layout.name!r} has got a new version, or was created again, meanwhile")
        return found

    def check_version(self, version: int) -> None:
        """It can use every version."""

    def check_meaning(self, definition: Definition, columns: tuple[Column, ...]) -> None:
        """It takes values as they are stored."""

    def upgraded(self, key: bytes | None, *_arguments: Any, **_named: Any) -> Row:
        """Errors: CodecError, which leaves a row that can be deleted."""
        raise self.layout.unfit(key, "can be upgraded only by the application")

    def with_fields(self, definition: Definition, *_arguments: Any, **_named: Any) -> Definition:
        """It knows no other fields."""
        return definition

    def with_defaults(self, key: bytes, row: Row, defaults: Row) -> Row:  # noqa: ARG002
        """There is no class that they could mislead."""
        return row | defaults

    def own_type(self, column: Column) -> Any:
        """There is no class that could store a value in another form."""
        return column.own_type

    def parts(self, columns: tuple[Column, ...], values: tuple[Any, ...], *_arguments: Any, **_named: Any) -> Key:
        """For values as rows have them. Errors: TypeError."""
        return tuple(map(Column.part, columns, values, strict=False))

    def _key_values(self, key: bytes) -> Key:
        return values_of(key)

    def decode(self, key: bytes | None, data: bytes) -> VersionedRow:
        """Errors: CodecError."""
        return self.layout.versioned_row(key, data)


class StoredRows(Rows[VersionedRow]):
    """A write of rows as they are: each keeps its version, unless ``replace`` gives it another."""

    is_copy = False
    """The rows are from a table with the same indexes, so they have no duplicates in one that is being rebuilt."""

    async def read(self, keys: Iterable[bytes], purpose: Purpose = "write") -> None:
        """As Rows.read. Errors: TableError if the table is gone, or has another version."""
        await super().read(keys := list(keys), purpose)
        for key in keys:
            if (change := self.changes[key]).data is not None:
                self.replace(key, *self._layout.versioned_row(key, change.data))

    def replace(self, key: bytes, version: int, row: Row) -> None:
        """Set the new row for a key that was read."""
        change = self.changes[key]
        change.version, change.new = None if version == self.definition.version else version, row

    def _upgraded(self, key: bytes, data: bytes) -> tuple[Row, None, None]:
        return self._layout.row(key, data), None, None

    async def _admit(self, *_arguments: Any, **_named: Any) -> None:
        version, changes = self.definition.version, self.changes.values()
        if all(c.new is None or (c.new, c.version or version) == (c.old, version_of(c.data or b"")) for c in changes):
            return
        for index in self.definition.indexes:
            if index.rebuilding and index.unique and not self.is_copy:
                raise IndexNotReadyError(
                    f"the unique index {index.name!r} of table {self._layout.name!r} is not complete after an "
                    "upgrade: let the application call build_indexes() first"
                )


def place_of(key: bytes) -> tuple[Layout | None, str]:
    """The table in which a key would be a "definition", "row", "original", "index", "build" or "drop", and which.

    Without a stored definition, such a key is the application's own.
    """
    if found := _PLACE.search(key):
        with suppress(ValueError):
            return Layout(key[: found.start()], unpack(found[1])[0]), found[2].decode()
    return None, ""


def fields_of(definition: Definition) -> dict[str, Field]:
    """The fields whose types are stored. Release 0.4 stored only those of the key and the indexes."""
    fields = {field.name: field for field in definition.fields}
    for column in (*definition.key, *(column for index in definition.indexes for column in index.columns)):
        nullable = column.default is None
        field = Field(column.name, column.type, column.each, nullable, column.default is UNSET, column.default)
        fields.setdefault(column.name, Field(column.name, JSON, nullable=True) if column.path else field)
    return fields


def column_names(definition: Definition, rows: Iterable[Iterable[str]]) -> list[str]:
    """The key's fields, the other fields of the class, and then any further ones that these rows have."""
    known = (each.name for group in (definition.key, definition.fields) for each in group)
    return list(dict.fromkeys((*known, *(name for row in rows for name in row))))


def text_of(value: Any) -> str:
    """A value of a row for people: text as it is, and anything else as JSON."""
    return value if isinstance(value, str) else msgspec.json.format(msgspec.json.encode(value), indent=0).decode()


def scalar_of(text: str) -> Any:
    """A value that a person has typed for a column without a type: JSON of a single value, or else that text."""
    with suppress(ValueError):
        return msgspec.json.decode(text, type=str | bool | int | float | None)
    return text
