"""The key of a cached call (ADR 59).

It is the function's name, and a digest of its bound arguments and captured constants. If the function has captured
other objects, their digest follows. ``forget`` ignores that second digest, so that it reaches all processes.
"""

from __future__ import annotations

import contextlib
import copy
import dis
import functools
import inspect
import logging
from collections.abc import Callable, Collection, Iterator
from enum import Enum
from hashlib import sha256
from types import CodeType
from typing import Any

from msgspec.msgpack import Ext

from flaredb.recipes.closures import SCALARS, Closure, name_of, variables_of
from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

log = logging.getLogger(__name__)

OMITTED = Ext(0, b"")
"""Stands for a default that cannot be encoded, such as a connection."""


class CacheKeys:
    """The keys of one function."""

    def __init__(self, function: Any, prefix: bytes, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        self._function, self._ignored, self._stand_in = function, ignored, stand_in
        self._name = name_of(function)
        self._stem = prefix + f"{self._name}/".encode()
        self._signature = _signature_of(function)
        self._optional_at = _first_optional(self._signature) if hasattr(function, "__wrapped__") else None
        self._variables = variables_of(function)
        self._scalars = [value for value in self._variables.values() if isinstance(value, tuple(SCALARS))]
        self._assigned = _assigned_by(function.__code__) if self._variables else frozenset()
        self._closure: tuple[list[Any], bytes] | None = None

    def of(self, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[bytes, bytes]:
        """The two parts of a call's key; the second is often empty. Errors: TypeError."""
        constants, state = self._captured()
        if self._optional_at is not None:  # a decorator may add an argument, so that a position has another default
            state += b"/%d" % max(len(args), self._optional_at)
        with contextlib.suppress(TypeError):  # the function reports that, or its decorator adds what is missing
            bound = self._signature.bind(*args, **named)
            bound.apply_defaults()
            args, named = bound.args, bound.kwargs
        try:
            return self._stem + _digest((args, named, *constants, *_classes_in((args, named)))), state
        except (TypeError, ValueError) as error:
            wanted = "they must be what MessagePack can hold"
            raise TypeError(f"{self._name} cannot be cached for these arguments: {wanted}") from error

    def former(self, args: tuple[Any, ...], named: dict[str, Any]) -> bytes:
        """The key that releases up to 0.5 give a call."""
        return self._stem + _digest((args, named, *self._scalars))

    def _captured(self) -> tuple[list[Any], bytes]:
        """Described at the first call, and again when the enclosing function has assigned a variable."""
        variables = {name: value for name, value in variables_of(self._function).items() if name not in self._assigned}
        if self._closure is None or any(value is not self._variables.get(name) for name, value in variables.items()):
            found = Closure(self._function, self._ignored, self._stand_in)
            self._closure = found.constants, b"/" + _digest(found.state) if found.state else b""
            self._variables = variables
            if found.opaque:
                _warn_once(self._name, tuple(found.opaque))
        return self._closure


def _digest(value: Any) -> bytes:
    return sha256(encode_msgpack(value)).hexdigest().encode()


@functools.lru_cache(1_024)
def _assigned_by(code: CodeType) -> frozenset[str]:
    """The ``nonlocal`` variables that a function changes itself, such as a counter of its calls."""
    return frozenset(step.argval for step in dis.get_instructions(code) if step.opname == "STORE_DEREF")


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
        members = [(key, value[key]) for key in sorted(value, key=encode_msgpack)]
    elif isinstance(value, list | tuple):
        members = value
    elif isinstance(value, set | frozenset):
        members = sorted(value, key=encode_msgpack)
    elif (names := field_names(kind)) is not None or isinstance(value, Enum):
        yield kind.__qualname__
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
