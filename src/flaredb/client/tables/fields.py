"""What a table's definition records of a class, and how it learns that from the classes of one version."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from msgspec import UNSET, inspect
from msgspec.structs import asdict, replace

from flaredb.client.tables.defaults import declared_defaults, with_first_defaults, with_stored_defaults
from flaredb.client.tables.encodings import common_encodings, declared_encodings
from flaredb.client.tables.records import _SAMPLES, RecordType, _alternatives, record_type
from flaredb.client.tables.stored import Column, Definition, Field, Row, zone_of
from flaredb.values.models import is_model

_DETAILS: dict[str, Any] = {
    "time": inspect.TimeType,
    "timedelta": inspect.TimeDeltaType,
    "object": inspect.DictType | inspect.TypedDictType | inspect.DataclassType,
    "array": inspect.CollectionType | inspect.TupleType,
}
_JSON_SAMPLES: dict[str, Any] = {"time": "01:00:00", "timedelta": "PT1S", "object": {}, "array": []}
_CONSTRAINTS = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern")
_ONLY_DETAILED: dict[str, Any] = {"aliases": (), "encodings": {}, "places": None, "absent": {}}
_ZONES = {True: "aware", False: "naive", "AwareDatetime": "aware", "NaiveDatetime": "naive"}


def declared_fields(kind: Any) -> tuple[Field, ...]:
    """What a class says of its fields, without running its code."""
    return _declared_fields(kind)


@lru_cache(maxsize=256)
def _declared_fields(kind: Any) -> tuple[Field, ...]:
    records = record_type(kind)
    pairs = zip(records.stored_fields(), records._fields.values(), strict=True)
    names, encodings, defaults = other_names(records), declared_encodings(kind), declared_defaults(kind)
    own = set(map(folded, names.values()))
    others = sorted((other, name) for other, name in names.items() if folded(other) not in own)
    return tuple(
        replace(
            _detailed(field, own.type, kind),
            aliases=tuple(other for other, name in others if name == field.name),
            encodings=encodings.get(field.name, {}),
            absent={
                path: each
                for path, each in defaults.get(field.name, {}).items()
                if each is not UNSET and (path or each != field.default)
            },
        )
        for field, own in pairs
    )


def folded(name: str) -> str:
    """The same for a name in snake case, camel case and the like."""
    return name.replace("_", "").replace("-", "").lower()


def sample_row(fields: Iterable[Field]) -> Row:
    """A row with these fields, for a table that may have none."""
    return {field.name: _sample(field) for field in fields}


def other_names(records: RecordType[Any]) -> dict[str, str]:
    """The stored names of fields, by their attributes and aliases."""
    aliases = getattr(records.kind, "__pydantic_fields__", {}).items()
    return {name: field.stored_name for name, field in records._fields.items()} | {
        alias: name
        for name, field in aliases
        for alias in getattr(field.validation_alias, "choices", [field.validation_alias])
        if isinstance(alias, str)
    }


def observed_fields(records: RecordType[Any], rows: Sequence[Row]) -> tuple[Field, ...]:
    """The declared fields, with what only records show: the zone of their times, and which the class computes."""
    fields = declared_fields(records.kind)
    sample = None
    if records.has_hooks and any(field.validated for field in fields):
        sample = rows[0] if rows else records.seen(sample_row(field for field in fields if field.required))

    def observed(field: Field) -> Field:
        if field.type == "datetime" and not field.zone and len(zones := zones_in(rows, field)) == 1:
            field = replace(field, zone=zones.pop())
        if sample and field.validated and field.type != "json" and field.name in sample:
            column = Column(field.name, field.type, field.each, field.default)
            field = replace(field, computed=records.derives(column, sample))
        return field

    return tuple(map(observed, fields))


def zones_in(rows: Sequence[Row], field: Field | Column) -> set[str]:
    """The kinds of the datetimes in a field, which may be a list."""
    return set(map(zone_of, texts_in(rows, field)))


def texts_in(rows: Sequence[Row], field: Field | Column) -> list[str]:
    """The values and items in a field that are text."""
    if isinstance(field, Column) and field.path:
        values = []
        for row in rows:
            with suppress(TypeError):  # the index reports that
                values.append(field.value(row))
    else:
        values = [row.get(field.name) for row in rows]
    return [text for each in values for text in (each if type(each) is list else (each,)) if type(text) is str]


def given_up(definition: Definition, own: tuple[Field, ...]) -> list[str]:
    """The required fields that a class is the first to lack."""
    names = {field.name for field in own}
    return [
        field.name for field in definition.fields if field.required and not field.retired and field.name not in names
    ]


def reads_unknown_fields(kind: Any) -> bool:
    """True if code of the class gets a row before the fields that it lacks are left out."""
    if not is_model(kind):
        return False
    found = kind.__pydantic_decorators__
    is_early = any(each.info.mode != "after" for each in (found.model_validators | found.root_validators).values())
    return is_early or bool(getattr(kind, "__pydantic_custom_init__", False))


def is_outdated(definition: Definition, own: tuple[Field, ...]) -> bool:
    """True if an import that trusts the definition could make a wrong row for a class with these fields."""
    stored = {field.name: field for field in definition.fields}
    for field in own:
        if (known := stored.get(field.name)) is None:
            return True
        both = _common(known, field)
        if (both if definition.detailed else replace(both, validated=known.validated, **_ONLY_DETAILED)) != known:
            return True
    return bool(given_up(definition, own))


def with_class(definition: Definition, own: tuple[Field, ...], replaces: bool) -> Definition:
    """The definition with the fields of a class. Unless it ``replaces`` them, what other classes need stays."""
    fields = {field.name: field for field in definition.fields}
    fields |= {name: replace(fields[name], retired=True) for name in given_up(definition, own)}
    for field in own:
        known = fields.get(field.name, field)
        both = _common(known, field)
        is_stale = definition.version > 1 and not definition.detailed  # release 0.5 does not record a changed type
        is_retyped = is_stale and (known.type, known.each) != (field.type, field.each)
        first, second = (field, known) if replaces or is_retyped else (both, field)
        if known.type == field.type:
            first = replace(first, zone=first.zone or second.zone, detail=field.detail)
        first = replace(first, aliases=both.aliases, encodings=(field if is_retyped else both).encodings)
        first = with_first_defaults(first, known, field, replaces or is_retyped)
        fields[field.name] = replace(first, computed=first.computed or field.computed)
    constant = tuple(fields[field.name] for field in own if replaces and field.default is not UNSET)
    indexes = tuple(with_stored_defaults(index, constant) for index in definition.indexes)
    return replace(definition, fields=tuple(fields.values()), indexes=indexes, detailed=True)


def _common(stored: Field, own: Field) -> Field:
    """Each property moves in one direction only, so programs that alternate do not keep changing the definition."""
    differs = (stored.type, stored.each) != (own.type, own.each)
    choices = stored.choices
    if choices and not differs:
        choices = own.choices and tuple(dict.fromkeys(choices + own.choices))
    differs |= stored.nullable > own.nullable or set(stored.choices) != set(own.choices)
    both = with_first_defaults(stored, stored, own, False)
    return replace(
        both,
        choices=choices,
        encodings=common_encodings(stored, own),
        required=stored.required or own.required,
        validated=stored.validated or own.validated or differs,
        strict=stored.strict and own.strict and stored.detail == own.detail,
        aliases=tuple(sorted({*both.aliases, *own.aliases})),
        places=max({stored.places, own.places} - {None}, default=None),  # type: ignore[type-var]
    )


def _detailed(field: Field, annotation: Any, kind: Any) -> Field:
    infos, strict, has_validators = [], False, _has_validators(kind, field.name)
    with suppress(Exception):  # a type that only Pydantic understands
        infos = _alternatives(annotation if isinstance(annotation, inspect.Type) else inspect.type_info(annotation))
    items = [item for info in infos for item in _alternatives(asdict(info)["item_type"])] if field.each else infos
    zone = detail = ""
    if field.type == "json":
        detail = details.pop() if len(details := set(map(_detail, infos))) == 1 else ""
        strict = bool(detail) and not (is_model(kind) and has_validators)
        strict &= not any(_may_convert(asdict(info).get("cls"), kind) for info in infos)
        is_plain = detail in ("time", "timedelta") and all(getattr(info, "tz", None) is None for info in infos)
        has_validators |= not is_plain and infos != [inspect.AnyType()]
    elif field.type == "datetime" and len(items) == 1:
        constraints = asdict(items[0])
        zone = _ZONES.get(constraints["cls"].__name__ if "cls" in constraints else constraints.get("tz"), "")
    elif field.type == "decimal" and is_model(kind):
        own = kind.__pydantic_fields__[field.name]
        field = replace(field, places=max(_declared_places([own.annotation, own]), default=None))
    has_validators |= any(getattr(info, name, None) is not None for info in infos + items for name in _CONSTRAINTS)
    has_validators |= not zone and not field.choices and any(hasattr(info, "cls") for info in items)
    return replace(field, detail=detail, zone=zone, validated=has_validators, strict=strict)


def _declared_places(parts: Iterable[Any]) -> Iterator[int]:
    """Pydantic's ``decimal_places`` at any depth of annotations."""
    for part in parts:
        for name in ("__args__", "__metadata__", "metadata"):
            yield from _declared_places(getattr(part, name, None) or ())
        yield from _declared_places([part.__value__] if hasattr(part, "__value__") else ())
        if type(places := getattr(part, "decimal_places", None)) is int:
            yield places


