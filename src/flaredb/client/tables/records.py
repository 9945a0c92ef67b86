"""Translates between rows and the records of a dataclass, a msgspec Struct or a Pydantic model."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, is_dataclass
from difflib import get_close_matches
from enum import Flag
from typing import Any, Generic, TypeVar
from uuid import UUID

import msgspec
from msgspec import NODEFAULT, UNSET, inspect

from flaredb.client.tables.filling import filled
from flaredb.client.tables.stored import TYPES, Column, Defaults, Field, Row
from flaredb.client.views.unknown_fields import differ, keeping_unknown
from flaredb.errors import CodecError
from flaredb.support.numpy_scalars import python_scalar
from flaredb.tuples import pack
from flaredb.values.changes import changes
from flaredb.values.checks import Checked, settled
from flaredb.values.formats import real_time, time_base, to_builtin
from flaredb.values.models import is_model, model_of

R = TypeVar("R")


_COLLECTIONS = (list, tuple, set, frozenset, dict)
_SAMPLES: dict[str, tuple[Any, Any]] = {
    **dict.fromkeys(("str", "utf8", "bytes"), ("abcd", "efgh")),
    **dict.fromkeys(("int", "float"), (1, 2)),
    "bool": (False, True),
    "decimal": ("1", "2"),
    "uuid": (str(UUID(int=1)), str(UUID(int=2))),
    "date": ("2001-01-01", "2002-02-02"),
    "datetime": ("2001-01-01T00:00:00Z", "2002-02-02T00:00:00Z"),
}
"""Two values of each type of column, as they are in a row."""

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

    decode: Callable[[bytes], R]
    """Makes the record of a stored row. Errors: whatever the class raises."""

    _has_serializers = False

    explicit: Defaults
    """Its defaults that rows must have although the class omits them, because a row that lacks them has others."""

    def __init__(self, kind: type[R]) -> None:
        self.kind = kind
        info = inspect.type_info(kind)
        assert isinstance(info, inspect.DataclassType | inspect.StructType)
        if getattr(info, "array_like", False):
            raise TypeError(f"{kind.__name__} is array_like, but a table needs the names of its fields")
        self._fields = {
            each.name: _Field(each.encode_name, each.type, each.default, each.default_factory) for each in info.fields
        }
        self._stored_names = {each.encode_name for each in info.fields}
        self._checked = Checked(msgspec.json, kind)
        self.decode = self._checked.decode
        self._columns: dict[str, Column] = {}
        self.explicit = {}

    def encode(self, record: R) -> bytes:
        """The stored row of a record. Errors: as row."""
        return msgspec.json.encode(self.row(record))

    def row(self, record: R) -> Row:
        """The row of a record, as its class reads it. Errors: TypeError; CodecError if its meaning would change."""
        if not isinstance(record, self.kind):
            raise TypeError(f"this table takes records of {self.kind.__name__}, not {type(record).__name__}")
        try:
            row, read = self._read_back(record)
            if read is not record:
                row = self._row(read)
                self._check_columns(self.decode(msgspec.json.encode(row)), row)
            elif self._has_serializers:
                self._check_columns(record, row)
        except (ValueError, msgspec.DecodeError) as error:
            raise CodecError(
                f"this {type(record).__name__} could not be read back, so it was not written: {error}"
            ) from error
        return row

    def _read_back(self, record: R) -> tuple[Row, R]:
        """The row of a record as it is; and the record, or what the class computes of it. Errors: ValueError."""
        read = self._checked.check(record, data := self._checked.encode(record))
        return self._completed(record, data) if read is record else {}, read

    def _row(self, record: R) -> Row:
        return self._completed(record, self._checked.encode(record))

    def _completed(self, record: R, data: bytes) -> Row:
        """With the defaults that a Struct omits."""
        row: Row = msgspec.json.decode(data)
        if row.keys() >= self._stored_names:
            return row
        for name, field in self._fields.items():
            if field.stored_name not in row and (omitted := getattr(record, name, UNSET)) is not UNSET:
                row[field.stored_name] = self._plain(omitted)
        return row

    def _check_columns(self, record: R, row: Row) -> None:
        """Errors: ValueError unless a query for the record's own values would find it."""
        for name, column in self._columns.items():
            given = getattr(record, name, UNSET)
            if column.name in row:
                try:
                    stored = {pack((part,)) for part in column.parts(row)}
                except TypeError:  # the key or the index reports that
                    continue
                with suppress(TypeError):
                    if stored == {
                        pack((self.part(column, item),)) for item in (given or () if column.each else [given])
                    }:
                        continue
                raise ValueError(f"its JSON has another value of {name} than a query would look for")

    def value_in(self, record: R, column: Column) -> Any:
        """What a record has in the field of a column."""
        return next(getattr(record, name, None) for name, each in self._columns.items() if each.name == column.name)

    def part(self, column: Column, value: Any) -> Any:
        """The part of a key for a value in a query. Errors: TypeError."""
        if column.type == "bytes" and isinstance(value, str):  # it would be taken for base64, as in a row
            raise TypeError(f"{value!r:.80} does not fit the field {column}")
        return column.part(real_time(python_scalar(value)))

    def key_values(self, columns: tuple[Column, ...], stored: tuple[Any, ...]) -> tuple[Any, ...]:  # noqa: ARG002
        """The values with which a query finds the key that has these stored ones."""
        return stored

    def keeping_unknown(self, old: Row, new: Row) -> Row:
        """``new`` with the fields of ``old`` that this class does not know. Errors: CodecError if that is ambiguous."""
        merged: Row = keeping_unknown(old, self.seen(old), new, self._read_row, self.kind.__name__)
        return merged

    def differ(self, row: Row, longer: Row) -> bool:
        """True if more fields make another record of a row. Errors: CodecError if they make it invalid."""
        return differ(row, longer, self._read_row, self.kind.__name__)

    def _read_row(self, row: Row) -> Any:
        return self.decode(msgspec.json.encode(row))

    def seen(self, old: Row) -> Row:
        """What is left of a row after this class has read and written it."""
        try:
            return filled(self._row(self.decode(msgspec.json.encode(old))), self.explicit)
        except Exception:  # a row that does not decode can still be replaced
            return {field.stored_name: None for field in self._fields.values()}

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
        self._columns[name] = Column(field.stored_name, self.key_type(names, where), each, self._default(field))
        return self._columns[name]

    @staticmethod
    def key_type(names: set[str], where: str) -> str:
        """The type of a column whose values have these types. Errors: TypeError."""
        if len(names) != 1 or not names <= {*TYPES, "utf8"}:
            raise TypeError(
                f"{where} cannot be part of a key: it needs exactly one of the types {', '.join(TYPES)}, or an enum "
                "of one, and may also be None"
            )
        return names.pop()

    @property
    def has_hooks(self) -> bool:
        """True if code of the class may change a record when it is read."""
        return hasattr(self.kind, "__post_init__") or is_model(self.kind)

    def derives(self, column: Column, row: Row) -> bool:
        """True if the class gives a field of this row its value, whatever is stored there."""
        value = row.get(column.name)
        rest = {name: each for name, each in row.items() if name != column.name}
        other = next(each for each in _SAMPLES[column.type] if each != value and [each] != value)
        with suppress(Exception):
            return bool(self._seen_value(rest | {column.name: [other] if column.each else other}, column) == value)
        with suppress(Exception):  # the class refuses that sample
            return column.default != value == self._seen_value(rest, column) and column.default is not UNSET
        return False

    def _seen_value(self, row: Row, column: Column) -> Any:
        """A field of a row after this class has read and written it. Errors: whatever the class raises."""
        return self._row(self.decode(msgspec.json.encode(row)))[column.name]

    def stored_fields(self) -> tuple[Field, ...]:
        """What the table's definition says of the fields."""
        return tuple(map(self._stored_field, self._fields.values()))

    def _stored_field(self, field: _Field) -> Field:
        try:
            default = self._default(field)
        except Exception:  # it has no JSON of its own
            default = UNSET
        required = field.default is NODEFAULT and field.factory not in _COLLECTIONS
        try:
            info = field.type if isinstance(field.type, inspect.Type) else inspect.type_info(field.type)
            infos = _alternatives(info)
            if each := all(isinstance(one, inspect.CollectionType) for one in infos):
                infos = [item for one in infos for item in _alternatives(getattr(one, "item_type"))]  # noqa: B009
            names = {found for one in infos for found in self._type_names(one)}
        except Exception:  # a type that only Pydantic understands
            return Field(field.stored_name, "json", False, True, required, default)
        if len(names) != 1 or not names <= {*TYPES, "utf8"}:
            return Field(field.stored_name, "json", False, _admits_none(info), required, default)
        choices = tuple(value for one in infos for value in _choices(one)) if all(map(_choices, infos)) else ()
        return Field(field.stored_name, names.pop(), each, _admits_none(info), required, default, choices)

    def _default(self, field: _Field) -> Any:
        """As it is in a row; UNSET if the field has no constant one."""
        default = field.factory() if field.factory in _COLLECTIONS else field.default
        return UNSET if default is NODEFAULT or default is UNSET else self._plain(default)

    def _type_names(self, info: inspect.Type) -> set[str]:
        if isinstance(info, inspect.EnumType):
            return {type(member.value).__name__ for member in info.cls}
        if isinstance(info, inspect.LiteralType):
            return {type(value).__name__ for value in info.values if value is not None}
        if base := time_base(getattr(info, "cls", None)):
            return {base.__name__}
        return {_NAMES.get(type(info), "")}

    def _plain(self, value: Any) -> Any:
        return msgspec.json.decode(msgspec.json.encode(value, enc_hook=to_builtin))


