"""Keys and values that are not bytes: ``db.view("orders/", flaredb.codecs.json(Order))``.

A codec turns keys and values into bytes and back. None of them runs code from the data, as pickle does.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from json import JSONEncoder
from typing import Any, Generic, Literal, TypeVar, cast, overload

import msgspec

from flaredb.ordering import encode_msgpack, ordered
from flaredb.tuples import Key, pack, unpack

K = TypeVar("K")
V = TypeVar("V")

Name = Literal["utf-8", "json", "msgpack"]

_FINITE = JSONEncoder(allow_nan=False, skipkeys=True, check_circular=False, default=bool)
"""Raises ValueError for infinity and NaN, at any depth."""


@dataclass(frozen=True, slots=True)
class Codec(Generic[K, V]):
    """Functions that encode and decode keys and values.

    Equal values must give equal bytes, or compare_and_swap finds them different.

    Keys are ordered by their bytes, and a prefix is encoded like a key. A view writes only what decodes again.
    """

    encode_key: Callable[[K], bytes]
    decode_key: Callable[[bytes], K]
    encode_value: Callable[[V], bytes]
    decode_value: Callable[[bytes], V]


def binary() -> Codec[bytes, bytes]:
    """Keys and values are bytes, stored as they are."""
    return Codec(_encode_bytes, bytes, _encode_bytes, bytes)


def text() -> Codec[str, str]:
    """Keys and values are str, as UTF-8."""
    return Codec(_encode_text, bytes.decode, _encode_text, bytes.decode)


def json(kind: type[V] = cast(Any, object)) -> Codec[str, V]:
    """Keys are str; values are ``kind``, as JSON: a dataclass, a TypedDict, list[int] ...; by default anything in JSON.

    A value that does not fit ``kind`` is an error when it is written or read. JSON has no infinity and no NaN. It
    stores a dict's integer keys as text, so ``kind`` must declare them, as in dict[int, str].
    """
    decode = msgspec.json.Decoder(_any(kind)).decode
    return _typed(partial(_encode_json, decode), decode)


def msgpack(kind: type[V] = cast(Any, object)) -> Codec[str, V]:
    """Like json, but as MessagePack: smaller, and it holds bytes, datetimes and integer keys without a ``kind``."""
    return _typed(encode_msgpack, msgspec.msgpack.Decoder(_any(kind)).decode)


@overload
def tuple_keys(values: None = None) -> Codec[Key, bytes]: ...
@overload
def tuple_keys(values: Literal["utf-8"]) -> Codec[Key, str]: ...
@overload
def tuple_keys(values: Literal["json", "msgpack"]) -> Codec[Key, Any]: ...
@overload
def tuple_keys(values: Codec[Any, V]) -> Codec[Key, V]: ...
def tuple_keys(values: Name | Codec[Any, Any] | None = None) -> Codec[Key, Any]:
    """Keys are tuples, which sort part by part (flaredb.tuples); values are those of another codec, by default bytes.

    A prefix matches whole parts: ("a",) matches ("a",) and ("a", 1), but not ("ab",).
    """
    codec = binary() if values is None else codec_of(values)
    return Codec(pack, unpack, codec.encode_value, codec.decode_value)


def codec_of(codec: Name | Codec[Any, Any]) -> Codec[Any, Any]:
    """A codec by its name, or the codec itself. Errors: ValueError that lists the names."""
    if isinstance(codec, Codec):
        return codec
    named: dict[str, Callable[[], Codec[Any, Any]]] = {"utf-8": text, "json": json, "msgpack": msgpack}
    if codec not in named:
        raise ValueError(f"there is no codec {codec!r}; use one of {', '.join(named)}, or a flaredb.codecs.Codec")
    return named[codec]()


def _any(kind: Any) -> Any:
    return Any if kind is object else kind


def _typed(encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]) -> Codec[str, Any]:
    return Codec(_encode_text, bytes.decode, encode, decode)


def _encode_json(decode: Callable[[bytes], Any], given: Any) -> bytes:
    try:
        data = msgspec.json.encode(given, order="deterministic")
    except TypeError:
        data = b""
    if not data:
        data = msgspec.json.encode(ordered(given))
        with suppress(msgspec.ValidationError):  # the view reports that
            if _count_number_keys(_plain(decode(data))) < _count_number_keys(_plain(given)):
                raise TypeError(
                    "JSON would give the number keys of a dict back as text: declare them in the codec's type, as in "
                    "codecs.json(dict[int, str]), or use msgpack"
                )
    if b"null" in data:  # which is also what msgspec writes for a float that is not finite
        try:
            _FINITE.encode(_plain(given))
        except ValueError:
            raise ValueError("JSON cannot hold infinity or NaN: write None in its place, or use msgpack") from None
    return data


def _plain(given: Any) -> Any:
    return msgspec.to_builtins(given, builtin_types=[bytes], enc_hook=repr)


def _count_number_keys(plain: Any) -> int:
    if isinstance(plain, dict):
        return sum(isinstance(key, int | float) + _count_number_keys(value) for key, value in plain.items())
    return sum(map(_count_number_keys, plain)) if isinstance(plain, list | tuple) else 0


def _encode_text(given: str) -> bytes:
    if not isinstance(given, str):
        raise TypeError(f"this codec takes str, not {type(given).__name__}")
    return given.encode()


def _encode_bytes(given: bytes) -> bytes:
    if not isinstance(given, bytes | bytearray | memoryview):
        raise TypeError(f"this codec takes bytes, not {type(given).__name__}")
    return bytes(given)
