"""Reads JSON into a Pydantic type that has aliases, so that no stored value is taken for a missing one.

Values are stored under the names of their fields, and Pydantic is told so. But it looks for aliases again behind a
model's own ``__init__``, in a model that a validator constructs, and before 2.14 behind a wrap validator. So the fields
behind such code are verified after reading, and are given under their aliases if they did not arrive.
See docs/design/tables.md#values.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import partial
from hashlib import blake2b
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET

Schema = dict[str, Any]
Path = tuple[Any, ...]

_FUNCTIONS = ("function-wrap", "function-before", "function-plain")
_OBJECTS = ("model-fields", "dataclass-args", "typed-dict")

CHOICES_MAX = 256
"""Choices from unions are remembered, or each level of nested unions would double the work."""


class _Embedded:
    """The content of a ``Json[...]`` field, which is stored as text."""

    def __init__(self, text: str) -> None:
        self.root = msgspec.json.decode(text)


_ENCODE: Callable[[Any], bytes] = partial(
    msgspec.json.encode, enc_hook=lambda embedded: _ENCODE(embedded.root).decode()
)


class _Object(NamedTuple):
    """An object in the JSON that is read as a record."""

    plain: dict[str, Any]
    path: Path
    aliases: dict[str, list[list[Any]]]
    """Of each field, the paths at which Pydantic looks for it; none if that is its name."""

    config: Schema
    is_behind_code: bool


class AliasReader:
    """Decodes for one TypeAdapter."""

    def __init__(self, adapter: Any) -> None:
        self._adapter = adapter
        every = list(nodes(adapter.core_schema))
        self._definitions = {node["ref"]: node for node in every if "ref" in node}
        self._fields = {id(node): _fields(node) for node in every if node["type"] in _OBJECTS}
        self._aliases = {
            key: {name: _paths(name, field.get("validation_alias")) for name, field in fields.items()}
            for key, fields in self._fields.items()
        }
        self._names = {path[0] for each in self._aliases.values() for paths in each.values() for path in paths}
        self._pattern = re.compile(b"|".join(re.escape(msgspec.json.encode(name)) for name in self._names))
        self._has_code = any(
            "validation_alias" in inner or "schema_ref" in inner
            for node in every
            if node["type"] in _FUNCTIONS or node.get("custom_init")
            for inner in nodes(node)
        )
        self._nesting = (dict, list, str) if any(node["type"] == "json" for node in every) else (dict, list)
        self._validators: dict[int, Any] = {}
        self._choices: dict[tuple[int, bool, bytes], Any] = {}

    def decode(self, data: bytes) -> Any:
        """A field that the JSON lacks is read from its alias, which may be an earlier name. Errors: the class's."""
        if not self._names or not (self._has_code or self._pattern.search(data)):
            return self._adapter.validate_json(data, by_alias=False, by_name=True)
        plain = msgspec.json.decode(data)
        objects = self._named(self._adapter.core_schema, plain)
        doubtful = [each for each in objects if each.is_behind_code and _needs_aliases(each)]
        results, errors = [], []
        for rank, form in ((2, "names"), (0, "both"), (1, "aliases"))[: 3 if doubtful else 1]:
            try:
                value = _validate(self._adapter, plain, objects, form)
            except MemoryError:
                raise
            except Exception as error:  # the class's code may fail in any way on a form that it does not expect
                errors.append(error)
                continue
            unset, changed = _missed(value, doubtful)
            if not unset and not changed:
                return value
            results.append((unset, changed, rank, value))
        if not results or (min(results)[0] and len(errors) == 2):
            raise errors[-1]
        return min(results)[-1]

    def _named(self, schema: Schema, plain: Any) -> list[_Object]:
        """Move the values in ``plain`` from aliases to names, and return its records, outer ones first."""
        return list(map(_use_names, self._objects(schema, plain, (), {}, False)))

    def _objects(self, node: Schema, plain: Any, path: Path, config: Schema, behind: bool) -> Iterator[_Object]:
        """The records in ``plain``. The caller may rename the fields of each before its parts are visited."""
        is_class_behind = behind
        while True:
            kind, config = node["type"], node.get("config", config)
            behind = behind or kind in _FUNCTIONS or node.get("custom_init", False)
            if kind in ("model", "dataclass", "typed-dict"):  # a before validator of its own comes after this node
                is_class_behind = behind
            if (inner := self._inner(node, plain, behind)) is None:
                break
            node = inner
        parts: Any = ()
        if isinstance(plain, dict):
            fields = self._fields.get(id(node), {})
            if fields:
                yield _Object(plain, path, self._aliases[id(node)], config, is_class_behind)
            rest = node.get("values_schema") or node.get("extras_schema")
            parts = [(name, fields.get(name, rest)) for name, part in plain.items() if type(part) in self._nesting]
        elif isinstance(plain, list) and (
            items := node.get("items_schema") or node.get("arguments_schema") or node.get("fields")
        ):
            items = items if isinstance(items, list) else [] if kind in _OBJECTS else [items]
            parts = [
                (at, items[min(at, len(items) - 1)])
                for at, part in enumerate(plain)
                if items and type(part) in self._nesting
            ]
        for step, part in parts:
            if part is not None:
                schema = part if "type" in part else part["schema"]
                if type(plain[step]) is str and _is_json(schema):
                    with suppress(msgspec.DecodeError):  # Pydantic reports that
                        plain[step] = _Embedded(plain[step])
                yield from self._objects(schema, unwrapped(plain[step]), (*path, step), config, behind)

    def _inner(self, node: Schema, plain: Any, behind: bool) -> Any:
        """The schema to which a node passes its whole input, if any."""
        match node["type"]:
            case "definition-ref":
                return self._definitions[node["schema_ref"]]
            case "union" | "tagged-union":
                return self._chosen(node, plain, behind)
            case "function-plain":
                return node.get("serialization", {}).get("schema")
            case "chain":
                return node["steps"][-1]
            case "call":
                return node["arguments_schema"]
        return node.get("schema") or node.get("json_schema") or node.get("lax_schema")

    def _chosen(self, union: Schema, plain: Any, behind: bool) -> Any:
        """The member of a union that reads ``plain``; None if that has no records."""
        if isinstance(tags := union.get("discriminator"), str | list):
            for path in _paths("", tags):
                if isinstance(tag := _at(plain, path), str | int) and tag in union["choices"]:
                    return union["choices"][tag]
        key = id(union), behind, blake2b(data := _ENCODE(plain)).digest()
        if (member := self._choices.get(key, UNSET)) is UNSET:
            if len(self._choices) >= CHOICES_MAX:
                self._choices.clear()
            member = self._choices[key] = self._best_member(union, data, behind)
        return member

    def _best_member(self, union: Schema, data: bytes, behind: bool) -> Any:
        """Of the valid members, the one that knows most of the stored fields, by name rather than by alias."""
        choices = union["choices"].values() if isinstance(union["choices"], dict) else union["choices"]
        plain, ranked = msgspec.json.decode(data), []
        for at, choice in enumerate(choices):
            member, copy = choice[0] if isinstance(choice, tuple) else choice, msgspec.json.decode(data)
            objects = self._named(member, copy)
            if not objects and (value := self._tried(member, plain, [])) is not UNSET:  # such as a plain dict
                with suppress(Exception):  # behind code Pydantic gets Python's objects, and chooses differently
                    if value == (
                        self._validator(union).validate_python(copy) if behind else self._tried(union, plain, [])
                    ):
                        return None
            known = sum(len(each.plain.keys() & each.aliases.keys()) for each in objects)
            ranked.append((-known, copy != plain, at, member, copy, objects))
        return next((each[3] for each in sorted(ranked) if self._tried(*each[3:]) is not UNSET), None)

    def _tried(self, schema: Schema, plain: Any, objects: list[_Object]) -> Any:
        for form in ("names", "aliases") if objects else ("names",):
            with suppress(Exception):
                return _validate(self._validator(schema), plain, objects, form)
        return UNSET

    def _validator(self, schema: Schema) -> Any:
        if id(schema) not in self._validators:
            self._validators[id(schema)] = validator_of(schema, self._adapter.core_schema)
        return self._validators[id(schema)]


