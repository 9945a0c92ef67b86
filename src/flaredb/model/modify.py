"""Changes of one value that depend on the value: counters, appends and exchanges.

``modify`` is a pure function of the value and the arguments. So every replica computes the same when it applies the log
entry, and a client can compute it itself for a server that does not know these changes.

A ttl applies to a value that is new: the key had none, or the action is REPLACE or EXPIRE. A value that is changed
expires when it would have anyway.
"""

import re
from enum import IntEnum

from flaredb.model.limits import ENTRY_SIZE_BYTES_MAX
from flaredb.support.lazy_dataclasses import dataclass

VALUE_SIZE_BYTES_MAX = ENTRY_SIZE_BYTES_MAX
"""Largest value that appending can make. Log entries and snapshots carry a value in one piece."""

INTEGER_MAX = 2**63 - 1
_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")


class Action(IntEnum):
    """What to do with a value. Log entries contain the numbers."""

    INCREMENT = 0
    """Add the operand. Both are integers of 64 bits as decimal text; no value counts as 0. Answer: the sum."""

    APPEND = 1
    """Add the operand at the end. Answer: the new length in bytes, as text."""

    MINIMUM = 2
    """Write the operand unless the value is less. Both are integers. Answer: the value afterwards."""

    MAXIMUM = 3
    """Write the operand unless the value is greater."""

    REPLACE = 4
    """Write the operand. Answer: the value before."""

    REMOVE = 5
    """Delete the key. Answer: the value before."""

    CREATE = 6
    """Write the operand unless there is a value. Answer: the value before."""

    EXPIRE = 7
    """Change only when the value expires. Answer: b"" if there is a value."""


KEEPING_EXPIRY = frozenset((Action.INCREMENT, Action.APPEND, Action.MINIMUM, Action.MAXIMUM))
"""The ttl of these applies only if the key had no value. An existing value goes on to expire when it would have."""

ANSWERING_BEFORE = frozenset((Action.REPLACE, Action.REMOVE, Action.CREATE))
"""These answer with the value before. Repeated, they would answer with what their own first try has left."""


@dataclass(frozen=True, slots=True)
class Modified:
    """Outcome of a change."""

    answer: bytes | None
    value: bytes | None
    """The value afterwards; None: the key has none."""

    error: str = ""
    """Why the change is impossible; nothing was changed then."""


def modify(action: int, value: bytes | None, operand: bytes) -> Modified:
    """Apply ``action`` to a value; None: the key has none."""
    if action == Action.REPLACE:
        return Modified(value, operand)
    if action == Action.REMOVE:
        return Modified(value, None)
    if action == Action.CREATE:
        return Modified(value, operand if value is None else value)
    if action == Action.EXPIRE:
        return Modified(None if value is None else b"", value)
    if action == Action.APPEND:
        return _append(value or b"", operand, value)
    return _count(action, value, operand)


def _append(before: bytes, operand: bytes, value: bytes | None) -> Modified:
    size_bytes = len(before) + len(operand)
    if size_bytes > VALUE_SIZE_BYTES_MAX:
        return Modified(None, value, f"the value would have {size_bytes} bytes, at most {VALUE_SIZE_BYTES_MAX} can be")
    return Modified(b"%d" % size_bytes, before + operand)


def _count(action: int, value: bytes | None, operand: bytes) -> Modified:
    for text in (value, operand):
        if text is not None and not _INTEGER.fullmatch(text):
            return Modified(None, value, f"{text[:40]!r} is not an integer in decimal text")
    number = int(operand)
    if action == Action.INCREMENT:
        number += int(value or 0)
    elif value is not None:
        number = min(number, int(value)) if action == Action.MINIMUM else max(number, int(value))
    if not -INTEGER_MAX - 1 <= number <= INTEGER_MAX:
        return Modified(None, value, f"{number} is not an integer of 64 bits")
    result = b"%d" % number
    return Modified(result, result)
