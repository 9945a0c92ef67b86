"""Compares a value with what its bytes read back as."""

from __future__ import annotations

import dataclasses
import sys
import warnings
from collections import deque
from collections.abc import Hashable, Iterable, Iterator, Mapping
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from flaredb.tuples import pack
from flaredb.values.errors import ChangedError, ConversionWarning

_SCALARS = frozenset({str, int, float, bool, bytes, type(None)})
_LEAVES = _SCALARS | {datetime, date, UUID, Decimal}
"""Values of these types have no parts, so == is enough."""

_BYTES = (bytes, bytearray, memoryview)
_SETS = (set, frozenset)
_COLLECTIONS = (list, tuple, deque, *_SETS)


class Difference(NamedTuple):
    """A part of a value that does not read back equal."""

    path: str
    given: Any
    read: Any
    is_conversion: bool = False
    """Only its type has changed."""

    def __str__(self) -> str:
        """Without the values, which may be secrets."""
        given, read = type(self.given).__name__, type(self.read).__name__
        where = f" of {self.path.removeprefix('.')}" if self.path else ""
        return f"it reads back with another value{where}" + (f" ({read} in place of {given})" if given != read else "")


def check_same(given: Any, read: Any, refuses: bool = True) -> None:
    """Warn if a part has only changed its type. Any other difference raises ChangedError if ``refuses``, or warns."""
    if (converted := conversion(given, read) if refuses else next(differences(given, read), None)) is not None:
        frame, level = sys._getframe(), 1
        while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("flaredb."):
            frame, level = frame.f_back, level + 1
        text = f"this {type(given).__name__} is written, but {converted}: make the value and its declared type agree"
        warnings.warn(text, ConversionWarning, stacklevel=level)


def conversion(given: Any, read: Any) -> Difference | None:
    """The first part that has only changed its type. Errors: ChangedError for any other difference."""
    if _are_equal_flat_records(given, read):
        return None
    first = None
    for difference in differences(given, read):
        if not difference.is_conversion:
            raise ChangedError(str(difference))
        first = first or difference
    return first


def differences(given: Any, read: Any, path: str = "", in_model: bool = False) -> Iterator[Difference]:
    """The parts that differ, whatever a record's own ``__eq__`` says.

    ``in_model``: Pydantic's serializers may make any text of a value, so text in its place is no mere conversion.
    """
    fields, read_fields = fields_of(given), fields_of(read)
    in_model = in_model or hasattr(type(given), "__pydantic_fields__")
    if fields is not None and read_fields is not None:
        is_same_class = type(given) is type(read) or _class_of(given) is _class_of(read)
        if fields.keys() != read_fields.keys() or not (is_same_class or isinstance(given, _class_of(read))):
            yield Difference(path, given, read)
        else:
            if not is_same_class:  # a subclass without further fields
                yield Difference(path, given, read, True)
            yield from _in_parts(
                zip(fields, fields.values(), map(read_fields.get, fields), strict=True), path, ".{}", in_model
            )
    elif fields is not None or read_fields is not None:
        yield Difference(path, given, read, isinstance(read if read_fields is None else given, dict | list | tuple))
        if in_model:
            given, read = given if fields is None else fields, read if read_fields is None else read_fields
            yield from differences(given, read, path, in_model)
    elif isinstance(given, Mapping) and isinstance(read, Mapping) and len(given) == len(read):
        keys = read_keys = list(given)
        if given.keys() != read.keys():
            keys, read_keys = sorted(given, key=_order), sorted(read, key=_order)
            yield from differences(keys, read_keys, f"{path}.keys()", in_model)
        parts = ((key, given[key], read[other]) for key, other in zip(keys, read_keys, strict=True))
        yield from _in_parts(parts, path, "[{!r:.40}]", in_model)
    elif isinstance(given, _COLLECTIONS) and isinstance(read, _COLLECTIONS) and len(given) == len(read):
        if not any(isinstance(given, kinds) and isinstance(read, kinds) for kinds in (list, tuple, deque, _SETS)):
            yield Difference(path, given, read, True)
        elif (isinstance(given, _SETS) and given == read) or _are_equal_lists(given, read):
            return
        if isinstance(given, _SETS) or isinstance(read, _SETS):
            given, read = sorted(given, key=_order), sorted(read, key=_order)
        yield from _in_parts(zip(range(len(given)), given, read, strict=True), path, "[{}]", in_model)
    elif not _is_equal(given, read):
        yield Difference(path, given, read, _is_converted(given, read, in_model))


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


def _in_parts(parts: Iterable[tuple[Any, Any, Any]], path: str, step: str, in_model: bool) -> Iterator[Difference]:
    for name, given, read in parts:
        if given is read or (type(given) in _LEAVES and given == read) or _are_equal_lists(given, read):
            continue
        yield from differences(given, read, path + step.format(name), in_model)


def _are_equal_flat_records(given: Any, read: Any) -> bool:
    """The usual case, in which ``differences`` would find nothing. False says nothing."""
    kind: Any = type(given)
    if (names := field_names(kind, True)) is None or kind is not type(read):
        return False
    for name in names:
        one, other = getattr(given, name, msgspec.UNSET), getattr(read, name, msgspec.UNSET)
        if not (one is other or (type(one) in _LEAVES and one == other) or _are_equal_lists(one, other)):
            return False
    return not (getattr(given, "__pydantic_extra__", None) or getattr(read, "__pydantic_extra__", None))


def _are_equal_lists(given: Any, read: Any) -> bool:
    return type(given) is list and _LEAVES.issuperset(map(type, given)) and given == read


def _class_of(record: Any) -> Any:
    """Pydantic's Box[int] is a Box."""
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def _order(item: Any) -> bytes:
    """The same for an item and for what it is converted to."""
    return msgspec.json.encode(item, enc_hook=str).strip(b'"')


def _is_equal(given: Any, read: Any) -> bool:
    if isinstance(given, datetime) and isinstance(read, datetime):
        return given == read or pack((given,)) == pack((read,))  # == is false in an hour that the zone repeats
    has_value = (
        isinstance(given, (Hashable, Mapping, *_BYTES, *_COLLECTIONS)) and type(given).__eq__ is not object.__eq__
    )
    if has_value or isinstance(given, Enum):
        return bool(given == read or (given != given and read != read))  # NaN
    return type(given) is type(read)  # it cannot be compared


def _is_converted(given: Any, read: Any, in_model: bool) -> bool:
    """True if one is the text or number that stands for the other. Bytes are not: their text is base64."""
    for plain, other in ((given, read), (read, given)):
        if isinstance(other, Enum) and not isinstance(plain, Enum):
            return bool(other.value == plain)
        if type(plain) in (str, int, float) and type(other) not in _SCALARS and not isinstance(other, _BYTES):
            return not in_model
    return False
