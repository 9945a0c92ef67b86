"""Checks what clients saw of a key whose values expire: there must be one order of all operations that explains it.

As linearizability.py does, for a register that knows when its value expires. A store judges by its own clock, which is
right to ``skew_us``, at some moment of the operation. So a value expires within an interval: nobody may see it later,
and nobody may miss it earlier. Between the two both answers are right.

Times are virtual times in microseconds.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from math import inf
from operator import attrgetter
from typing import Any, NamedTuple

from flaredb.model.modify import KEEPING_EXPIRY, Action, modify

NEVER = 1 << 62
"""Later than every time: when an operation without an answer returned, and when a value expires that stays."""

SECOND = 1_000_000
ROUNDING_US = 1_000
"""Stores count milliseconds."""

STATES_MAX = 500_000
"""Most states that a search visits before it gives up."""


class Ask(Enum):
    """What an operation does that is none of the changes in model/modify.py."""

    READ = auto()
    """Answer: the value."""

    TTL = auto()
    """Answer: seconds that are left, rounded up; ``inf``; None without a value."""

    SWAP = auto()
    """Write the operand if the value is ``expected``. Answer: the value before."""


UNKNOWN = object()
"""The answer of an operation that has none, or whose answer tells nothing."""


@dataclass(slots=True, eq=False)
class TimedOperation:
    """One operation on one key. A put is a REPLACE, and a delete a REMOVE, with an unknown answer."""

    client: str
    what: Ask | Action
    invoked: int
    returned: int = NEVER
    """NEVER: it may be carried out at any time, or not at all."""

    answer: Any = UNKNOWN
    operand: bytes | None = b""
    expected: bytes | None = None
    ttl_s: int = 0
    """0: the value stays."""

    def changes_nothing(self) -> bool:
        """True if the answer says that the operation has changed nothing."""
        if self.answer is UNKNOWN:
            return False
        if self.what is Ask.SWAP:
            return bool(self.answer != self.expected)
        if self.what is Action.CREATE:
            return self.answer is not None
        return self.what in (Ask.READ, Ask.TTL) or (self.what in (Action.EXPIRE, Action.REMOVE) and self.answer is None)

    def __str__(self) -> str:
        answer = "nothing" if self.answer is UNKNOWN else repr(self.answer)
        ended = "?" if self.returned == NEVER else f"{self.returned / SECOND:.6f}"
        ttl = f" for {self.ttl_s} s" if self.ttl_s else ""
        return (
            f"{self.client}: {self.what.name}({self.operand!r}{ttl}) from {self.invoked / SECOND:.6f} to {ended} s "
            f"was answered {answer}"
        )


class _State(NamedTuple):
    """The value, and the earliest and latest time at which it can expire."""

    value: bytes | None
    first: int = NEVER
    last: int = NEVER


_ABSENT = _State(None)


class SearchTooLarge(Exception):
    """Too many operations on the key ran at the same time."""


def check_expiring(history: Sequence[TimedOperation], skew_us: int) -> str | None:
    """Returns None if an order explains all answers, or else a sentence. Errors: SearchTooLarge.

    Pre: operands of puts, swaps and appends that do not count differ from each other.
    """
    operations = sorted(_tighten(history), key=attrgetter("invoked"))
    skew_us += ROUNDING_US
    answered = sum(1 << at for at, operation in enumerate(operations) if operation.returned < NEVER)
    stack: list[tuple[_State, int]] = [(_ABSENT, 0)]
    seen: set[tuple[_State, int]] = set()
    furthest, stuck = -1, None
    while stack:
        state, done = stack.pop()
        if done & answered == answered:
            return None
        if (state, done) in seen:
            continue
        seen.add((state, done))
        if len(seen) > STATES_MAX:
            raise SearchTooLarge(f"more than {STATES_MAX} states in a history of {len(operations)} operations")
        possible = _possible(operations, done)
        if done.bit_count() > furthest:
            furthest, stuck = done.bit_count(), (operations[possible[0]], state)
        stack += _next_states(operations, possible, state, done, skew_us)
    assert stuck is not None
    return f"{stuck[0]}, and no order explains that; a possible state before it: {_shown(stuck[1])}"


def _tighten(history: Sequence[TimedOperation]) -> Iterator[TimedOperation]:
    """Say of writes without an answer when they were carried out at the latest, if their value was seen."""
    seen = [each for each in history if isinstance(each.answer, bytes)]
    for operation in history:
        value = operation.operand
        if operation.returned == NEVER and value and not value.isdigit():
            known = min((each.returned for each in seen if value in each.answer), default=NEVER)
            yield replace(operation, returned=max(known, operation.invoked))
        else:
            yield operation


def _possible(operations: list[TimedOperation], done: int) -> list[int]:
    """Operations that can be next: those that began before any other that is left had returned. First to return first.

    Pre: one of them has an answer.
    """
    found: list[int] = []
    end = NEVER
    for at in range((~done & (done + 1)).bit_length() - 1, len(operations)):
        operation = operations[at]
        if operation.invoked > end:
            break
        if not done >> at & 1:
            found.append(at)
            end = min(end, operation.returned)
    return sorted((at for at in found if operations[at].invoked <= end), key=lambda at: operations[at].returned)


def _next_states(
    operations: list[TimedOperation], possible: list[int], state: _State, done: int, skew_us: int
) -> list[tuple[_State, int]]:
    """The states after each operation that can come next, the most likely one last."""
    states: list[tuple[_State, int]] = []
    for at in possible:
        operation = operations[at]
        after = list(_carry_out(operation, state, skew_us))
        if after and operation.changes_nothing():
            return [(state, done | 1 << at)]  # nothing speaks against doing it now
        states += [(each, done | 1 << at) for each in after]
    return states[::-1]


def _carry_out(operation: TimedOperation, state: _State, skew_us: int) -> Iterator[_State]:
    """The possible states after the operation; none if its answer cannot come from ``state``."""
    earliest = operation.invoked - skew_us
    latest = operation.returned + skew_us if operation.returned < NEVER else NEVER
    if state.value is None or state.first <= latest:
        after = _apply(operation, _ABSENT, earliest, latest)
        if after is not None:
            yield after
    if state.value is not None and state.last > earliest:
        after = _apply(operation, state, earliest, latest)
        if after is not None:
            yield after


def _apply(operation: TimedOperation, found: _State, earliest: int, latest: int) -> _State | None:
    """The state after an operation at a time from ``earliest`` to ``latest``; None if it would not have this answer."""
    what, value = operation.what, found.value
    if what is Ask.TTL:
        return found if _explains(found, operation.answer, earliest, latest) else None
    if what is Ask.READ:
        answer, after = value, value
    elif what is Ask.SWAP:
        answer, after = value, operation.operand if value == operation.expected else value
    else:
        assert isinstance(what, Action)
        result = modify(what, value, operation.operand or b"")
        answer, after = result.answer, result.value
    if operation.answer is not UNKNOWN and operation.answer != answer:
        return None
    if after is None:
        return _ABSENT
    if value is not None and (
        what in KEEPING_EXPIRY
        or what in (Ask.READ, Action.CREATE)
        or (what is Ask.SWAP and value != operation.expected)
    ):
        return found._replace(value=after)
    if not operation.ttl_s:
        return _State(after)
    ttl_us = operation.ttl_s * SECOND
    return _State(after, earliest + ttl_us, min(latest + ttl_us, NEVER - 1))


def _explains(found: _State, left_s: float | None, earliest: int, latest: int) -> bool:
    """True if a store can have said that the value stays for ``left_s`` seconds."""
    if left_s is None or found.value is None:
        return left_s is None and found.value is None
    if left_s == inf or found.last == NEVER:
        return left_s == inf and found.last == NEVER
    expires_from, expires_to = earliest + (left_s - 1) * SECOND, latest + left_s * SECOND
    return found.first <= expires_to and found.last >= expires_from


def _shown(state: _State) -> str:
    if state.value is None:
        return "no value"
    if state.last == NEVER:
        return f"{state.value!r}, which stays"
    return f"{state.value!r}, which expires from {state.first / SECOND:.3f} to {state.last / SECOND:.3f} s"
