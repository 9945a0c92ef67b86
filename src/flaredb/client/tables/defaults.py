"""A row that lacks a field keeps the default with which the field was added, whatever a later class declares."""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from types import GenericAlias, UnionType
from typing import Annotated, Any, Literal, cast, get_args, get_origin, get_type_hints

from msgspec import NODEFAULT, UNSET, json
from msgspec.structs import replace

from flaredb.client.tables.encodings import DEPTH_MAX, specific
from flaredb.client.tables.factories import annotated_fields, is_present_time
from flaredb.client.tables.filling import AGAIN, Steps, is_tag, path_of, tag_step, with_recursion
from flaredb.client.tables.records import RecordType, record_type
from flaredb.client.tables.stored import CHANGED, Defaults, Definition, Field, StoredIndex
from flaredb.values.models import model_of

FACTORY_CALLS = 8
"""A ``default_factory`` is constant if so many calls give the same value."""

TAGS_MAX = 2
"""Of one path. The classes of unions that refer to each other have very many paths."""

_Found = Iterator[tuple[Steps, Any]]
_Outer = tuple[tuple[Any, Steps], ...]
"""The classes, aliases and tagged unions around an annotation, each with its path."""


@lru_cache(maxsize=256)
def declared_defaults(kind: Any) -> Defaults:
    """Those of a class and its nested classes. UNSET stands for a ``default_factory``, which is not called."""
    found: Defaults = {}
    for (name, *steps), default in _walk(kind, (), ()):
        found.setdefault(name, {})[path_of(steps)] = default
    return found


def _walk(annotation: Any, path: Steps, outer: _Outer) -> _Found:
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if (place := next((at for each, at in outer if each == annotation), None)) is not None:
        yield from [((*path, AGAIN), path_of(place))] * (place != path)
        return
    if sum(not isinstance(each, UnionType) for each, _ in outer) > DEPTH_MAX:
        return
    inner = (*outer, (annotation, path))
    if kind is Annotated:
        yield from _walk(arguments[0], path, outer)
    elif isinstance(kind, type) and (parts := _parts(kind)):
        yield from (((*path, name), default) for name, default in _own_defaults(kind).items())
        for steps, hint in parts:
            yield from _walk(specific(hint, annotation), (*path, *steps), inner)
    elif isinstance(kind, type) and issubclass(kind, Mapping) and len(arguments) == 2:
        yield from _walk(arguments[1], (*path, "*"), outer)
    elif meant := getattr(kind, "__value__", None) or getattr(kind, "__supertype__", None):  # an alias or NewType
        yield from _walk(specific(meant, annotation), path, inner)
    elif isinstance(annotation, UnionType) and sum(map(is_tag, path)) < TAGS_MAX and (tagged := _tagged(arguments)):
        for tag, each in tagged.items():
            yield from _walk(each, (*path, tag), inner)
    else:  # a path cannot tell these classes apart, so it has only the defaults that they share
        found = [(each, list(_walk(each, path, outer))) for each in arguments]
        first, *others = [pairs for each, pairs in found if pairs or _may_be_object(each)] or [[]]
        yield from (pair for pair in first if all(pair in other for other in others))


@lru_cache(maxsize=1024)
def _own_defaults(kind: Any) -> dict[str, Any]:
    with suppress(Exception):  # a class that no table could have, such as one that is stored as an array
        records: RecordType[Any] = record_type(kind)
        return {
            field.name: _as_stored(records, field, own.default)
            for own, field in zip(records._fields.values(), records.stored_fields(), strict=True)
            if is_stored(kind, field.name) and (field.default is not UNSET or callable(own.factory))
        }
    return {}


@lru_cache(maxsize=1024)
def _parts(kind: Any) -> list[tuple[Steps, Any]]:
    """The annotations in a class, each with the step to its value."""
    with suppress(NameError):
        if hasattr(kind, "__required_keys__"):  # a TypedDict
            return [((name,), hint) for name, hint in get_type_hints(kind).items()]
        if issubclass(kind, tuple) and (hints := get_type_hints(kind)):  # a NamedTuple
            return [((), GenericAlias(tuple, (*hints.values(),)))]
    is_root = getattr(kind, "__pydantic_root_model__", False)
    return [(() if is_root else (each.stored_name,), each.annotation) for each in annotated_fields(kind)]


def _tagged(members: tuple[Any, ...]) -> dict[str, Any]:
    """The classes of a union by the steps that tell them apart, if there are several."""
    tags = [_tags(each) for each in members]
    counts = Counter(tag for own in tags for tag in own)
    unique = ([tag for tag in own if counts[tag] == 1] for own in tags)
    found = {own[0]: each for each, own in zip(members, unique, strict=True) if own}
    return found if len(found) > 1 else {}


def _tags(kind: Any) -> list[str]:
    """For the tag of a Struct, or the fields that have only one value."""
    if config := getattr(kind, "__struct_config__", None):
        return [tag_step(config.tag_field, config.tag)] * bool(config.tag_field)
    parts = _parts(kind) if isinstance(kind, type) else []
    values = {steps[0]: get_args(hint) for steps, hint in parts if steps and get_origin(hint) is Literal}
    return [tag_step(name, getattr(own[0], "value", own[0])) for name, own in values.items() if len(own) == 1]


