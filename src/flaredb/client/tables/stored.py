"""What a table stores: its definition, rows and index entries. The format is in docs/design/tables.md#format.

Entries follow from a row's JSON and the stored definition alone, so any program can maintain and check any index.
"""

import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any
from uuid import UUID

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from flaredb.client.interface.plans import PAIR_OVERHEAD_BYTES
from flaredb.errors import CodecError, TableError, TransactionTooLargeError, UniqueError
from flaredb.model.table_keys import COMPLEMENT
from flaredb.model.table_keys import shown_key as shown_key
from flaredb.model.table_keys import values_of as values_of
from flaredb.tuples import pack, pack_part
from flaredb.values.formats import TIMES

FORMAT = 3
"""A table has format 1 until a second version of its class is declared, and 3 only while it has a nested index."""

JSON = "json"
"""The type of a field that has none of TYPES, and of a nested column whose values have no declared type."""

ORIGINALS_FORMAT = 1
"""Of the keys under which builds keep the rows that they have upgraded."""

ORIGINAL_MARK = b" "
"""Follows the JSON of such a row. Readers of every release ignore it, and their writes drop it."""

OWN_REWRITE = "build_indexes"
"""The name of the rewrite by which ``build_indexes`` saves rows that are not right until then."""

VERSION = "flaredb_version"
"""The column of files for the version of a row. Only tables whose version is above 1 have it."""

CHANGED = "="
"""Begins an alias that is no name. JSON follows: the name of the field, a path, and its first default."""

Row = dict[str, Any]
"""A record as plain JSON."""

Defaults = dict[str, dict[str, Any]]
"""By the name of a field, and then by the path within it. ``filling.py`` describes the steps of a path."""

Encoding = str | dict[str, int]
"""Of bytes "base64", "hex" or "utf8"; of an enum the numbers of its members; empty if a serializer decides."""

TYPES: dict[str, type] = {kind.__name__.lower(): kind for kind in (str, int, float, bool, bytes, UUID, *TIMES, Decimal)}
"""The types of fields in keys, by their stored names. "bytes" are base64 in a row; "utf8" are bytes stored as text."""

_OWN_PARTS = {"str": str, "int": int, "bool": bool}
"""A value of these types is the same in a row and in a key."""

_COLLECTIONS = list, tuple, set, frozenset
_NONE = pack_part(None)
_VERSION = re.compile(rb"\[\s*(\d{1,20})\s*,")
_UNVERSIONED = msgspec.json.Decoder(dict)
_VERSIONED = msgspec.json.Decoder(tuple[int, Row])
_VERSIONED_JSON = msgspec.json.Decoder(tuple[int, msgspec.Raw])


class Step(Struct, frozen=True, omit_defaults=True):
    """A field or a key on the way from a row to a nested value."""

    name: str
    default: Any = UNSET
    """What an object has that lacks it; UNSET if only a class can tell. Entries rely on it, so it never changes."""

    aliases: tuple[str, ...] = ()
    """Where the class looks if an object lacks ``name``."""

    def value_in(self, outer: Any) -> Any:
        """None if ``outer`` is no object. Errors: TypeError."""
        if type(outer) is not dict:
            return None
        for name in (self.name, *self.aliases):
            if name in outer:
                return outer[name]
        if self.default is UNSET:
            raise TypeError(f"it lacks the field {self.name}, which has no constant default")
        return self.default


