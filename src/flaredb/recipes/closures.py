"""Tells closures apart by what they have captured (ADR 59). Constants must stay as release 0.6 describes them."""

from __future__ import annotations

import contextlib
import dis
import inspect
import logging
import os
import secrets
import sys
import weakref
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection
from enum import Enum
from functools import lru_cache, partial
from hashlib import sha256
from pathlib import PurePath
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from msgspec.msgpack import encode

from flaredb.values.comparing import field_names
from flaredb.values.formats import encode_msgpack

SCALARS = (int, bool, float, str, bytes)
COLLECTIONS = (dict, list, tuple, set, frozenset)
ACCUMULATORS = (int, float, list, set, dict, deque, defaultdict, Counter)
LOADS = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_FAST", "LOAD_FAST_BORROW", "LOAD_DEREF")
DEPTH_MAX = 20
SMALL_VALUES_MAX = 100
LARGE_KEPT_MAX = 256

_first_definitions: dict[str, Any] = {}
_tokens: dict[int, bytes] = {}  # by the id of a living object
_large: dict[tuple[Any, ...], _Large] = {}


class _Large(NamedTuple):
    value: Any
    checksum: int
    described: Any
    traits: set[str]
    state: list[Any]


def digest(value: Any) -> bytes:
    """A hash of what MessagePack can hold, in hexadecimal."""
    return sha256(encode_msgpack(value)).hexdigest().encode()


def name_of(value: Any) -> str:
    """The full name of a function or class."""
    return f"{value.__module__}.{value.__qualname__}"


def scalars_of(function: Any) -> list[Any]:
    """The numbers, text and bytes that a function has captured."""
    values = map(_value_in, getattr(function, "__closure__", None) or ())
    return [value for value in values if issubclass(type(value), SCALARS)]


