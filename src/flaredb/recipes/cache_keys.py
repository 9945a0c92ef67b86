"""The keys of a cached call (ADR 59). After the prefix and the function's name they are:

RESULT              a digest of the arguments and captured constants, then one of other captured values, if any
index/CALL TTL KEY  leads from a digest of the arguments alone to a result's key; no other ``ttl`` shortens its life
RESULT#             says that the result is in the index, unlike those of earlier releases
"""

from __future__ import annotations

import contextlib
import copy
import functools
import inspect
import logging
import os
import secrets
from collections.abc import Callable, Collection, Iterator
from enum import Enum
from pathlib import PurePath
from typing import Any

from msgspec.msgpack import Ext

from flaredb.recipes.closures import Closure, digest, name_of, scalars_of
from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

log = logging.getLogger(__name__)

OMITTED = Ext(0, b"")
"""Stands for a default that cannot be encoded, such as a connection."""

INDEXED = b"#"
SHARED_KEYS_MAX = 1_024


class CacheKeys:
    """The keys of one function."""

    def __init__(self, function: Any, prefix: bytes, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        self._describe = functools.partial(Closure, function, ignored, stand_in)
        self._name = name_of(function)
        self.stem = prefix + f"{self._name}/".encode()
        self._signature = _signature_of(function)
        self._home = prefix + f"{_imported_as(function)}.{function.__qualname__}/".encode()
        parameters = self._signature.parameters
        self._defaults = {name: each.default for name, each in parameters.items() if each.default is not each.empty}
        self._is_wrapper = hasattr(function, "__wrapped__")
        self._scalars = scalars_of(function)
        self._closure: tuple[Closure, bytes] | None = None
        self._shared: set[bytes] = set()
        """Keys that were used before the captured contents changed."""
        self._suffix = b""
        """Random, once they have changed."""

    def of(self, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[bytes, bytes]:
        """The two parts of a call's key; the second is often empty. Errors: TypeError."""
        closure, state = self.captured()
        if self._is_wrapper and self._defaults:  # a decorator may add an argument, or pass another default
            state += b"/%d" % max(len(args), list(self._signature.parameters).index(next(iter(self._defaults))))
            state += "".join(f",{name}" for name in self._defaults if name in named).encode()
        with contextlib.suppress(TypeError):  # the function reports that, or its decorator takes the argument
            bound = self._signature.bind_partial(*args, **named)
            bound.apply_defaults()
            args, named = bound.args, bound.kwargs
        try:
            return self.stem + digest((args, named, *closure.constants, *_classes_in((args, named)))), state
        except (TypeError, ValueError) as error:
            wanted = "they must be what MessagePack can hold"
            raise TypeError(f"{self._name} cannot be cached for these arguments: {wanted}") from error

    def variant(self, key: bytes, is_missing: bool = False) -> bytes:
        """Where a call's result is kept. Once captured contents have changed, new results are no longer shared."""
        closure, _ = self.captured()
        if not closure.mutable or (key in self._shared and not is_missing):
            return key
        if not self._suffix and self._describe(is_missing).state != closure.state:
            self._suffix = b"/" + secrets.token_hex(16).encode()
            _warn_once(self._name, tuple(closure.mutable))
        if self._suffix:
            self._shared.discard(key)
            return b"%b%b%x" % (key, self._suffix, os.getpid())
        if len(self._shared) < SHARED_KEYS_MAX:
            self._shared.add(key)
        return key

    def index_rows(self, key: bytes, args: tuple[Any, ...], named: dict[str, Any], ttl: float) -> list[bytes]:
        """The rows by which every ``forget`` of this call finds ``key``; none if it does so anyway."""
        calls = self._calls(args, named)
        is_obvious = not self.varies() and {key} == {self._home + call for call in calls}
        if is_obvious or (self.stem == self._home and not (self._signature.parameters or args or named)):
            return []
        return [key + INDEXED, *(self._home + b"index/%b %d %b" % (call, ttl, key) for call in calls)]

    def to_forget(self, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[set[bytes], list[bytes]]:
        """The keys that this call can have without an index row, and its prefixes in the index."""
        calls = self._calls(args, named) | {digest((args, named))}
        keys = {self._home + call for call in calls}
        with contextlib.suppress(TypeError, ValueError, OverflowError):
            keys.add(self.stem + digest((args, named, *self._scalars)))  # of releases up to 0.5
        return keys, [self._home + b"index/" + call for call in sorted(calls)]

    def varies(self) -> bool:
        """True if the keys of a call can contain more than its arguments."""
        closure, state = self.captured()
        return bool(closure.constants or state or self._defaults or not self._signature.parameters)

    def _calls(self, args: tuple[Any, ...], named: dict[str, Any]) -> set[bytes]:
        """Digests of the arguments with and without defaults, which another release of the program may have changed."""
        try:
            bound = self._signature.bind_partial(*args, **named)
        except TypeError:
            return {digest((args, named))}
        bound.apply_defaults()
        given, parameters = bound.arguments, self._signature.parameters
        names = [name for name in given if parameters[name].kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD]
        ordered, rest = list(bound.args), bound.kwargs
        ordered += [rest.pop(name) for name in names[len(ordered) :]]  # those after one that a decorator passes
        full = digest((ordered, rest))
        usual = {name for name, default in self._defaults.items() if digest(given[name]) == digest(default)}
        while len(ordered) == len(names) and usual.intersection(names):
            rest[names.pop()] = ordered.pop()
        return {full, digest((ordered, {name: rest[name] for name in rest.keys() - usual}))}

    def captured(self) -> tuple[Closure, bytes]:
        """Described at the first call, and again when an enclosing function has assigned a variable."""
        known = self._closure
        if known is None or known[0].is_reassigned():
            found = self._describe(False)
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


def _imported_as(function: Any) -> str:
    """The name of its module in processes that do not run it as their script."""
    if function.__module__ not in ("__main__", "__mp_main__"):
        return str(function.__module__)
    module = getattr(inspect.unwrap(function), "__globals__", {})
    return getattr(module.get("__spec__"), "name", PurePath(module.get("__file__", "__main__")).stem)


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
        "%s has captured %s, which changes or is no plain value, so its results are not shared with other processes: "
        "pass what they depend on as arguments, and use Cache(..., ignore=%r)",
        function,
        " and ".join(variables),
        list(variables),
    )
