"""What a program declares of a table, and how that compares with the stored definition."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Generic, TypeVar

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from flaredb.client.tables.contract import changed_types, contradictions, former_names, misread_fields, misspelled
from flaredb.client.tables.defaults import carried, constant_default, declared_defaults, is_stored, superseded
from flaredb.client.tables.encodings import misread_paths, misread_value
from flaredb.client.tables.factories import changing_default, has_factories
from flaredb.client.tables.fields import (
    declared_fields,
    given_up,
    is_outdated,
    observed_fields,
    other_names,
    reads_unknown_fields,
    with_class,
    zones_in,
)
from flaredb.client.tables.filling import filled
from flaredb.client.tables.nested import NestedField, is_derived, is_known
from flaredb.client.tables.records import RecordType, record_type, suggestion
from flaredb.client.tables.stored import (
    Column,
    Defaults,
    Definition,
    Field,
    Layout,
    Row,
    StoredIndex,
    described,
    key_of,
    values_of,
    version_of,
)
from flaredb.client.tables.versions import Upgrades, Versions
from flaredb.errors import CodecError, IndexNotReadyError, TableError
from flaredb.tuples import Key, pack, pack_part
from flaredb.values.models import is_model

R = TypeVar("R")


CONFIRM_AGAIN_S = 1
"""Reads by key that miss their row read the definition at most this often."""

VERSION_TRUSTED_S = 10
"""Readers that met a row of a version assume for so long that nobody rolls it back and declares it anew."""

_SAVE = "call rewrite(name) with a new name, which saves a value in each row"
_RENAME = "declare the next version, with an upgrade that copies its value, or maps its name to None"
CHANGING = "gets other values at each upgrade from version {}: " + _SAVE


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

    _key_attributes: Sequence[str] = ()
    _confirmed_again = -math.inf
    _trusted = (1, -math.inf)
    """Rows up to this version can be read, until this time, without a read of the definition."""

    is_unrecorded = False
    """The definition lacks a field that has a default in the class. Another class may add it with another one."""

    assumed: bytes | None = None
    """The stored definition that the last put has found. The next may assume it, because its commit checks that."""

    new_puts = 0
    """How many puts in a row have replaced no row."""

    new_loads, new_loads_min = 0, 1
    """The same for puts of many rows, and after how many of those the next one guesses that it replaces none."""

    row_bytes = 0
    """The mean size of the rows that a query of an index has last read; 0: none yet."""

    def __init__(
        self,
        prefix: bytes,
        name: str,
        kind: type[R],
        key: str | Sequence[str],
        indexes: Indexes,
        version: int = 1,
        upgrades: Upgrades | None = None,
    ) -> None:
        self.layout = Layout(prefix, name)
        self._arguments = name, kind, key, indexes, version, upgrades
        self.records = record_type(kind)
        self.has_plain_key = isinstance(key, str)
        self._nested: dict[str, NestedField] = {}
        """By the text of their columns."""
        self.key = self._columns(key, "the key")
        if self._nested:
            raise ValueError("the key must consist of the record's own fields: only an index can have nested ones")
        if any(column.each for column in self.key):
            raise ValueError("a row has one key: only an index can have Each")
        self._key_attributes = (key,) if isinstance(key, str) else key
        if not isinstance(indexes, Mapping) or not all(isinstance(each, str) and each for each in indexes):
            raise TypeError('indexes must be a dict of names and fields, such as {"by_state": ("state", "created")}')
        self.indexes = {
            each: StoredIndex(each, self._columns(fields, f"index {each!r}"), isinstance(fields, Unique))
            for each, fields in indexes.items()
        }
        self.left_scans: set[str | None] = set()
        """The indexes whose last scan without a limit was left after a few rows."""
        self._serialized = [each for each in self._nested.values() if each.has_serializers]
        self._has_hooks = self.records.has_hooks or any(each.has_hooks for each in self._nested.values())
        self.confirmed: Definition | None = None
        """The last stored definition that this program could use."""
        self.versions = Versions(version, {} if upgrades is None else upgrades, self.key)
        self._head = b"{" if version == 1 else b"[%d,{" % version
        """How ``encode_row`` begins a row of this version."""
        self._plain_kind: type[R] | None = None
        """The class, once it is known that such rows need nothing but its decoder."""
        self._complete: Definition | None = None
        self._ready: dict[str, tuple[Definition, StoredIndex]] = {}
        """The last result of ``ready_index`` for each name."""
        self.seen_zones: dict[tuple[int, int, str], str] = {}
        """The kinds of datetimes that rows have shown, by the table's id, its version and the field."""
        self._derives: dict[str, bool | None] = {}
        self._former_names: dict[str, str] = {}
        self._replaced: tuple[list[str], list[str]] = [], []
        """The required fields that the class lacks, and the new ones that it has instead."""
        self._defaults: Defaults = {}
        """What a row has where it lacks a value, if the class would give another."""
        self._defaults_of = 0, 0
        """The id and version of the table for which those hold."""
        self._constants: dict[str, Any] = {}
        self._misread: tuple[int, list[tuple[Field, Field]]] = 1, []
        """The table's version, and its ``misread_fields``."""

    def in_view(self, prefix: bytes) -> Declaration[R]:
        """The same declaration in another view."""
        return Declaration(prefix, *self._arguments)

    @cached_property
    def fields(self) -> tuple[Field, ...]:
        """Of the class."""
        return declared_fields(self.records.kind)

    @cached_property
    def _read_names(self) -> dict[str, str]:
        """The field that the class reads from each name in a row."""
        return other_names(self.records) | {field.name: field.name for field in self.fields}

    @cached_property
    def _own_key_type(self) -> type | None:
        """A key of exactly this type is its own and only part."""
        return self.own_type(self.key[0]) if len(self.key) == 1 else None

    def own_type(self, column: Column) -> type | None:
        """A value of exactly this type in a query is its own part of a key."""
        return None if self.records._has_serializers or column.path else column.own_type

    def _columns(self, given: Any, what: str) -> tuple[Column, ...]:
        fields = given.fields if isinstance(given, Unique) else (given,) if isinstance(given, str | Each) else given
        if not isinstance(fields, tuple | list) or not fields:
            raise TypeError(f"{what} must be the name of a field, or a tuple of names, not {given!r}")
        column = self._column
        columns = tuple(column(each.field, True) if isinstance(each, Each) else column(each, False) for each in fields)
        if len(set(map(str, columns))) < len(columns) or sum(column.each for column in columns) > 1:
            raise ValueError(f"{what} can have each field once, and at most one Each")
        return columns

    def _column(self, name: Any, each: bool) -> Column:
        if not isinstance(name, str) or "." not in name or name in self.records._fields:
            return self.records.column(name, each)
        nested = NestedField(self.records, name.split("."), each)
        self._nested[str(nested.column)] = nested
        return nested.column

    def has_field(self, column: Column) -> bool:
        """True if the class has the field of a stored column."""
        if column.path:
            return str(column) in self._nested or is_known(self.records, column)
        return any(field.name == column.name for field in self.fields)

    def new_definition(self, now: int, is_empty: bool = True) -> Definition:
        """The definition of a table that has none at the timestamp ``now``. Without rows, its indexes are complete."""
        indexes = tuple(replace(index, version=now, ready=is_empty) for index in self.indexes.values())
        version, upgrades = self.versions.current, tuple(self.versions.declared.values())
        return Definition(min(version, 2), self.key, indexes, version, now, self.fields, True, upgrades)

    def definition(self, data: bytes | None, now: int = 0) -> Definition:
        """The stored definition at this program's version, or that of an empty table.

        Errors: TableError if it has another key, or a version that this program cannot use or declares otherwise.
        """
        if data is None:
            return self.new_definition(now)
        stored = self.layout.parse(data)
        if stored is not self.confirmed:
            self.confirmed, self._trusted = None, Declaration._trusted
            self._check_usable(stored)
            self._check_contract(stored)
            self._compare_fields(stored)
            self.confirmed = stored
        if stored.version < self.versions.current:
            return self._succeeding(stored, self.versions.definition(stored, self.new_definition(now)))
        return stored

    def overriding(self, data: bytes, now: int) -> Definition:
        """Like ``definition``, with this program's fields and upgrades whatever is stored."""
        self._check_usable(stored := self.layout.parse(data))
        self.confirmed = None
        self._compare_fields(stored)
        return self._succeeding(stored, self.versions.overriding(stored, self.new_definition(now)))

    def _succeeding(self, stored: Definition, new: Definition) -> Definition:
        """An index that starts anew is dropped if the class no longer has its nested fields."""
        kept = (i for i in new.indexes if i in stored.indexes or all(self.has_field(c) for c in i.columns if c.path))
        new = replace(new, indexes=tuple(kept), fields=self._with_constants(stored, new.fields))
        return carried(stored, new, self.records.kind)

    def _with_constants(self, stored: Definition, fields: tuple[Field, ...]) -> tuple[Field, ...]:
        """With the values of constant factories. Only those of added fields are called, as reads of old rows do."""
        added = {field.name for field in fields if field.default is UNSET} - {field.name for field in stored.fields}
        for name in added - self._constants.keys():
            self._constants[name] = constant_default(self.records, name)
        found = {name: {"": self._constants[name]} for name in added if self._constants[name] is not UNSET}
        return tuple(replace(f, absent=f.absent | found[f.name]) if f.name in found else f for f in fields)

    def _compare_defaults(self, stored: Definition) -> None:
        kind: Any = self.records.kind
        names, defaults = {field.name for field in stored.fields}, Defaults()
        own, upgrades = declared_defaults(kind), stored.upgrades
        self.is_unrecorded = stored.version == self.versions.current and not own.keys() <= names
        if stored.version < self.versions.current:
            upgrades = carried(stored, self.versions.definition(stored, self.new_definition(0)), kind).upgrades
        else:
            defaults = superseded(stored, kind, self.fields)
        if self._defaults_of == (stored.id, stored.version):  # a snapshot may show the time before a field was added
            defaults |= {name: paths for name, paths in self._defaults.items() if name not in names}
        self._defaults, self._defaults_of = defaults, (stored.id, stored.version)
        self.versions.defaults = {each.version: each.defaults for each in upgrades}
        self.records.explicit = {
            name: {path: value for path, value in own.get(name, {}).items() if path in paths and value is not UNSET}
            for name, paths in defaults.items()
        }

    def _replacing(self, stored: Definition) -> tuple[list[str], list[str]]:
        """The required fields that the class lacks, and its new ones, if it has both, as after a rename."""
        kind, names, read = self.records.kind, {field.name for field in stored.fields}, self._read_names
        lacking = [name for name in given_up(stored, self.fields) if name not in read]
        found = {read[name] for name in names & read.keys()}
        added = [field.name for field in self.fields if field.name not in found and is_stored(kind, field.name)]
        is_same_version = stored.version == self.versions.current
        is_replacing = lacking and added and is_same_version and not reads_unknown_fields(kind)
        return (lacking, added) if is_replacing else ([], [])

    def _compare_fields(self, stored: Definition) -> None:
        self._former_names = former_names(stored, self.fields, self._read_names)
        self._misread = stored.version, misread_fields(stored, self.fields)
        self._replaced = self._replacing(stored)
        self._compare_defaults(stored)
        needs_care = (
            self._former_names
            or self._replaced[0]
            or self._defaults
            or self._misread[1]
            or has_factories(self.records.kind)
        )
        self._plain_kind = None if needs_care else self.records.kind
        self.versions.utf8_fields = [
            field.name for field in self.fields if field.encodings.get("") == field.type == "utf8"
        ]

    def _check_usable(self, stored: Definition) -> None:
        name, records = self.layout.name, self.records
        if described(stored.key) != described(self.key):
            raise TableError(
                f"table {name!r} has the key {described(stored.key)}, but this program declares "
                f"{described(self.key)}: for another key, copy the rows into a new table"
            )
        self.check_version(stored.version)
        if stored.version < self.versions.oldest:
            raise TableError(
                f"table {name!r} has version {stored.version}, and this program has no upgrade to "
                f"version {stored.version + 1}"
            )
        if self.versions.declared:
            for text in misspelled(stored, self.versions, self.fields, other_names(records), is_model(records.kind)):
                raise TableError(f"table {name!r}: {text}")

    def _check_contract(self, stored: Definition) -> None:
        converts = is_model(self.records.kind)
        if stored.version > 1 and (found := "; ".join(contradictions(stored, self.versions, self.fields, converts))):
            raise TableError(
                f"this program contradicts table {self.layout.name!r}: {found}. Declare the change as a further "
                "version; if the stored one is a mistake that no saved row relies on, call roll_back() or redefine()"
            )

    def unconfirmed_version(self, found: Iterable[bytes | None]) -> int:
        """The latest version of these stored rows, if another program may mean something else by it; otherwise 0."""
        if self.versions.current == 1:
            return 0
        version, (trusted, until) = max(map(version_of, filter(None, found)), default=1), self._trusted
        return version if version > trusted or (version > 1 and time.monotonic() >= until) else 0

    def confirm_version(self, version: int, data: bytes | None) -> None:
        """``data``: the definition, read after a row of this version. Errors: TableError for a contradiction."""
        if data is not None:
            self._check_contract(self.layout.parse(data))
        self._trusted = version, time.monotonic() + VERSION_TRUSTED_S

    def may_confirm_again(self) -> bool:
        """True at most once in CONFIRM_AGAIN_S, so that look-ups of absent keys stay at one request."""
        now = time.monotonic()
        if is_due := now - self._confirmed_again >= CONFIRM_AGAIN_S:
            self._confirmed_again = now
        return is_due

    def has_key(self, record: R | None, key: Any) -> bool:
        """True if there is a record, and it has the values that a caller has given as its key."""
        if type(key) is self._own_key_type and self._key_attributes:
            return record is not None and getattr(record, self._key_attributes[0]) == key
        pairs = zip(self._key_attributes, as_tuple(key), strict=False)
        return record is not None and all(getattr(record, name) == value for name, value in pairs)

    def check_version(self, version: int) -> None:
        """Errors: TableError if the table, or one of its rows, has a later version than this program."""
        if version > self.versions.current:
            raise TableError(
                f"table {self.layout.name!r} has version {version}, but this program declares version "
                f"{self.versions.current}: a newer program has upgraded the table"
            )

    def check_types(self, definition: Definition) -> None:
        """Errors: TableError if this class must not write, because it stores a field in another way or place."""
        if definition is self._complete:
            return
        lacking, added = self._replacing(definition)
        if lacking:
            raise TableError(
                f"this class cannot write to table {self.layout.name!r}, because it lacks the required field "
                f"{', '.join(lacking)}, and adds {', '.join(added)}: {_RENAME}; if no row has it, call redefine()"
            )
        if found := "; ".join(changed_types(definition, self.fields)):
            raise TableError(
                f"this class cannot write to table {self.layout.name!r}: {found}. Declare the next version, with an "
                "upgrade of that field; if no row relies on the stored form, call redefine()"
            )

    def check_meaning(self, definition: Definition, columns: tuple[Column, ...]) -> None:
        """Errors: TableError if this class would name other rows by values of these columns than it means."""
        names = {column.name for column in columns}
        for known, own in misread_fields(definition, self.fields) if self._misread[1] else ():
            for why in misread_paths(known, own).values() if own.name in names else ():
                raise TableError(
                    f"this class would find the wrong rows of table {self.layout.name!r}, because {why}: store it as "
                    "before, or convert the rows"
                )

    def with_fields(
        self, definition: Definition, rows: Sequence[Row], is_written: bool = False, replaces: bool = False
    ) -> Definition:
        """``definition`` with what it must know of the class, which has made ``rows``.

        Each change makes open transactions fail, so the rest is added only if the definition ``is_written`` anyway.
        ``replaces``: the types and defaults of this class count, whatever other classes have declared.
        """
        if definition is self._complete and not replaces:
            return definition
        upgrades = self.versions.recorded(definition)
        if is_written or replaces or upgrades != definition.upgrades or is_outdated(definition, self.fields):
            fields = self._with_constants(definition, observed_fields(self.records, rows))
            new = replace(with_class(definition, fields, replaces), upgrades=upgrades)
            if msgspec.json.encode(new) != msgspec.json.encode(definition):
                return new
        self._complete = definition
        return definition

    def unknown_zones(self, definition: Definition, rows: Sequence[Row]) -> list[Field | Column]:
        """The fields in which these rows have a kind of datetime that the table is not known to have."""
        times: list[Field | Column] = [*(f for f in self.fields if f.type == "datetime"), *definition.nested_times]
        seen, table = self.seen_zones, (definition.id, definition.version)
        return [f for f in times if zones_in(rows, f) - {definition.zone(f.label) or seen.get((*table, f.label))}]

    def newly_derived(self, definition: Definition, row: Row) -> set[str]:
        """The indexed fields that the class computes, unknown to the definition. ``row``: one of the class."""
        if not self._has_hooks:
            return set()
        columns = [c for index in definition.indexes for c in index.columns if not c.derived and c.name in row]
        names = [column.label for column in columns]
        for name, column in zip(names, columns, strict=True):
            if self._derives.get(name) is None:
                is_key = any(column.name == each.name for each in self.key)
                derives = partial(is_derived, self.records) if column.path else self.records.derives
                self._derives[name] = not is_key and self.has_field(column) and derives(column, row)
        return {name for name in names if self._derives[name]}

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
        if (known := self._ready.get(name)) is not None and known[0] is definition:
            return known[1]
        stored = self.stored_index(definition, name)
        if stored is None or not stored.ready:
            state = "was dropped, or never built" if stored is None else "is not complete yet"
            state += " after an upgrade that may change its fields" * bool(stored and stored.rebuilding)
            raise IndexNotReadyError(f"index {name!r} of table {self.layout.name!r} {state}: call build_indexes()")
        self.check_meaning(definition, stored.columns)
        self._ready[name] = definition, stored
        return stored

    def packed_key(self, key: Any) -> bytes:
        """The primary key that a caller names. Errors: TypeError, ValueError."""
        if type(key) is self._own_key_type:
            return pack_part(key)
        return pack(self.parts(self.key, as_tuple(key), is_whole=True))

    def unpacked_key(self, key: bytes) -> Any:
        """The primary key as a caller names it: a tuple, or the value of a key that was declared as one name."""
        values = self._key_values(key)
        return values[0] if self.has_plain_key else values

    def _key_values(self, key: bytes) -> Key:
        return self.records.key_values(self.key, values_of(key))

    def packed_keys(self, keys: Iterable[Any]) -> Iterator[bytes]:
        """Like packed_key for many, lazily."""
        if isinstance(keys, str | bytes):
            raise TypeError("keys must be a list (or another iterable) of keys, not one key; write [key]")
        return map(self.packed_key, keys)

    def parts(self, columns: tuple[Column, ...], values: tuple[Any, ...], is_whole: bool = False) -> Key:
        """The parts of keys for values of the first columns, or of all. Errors: TypeError, ValueError."""
        if len(values) > len(columns) or (is_whole and len(values) < len(columns)):
            raise ValueError(
                f"table {self.layout.name!r}: {values!r:.200} does not have a value for each of {described(columns)}, "
                "in a tuple"
            )
        try:
            return tuple(map(self._part if self._nested else self.records.part, columns, values, strict=False))
        except TypeError as error:
            raise TypeError(f"table {self.layout.name!r}: {error}") from None

    def _part(self, column: Column, value: Any) -> Any:
        return self._nested[str(column)].part(value) if column.path else self.records.part(column, value)

    def row(self, record: R | None) -> Row:
        """The row of a record. Errors: TypeError; CodecError if data would be lost."""
        if record is None:
            raise TypeError("a record is needed, not None: a function must return the changed record")
        try:
            row = filled(self.records.row(record), self.records.explicit)
            for nested in self._serialized:
                nested.check(self.records._read_row(row), row)
            return row
        except (TypeError, CodecError) as error:
            key = ", ".join(repr(self.records.value_in(record, column)) for column in self.key)
            which = f"row ({key:.200}) of " * isinstance(record, self.records.kind)
            error.args = (f"{which}table {self.layout.name!r}: {error}",)
            raise

    def check_nested(self, key: bytes, row: Row) -> None:
        """Errors: CodecError if a serializer hides a nested field of a declared index in a stored row."""
        try:
            for nested in self._serialized:
                nested.check(self.records._read_row(row), row)
        except CodecError as error:
            raise self.layout.unfit(key, f"does not fit an index: {error}") from None

    def completed(self, key: bytes, row: Row, defaults: Row) -> Row:
        """A row with those of the defaults that it needs. Errors: CodecError."""
        missing = {name: value for name, value in defaults.items() if name not in row}
        return self.with_defaults(key, row, missing) if missing else row

    def with_defaults(self, key: bytes, row: Row, defaults: Row) -> Row:
        """A row with the defaults of indexed fields that it lacks. Errors: CodecError if they change its record."""
        if self.records.differ(row, row | defaults):
            raise self.layout.unfit(key, "would read back as another record with the defaults of its indexed fields")
        return row | defaults

    def key_of(self, row: Row) -> bytes:
        """The primary key of a row."""
        return key_of(self.key, row)

    def changed(self, function: Callable[[R], R], key: bytes, old: Row) -> tuple[Row, R]:
        """The row and record that a caller's function makes of an upgraded row. Errors: CodecError; TypeError."""
        record = function(self.record(key, msgspec.json.encode(old)))
        return self.records.keeping_unknown(old, self.row(record)), record

    def upgraded(self, key: bytes | None, version: int, row: Row) -> Row:
        """A stored row in the form of this version. Errors: CodecError; TableError if its version is later."""
        self.check_version(version)
        try:
            row = self.versions.row(version, row)
        except ValueError as error:
            raise self.layout.unfit(key, str(error)) from error
        if not self._defaults or filled(row, self._defaults) is row:
            return row
        return filled(row, {name: paths for name, paths in self._defaults.items() if not self._finds(name, row)})

    def _finds(self, name: str, row: Row) -> bool:
        """True if a row lacks a field, but has its value elsewhere: under another name, or for a validator."""
        if name in row:
            return False
        if any(self._read_names.get(each) == name or self._former_names.get(each) == name for each in row):
            return True
        field = next(field for field in self.fields if field.name == name)
        may_read = field.default is not UNSET and reads_unknown_fields(self.records.kind)
        return may_read and self.records.differ(row, row | {name: field.default})

    def misread(self, version: int, stored: Row, row: Row) -> str:
        """The rest of a sentence about a row in which the class takes a value for another, or "". ``row``: upgraded."""
        recorded, pairs = self._misread
        if pairs and version < recorded < self.versions.current:
            version, stored = recorded, self.versions.row(version, stored, recorded)
        for known, own in pairs if version <= recorded else ():
            name = own.name
            before, after = (filled(each, {name: known.first_defaults}).get(name) for each in (stored, row))
            if not self.versions.sets(version, name) and (why := misread_value(known, own, before, after)):
                return (
                    f"is misread, because {why}: store it as before, or convert {name} in the upgrade to a new version"
                )
        return ""

    def as_written(self, row: Row, record: R) -> Row:
        """The fields that the record of an upgraded row has, with its values."""
        try:
            return self.records._row(record)
        except Exception:  # a class may read what it cannot write
            return row

    def record(self, key: bytes | None, json: bytes, records: RecordType[Any] | None = None) -> R:
        """The record of an upgraded row, by default of the declared class. Errors: CodecError."""
        try:
            if records is None and (self._former_names or self._replaced[0]):
                self._check_former_names(msgspec.json.decode(json))
            return (records or self.records).decode(json)
        except Exception as error:
            raise self._invalid(key, json, records or self.records, error) from error

    def _invalid(self, key: bytes | None, json: bytes, records: RecordType[Any], cause: Exception) -> CodecError:
        error = self.layout.unfit(key, f"is not a valid {records.kind.__name__}: {cause}")
        error.data = json
        return error

    def _check_former_names(self, row: Row) -> None:
        """Errors: ValueError if the class would ignore a stored value, and take its field's default."""
        differ = self.records.differ
        for former, name in self._former_names.items():
            if former in row and name not in row:
                rest = {each: value for each, value in row.items() if each != former}
                if not differ(rest, row) and differ(rest, rest | {name: row[former]}):
                    raise ValueError(f"it has {former}, which the class now calls {name}: rename it in an upgrade")
        lacking, added = self._replaced
        if (unread := [name for name in lacking if name in row]) and (
            new := [name for name in added if name not in row]
        ):
            raise ValueError(f"it has {unread[0]}, which the class lacks, and no {new[0]}: {_RENAME}")

    def decode(self, key: bytes | None, data: bytes) -> R:
        """The record of a stored value. Errors: CodecError; TableError as upgraded."""
        kind, head = self._plain_kind, self._head
        try:
            if kind is not None and data[: len(head)] == head:
                json = data if head == b"{" else self.layout.json_of(key, data)
                try:
                    record = self.records.decode(json)
                except Exception as error:
                    raise self._invalid(key, json, self.records, error) from error
            else:
                record = self.record(key, json := self._upgraded_json(key, data))
            if type(record) is not kind:
                self._check_stable(key, record, json)
            return record
        except CodecError as error:
            error.data = data
            raise

    def decode_all(self, keys: list[bytes], rows: list[bytes]) -> list[R]:
        """``decode`` for each row; in one pass if they need nothing but the decoder of their class."""
        kind = self._plain_kind
        if kind is None or self._head != b"{" or not rows or not b"{" <= min(rows) <= max(rows) < b"|":
            return list(map(self.decode, keys, rows, strict=False))
        records: list[R] = []
        try:
            records.extend(map(self.records.decode, rows))
            if len(records) < len(rows):
                raise StopIteration  # a validator has raised it, and so has ended the map
        except Exception as error:
            at = min(len(records), len(rows) - 1)
            raise self._invalid(keys[at], rows[at], self.records, error) from error
        for key, record, row in zip(keys, records, rows, strict=True) if set(map(type, records)) != {kind} else ():
            if type(record) is not kind:
                self._check_stable(key, record, row)
        return records

    def _upgraded_json(self, key: bytes | None, data: bytes) -> bytes:
        if self.versions.current == 1 and not data.startswith(b"[") and not self._misread[1] and not self._defaults:
            return data
        version, stored = self.layout.versioned_row(key, data)
        row = self.upgraded(key, version, stored)
        if version < self.versions.current and row != self.upgraded(key, version, stored):
            raise self.layout.unfit(key, CHANGING.format(version))
        if why := self.misread(version, stored, row):
            raise self.layout.unfit(key, why)
        return data if row is stored and not data.startswith(b"[") else msgspec.json.encode(row)

    def unstable(self, record: R, json: bytes) -> str:
        """The rest of a sentence about a row whose next read would give another record, or ""."""
        path = changing_default(record, json, self.records.decode)
        return f"lacks the field {path}, whose default_factory gives a changing value: {_SAVE}" if path else ""

    def _check_stable(self, key: bytes | None, record: R, json: bytes) -> None:
        if why := self.unstable(record, json):
            error = self.layout.unfit(key, why)
            error.data = json
            raise error


def as_tuple(values: Any) -> tuple[Any, ...]:
    """One value may stand for a tuple of one."""
    return values if isinstance(values, tuple) else (values,)