class _PydanticType(RecordType[R]):
    """Rows have the names of fields, not their aliases."""

    def __init__(self, kind: Any) -> None:
        self.kind = kind
        self._model = model_of(kind)
        self.decode = self._model.decode
        self._columns = {}
        self.explicit = {}
        self._fields = {
            name: _Field(
                name,
                each.annotation,
                NODEFAULT if each.is_required() or each.default_factory else each.default,
                each.default_factory,
            )
            for name, each in kind.__pydantic_fields__.items()
        }

    def _read_back(self, record: R) -> tuple[Row, R]:
        row, read = self._model.checked(record)
        if found := changes(record, read, trusts_eq := self._model.trusts_eq):
            return row, settled(read, found, lambda value: self._model.checked(value)[1], trusts_eq)
        return row, record

    def _row(self, record: R) -> Row:
        row: Row = self._model.plain(record)
        return row

    @property
    def _has_serializers(self) -> bool:  # type: ignore[override]
        return self._model.has_serializers

    def part(self, column: Column, value: Any) -> Any:
        """A value of the field is looked for as its serializer stores it. Any other is taken for that stored form."""
        if self._has_serializers and (value := python_scalar(value)) is not None:
            for wrap in (list, set, frozenset, tuple) if column.each else (None,):
                if (stored := self._model.stored(column.name, wrap([value]) if wrap else value)) is not UNSET:
                    return column.parts({column.name: stored})[0]
        return super().part(column, value)

    def key_values(self, columns: tuple[Column, ...], stored: tuple[Any, ...]) -> tuple[Any, ...]:
        """``part`` would serialize a stored form again if it has the type of its field, as base64 has."""
        if not self._has_serializers or len(columns) != len(stored):
            return stored
        return tuple(map(self._unserialized, columns, stored, strict=False))

    def _unserialized(self, column: Column, stored: Any) -> Any:
        with suppress(Exception):  # a validator may raise anything
            if self.part(column, stored) != (part := column.part(stored)):
                json = msgspec.json.encode(stored.decode() if column.type == "utf8" else stored)
                if self.part(column, value := self._model._validator(column.name).validate_json(json)) == part:
                    return value
        return stored

    def _type_names(self, info: inspect.Type) -> set[str]:
        if isinstance(info, inspect.BytesType):
            config = getattr(self.kind, "model_config", None) or getattr(self.kind, "__pydantic_config__", {})
            return {"utf8" if config.get("ser_json_bytes", "utf8") == "utf8" else ""}
        if isinstance(info, inspect.CustomType) and not time_base(info.cls):  # such as AwareDatetime and EmailStr
            from pydantic import TypeAdapter

            schema = TypeAdapter(info.cls).json_schema(mode="serialization")
            text = {"date-time": "datetime", "date": "date"}.get(schema.get("format", ""), "str")
            return {text if schema.get("type") == "string" else ""}
        return super()._type_names(info)

    def _plain(self, value: Any) -> Any:
        from pydantic_core import to_jsonable_python

        return to_jsonable_python(value, by_alias=False)


def record_type[R](kind: type[R]) -> RecordType[R]:
    """The translation for a class. Errors: TypeError."""
    if is_model(kind):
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


def _admits_none(info: inspect.Type) -> bool:
    if isinstance(info, inspect.Metadata):
        return _admits_none(info.type)
    if isinstance(info, inspect.UnionType):
        return any(map(_admits_none, info.types))
    return isinstance(info, inspect.NoneType | inspect.AnyType) or None in getattr(info, "values", ())


def _choices(info: inspect.Type) -> list[Any]:
    if isinstance(info, inspect.EnumType):
        return [] if issubclass(info.cls, Flag) else [member.value for member in info.cls]
    return [value for value in info.values if value is not None] if isinstance(info, inspect.LiteralType) else []