class Column(Struct, frozen=True, omit_defaults=True):
    """A field in a primary key or an index."""

    name: str
    type: str
    each: bool = False
    """The field is a list, and each item has an entry."""

    default: Any = UNSET
    """What a row gets whose writer does not know the field."""

    derived: bool = False
    """The class computes the field from others, so a writer that does not know it would leave it stale."""

    path: tuple[Step, ...] = ()
    """Of a nested value, from the row's field ``name`` on. ``type`` and ``each`` then describe that value."""

    zone: str = ""
    """Of a nested value, as ``Field.zone``."""

    def __str__(self) -> str:
        names = (f'"{step.name}"' if "." in step.name else step.name for step in self.path or (self,))
        return f"{'each ' * self.each}{'.'.join(names)}: {self.type}"

    @property
    def label(self) -> str:
        """The name, or the whole path."""
        return ".".join([step.name for step in self.path]) or self.name

    @property
    def is_required(self) -> bool:
        """A row that lacks the field ``name`` has no entry, and cannot be written."""
        return (self.path[0] if self.path else self).default is UNSET

    @property
    def own_type(self) -> Any:
        """The type whose values are their own parts of keys, if the column has one."""
        return _OWN_PARTS.get(self.type)

    def part(self, value: Any) -> Any:
        """The part of a key for a value in a row or a query. Equal values have equal parts. Errors: TypeError."""
        plain = value.value if isinstance(value, Enum) else value
        typed: Any
        if plain is None:
            return None
        if self.type == "utf8" and isinstance(plain, str):
            return plain.encode()
        try:
            if self.type == JSON:
                typed = msgspec.convert(plain, str | bool | int | float)
                return typed if isinstance(typed, str | bool) else _decimal_part(Decimal(repr(typed)))
            typed = msgspec.convert(plain, TYPES.get(self.type, bytes))
            return _decimal_part(typed) if self.type == "decimal" else typed + 0.0 if self.type == "float" else typed
        except ValueError as error:
            raise TypeError(f"{value!r:.80} does not fit the field {self} ({error})") from None

    def value(self, row: Row) -> Any:
        """What a row has in the field. With ``each``, the lists on a path become one. Errors: TypeError."""
        value: Any = row
        for step in self.path or (Step(self.name),):
            value = [*map(step.value_in, value)] if self.each and type(value) is list else step.value_in(value)
            if self.each and type(value) is list:
                value = flattened(value)
        return value

    def parts(self, row: Row) -> list[Any]:
        """The parts for a row: one, or one for each item. Errors: TypeError."""
        value = row[self.name] if self.name in row and not self.path else self.value(row)
        if self.each and not isinstance(value, list | None):
            raise TypeError(f"the field {self.label} must be a list")
        return [self.part(item) for item in value or ()] if self.each else [self.part(value)]

    def packed(self, row: Row) -> bytes:
        """The packed part for a row. Pre: not ``each``. Errors: TypeError, ValueError."""
        value = self.value(row) if self.path else row.get(self.name)
        return pack_part(value if type(value) is _OWN_PARTS.get(self.type) else self.parts(row)[0])


