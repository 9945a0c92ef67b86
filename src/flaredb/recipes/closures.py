"""Describes what a cached function has captured, so that different closures get different keys (ADR 59)."""

from __future__ import annotations

import contextlib
import logging
import secrets
import sys
import weakref
from collections.abc import Callable, Collection
from enum import Enum
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

SCALARS = frozenset((int, bool, float, str, bytes))
DEPTH_MAX = 20

_tokens: dict[int, bytes] = {}
"""By the id of a living object."""


def variables_of(function: Any) -> dict[str, Any]:
    """What a function takes from those around it, by name."""
    found = {}
    for at, cell in enumerate(getattr(function, "__closure__", None) or ()):
        with contextlib.suppress(ValueError):  # not set yet
            found[function.__code__.co_freevars[at]] = cell.cell_contents
    return found


def is_global(value: Any) -> bool:
    """True for a function or class that every process finds by its name, also behind decorators."""
    found: Any = sys.modules.get(getattr(value, "__module__", ""))
    for name in str(getattr(value, "__qualname__", "")).split("."):
        found = getattr(found, "__dict__", {}).get(name)
    for _ in range(DEPTH_MAX):
        if found is None or found is value:
            break
        found = getattr(found, "__wrapped__", None)
    return found is value


def name_of(value: Any) -> str:
    """The full name of a function or class."""
    return f"{value.__module__}.{value.__qualname__}"


def _token_of(value: object) -> bytes:
    """The same for one object, as long as it lives; always new if its end cannot be noticed."""
    token = secrets.token_bytes(16)
    if id(value) not in _tokens:
        try:
            weakref.finalize(value, _tokens.pop, id(value), None)
        except TypeError:
            return token
    return _tokens.setdefault(id(value), token)


class Closure:
    """The captured values of one function at one moment, in a form that MessagePack can hold."""

    def __init__(self, function: Any, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        """``stand_in`` returns what to describe in place of an object, or the object itself."""
        self._ignored, self._stand_in = ignored, stand_in
        self._seen: dict[int, tuple[int, object]] = {}
        self._is_mutable = self._is_opaque = False
        self.constants: list[Any] = []
        """Values that cannot change. Numbers, text and bytes stand for themselves, as in earlier releases."""
        self.state: list[Any] = []
        """The others, which may differ between processes that run the same closure."""
        self.opaque: list[str] = []
        """The variables with objects that count by their identity."""
        if is_global(function):  # there is only one, whatever its decorators have captured
            self.constants = [value for value in variables_of(function).values() if type(value) in SCALARS]
            return
        for name, value in self._parts(function).items():
            self._is_mutable = self._is_opaque = False
            self._seen = {id(function): (0, function)}
            described = self._describe(value, 0)
            if self._is_mutable or self._is_opaque:
                self.state.append((name, described))
            else:
                self.constants.append(described)
            self.opaque += [name] * self._is_opaque

    def _parts(self, function: Any) -> dict[str, Any]:
        if isinstance(function, MethodType):
            parts = {"self": function.__self__, "<function>": function.__func__}
        elif isinstance(function, FunctionType):
            code, defaults = function.__code__, function.__defaults__ or ()
            names = code.co_varnames[code.co_argcount - len(defaults) : code.co_argcount]
            parts = variables_of(function) | dict(zip(names, defaults, strict=False)) | (function.__kwdefaults__ or {})
            if code.co_name == "<lambda>":  # all lambdas of a scope have one name
                parts["<code>"] = code
        else:
            parts = {"self": function}
        return {name: value for name, value in parts.items() if name not in self._ignored}

    def _describe(self, value: Any, depth: int) -> Any:
        value = self._stand_in(value)
        kind: Any = type(value)
        if value is None or kind in SCALARS:
            return ("int", hex(value)) if kind is int and value.bit_length() > 63 else value
        if issubclass(kind, ModuleType | logging.Logger | Enum | PurePath | range):
            return name_of(kind), getattr(value, "__name__", None) or str(value)
        if callable(value) and is_global(value):
            return "global", name_of(value)
        if (members := self._members(value)) is None:
            with contextlib.suppress(TypeError, ValueError, OverflowError):  # a UUID, a Decimal, a date and so on
                return name_of(kind), encode_msgpack(value), str(getattr(value, "tzinfo", None))
        if members is None or depth > DEPTH_MAX:
            self._is_opaque = True
            return "object", _token_of(value)
        if id(value) in self._seen:
            return "cycle", self._seen[id(value)][0]
        self._is_mutable |= kind.__hash__ in (None, object.__hash__) and kind is not FunctionType
        self._seen[id(value)] = len(self._seen), value
        described = [self._describe(member, depth + 1) for member in members]
        del self._seen[id(value)]
        return name_of(kind), sorted(described, key=encode_msgpack) if issubclass(kind, set | frozenset) else described

    def _members(self, value: Any) -> list[Any] | None:
        """What an object consists of; None if that is not known."""
        kind: Any = type(value)
        if kind in (FunctionType, MethodType):
            return [name_of(value), *self._parts(value).items()]
        if kind is CodeType:
            return [value.co_code, value.co_consts, value.co_names]
        if issubclass(kind, dict):
            return list(value.items())
        if issubclass(kind, list | tuple | set | frozenset):
            return list(value)
        if names := field_names(kind):
            fields = {name: getattr(value, name, None) for name in names} | getattr(value, "__dict__", {})
            return [*fields.items(), *(getattr(value, f"__pydantic_{more}__", None) for more in ("extra", "private"))]
        return None
