"""Tells from the types of a value's parts that it reads back as it is, in half the time of decoding and comparing.

It is a shortcut for large values and those without a type: where it cannot tell, they are read back.
"""

import gc
from datetime import UTC, timedelta
from decimal import Decimal
from itertools import chain, compress
from operator import attrgetter, methodcaller
from types import MemberDescriptorType, NoneType
from typing import Any
from uuid import UUID

from msgspec import inspect

from flaredb.values.changes import has_hooks
from flaredb.values.formats import TIMES

_JSON = frozenset({str, int, float, bool, NoneType, list, tuple, dict})
_MSGPACK = _JSON | {bytes, TIMES[0]}
_CLASSES: dict[Any, set[Any]] = {
    inspect.StrType: {str},
    inspect.IntType: {int},
    inspect.FloatType: {float, int},
    inspect.BoolType: {bool},
    inspect.NoneType: {NoneType},
    inspect.BytesType: {bytes},
    inspect.UUIDType: {UUID},
    inspect.DecimalType: {Decimal},
    inspect.DateTimeType: {TIMES[0]},
    inspect.DateType: {TIMES[1]},
    inspect.TimeDeltaType: {timedelta},
    inspect.LiteralType: {str, int, NoneType},
    inspect.ListType: {list, tuple},
    inspect.VarTupleType: {list, tuple},
    inspect.DictType: {dict},
}
_RECORDS = (inspect.StructType, inspect.DataclassType)
_PARTS = {"item_type", "key_type", "value_type", "values"}


def is_plain(info: Any) -> bool:
    """True if a declared type, apart from the types in it, has no constraint and runs no code of the program."""
    if isinstance(info, _RECORDS):
        held = (getattr(info.cls, field.name, None) for field in info.fields)
        has_descriptors = any(hasattr(each, "__set__") and type(each) is not MemberDescriptorType for each in held)
        return not has_descriptors and not has_hooks(info.cls)
    if isinstance(info, inspect.DictType) and info.key_type not in (inspect.StrType(), inspect.AnyType()):
        return False
    if type(info) in _CLASSES:
        return all(getattr(info, name) is None for name in info.__struct_fields__ if name not in _PARTS)
    return isinstance(info, inspect.AnyType | inspect.UnionType | inspect.EnumType)


def conform(info: Any, values: list[Any], levels: int, is_json: bool) -> bool:
    """True if all values have exactly the declared type, and at most ``levels`` levels.

    Pre: all types in ``info`` are plain, and the values were encoded, which refuses NaN and number keys in JSON.
    """
    if isinstance(info, inspect.AnyType):
        return are_native(values, levels, is_json)
    kinds = set(map(type, values))
    if isinstance(info, inspect.UnionType):
        for member in info.types:
            if found := kinds & _classes(member):
                own = list(compress(values, map(found.__contains__, map(type, values))))
                kinds -= found if conform(member, own, levels, is_json) else set()
        return not kinds
    if not values or not kinds <= _classes(info):
        return not values
    match info:
        case inspect.StructType() | inspect.DataclassType():
            for field in info.fields:
                if not conform(field.type, list(map(attrgetter(field.name), values)), levels - 1, is_json):
                    return False
            return levels > 0
        case inspect.CollectionType():
            return levels > 0 and conform(info.item_type, list(chain.from_iterable(values)), levels - 1, is_json)
        case inspect.DictType(inspect.AnyType(), inspect.AnyType()):
            return are_native(values, levels, is_json)
        case inspect.DictType():
            items = gc.get_referents(*values)  # with the keys, unless they are all text
            has_text_keys = len(items) == sum(map(len, values))
            return levels > 0 and has_text_keys and conform(info.value_type, items, levels - 1, is_json)
        case inspect.FloatType():
            return int not in kinds or all(map((2.0**53).__ge__, map(abs, values)))
        case inspect.DateTimeType():
            return not any(each and each % timedelta(minutes=1) for each in _offsets(values))
        case inspect.LiteralType():
            return set(values).issubset(info.values)
    return True


def _classes(info: Any) -> set[Any]:
    return _CLASSES.get(type(info)) or {getattr(info, "cls", None)}


def _offsets(times: list[Any]) -> set[Any]:
    if set(map(attrgetter("tzinfo"), times)) <= {UTC, None}:
        return set()
    return set(map(methodcaller("utcoffset"), times))


def are_native(values: list[Any], levels: int, is_json: bool) -> bool:
    """For values without a declared type."""
    for _ in range(levels):
        if not _JSON.issuperset(map(type, values)):
            if is_json or not _MSGPACK.issuperset(map(type, values)):
                return False
            if any(each.tzinfo is not UTC for each in values if type(each) is TIMES[0]):
                return False
        if not (values := gc.get_referents(*values)):  # the items of all lists and dicts, and keys that are no text
            return True
    return not values