class Field(Struct, frozen=True, omit_defaults=True):
    """A field of the table's class, for programs that lack the class."""

    name: str
    type: str
    """One of TYPES, "utf8", or "json" for everything else."""

    each: bool = False
    """The field is a list of that type."""

    nullable: bool = False
    """The field may be None."""

    required: bool = False
    """A row without this field cannot be read."""

    default: Any = UNSET
    """The constant one with which the field was added. Releases before 0.12 store the latest, or UNSET if unclear."""

    choices: tuple[Any, ...] = ()
    """The values of an enum or Literal."""

    detail: str = ""
    """What the type "json" stands for: "time", "timedelta", "object" or "array". Empty for anything else."""

    zone: str = ""
    """Of datetimes: "aware" or "naive". Empty if that is not known yet, so that only the rows can tell."""

    computed: bool = False
    """The class gives the field its value, whatever a row has."""

    validated: bool = False
    """A class may refuse or change a value that fits all of the above, as by a constraint or ``__post_init__``."""

    strict: bool = False
    """The class converts no other kind of value to what ``detail`` names."""

    aliases: tuple[str, ...] = ()
    """The attributes and aliases that classes have had for it, except other spellings of its name.

    Those that begin with CHANGED hold ``changed_defaults``, because releases before 0.12 drop unknown properties.
    """

    encodings: dict[str, Encoding] = {}
    """By the path within the field, such as "" or "parts.*.digest". Lists take no step, and "*" is any key."""

    places: int | None = None
    """The most that a class allows its decimals, as by Pydantic's ``decimal_places``."""

    provisional: bool = False
    """An import has made it of a column without values. Until a row has one, a later import may change its type."""

    absent: dict[str, Any] = {}
    """By path: the defaults with which nested fields were added, and the field itself if ``default`` does not tell."""

    latest: Any = UNSET
    """The default of a later class, if it is not ``default``."""

    retired: bool = False
    """It is required, but a class has written without it, and had no new field in its place."""

    @property
    def label(self) -> str:
        """As ``Column.label``."""
        return self.name

    @property
    def first_defaults(self) -> dict[str, Any]:
        """By path: what a stored row has where it lacks a value."""
        return self.absent if self.default is UNSET else {"": self.default} | self.absent

    @property
    def changed_defaults(self) -> dict[str, Any]:
        """The first defaults in whose place some class has declared others."""
        found = (msgspec.json.decode(each[1:]) for each in self.aliases if each.startswith(CHANGED + "["))
        return {path: default for _, path, default in found}

    @property
    def first_default(self) -> Any:
        """What a stored row has if it lacks the field; UNSET if only a class can tell."""
        return self.absent.get("", self.default)

    @property
    def new_default(self) -> Any:
        """What a new row gets if no value is given; UNSET if only a class can tell."""
        return self.default if self.latest is UNSET else self.latest

    @property
    def type_name(self) -> str:
        """The type, for people."""
        return "list of " * self.each + f"{self.zone} {self.detail or self.type}".lstrip()


class StoredUpgrade(Struct, frozen=True, omit_defaults=True):
    """Which fields the upgrade to a version changes."""

    version: int
    sets: tuple[str, ...] = ()
    removes: tuple[str, ...] = ()
    whole: bool = False
    """It is a function of the whole row. Then ``sets`` has only the fields that are new in the class, or retyped."""

    defaults: Defaults = {}
    """The first defaults of the version before, where this version's are others."""

    def __str__(self) -> str:
        """Upgrades with the same text count as the same."""
        if self.whole:
            return "is a function of the whole row"
        parts = (("sets", self.sets), ("removes", self.removes))
        return " and ".join(f"{verb} {', '.join(names)}" for verb, names in parts if names) or "changes no field"


class StoredIndex(Struct, frozen=True):
    """The definition of an index."""

    name: str
    columns: tuple[Column, ...]
    unique: bool
    version: int = 0
    """Tells its entries from those of an earlier index of the same name."""

    ready: bool = True
    """False while it is built: writers maintain it, but readers cannot use it."""

    rebuilding: bool = False
    """It was complete before an upgrade. If it is unique, no row can be written until it is complete again."""

    def __str__(self) -> str:
        return f"{'unique ' * self.unique}{described(self.columns)}"

    @property
    def is_nested(self) -> bool:
        """True if a column has a path."""
        return any([column.path for column in self.columns])  # noqa: C419 - see Definition.index


