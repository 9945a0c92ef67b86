"""Translates between a view's keys and values and the stored bytes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import takewhile
from operator import eq
from typing import TYPE_CHECKING, Any, Generic, TypedDict, TypeVar

from flaredb.client.interface import (
    Buffer,
    Plan,
    Summing,
    Timeout,
    as_bytes,
    cannot_add,
    decimal_sum,
    empty_bound,
    overlap,
    prefix_end,
    shown,
)
from flaredb.codecs import Codec, Name, codec_of
from flaredb.errors import CodecError
from flaredb.model.modify import INTEGER_MAX, Action
from flaredb.tuples import pack
from flaredb.values.checks import Checked
from flaredb.values.errors import ChangedError

if TYPE_CHECKING:
    from flaredb.client.interface.plans import TxnOperations

V = TypeVar("V")
K = TypeVar("K")


STORED_NONE = object()


class RawOptions(TypedDict, total=False):
    """Arguments that only matter on raw data. A view passes them on."""

    cf: str | None
    idempotent: bool | None


def given(raw: RawOptions, timeout: Timeout, **more: Any) -> dict[str, Any]:
    """The arguments to pass on. Any call of a view takes ``idempotent=None``, but not every call below it does."""
    return {name: value for name, value in raw.items() if value is not None} | {"timeout": timeout} | more


@dataclass(frozen=True, slots=True)
class TypedSwapResult(Generic[V]):
    """Result of a view's compare_and_swap; true if it swapped."""

    swapped: bool
    previous: V | None
    """The value before the call, None if there was none."""

    def __bool__(self) -> bool:
        return self.swapped


