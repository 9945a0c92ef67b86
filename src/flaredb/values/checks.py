"""The check before each write: the value reads back with the same meaning, or is refused (docs/design/tables.md)."""

from collections.abc import Callable, Mapping, Set
from datetime import datetime, time
from decimal import Decimal
from functools import cached_property, partial
from typing import Any

import msgspec
from msgspec import UNSET, inspect

from flaredb.values import NESTING_MAX
from flaredb.values.changes import Change, changes, compare_fields, name_unfit_part
from flaredb.values.comparing import field_names, fields_of
from flaredb.values.declared import declared_type
from flaredb.values.errors import ChangedError
from flaredb.values.formats import decoder, encode_json, encode_msgpack, encode_msgpack_value, to_builtin
from flaredb.values.models import is_model, model_of
from flaredb.values.nesting import check_nesting, is_deep_json
from flaredb.values.plain_types import are_native, conform, is_plain

LARGE_BYTES = 2048
"""Below this size, reading a value of a declared type back is faster than looking at its types."""

_JSON = msgspec.json.Encoder(enc_hook=to_builtin).encode


class Checked:
    """Encodes and decodes one declared type in ``msgspec.json`` or ``msgspec.msgpack``. Errors: TypeError."""

    def __init__(self, protocol: Any, kind: Any) -> None:
        self.decode = decoder(protocol, kind)
        self._declared = declared = declared_type(Any if kind is object else kind)
        self._is_json = protocol is msgspec.json
        self._is_plain = declared.is_known and all(map(is_plain, declared.types))
        self._has_no_type = kind in (object, Any)
        is_untyped = any(isinstance(info, inspect.AnyType) for info in declared.types)
        self._encode: Callable[[Any], bytes] = (
            partial(encode_json, self.decode) if self._is_json else partial(encode_msgpack_value, is_untyped)
        )

    def encode(self, given: Any) -> bytes:
        """Errors: TypeError, ValueError or OverflowError for a part that the format cannot hold, which they name."""
        try:
            return self._encode(given)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            check_nesting(given)
            if not isinstance(error, ChangedError):
                name_unfit_part(error, given, partial(encode_json, None) if self._is_json else encode_msgpack)
            raise

    @cached_property
    def _classes(self) -> list[Any]:
        kinds = [info.cls for info in self._declared.types if field_names(getattr(info, "cls", None)) is not None]
        return [each for kind in kinds for each in (model_of(kind).classes if is_model(kind) else [kind])]

    def __call__(self, given: Any, read: Any) -> None:
        """As Codec.check_value."""
        check_nesting(given)
        self.compare(given, read)

    def check(self, given: Any, data: bytes) -> Any:
        """``given``, or what its class computes of it at each read. Errors: ChangedError; whatever the class raises."""
        if self._has_no_type and are_native([given], NESTING_MAX, self._is_json):
            return given
        if len(data) >= LARGE_BYTES and self.conforms(given):
            return given
        if self._declared.may_nest and (is_deep_json(data) if self._is_json else len(data) > NESTING_MAX):
            check_nesting(given)
        return self.compare(given, self.decode(data))

    def conforms(self, given: Any) -> bool:
        """True if the types of an encoded value's parts show that it reads back as it is."""
        try:
            return self._is_plain and conform(self._declared.root, [given], NESTING_MAX, self._is_json)
        except AttributeError, TypeError:  # a missing field, or a zone without a hash
            return False

    def compare(self, given: Any, read: Any) -> Any:
        """As ``check``, for a value that has been read back."""
        trusts_eq = self._declared.is_known and compare_fields(self._classes)
        if not (found := changes(given, read, trusts_eq)):
            return given
        self._declared.check_fields(given, read, _JSON)
        return settled(read, found, lambda value: self.decode(self.encode(value)), trusts_eq)


def settled(read: Any, found: list[Change], read_back: Callable[[Any], Any], trusts_eq: bool) -> Any:
    """``read``, if its class has computed all these changes, and makes no further ones. Errors: ChangedError."""
    for change in found:
        if not _is_computed(change):
            raise ChangedError(f"{change}: {_advice(change)}")
    for change in changes(read, read_back(read), trusts_eq):
        if change.is_compared or not _is_computed(change):
            raise ChangedError(
                f"{change}, because its class changes that at each read: compute it where the record is first made, "
                "not in a validator or __post_init__"
            )
    return read


def _is_computed(change: Change) -> bool:
    """True if the class has replaced a part. A format only changes its type, or drops what its JSON lacks."""
    given, read = change.given, change.read
    if change.owner is None or change.is_enum_value:
        return change.owner is not None
    if given is None or given is UNSET:
        return True
    if read is not None and not _is_replaced(given, read):
        return False
    try:
        return encode_json(None, given) != encode_json(None, read)
    except TypeError:  # only Pydantic can encode it, and has found no loss
        return True
    except ValueError:  # NaN
        return read is not None


def _is_replaced(given: Any, read: Any) -> bool:
    """False for unequal values of which a format could have made the second of the first."""
    if type(given) is not type(read):
        if all(isinstance(each, int | float | Decimal) for each in (given, read)):
            return float(given) != float(read)
        return fields_of(given) is not None and fields_of(read) is not None
    if isinstance(given, datetime | time) and given.tzinfo and read.tzinfo:
        return bool(given.replace(tzinfo=None) != read.replace(tzinfo=None))
    if isinstance(given, Mapping | Set) and read:
        return set(map(type, given)) <= set(map(type, read))
    return True


def _advice(change: Change) -> str:
    if isinstance(change.given, datetime) and isinstance(change.read, str):
        return "declare it as a datetime, or convert it; without a declared type, only MessagePack holds one, in UTC"
    return "declare the type that it has, or convert it to the declared one"