class Definition(Struct, frozen=True, omit_defaults=True):
    """The definition of a table. Every write depends on it."""

    format: int
    key: tuple[Column, ...]
    indexes: tuple[StoredIndex, ...]
    version: int = 1
    """Of the class. Rows are written with this version only, and stored ones may have any earlier one."""

    id: int = 0
    """Tells the table from earlier ones of its name. 0 if release 0.4 wrote the definition, which omits ``fields``."""

    fields: tuple[Field, ...] = ()
    """Of the classes of this version that have written the table."""

    detailed: bool = False
    """``fields`` have ``detail``, ``zone``, ``computed`` and ``validated``. A definition that a release before 0.6
    wrote last lacks those, this flag and ``upgrades``."""

    upgrades: tuple[StoredUpgrade, ...] = ()

    def index(self, name: str) -> StoredIndex | None:
        """The index of this name."""
        for index in self.indexes:  # an interruption would get lost in the finalizer of a generator
            if index.name == name:
                return index
        return None

    @property
    def nested_times(self) -> list[Column]:
        """The columns of nested datetimes."""
        return [c for index in self.indexes for c in index.columns if c.path and c.type == "datetime"]

    def zone(self, label: str) -> str:
        """The recorded kind of the datetimes in a field or a nested column, or ""."""
        zones = [field.zone for field in self.fields if field.name == label]
        return max(zones or [column.zone for column in self.nested_times if column.label == label], default="")

    def with_derived(self, names: set[str]) -> Definition:
        """The definition in which the columns with these labels are derived."""
        return self._with_columns(lambda c: replace(c, default=UNSET, derived=True) if c.label in names else c)

    def with_zones(self, zones: dict[str, str]) -> Definition:
        """The definition that records these kinds of datetimes, by the labels of fields and nested columns."""
        new = replace(self, fields=tuple(replace(f, zone=zones.get(f.name, f.zone)) for f in self.fields))
        return new._with_columns(lambda c: replace(c, zone=zones.get(c.label, c.zone)) if c.path else c)

    def _with_columns(self, change: Callable[[Column], Column]) -> Definition:
        return replace(self, indexes=tuple(replace(i, columns=tuple(map(change, i.columns))) for i in self.indexes))

    def encoded(self) -> bytes:
        """The stored value, in the earliest format that can hold it."""
        is_nested = True in [index.is_nested for index in self.indexes]
        return msgspec.json.encode(replace(self, format=FORMAT if is_nested else min(self.version, 2)))

    def encoded_with(self, name: str, index: StoredIndex | None) -> bytes:
        """The stored value, with ``index`` in place of the one of this name."""
        others = tuple(each for each in self.indexes if each.name != name)
        return replace(self, indexes=(*others, index) if index else others).encoded()


class Job(Struct):
    """How far a build or rewrite is. It covers the packed primary keys of [start, end)."""

    start: bytes = b""
    end: bytes = b"\xff"
    rows: int = 0

    @property
    def is_done(self) -> bool:
        """True if no rows are left."""
        return self.start >= self.end