def _value_in(cell: CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # not set yet
        return None


def _is_global(value: Any) -> bool:
    """True for a function or class that every process finds by its name, also behind decorators."""
    found: Any = sys.modules.get(getattr(value, "__module__", ""))
    for name in str(getattr(value, "__qualname__", "")).split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return inspect.unwrap(found, stop=lambda each: each is value) is value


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


def _token_of(value: object) -> bytes:
    """The same for one object, as long as it lives; always new if its end cannot be noticed."""
    token = secrets.token_bytes(16)
    if id(value) not in _tokens:
        try:
            weakref.finalize(value, _tokens.pop, id(value), None)
        except TypeError:
            return token
    return _tokens.setdefault(id(value), token)


@lru_cache(1_024)
def _uses(code: CodeType) -> tuple[set[str], set[str]]:
    """The captured variables that a function assigns, and those that it only adds to. Unknown code counts as a read."""
    steps = [(step.opname, step.argval) for step in dis.get_instructions(code)]
    read = {name for inner in code.co_consts if isinstance(inner, CodeType) for name in inner.co_freevars}
    loads = {at: name for at, (operation, name) in enumerate(steps) if operation == "LOAD_DEREF"}
    for at, name in loads.items():
        match steps[at + 1 : at + 4]:
            case [("LOAD_ATTR" | "LOAD_METHOD", "append" | "extend" | "add"), *_]:
                pass  # calls.append(x)
            case [(load, _), ("COPY", 2), ("COPY", 2)] if load in LOADS:
                pass  # calls[x] += y
            case [("LOAD_CONST" | "LOAD_SMALL_INT", _), ("BINARY_OP", _), ("STORE_DEREF", target)] if target == name:
                pass  # calls += 1
            case _:
                read.add(name)
    return {name for operation, name in steps if operation == "STORE_DEREF"}, set(loads.values()) - read


def _checksum(value: Any) -> int:
    """Shows a change far more quickly than a description does."""
    try:
        return hash(encode(value, enc_hook=lambda each: vars(each) if field_names(each.__class__) else id(each)))
    except (TypeError, ValueError, OverflowError, RecursionError):
        return secrets.randbits(64)


class Closure:
    """A function's captured values at one moment: ``constants`` cannot change, and ``state`` has the others."""

    def __init__(self, function: Any, ignored: Collection[str], stand_in: Callable[[Any], Any], is_miss: bool) -> None:
        """``stand_in`` returns what to describe in place of an object. Only a miss checks known large collections."""
        self._ignored, self._stand_in, self._is_miss, self._size = ignored, stand_in, is_miss, 0
        self._cells: list[tuple[CellType, object]] = []
        self._assigned: set[int] = set()  # cells that the described functions assign themselves
        self._name, is_named = name_of(function), _is_global(function)
        self._traits: set[str] = set()  # "mutable" and "opaque", of the value that is being described
        self.constants = scalars_of(function) if is_named else []
        self.state: list[Any] = []
        self.opaque: list[str] = []  # variables with objects that count by their identity
        self.mutable: list[str] = []
        if is_named and not _is_redefined(function):  # there is only one, whatever its decorators have captured
            return
        parts, code = self._parts(function), getattr(function, "__code__", None)
        if code and "<code>" not in parts and _first_definitions.setdefault(f"{self._name}()", code) != code:
            parts["<redefined>"] = code
        for name, value in parts.items():
            self._traits = set()
            self._seen: dict[int, Any] = {id(function): (("itself",), function)}  # held, so that no id is reused
            try:
                described = self._describe(value, 0)
            except Exception:  # proxies and lazy attributes run the program's code, which can raise anything
                described = self._identify(value)
            if self._traits or is_named or name == "<redefined>":
                self.state.append((name, described))
            else:
                self.constants.append(described)
            self.mutable += [name] * ("mutable" in self._traits)
            self.opaque += [name] * ("opaque" in self._traits)

    def is_reassigned(self) -> bool:
        """True if an enclosing function has assigned one of the variables since."""
        return any(_value_in(cell) is not was for cell, was in self._cells if id(cell) not in self._assigned)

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
        found, (assigned, added) = {}, _uses(function.__code__)
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            value = _value_in(cell)
            if name in assigned:
                self._assigned.add(id(cell))
            if name not in self._ignored and not (type(value) in ACCUMULATORS and name in added):
                found[name] = value
                self._cells.append((cell, value))
                self._traits.update(["mutable"] * (name in assigned))
        return found

    def _identify(self, value: object) -> Any:
        self._traits.add("opaque")
        return "object", os.getpid(), _token_of(value)

    def _describe(self, value: Any, depth: int) -> Any:
        self._size += 1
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
        if callable(value) and _is_global(value):
            if _is_redefined(value):
                self.state.append(_token_of(value))
            return "global", name_of(value)
        return self._collection(value, depth) if issubclass(kind, COLLECTIONS) else self._walk(value, depth)

    def _collection(self, value: Any, depth: int) -> Any:
        """A large one is walked once for all closures of a function."""
        key = id(value), len(value), self._name, *self._ignored
        if (known := _large.get(key)) and not (self._is_miss and known.checksum != _checksum(value)):
            self._traits |= known.traits
            self.state += known.state
            return known.described
        size, state, outer, self._traits = self._size, len(self.state), self._traits, set()
        described = self._walk(value, depth)
        if self._size - size >= SMALL_VALUES_MAX:
            for at, each in _large.copy().items():
                if len(_large) >= LARGE_KEPT_MAX or len(each.value) != at[1] or sys.getrefcount(each.value) <= 2:
                    _large.pop(at, None)  # the oldest, and what the program has changed or dropped
            _large[key], self._size = _Large(value, _checksum(value), described, self._traits, self.state[state:]), size
        self._traits = self._traits | outer
        return described

    def _walk(self, value: Any, depth: int) -> Any:
        kind: Any = type(value)
        if (members := self._members(value)) is None:
            with contextlib.suppress(TypeError, ValueError, OverflowError):  # a UUID, a Decimal, a date and so on
                return name_of(kind), encode_msgpack(value), str(getattr(value, "tzinfo", None))
        if members is None or depth > DEPTH_MAX:
            return self._identify(value)
        if kind is FunctionType:  # two can have one name. Their code differs between versions of a program
            self.state.append(self._describe(value.__code__, 0))
        elif kind.__hash__ in (None, object.__hash__):
            self._traits.add("mutable")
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
