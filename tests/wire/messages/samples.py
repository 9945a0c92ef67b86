"""Makes samples of a record from its type annotations, and compares what was sent with what arrived."""

import dataclasses
import inspect
import sys
from enum import Enum
from functools import cache
from itertools import count
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

import msgspec

from flaredb.model import commands, orders
from flaredb.model.grants import Access
from flaredb.txn import commands as txn

REQUIRED = object()

_LATE_IMPORTS = {**vars(txn), "Access": Access, "ChangePeers": orders.ChangePeers}
"""What model/commands.py imports only for the type checker."""


class Field(NamedTuple):
    hint: Any
    default: Any


def is_record(kind):
    return isinstance(kind, type) and (
        dataclasses.is_dataclass(kind) or issubclass(kind, msgspec.Struct) or hasattr(kind, "_field_defaults")
    )


def records_in(hint):
    return [hint] if is_record(hint) else [kind for inner in get_args(hint) for kind in records_in(inner)]


@cache
def fields_of(kind):
    if dataclasses.is_dataclass(kind):
        defaults = {each.name: _default(each, dataclasses.MISSING) for each in dataclasses.fields(kind)}
    elif issubclass(kind, msgspec.Struct):
        defaults = {each.name: _default(each, msgspec.NODEFAULT) for each in msgspec.structs.fields(kind)}
    else:
        defaults = {name: kind._field_defaults.get(name, REQUIRED) for name in kind._fields}
    return {name: Field(_hint(kind, name), default) for name, default in defaults.items()}


def _default(field, missing):
    if field.default_factory is not missing:
        return field.default_factory()
    return REQUIRED if field.default is missing else field.default


def _hint(kind, name):
    owner = next(base for base in kind.__mro__ if name in inspect.get_annotations(base))
    module = sys.modules[owner.__module__]
    alone = type("Alone", (), {"__annotations__": {name: inspect.get_annotations(owner)[name]}})
    return get_type_hints(alone, _LATE_IMPORTS if module is commands else {}, vars(module), include_extras=True)[name]


def names_of(kind, field):
    """The names by which a table can refer to a field: with its class, or with a base class."""
    return [f"{base.__name__}.{field}" for base in kind.__mro__]


def changed(record, **fields):
    return type(record)(**{name: getattr(record, name) for name in fields_of(type(record))} | fields)


class Sampler:
    """A record's first sample has only its required fields. Each further one changes one field, at any depth.

    Numbers and keys rise in the order of the fields, so no two fields are equal, and a range's start is below its end.
    """

    def __init__(self, given):
        """``given``: the values for fields that cannot take just any."""
        self._given = given
        self._numbers = count(2)

    def values(self, hint):
        origin, arguments = get_origin(hint), get_args(hint)
        if is_record(hint):
            return self._records(hint)
        if hasattr(hint, "__supertype__"):
            return self.values(hint.__supertype__)
        if origin is Annotated:
            most = getattr(arguments[1], "le", None) or (getattr(arguments[1], "lt", None) or 0) - 1
            return [min(each, most) if most > 0 else each for each in self.values(arguments[0])]
        if origin is Literal:
            return list(arguments)
        if origin in (Union, UnionType):
            return [each for inner in arguments for each in self.values(inner)]
        if origin is dict:
            return [dict([pair]) for pair in self.values(tuple[arguments])]
        if origin is tuple and ... not in arguments:
            places = [self.values(inner) for inner in arguments]
            first = [place[0] for place in places]
            others = ((*first[:at], each, *first[at + 1 :]) for at, place in enumerate(places) for each in place[1:])
            return [tuple(first), *others]
        if origin in (list, tuple, frozenset):
            return [origin([each]) for each in self.values(arguments[0])]
        if isinstance(hint, type) and issubclass(hint, Enum):
            return list(hint)
        number = next(self._numbers)
        share = number / 2**16  # also exact in 32 bits
        plain = {int: number, Any: number, float: share, bytes: b"%04d" % number, str: f"#{number}", NoneType: None}
        return [True, False] if hint is bool else [plain[hint]]

    def _records(self, kind):
        fields, choices = fields_of(kind), {}
        for name, field in fields.items():
            given = next((self._given[key] for key in names_of(kind, name) if key in self._given), None)
            choices[name] = self.values(field.hint) if given is None else given
        first = {name: choices[name][0] for name, field in fields.items() if field.default is REQUIRED}
        changes = ({name: each} for name in fields for each in choices[name][name in first :])
        return [kind(**first), *(kind(**first | change) for change in changes)]


def compare(sent, arrived, stays, owner=None):
    """Yield (class, field, whether it has arrived) for the fields that are set, and for any other that has changed.

    A field for which ``stays`` is true is compared as a whole.
    """
    if owner and stays(owner):
        yield *owner, repr(sent) == repr(arrived)
    elif is_record(type(sent)) and type(arrived) is type(sent):
        for name, field in fields_of(type(sent)).items():
            value, other = getattr(sent, name), getattr(arrived, name)
            if field.default is REQUIRED or repr(value) != repr(field.default) or repr(other) != repr(value):
                yield from compare(value, other, stays, (type(sent), name))
        if owner:
            yield *owner, True
    elif isinstance(sent, dict) and isinstance(arrived, dict):
        yield from compare(list(sent.items()), list(arrived.items()), stays, owner)
    elif type(sent) in (list, tuple) and type(arrived) in (list, tuple) and len(sent) == len(arrived) > 0:
        for pair in zip(sent, arrived, strict=True):
            yield from compare(*pair, stays, owner)
    else:
        assert owner, f"{sent} has arrived as {arrived}"
        yield *owner, sent == arrived
