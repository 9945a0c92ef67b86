"""Finds the kind of a transaction from the program's code (model/call_kinds.py).

Programs run their transactions through shared decorators and helpers, so the function alone says little. A kind also
has the functions that this one wraps, and the chain of calls that has led to it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from types import CodeType, FrameType, FunctionType, MethodType

_AWAITED = 0x80 | 0x100 | 0x200
"""The flags of code that can be awaited: inspect's CO_COROUTINE, CO_ITERABLE_COROUTINE and CO_ASYNC_GENERATOR."""


def kind_of(work: Callable[..., object]) -> Hashable:
    """What all calls of a function share, even as a closure or partial."""
    work = getattr(work, "func", work)
    return getattr(work, "__code__", type(work).__qualname__)


def name_of(kind: Hashable) -> str:
    """A text for a kind, which is the same in all processes of a program."""
    return f"{kind.co_qualname} {kind.co_firstlineno}" if isinstance(kind, CodeType) else str(kind)


def callers() -> str:
    """The lines of code that have led here, within the running task or thread."""
    frame: FrameType | None = sys._getframe(1)
    names, is_in_task = [], False
    while frame is not None and (frame.f_code.co_flags & _AWAITED or not is_in_task):
        is_in_task = bool(frame.f_code.co_flags & _AWAITED)
        if not frame.f_globals.get("__name__", "").startswith("flaredb.client."):
            names.append(f"{frame.f_code.co_qualname} {frame.f_lineno}")
        frame = frame.f_back
    return " ".join(names)


def functions_in(work: Callable[..., object]) -> str:
    """A function, and those that it holds as a closure, a partial or an object."""
    found = [work]
    for each in found:
        held = []
        if isinstance(each, partial):
            held = [each.func, *each.args, *each.keywords.values()]
        elif type(each) is not FunctionType:  # a method, or an object that can be called
            held = list(getattr(getattr(each, "__self__", each), "__dict__", {}).values())
        for cell in getattr(each, "__closure__", None) or ():
            with suppress(ValueError):  # it is empty
                held.append(cell.cell_contents)
        found += [it for it in held if type(it) in (FunctionType, MethodType, partial) and it not in found]
    return " ".join(name_of(kind_of(each)) for each in found)
