"""Translates between rows and the records of a dataclass, a msgspec Struct or a Pydantic model."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, is_dataclass
from datetime import datetime
from difflib import get_close_matches
from enum import Enum
from typing import Any, Generic, TypeVar

import msgspec
from msgspec import NODEFAULT, UNSET, inspect

from flaredb import codecs
from flaredb.client.core.errors import CodecError
from flaredb.client.tables.stored import TYPES, Column, Row
from flaredb.tuples import pack

R = TypeVar("R")

_COLLECTIONS = (list, tuple, set, frozenset, dict)
_NAMES = {
    inspect.StrType: "str",
    inspect.IntType: "int",
    inspect.FloatType: "float",
    inspect.BoolType: "bool",
    inspect.BytesType: "bytes",
    inspect.UUIDType: "uuid",
    inspect.DateTimeType: "datetime",
    inspect.DateType: "date",
    inspect.DecimalType: "decimal",
}


@dataclass(frozen=True)
class _Field:
    stored_name: str
    type: Any
    """An annotation, or what msgspec has made of it."""

    default: Any
    factory: Any


class RecordType(Generic[R]):
    """The records of a dataclass or Struct. ``record_type`` makes one."""

    def __init__(self, kind: type[R]) -> None:
        self.kind = kind
        info = inspect.type_info(kind)
        assert isinstance(info, inspect.DataclassType | inspect.StructType)
        if getattr(info, "array_like", False):
            raise TypeError(f"{kind.__name__} is array_like, but a table needs the names of its fields")
        self._fields = {
            each.name: _Field(each.encode_name, each.type, each.default, each.default_factory) for each in info.fields
        }
        self._codec = codecs.json(kind)
        self._columns: dict[str, Column] = {}

    def decode(self, data: bytes) -> R:
        """The record of a stored row. Errors: whatever the class raises."""
        return self._codec.decode_value(data)

    def encode(self, record: R) -> bytes:
        """The stored row of a record. Errors: as row."""
        return msgspec.json.encode(self.row(record))

    def row(self, record: R) -> Row:
        """The row of a record. Errors: TypeError; CodecError if it could not be read back."""
        if not isinstance(record, self.kind):
            raise TypeError(f"this table takes records of {self.kind.__name__}, not {type(record).__name__}")
        try:
            return self._checked_row(record)
        except ValueError as error:
            raise CodecError(
                f"this {self.kind.__name__} could not be read back, so it was not written: {error}"
            ) from error

    def _checked_row(self, record: R) -> Row:
        data = self._codec.encode_value(record)
        read = self.decode(data)
        for name, column in self._columns.items():
            given, found = getattr(record, name, UNSET), getattr(read, name, UNSET)
            if given != found and _packed(column, given) != _packed(column, found):
                raise ValueError(f"its JSON gives another value of {name}")
        row: Row = msgspec.json.decode(data)
        for name, field in self._fields.items():
            if field.stored_name not in row and (omitted := getattr(record, name, UNSET)) is not UNSET:
                row[field.stored_name] = self._plain(omitted)
        return row

    def keeping_unknown(self, old: Row, new: Row) -> Row:
        """``new`` with the fields of ``old`` that this class does not know. Errors: CodecError if that is ambiguous."""
        merged: Row = self._merged(old, self._seen(old), new, "")
        return merged

    def keeping_newer(self, source: RecordType[Any], old: Row, new: Row) -> Row:
        """``new``, which a function has made of ``old`` as a ``source``, with the values that it could not see.

        A default is no such value, since every write stores it. Errors: CodecError where one cannot tell.
        """
        fields, kept = {field.stored_name: field for field in self._fields.values()}, {}
        for path in _replaced_unseen(old, source._seen(old), new):
            field = fields.get(path[0]) if len(path) == 1 else None
            if field and old[path[0]] == self._default(field):
                continue
            if not field or (callable(field.factory) and field.factory not in _COLLECTIONS and old.keys() - new.keys()):
                raise CodecError(
                    "this rewrite would replace a value that a newer program may have written: give "
                    f"{source.kind.__name__} the field {'.'.join(path)}, so that the function can choose"
                )
            kept[path[0]] = old[path[0]]
        return new | kept

    def _seen(self, old: Row) -> Row:
        """What is left of a row after this class has read and written it."""
        try:
            return self.row(self.decode(msgspec.json.encode(old)))
        except Exception:  # a row that does not decode can still be replaced
            return {field.stored_name: None for field in self._fields.values()}

    def _merged(self, old: Any, seen: Any, new: Any, path: str) -> Any:
        if not _has_more(old, seen) or type(new) is not type(old):
            return new
        if isinstance(old, list):
            if new[: len(seen)] != seen:
                raise CodecError(
                    f"the items of {path[1:]} have fields that {self.kind.__name__} does not know, and this change "
                    "could lose them: nothing was written; use the newer class"
                )
            return old + new[len(seen) :]
        known = {
            name: self._merged(old.get(name), seen.get(name), value, f"{path}.{name}") for name, value in new.items()
        }
        return known | {name: value for name, value in old.items() if name not in seen and name not in new}

    def column(self, name: str, each: bool) -> Column:
        """A field as a part of keys. Errors: ValueError for an unknown field, TypeError for one that has no order."""
        if not isinstance(name, str) or name not in self._fields:
            raise ValueError(f"{self.kind.__name__} has no field {name!r}{suggestion(name, self._fields)}")
        field, where = self._fields[name], f"the field {name} of {self.kind.__name__}"
        infos = _alternatives(field.type if isinstance(field.type, inspect.Type) else inspect.type_info(field.type))
        if any(isinstance(info, inspect.CollectionType) != each for info in infos):
            advice = "is not a list" if each else f"is a list: an index can have flaredb.Each({name!r})"
            raise TypeError(f"{where} {advice}")
        if each:
            infos = [item for info in infos for item in _alternatives(getattr(info, "item_type"))]  # noqa: B009
        names = {found for info in infos for found in self._type_names(info)}
        if len(names) != 1 or not names <= {*TYPES, "utf8"}:
            raise TypeError(
                f"{where} cannot be part of a key: it needs exactly one of the types {', '.join(TYPES)}, or an enum "
                "of one, and may also be None"
            )
        self._columns[name] = Column(field.stored_name, names.pop(), each, self._default(field))
        return self._columns[name]

    def _default(self, field: _Field) -> Any:
        """As it is in a row; UNSET if the field has no constant one."""
        default = field.factory() if field.factory in _COLLECTIONS else field.default
        return UNSET if default is NODEFAULT or default is UNSET else self._plain(default)

    def _type_names(self, info: inspect.Type) -> set[str]:
        if isinstance(info, inspect.EnumType):
            return {type(member.value).__name__ for member in info.cls}
        if isinstance(info, inspect.LiteralType):
            return {type(value).__name__ for value in info.values if value is not None}
        return {_NAMES.get(type(info), "")}

    def _plain(self, value: Any) -> Any:
        return msgspec.json.decode(msgspec.json.encode(value))


class _PydanticType(RecordType[R]):
    """Rows have the names of fields, not their aliases."""

    def __init__(self, kind: Any) -> None:
        from pydantic import TypeAdapter

        self.kind = kind
        self._adapter: Any = TypeAdapter(kind)
        self._columns = {}
        self._fields = {
            name: _Field(
                name,
                each.annotation,
                NODEFAULT if each.is_required() or each.default_factory else each.default,
                each.default_factory,
            )
            for name, each in kind.__pydantic_fields__.items()
        }

    def decode(self, data: bytes) -> R:
        record: R = self._adapter.validate_json(data, by_alias=False, by_name=True)
        return record

    def keeping_unknown(self, old: Row, new: Row) -> Row:
        """A validator may read a field that the model lacks, such as an earlier name. That one is not kept."""
        merged = super().keeping_unknown(old, new)
        if merged == new or not self._differ(new, merged):
            return merged
        kept = {name: value for name, value in merged.items() if not self._differ(new, new | {name: value})}
        if names := [name for name in new if name not in kept]:
            raise CodecError(f"stored fields in {', '.join(names)} would undo this write: remove them by a rewrite")
        return kept

    def _differ(self, one: Row, other: Row) -> bool:
        """True if both rows are records, but not the same."""
        try:
            first, second = (_comparable(self.decode(msgspec.json.encode(row))) for row in (one, other))
        except Exception:
            return False
        return bool(first != second)

    def _checked_row(self, record: R) -> Row:
        data = self._adapter.dump_json(record, by_alias=False, round_trip=True, warnings=False)
        given, read = _comparable(record), _comparable(self.decode(data))
        if changed := [name for name in given if given[name] != read.get(name)]:  # as a SecretStr or exclude=True does
            raise ValueError(f"its JSON gives another value of {', '.join(changed)}")
        row: Row = msgspec.json.decode(data)
        return row

    def _type_names(self, info: inspect.Type) -> set[str]:
        if isinstance(info, inspect.BytesType):
            config = getattr(self.kind, "model_config", None) or getattr(self.kind, "__pydantic_config__", {})
            return {"utf8" if config.get("ser_json_bytes", "utf8") == "utf8" else ""}
        if isinstance(info, inspect.CustomType):  # such as AwareDatetime and EmailStr
            schema = type(self._adapter)(info.cls).json_schema(mode="serialization")
            text = {"date-time": "datetime", "date": "date"}.get(schema.get("format"), "str")
            return {text if schema.get("type") == "string" else ""}
        return super()._type_names(info)

    def _plain(self, value: Any) -> Any:
        from pydantic_core import to_jsonable_python

        return to_jsonable_python(value, by_alias=False)


def record_type(kind: type[R]) -> RecordType[R]:
    """The translation for a class. Errors: TypeError."""
    if isinstance(kind, type) and hasattr(kind, "__pydantic_fields__"):
        return _PydanticType(kind)
    if isinstance(kind, type) and (is_dataclass(kind) or issubclass(kind, msgspec.Struct)):
        return RecordType(kind)
    raise TypeError(
        f"records must be of a dataclass, a msgspec.Struct or a model of Pydantic 2.11 or later, not {kind!r}"
    )


def suggestion(wrong: object, names: Iterable[str]) -> str:
    """The end of a message about an unknown name."""
    close = get_close_matches(str(wrong), list(names), 1)
    return f"; did you mean {close[0]!r}?" if close else f"; it has {', '.join(names) or 'none'}"


def _alternatives(info: inspect.Type) -> list[inspect.Type]:
    """The types of a union, except None."""
    if isinstance(info, inspect.Metadata):
        return _alternatives(info.type)
    if isinstance(info, inspect.UnionType):
        return [found for each in info.types for found in _alternatives(each)]
    return [] if isinstance(info, inspect.NoneType) else [info]


def _packed(column: Column, value: Any) -> set[bytes]:
    return {pack((column.part(item),)) for item in ((value or ()) if column.each else [value])}


def _comparable(value: Any) -> Any:
    """The content of a record, whatever its serializers make of it. Objects that cannot be compared count by type."""
    if names := getattr(type(value), "__pydantic_fields__", None) or getattr(type(value), "__dataclass_fields__", None):
        value = {name: getattr(value, name, None) for name in names} | (getattr(value, "model_extra", None) or {})
    if isinstance(value, Mapping):
        return {name: _comparable(item) for name, item in value.items()}
    if isinstance(value, list | tuple | deque):
        return [_comparable(item) for item in value]
    if isinstance(value, datetime):  # in an hour that its zone repeats, it equals no time of another zone
        return pack((value,))
    if isinstance(value, Enum):
        return _comparable(value.value)
    has_value = isinstance(value, Hashable) and type(value).__eq__ is not object.__eq__
    return value if has_value or isinstance(value, set) else type(value)


def _replaced_unseen(old: Any, seen: Any, new: Any) -> Iterator[tuple[str, ...]]:
    """The paths of the fields that ``seen`` lacks, and that differ between ``old`` and ``new``."""
    if isinstance(old, dict) and isinstance(seen, dict) and isinstance(new, dict):
        for name in old:
            if name in seen:
                yield from ((name, *path) for path in _replaced_unseen(old[name], seen[name], new.get(name)))
            elif name in new and new[name] != old[name]:
                yield (name,)


def _has_more(old: Any, seen: Any) -> bool:
    """True if ``old`` has a field, at any depth, that ``seen`` lacks."""
    if isinstance(old, dict) and isinstance(seen, dict):
        return any(name not in seen or _has_more(value, seen[name]) for name, value in old.items())
    return isinstance(old, list) and isinstance(seen, list) and len(old) == len(seen) and any(map(_has_more, old, seen))
