"""Describes what a cached function has captured, so that different closures get different keys (ADR 59)."""

from __future__ import annotations

import contextlib
import logging
import secrets
import sys
import weakref
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection
from enum import Enum
from functools import partial
from hashlib import sha256
from pathlib import PurePath
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from flaredb.recipes.variable_uses import assigned_by, only_added_to
from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

SCALARS = frozenset((int, bool, float, str, bytes))
ACCUMULATORS = frozenset((int, float, list, set, dict, deque, defaultdict, Counter))
"""Adding to one of these tells a function nothing about its contents."""

DEPTH_MAX = 20

_first_definitions: dict[str, object] = {}
"""Global functions and classes, by name."""

_tokens: dict[int, bytes] = {}
"""By the id of a living object."""


def digest(value: Any) -> bytes:
    """A hash of what MessagePack can hold, in hexadecimal."""
    return sha256(encode_msgpack(value)).hexdigest().encode()


def scalars_of(function: Any) -> list[Any]:
    """The numbers, text and bytes that a function has captured."""
    return [value for value in map(_value_in, _cells_of(function).values()) if issubclass(type(value), tuple(SCALARS))]


def _cells_of(function: Any) -> dict[str, CellType]:
    cells = getattr(function, "__closure__", None)
    return dict(zip(function.__code__.co_freevars, cells, strict=True)) if cells else {}