class Room:
    """What one transaction can hold of the entries for ``Each``, which may be thousands of times their row's size."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.taken_bytes = 0

    def give_back(self, entries: set[bytes], key: bytes) -> None:
        """Stop counting entries that are stored already."""
        self.taken_bytes -= sum(map(len, entries)) + len(entries) * (len(key) + PAIR_OVERHEAD_BYTES)

    def take(self, size_bytes: int, layout: Layout, key: bytes, field: str) -> None:
        """Count entries before they are built. Errors: TransactionTooLargeError."""
        self.taken_bytes += size_bytes
        if self.taken_bytes > self.limit_bytes:
            raise TransactionTooLargeError(
                f"with the index entries for the field {field} of row {shown_key(key)} of table {layout.name!r}, "
                "this write",
                self.taken_bytes,
                self.limit_bytes,
                "client option transaction_bytes_max; write fewer rows or items, or index shorter fields with them",
                key=layout.rows + key,
            )


class Layout:
    """The keys of one table. A primary key is packed, and without the prefix ``rows``."""

    def __init__(self, prefix: bytes, name: str) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError(f"the name of a table must be text that is not empty, not {name!r}")
        self.name = name
        self.prefix = prefix
        self.table_prefix = prefix + pack(("table", name))
        self.definition = self.below("definition")
        self.rows = self.below("row")
        self.rows_end = self.rows + b"\xff"
        self.originals = self.below("original", ORIGINALS_FORMAT)
        self.retired = self.below("retired")
        """Exists while a dropped index may have entries. It sorts just before the jobs of rewrites and the rows."""

    def below(self, *parts: Any) -> bytes:
        """The stored key that has these parts after the table's name."""
        return self.table_prefix + pack(parts)

    def original(self, key: bytes, version: int) -> bytes:
        """Where a build keeps a row that it saves with this version."""
        return self.originals + key + pack_part(version)

    def originals_between(self, key: bytes, earlier: bytes, later: bytes) -> list[bytes]:
        """The keys of the originals that can lead back from one stored form of a row to another."""
        return [self.original(key, version + 1) for version in range(version_of(earlier), version_of(later))]

    def entries_of(self, index: StoredIndex) -> bytes:
        """What the entries of an index begin with."""
        return _index_prefix(self.table_prefix, index.name, index.version)

    def prefix_of(self, index: StoredIndex | None) -> bytes:
        """What the keys of a query begin with: the entries of an index, or else the rows."""
        return self.rows if index is None else self.entries_of(index)

    def parse(self, data: bytes) -> Definition:
        """The definition in a stored value. Errors: TableError."""
        try:
            return _parse(data)
        except ValueError as error:
            raise TableError(f"the definition of table {self.name!r} cannot be read: {error}") from None

    def row(self, key: bytes, data: bytes) -> Row:
        """The row in a stored value, in the form of the version that wrote it. Errors: CodecError."""
        return self.versioned_row(key, data)[1]

    def versioned_row(self, key: bytes | None, data: bytes) -> tuple[int, Row]:
        """The version of the class that wrote a stored value, and its row. Errors: CodecError."""
        try:
            return _VERSIONED.decode(data) if data.startswith(b"[") else (1, _UNVERSIONED.decode(data))
        except (ValueError, RecursionError) as error:
            raise self.unfit(key, f"does not decode: {error}") from error

    def json_of(self, key: bytes | None, data: bytes) -> bytes:
        """The row in a stored value that has a version, still as JSON. Errors: CodecError."""
        try:
            return bytes(_VERSIONED_JSON.decode(data)[1])
        except (ValueError, RecursionError) as error:
            raise self.unfit(key, f"does not decode: {error}") from error

    def entries(self, index: StoredIndex, key: bytes, row: Row, room: Room | None = None) -> list[bytes]:
        """The stored keys of a row's entries; their value is ``key``. Errors: CodecError; those of ``room``."""
        try:
            entry, is_unique = _index_prefix(self.table_prefix, index.name, index.version), index.unique
            for column in index.columns:
                if column.each:
                    return self._entries_of_items(index, key, row, entry, room)
                entry += (part := column.packed(row))
                is_unique = is_unique and part != _NONE
            return [entry if is_unique else entry + key]
        except TransactionTooLargeError:
            raise
        except (TypeError, ValueError) as error:
            raise self.unfit(key, f"does not fit the index {index.name!r}: {error}") from None

    def _entries_of_items(
        self, index: StoredIndex, key: bytes, row: Row, head: bytes, room: Room | None
    ) -> list[bytes]:
        """``head``: what the entries have before the item."""
        at, listed = next((at, column) for at, column in enumerate(index.columns) if column.each)
        tail = b"".join([column.packed(row) for column in index.columns[at + 1 :]])
        items = dict.fromkeys(map(pack_part, listed.parts(row)))
        is_unique = index.unique and all(column.value(row) is not None for column in index.columns)
        end = tail if is_unique else tail + key
        if room is not None:
            size_bytes = len(items) * (len(head) + len(end) + len(key) + PAIR_OVERHEAD_BYTES) + sum(map(len, items))
            room.take(size_bytes, self, key, listed.label)
        return [head + item + (tail + key if item == _NONE else end) for item in items]

    def entries_if_any(self, index: StoredIndex, key: bytes, row: Row | None, room: Room | None = None) -> list[bytes]:
        """Like entries, for a row that may be older than the index. It has none if they do not fit it or ``room``."""
        try:
            return [] if row is None else self.entries(index, key, row, room)
        except CodecError, TransactionTooLargeError:
            return []

    def duplicate(self, index: StoredIndex, entry: bytes, holder: bytes, key: bytes) -> UniqueError:
        """The error for two rows that have the same entry."""
        error = UniqueError(
            f"index {index.name!r} of table {self.name!r} is unique, but the rows {shown_key(holder)} "
            f"and {shown_key(key)} would both have {shown_key(entry[len(self.entries_of(index)) :])}",
            key=entry,
        )
        error.index = index.name
        return error

    def keyless(self, key: bytes, column: Column) -> CodecError:
        """The error for a new row with None in its key."""
        why = "tables do not assign keys, so give each record a value, such as db.new_id()"
        return self.unfit(key, f"has None in the key field {column.name}: {why}")

    def unfit(self, key: bytes | None, why: str) -> CodecError:
        """The error for a row that cannot be used. A watch does not know the key, and adds it."""
        if key is None:
            return CodecError(f"the row of table {self.name!r} {why}")
        return CodecError(f"row {shown_key(key)} of table {self.name!r} {why}", key=self.rows + key)


