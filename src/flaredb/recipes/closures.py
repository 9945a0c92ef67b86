"""Tells closures apart by what they have captured. What ``forget`` reaches does not depend on this.

See docs/design/tables.md#recipes.
"""

import contextlib
import functools
import inspect
import logging
import os
import secrets
import sys
import time
import weakref
from collections.abc import Callable, Collection
from enum import Enum
from hashlib import sha256
from pathlib import PurePath
from types import CellType, FunctionType, MethodType, ModuleType
from typing import Any

from flaredb.values.comparing import field_names, zone_of
from flaredb.values.formats import encode_msgpack

log = logging.getLogger("flaredb.recipes.cache_keys")

SCALARS = (int, bool, float, str, bytes)
VALUES_MAX = 1_000
HELD_MAX = 256

_MODEL_STATE = "__pydantic_extra__", "__pydantic_private__", "__pydantic_fields_set__"

_first_definitions: dict[str, Any] = {}
_tokens: dict[int, bytes] = {}
"""Of the objects that count by their identity, by id."""
_held: dict[int, object] = {}
"""Those of them that allow no weak reference, so that their ids are not reused."""


def digest(value: Any) -> bytes:
    """A hash of what MessagePack can hold, in hexadecimal."""
    return sha256(encode_msgpack(value)).hexdigest().encode()


def name_of(value: Any) -> str:
    """The full name of a function or class."""
    return f"{value.__module__}.{value.__qualname__}"


def value_in(cell: CellType) -> Any:
    """None if the variable is not set yet."""
    try:
        return cell.cell_contents
    except ValueError:
        return None


def is_global(value: Any) -> bool:
    """True for a function or class that its name leads to, also behind decorators, and has never led to another."""
    found: Any = sys.modules.get(getattr(value, "__module__", ""))
    for name in str(getattr(value, "__qualname__", "")).split("."):
        found = getattr(found, "__dict__", {}).get(name)
    with contextlib.suppress(Exception):  # values that cannot be compared
        if inspect.unwrap(found, stop=lambda each: each is value) is value:
            first = _first_definitions.setdefault(name_of(value), value)
            parts = "__code__", "__closure__", "__defaults__", "__kwdefaults__"
            return first is value or all(getattr(first, part) == getattr(value, part) for part in parts)
    return False


def identity_of(value: object) -> Any:
    """A description that no other object has, in any process."""
    return "object", os.getpid(), _token_of(value)


def _token_of(value: object) -> bytes:
    if id(value) not in _tokens:
        try:
            weakref.finalize(value, _tokens.pop, id(value), None)
        except TypeError:
            for at in list(_held):
                if len(_held) >= HELD_MAX or sys.getrefcount(_held.get(at)) <= 2:  # the program has dropped it
                    _tokens.pop(at, None)
                    _held.pop(at, None)
            _held[id(value)] = value
    return _tokens.setdefault(id(value), secrets.token_bytes(16))


