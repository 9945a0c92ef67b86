"""JSON and MessagePack by msgspec, with what it lacks: Pydantic's models, subclasses of times, and a fixed order."""

import copy
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import date, datetime
from json import JSONEncoder
from typing import Any, get_args

import msgspec

from flaredb.support.numpy_scalars import python_scalar
from flaredb.values.changes import changes
from flaredb.values.comparing import field_names
from flaredb.values.declared import declared_type
from flaredb.values.models import Model, is_model, model_of

TIMES: tuple[Any, ...] = tuple(
    next(base for base in kind.__mro__ if base.__module__ == "datetime") for kind in (datetime, date)
)
"""The real datetime and date, even if freezegun has replaced these names."""

_FINITE = JSONEncoder(allow_nan=False, skipkeys=True, check_circular=False, default=bool)
"""Raises ValueError for infinity and NaN, at any depth."""

_TIMESTAMPS = (b"\xd6\xff", b"\xd7\xff", b"\xc7\x0c\xff")
"""How MessagePack begins an aware datetime, which it stores without its offset."""

_OFFSET = re.compile(rb'[+-]\d\d:[\d:.]+"')


def to_builtin(value: Any) -> Any:
    """What is encoded for an object that msgspec does not know. Errors: TypeError; ChangedError for a model."""
    if isinstance(value, TIMES):
        return real_time(value)
    kind: Any = type(value)
    if not is_model(kind):
        if (scalar := python_scalar(value)) is not value:
            return scalar
        raise TypeError(f"Encoding objects of type {kind.__name__} is unsupported")
    return model_of(kind).checked(value)[0]  # also where no type is declared: think of a SecretStr


_JSON = msgspec.json.Encoder(enc_hook=to_builtin, order="deterministic")
_MSGPACK = msgspec.msgpack.Encoder(enc_hook=to_builtin, order="deterministic")


def real_time(value: Any) -> Any:
    """An instance of a subclass of datetime or date as one of that class itself; any other value as it is."""
    return _time_as(time_base(type(value)), value) if isinstance(value, TIMES) and type(value) not in TIMES else value


def time_base(kind: Any) -> Any:
    """datetime or date, for a subclass of one; else None."""
    return next((base for base in TIMES if isinstance(kind, type) and issubclass(kind, base)), None)


def decoder(protocol: Any, kind: Any) -> Callable[[bytes], Any]:
    """What decodes ``msgspec.json`` or ``msgspec.msgpack`` as ``kind``. Errors: TypeError."""
    try:
        decode: Callable[[bytes], Any] = protocol.Decoder(
            Any if kind is object else kind, dec_hook=_from_builtin
        ).decode
    except TypeError:
        if not _has_model(kind):
            raise
        model = Model(kind)  # only Pydantic knows how to choose from a union of its models
        return lambda data: model.decode(msgspec.json.encode(protocol.decode(data)))
    declared = declared_type(kind)
    return declared.reading_own_names(protocol, decode) if declared.renamed else decode


def encode_json(decode: Callable[[bytes], Any] | None, given: Any) -> bytes:
    """JSON, with dicts and sets in a fixed order. Errors: TypeError and ValueError for what it cannot hold."""
    try:
        data = _JSON.encode(given)
    except TypeError:
        data = b""
    if not data:
        data = msgspec.json.encode(_ordered(given), enc_hook=to_builtin)
        with suppress(msgspec.ValidationError):  # the view reports that
            for change in changes(given, decode(data)) if decode else ():
                if _has_keys(change.given, int | float) and _has_keys(change.read, str):
                    raise TypeError(
                        f"JSON would give the number keys of {change.path.removeprefix('.') or 'a dict'} back as text: "
                        "declare them in the codec's type, as in codecs.json(dict[int, str]), or use msgpack"
                    )
    if b"null" in data:  # which is also what msgspec writes for a float that is not finite
        try:
            _FINITE.encode(_plain(given))
        except ValueError:
            raise ValueError("JSON cannot hold infinity or NaN: write None in its place, or use msgpack") from None
    return data


def encode_msgpack(given: Any) -> bytes:
    """MessagePack, with dicts and sets in a fixed order. Errors: TypeError for what it cannot hold."""
    try:
        return _MSGPACK.encode(given)
    except TypeError:
        return msgspec.msgpack.encode(_ordered(given), enc_hook=to_builtin)