def validator_of(part: Schema, whole: Schema, config: Any = None) -> Any:
    """A validator for one part of a core schema."""
    from pydantic_core import SchemaValidator

    return SchemaValidator({"type": "definitions", "schema": part, "definitions": whole.get("definitions", [])}, config)


def nodes(schema: Any) -> Iterator[Schema]:
    """The schemas within one of Pydantic's core schemas, itself included."""
    if isinstance(schema, dict):
        if isinstance(schema.get("type"), str):
            yield schema
            schema = {key: part for key, part in schema.items() if key not in ("default", "metadata")}
        schema = list(schema.values())
    for part in schema if isinstance(schema, list | tuple) else ():
        yield from nodes(part)


def _fields(node: Schema) -> dict[str, Schema]:
    fields = node["fields"]
    return fields if isinstance(fields, dict) else {field["name"]: field for field in fields}


def _is_json(node: Schema) -> bool:
    return node["type"] == "json" or ("schema" in node and _is_json(node["schema"]))


def _paths(name: str, alias: Any) -> list[list[Any]]:
    if not alias or alias == name:
        return []
    return [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]


def _at(value: Any, path: Any) -> Any:
    """A part of JSON, or of what was read from it; UNSET if there is none."""
    try:
        for step in path:
            value = unwrapped(value)
            if isinstance(value, Mapping):
                value = value[step]
            elif isinstance(value, str):
                return UNSET
            else:
                value = value[step] if isinstance(step, int) or type(value) is list else getattr(value, step)
    except LookupError, TypeError, AttributeError:
        return UNSET
    return unwrapped(value)


