"""Compares a value with what its bytes read back as."""

from __future__ import annotations

import dataclasses
import re
from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from itertools import chain, compress, count, islice
from operator import ne
from typing import Any, NamedTuple, cast
from uuid import UUID

import msgspec

from flaredb.numpy_scalars import python_scalar
from flaredb.tuples import pack
from flaredb.values.errors import ConversionWarning, warn_caller

LEAVES = frozenset({str, int, float, bool, bytes, type(None), datetime, date, UUID, Decimal})
"""Values of these types have no parts, so == is enough."""

SAMPLE_ITEMS = 100
"""Comparing all dataclasses of a list costs as much as encoding them, which a mere warning is not worth."""

_PLAIN = LEAVES - {datetime}
_BYTES = (bytes, bytearray, memoryview)
_SEQUENCES = (list, tuple, deque)
COLLECTIONS = (*_SEQUENCES, set, frozenset)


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


def warn_if_converted(given: Any, read: Any) -> None:
    """Warn if a value reads back as another. Of a long list or dict at its top, only the first items count."""
    if found := conversions(given, read, SAMPLE_ITEMS):
        warn_of(given, found)


def warn_of(given: Any, found: dict[str, Difference]) -> None:
    """Warn of the first of a value's ``conversions``."""
    warn_caller(f"this {type(given).__name__} is written, but {next(iter(found.values()))}", ConversionWarning)


def conversions(given: Any, read: Any, items_max: int = 0) -> dict[str, Difference]:
    """One difference for each field of a record that reads back as another value, and under "" for the value itself.

    For speed it trusts the ``==`` of the parts, so it must not decide whether data is lost.
    """
    kind: Any = type(read)
    found, names = {}, field_names(kind, True)
    if (names is None or type(given) is not kind) and (difference := _first_difference(given, read, "", items_max)):
        found[""] = difference
    for name in names if names and isinstance(given, kind) else ():
        if difference := _first_difference(getattr(given, name, None), getattr(read, name, None), name, items_max):
            found[name] = difference
    return found


def _first_difference(given: Any, read: Any, path: str, items_max: int) -> Difference | None:
    if type(given) is type(read) and type(given) in (list, tuple, dict) and 0 < items_max < len(given) == len(read):
        if type(given) is dict:
            given = dict(islice(given.items(), items_max))
            read = {key: read[key] for key in given.keys() & read.keys()}
        else:
            given, read = given[:items_max], read[:items_max]
    try:
        return None if given == read else next(differences(given, read, path, is_quick=True), None)
    except ValueError, TypeError, AttributeError, ArithmeticError:  # such as the == of an array
        return next(differences(given, read, path), None)


def differences(given: Any, read: Any, path: str = "", is_quick: bool = False) -> Iterator[Difference]:
    """The parts that differ, whatever a record's own ``__eq__`` says.

    ``is_quick``: of each collection, look only into the first item that is unequal by ``==``.
    """
    if given is read or (type(given) in LEAVES and given == read):
        return
    fields, read_fields = fields_of(given), fields_of(read)
    if fields is not None and read_fields is not None:
        if _class_of(given) is not _class_of(read) or fields.keys() != read_fields.keys():
            yield Difference(path, given, read)
        else:
            for name, part in fields.items():
                yield from differences(part, read_fields[name], f"{path}.{name}", is_quick)
    elif isinstance(given, Mapping) and isinstance(read, Mapping) and given.keys() == read.keys():
        for key in (
            islice(compress(given, map(ne, given.values(), map(read.get, given), strict=False)), 1)
            if is_quick
            else given
        ):
            yield from differences(given[key], read[key], f"{path}[{key!r:.40}]", is_quick)
    elif any(isinstance(given, each) and isinstance(read, each) for each in _SEQUENCES) and len(given) == len(read):
        for at in islice(compress(count(), map(ne, given, read, strict=False)), 1) if is_quick else range(len(given)):
            yield from differences(given[at], read[at], f"{path}[{at}]", is_quick)
    elif not is_equal(given, read):
        yield Difference(path, given, read)


def first_change(given: Any, read: Any) -> Difference | None:
    """The first part that a program could tell from its copy, even if they are equal: by its type or its time zone."""
    try:
        return _first_change(given, read)
    except RecursionError, ArithmeticError:  # a private attribute leads back to its record; a signalling NaN
        return None


def _first_change(given: Any, read: Any) -> Difference | None:
    kind: Any = type(given)
    if given is read or (kind is type(read) and kind in _PLAIN and given == read):
        return None
    is_same, pairs, step = _class_of(given) is _class_of(read), cast(Any, ()), "[{!r:.40}]"
    if isinstance(given := python_scalar(given), date | time) or (kind is int and type(read) in (float, Decimal)):
        is_same = is_equal(given, read) and zone_of(given) == zone_of(read)  # annotations allow subclasses, and ints
    elif not is_same:
        is_same = type(given) is not kind and _first_change(given, read) is None  # a scalar of NumPy
    elif (names := field_names(kind)) is not None:
        names += ("__pydantic_extra__", "__pydantic_private__") * hasattr(kind, "__pydantic_fields__")
        pairs, step = [(name, getattr(given, name, None), getattr(read, name, None)) for name in names], ".{}"
        if ignored := _ignored_names(kind):  # the class may give these new values
            pairs = [(n, a, b) for n, a, b in pairs if n not in ignored or type(a) is not type(b) or is_equal(a, b)]
    elif isinstance(given, _SEQUENCES):
        is_same, pairs = len(given) == len(read), zip(count(), given, read)
    elif isinstance(given, Mapping | set | frozenset):
        keys = {key: key for key in read}
        is_same, pairs = keys.keys() == set(given), ((key, key, keys[key]) for key in given)
        if isinstance(given, Mapping):
            pairs = chain(pairs, ((key, given[key], read[key]) for key in given))
    else:
        is_same = is_equal(given, read)
    for name, part, other in pairs if is_same else ():
        if found := _first_change(part, other):
            return found._replace(path=step.format(name) + found.path)
    return None if is_same else Difference("", given, read)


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


@lru_cache(maxsize=1024)
def _ignored_names(kind: Any) -> set[str]:
    return set(field_names(kind) or ()) - set(field_names(kind, True) or ())


def _class_of(record: Any) -> Any:
    """Pydantic's Box[int] is a Box."""
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def is_equal(given: Any, read: Any) -> bool:
    """Like ==, but NaN equals itself, and objects without a value count by their type."""
    given = python_scalar(given)
    if isinstance(given, datetime) and isinstance(read, datetime):
        is_same = given == read or pack((given,)) == pack((read,))  # == is false in an hour that the zone repeats
        return is_same and getattr(given, "nanosecond", 0) == getattr(read, "nanosecond", 0)
    has_value = (
        isinstance(given, (Hashable, Mapping, *_BYTES, *COLLECTIONS)) and type(given).__eq__ is not object.__eq__
    )
    if has_value or isinstance(given, Enum):
        return bool(given == read or (given != given and read != read))  # NaN
    return type(given) is type(read)  # it cannot be compared
