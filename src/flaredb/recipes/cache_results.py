"""Encodes the result of a cached function, or refuses one that its caller could tell from its copy."""

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from itertools import chain, compress, count, repeat
from operator import attrgetter, is_
from typing import Any

import msgspec

from flaredb.support.numpy_scalars import python_scalar
from flaredb.values import NESTING_MAX
from flaredb.values.comparing import LEAVES, Difference, class_of, field_names, is_equal, zone_of
from flaredb.values.formats import TIMES, to_builtin, with_offsets
from flaredb.values.nesting import check_nesting

_PLAIN = LEAVES - {datetime}
_MODEL_STATE = "__pydantic_extra__", "__pydantic_private__"
_ZONE, _FOLD, _ZONELESS = attrgetter("tzinfo"), attrgetter("fold"), {"UTC", "None"}


def encode_result[R](made: R, decode: Callable[[bytes], R]) -> tuple[bytes, R]:
    """The bytes of a result, and what they read back as. Errors: TypeError, ValueError, OverflowError."""
    try:
        data = msgspec.msgpack.encode(made, enc_hook=to_builtin)  # dicts keep their order
        result = decode(data)
    except ValueError, RecursionError:  # Pydantic takes deep nesting for a cycle
        check_nesting(made)
        raise
    if _are_copies([made], [result], len(data)):
        return data, result
    check_nesting(made)
    if (change := _first_change(made, result)) is None:
        return data, result
    kept = [bytes, bytearray, memoryview, TIMES[0]]
    data = msgspec.msgpack.encode(with_offsets(msgspec.to_builtins(made, builtin_types=kept, enc_hook=to_builtin)))
    with suppress(ValueError):
        if (other := _first_change(made, result := decode(data))) is None:
            return data, result
        change = change if isinstance(other.read, str) else other
    if isinstance(change.read, datetime | time):
        raise ValueError(f"{change}: return it in UTC, or declare it and give it a fixed offset without a name")
    raise ValueError(f"{change}: return it in that form, or declare its type in the return annotation")


def _are_copies(given: list[Any], read: list[Any], parts_max: int) -> bool:
    """A shortcut that takes each level as a whole, so that the loops run in C. False also if it cannot tell."""
    for _ in range(NESTING_MAX):
        types, parts, read_parts = list(map(type, given)), list[Any](), list[Any]()
        if len(given) > parts_max or types != list(map(type, read)):  # excluded fields may form cycles
            return False
        for kind in (kinds := set(types)):
            chosen = list(map(is_, types, repeat(kind))) if len(kinds) > 1 else repeat(True)
            own, other = list(compress(given, chosen)), list(compress(read, chosen))
            if kind in (list, tuple, dict):
                is_same = list(map(len, own)) == list(map(len, other))
                parts += chain(*own, *(map(dict.values, own) if kind is dict else ()))
                read_parts += chain(*other, *(map(dict.values, other) if kind is dict else ()))
            elif (names := field_names(kind)) is not None:
                attributes = chain.from_iterable(map(getattr, own, repeat("__dict__"), repeat(())))
                is_same = set(names).issuperset(attributes)
                for name in (*names, *_MODEL_STATE * hasattr(kind, "__pydantic_fields__")):
                    parts += map(getattr, own, repeat(name), repeat(None))
                    read_parts += map(getattr, other, repeat(name), repeat(None))
            else:
                try:
                    is_same = (kind in LEAVES or issubclass(kind, Enum)) and own == other
                except ArithmeticError:  # a signalling NaN
                    return False
                if kind is datetime:
                    is_same &= _ZONELESS.issuperset(map(str, map(_ZONE, own + other))) and not any(map(_FOLD, own))
            if not is_same:
                return False
        if not parts:
            return True
        given, read, parts_max = parts, read_parts, parts_max - len(given)
    return False


def _first_change(given: Any, read: Any, outer: tuple[int, ...] = ()) -> Difference | None:
    """The first part that differs, also by its type or time zone. ``outer``: the ids of the parts around it."""
    kind: Any = type(given)
    if given is read or (kind is type(read) and kind in _PLAIN and is_equal(given, read)) or id(given) in outer:
        return None
    is_same, step = class_of(given) is class_of(read) or {kind, type(read)} == {list, tuple}, "[{!r:.40}]"
    pairs: Any = ()
    if isinstance(given := python_scalar(given), date | time) or (kind is int and type(read) in (float, Decimal)):
        is_same = is_equal(given, read) and zone_of(given) == zone_of(read)  # annotations allow subclasses, and ints
    elif not is_same:
        is_same = type(given) is not kind and _first_change(given, read) is None  # a scalar of NumPy
    elif field_names(kind) is not None:
        pairs, step = [(n, getattr(given, n, None), getattr(read, n, None)) for n in _attribute_names(given)], ".{}"
        if ignored := _ignored_names(kind):  # the class may give these new values
            pairs = [(n, a, b) for n, a, b in pairs if n not in ignored or type(a) is not type(b) or is_equal(a, b)]
    elif isinstance(given, list | tuple | deque):
        is_same, pairs = len(given) == len(read), zip(count(), given, read)
    elif isinstance(given, Mapping | set | frozenset):
        keys = {key: key for key in read}
        is_same, pairs = keys.keys() == set(given), ((key, key, keys[key]) for key in given)
        if isinstance(given, Mapping):
            pairs = chain(pairs, ((key, given[key], read[key]) for key in given))
    else:
        is_same = is_equal(given, read)
    outer = (*outer, id(given))
    for name, part, other in pairs if is_same else ():
        if found := _first_change(part, other, outer):
            return found._replace(path=step.format(name) + found.path)
    return None if is_same else Difference("", given, read)


def _attribute_names(record: Any) -> list[str]:
    """Its fields, and the other attributes that it cannot compute again."""
    kind: Any = type(record)
    fields = field_names(kind) or ()
    others = [name for name in getattr(record, "__dict__", ()) if name not in fields and not name.startswith("__")]
    return [
        *fields,
        *_MODEL_STATE * hasattr(kind, "__pydantic_fields__"),
        *(name for name in others if not isinstance(getattr(kind, name, None), cached_property)),
    ]


@lru_cache(maxsize=1024)
def _ignored_names(kind: Any) -> set[str]:
    return set(field_names(kind) or ()) - set(field_names(kind, True) or ())
