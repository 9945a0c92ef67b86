"""Random histories of one key: answers of a correct register, some of them falsified. And a checker by brute force."""

from collections.abc import Sequence
from random import Random

from flaredb.sim.checks.linearizability import NEVER, Kind, Operation, Value


def random_history(rng: Random, operations: int, clients: int, *, swaps: bool, deletes: bool) -> list[Operation]:
    """Operations on a correct register, of which up to three then get another answer or another time.

    Every value is set once. Some operations have an unknown outcome, and some of these never took effect.
    """
    state: Value = None
    now = 0
    free_at = [0] * clients
    history: list[Operation] = []
    for number in range(operations):
        client = rng.randrange(clients)
        invoked = max(now - rng.randrange(6), free_at[client] + 1)
        now = max(now, invoked) + rng.randrange(3)
        returned: int | None = now + rng.randrange(6)
        free_at[client] = returned or 0
        op, state = _one(rng, number, state, invoked, returned, swaps=swaps, deletes=deletes)
        history.append(op)
    for _ in range(rng.randrange(4)):
        _spoil(rng, history)
    return history


def _one(
    rng: Random, number: int, state: Value, invoked: int, returned: int | None, *, swaps: bool, deletes: bool
) -> tuple[Operation, Value]:
    kind = rng.choice((Kind.READ, Kind.READ, Kind.WRITE, *((Kind.SWAP,) if swaps else ())))
    value: Value = b"%d" % number
    if deletes and kind is Kind.WRITE and rng.random() < 0.4:
        value = None
    if kind is Kind.READ:
        return Operation(kind, invoked, returned, state), state
    if rng.random() < 0.25:
        happened = rng.random() < 0.5
        expected = state if happened or rng.random() < 0.3 else b"other"
        return Operation(kind, invoked, None, value, expected), value if happened else state
    return Operation(kind, invoked, returned, value, state), value


def _spoil(rng: Random, history: list[Operation]) -> None:
    """Change the time of an operation, or the answer of a read."""
    at = rng.randrange(len(history))
    op = history[at]
    if op.kind is Kind.READ and rng.random() < 0.6:
        value = rng.choice(history).value
        history[at] = Operation(op.kind, op.invoked, op.returned, value)
        return
    shift = rng.randrange(-8, 9)
    returned = None if op.returned is None else op.returned + shift
    history[at] = Operation(op.kind, op.invoked + shift, returned, op.value, op.expected)


def check_every_order(history: Sequence[Operation], initial: Value = None) -> bool:
    """True if linearizable. Tries every order, so it is for short histories."""
    known = {number for number, op in enumerate(history) if op.returned is not None}

    def explains(state: Value, left: frozenset[int]) -> bool:
        if not left & known:
            return True
        returns = [history[number].returned for number in left]
        end = min(NEVER if returned is None else returned for returned in returns)
        for number in left:
            op = history[number]
            if op.invoked > end:
                continue
            if op.kind is Kind.WRITE or (op.kind is Kind.SWAP and op.expected == state):
                after = op.value
            elif op.kind is Kind.READ and op.value == state:
                after = state
            else:
                continue
            if explains(after, left - {number}):
                return True
        return False

    return explains(initial, frozenset(range(len(history))))
