"""Compares a value with what its bytes read back as."""

import dataclasses
import re
from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from flaredb.support.numpy_scalars import python_scalar
from flaredb.tuples import pack

LEAVES = frozenset({str, int, float, bool, bytes, type(None), datetime, date, UUID, Decimal})
"""Values of these types have no parts, so == is enough."""

_BYTES = (bytes, bytearray, memoryview)
SEQUENCES = (list, tuple, deque)
COLLECTIONS = (*SEQUENCES, set, frozenset)


class Difference(NamedTuple):
    """A part of a value that does not read back equal."""

    path: str
    given: Any
    read: Any

    def __str__(self) -> str:
        """Without the values, which may be secrets."""
        given, read = type(self.given).__name__, type(self.read).__name__
        where = f" of {self.path.removeprefix('.')}" if self.path else ""
        if given == read and isinstance(self.given, datetime | time):
            given, read = (f"the time zone {zone_of(it) or it.tzinfo}" for it in (self.given, self.read))
        return f"it reads back with another value{where}" + (f" ({read} in place of {given})" if given != read else "")


def differences(given: Any, read: Any, path: str = "") -> Iterator[Difference]:
    """The parts that differ, whatever a record's own ``__eq__`` says."""
    if given is read or (type(given) in LEAVES and given == read):
        return
    fields, read_fields = fields_of(given), fields_of(read)
    if fields is not None and read_fields is not None:
        if class_of(given) is not class_of(read) or fields.keys() != read_fields.keys():
            yield Difference(path, given, read)
        else:
            for name, part in fields.items():
                yield from differences(part, read_fields[name], f"{path}.{name}")
    elif isinstance(given, Mapping) and isinstance(read, Mapping) and given.keys() == read.keys():
        for key in given:
            yield from differences(given[key], read[key], f"{path}[{key!r:.40}]")
    elif any(isinstance(given, each) and isinstance(read, each) for each in SEQUENCES) and len(given) == len(read):
        for at in range(len(given)):
            yield from differences(given[at], read[at], f"{path}[{at}]")
    elif not is_equal(given, read):
        yield Difference(path, given, read)


def zone_of(value: Any) -> str:
    """What == ignores of a time: its offset and the name of its zone. "" for UTC, and for a value without a zone."""
    if isinstance(value, datetime) and value.fold and value.tzinfo is None:
        with suppress(ValueError, OverflowError):
            return "of the repeated hour" * (value.timestamp() != value.replace(fold=0).timestamp())
    if not isinstance(value, datetime | time) or value.tzinfo is None:
        return ""
    offset, name = value.strftime("%z"), str(value.tzinfo)
    with suppress(NotImplementedError, AttributeError):  # a program's own class may need a date, or have no names
        if value.tzinfo.utcoffset(None) is not None:  # it is fixed
            name = re.sub(r"^(UTC|Z$)?([+-][\d:.]+)?$", "", value.tzname() or "")
    return f"{name} {offset}".strip() if name or value.utcoffset() else ""


def fields_of(value: Any) -> dict[str, Any] | None:
    """The fields that count when a record is compared; None if it is no record."""
    kind: Any = type(value)
    if (names := field_names(kind, True)) is None:
        return None
    fields = {name: getattr(value, name, msgspec.UNSET) for name in names}
    return fields | extra if (extra := getattr(value, "__pydantic_extra__", None)) else fields


@lru_cache(maxsize=1024)
def field_names(kind: Any, only_compared: bool = False) -> tuple[str, ...] | None:
    """Of a Struct, a Pydantic model, a dataclass or a class of attrs; None for other classes."""
    for attribute in ("__struct_fields__", "__pydantic_fields__"):
        if hasattr(kind, attribute):
            return tuple(getattr(kind, attribute))
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind) if field.compare or not only_compared)
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(field.name for field in kind.__attrs_attrs__ if field.eq or not only_compared)
    return None


def class_of(record: Any) -> Any:
    """Pydantic's Box[int] is a Box."""
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def is_equal(given: Any, read: Any) -> bool:
    """Like ==, but NaN equals itself, and objects without a value count by their type."""
    given = python_scalar(given)
    if isinstance(given, Decimal) and given.is_nan():  # == raises for a signalling one
        return isinstance(read, Decimal) and read.is_nan()
    if isinstance(given, datetime) and isinstance(read, datetime):
        is_same = given == read or pack((given,)) == pack((read,))  # == is false in an hour that the zone repeats
        return is_same and getattr(given, "nanosecond", 0) == getattr(read, "nanosecond", 0)
    has_value = (
        isinstance(given, (Hashable, Mapping, *_BYTES, *COLLECTIONS)) and type(given).__eq__ is not object.__eq__
    )
    if has_value or isinstance(given, Enum):
        return bool(given == read or (given != given and read != read))  # NaN
    return type(given) is type(read)  # it cannot be compared
