"""What the JSON of a field does not tell: how its bytes are encoded, and which members its numbers stand for."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from typing import Annotated, Any, get_args, get_origin, get_type_hints

from msgspec import UNSET

from flaredb.client.tables.factories import annotated_fields
from flaredb.client.tables.stored import Encoding, Field
from flaredb.values.models import is_model

DEPTH_MAX = 4
"""Of nested classes. Classes that refer to each other have very many paths."""

KEYS = "*keys"
"""The last step to the keys of a mapping, if they are members of an enum."""


def declared_encodings(kind: Any) -> dict[str, dict[str, Encoding]]:
    """``Field.encodings`` for the fields of a class."""
    found: dict[str, dict[str, Encoding]] = {}
    for (name, *steps), encoding in _walk(kind, (), "base64", ()):
        if found.setdefault(name, {}).setdefault(path := ".".join(steps), encoding) != encoding:
            found[name][path] = ""  # the alternatives of a union differ
    return found


def _walk(
    annotation: Any, path: tuple[str, ...], of_bytes: str, outer: tuple[Any, ...], marks: Sequence[Any] = ()
) -> Iterator[tuple[tuple[str, ...], Encoding]]:
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if kind in outer or len(outer) > DEPTH_MAX:
        return
    if encoders := [mark.encoder for mark in marks if hasattr(getattr(mark, "encoder", None), "get_json_format")]:
        yield path, "base64" if str(encoders[0].get_json_format()).startswith("base64") else ""
    elif any(hasattr(mark, "when_used") for mark in marks):  # a serializer of Pydantic
        yield path, ""
    elif kind is Annotated:
        yield from _walk(arguments[0], path, of_bytes, outer, arguments[1:])
    elif kind in (bytes, bytearray, memoryview):
        yield path, of_bytes
    elif isinstance(kind, type) and issubclass(kind, Enum):
        if members := {name: each.value for name, each in kind.__members__.items() if type(each.value) is int}:
            yield path, members
    elif isinstance(kind, type) and issubclass(kind, Mapping) and len(arguments) == 2:
        yield from _walk(arguments[1], (*path, "*"), of_bytes, outer)
        keys = _walk(arguments[0], (*path, KEYS), of_bytes, outer)
        yield from ((at, members) for at, members in keys if isinstance(members, dict))
    elif isinstance(kind, type) and (fields := list(_fields(kind))):
        if is_model(kind):
            config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
            of_bytes = "" if config.get("json_encoders") else config.get("ser_json_bytes", "utf8")
        for name, inner, own_marks in fields:
            yield from _walk(specific(inner, annotation), (*path, name), of_bytes, (*outer, kind), own_marks)
    elif meant := getattr(kind, "__value__", None) or getattr(kind, "__supertype__", None):  # an alias or NewType
        yield from _walk(specific(meant, annotation), path, of_bytes, (*outer, kind))
    else:
        for inner in arguments:
            yield from _walk(inner, path, of_bytes, outer)


def specific(hint: Any, generic: Any) -> Any:
    """An annotation in a generic class or alias, with the arguments of that in place of its parameters."""
    given = dict(zip(getattr(get_origin(generic), "__parameters__", ()), get_args(generic), strict=False))
    if given and get_origin(hint) and (parameters := getattr(hint, "__parameters__", ())):
        with suppress(TypeError):
            return hint[tuple(given.get(each, each) for each in parameters)]
    return next((argument for each, argument in given.items() if each is hint), hint)


def _fields(kind: Any) -> Iterator[tuple[str, Any, list[Any]]]:
    """The stored name, the annotation, and what else Pydantic knows of each field."""
    if hasattr(kind, "__required_keys__"):
        with suppress(NameError):
            yield from ((name, hint, []) for name, hint in get_type_hints(kind, include_extras=True).items())
    for name, stored_name, annotation, _ in annotated_fields(kind):
        marks = []
        if is_model(kind):
            serializers = (each.info for each in kind.__pydantic_decorators__.field_serializers.values())
            marks = kind.__pydantic_fields__[name].metadata + [s for s in serializers if {name, "*"} & set(s.fields)]
        yield stored_name, annotation, marks


def _compared(known: Field, own: Field) -> dict[str, tuple[Encoding, Encoding]]:
    """The stored and the declared encoding at each path of ``own``."""
    old, new = known.encodings, _implied(own) | own.encodings
    if known.type != own.type:
        old = _implied(known) | old
    return {path: (old.get(path, encoding), encoding) for path, encoding in new.items()}


def _implied(field: Field) -> dict[str, Encoding]:
    """What the type tells, which is all that releases before 0.7 record. A file's column of text may hold anything."""
    is_text = field.type == "str" and (field.required or field.default is not UNSET)
    return {"": "base64"} if field.type == "bytes" else {"": "utf8"} if is_text or field.type == "utf8" else {}


def common_encodings(known: Field, own: Field) -> dict[str, Encoding]:
    """What is recorded stays, because rows rely on it. New paths and members are added."""
    both = dict(known.encodings)
    for path, (old, new) in _compared(known, own).items():
        if _difference(old, new):
            both[path] = old
        elif path in own.encodings:
            both[path] = new | old if isinstance(old, dict) and isinstance(new, dict) else old
    return both


def misread_paths(known: Field, own: Field) -> dict[str, str]:
    """Where ``own`` would take a stored value of ``known`` for another one, and why."""
    return {
        path: f"the field {own.name}{'.' * bool(path)}{path} {why}"
        for path, pair in _compared(known, own).items()
        if (why := _difference(*pair))
    }


def misread_value(known: Field, own: Field, stored: Any, upgraded: Any) -> str:
    """The same for one value of the field, unless an upgrade has converted it. Empty if it is read as it was meant."""
    for path, why in misread_paths(known, own).items():
        values, after = (list(_values(each, path.split(".") if path else [])) for each in (stored, upgraded))
        old, new = _compared(known, own)[path]
        same: list[Any] = [None, ""]
        if isinstance(old, dict) and isinstance(new, dict):
            same += {0, *old.values()} - {each[name] for name in _moved(old, new) for each in (old, new)}
        if values == after and any(value not in same for value in values):
            return why
    return ""


def _difference(old: Encoding, new: Encoding) -> str:
    if isinstance(old, dict) and isinstance(new, dict):
        for name in _moved(old, new):
            return f"stores {name} as {old[name]}, but this program as {new[name]}"
    elif isinstance(old, str) and isinstance(new, str) and old and new and old != new:
        return f"is stored as {old}, but this program reads it as {new}"
    return ""


def _moved(old: dict[str, int], new: dict[str, int]) -> list[str]:
    """The members that have another number, where that confuses them with other members."""
    changed = (name for name in old if new.get(name, old[name]) != old[name])
    return [name for name in changed if old[name] in new.values() or new[name] in old.values()]


def _values(value: Any, steps: list[str]) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _values(item, steps)
    elif not steps:
        yield value
    elif isinstance(value, dict) and steps == [KEYS]:
        yield from (int(name) if name.removeprefix("-").isdecimal() else name for name in value)
    elif isinstance(value, dict):
        yield from _values(list(value.values()) if steps[0] == "*" else value.get(steps[0]), steps[1:])