class Coding(Generic[K, V]):
    """A codec below a prefix."""

    def __init__(self, codec: Codec[K, V], prefix: bytes = b"") -> None:
        self.codec = codec
        self.prefix = prefix

    def below(self, prefix: Buffer | str, codec: Name | Codec[Any, Any] | None) -> Coding[Any, Any]:
        """The coding of a view inside this one. Errors: TypeError, ValueError."""
        if isinstance(prefix, tuple):
            raise TypeError("the prefix of a view or recipe must be text or bytes, also where keys are tuples")
        key_prefix = prefix.encode() if isinstance(prefix, str) else as_bytes(prefix, "the prefix")
        return Coding(self.codec if codec is None else codec_of(codec), self.prefix + key_prefix)

    @property
    def has_tuple_keys(self) -> bool:
        """True for the codecs of ``tuple_keys``."""
        return self.codec.encode_key is pack

    # ------------------------------------------------------------ to bytes

    def name(self, key: K) -> bytes:
        """The stored key."""
        return self.prefix + self.codec.encode_key(key)

    def names(self, keys: Any) -> Iterator[bytes]:
        """The stored keys, lazily. Errors: TypeError for one key in place of many."""
        if isinstance(keys, str | bytes | bytearray | memoryview):
            raise TypeError("keys must be a list (or another iterable) of keys, not one key; write [key]")
        return map(self.name, keys)

    def new_name(self, key: K) -> bytes:
        """The stored key, for a write. Errors: CodecError if a scan could not read it."""
        data = self.codec.encode_key(key)
        try:
            self.codec.decode_key(data)
        except Exception as error:
            raise _unreadable("the key", self.prefix + data, data, error) from error
        return self.prefix + data

    def encoded(self, name: bytes, value: V) -> bytes:
        """The stored value. Errors: CodecError if it could not be read back."""
        codec, check = self.codec, self.codec.check_value
        try:
            data = codec.encode_value(value)
        except ChangedError as error:
            raise _unreadable("the value for key", name, b"", error) from error
        try:
            if type(check) is Checked and check.decode is codec.decode_value and check.encode == codec.encode_value:
                check.check(value, data)
            else:
                read = codec.decode_value(data)
                if check is not None:
                    check(value, read)
        except Exception as error:
            raise _unreadable("the value for key", name, data, error) from error
        return data

    def data(self, name: bytes, value: V | None) -> bytes | None:
        """Like encoded, where None stands for no value."""
        return None if value is None else self.encoded(name, value)

    def as_read(self, value: V | None) -> bytes | None:
        """What would be stored for a value that was just read; None if it has no fields, or cannot be written."""
        if value is None or isinstance(value, str | bytes | int | float):
            return None
        try:
            return self.codec.encode_value(value)
        except Exception:
            return None

    def changed(self, name: bytes, before: bytes | None, as_read: bytes | None, value: V) -> bytes:
        """Like encoded, with the fields of ``before`` that the codec's class does not know. Errors: CodecError."""
        data = self.encoded(name, value)
        if before is None or as_read is None or as_read == before:
            return data
        from flaredb.client.views.unknown_fields import encoded_with_unknown  # here, because few programs need it

        try:
            return encoded_with_unknown(before, as_read, data, self.codec.decode_value, "the codec's class")
        except CodecError as error:
            raise _codec_error(f"the value of key {shown(name)} cannot be changed: {error}", name, before) from error

    def row(self, key: K, value: V) -> tuple[bytes, bytes]:
        """The stored pair. Errors: CodecError if it could not be read back."""
        name = self.new_name(key)
        return name, self.encoded(name, value)

    def bounds(self, *keys: K | None) -> list[bytes | None]:
        """Start, end and prefix of a range as bytes, without the view's prefix."""
        return [None if key is None else self.codec.encode_key(key) for key in keys]

    def range(self, start: K | None, end: K | None, prefix: K | None) -> tuple[bytes, bytes | None]:
        """Start and end of the stored keys; they never leave the view. Errors: ValueError."""
        low, high, key_prefix = self.bounds(start, end, prefix)
        first = self.prefix + (key_prefix or b"")
        # The NUL that ends a part of a tuple is one inside the part if 0xff follows. No part begins with 0xff.
        is_part = self.has_tuple_keys and first.endswith(b"\x00")
        bounds = self.prefix + (low or b""), self.prefix + high if high else b""
        low, high = overlap(bounds, (first, first + b"\xff" if is_part else prefix_end(first)))
        return low, high or None

    # ------------------------------------------------------------ from bytes; errors: CodecError

    def key(self, name: bytes) -> K:
        """The key of a stored key."""
        try:
            return self.codec.decode_key(name[len(self.prefix) :])
        except Exception as error:
            raise _undecoded(name, name[len(self.prefix) :], error) from error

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
            raise _undecoded(name, data, error) from error

    @cached_property
    def marking_none(self) -> Coding[K, Any]:
        """The same, but a value that is None decodes to STORED_NONE, so that it differs from no value."""

        def decode(data: bytes) -> Any:
            value = self.codec.decode_value(data)
            return STORED_NONE if value is None else value

        return self if self.reads_everything else Coding(replace(self.codec, decode_value=decode), self.prefix)

    def exchange(self, txn: TxnOperations, name: bytes, data: bytes | None, ttl: Any) -> Plan[V | None]:
        """Replace or, for None, remove a value. Result: the value before, decoded ahead of the commit."""
        change = txn.change(Action.REMOVE if data is None else Action.REPLACE, name, data or b"", ttl)
        return self.value(name, (yield from change))

    def replaced(self, name: bytes, data: bytes | None) -> V | None:
        """Like value, for one that a write has already replaced. The error says so."""
        try:
            return self.value(name, data)
        except CodecError as error:
            error.undetermined = True
            error.args = (f"the write was applied, and the value that it replaced is in this error's .data: {error}",)
            raise

    # ------------------------------------------------------------ what the stores can compute themselves

    @property
    def reads_everything(self) -> bool:
        """True if all bytes are a value."""
        return self.codec.decode_value is bytes

    @cached_property
    def reads_counters(self) -> bool:
        """True if the codec understands all counters of the stores, which are decimal text."""
        try:
            for number in (0, INTEGER_MAX, -INTEGER_MAX - 1):
                self.codec.decode_value(b"%d" % number)
            return self.codec.decode_value(b"-12") in (-12, "-12", b"-12")
        except Exception:
            return False

    def check_holds_integers(self, number: int) -> None:
        """Errors: TypeError if the codec can read neither ``number`` nor other small integers."""
        codec: Codec[K, Any] = self.codec
        for sample in (number, 1, -12):
            with suppress(Exception):
                if codec.decode_value(codec.encode_value(sample)) == sample:
                    return
        raise TypeError("this codec's values are not integers: keep counters in another view, with codecs.json(int)")

    def summing(self, amount: int) -> Summing:
        """How a commit adds to a value of this codec. Errors: TypeError."""
        if self.reads_counters:
            return decimal_sum
        self.check_holds_integers(amount)
        return self._sum

    def _sum(self, name: bytes, data: bytes | None, amount: int) -> bytes:
        old = 0 if data is None else self._decoded(name, data)
        if type(old) is not int:
            raise cannot_add(name, amount, f"its value is {type(old).__name__}, not int")
        new: Any = int(decimal_sum(name, b"%d" % old, amount))
        try:
            return self.encoded(name, new)
        except Exception as error:
            raise cannot_add(name, amount, f"the codec cannot store {new} ({error})") from error

    def joins_bytes(self, value: Any) -> bool:
        """True if the codec stores a value like this as it is, and reads whatever appending its bytes makes."""
        plain = value.encode() if isinstance(value, str) else value
        return self.codec.decode_value in (bytes, bytes.decode) and bool(self.codec.encode_value(value) == plain)


def _undecoded(name: bytes, data: bytes, error: Exception) -> CodecError:
    text = f"the pair of key {shown(name)} does not decode: {error}"
    if b"\x02table\x00" in name and not isinstance(error, CodecError):  # which a table's own watch raises
        text += "; a view cannot read the keys of a table, so give the pairs that you scan a prefix of their own"
    return _codec_error(text, name, data)


def _unreadable(what: str, name: bytes, data: bytes, error: Exception) -> CodecError:
    return _codec_error(f"{what} {shown(name)} could not be read back, so nothing was written: {error}", name, data)


def _codec_error(text: str, name: bytes, data: bytes) -> CodecError:
    error = CodecError(text, key=name)
    error.data = data
    return error


def check_deleted_tuples(prefix: tuple[Any, ...], start: tuple[Any, ...] | None, end: tuple[Any, ...] | None) -> None:
    """Errors: ValueError if a bound is empty, or so is its first value that the prefix or the other bound lacks."""
    for name, bound, other in (("start", start, end), ("end", end, start)):
        if bound is not None:
            shared = max(
                len(list(takewhile(bool, map(eq, bound, each, strict=False)))) for each in (prefix, other or ())
            )
            if not bound or any(
                value is None or (isinstance(value, str | bytes) and not value) for value in bound[shared : shared + 1]
            ):
                raise empty_bound(name)
