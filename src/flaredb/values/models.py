"""Pydantic's models as JSON. It has the names of their fields, not the aliases."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import chain, repeat
from typing import Any

import msgspec
from msgspec import UNSET

from flaredb.values.aliases import AliasReader, nodes, unwrapped, validator_of
from flaredb.values.changes import changes, compare_fields
from flaredb.values.comparing import COLLECTIONS, LEAVES, differences, field_names, fields_of, is_equal
from flaredb.values.errors import loss_at
from flaredb.values.nesting import check_nesting, is_deep_json


class Model:
    """A model, or any type that Pydantic validates. ``model_of`` makes one."""

    def __init__(self, kind: Any) -> None:
        from pydantic import TypeAdapter

        self._kind = kind
        self._adapter: Any = TypeAdapter(kind)
        self._validators: dict[str, Any] = {}

    def plain(self, value: Any) -> Any:
        """The value as plain JSON, with its sets in a fixed order. Errors: ValueError."""
        return self._sorted(value, msgspec.json.decode(self._dump(value)))

    def checked(self, value: Any) -> tuple[Any, Any]:
        """``plain``, and what it reads back as. Errors: as read_back."""
        try:
            data = self._dump(value)
        except ValueError, RecursionError:  # Pydantic takes deep nesting for a cycle
            check_nesting(value)
            raise
        if self._excludes_fields or is_deep_json(data):  # those may form a cycle that the JSON does not show
            check_nesting(value)
        plain, read = self.read_back(value, data)
        return self._sorted(value, plain), read

    def read_back(self, value: Any, data: bytes, path: str = "") -> tuple[Any, Any]:
        """A value's JSON, decoded plainly and as this type. Errors: ValueError; ChangedError if data would be lost."""
        plain, read = msgspec.json.decode(data), self.decode(data)
        if changes(value, read, self.trusts_eq) and (lost := self._lost(value, read, plain)) is not None:
            raise loss_at(path + lost)
        return plain, read

    def _lost(self, given: Any, read: Any, stored: Any) -> str | None:
        """The path of a part that neither reads back equal nor is in the JSON, or that the class read has no field for.

        So validators may convert a value, but serializers may not hide it.
        """
        if type(given) is list and LEAVES.issuperset(map(type, given)) and given == read:
            return None
        given, read = unwrapped(given), unwrapped(read)
        if type(given) is not type(read) and self._is_other_member(given, read):
            return ""
        if parts := fields_of(given) or (isinstance(given, Mapping) and given):
            return self._lost_field(given, parts, read, stored if isinstance(stored, dict) else {})
        if isinstance(given, COLLECTIONS) and given and not (isinstance(given, set | frozenset) and given == read):
            return self._lost_item(given, *(each if isinstance(each, COLLECTIONS) else () for each in (read, stored)))
        return (
            None if is_equal(given, read) or ((own := _own_json(given)) is not UNSET and own in (stored, read)) else ""
        )

    def _is_other_member(self, given: Any, read: Any) -> bool:
        """True if a union takes one of its classes for another, because their JSON is the same."""
        if isinstance(given, type(read)) or not any({type(given), type(read)} <= each for each in self._unions):
            return False
        fields, others = fields_of(given), fields_of(read)
        if self._has_validators:  # one may convert between the classes on purpose
            return fields is not None and fields == others
        return fields is not None and others is not None

    def _lost_item(self, given: Any, read: Any, stored: Any) -> str | None:
        """A validator may have moved or removed items."""
        in_place = read if len(read) == len(given) else repeat(UNSET)
        for at, (item, other, plain) in enumerate(zip(given, in_place, chain(stored, repeat(UNSET)), strict=False)):
            lost = self._lost(item, other, plain)
            if lost is not None and (plain is UNSET or all(any(differences(item, each)) for each in read)):
                return f"[{at}]{lost}"
        return None

    def _lost_field(self, given: Any, parts: Mapping[Any, Any], read: Any, stored: dict[str, Any]) -> str | None:
        fields = fields_of(read)
        found = fields or (read if isinstance(read, Mapping) else {})
        for name, part in parts.items():
            other = found.get(name, UNSET)
            if (type(part) in LEAVES and part == other) or (part is None and other is UNSET):
                continue
            if fields is not None and name not in fields and given is not parts:
                return f".{name}"
            key = name if type(name) is str else next(iter(_own_json({name: 0}) or [""]))
            if (lost := self._lost(part, found.get(key, other), stored.get(key, UNSET))) is not None:
                kind: Any = type(given)
                alone = model_of(kind).stored(name, part) if is_model(kind) and kind is type(read) else UNSET
                if alone is UNSET or alone != stored.get(key, UNSET):  # else its serializer can be reversed
                    return f".{name}{lost}"
        return None

    def _sorted(self, value: Any, plain: Any) -> Any:
        for part, stored in _pairs(value, plain) if self._has_sets else ():
            if isinstance(part, set | frozenset) and isinstance(stored, list):
                stored.sort(key=msgspec.json.encode)
        return plain

    def decode(self, data: bytes) -> Any:
        """A field that the JSON lacks is read from its alias, which may be an earlier name. Errors: ValueError."""
        return self._reader.decode(data)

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
        return UNSET

    @cached_property
    def _excludes_fields(self) -> bool:
        fields = (getattr(kind, "__pydantic_fields__", {}).values() for kind in self.classes)
        return any(field.exclude for each in fields for field in each)

    @property
    def trusts_eq(self) -> bool:
        """True if the == of its values compares all their fields."""
        return compare_fields(self.classes)

    @cached_property
    def classes(self) -> list[Any]:
        """Of the records in its values."""
        return [kind for kind in self._in_schema("cls") if field_names(kind) is not None]

    @cached_property
    def has_serializers(self) -> bool:
        """True if a field may have another form in JSON than its type has by itself."""
        return any(self._in_schema("serialization"))

    @cached_property
    def _has_sets(self) -> bool:
        return any(name in ("set", "frozenset", "any") for name in self._in_schema("type"))

    @cached_property
    def _has_validators(self) -> bool:
        return any(name.startswith("function-") for name in self._in_schema("type"))

    @cached_property
    def _unions(self) -> list[set[Any]]:
        """The classes within each union that has no discriminator."""
        every = list(nodes(self._adapter.core_schema))
        named = {node["ref"]: node for node in every if "ref" in node}
        return [
            {inner.get("cls") for part in nodes(union) for inner in nodes(named.get(part.get("schema_ref"), part))}
            for union in every
            if union["type"] == "union"
        ]

    @cached_property
    def _reader(self) -> AliasReader:
        self._adapter.rebuild()
        return AliasReader(self._adapter)

    def _dump(self, value: Any, **options: Any) -> bytes:
        data: bytes = self._adapter.dump_json(value, by_alias=False, round_trip=True, warnings=False, **options)
        return data

    def _in_schema(self, key: str) -> Iterator[Any]:
        self._adapter.rebuild()  # a model may defer that
        return (node[key] for node in nodes(self._adapter.core_schema) if key in node)

    def _validator(self, name: str) -> Any:
        """Of one field, with the validators that the model has for it."""
        if name not in self._validators:
            schema = self._adapter.core_schema
            node = next(node for node in nodes(schema) if node.get("cls") is self._kind)
            config = node.get("config")
            while node["type"] not in ("model-fields", "dataclass-args"):
                node = node["schema"]
            fields = node["fields"]
            field = fields[name] if isinstance(fields, dict) else next(each for each in fields if each["name"] == name)
            self._validators[name] = validator_of(field["schema"], schema, config)
        return self._validators[name]


model_of: Callable[[Any], Model] = lru_cache(maxsize=1024)(Model)


def is_model(kind: Any) -> bool:
    """True for a class of BaseModel, and for a dataclass of Pydantic."""
    return isinstance(kind, type) and hasattr(kind, "__pydantic_fields__")


def _own_json(value: Any) -> Any:
    """The JSON that a value has without any serializer of a model; UNSET if none holds its data."""
    from pydantic_core import to_jsonable_python

    try:
        return UNSET if hasattr(value, "get_secret_value") else to_jsonable_python(value)
    except ValueError, TypeError:
        return UNSET


def _pairs(value: Any, plain: Any) -> Iterator[tuple[Any, Any]]:
    """Each part of a value that is a list or dict in JSON, together with that. A part comes before its own parts."""
    if not isinstance(plain, dict | list):
        return
    value = unwrapped(value)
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
