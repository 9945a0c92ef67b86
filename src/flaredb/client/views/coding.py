"""Translates between a view's keys and values and the stored bytes."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Any, Generic, TypedDict, TypeVar

from flaredb.client.core.errors import CodecError, shown
from flaredb.client.core.limits import Buffer, as_bytes, prefix_end
from flaredb.codecs import Codec, Name, codec_of

K = TypeVar("K")
V = TypeVar("V")


class RawOptions(TypedDict, total=False):
    """Arguments that only the calls of a raw client have. A view passes them on."""

    cf: str | None
    idempotent: bool | None


@dataclass(frozen=True, slots=True)
class TypedSwapResult(Generic[V]):
    """Result of a view's compare_and_swap; true if it swapped."""

    swapped: bool
    previous: V | None
    """The value before the call, None if there was none."""

    def __bool__(self) -> bool:
        return self.swapped


def given(options: Any = (), **named: Any) -> dict[str, Any]:
    """The arguments that are not None. Clients, databases and transactions each refuse those that they lack."""
    return {name: value for name, value in dict(options, **named).items() if value is not None}


class Coding(Generic[K, V]):
    """A codec below a prefix."""

    def __init__(self, codec: Codec[K, V], prefix: bytes = b"") -> None:
        self.codec = codec
        self.prefix = prefix

    def below(self, prefix: Buffer | str, codec: Name | Codec[Any, Any] | None) -> Coding[Any, Any]:
        """The coding of a view inside this one. Errors: TypeError, ValueError."""
        stem = prefix.encode() if isinstance(prefix, str) else as_bytes(prefix, "the prefix")
        return Coding(self.codec if codec is None else codec_of(codec), self.prefix + stem)

    # ------------------------------------------------------------ to bytes

    def name(self, key: K) -> bytes:
        """The stored key."""
        return self.prefix + self.codec.encode_key(key)

    def names(self, keys: Any) -> list[bytes]:
        """The stored keys. Errors: TypeError for one key in place of many."""
        if isinstance(keys, str | bytes | bytearray | memoryview):
            raise TypeError("keys must be a list (or another iterable) of keys, not one key; write [key]")
        return [self.name(key) for key in keys]

    def data(self, value: V | None) -> bytes | None:
        """The stored value, where None stands for no value."""
        return None if value is None else self.codec.encode_value(value)

    def bounds(self, *keys: K | None) -> list[bytes | None]:
        """Start, end and prefix of a range as bytes, without the view's prefix."""
        return [None if key is None else self.codec.encode_key(key) for key in keys]

    def range(self, start: K | None, end: K | None, prefix: K | None) -> tuple[bytes, bytes | None]:
        """Start and end of the stored keys; they never leave the view. Errors: ValueError."""
        low, high, stem = self.bounds(start, end, prefix)
        if stem is not None and (low is not None or high is not None):
            raise ValueError("say either start and end, or prefix, not both")
        if stem is not None:
            return self.prefix + stem, prefix_end(self.prefix + stem) or None
        return self.prefix + (low or b""), (self.prefix + high if high else prefix_end(self.prefix)) or None

    # ------------------------------------------------------------ from bytes; errors: CodecError

    def key(self, name: bytes) -> K:
        """The key of a stored key."""
        try:
            return self.codec.decode_key(name[len(self.prefix) :])
        except Exception as error:
            raise _undecoded(name, error) from error

    def value(self, name: bytes, data: bytes | None) -> V | None:
        """The value of a stored value, None of none."""
        return None if data is None else self._decoded(name, data)

    def pair(self, row: tuple[bytes, bytes]) -> tuple[K, V]:
        """Key and value of a row."""
        return self.key(row[0]), self._decoded(*row)

    def _decoded(self, name: bytes, data: bytes) -> V:
        try:
            return self.codec.decode_value(data)
        except Exception as error:
            raise _undecoded(name, error) from error

    # ------------------------------------------------------------ what the stores can compute themselves

    @cached_property
    def reads_counters(self) -> bool:
        """True if the codec understands the stores' counters, which are decimal text."""
        try:
            return self.codec.decode_value(b"-12") in (-12, "-12", b"-12")
        except Exception:
            return False

    def check_holds_integers(self) -> None:
        """Errors: TypeError if a counter would be a value that the codec cannot read."""
        codec: Codec[K, Any] = self.codec
        try:
            holds = codec.decode_value(codec.encode_value(-12)) == -12
        except Exception:
            holds = False
        if not holds:
            raise TypeError("this codec's values are no integers: keep counters in another view, with codecs.json(int)")

    def joins_bytes(self, value: Any) -> bool:
        """True if the codec stores a value like this as it is, so that appending its bytes appends it."""
        plain = value.encode() if isinstance(value, str) else value
        return bool(self.codec.encode_value(value) == plain)


def _undecoded(name: bytes, error: Exception) -> CodecError:
    return CodecError(f"the pair of key {shown(name)} does not decode: {error}", key=name)
