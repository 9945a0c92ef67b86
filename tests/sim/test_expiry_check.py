"""The checker of values that expire accepts what a correct store can answer, and nothing else."""

from collections.abc import Iterator
from math import inf
from random import Random

import pytest

from flaredb.model.modify import Action
from flaredb.sim.checks.expiry_check import NEVER, SECOND, UNKNOWN, Ask, TimedOperation, check_expiring

SKEW_US = 100_000


def op(
    what: Ask | Action, begun_s: float, ended_s: float | None, answer: object = UNKNOWN, **more: object
) -> TimedOperation:
    ended = NEVER if ended_s is None else int(ended_s * SECOND)
    return TimedOperation("c", what, int(begun_s * SECOND), ended, answer, **more)  # type: ignore[arg-type]


PUT = op(Action.REPLACE, 1, 1.1, operand=b"v", ttl_s=2)  # expires from 2.9 to 3.2
STAYS = op(Action.REPLACE, 1, 1.1, operand=b"v")
LOST = op(Action.REPLACE, 1, None, operand=b"v", ttl_s=2)

HISTORIES = [
    ("a value is there before its time", True, [PUT, op(Ask.READ, 2.8, 2.9, b"v")]),
    ("and is not missed", False, [PUT, op(Ask.READ, 2.7, 2.75, None)]),
    ("it is gone after its time", True, [PUT, op(Ask.READ, 3.4, 3.5, None)]),
    ("and is not seen any more", False, [PUT, op(Ask.READ, 3.4, 3.5, b"v")]),
    (
        "in between one clock may show it and another not",
        True,
        [PUT, op(Ask.READ, 3, 3, None), op(Ask.READ, 3, 3, b"v")],
    ),
    ("a value without ttl stays", False, [STAYS, op(Ask.READ, 99, 99, None)]),
    ("a put without ttl lets it stay", True, [PUT, op(Action.REPLACE, 2, 2, operand=b"w"), op(Ask.READ, 9, 9, b"w")]),
    ("persist lets it stay", True, [PUT, op(Action.EXPIRE, 2, 2, b""), op(Ask.TTL, 9, 9, inf)]),
    ("persist comes too late", True, [PUT, op(Action.EXPIRE, 4, 4, None), op(Ask.READ, 9, 9, None)]),
    ("expire shortens", False, [STAYS, op(Action.EXPIRE, 2, 2, b"", ttl_s=1), op(Ask.READ, 4, 4, b"v")]),
    (
        "an append does not prolong",
        False,
        [PUT, op(Action.APPEND, 2, 2, b"2", operand=b"w", ttl_s=9), op(Ask.READ, 4, 4, b"vw")],
    ),
    (
        "a swap finds nothing after the time",
        True,
        [PUT, op(Ask.SWAP, 4, 4, None, operand=b"w"), op(Ask.READ, 5, 5, b"w")],
    ),
    ("ttl is rounded up", True, [PUT, op(Ask.TTL, 1.5, 1.5, 2)]),
    ("ttl is not invented", False, [PUT, op(Ask.TTL, 1.5, 1.5, 4)]),
    ("a write without an answer may come late", True, [LOST, op(Ask.READ, 5, 5, b"v"), op(Ask.READ, 6, 6, b"v")]),
    ("but no later than it was seen", False, [LOST, op(Ask.READ, 5, 5, b"v"), op(Ask.READ, 8, 8, b"v")]),
    ("a write without an answer may never come", True, [LOST, op(Ask.READ, 5, 5, None)]),
]


@pytest.mark.parametrize(("why", "is_right", "history"), HISTORIES, ids=[row[0] for row in HISTORIES])
def test_an_answer(why: str, is_right: bool, history: list[TimedOperation]) -> None:
    assert (check_expiring(history, SKEW_US) is None) == is_right, why


def _true_history(rng: Random) -> Iterator[TimedOperation]:
    """Answers of a store that is right, each at a random moment of its call. Calls overlap."""
    now, value, expires = 0, None, NEVER
    for number in range(60):
        now += rng.randrange(SECOND)
        clock = now + rng.randint(-SKEW_US, SKEW_US)
        found = value if expires > clock else None
        begun, ended = now - rng.randrange(SECOND), now + rng.randrange(SECOND)
        what = rng.choice((Ask.READ, Ask.READ, Ask.SWAP, Action.REPLACE))
        if what is Ask.READ:
            yield TimedOperation("c", what, begun, ended, found)
            continue
        ttl_s, new = rng.choice((0, 1, 3)), b"%d;" % number
        expected = rng.choice((found, b"another"))
        if what is Ask.SWAP:
            yield TimedOperation("c", what, begun, ended, found, new, expected, ttl_s)
        else:
            yield TimedOperation("c", what, begun, rng.choice((ended, NEVER)), UNKNOWN, new, None, ttl_s)
        if what is Action.REPLACE or expected == found:
            value, expires = new, clock + ttl_s * SECOND if ttl_s else NEVER


@pytest.mark.thorough
def test_right_answers_are_accepted() -> None:
    for seed in range(200):
        wrong = check_expiring(list(_true_history(Random(seed))), SKEW_US)
        assert wrong is None, f"seed {seed}: {wrong}"
