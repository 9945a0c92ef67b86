"""Columns of indexes that lead into nested objects, such as "address.country"."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, NamedTuple, cast

from msgspec import inspect

from flaredb.client.tables.defaults import _differ, _own_defaults, is_stored
from flaredb.client.tables.fields import other_names
from flaredb.client.tables.filling import is_tag, steps_of
from flaredb.client.tables.records import _SAMPLES, RecordType, _alternatives, record_type, suggestion
from flaredb.client.tables.stored import JSON, Column, Defaults, Definition, Row, Step, StoredIndex, flattened
from flaredb.errors import CodecError
from flaredb.values.aliases import unwrapped
from flaredb.values.models import is_model, model_of


class _Place(NamedTuple):
    """One of the types that a value on the way can have."""

    info: inspect.Type
    writer: RecordType[Any]
    """The class whose library makes its JSON."""


class NestedField:
    """A field that a class reaches by several names. Errors: ValueError and TypeError, as RecordType.column."""

    _owner: RecordType[Any] | None
    """The model that has the last field itself, and may have a serializer for it."""

    _is_list: bool
    """Of the last field."""

    def __init__(self, records: RecordType[Any], names: list[str], each: bool, are_stored: bool = False) -> None:
        """``names``: attributes and keys, unless they ``are_stored`` names."""
        self._names = names
        self._where = where = f"the field {'.'.join(names)} of {records.kind.__name__}"
        self.has_hooks = self.has_serializers = has_list = False
        self._records = records
        places, path = [_Place(inspect.CustomType(records.kind), records)], []
        for name in names:
            step, places = self._follow(places, name, are_stored)
            path.append(step)
            has_list |= self._is_list
        is_any = any(isinstance(place.info, inspect.AnyType) for place in places)
        if has_list and not each:
            raise TypeError(f"{where} has several values: an index can have flaredb.Each({'.'.join(names)!r})")
        if each and not has_list and not is_any:
            raise TypeError(f"{where} is not a list")
        types = {name for info, writer in places for name in writer._type_names(info)}
        self.column = Column(path[0].name, JSON if is_any else records.key_type(types, where), each, path=tuple(path))

    def _follow(self, places: list[_Place], name: str, is_stored_name: bool) -> tuple[Step, list[_Place]]:
        """The step to a field of these types, and the types that it leads to."""
        steps, inner, known = list[Step](), list[_Place](), list[str]()
        self._owner, self._is_list, is_partial = None, False, False
        for info, writer in places:
            kind = getattr(info, "cls", None)
            writer = record_type(kind) if kind is not None and is_model(kind) else writer
            self.has_hooks |= hasattr(kind, "__post_init__") or is_model(kind)
            self.has_serializers |= writer._has_serializers
            self.has_serializers |= is_model(kind) and "json" in model_of(kind)._in_schema("type")  # stored as text
            fields = list(_fields(info, writer, name))
            known += [attribute for attribute, _, _ in fields]
            found = [each for each in fields if name and name == (each[1].name if is_stored_name else each[0])]
            is_partial |= bool(fields) and not found
            self._owner = writer if found and kind is writer.kind and writer._has_serializers else self._owner
            steps += [step for _, step, _ in found]
            inner += [place for _, _, annotation in found for place in self._places(annotation, writer)]
        if not steps:
            hint = suggestion(name, known) if known else "; only an object or a dict has fields"
            raise ValueError(f"{self._where} does not exist: there is no {name!r}{hint}")
        if any(step != steps[0] for step in steps) or (is_partial and steps[0].default is not None):
            raise TypeError(f"{self._where} cannot be indexed: its classes have different defaults or names for {name}")
        return steps[0], inner

    def _places(self, annotation: Any, writer: RecordType[Any]) -> Iterator[_Place]:
        """Without None, and with the items in place of a list."""
        whole = annotation if isinstance(annotation, inspect.Type) else inspect.type_info(annotation)
        for info in _alternatives(whole):
            if isinstance(info, inspect.CollectionType):
                self._is_list = True
                yield from self._places(info.item_type, writer)
            elif getattr(kind := getattr(info, "cls", type), "__pydantic_root_model__", False):
                root: RecordType[Any] = record_type(kind)
                yield from self._places(root._fields["root"].type, root)
            else:
                yield _Place(info, writer)

    def part(self, value: Any) -> Any:
        """The part of a key for a value in a query. Errors: TypeError."""
        if self._owner is not None:
            with suppress(TypeError):
                return self._owner.part(Column(self.column.path[-1].name, self.column.type, self._is_list), value)
        return RecordType.part(self._records, self.column, value)

    def check(self, record: Any, row: Row) -> None:
        """Errors: CodecError unless a query for the record's own values would find its row."""
        values = [record]
        for name in self._names:
            found = (v.get(name) if isinstance(v, Mapping) else getattr(v, name, None) for v in values)
            values = flattened(map(unwrapped, found))
        with suppress(TypeError):
            if {*self.column.parts(row)} - {None} == {*map(self.part, values)} - {None}:
                return
        raise CodecError(f"the JSON of {self._where} has another value than a query would look for")


