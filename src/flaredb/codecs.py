"""Keys and values that are not bytes: ``db.view("orders/", flaredb.codecs.json(Order))``.

A codec turns keys and values into bytes and back. None of them runs code from the data, as pickle does.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Generic, Literal, TypeVar, cast, overload

import msgspec

from flaredb.tuples import Key, pack, unpack
from flaredb.values.checks import Checked

K = TypeVar("K")
V = TypeVar("V")


Name = Literal["utf-8", "json", "msgpack"]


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
    check_value: Callable[[V, V], object] | None = None
    """Is given a value and what it reads back as, and raises to refuse the write."""


def binary() -> Codec[bytes, bytes]:
    """Keys and values are bytes, stored as they are."""
    return Codec(_encode_bytes, bytes, _encode_bytes, bytes)


def text() -> Codec[str, str]:
    """Keys and values are str, as UTF-8."""
    return Codec(_encode_text, bytes.decode, _encode_text, bytes.decode)


def json[V](kind: type[V] = cast(Any, object)) -> Codec[str, V]:
    """Keys are str; values are ``kind``, as JSON: a dataclass, a Pydantic model, list[int] ...; by default any JSON.

    A value that does not fit ``kind`` is an error when it is written or read, and so is writing one that would read
    back with another meaning, such as a Decimal that ``kind`` does not declare. JSON has no infinity and no NaN. It
    stores a dict's integer keys as text, so ``kind`` must declare them, as in dict[int, str].
    """
    return _typed(Checked(msgspec.json, kind))


def msgpack[V](kind: type[V] = cast(Any, object)) -> Codec[str, V]:
    """Like json, but as MessagePack: smaller, and it holds bytes, datetimes in UTC and integer keys without a ``kind``.

    A datetime keeps its offset where ``kind`` declares it.
    """
    return _typed(Checked(msgspec.msgpack, kind))


@overload
def tuple_keys(values: None = None) -> Codec[Key, bytes]: ...
@overload
def tuple_keys(values: Literal["utf-8"]) -> Codec[Key, str]: ...
@overload
def tuple_keys(values: Literal["json", "msgpack"]) -> Codec[Key, Any]: ...
@overload
def tuple_keys[V](values: Codec[Any, V]) -> Codec[Key, V]: ...
def tuple_keys(values: Name | Codec[Any, Any] | None = None) -> Codec[Key, Any]:
    """Keys are tuples, which sort part by part (flaredb.tuples); values are those of another codec, by default bytes.

    A prefix matches whole parts: ("a",) matches ("a",) and ("a", 1), but not ("ab",).
    """
    codec: Codec[Any, Any] = binary() if values is None else codec_of(values)
    return replace(codec, encode_key=pack, decode_key=unpack)


def codec_of(codec: Name | Codec[Any, Any]) -> Codec[Any, Any]:
    """A codec by its name, or the codec itself. Errors: ValueError that lists the names."""
    if isinstance(codec, Codec):
        return codec
    named: dict[str, Callable[[], Codec[Any, Any]]] = {"utf-8": text, "json": json, "msgpack": msgpack}
    if codec not in named:
        raise ValueError(f"there is no codec {codec!r}; use one of {', '.join(named)}, or a flaredb.codecs.Codec")
    return named[codec]()


def _typed(checked: Checked) -> Codec[str, Any]:
    return Codec(_encode_text, bytes.decode, checked.encode, checked.decode, checked)


def _encode_text(given: str) -> bytes:
    if not isinstance(given, str):
        raise TypeError(f"this codec takes str, not {type(given).__name__}")
    return given.encode()


def _encode_bytes(given: bytes) -> bytes:
    if not isinstance(given, bytes | bytearray | memoryview):
        raise TypeError(
            f'this codec takes bytes, not {type(given).__name__}; text or objects need codec="utf-8" or codec="json"'
        )
    return bytes(given)
