"""Gives equal values equal bytes where msgspec cannot: it sorts only dicts whose keys are all text."""

from __future__ import annotations

import copy
import dataclasses
from typing import Any

import msgspec

_MSGPACK = msgspec.msgpack.Encoder(order="deterministic")


def encode_msgpack(given: Any) -> bytes:
    """MessagePack, with dicts and sets in a fixed order. Errors: TypeError for what it cannot hold."""
    try:
        return _MSGPACK.encode(given)
    except TypeError:
        return msgspec.msgpack.encode(ordered(given))


def ordered(given: Any) -> Any:
    """A copy to be encoded in place of ``given``, whose dicts and sets are in a fixed order at any depth."""
    if isinstance(given, dict):
        return {key: ordered(given[key]) for key in sorted(given, key=encode_msgpack)}
    if isinstance(given, set | frozenset) and given:
        return [ordered(item) for item in sorted(given, key=encode_msgpack)]
    if isinstance(given, list | tuple) and given:
        return [ordered(item) for item in given]
    if not (names := _field_names(given)):
        return given
    record = copy.copy(given)
    assign: Any = msgspec.structs.force_setattr if isinstance(given, msgspec.Struct) else object.__setattr__
    for name in names:
        if hasattr(given, name):
            assign(record, name, ordered(getattr(given, name)))
    return record


def _field_names(given: Any) -> list[str]:
    kind = type(given)
    if isinstance(given, msgspec.Struct):
        return list(given.__struct_fields__)
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", ())
    return [field.name for field in fields]
