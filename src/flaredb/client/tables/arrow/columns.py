"""The Arrow type for a field of a table, and the field for an Arrow type."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import MAXYEAR, MINYEAR, UTC, datetime
from itertools import chain
from operator import attrgetter
from typing import Any

import msgspec
import pyarrow as pa

from flaredb.client.tables.exact_values import kind_of
from flaredb.client.tables.stored import Field

METADATA = b"flaredb"
"""In the metadata of a column: its Field, because text may stand for JSON or a UUID. Of a schema: its Origin."""

DIGITS_MAX = 38
"""Polars has no wider decimals, and DuckDB reads them as floats."""

_TYPES = {
    **dict.fromkeys(("str", "uuid", "json"), pa.string()),
    "int": pa.int64(),
    "float": pa.float64(),
    "bool": pa.bool_(),
    "bytes": pa.binary(),
    "decimal": pa.decimal128(DIGITS_MAX, 0),
    "date": pa.date32(),
    "datetime": pa.timestamp("us"),
    "time": pa.time64("us"),
    "timedelta": pa.duration("us"),
}
_AWARE = pa.timestamp("us", "UTC")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

_FAMILIES = {
    "str": ("string", "large_string", "string_view"),
    "bytes": ("binary", "large_binary", "binary_view", "fixed_size_binary"),
    "int": ("integer",),
    "float": ("floating",),
    "bool": ("boolean",),
    "decimal": ("decimal",),
    "date": ("date",),
    "datetime": ("timestamp",),
    "time": ("time",),
    "timedelta": ("duration", "interval"),
    "array": ("list", "large_list", "fixed_size_list", "list_view", "large_list_view"),
    "object": ("struct", "map"),
}


class Origin(msgspec.Struct):
    """The table whose rows FlareDB has made Arrow data of."""

    table: str
    version: int
    is_stored: bool
    """The values are those of rows, after any serializer, and not those of attributes."""

    def schema(self, columns: Iterable[ColumnEncoder]) -> Any:
        """The schema for these columns."""
        return pa.schema([each.arrow_field() for each in columns], {METADATA: msgspec.json.encode(self)})


def origin_of(schema: Any) -> Origin | None:
    """None for the data of another program."""
    with suppress(KeyError, ValueError):
        return msgspec.json.decode((schema.metadata or {})[METADATA], type=Origin)
    return None


class ColumnEncoder:
    """Makes the arrays of one column. Its type widens to hold all values so far, and in the last resort is text.

    A definition does not tell the scale of decimals, the size of integers, or always the zone of datetimes.
    """

    def __init__(self, name: str, field: Field) -> None:
        self.name = name
        self.field = field
        self.kind = kind_of(field)
        self.why_text = ""
        """Why the column cannot have the type of its field."""
        self._item_type = _AWARE if field.zone == "aware" else _TYPES[self.kind]
        self._are_aware: set[bool] = set()
        self._whole_digits = 0

    @property
    def type(self) -> Any:
        """The Arrow type that holds all values so far."""
        return pa.list_(self._item_type) if self.field.each else self._item_type

    def arrow_field(self) -> Any:
        """The column in a schema."""
        field = self.field
        noted = Field("", field.type, field.each, detail=field.detail, encodings=field.encodings)
        return pa.field(self.name, self.type, metadata={METADATA: msgspec.json.encode(noted)})

    def array(self, values: list[Any]) -> Any:
        """The array for Python values of the field's type. UUIDs and JSON are given as text."""
        if not self.why_text:
            try:
                return self._typed(values)
            except (OverflowError, pa.ArrowInvalid):
                self.why_text = "a value is outside the range of Arrow's type"
            except _UntypedError as error:
                self.why_text = str(error)
            self._item_type = pa.string()
        return pa.array(_texts(msgspec.to_builtins(values)), self.type)

    def _items(self, values: list[Any]) -> Iterable[Any]:
        return chain.from_iterable(filter(None, values)) if self.field.each else values

    def _typed(self, values: list[Any]) -> Any:
        items = self._items(values)
        if self.kind == "decimal":
            self._fit_decimals(items)
        elif self.kind in ("datetime", "time"):
            return self._times(values, set(map(attrgetter("tzinfo"), filter(None, items))))
        elif self.kind == "int":
            with suppress(OverflowError):
                return pa.array(values, self.type)
            self._item_type = _TYPES["decimal"]
        return pa.array(values, self.type)

    def _fit_decimals(self, items: Iterable[Any]) -> None:
        scale, last = self._item_type.scale, None
        for number in items:
            if number is not None:
                if last is None or not number.same_quantum(last):
                    if not number.is_finite():
                        raise _UntypedError(f"Arrow's decimals cannot hold {number}")
                    scale, last = max(scale, -number.as_tuple().exponent), number
                if number.adjusted() >= self._whole_digits:
                    self._whole_digits = number.adjusted() + 1
        if self._whole_digits + scale > DIGITS_MAX:
            raise _UntypedError(f"its decimals need more than {DIGITS_MAX} digits")
        self._item_type = pa.decimal128(DIGITS_MAX, scale)

    def _times(self, values: list[Any], zones: set[Any]) -> Any:
        self._are_aware.update(zone is not None for zone in zones)
        if self.kind == "time" and True in self._are_aware:
            raise _UntypedError("Arrow's times of day have no zone")
        if len(self._are_aware) > 1:
            raise _UntypedError("it has both naive and aware datetimes")
        if zones:
            self._item_type = _TYPES[self.kind] if None in zones else _AWARE
        if not zones or None in zones:
            return pa.array(values, self.type)
        if zones != {UTC}:
            for moment in filter(None, self._items(values)):
                if moment.year in (MINYEAR, MAXYEAR):
                    moment.astimezone(UTC)  # OverflowError if Python could not read it back
        if self.field.each:
            return pa.array(values, self.type)
        # pyarrow takes ten times as long for an aware datetime as for a duration.
        return pa.array([each and each - _EPOCH for each in values], _TYPES["timedelta"]).view(_AWARE)