def _detail(info: inspect.Type) -> str:
    if isinstance(info, inspect.StructType):
        return "array" if info.array_like else "object"
    if _is_plain_model(getattr(info, "cls", None)):
        return "object"
    return next((name for name, kind in _DETAILS.items() if isinstance(info, kind)), "")


def _is_plain_model(kind: Any) -> bool:
    """Whether it is a model with fields, around which Pydantic runs no validator."""
    schema = getattr(kind, "__pydantic_core_schema__", None)
    return isinstance(schema, dict) and schema["type"] == "model" and schema["schema"]["type"] == "model-fields"


def _may_convert(nested: Any, outer: Any) -> bool:
    """Unlike msgspec, Pydantic lets a nested class see a value before its type is checked."""
    return nested is not None and (is_model(outer) or is_model(nested)) and not _is_plain_model(nested)


def _has_validators(kind: Any, name: str) -> bool:
    if hasattr(kind, "__post_init__") or not is_model(kind):
        return hasattr(kind, "__post_init__")
    found, field = kind.__pydantic_decorators__, kind.__pydantic_fields__[name]
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    return bool(
        found.model_validators
        or found.root_validators
        or getattr(kind, "__pydantic_post_init__", None)
        or getattr(kind, "__pydantic_custom_init__", False)
        or any(option.startswith("str_") for option in config)
        or any({name, "*"} & set(each.info.fields) for each in (found.field_validators | found.validators).values())
        or field.metadata
        or _is_annotated(field.annotation)
    )


def _is_annotated(annotation: Any) -> bool:
    """True also for a ``type`` alias, which may hide constraints."""
    is_own = hasattr(annotation, "__metadata__") or hasattr(annotation, "__value__")
    return is_own or any(map(_is_annotated, getattr(annotation, "__args__", ())))


def _sample(field: Field) -> Any:
    """A value for a table that has no rows yet."""
    if field.type == "json":
        return None if field.nullable and field.detail == "object" else _JSON_SAMPLES.get(field.detail)
    value = (field.choices or _SAMPLES[field.type])[0]
    value = value.removesuffix("Z") if field.zone == "naive" else value
    return [value] if field.each else value