def _value_in(cell: CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # not set yet
        return None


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


def _is_redefined(value: Any) -> bool:
    """True if its global name has stood for other code or other captured values, as in a loop."""
    return not _is_same(_first_definitions.setdefault(name_of(value), value), value)


def _is_same(one: Any, other: Any) -> bool:
    def captured(function: FunctionType) -> list[Any]:
        return [function.__defaults__, function.__kwdefaults__, *map(_value_in, function.__closure__ or ())]

    if one is other or type(one) is not type(other):
        return one is other
    try:
        if type(one) is FunctionType:
            pairs = zip(captured(one), captured(other), strict=True)
            return one.__code__ == other.__code__ and all(_is_same(*pair) for pair in pairs)
        return bool(one == other)
    except Exception:  # a cycle, or values that cannot be compared
        return False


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
        self._seen: dict[int, tuple[Any, object]] = {}
        """By id: an object's description, and the object, so that its id is not reused."""
        self._cells: dict[int, tuple[CellType, object]] = {}
        self._assigned: set[int] = set()
        """The cells that the described functions assign themselves."""
        self.size = 0
        """How many values were described."""
        self.has_contents = False
        """True if it has described something that can change in place."""
        self._is_mutable = self._is_opaque = False
        self.constants: list[Any] = []
        """Values that cannot change. Numbers, text and bytes stand for themselves, as in earlier releases."""
        self.state: list[Any] = []
        """The others, which may differ between processes that run the same closure."""
        self.opaque: list[str] = []
        """The variables with objects that count by their identity."""
        if is_named := is_global(function):
            self.constants = scalars_of(function)
            if not _is_redefined(function):  # there is only one, whatever its decorators have captured
                return
        for name, value in self._parts(function).items():
            self._is_mutable = self._is_opaque = False
            self._seen = {id(function): (("itself",), function)}
            try:
                described = self._describe(value, 0)
            except Exception:  # proxies and lazy attributes run the program's code, which can raise anything
                described = self._identify(value)
            if self._is_mutable or self._is_opaque or is_named:
                self.state.append((name, described))
            else:
                self.constants.append(described)
            self.has_contents |= self._is_mutable
            self.opaque += [name] * self._is_opaque

    def is_reassigned(self) -> bool:
        """True if an enclosing function has assigned one of the variables since."""
        return any(_value_in(cell) is not was for at, (cell, was) in self._cells.items() if at not in self._assigned)

    def _parts(self, function: Any) -> dict[str, Any]:
        if isinstance(function, MethodType):
            parts = {"self": function.__self__, "<function>": function.__func__}
        elif isinstance(function, FunctionType):
            code, defaults = function.__code__, function.__defaults__ or ()
            names = code.co_varnames[code.co_argcount - len(defaults) : code.co_argcount]
            parts = self._variables(function) | dict(zip(names, defaults, strict=False))
            parts |= function.__kwdefaults__ or {}
            if code.co_name == "<lambda>":  # all lambdas of a scope have one name
                parts["<code>"] = code
            elif code.co_qualname != function.__qualname__:  # so have all wrappers of a function
                parts["<code>"] = code.co_qualname
        else:
            parts = {"self": function}
        return {name: value for name, value in parts.items() if name not in self._ignored}

    def _variables(self, function: FunctionType) -> dict[str, Any]:
        """The captured variables on which a result can depend."""
        found, code = {}, function.__code__
        for name, cell in _cells_of(function).items():
            value = _value_in(cell)
            is_unread = name in self._ignored or (type(value) in ACCUMULATORS and name in only_added_to(code))
            if name in assigned_by(code):
                self._assigned.add(id(cell))
                self._is_mutable |= not is_unread
            if not is_unread:
                found[name], self._cells[id(cell)] = value, (cell, value)
        return found

    def _identify(self, value: object) -> Any:
        self._is_opaque = True
        return "object", _token_of(value)

    def _describe(self, value: Any, depth: int) -> Any:
        self.size += 1
        value = self._stand_in(value)
        kind: Any = type(value)
        if value is None or kind in SCALARS:
            return ("int", hex(value)) if kind is int and value.bit_length() > 63 else value
        if id(value) in self._seen:
            return self._seen[id(value)][0]
        if issubclass(kind, logging.Logger | Enum):
            return name_of(kind), value.name or repr(value)
        if issubclass(kind, ModuleType | PurePath | range):
            return name_of(kind), getattr(value, "__name__", None) or str(value)
        if callable(value) and is_global(value):
            if _is_redefined(value):
                self.state.append(_token_of(value))
            return "global", name_of(value)
        if (members := self._members(value)) is None:
            with contextlib.suppress(TypeError, ValueError, OverflowError):  # a UUID, a Decimal, a date and so on
                return name_of(kind), encode_msgpack(value), str(getattr(value, "tzinfo", None))
        if members is None or depth > DEPTH_MAX:
            return self._identify(value)
        if kind is FunctionType:  # two can have one name. Their code differs between versions of a program
            self.state.append(self._describe(value.__code__, 0))
        else:
            self._is_mutable |= kind.__hash__ in (None, object.__hash__)
        self._seen[id(value)] = ("cycle", depth), value
        parts = [self._describe(member, depth + 1) for member in members]
        if issubclass(kind, set | frozenset):
            parts.sort(key=encode_msgpack)
        described = name_of(kind), digest(parts)
        self._seen[id(value)] = described, value
        return described

    def _members(self, value: Any) -> list[Any] | None:
        """What an object consists of; None if that is not known."""
        kind: Any = type(value)
        if kind in (FunctionType, MethodType):
            return [name_of(value), *self._parts(value).items()]
        if kind is CodeType:
            literals = [each if isinstance(each, CodeType | frozenset) else repr(each) for each in value.co_consts]
            return [value.co_code, value.co_names, *literals]
        if kind is partial:
            return [value.func, value.args, *value.keywords.items()]
        if issubclass(kind, dict):
            members = [*value.items(), value.default_factory if issubclass(kind, defaultdict) else None]
        elif issubclass(kind, list | tuple | set | frozenset):
            members = list(value)
        elif names := field_names(kind):
            members = [getattr(value, name, None) for name in (*names, "__pydantic_extra__", "__pydantic_private__")]
        else:
            return None
        if "<locals>" in kind.__qualname__:  # its methods are closures too
            members += [each for name, each in vars(kind).items() if type(each) is FunctionType and name[:2] != "__"]
        return [*members, *getattr(value, "__dict__", {}).items()]
