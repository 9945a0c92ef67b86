"""The key of a cached call (ADR 59).

It is the function's name, and a digest of its bound arguments and captured constants. If the function has captured
other objects, their digest follows. ``forget`` ignores that second digest, so that it reaches all processes.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import inspect
import logging
import secrets
from collections.abc import Callable, Collection, Iterator
from enum import Enum
from typing import Any

from msgspec.msgpack import Ext

from flaredb.recipes.closures import Closure, digest, name_of, scalars_of
from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

log = logging.getLogger(__name__)

OMITTED = Ext(0, b"")
"""Stands for a default that cannot be encoded, such as a connection."""

COMPARED_VALUES_MAX = 1_000
"""Larger contents are described only once, because that would take longer than most calls."""

SHARED_KEYS_MAX = 1_024


class CacheKeys:
    """The keys of one function."""

    def __init__(self, function: Any, prefix: bytes, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        self._describe = functools.partial(Closure, function, ignored, stand_in)
        self._name = name_of(function)
        self._stem = prefix + f"{self._name}/".encode()
        self._signature = _signature_of(function)
        self._optional_at = _first_optional(self._signature) if hasattr(function, "__wrapped__") else None
        parameters = self._signature.parameters
        self._optional = [name for name, each in parameters.items() if each.default is not each.empty]
        self._scalars = scalars_of(function)
        self._closure: tuple[Closure, bytes] | None = None
        self._shared: set[bytes] = set()
        """Keys that were used before the captured contents changed."""
        self._suffix = b""
        """Random, once they have changed."""

    def of(self, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[bytes, bytes]:
        """The two parts of a call's key; the second is often empty. Errors: TypeError."""
        closure, state = self._captured()
        if self._optional_at is not None:  # a decorator may add an argument, or pass another default
            state += b"/%d" % max(len(args), self._optional_at)
            state += "".join(f",{name}" for name in self._optional if name in named).encode()
        with contextlib.suppress(TypeError):  # the function reports that, or its decorator takes the argument
            bound = self._signature.bind_partial(*args, **named)
            bound.apply_defaults()
            args, named = bound.args, bound.kwargs
        try:
            return self._stem + digest((args, named, *closure.constants, *_classes_in((args, named)))), state
        except (TypeError, ValueError) as error:
            wanted = "they must be what MessagePack can hold"
            raise TypeError(f"{self._name} cannot be cached for these arguments: {wanted}") from error

    def variant(self, key: bytes, is_missing: bool = False) -> bytes:
        """Where a call's result is kept. Once captured contents have changed, new results are no longer shared."""
        closure, _ = self._captured()
        if not closure.has_contents or closure.size > COMPARED_VALUES_MAX or (key in self._shared and not is_missing):
            return key
        if not self._suffix and self._describe().state != closure.state:
            self._suffix = b"/" + secrets.token_hex(16).encode()
        if self._suffix:
            self._shared.discard(key)
        elif len(self._shared) < SHARED_KEYS_MAX:
            self._shared.add(key)
        return key + self._suffix

    def former(self, args: tuple[Any, ...], named: dict[str, Any]) -> list[bytes]:
        """The key that releases up to 0.5 give a call, if they can cache it."""
        try:
            return [self._stem + digest((args, named, *self._scalars))]
        except (TypeError, ValueError, OverflowError):
            return []

    def _captured(self) -> tuple[Closure, bytes]:
        """Described at the first call, and again when an enclosing function has assigned a variable."""
        known = self._closure
        if known is None or known[0].is_reassigned():
            found = self._describe()
            self._closure = known = found, b"/" + digest(found.state) if found.state else b""
            if found.opaque:
                _warn_once(self._name, tuple(found.opaque))
        return known


def _signature_of(function: Any) -> inspect.Signature:
    """With defaults that can be encoded, and that do not change."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # some built-in functions have none
        return inspect.Signature()
    return inspect.Signature(
        [each if each.default is each.empty else each.replace(default=_fixed(each.default)) for each in parameters]
    )


def _fixed(default: Any) -> Any:
    try:
        encode_msgpack(default)
        return copy.deepcopy(default)
    except (TypeError, ValueError, OverflowError):
        return OMITTED


def _first_optional(signature: inspect.Signature) -> int | None:
    return next((at for at, each in enumerate(signature.parameters.values()) if each.default is not each.empty), None)


def _classes_in(value: Any) -> Iterator[str]:
    """The classes of records and enums, which MessagePack encodes by their values alone."""
    kind: Any = type(value)
    if isinstance(value, int | float | str | bytes):
        return
    members: Any = ()
    if isinstance(value, dict):
        members = [(key, value[key]) for key in sorted(value, key=repr)]
    elif isinstance(value, list | tuple):
        members = value
    elif isinstance(value, set | frozenset):
        yield from sorted(_classes_in(list(value)))
    elif (names := field_names(kind)) is not None or isinstance(value, Enum):
        yield name_of(kind)
        members = [getattr(value, name, None) for name in names or ()]
    for member in members:
        yield from _classes_in(member)


@functools.cache
def _warn_once(function: str, variables: tuple[str, ...]) -> None:
    log.warning(
        "%s has captured %s, which cannot be part of a key, so its results are not shared with other processes: "
        "pass what they depend on as arguments, and use Cache(..., ignore=%r)",
        function,
        " and ".join(variables),
        list(variables),
    )