def _as_stored(records: RecordType[Any], field: Field, default: Any) -> Any:
    """``Field.default`` has not passed the serializer that a Pydantic model may have for the field."""
    is_serialized = records._has_serializers and field.default is not UNSET and default is not NODEFAULT
    stored = model_of(records.kind).stored(field.name, default) if is_serialized else UNSET
    return field.default if stored is UNSET else stored


def _differ(one: Any, other: Any) -> bool:
    return bool(one != other) or isinstance(one, bool) != isinstance(other, bool)


def is_stored(kind: Any, name: str) -> bool:
    """False for a field that a Pydantic model excludes, and for that of a RootModel."""
    if getattr(kind, "__pydantic_root_model__", False):
        return False
    return not getattr(getattr(kind, "__pydantic_fields__", {}).get(name), "exclude", False)


def _may_be_object(annotation: Any) -> bool:
    kind = get_origin(annotation) or annotation
    return kind is Any or (isinstance(kind, type) and (issubclass(kind, Mapping) or bool(_parts(cast(Any, kind)))))


def constant_default(records: RecordType[Any], name: str) -> Any:
    """What the ``default_factory`` of a stored field gives at every call, as in a row; otherwise UNSET."""
    factory = next(each.factory for each in records._fields.values() if each.stored_name == name)
    if factory not in (None, NODEFAULT):
        with suppress(Exception):  # it may need arguments
            plain = records._plain(value := factory())
            if not is_present_time(value) and all(records._plain(factory()) == plain for _ in range(FACTORY_CALLS)):
                return plain
    return UNSET


def with_first_defaults(new: Field, known: Field, own: Field, replaces: bool) -> Field:
    """``new``, which a class with the field ``own`` makes of ``known``, with the defaults that rows rely on."""
    is_free = "" not in known.first_defaults or (new.type, new.each) != (known.type, known.each)
    default = own.default if replaces and is_free else known.default
    first = own.first_defaults | known.first_defaults
    absent = {path: value for path, value in first.items() if path or _differ(value, default)}
    latest = known.latest
    if replaces or latest is UNSET:
        latest = own.default if _differ(own.default, default) else UNSET
    declared, changed = own.absent | {"": own.default}, known.changed_defaults
    changed |= {path: value for path, value in first.items() if _differ(declared.get(path, value), value)}
    aliases = {*new.aliases, *(CHANGED + json.encode((new.name, *each)).decode() for each in changed.items())}
    return replace(new, default=default, absent=absent, latest=latest, aliases=tuple(sorted(aliases)))


def with_stored_defaults(index: StoredIndex, fields: tuple[Field, ...]) -> StoredIndex:
    """The index whose columns give a row what it reads as, if it lacks their fields."""
    first = {(f.name, f.type, f.each): f.first_default for f in fields if f.first_default is not UNSET}
    columns = (
        c if c.derived or c.path else replace(c, default=first.get((c.name, c.type, c.each), c.default))
        for c in index.columns
    )
    return replace(index, columns=tuple(columns))


def superseded(stored: Definition, kind: Any, fields: tuple[Field, ...], all_others: bool = False) -> Defaults:
    """The first defaults in whose place a class would give others. ``all_others``: also of the fields that it lacks."""
    declared, own, found = declared_defaults(kind), {field.name: field for field in fields}, Defaults()
    for known in stored.fields:
        defaults = dict(declared.get(known.name, {}))
        if known.name not in own:
            defaults = dict.fromkeys(known.first_defaults if all_others else (), UNSET)
        elif own[known.name].required and not known.validated:  # otherwise the earlier class may have computed it
            defaults[""] = UNSET
        elif "" not in known.absent and not _differ(known.default, own[known.name].default):
            defaults.pop("", None)  # earlier releases record it without its serializer
        if paths := {
            path: value for path, value in known.first_defaults.items() if _differ(defaults.get(path, value), value)
        }:
            found[known.name] = paths
    return with_recursion(found, declared)


def carried(stored: Definition, new: Definition, kind: Any) -> Definition:
    """``new``, which a class has made to replace ``stored``, with the defaults that the stored rows rely on."""
    defaults = {each.version: each.defaults for each in stored.upgrades}
    if new.version > stored.version:
        may_read_others = any(each.whole for each in new.upgrades if each.version > stored.version)
        defaults[stored.version + 1] = superseded(stored, kind, new.fields, may_read_others)
    else:
        known = {(field.name, field.type, field.each): field for field in stored.fields}
        fields = tuple(with_first_defaults(f, known.get((f.name, f.type, f.each), f), f, True) for f in new.fields)
        new = replace(new, fields=fields, indexes=tuple(with_stored_defaults(each, fields) for each in new.indexes))
    return replace(new, upgrades=tuple(replace(each, defaults=defaults.get(each.version, {})) for each in new.upgrades))
