"""Tuple keys as people read and type them: a prefix and a tuple, such as ``b'issues/'+('web', 10)``."""

import ast
import math
import re
import warnings
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime
from itertools import accumulate
from uuid import UUID

from flaredb.tuples import Key, completed, pack, unpack, unpack_leading

_MADE_OF_TEXT: dict[str, Callable[[str], object]] = {
    "UUID": UUID,
    "date": date.fromisoformat,
    "datetime": datetime.fromisoformat,
}
_NAMED = {"inf": math.inf, "nan": math.nan}

_PRINTABLE_CODES = re.compile(rb"[!&'0]")
"""Floats, booleans and UUIDs begin with a byte that text has, too."""

_SEPARATORS = b"/:.|_-"
_NOT_IN_TEXT = re.compile("[\x00-\x08\x0e-\x1a\x1c-\x1f\udc80-\udcff]")
"""Text may have line ends and escape sequences, although their first bytes also begin integers."""


def format_tuple_key(key: bytes) -> str | None:
    """The notation of a key that looks like printable text followed by a tuple; None for other keys.

    Nothing in a key says that it is a tuple, so this is a guess. The notation always stands for exactly these bytes.
    """
    found = _guess(key)
    return None if found is None else found[2]


def format_cut_key(key: bytes) -> str | None:
    """A key that ends inside a tuple with a name in it, as a region's bound may: ``b'issues/'+('web', 256...)``.

    None for other keys. The dots keep commands from taking it for a key.
    """
    found = re.search(rb"[\x00-\x1f]", key)
    at = found.start() if found else len(key)
    parts, rest = unpack_leading(key[at:])
    last = completed(rest)
    with suppress(ValueError):
        has_name = any(isinstance(part, str) and part and part.isprintable() for part in parts + last)
        if rest and has_name and key[:at].decode().isprintable():
            return f"{key[:at]!r}+({', '.join([*map(_format, parts), ''.join(map(_format, last))])}...)"
    return None


def part_ends(key: bytes) -> list[int]:
    """Where the text and each part of the tuple end, in a key that format_tuple_key takes for a tuple; else []."""
    found = _guess(key)
    return [] if found is None else list(accumulate((len(pack((part,))) for part in found[1]), initial=found[0]))


def _guess(key: bytes) -> tuple[int, Key, str] | None:
    """Where the tuple begins, its parts, and the key's notation."""
    text = key.decode(errors="surrogateescape")
    if not _NOT_IN_TEXT.search(text):
        return None
    printable = text[: next(at for at, character in enumerate(text) if not character.isprintable())].encode()
    for at in _beginnings(printable):
        with suppress(ValueError):
            parts = unpack(key[at:])
            if pack(parts) == key[at:] and _is_likely(parts, key[at:]):
                return at, parts, f"{key[:at]!r}+{_format(parts)}"
    return None


def parse_tuple(text: str) -> bytes:
    """The bytes of a tuple in the notation. It runs no code. Errors: ValueError."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")  # refuse invalid escapes, for which Python only warns
            return pack(_parse(ast.parse(text, mode="eval").body))  # type: ignore[arg-type]
    except SyntaxError, RecursionError, MemoryError:
        raise ValueError("a tuple such as ('web', 10) is needed after the +") from None
    except TypeError as error:
        raise ValueError(str(error)) from None


def _beginnings(printable: bytes) -> list[int]:
    """Where a tuple may begin in a key that starts with this text, the most likely place first."""
    places = [len(printable), *reversed([code.start() for code in _PRINTABLE_CODES.finditer(printable)])]
    separated = [at for at in places if not at or printable[at - 1] in _SEPARATORS]
    return separated + [at for at in places if printable[at : at + 1] in (b"", b"0") and at not in separated]


def _is_likely(parts: Key, data: bytes) -> bool:
    """Keys with NULs, such as integers of a fixed width, often are tuples by chance."""
    is_little_endian = len(data) <= 8 and data.endswith(b"\x00\x00")
    is_padded = any(part is None or (isinstance(part, str | bytes) and not part) for part in parts)
    has_name = any(
        isinstance(part, UUID | date) or (isinstance(part, str) and part.isprintable() and part) for part in parts
    )
    return has_name or not (is_padded or is_little_endian)


def _format(part: object) -> str:
    """Errors: ValueError for a NaN with other bits than those of ``nan``."""
    if isinstance(part, tuple):
        return f"({', '.join(map(_format, part))}{',' if len(part) == 1 else ''})"
    if isinstance(part, date):
        return f"{'datetime' if isinstance(part, datetime) else 'date'}('{part.isoformat()}')"
    if isinstance(part, float) and math.isnan(part) and pack((part,)) != pack((math.nan,)):
        raise ValueError("this NaN has no name")
    return repr(part)


def _parse(node: ast.expr) -> object:
    match node:
        case ast.Tuple(parts):
            return tuple(map(_parse, parts))
        case ast.Constant(value):
            return value
        case ast.Name(name) if name in _NAMED:
            return _NAMED[name]
        case ast.UnaryOp(ast.USub(), operand) if isinstance(number := _parse(operand), int | float):
            return -number
        case ast.Call(ast.Name(name), [ast.Constant(str(text))], []) if name in _MADE_OF_TEXT:
            return _MADE_OF_TEXT[name](text)
    raise ValueError(
        "the parts of a tuple are 'text', b'bytes', numbers, None, True, False, UUID('...'), date('2025-01-31'), "
        "datetime('2025-01-31T12:00:00Z') and tuples"
    )
