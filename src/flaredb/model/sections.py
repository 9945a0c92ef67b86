"""Sections of settings: reading them from TOML, with errors that name valid keys and values.

A section is a frozen msgspec struct next to the code that uses it, so that the name, default, description and rules of
a setting are written once. The unit at the end of a field's name says how its value is written:
``raft_base_tick_interval_ms`` is the key ``raft-base-tick-interval`` with a duration, ``raft_entry_max_size_bytes`` the
key ``raft-entry-max-size`` with a size.
"""

import difflib
import json
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Annotated, Any

import msgspec

from flaredb.model import units
from flaredb.model.errors import ConfigError

Positive = Annotated[int, msgspec.Meta(ge=1)]
Count = Annotated[int, msgspec.Meta(ge=0)]
Share = Annotated[float, msgspec.Meta(gt=0, le=1)]
Text = Annotated[str, msgspec.Meta(min_length=1)]


class Section(msgspec.Struct, frozen=True, kw_only=True):
    """Base of all sections."""


_LISTS = (msgspec.inspect.ListType, msgspec.inspect.VarTupleType)
_PARSERS: dict[str, tuple[str, Callable[[str], int], str]] = {
    "_ms": ("a duration", units.parse_duration_ms, units.DURATION_EXAMPLES),
    "_bytes": ("a size", units.parse_size_bytes, units.SIZE_EXAMPLES),
}


def build[AnySection: Section](
    kind: type[AnySection], table: Mapping[str, Any], prefix: str = "", root: type[Section] | None = None
) -> AnySection:
    """Build a section from a TOML table; missing keys keep their defaults.

    ``prefix`` and ``root`` serve the recursion: the path so far, and the section that is the whole file.

    Errors: ConfigError for an unknown key (with its full path and the nearest known one) and for a value that does not
    fit (with key, value and what is allowed).
    """
    fields = {toml_key(info.name): info for info in _fields(kind)}
    root = root or kind
    values: dict[str, Any] = {}
    for key, value in table.items():
        path = prefix + key
        if key not in fields:
            raise ConfigError(_unknown_key(path, [prefix + known for known in fields], _paths(root)))
        info = fields[key]
        values[info.name] = _value(path, info.name, info.type, value, root)
    return kind(**values)


def to_dict(section: Section) -> dict[str, Any]:
    """The section as TOML tables that :func:`build` accepts; durations and sizes are text."""
    tables: dict[str, Any] = {}
    for info in _fields(type(section)):
        value = getattr(section, info.name)
        if isinstance(value, Section):
            value = to_dict(value)
        elif info.name.endswith("_ms"):
            value = units.format_duration(value)
        elif info.name.endswith("_bytes"):
            value = units.format_size(value)
        elif isinstance(value, tuple):
            value = list(value)
        tables[toml_key(info.name)] = value
    return tables


@cache
def _fields(kind: type[Section]) -> tuple[msgspec.structs.FieldInfo, ...]:
    """The library evaluates all annotations at each call."""
    return msgspec.structs.fields(kind)


def toml_key(field_name: str) -> str:
    """The TOML key of a field: kebab case, without the unit."""
    return field_name.removesuffix("_ms").removesuffix("_bytes").replace("_", "-")


def _value(path: str, name: str, kind: Any, value: Any, root: type[Section]) -> Any:
    if isinstance(kind, type) and issubclass(kind, Section):
        if not isinstance(value, Mapping):
            raise ConfigError(f"{path} is a section: write [{path}] and its keys below it")
        return build(kind, value, path + ".", root)
    return convert(path, name, kind, value)


def convert(path: str, name: str, kind: Any, value: Any, strict: bool = True) -> Any:
    """Check and convert the value of one setting: ``name`` is its field, ``path`` its full TOML key.

    Without ``strict``, numbers and booleans may be text and lists comma-separated text, as in changes that are sent to
    a running process.

    Errors: ConfigError with path, value and what is allowed.
    """
    given = value
    for suffix, (_, parse, examples) in _PARSERS.items():
        if name.endswith(suffix):
            value = _parsed(path, value, parse, examples)
    if not strict and isinstance(value, str) and isinstance(msgspec.inspect.type_info(kind), _LISTS):
        value = [word.strip() for word in value.split(",") if word.strip()]
    try:
        return msgspec.convert(value, kind, strict=strict)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{path} = {_show(given)} is not allowed: it must be {allowed(name, kind)}") from error


