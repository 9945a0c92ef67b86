"""The types that a class declares within a nested field or a union, which a table's definition does not record."""

from collections.abc import Iterable, Mapping, Set
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from typing import Any
from uuid import UUID

from msgspec import UNSET, inspect

from flaredb.client.tables.fields import other_names
from flaredb.client.tables.records import _NAMES, _alternatives, record_type
from flaredb.values.comparing import fields_of
from flaredb.values.models import is_model

_SCALARS: dict[Any, str] = {
    **_NAMES,
    inspect.TimeType: "time",
    inspect.TimeDeltaType: "timedelta",
    inspect.AnyType: "any",
}
_TYPED = (date, time, timedelta, UUID, Enum, Set)
_CONTAINERS = (inspect.CollectionType, inspect.TupleType, inspect.DictType)


class Shape:
    """What may stand at one place of a record: any of some annotations. Without one, nothing is known."""

    def __init__(self, *annotations: Any) -> None:
        self._infos: list[Any] = []
        self._parts: dict[Any, Shape] = {}
        with suppress(Exception):  # a type that only Pydantic understands
            infos = [each if isinstance(each, inspect.Type) else inspect.type_info(each) for each in annotations]
            self._infos = [each for info in infos for each in _alternatives(info)]

    @cached_property
    def scalars(self) -> list[str] | None:
        """The names of the types for a single value, including "any"; None if only the class can judge one."""
        others = [each for each in self._infos if not isinstance(each, _CONTAINERS) and not hasattr(each, "fields")]
        names = [_SCALARS.get(type(each), "") for each in others]
        return names if self._infos and all(names) else None

    @cached_property
    def _named(self) -> list[dict[Any, Any]]:
        return [_parts_of(info) for info in self._infos]

    def part(self, name: str | int) -> Shape:
        """The shape at a key of an object, or at an index of a list."""
        key = name if any(name in each for each in self._named) else type(name)
        if key not in self._parts:
            found = (each.get(name, each.get(type(name))) for each in self._named)
            self._parts[key] = Shape(*(each for each in found if each is not None))
        return self._parts[key]

    def untyped_part(self, value: Any) -> Any:
        """The first part of a value that no type is declared for, and that JSON cannot hold; otherwise None."""
        if value is None or isinstance(value, str | int | float):
            return None
        is_any = self.scalars == ["any"]
        parts: Iterable[tuple[Any, Any]]
        if isinstance(value, Mapping):
            has_any_keys = is_any or any(isinstance(getattr(i, "key_type", None), inspect.AnyType) for i in self._infos)
            if has_any_keys and not all(isinstance(key, str) for key in value):
                return value
            parts = ((str(key), each) for key, each in value.items())
        elif isinstance(value, list | tuple):
            parts = enumerate(value)
        elif (fields := fields_of(value)) is not None and not is_any:
            parts = ((name, each) for name, each in fields.items() if each is not UNSET)
        else:
            return value if is_any and (fields is not None or _needs_type(value)) else None
        return next((found for name, each in parts if (found := self.part(name).untyped_part(each)) is not None), None)


def _needs_type(value: Any) -> bool:
    if isinstance(value, Decimal):  # it is stored as a number
        return value.is_finite() and value not in (value.to_integral_value(), float(value))
    return isinstance(value, _TYPED) and type(value).__name__ != "NaTType"


def _parts_of(info: Any) -> dict[Any, Any]:
    """Annotations by key or index. ``str`` stands for every key, and ``int`` for every index."""
    if isinstance(info, inspect.AnyType):
        return {str: info, int: info}
    if isinstance(info, inspect.DictType):
        return {str: info.value_type}
    if isinstance(info, inspect.CollectionType):
        return {int: info.item_type}
    if isinstance(info, inspect.TupleType):
        return dict(enumerate(info.item_types))
    if is_model(getattr(info, "cls", None)):
        records = record_type(info.cls)
        return {other: records._fields[name].type for other, name in other_names(records).items()}
    return {name: field.type for field in getattr(info, "fields", ()) for name in (field.name, field.encode_name)}
