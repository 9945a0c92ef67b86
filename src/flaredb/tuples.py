"""Tuples as bytes that sort as the tuples do: FoundationDB's tuple encoding, which libraries of many languages read.

Parts are None, bytes, str, tuples, int, float, bool and UUID, and sort in this order if their types differ. Dates and
datetimes are stored as nested tuples of a tag and an integer: see docs/reference/tables.md.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone
from enum import Enum
from typing import Any
from uuid import UUID

from flaredb.support.numpy_scalars import python_scalar

__all__ = ["Key", "pack", "prefix_range", "unpack"]

Key = tuple[Any, ...]

_NONE, _BYTES, _TEXT, _NESTED = 0x00, 0x01, 0x02, 0x05
_LONG_NEGATIVE, _ZERO, _LONG_POSITIVE = 0x0B, 0x14, 0x1D
_DOUBLE, _FALSE, _TRUE, _UUID = 0x21, 0x26, 0x27, 0x30
_ESCAPED_NUL = b"\x00\xff"
_SIGN, _ALL_BITS = 1 << 63, (1 << 64) - 1
_DEPTH_MAX = 100

_DATE, _NAIVE, _INSTANT = _TAGS = b"\xffdate", b"\xffnaive", b"\xffutc"
_EPOCH = datetime(1970, 1, 1)
_MICROSECOND = timedelta(microseconds=1)


def pack(key: Key) -> bytes:
    """The bytes of a tuple. A subclass, such as an IntEnum or a NamedTuple, is stored as its base type.

    Errors: TypeError for a part of another type; ValueError for one that the encoding cannot hold.
    """
    if not isinstance(key, tuple):
        raise TypeError(f"a tuple is needed as the key, not {type(key).__name__}; a tuple of one part is (part,)")
    return b"".join(map(pack_part, key))


def unpack(data: bytes) -> Key:
    """The tuple of these bytes. Aware datetimes are in UTC. Errors: ValueError for other bytes."""
    data, parts, at = bytes(data), [], 0
    try:
        while at < len(data):
            part, at = _unpack_part(data, at, 0)
            parts.append(part)
    except (ValueError, OverflowError) as error:
        raise ValueError(f"the key is not a tuple: {error}") from None
    return tuple(parts)


def unpack_leading(data: bytes) -> tuple[Key, bytes]:
    """The complete parts with which any bytes begin, and the bytes after them."""
    parts, at = [], 0
    with suppress(ValueError, OverflowError):
        while at < len(data):
            part, at = _unpack_part(data, at, 0)
            parts.append(part)
    return tuple(parts), data[at:]


def completed(rest: bytes) -> Key:
    """A tuple of the lowest part that begins with the bytes of an incomplete one; empty if they tell too little."""
    if rest.startswith(b"\x02"):
        return (rest[1:].decode(errors="ignore"),)
    parts = unpack_leading(rest + bytes(16))[0][:1] if len(rest) > 1 else ()
    return () if parts and isinstance(parts[0], tuple) else parts


def prefix_range(prefix: Key) -> tuple[bytes, bytes]:
    """Start and end of the bytes of ``prefix`` and of all tuples that begin with its parts.

    ``pack(prefix)`` as a prefix of bytes matches more: the bytes of ("a\\0b",) begin with those of ("a",).
    """
    start = pack(prefix)
    return start, start + b"\xff"


# ---------------------------------------------------------------- to bytes


def pack_part(part: object) -> bytes:
    """The same as ``pack((part,))``."""
    if type(part) is int and 0 <= part < _ALL_BITS:
        size = (part.bit_length() + 7) // 8
        return b"%c%b" % (_ZERO + size, part.to_bytes(size))
    if type(part) is str and part.isascii():
        return _pack_string(_TEXT, part.encode())
    if type(part) is datetime:
        tag, number = _tagged(part)
        return b"%c%b%b\x00" % (_NESTED, _pack_string(_BYTES, tag), _pack_integer(number))
    return _pack_part(part, 0)


def _pack_part(part: object, depth: int) -> bytes:
    if isinstance(part, str):
        try:
            return _pack_string(_TEXT, str.encode(part))
        except UnicodeEncodeError as error:
            raise ValueError(f"text in a key must be valid Unicode, or be given as bytes: {error}") from None
    if isinstance(part, bool):
        return bytes([_TRUE if part else _FALSE])
    if isinstance(part, int):
        return _pack_integer(int.__index__(part))
    if part is None:
        return _ESCAPED_NUL if depth else bytes([_NONE])
    if isinstance(part, bytes | bytearray | memoryview):
        return _pack_string(_BYTES, bytes(part))
    if isinstance(part, float):
        bits = int.from_bytes(struct.pack(">d", part))
        return bytes([_DOUBLE]) + (bits ^ (_ALL_BITS if bits & _SIGN else _SIGN)).to_bytes(8)
    if isinstance(part, UUID):
        return bytes([_UUID]) + part.bytes
    if isinstance(part, date):
        return _pack_nested(_tagged(part), depth)
    if isinstance(part, tuple):
        if _is_tagged(part):
            raise ValueError(f"the nested tuple {part!r} is reserved: it would be read as a date or datetime")
        return _pack_nested(part, depth)
    if (scalar := python_scalar(part)) is not part:
        return _pack_part(scalar, depth)
    advice = (
        "its .value" if isinstance(part, Enum) else "None, bytes, str, int, float, bool, UUID, date, datetime or tuple"
    )
    raise TypeError(f"a part of a tuple key cannot be {type(part).__name__}: use {advice}")


def _pack_string(code: int, data: bytes) -> bytes:
    return b"%c%b\x00" % (code, data.replace(b"\x00", _ESCAPED_NUL))


def _pack_integer(number: int) -> bytes:
    size = (number.bit_length() + 7) // 8
    if size > 255:
        raise ValueError(f"an integer in a key can have at most 255 bytes, not {size}")
    is_short = abs(number) < _ALL_BITS  # FoundationDB's Python package writes 2**64 - 1 in the long form, too
    if number >= 0:
        return bytes([_ZERO + size] if is_short else [_LONG_POSITIVE, size]) + number.to_bytes(size)
    complement = number + (1 << 8 * size) - 1
    return bytes([_ZERO - size] if is_short else [_LONG_NEGATIVE, size ^ 0xFF]) + complement.to_bytes(size)


def _pack_nested(parts: Key, depth: int) -> bytes:
    _check_depth(depth)
    return b"%c%b\x00" % (_NESTED, b"".join([_pack_part(part, depth + 1) for part in parts]))


def _tagged(moment: date) -> tuple[bytes, int]:
    if not isinstance(moment, datetime):
        return _DATE, moment.toordinal() - _EPOCH.toordinal()
    offset, since = moment.utcoffset(), moment.replace(tzinfo=None) - _EPOCH
    return (_NAIVE, since // _MICROSECOND) if offset is None else (_INSTANT, (since - offset) // _MICROSECOND)


def _is_tagged(parts: Key) -> bool:
    match parts:
        case (bytes() | bytearray() | memoryview() as tag, int(number)):
            return tag in _TAGS and not isinstance(number, bool)
    return False


def _check_depth(depth: int) -> None:
    if depth >= _DEPTH_MAX:
        raise ValueError(f"tuples can be nested at most {_DEPTH_MAX} deep")


# ---------------------------------------------------------------- from bytes; each returns a part and where it ends


def _unpack_part(data: bytes, at: int, depth: int) -> tuple[Any, int]:
    code, at = _take(data, at, 1)[0], at + 1
    if code in (_TEXT, _BYTES):
        end = data.find(0, at)
        while end >= 0 and data.startswith(_ESCAPED_NUL, end):
            end = data.find(0, end + 2)
        if end < 0:
            raise ValueError("it ends inside a part")
        string = data[at:end].replace(_ESCAPED_NUL, b"\x00")
        return string.decode() if code == _TEXT else string, end + 1
    if _LONG_NEGATIVE <= code <= _LONG_POSITIVE:
        return _unpack_integer(data, at, code)
    if code == _NONE:
        return None, at + 1 if depth else at
    if code in (_FALSE, _TRUE):
        return code == _TRUE, at
    if code == _DOUBLE:
        bits = int.from_bytes(_take(data, at, 8))
        return struct.unpack(">d", (bits ^ (_SIGN if bits & _SIGN else _ALL_BITS)).to_bytes(8))[0], at + 8
    if code == _UUID:
        return UUID(bytes=_take(data, at, 16)), at + 16
    if code == _NESTED:
        return _unpack_nested(data, at, depth)
    raise ValueError(f"byte {at - 1} is {code:#04x}, which is not the code of a supported type")


def _unpack_integer(data: bytes, at: int, code: int) -> tuple[int, int]:
    begin, size = at - 1, abs(code - _ZERO)
    if size > 8:
        size, at = _take(data, at, 1)[0] ^ (0xFF if code < _ZERO else 0), at + 1
    number = int.from_bytes(_take(data, at, size))
    if code < _ZERO:
        number -= (1 << 8 * size) - 1
    if _pack_integer(number) != data[begin : at + size] and not (size == 8 and abs(number) == _ALL_BITS):
        raise ValueError(f"the integer at byte {begin} is not in its shortest form")
    return number, at + size


def _unpack_nested(data: bytes, at: int, depth: int) -> tuple[Any, int]:
    _check_depth(depth)
    parts = []
    while _take(data, at, 1) != b"\x00" or data.startswith(_ESCAPED_NUL, at):
        part, at = _unpack_part(data, at, depth + 1)
        parts.append(part)
    nested = tuple(parts)
    return _moment(*nested) if _is_tagged(nested) else nested, at + 1


def _moment(tag: bytes, number: int) -> date:
    if tag == _DATE:
        return _EPOCH.date() + timedelta(days=number)
    since = number * _MICROSECOND
    if tag == _NAIVE:
        return _EPOCH + since
    # In UTC, the first hours of year 1 and the last of 9999 in other zones are outside of what a datetime can hold.
    local = min(max(since, datetime.min - _EPOCH), datetime.max - _EPOCH)
    return (_EPOCH + local).replace(tzinfo=UTC if local == since else timezone(local - since))


def _take(data: bytes, at: int, size: int) -> bytes:
    if at + size > len(data):
        raise ValueError("it ends inside a part")
    return data[at : at + size]
