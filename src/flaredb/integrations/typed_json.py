r"""JSON from which values come back with their types: tuples, keys that are no strings, enums, Django's safe strings.

The data is the value as plain JSON. If that loses a type, a trailer follows: b"\n", then a version byte and the
compressed JSON of the value's shape, two bits in each whitespace character. JSON readers skip whitespace, so processes
of an application that still run an earlier FlareDB read the same data as they always did.

A shape is null for what JSON keeps, otherwise [class, shapes of the items, shapes of the keys]. Reading imports nothing
and calls no constructor of an application's class.
"""

import json
import sys
import zlib
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Any

from flaredb.values.changes import name_unfit_part
from flaredb.values.nesting import check_nesting, is_deep_json

Shape = list[Any] | None

VERSION = b"\x01"
_SPACES = b" \t\r\n"
_DIGITS = bytes.maketrans(_SPACES, b"0123")
_SCALARS = (str, int, float, bool, type(None))
_CONTAINERS = (list, tuple, dict, OrderedDict, Counter)
_FACTORIES = (None, int, float, str, list, dict)
_MAKERS: dict[str, Callable[[Any], Any]] = {
    **{kind.__name__: kind for kind in _CONTAINERS},
    **{f"defaultdict {number}": partial(defaultdict, factory) for number, factory in enumerate(_FACTORIES)},
}


class UnknownType(ValueError):
    """This process cannot rebuild a value: it has not loaded its class, or the class has changed."""


def dumps(value: Any, is_stored: bool = False) -> bytes:
    """Errors: TypeError for a part that would not come back as it is; ValueError for a new value that is too deep."""
    try:
        data = json.dumps(value, separators=(",", ":")).encode()
        if not is_stored and is_deep_json(data):
            check_nesting(value)
        shape = _shape(value)
    except (TypeError, RecursionError) as error:
        check_nesting(value)
        name_unfit_part(error, value, lambda part: (json.dumps(part), _shape(part)))
        raise
    if shape is None:
        return data
    trailer = VERSION + zlib.compress(json.dumps(shape).encode())
    return data + b"\n" + bytes(_SPACES[byte >> shift & 3] for byte in trailer for shift in (6, 4, 2, 0))


def loads(data: bytes) -> Any:
    """Errors: UnknownType; ValueError for what is no JSON."""
    spaces = data[len(data.rstrip(_SPACES)) + 1 :]
    if len(spaces) < 4:
        return json.loads(data)
    trailer = int(spaces.translate(_DIGITS), 4).to_bytes((len(spaces) + 3) // 4)
    if trailer[:1] != VERSION:
        raise UnknownType("a newer version of FlareDB has written this value")
    # Objects are read as tuples of pairs: the keys 7 and "7" are the same in JSON.
    return _rebuild(json.loads(data, object_pairs_hook=tuple), json.loads(zlib.decompress(trailer[1:])))


def _shape(value: Any) -> Shape:
    if type(value) in _SCALARS:
        return None
    name = _class_name(value)
    items: list[Shape] = []
    keys: list[Shape] = []
    if isinstance(value, dict):
        items = [_shape(item) for item in value.values()]
        keys = [None if type(key) is str else [isinstance(key, str), _shape(key)] for key in value]
    elif isinstance(value, list | tuple):
        items = [_shape(item) for item in value]
    return None if name in ("dict", "list") and not any(items) and not any(keys) else [name, items, keys]


def _class_name(value: Any) -> str:
    kind = type(value)
    if kind in _CONTAINERS:
        return str(kind.__name__)
    if kind is defaultdict and value.default_factory in _FACTORIES:
        return f"defaultdict {_FACTORIES.index(value.default_factory)}"
    name = f"{kind.__module__}:{kind.__qualname__}"
    if isinstance(value, dict | list):
        # Such as the results of Django REST framework's serializers: they ask to be stored as a plain dict or list.
        if (plain := value.__reduce_ex__(2)[0]) in (dict, list):
            return "dict" if plain is dict else "list"
    elif _loaded(name) is kind and (isinstance(value, Enum) or not _has_state(value)):
        return name
    raise TypeError(f"Object of type {kind.__name__} would come back from JSON as another type")


def _has_state(value: Any) -> bool:
    """Whether a subclass of str, int, float or tuple is more than its base; time.struct_time has hidden fields."""
    return hasattr(value, "n_fields") or value.__getstate__() is not None


def _loaded(name: str) -> Any:
    module, _, path = name.partition(":")
    found: Any = sys.modules.get(module)
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found


def _rebuild(plain: Any, shape: Shape) -> Any:
    if shape is None:
        if type(plain) is tuple:
            return {key: _rebuild(item, None) for key, item in plain}
        return [_rebuild(item, None) for item in plain] if type(plain) is list else plain
    name, items, keys = shape
    if type(plain) is tuple:
        plain = {_key(key, keys[at]): _rebuild(item, items[at]) for at, (key, item) in enumerate(plain)}
    elif type(plain) is list:
        plain = tuple(map(_rebuild, plain, items, strict=False))
    return _MAKERS[name](plain) if name in _MAKERS else _instance(name, plain)


def _key(text: str, shape: Shape) -> Any:
    if shape is None:
        return text
    is_text, of_key = shape
    return _rebuild(text if is_text else json.loads(text), of_key)


def _instance(name: str, plain: Any) -> Any:
    kind = _loaded(name)
    base: Any = type(plain)
    if not isinstance(kind, type) or not issubclass(kind, base):
        raise UnknownType(f"the class {name} is not loaded")
    if base is tuple and len(getattr(kind, "_fields", plain)) != len(plain):
        raise UnknownType(f"the fields of {name} have changed")
    try:
        return kind(plain) if issubclass(kind, Enum) else base.__new__(kind, plain)
    except ValueError as error:
        raise UnknownType(str(error)) from error
