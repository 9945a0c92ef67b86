"""What a table stores: its definition, rows and index entries. The format is in docs/adr/0070-tables.md.

Entries follow from a row's JSON and the stored definition alone, so any program can maintain and check any index.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any
from uuid import UUID

import msgspec
from msgspec import UNSET, Struct

from flaredb.client.core.errors import CodecError, TableError
from flaredb.tuples import Key, pack, unpack

FORMAT = 1

Row = dict[str, Any]
"""A record as plain JSON."""

TYPES: dict[str, type] = {
    kind.__name__.lower(): kind for kind in (str, int, float, bool, bytes, UUID, datetime, date, Decimal)
}
"""The types of fields in keys, by their stored names. "bytes" are base64 in a row; "utf8" are bytes stored as text."""

_COMPLEMENT = str.maketrans("0123456789", "9876543210")


class Column(Struct, frozen=True, omit_defaults=True):
    """A field in a primary key or an index."""

    name: str
    type: str
    each: bool = False
    """The field is a list, and each item has an entry."""

    default: Any = UNSET
    """What a row gets whose writer does not know the field."""

    def __str__(self) -> str:
        return f"{'each ' * self.each}{self.name}: {self.type}"

    def part(self, value: Any) -> Any:
        """The part of a key for a value in a row or a query. Equal values have equal parts. Errors: TypeError."""
        plain = value.value if isinstance(value, Enum) else value
        if plain is None:
            return None
        if self.type == "utf8" and isinstance(plain, str):
            return plain.encode()
        try:
            typed: Any = msgspec.convert(plain, TYPES.get(self.type, bytes))
            return _decimal_part(typed) if self.type == "decimal" else typed + 0.0 if self.type == "float" else typed
        except ValueError as error:
            raise TypeError(f"{value!r:.80} does not fit the field {self} ({error})") from None

    def parts(self, row: Row) -> list[Any]:
        """The parts for a row: one, or one for each item. Errors: TypeError."""
        if self.name not in row:
            raise TypeError(f"it lacks the field {self.name}, which has no constant default")
        value = row[self.name]
        if self.each and not isinstance(value, list | None):
            raise TypeError(f"the field {self.name} must be a list")
        return [self.part(item) for item in value or ()] if self.each else [self.part(value)]


class StoredIndex(Struct, frozen=True):
    """The definition of an index."""

    name: str
    columns: tuple[Column, ...]
    unique: bool
    version: int = 0
    """Tells its entries from those of an earlier index of the same name."""

    ready: bool = True
    """False while it is built: writers maintain it, but readers cannot use it."""

    def __str__(self) -> str:
        return f"{'unique ' * self.unique}{described(self.columns)}"


class Definition(Struct, frozen=True):
    """The definition of a table. Every write depends on it."""

    format: int
    key: tuple[Column, ...]
    indexes: tuple[StoredIndex, ...]

    def index(self, name: str) -> StoredIndex | None:
        """The index of this name."""
        return next((index for index in self.indexes if index.name == name), None)

    def encoded_with(self, name: str, index: StoredIndex | None) -> bytes:
        """The stored value, with ``index`` in place of the one of this name."""
        others = tuple(each for each in self.indexes if each.name != name)
        return msgspec.json.encode(Definition(self.format, self.key, (*others, index) if index else others))


class Job(Struct):
    """How far a build or rewrite is. It covers the packed primary keys of [start, end)."""

    start: bytes = b""
    end: bytes = b"\xff"
    rows: int = 0

    @property
    def is_done(self) -> bool:
        """True if no rows are left."""
        return self.start >= self.end


class Layout:
    """The keys of one table. A primary key is packed, and without the prefix ``rows``."""

    def __init__(self, prefix: bytes, name: str) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError(f"the name of a table must be text that is not empty, not {name!r}")
        self.name = name
        self.stem = prefix + pack(("table", name))
        self.definition = self.below("definition")
        self.rows = self.below("row")

    def below(self, *parts: Any) -> bytes:
        """The stored key that has these parts after the table's name."""
        return self.stem + pack(parts)

    def entries_of(self, index: StoredIndex) -> bytes:
        """What the entries of an index begin with."""
        return self.below("index", index.name, index.version)

    def parse(self, data: bytes) -> Definition:
        """The definition in a stored value. Errors: TableError."""
        try:
            return _parse(data)
        except ValueError as error:
            raise TableError(f"the definition of table {self.name!r} cannot be read: {error}") from None

    def row(self, key: bytes, data: bytes) -> Row:
        """The row in a stored value. Errors: CodecError."""
        try:
            return msgspec.json.decode(data, type=dict)
        except ValueError as error:
            raise self.unfit(key, f"does not decode: {error}") from error

    def entries(self, index: StoredIndex, key: bytes, row: Row) -> list[bytes]:
        """The stored keys of a row's entries; their value is ``key``. Errors: CodecError."""
        try:
            found: list[Key] = [()]
            for column in index.columns:
                parts = column.parts(row)
                found = [(*begun, part) for begun in found for part in parts]
            stem = self.entries_of(index)
            return [stem + pack(each) + (b"" if index.unique and None not in each else key) for each in found]
        except (TypeError, ValueError) as error:
            raise self.unfit(key, f"does not fit the index {index.name!r}: {error}") from None

    def entries_if_any(self, index: StoredIndex, key: bytes, row: Row | None) -> list[bytes]:
        """Like entries, for a row that may be older than the index."""
        with suppress(CodecError):
            return [] if row is None else self.entries(index, key, row)
        return []

    def unfit(self, key: bytes, why: str) -> CodecError:
        """The error for a row that cannot be used."""
        return CodecError(f"row {shown_key(key)} of table {self.name!r} {why}", key=self.rows + key)