class Closure:
    """The captured values of one function at one moment."""

    def __init__(self, function: Any, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        """``stand_in`` returns what to describe in place of an object, or the object itself."""
        self._name, self._ignored, self._stand_in = name_of(function), ignored, stand_in
        self._variables: dict[int, tuple[str, CellType, Any, Any]] = {}
        """Name, cell, value and description, by the id of the cell or of a default's value."""
        self._size = 0
        self.read_at_ns = time.time_ns()
        name = "" if isinstance(function, FunctionType | MethodType) else "self"
        self.digest = digest(self._variable(name, CellType(function), id(function), ()))

    def is_reassigned(self) -> bool:
        """True if one of the variables has been assigned since."""
        return any(value_in(cell) is not was for _, cell, was, _ in self._variables.values())

    def identify_changes(self, later: Closure) -> bool:
        """Let counters and changed contents count by their identity. False if another variable has been assigned."""
        is_same = True
        for at, (name, cell, was, described) in self._variables.items():
            now = value_in(cell)
            if at in later._variables and later._variables[at][3] != described:
                if now is not was and type(was) not in (int, float):
                    is_same = False
                    _warn_once(self._name, name)
                elif type(self._stand_in(now)) not in (FunctionType, MethodType):  # its own variables are listed too
                    _token_of(now if now is was else cell)
        return is_same

    def _variable(self, name: str, cell: CellType, at: int, path: tuple[int, ...]) -> Any:
        value, size = value_in(cell), self._size
        if name in self._ignored:
            return None
        if id(cell) in _tokens:
            return self._identify(name, cell)
        if at in self._variables:
            return self._variables[at][3]
        try:
            described = digest(self._describe(name, value, path))
        except Exception:  # proxies and lazy attributes run the program's code, which can raise anything
            described = digest(self._identify(name, value))
        self._size = size
        self._variables[at] = name, cell, value, described
        return described

    def _identify(self, name: str, value: object) -> Any:
        _warn_once(self._name, name)
        return identity_of(value)

    def _describe(self, name: str, value: Any, path: tuple[int, ...]) -> Any:
        """Errors: OverflowError if it is too large."""
        value = self._stand_in(value)
        kind: Any = type(value)
        if value is None or kind in SCALARS:
            return ("int", hex(value)) if kind is int else value
        if id(value) in path:
            return "cycle", path.index(id(value))
        if issubclass(kind, logging.Logger | Enum):
            return name_of(kind), value.name or repr(value)
        if issubclass(kind, ModuleType | PurePath | range):
            return name_of(kind), getattr(value, "__name__", None) or str(value)
        if callable(value) and is_global(value):
            return "global", name_of(value)
        if id(value) in _tokens:
            return self._identify(name, value)
        self._size += 1 + (len(value) if issubclass(kind, dict | list | tuple | set | frozenset) else 0)
        if self._size > VALUES_MAX and kind is not FunctionType:
            raise OverflowError
        path = (*path, id(value))
        if kind is FunctionType:
            return self._function(value, path)
        if kind is MethodType:
            owner = value.__self__
            return self._describe(name, value.__func__, path), self._variable("self", CellType(owner), id(owner), path)
        if (members := members_of(value)) is None:
            with contextlib.suppress(TypeError):  # a UUID, a Decimal, a date and so on
                return name_of(kind), encode_msgpack(value), str(getattr(value, "tzinfo", None)), zone_of(value)
            return self._identify(name, value)
        parts = [self._describe(name, member, path) for member in members]
        return name_of(kind), sorted(parts, key=encode_msgpack) if issubclass(kind, set | frozenset) else parts

    def _function(self, function: FunctionType, path: tuple[int, ...]) -> Any:
        code = function.__code__
        place: list[Any] = [name_of(function), code.co_qualname, code.co_firstlineno]
        if code.co_name == "<lambda>":  # a line can have several
            place += code.co_positions()
        if code.co_filename == "<string>":  # generated code has no place
            place.append(hash(code))
        defaults = dict(
            zip(code.co_varnames[: code.co_argcount][::-1], (function.__defaults__ or ())[::-1], strict=False)
        )
        cells = [
            (name, cell, id(cell)) for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True)
        ]
        cells += [
            (name, CellType(each), id(each)) for name, each in (defaults | (function.__kwdefaults__ or {})).items()
        ]
        return place, [self._variable(*each, path) for each in cells]


class Captured:
    """The last reading of a function's closure, and the computations that are running with it."""

    def __init__(self, function: Any, ignored: Collection[str], stand_in: Callable[[Any], Any]) -> None:
        self._describe = functools.partial(Closure, function, ignored, stand_in)
        self._closure: Closure | None = None
        self.computing: set[object] = set()

    def last(self) -> Closure:
        """The last reading, unless a variable has been assigned since."""
        return self.read() if (closure := self._closure) is None or closure.is_reassigned() else closure

    def read(self) -> Closure:
        """Read the values now."""
        known, closure = self._closure, self._describe()
        if known is not None and self.computing and known.digest != closure.digest:
            if not known.identify_changes(closure):
                self.computing.clear()
            closure = self._describe()
        self._closure = closure
        return closure


def members_of(value: Any) -> list[Any] | None:
    """All that a collection or record holds, also in private; None for other values."""
    kind: Any = type(value)
    if kind is functools.partial:
        return [value.func, value.args, value.keywords]
    if issubclass(kind, dict):
        members = [*value, *value.values(), getattr(value, "default_factory", None)]
    elif issubclass(kind, list | tuple | set | frozenset):
        members = list(value)
    elif (names := field_names(kind)) is not None:
        members = [getattr(value, name, None) for name in (*names, *_MODEL_STATE)]
    else:
        return None
    if "<locals>" in kind.__qualname__:  # its methods are closures too
        members += [each for name, each in vars(kind).items() if type(each) is FunctionType and name[:2] != "__"]
    return members + [
        each for each in getattr(value, "__dict__", {}).items() if each[0] not in (field_names(kind) or ())
    ]


@functools.cache
def _warn_once(function: str, variable: str) -> None:
    log.warning(
        "%s has captured %s, which is large, changing or no plain value, so its contents are not part of the key and "
        "other processes compute their own results: pass what they depend on as arguments, and use "
        "Cache(..., ignore=%r)",
        function,
        variable,
        [variable],
    )
