"""What a function's bytecode does with the variables that it captures. Code that is not recognised counts as a read."""

from __future__ import annotations

import dis
import functools
from types import CodeType


@functools.lru_cache(1_024)
def assigned_by(code: CodeType) -> frozenset[str]:
    """The ``nonlocal`` variables that a function assigns."""
    return frozenset(step.argval for step in dis.get_instructions(code) if step.opname == "STORE_DEREF")


@functools.lru_cache(1_024)
def only_added_to(code: CodeType) -> frozenset[str]:
    """The variables that occur only as in ``calls.append(x)``, ``calls += 1`` or ``calls[x] += y``."""
    steps = list(dis.get_instructions(code))
    added: set[str] = set()
    read = {name for inner in code.co_consts if isinstance(inner, CodeType) for name in inner.co_freevars}
    for at, step in enumerate(steps):
        if step.opname == "LOAD_DEREF":
            (added if _adds(step.argval, steps[at + 1 : at + 4]) else read).add(step.argval)
    return frozenset(added - read)


def _adds(name: str, following: list[dis.Instruction]) -> bool:
    match [(step.opname, step.argval) for step in following]:
        case [("LOAD_ATTR" | "LOAD_METHOD", "append" | "extend" | "add"), *_]:
            return True
        case [("LOAD_CONST" | "LOAD_SMALL_INT", _), ("BINARY_OP", _), ("STORE_DEREF", target)]:
            return bool(target == name)
        case [(load, _), ("COPY", 2), ("COPY", 2)]:
            return load in ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_FAST", "LOAD_FAST_BORROW", "LOAD_DEREF")
    return False