def _parsed(path: str, value: Any, parse: Callable[[str], int], examples: str) -> int:
    if parse is units.parse_size_bytes and isinstance(value, int) and not isinstance(value, bool):
        return value
    try:
        if isinstance(value, str):
            return parse(value)
    except ValueError:
        pass
    raise ConfigError(f"{path} = {_show(value)} is not allowed: it must be {examples}")


def allowed(name: str, kind: Any) -> str:
    """What a field accepts, in words, such as "a duration of at least 1ms"."""
    info = msgspec.inspect.type_info(kind)
    match info:
        case msgspec.inspect.Metadata(extra_json_schema={"description": words}):
            return str(words)
        case msgspec.inspect.IntType(ge=low, le=high):
            return _noun(name) + _bounds(name, low, high)
        case msgspec.inspect.FloatType(gt=None):
            return "a number"
        case msgspec.inspect.FloatType(gt=above, le=high):
            return f"a number above {above} and at most {high}"
        case msgspec.inspect.BoolType():
            return "true or false"
        case msgspec.inspect.LiteralType(values=values):
            return "one of " + ", ".join(_show(value) for value in values)
        case msgspec.inspect.UnionType(types=kinds):
            words = [value for each in kinds if isinstance(each, msgspec.inspect.LiteralType) for value in each.values]
            return "true, false, or one of " + ", ".join(map(_show, words))
        case msgspec.inspect.ListType() | msgspec.inspect.VarTupleType():
            return "a list of strings"
        case msgspec.inspect.DictType():
            return 'a table of strings such as { zone = "east" }'
        case msgspec.inspect.StrType(min_length=length) if length:
            return "a string that is not empty"
    return "a string"


def _noun(name: str) -> str:
    for suffix, (noun, _, _) in _PARSERS.items():
        if name.endswith(suffix):
            return noun
    return "a whole number"


def _bounds(name: str, low: int | None, high: int | None) -> str:
    limits = (("at least", low or None), ("at most", high))
    parts = [f"{word} {_in_unit(name, bound)}" for word, bound in limits if bound is not None]
    return " of " + " and ".join(parts) if parts else ""


def _in_unit(name: str, bound: int) -> str:
    if name.endswith("_ms"):
        return units.format_duration(bound)
    return units.format_size(bound) if name.endswith("_bytes") else str(bound)


def _unknown_key(path: str, siblings: list[str], known_paths: Sequence[str]) -> str:
    """The error message. It suggests the same key of another section, else a similar sibling, else a similar path."""
    prefix, _, key = path.rpartition(".")
    prefix = prefix and prefix + "."
    sibling_keys = [sibling.removeprefix(prefix) for sibling in siblings]
    nearest = (
        [known for known in known_paths if known.rpartition(".")[2] == key]
        or [prefix + sibling for sibling in difflib.get_close_matches(key, sibling_keys, n=1, cutoff=0.7)]
        or difflib.get_close_matches(path, known_paths, n=1, cutoff=0.7)
    )
    if nearest:
        return f"unknown configuration key {path}; did you mean {nearest[0]}?"
    return f"unknown configuration key {path}; known here: {', '.join(siblings)}"


def _paths(kind: type[Section], prefix: str = "") -> list[str]:
    """The full path of every key, sections included."""
    paths: list[str] = []
    for info in _fields(kind):
        paths.append(prefix + toml_key(info.name))
        if isinstance(info.type, type) and issubclass(info.type, Section):
            paths += _paths(info.type, paths[-1] + ".")
    return paths


def _show(value: Any) -> str:
    return json.dumps(value, default=str, ensure_ascii=False)