def _fields(info: inspect.Type, writer: RecordType[Any], key: str) -> Iterator[tuple[str, Step, Any]]:
    """The attribute, step and type of each field that a type stores by name. A dict has ``key``."""
    kind: Any = getattr(info, "cls", None)
    if isinstance(info, inspect.AnyType | inspect.DictType):
        yield key, Step(key, None), getattr(info, "value_type", info)
    elif kind is writer.kind:
        defaults, others = _own_defaults(cast(Any, kind)), other_names(writer)
        for name, field in writer._fields.items():
            stored = field.stored_name
            aliases = tuple(each for each in others if others[each] == stored and each not in others.values())
            if is_stored(kind, name):
                yield name, Step(stored, defaults.get(stored), aliases), field.type
    elif isinstance(info, inspect.TypedDictType | inspect.DataclassType | inspect.StructType):
        defaults = _own_defaults(getattr(kind, "__origin__", kind))
        stored_names = {each.encode_name for each in info.fields}
        for each in () if getattr(info, "array_like", False) else info.fields:
            aliases = (each.name,) * (each.name not in stored_names)
            yield each.name, Step(each.encode_name, defaults.get(each.encode_name), aliases), each.type


def is_known(records: RecordType[Any], column: Column) -> bool:
    """True if the class has the nested field of a stored column, with its type or without any."""
    with suppress(TypeError, ValueError):
        own = NestedField(records, [step.name for step in column.path], column.each, are_stored=True).column
        return own.type == column.type or JSON in (own.type, column.type)
    return False


def is_derived(records: RecordType[Any], column: Column, row: Row) -> bool | None:
    """As RecordType.derives. None if the row has no object with that field."""
    for sample in _SAMPLES.get(column.type, _SAMPLES["str"]):
        with suppress(Exception):  # the class may refuse a sample
            other = _with_value(row, column.path, sample)
            if other == _with_value(row, column.path, None):
                return None
            if column.value(other) != column.value(row):
                return bool(column.value(records._row(records._read_row(other))) == column.value(row))
    return False


def _with_value(value: Any, path: tuple[Step, ...], new: Any) -> Any:
    if isinstance(value, list):
        return [_with_value(item, path, new) for item in value] if path else [new]
    if not path:
        return new
    name = path[0].name
    return value | {name: _with_value(value.get(name), path[1:], new)} if isinstance(value, dict) else value


def with_record_values(records: RecordType[Any], index: StoredIndex, row: Row, written: Row) -> Row:
    """``row`` with the objects of ``written``, which its record gives, that have other values for the index."""
    for column in index.columns:
        with suppress(TypeError):
            if not column.path or column.value(row) == column.value(written):
                continue
        if column.name in written:
            row = row | {column.name: records.keeping_unknown(row, written)[column.name]}
    return row


def unindexed_defaults(definition: Definition) -> Defaults:
    """The first defaults that a row must have, because an index would take another value for what it lacks."""
    found = Defaults()
    for column in (column for index in definition.indexes for column in index.columns if column.path):
        for field in (field for field in definition.fields if field.name == column.name):
            for path, default in field.first_defaults.items():
                names = [field.name, *(step for step in steps_of(path) if not is_tag(step))]
                steps = column.path[: len(names)]
                is_on_path = all(name in ("*", step.name) for name, step in zip(names, steps, strict=False))
                if is_on_path and len(steps) == len(names) and _differ(default, steps[-1].default):
                    found.setdefault(field.name, {})[path] = default
    return found
