"""The records within a type that msgspec decodes: which fields they would drop, and which they have renamed."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import chain, repeat
from typing import Any

import msgspec
from msgspec import UNSET, inspect

from flaredb.values.comparing import differences, field_names, fields_of
from flaredb.values.errors import loss_at
from flaredb.values.models import Model, is_model, model_of

_RECORDS = (inspect.StructType, inspect.DataclassType, inspect.TypedDictType, inspect.NamedTupleType)
_ARRAYS = (list, tuple, set, frozenset)


class DeclaredType:
    """An annotation. ``declared_type`` makes one."""

    def __init__(self, kind: Any) -> None:
        self._model: Model | None = None
        self.root: Any = inspect.AnyType()
        try:
            self.root = inspect.type_info(kind)
        except TypeError:  # a union of models
            self._model = Model(kind)
        self.types = list(_within(self.root, set()))
        self.is_known = self._model is None
        """False for a type that only Pydantic understands."""
        self._with_records = {id(info) for info in self.types if any(map(_is_record, _within(info, set())))}
        self._nested = {
            id(info): [(at, each) for at, each in enumerate(info.fields) if id(each.type) in self._with_records]
            for info in self.types
            if isinstance(info, _RECORDS)
        }
        self._flat_class = self.root.cls if self._nested.get(id(self.root)) == [] else None
        self._private = {  # msgspec does not encode these fields of attrs
            each.name
            for info in self.types
            for each in getattr(getattr(info, "cls", None), "__attrs_attrs__", ())
            if each.init and each.name.startswith("_")
        }

    def check_fields(self, value: Any, read: Any, encode: Callable[[Any], bytes]) -> None:
        """Errors: ChangedError if any part has a field that its declared class lacks. ``encode``: as JSON.

        A dict in place of a class is that class's input, from which it may pick, and so is an object for a TypedDict.
        """
        if self._private:
            for difference in differences(value, read):
                if self._private.intersection(re.findall(r"\.(\w+)", difference.path)):
                    raise loss_at(difference.path)
        if type(value) is self._flat_class:
            return
        if self._model is not None:
            self._model.read_back(value, encode(value))
        for info, values, path in self._records(self.root, [value], ""):
            if isinstance(info, inspect.TypedDictType):
                _check_names(info, _only(values, dict), path)
            elif kinds := set(filter(field_names, set(map(type, values)) - {info.cls})):
                if isinstance(info, inspect.CustomType):
                    for other in _only(values, tuple(kinds)):
                        model_of(info.cls).read_back(other, encode(other), path)
                elif wider := tuple(
                    kind for kind in kinds if not _names(info).issuperset(field_names(kind) or ()) or is_model(kind)
                ):
                    _check_names(info, [fields_of(each) or {} for each in _only(values, wider)], path)

    @cached_property
    def may_nest(self) -> bool:
        """True if the type sets no bound on the nesting of its values."""
        inner = ((info, each) for info in self.types for part in _parts(info) for each in _within(part, set()))
        return any(isinstance(info, inspect.AnyType | inspect.CustomType) for info in self.types) or any(
            info is each for info, each in inner
        )

    @cached_property
    def renamed(self) -> list[inspect.Field]:
        """The fields that have a second name, under which they may have been stored."""
        return [field for info in self.types for field in _renamed(info)]

    def reading_own_names(self, protocol: Any, decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
        """``decode``, which also finds a value that was stored before its field got another name."""
        names = {field.name.encode() for field in self.renamed if not field.required}
        words = [protocol.encode(name.decode()) for name in names if b"_" not in name]
        endings = re.compile(b"|".join(re.escape(name[name.index(b"_") :]) for name in names if b"_" in name))

        def translated(data: bytes) -> Any:
            plain, is_changed = protocol.decode(data), False
            for info, values, _ in self._records(self.root, [plain], ""):
                for field in _renamed(info):
                    for value in _only(values, dict):
                        if field.name in value and field.encode_name not in value:
                            value[field.encode_name], is_changed = value.pop(field.name), True
            return decode(protocol.encode(plain) if is_changed else data)

        def read(data: bytes) -> Any:
            if (endings.pattern and b"_" in data and endings.search(data)) or any(map(data.__contains__, words)):
                with suppress(msgspec.ValidationError):  # a field may be renamed to leave values of another type behind
                    return translated(data)
            try:
                return decode(data)
            except msgspec.ValidationError:
                return translated(data)

        return read

    def _records(self, info: Any, values: list[Any], path: str) -> Iterator[tuple[Any, list[Any], str]]:
        """Each declared record type with all values in its place, outer ones first.

        It takes the items of a collection together, so that the loops over them run in C.
        """
        if not values or id(info) not in self._with_records:
            return
        if _is_record(info):
            yield info, values, path
            for at, field in self._nested.get(id(info), ()):
                yield from self._records(field.type, _column(info, at, values), f"{path}.{field.name}")
        elif isinstance(info, inspect.CollectionType):
            yield from self._records(info.item_type, list(chain.from_iterable(_only(values, _ARRAYS))), path)
        elif isinstance(info, inspect.DictType):
            items = chain.from_iterable(map(dict.values, _objects(values)))
            yield from self._records(info.value_type, list(items), path)
        elif isinstance(info, inspect.TupleType):
            for item_type, column in zip(info.item_types, zip(*_only(values, _ARRAYS), strict=False), strict=False):
                yield from self._records(item_type, list(column), path)
        else:
            for member in _parts(info):
                yield from self._records(member, _of_member(member, _parts(info), values), path)


_cached = lru_cache(maxsize=1024)(lambda kind, _text: DeclaredType(kind))


def declared_type(kind: Any) -> DeclaredType:
    """Pre: the type can be decoded."""
    try:
        return _cached(kind, repr(kind))  # unions are equal whatever their order
    except TypeError:  # an annotation need not be hashable
        return DeclaredType(kind)


def _is_record(info: Any) -> bool:
    return isinstance(info, _RECORDS) or (isinstance(info, inspect.CustomType) and is_model(info.cls))


def _is_array(info: Any) -> bool:
    return isinstance(info, inspect.NamedTupleType) or getattr(info, "array_like", False)


def _parts(info: Any) -> list[Any]:
    single = [getattr(info, name) for name in ("type", "item_type", "value_type") if hasattr(info, name)]
    fields = [field.type for field in getattr(info, "fields", ())]
    return [*single, *fields, *getattr(info, "types", ()), *getattr(info, "item_types", ())]


def _within(info: Any, seen: set[int]) -> Iterator[Any]:
    if id(info) not in seen:
        seen.add(id(info))
        yield info
        for part in _parts(info):
            yield from _within(part, seen)


def _renamed(info: Any) -> list[inspect.Field]:
    """As fields whose ``name`` is the one to fall back to. For a dataclass of Pydantic that is the alias."""
    fields, models = list(getattr(info, "fields", ())), getattr(getattr(info, "cls", None), "__pydantic_fields__", {})
    stored = {getattr(info, "tag_field", None), *(field.encode_name for field in fields)}
    for field in fields[:] if models else ():
        alias = getattr(models.get(field.name), "validation_alias", None)
        names = [name for name in getattr(alias, "choices", [alias]) if isinstance(name, str)]
        fields += [msgspec.structs.replace(field, name=name) for name in names]
    return [field for field in fields if field.name not in stored]


def _only(values: list[Any], kinds: Any) -> list[Any]:
    if all(map(issubclass, set(map(type, values)), repeat(kinds))):
        return values
    return [value for value in values if isinstance(value, kinds)]


def _objects(values: list[Any]) -> list[dict[Any, Any]]:
    """The dicts and records among the values, as they are stored."""
    if set(map(type, values)) == {dict}:
        return values
    return _only(list(map(_stored_form, values)), dict)


def _stored_form(value: Any) -> Any:
    if not isinstance(value, msgspec.Struct):
        return fields_of(value) or value
    config, items = value.__struct_config__, msgspec.structs.astuple(value)
    if config.array_like:
        return items if config.tag is None else (config.tag, *items)
    return dict(zip(value.__struct_encode_fields__, items, strict=True))


def _column(info: Any, at: int, values: list[Any]) -> list[Any]:
    """What the values have for one field of a record type."""
    field = info.fields[at]
    if set(map(type, values)) <= {info.cls, type(None)}:
        return [each for each in map(getattr, values, repeat(field.name), repeat(None)) if each is not None]
    if _is_array(info):
        at += getattr(info, "tag", None) is not None
        return [each[at] for each in map(_stored_form, values) if isinstance(each, list | tuple) and at < len(each)]
    return list(map(dict.get, _objects(values), repeat(field.encode_name)))


def _of_member(member: Any, members: list[Any], values: list[Any]) -> list[Any]:
    """Leaves out the values whose tag chooses another member of a union."""
    if getattr(member, "tag", None) is None:
        return values
    classes = {each.cls for each in members if getattr(each, "tag", None) is not None}
    if len(classes) == 1:
        return values
    if classes.issuperset(map(type, values)):
        return [value for value in values if type(value) is member.cls]
    return [value for value in values if _tag(value, member.tag_field) == member.tag]


def _tag(value: Any, name: str) -> Any:
    if isinstance(value, msgspec.Struct) and value.__struct_config__.tag is not None:
        return value.__struct_config__.tag
    stored = _stored_form(value)
    return stored.get(name) if isinstance(stored, dict) else next(iter(stored), None) if type(stored) is list else None


def _names(info: Any) -> set[Any]:
    return {getattr(info, "tag_field", None), *(name for each in info.fields for name in (each.name, each.encode_name))}


def _check_names(info: Any, objects: list[dict[Any, Any]], path: str) -> None:
    for name in sorted(set().union(*objects) - _names(info), key=str):
        if any(each.get(name) is not None and each[name] is not UNSET for each in objects):
            raise loss_at(f"{path}.{name}")