def encode_msgpack_value(is_untyped: bool, given: Any) -> bytes:
    """``encode_msgpack``, but a datetime with an offset is text, which a declared datetime reads back with it.

    ``is_untyped``: some parts have no declared type, so the other datetimes must stay timestamps.
    """
    data = encode_msgpack(given)
    if not any(map(data.__contains__, _TIMESTAMPS)) or not _may_have_offset(given) or not _has_offset(given):
        return data
    kept = [bytes, bytearray, memoryview, *TIMES[:is_untyped]]
    try:
        plain = msgspec.to_builtins(given, builtin_types=kept, enc_hook=to_builtin, order="deterministic")
    except TypeError:
        plain = msgspec.to_builtins(_ordered(given), builtin_types=kept, enc_hook=to_builtin)
    return msgspec.msgpack.encode(with_offsets(plain) if is_untyped else plain)


def with_offsets(plain: Any) -> Any:
    """Dicts and lists, with text for each datetime that has an offset. A declared datetime is read from that too."""
    if isinstance(plain, dict):
        return dict(map(with_offsets, plain.items()))
    if isinstance(plain, list | tuple):
        return tuple(map(with_offsets, plain))
    return msgspec.to_builtins(plain) if isinstance(plain, TIMES[0]) and plain.utcoffset() else plain


def _may_have_offset(given: Any) -> bool:
    """Searches the value's JSON, which takes a tenth of the time of visiting its parts."""
    try:
        return bool(_OFFSET.search(msgspec.json.encode(given, enc_hook=lambda it: it.isoformat())))
    except AttributeError, TypeError, ValueError:
        return True


def _has_offset(given: Any) -> bool:
    kind: Any = type(given)
    if isinstance(given, TIMES[0]):
        return bool(given.utcoffset())
    if isinstance(given, dict | list | tuple | set | frozenset):
        return any(map(_has_offset, given.items() if isinstance(given, dict) else given))
    is_json = is_model(kind) and not is_dataclass(kind)
    return not is_json and any(_has_offset(getattr(given, name, None)) for name in field_names(kind) or ())


def _from_builtin(kind: Any, plain: Any) -> Any:
    if base := time_base(kind):
        return _time_as(kind, msgspec.convert(plain, base))
    return model_of(kind).decode(msgspec.json.encode(plain)) if is_model(kind) else plain


def _time_as(kind: Any, value: Any) -> Any:
    day = value.year, value.month, value.day
    if not isinstance(value, TIMES[0]):
        return kind(*day)
    return kind(*day, value.hour, value.minute, value.second, value.microsecond, value.tzinfo, fold=value.fold)


def _has_model(kind: Any) -> bool:
    """True if an annotation names a model of Pydantic."""
    return is_model(kind) or any(map(_has_model, get_args(kind)))


def _plain(given: Any) -> Any:
    return msgspec.to_builtins(given, builtin_types=[bytes], enc_hook=_scalar_or_text)


def _scalar_or_text(value: Any) -> Any:
    return repr(value) if (scalar := python_scalar(value)) is value else scalar


def _has_keys(value: Any, kind: Any) -> bool:
    return isinstance(value, dict) and any(isinstance(key, kind) for key in value)


def _ordered(given: Any) -> Any:
    """A copy to be encoded in place of ``given``, since msgspec sorts only dicts whose keys are all text."""
    kind: Any = type(given)
    if is_model(kind) and not is_dataclass(kind):
        return _ordered(to_builtin(given))
    if isinstance(given, dict):
        return {key: _ordered(given[key]) for key in sorted(given, key=encode_msgpack)}
    if isinstance(given, set | frozenset) and given:
        return [_ordered(item) for item in sorted(given, key=encode_msgpack)]
    if isinstance(given, list | tuple) and given:
        return [_ordered(item) for item in given]
    if not (names := field_names(kind)):
        return given
    record = copy.copy(given)
    assign: Any = msgspec.structs.force_setattr if isinstance(given, msgspec.Struct) else object.__setattr__
    for name in names:
        if hasattr(given, name):
            assign(record, name, _ordered(getattr(given, name)))
    return record
