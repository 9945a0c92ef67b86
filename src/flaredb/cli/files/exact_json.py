"""Reads and writes JSON without losing digits of numbers, or one of two fields with the same name."""

import json
import re
from collections import Counter
from dataclasses import dataclass
from typing import Any

from flaredb.cli.cells import CONTROL
from flaredb.model.limits import ENTRY_ROOM_BYTES, ENTRY_SIZE_BYTES_MAX
from flaredb.values import NESTING_MAX

_SPACES = " \t\r\n"
_TOO_DEEP = f"arrays and objects are nested more than {NESTING_MAX} deep"

STRUCTURE_BYTES_MAX = ENTRY_SIZE_BYTES_MAX + ENTRY_ROOM_BYTES
"""No value can hold more. Parsed, brackets, numbers and short strings take up to 40 times their size."""

_TOKEN = re.compile(r'(")[^"\\]{0,16}+()(?:[^"\\]++|\\.)*+"?|[^\s"]++', re.DOTALL)
"""Of a string, only the beginning is measured: a long one takes no more than its size, and may be hexadecimal."""


@dataclass(slots=True)
class Number:
    """A number as it was written."""

    text: str


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f'the field "{name}" is there twice: rename or remove one')
    return fields


_DECODER = json.JSONDecoder(parse_float=Number, parse_int=Number, object_pairs_hook=_object)
_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def load(text: str) -> Any:
    """Parse JSON. Errors: JSONDecodeError; ValueError for a repeated field, and beyond the limits above."""
    if len(text) > STRUCTURE_BYTES_MAX:
        _check_size(text)
    value, end = load_at(text, len(text) - len(text.lstrip(_SPACES)))
    if text[end:].strip(_SPACES):
        raise json.JSONDecodeError("Extra data", text, end)
    return value


def load_at(text: str, start: int) -> tuple[Any, int]:
    """The value that begins there, and its end. Errors: as ``load``, except for the size."""
    try:
        value, end = _DECODER.raw_decode(text, start)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    if end - start > NESTING_MAX and text.count("[", start, end) + text.count("{", start, end) > NESTING_MAX:
        _check_nesting(value, 1)
    return value, end


def _check_size(text: str) -> None:
    size_bytes = 0
    for token in _TOKEN.finditer(text):
        size_bytes += (token.end(2) + 1 if token[1] else token.end()) - token.start()
        if size_bytes > STRUCTURE_BYTES_MAX:
            raise ValueError(f"this JSON is larger than the {STRUCTURE_BYTES_MAX:,} bytes of one write")


def _check_nesting(value: Any, depth: int) -> None:
    if isinstance(value, dict | list):
        if depth > NESTING_MAX:
            raise ValueError(_TOO_DEEP)
        for item in value.values() if isinstance(value, dict) else value:
            _check_nesting(item, depth + 1)


def dump(value: Any, space: str = "") -> str:
    """Write what :func:`load` returned, with ``space`` after commas and colons."""
    if isinstance(value, dict):
        fields = [f"{_encode(name)}:{space}{dump(item, space)}" for name, item in value.items()]
        return "{" + f",{space}".join(fields) + "}"
    if isinstance(value, list):
        return "[" + f",{space}".join([dump(item, space) for item in value]) + "]"
    return value.text if isinstance(value, Number) else _encode(value)


def stored(value: Any) -> bytes:
    """The bytes that an import stores for an object. Half of a surrogate pair stays an escape."""
    is_text = type(value) is dict and set(map(type, value.values())) == {str}  # as a row of csv
    return (_encode(value) if is_text else dump(value)).encode(errors="backslashreplace")


def printable(value: Any) -> str:
    """As :func:`dump`, for people: with spaces, and with every control character escaped."""
    text = dump(value, " ")
    return text if text.isprintable() else CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
