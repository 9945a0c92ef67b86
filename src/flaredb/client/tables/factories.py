"""Finds the fields that a stored row lacks, and whose ``default_factory`` is seen to give a changing value."""

import dataclasses
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import date
from functools import lru_cache
from typing import Any, NamedTuple, get_args, get_origin, get_type_hints

import msgspec

from flaredb.values.comparing import differences

_EMPTY = (list, tuple, set, frozenset, dict)
_DAY_S = 86_400


class _Field(NamedTuple):
    name: str
    stored_name: str
    annotation: Any
    factory: Any
    """None unless the field has one that does more than make an empty collection."""


def changing_default(record: Any, data: bytes, decode: Callable[[bytes], Any]) -> str | None:
    """The path of such a field, at any depth, in the record that ``decode`` has made of ``data``."""
    if not _fields_with_factories(type(record)):  # type: ignore[arg-type]
        return None
    row = msgspec.json.decode(data)
    if not (made := list(_made(record, row, ""))):
        return None
    for (path, value), (_, again) in zip(made, _made(decode(data), row, ""), strict=False):
        if any(differences(value, again)) or is_present_time(value):
            return path[1:]
    return None


def has_factories(kind: type) -> bool:
    """False if ``changing_default`` can find nothing in a record of this class."""
    return bool(_fields_with_factories(kind))


def is_present_time(value: Any) -> bool:
    """Two reads in a row get the same day, or the same second, from a clock."""
    if isinstance(value, date):
        return abs(value.toordinal() - date.fromtimestamp(time.time()).toordinal()) <= 1
    return type(value) in (int, float) and time.time() - _DAY_S < value < time.time() + _DAY_S


def _made(value: Any, stored: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Path and value of each field that a factory has filled."""
    if isinstance(stored, list) and isinstance(value, list | tuple):
        for item, stored_item in zip(value, stored, strict=False):
            yield from _made(item, stored_item, path)
    elif isinstance(stored, dict) and isinstance(value, Mapping):
        yield from _made(list(value.values()), list(stored.values()), path)
    elif isinstance(stored, dict):
        for name, stored_name, _, factory in _fields_with_factories(type(value)):  # type: ignore[arg-type]
            if stored_name in stored:
                if isinstance(stored[stored_name], dict | list):
                    yield from _made(getattr(value, name, None), stored[stored_name], f"{path}.{name}")
            elif factory and name not in (*stored, *getattr(value, "model_fields_set", ())):  # or read by an alias
                yield f"{path}.{name}", getattr(value, name, None)


@lru_cache(maxsize=1024)
def _fields_with_factories(kind: type) -> list[_Field]:
    """The fields that have a factory, or may hold an object that has one."""
    return [field for field in annotated_fields(kind) if field.factory or _has_factory(field.annotation, {})]


def _has_factory(annotation: Any, seen: dict[int, Any]) -> bool:
    kind = get_origin(annotation) or annotation
    inner = [*get_args(annotation), *([kind.__value__] if hasattr(kind, "__value__") else [])]
    if id(annotation) in seen:
        return False
    seen[id(annotation)] = annotation
    fields = annotated_fields(kind) if isinstance(kind, type) else []
    return isinstance(annotation, str) or any(
        [field.factory for field in fields]
        + [_has_factory(each, seen) for each in inner + [field.annotation for field in fields]]
    )


def annotated_fields(kind: Any) -> list[_Field]:
    """Without those that are never stored, or do not count when records are compared."""
    if hasattr(kind, "__pydantic_fields__"):
        stored = {name: each for name, each in kind.__pydantic_fields__.items() if not each.exclude}
        found = [(name, name, each.annotation, each.default_factory) for name, each in stored.items()]
    elif issubclass(kind, msgspec.Struct):
        found = [
            (each.name, each.encode_name, each.type, each.default_factory) for each in msgspec.structs.fields(kind)
        ]
    elif dataclasses.is_dataclass(kind):
        try:
            hints = get_type_hints(kind, include_extras=True)
        except NameError:  # the annotations stay text, which may name anything
            hints = {}
        fields = [each for each in dataclasses.fields(kind) if each.compare]
        found = [(each.name, each.name, hints.get(each.name, each.type), each.default_factory) for each in fields]
    else:
        return []
    return [
        _Field(name, stored, hint, make if callable(make) and make not in _EMPTY else None)
        for name, stored, hint, make in found
    ]