def unwrapped(value: Any) -> Any:
    """The content of a RootModel; any other value as it is."""
    return value.root if type(value) is _Embedded or getattr(type(value), "__pydantic_root_model__", False) else value


def _use_names(record: _Object) -> _Object:
    plain, found = record.plain, {}
    for name in record.aliases.keys() - plain.keys():
        for path in record.aliases[name]:
            if path[0] not in record.aliases and (value := _at(plain, path)) is not UNSET:  # else it is that field's
                found[name] = path[0], value
                break
    for name, (alias, value) in found.items():
        plain.pop(alias, None)
        plain[name] = value
    return record


def _needs_aliases(record: _Object) -> bool:
    """False if the class finds its values by name, even when it is not told to."""
    if not record.config.get("validate_by_alias", True):
        return False
    if record.config.get("validate_by_name"):
        return any(path[0] in record.plain for paths in record.aliases.values() for path in paths)
    return any(record.aliases.values())


def _validate(validator: Any, plain: Any, objects: list[_Object], form: str) -> Any:
    """``form``: the values are given under their "names", their "aliases", or "both" where a class ignores extras."""
    if form == "names":
        return validator.validate_json(_ENCODE(plain), by_alias=False, by_name=True)
    copy = deepcopy(plain)
    for record in filter(_needs_aliases, reversed(objects)):
        target = _at(copy, record.path)
        moved = {name: target.pop(name) for name, paths in record.aliases.items() if paths and name in target}
        roots = {path[0] for paths in record.aliases.values() for path in paths}
        for outdated in roots - record.aliases.keys():
            target.pop(outdated, None)
        for name, value in moved.items():
            _place(target, record.aliases[name][0], value, name)
        if form == "both" and record.config.get("extra_fields_behavior") in (None, "ignore"):
            target.update({name: value for name, value in moved.items() if name not in roots})
    return validator.validate_json(_ENCODE(copy))


def _place(target: Any, path: list[Any], value: Any, name: str) -> None:
    step, *rest = path
    if isinstance(step, int):
        target += [None] * (max(step + 1, -step) - len(target))
    if _at(target, [step]) in (None, UNSET):
        target[step] = ([] if isinstance(rest[0], int) else {}) if rest else value
    if rest:
        _place(target[step], rest, value, name)
    elif target[step] != value:
        raise ValueError(f"the class reads {name} only from its alias, which another field with another value has too")


def _missed(value: Any, records: list[_Object]) -> tuple[int, int]:
    """How many stored values of fields with aliases were not taken, and how many others differ or cannot be found."""
    from pydantic_core import to_jsonable_python

    unset = changed = 0
    for record in records:
        read = _at(value, record.path)
        given, extra = getattr(read, "__pydantic_fields_set__", None), getattr(read, "__pydantic_extra__", None) or ()
        for name, stored in zip(record.plain, map(unwrapped, record.plain.values()), strict=True):
            if not record.aliases.get(name):
                continue
            if given is not None and (name not in given or name in extra):
                unset += 1
            elif (found := read.get(name, UNSET) if type(read) is dict else getattr(read, name, UNSET)) != stored:
                try:
                    changed += to_jsonable_python(found, by_alias=False) != stored
                except ValueError:
                    changed += 1
    return unset, changed