class _UntypedError(Exception):
    """No Arrow type holds all values of a column."""


def _texts(value: Any) -> Any:
    return list(map(_texts, value)) if isinstance(value, list | tuple) else None if value is None else str(value)


def family_of(kind: Any) -> str:
    """What an Arrow type holds, in the words of Field.type and Field.detail; "" if that is unknown."""
    if isinstance(kind, pa.BaseExtensionType):
        known = {"arrow.uuid": "uuid", "arrow.json": "json", "arrow.bool8": "bool"}
        return known.get(kind.extension_name) or family_of(kind.storage_type)
    if pa.types.is_dictionary(kind) or pa.types.is_run_end_encoded(kind):
        return family_of(kind.value_type)
    found = (name for name, tests in _FAMILIES.items() if any(getattr(pa.types, f"is_{t}")(kind) for t in tests))
    return next(found, "")


def field_of(column: Any) -> Field:
    """The field that holds the values of a column of an Arrow schema."""
    kind = column.type
    if each := family_of(kind) == "array":
        kind = kind.value_type
    family = family_of(kind)
    zone = ("aware" if kind.tz else "naive") if pa.types.is_timestamp(kind) else ""
    with suppress(KeyError, ValueError):
        noted = msgspec.json.decode((column.metadata or {})[METADATA], type=Field)
        is_widened = family == "str" or (noted.type == "int" and kind == _TYPES["decimal"])
        if noted.each == each and (is_widened or family == family_of(_TYPES[kind_of(noted)])):  # or it was cast since
            return msgspec.structs.replace(noted, name=column.name, nullable=column.nullable, zone=zone)
    if family in ("", "json", "time", "timedelta", "array", "object"):
        return Field(
            column.name, "json", False, column.nullable, detail="array" if each else family.replace("json", "")
        )
    return Field(column.name, family, each, column.nullable, zone=zone)
