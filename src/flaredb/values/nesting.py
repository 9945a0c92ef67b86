"""The limit on nesting. Python's stack must suffice to read, compare and delete whatever was written."""

import re
from collections.abc import Mapping
from itertools import chain, compress, repeat
from operator import is_, methodcaller
from typing import Any

from flaredb.values import NESTING_MAX
from flaredb.values.comparing import COLLECTIONS, field_names
from flaredb.values.errors import ChangedError

_CONTAINERS = (Mapping, *COLLECTIONS)
_VALUES = methodcaller("values")
_BRACKETS = bytes.maketrans(b"{}", b"[]")
_OTHERS = bytes(byte for byte in range(256) if byte not in b'[]{}"')
_ESCAPE = re.compile(rb"\\.", re.DOTALL)


def too_deep(where: str = "") -> ChangedError:
    """The error for a value beyond the limit. ``where``: the name of its field."""
    return ChangedError(f"{where or 'it'} is nested more than {NESTING_MAX} deep: store such a part as text")


def is_deep_json(data: bytes, levels: int = NESTING_MAX) -> bool:
    """True if valid JSON has more levels. It parses nothing, and takes a fraction of the time of decoding."""
    if len(data) <= 2 * levels:
        return False
    marks = (_ESCAPE.sub(b"", data) if b"\\" in data else data).translate(_BRACKETS, _OTHERS)
    brackets = marks.translate(None, b'"')
    if 2 * marks.count(b'""') != len(marks) - len(brackets):  # a string has brackets
        brackets = b"".join(marks.split(b'"')[::2])
    while len(brackets) > 2 * levels >= 0:
        brackets, levels = brackets.replace(b"[]", b""), levels - 1
    return levels < 0


def check_nesting(value: Any) -> None:
    """Errors: ChangedError, which names the field, if the value is nested too deeply or contains itself."""
    if _is_deep([value], NESTING_MAX):
        kind: Any = type(value)
        names = field_names(kind) or ()
        fields = value if isinstance(value, Mapping) else {name: getattr(value, name, None) for name in names}
        name = next((name for name, part in fields.items() if _is_deep([part], NESTING_MAX - 1)), None)
        raise too_deep("" if name is None else f"the field {name!s:.40}")


def _is_deep(values: list[Any], levels: int) -> bool:
    """True if one of the values has more levels. It takes each level as a whole, so that the loops run in C."""
    for _ in range(levels + 1):
        types, parts, has_level = list(map(type, values)), list[Any](), False
        for kind in set(types):
            if (names := field_names(kind)) is not None or issubclass(kind, _CONTAINERS):
                found, has_level = list(compress(values, map(is_, types, repeat(kind)))), True
                found = list(dict(zip(map(id, found), found, strict=True)).values())  # or cycles would multiply
                if names is not None:
                    parts += chain.from_iterable(map(getattr, found, repeat(name), repeat(None)) for name in names)
                else:
                    parts += chain.from_iterable(map(_VALUES, found) if issubclass(kind, Mapping) else found)
        if not has_level:
            return False
        values = parts
    return True