def defaults_of(indexes: Iterable[StoredIndex]) -> Row:
    """What the indexed fields hold in a row that lacks them."""
    return {c.name: c.default for index in indexes for c in index.columns if c.default is not msgspec.UNSET}


def encode_row(version: int, row: Row) -> bytes:
    """The stored value of a row. From version 2 on it is an array."""
    return msgspec.json.encode(row if version == 1 else (version, row))


def version_of(data: bytes) -> int:
    """The version of a stored row, without decoding it."""
    return int(found[1]) if (found := _VERSION.match(data)) else 1


def has_original(data: bytes) -> bool:
    """True for a stored row that only builds have saved with its version."""
    return data.endswith(b"]" + ORIGINAL_MARK)


def flattened(values: Iterable[Any]) -> list[Any]:
    """With their items in place of collections, at any depth."""
    return [one for each in values for one in (flattened(each) if isinstance(each, _COLLECTIONS) else (each,))]


def zone_of(text: str) -> str:
    """Whether a datetime in a row is "aware" or "naive"."""
    return "aware" if text.endswith(("Z", "z")) or "+" in text or text.count("-") > 2 else "naive"


def prefix_range(prefix: bytes) -> tuple[bytes, bytes]:
    """Start and end of the keys that begin with the parts of a packed tuple."""
    return prefix, prefix + b"\xff"


def key_of(columns: tuple[Column, ...], row: Row) -> bytes:
    """The primary key of a row. Errors: TypeError."""
    return columns[0].packed(row) if len(columns) == 1 else b"".join([column.packed(row) for column in columns])


def described(columns: tuple[Column, ...]) -> str:
    """Names and types. Columns with the same text make the same keys."""
    return f"({', '.join(map(str, columns))})"


@lru_cache(maxsize=1024)
def _index_prefix(table_prefix: bytes, name: str, version: int) -> bytes:
    return table_prefix + pack(("index", name, version))


@lru_cache(maxsize=256)
def _parse(data: bytes) -> Definition:
    found = msgspec.json.decode(data, type=dict).get("format")
    if found not in range(1, FORMAT + 1):
        raise ValueError(f"it has format {found}, and this version of FlareDB knows {FORMAT}: upgrade the client")
    stored = msgspec.json.decode(data, type=Definition)
    return replace(stored, fields=tuple(map(_restored, stored.fields)))


def _restored(field: Field) -> Field:
    """With the first defaults that a release before 0.12 has dropped."""
    lost = {path: each for path, each in field.changed_defaults.items() if path or repr(each) != repr(field.default)}
    return replace(field, absent=lost | field.absent) if lost else field


def _decimal_part(number: Decimal) -> tuple[int, int, str]:
    """Sign, exponent and digits, so that they sort as the numbers do."""
    if not number.is_finite():
        raise ValueError("it is not finite")
    digits = "".join(map(str, number.as_tuple().digits)).rstrip("0")
    if number < 0:
        return -1, -number.adjusted(), digits.translate(COMPLEMENT) + "~"
    return (1, number.adjusted(), digits) if number else (0, 0, "")
