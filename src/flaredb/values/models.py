"""Pydantic's models as JSON. It has the names of their fields, not the aliases."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Any

import msgspec

from flaredb.values.comparing import differences, fields_of


class Model:
    """A model, or any type that Pydantic validates. ``model_of`` makes one."""

    def __init__(self, kind: Any) -> None:
        from pydantic import TypeAdapter

        self._kind = kind
        self._adapter: Any = TypeAdapter(kind)
        self._validators: dict[str, Any] = {}

    def plain(self, value: Any) -> Any:
        """The value as plain JSON, with its sets in a fixed order. Errors: ValueError."""
        plain = msgspec.json.decode(self._dump(value))
        for part, stored in _pairs(value, plain) if self._has_sets else ():
            if isinstance(part, set | frozenset) and isinstance(stored, list):
                stored.sort(key=msgspec.json.encode)
        return plain

    def decode(self, data: bytes) -> Any:
        """A field that the JSON lacks is read from its alias, which may be an earlier name. Errors: ValueError."""
        if self._aliases is None or not self._aliases.search(data):
            return self._validate(data)
        try:
            value = self._validate(data)
        except ValueError:  # this value only tells where the models are
            value = self._validate(data, by_alias=True)
        plain = msgspec.json.decode(data)
        renamed = [_rename(part, stored) for part, stored in _pairs(value, plain)]
        return self._validate(msgspec.json.encode(plain)) if any(renamed) else value

    def stored(self, name: str, value: Any) -> Any:
        """What the JSON has for this value of a field; UNSET unless that reads back as the value."""
        with suppress(Exception):  # serializers and validators are written for values of their field alone
            record = object.__new__(self._kind)
            for attribute, empty in (("fields_set", {name}), ("extra", None), ("private", None)):
                with suppress(AttributeError):
                    object.__setattr__(record, f"__pydantic_{attribute}__", empty)
            for each in self._kind.__pydantic_fields__:
                object.__setattr__(record, each, value if each == name else None)
            plain = msgspec.json.decode(self._dump(record, include={name}))[name]
            if not any(differences(value, self._validator(name).validate_json(msgspec.json.encode(plain)))):
                return plain
        return msgspec.UNSET

    @cached_property
    def has_serializers(self) -> bool:
        """True if a field may have another form in JSON than its type has by itself."""
        return any(self._in_schema("serialization"))

    @cached_property
    def _has_sets(self) -> bool:
        return any(name in ("set", "frozenset", "any") for name in self._in_schema("type"))

    @cached_property
    def _aliases(self) -> re.Pattern[bytes] | None:
        """Finds the aliases of fields, at any depth, in JSON."""
        names = {path[0] for alias in self._in_schema("validation_alias") for path in _paths(alias)}
        return re.compile(b"|".join(re.escape(msgspec.json.encode(name)) for name in names)) if names else None

    def _dump(self, value: Any, **options: Any) -> bytes:
        data: bytes = self._adapter.dump_json(value, by_alias=False, round_trip=True, warnings=False, **options)
        return data

    def _validate(self, data: bytes, by_alias: bool = False) -> Any:
        return self._adapter.validate_json(data, by_alias=by_alias, by_name=True)

    def _in_schema(self, key: str) -> Iterator[Any]:
        self._adapter.rebuild()  # a model may defer that
        return (node[key] for node in _nodes(self._adapter.core_schema) if key in node)

    def _validator(self, name: str) -> Any:
        """Of one field, with the validators that the model has for it."""
        if name not in self._validators:
            from pydantic_core import SchemaValidator

            schema = self._adapter.core_schema
            node = next(node for node in _nodes(schema) if node.get("cls") is self._kind)
            config = node.get("config")
            while node["type"] not in ("model-fields", "dataclass-args"):
                node = node["schema"]
            fields = node["fields"]
            field = fields[name] if isinstance(fields, dict) else next(each for each in fields if each["name"] == name)
            alone = {"type": "definitions", "schema": field["schema"], "definitions": schema.get("definitions", [])}
            self._validators[name] = SchemaValidator(alone, config)
        return self._validators[name]


model_of = lru_cache(maxsize=1024)(Model)


def is_model(kind: Any) -> bool:
    """True for a class of BaseModel, and for a dataclass of Pydantic."""
    return isinstance(kind, type) and hasattr(kind, "__pydantic_fields__")


def _nodes(schema: Any) -> Iterator[dict[str, Any]]:
    """The schemas within one of Pydantic's core schemas, itself included."""
    if isinstance(schema, dict):
        if isinstance(schema.get("type"), str):
            yield schema
            schema = {key: part for key, part in schema.items() if key not in ("default", "metadata")}
        schema = list(schema.values())
    for part in schema if isinstance(schema, list | tuple) else ():
        yield from _nodes(part)


def _pairs(value: Any, plain: Any) -> Iterator[tuple[Any, Any]]:
    """Each part of a value that is a list or dict in JSON, together with that. A part comes before its own parts."""
    if not isinstance(plain, dict | list):
        return
    if getattr(value, "__pydantic_root_model__", False):
        value = value.root
    yield value, plain
    parts: Any = ()
    if (fields := fields_of(value)) is not None:
        parts = [(fields[name], plain[name]) for name in fields if name in plain] if isinstance(plain, dict) else ()
    elif isinstance(value, Mapping) and isinstance(plain, dict):
        is_by_key = value.keys() == plain.keys()
        parts = zip(value.values(), map(plain.get, value) if is_by_key else plain.values(), strict=False)
    elif isinstance(value, list | tuple) and isinstance(plain, list):
        parts = zip(value, plain, strict=False)
    for part, stored in parts:
        yield from _pairs(part, stored)


def _paths(alias: Any) -> list[list[Any]]:
    """The places in an object that an alias stands for."""
    alias = alias.convert_to_aliases() if hasattr(alias, "convert_to_aliases") else alias
    return (
        [] if not alias else [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
    )


def _rename(record: Any, plain: Any) -> bool:
    """Give the fields that a model's JSON lacks the values of their aliases. True if there were any."""
    fields, found = getattr(type(record), "__pydantic_fields__", {}) if isinstance(plain, dict) else {}, {}
    for name in [name for name in fields if name not in plain]:
        for path in _paths(fields[name].validation_alias):
            with suppress(LookupError, TypeError):
                value = plain
                for step in path:
                    value = value[step]
                if path[0] not in fields:  # else the value is that field's
                    found[name] = path[0], value
                    break
    for name, (alias, value) in found.items():
        plain.pop(alias, None)
        plain[name] = value
    return bool(found)