def span(stem: bytes) -> tuple[bytes, bytes]:
    """Start and end of the keys that begin with the parts of a packed tuple."""
    return stem, stem + b"\xff"


def key_of(columns: tuple[Column, ...], row: Row) -> bytes:
    """The primary key of a row. Errors: TypeError."""
    return pack(tuple(column.parts(row)[0] for column in columns))


def values_of(packed: bytes) -> Key:
    """The values in a primary key or an entry. An enum is its value. Errors: ValueError."""
    return tuple(_decimal_of(*part) if isinstance(part, tuple) else part for part in unpack(packed))


def shown_key(packed: bytes) -> str:
    """A primary key or the values of an entry, for a message."""
    try:
        return f"({', '.join(repr(each) if isinstance(each, str) else str(each) for each in values_of(packed)):.200})"
    except (TypeError, ValueError, ArithmeticError):
        return f"{packed!r:.200}"


def described(columns: tuple[Column, ...]) -> str:
    """Names and types. Columns with the same text make the same keys."""
    return f"({', '.join(map(str, columns))})"


@lru_cache(maxsize=256)
def _parse(data: bytes) -> Definition:
    found = msgspec.json.decode(data, type=dict).get("format")
    if found != FORMAT:
        raise ValueError(f"it has format {found}, and this version of FlareDB knows {FORMAT}: upgrade the client")
    return msgspec.json.decode(data, type=Definition)


def _decimal_part(number: Decimal) -> tuple[int, int, str]:
    """Sign, exponent and digits, so that they sort as the numbers do."""
    if not number.is_finite():
        raise ValueError("it is not finite")
    digits = "".join(map(str, number.as_tuple().digits)).rstrip("0")
    if number < 0:
        return -1, -number.adjusted(), digits.translate(_COMPLEMENT) + "~"
    return (1, number.adjusted(), digits) if number else (0, 0, "")


def _decimal_of(sign: int, exponent: int, digits: str) -> Decimal:
    if sign < 0:
        return Decimal(f"-0.{digits[:-1].translate(_COMPLEMENT)}e{1 - exponent}")
    return Decimal(f"0.{digits}e{exponent + 1}")
