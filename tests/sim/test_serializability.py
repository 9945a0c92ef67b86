"""The check of dependency cycles, on small histories."""

import pytest

from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.serializability import Observed, violations

A, B = b"a", b"b"


def txn(number, reads=(), appends=(), scans=(), during=(0, 100), outcome=Outcome.DONE):
    return Observed(number, *during, outcome, list(reads), list(scans), list(appends))


@pytest.mark.parametrize(
    ("history", "final", "told"),
    [
        ([txn(1, [(A, ())], [B]), txn(2, [(B, (1,))], [A])], {A: (2,), B: (1,)}, None),
        ([txn(1, [(A, ())], [B]), txn(2, [(B, ())], [A])], {A: (2,), B: (1,)}, "not serializable"),
        ([txn(n, [], [k], [(b"", b"z", {})]) for n, k in ((1, A), (2, B))], {A: (1,), B: (2,)}, "not serializable"),
        ([txn(n, [], [k], [(b"", b"b", {})]) for n, k in ((1, A), (2, B))], {A: (1,), B: (2,)}, None),
        ([txn(1, [], [A], during=(0, 5)), txn(2, [(A, ())], during=(6, 9))], {A: (1,)}, "ended before"),
        ([txn(1, [], [A], during=(0, 7)), txn(2, [(A, ())], during=(6, 9))], {A: (1,)}, None),
        ([txn(1, [], [A], during=(0, 5), outcome=Outcome.UNKNOWN), txn(2, [(A, ())], during=(6, 9))], {A: (1,)}, None),
        ([txn(1, [], [A, B]), txn(2, [], [A, B])], {A: (1, 2), B: (2, 1)}, "not serializable"),
        ([txn(1, [], [A]), txn(2, [], [A])], {A: (2,)}, "T1 was reported"),
        ([txn(1, [], [A], outcome=Outcome.REFUSED)], {A: (1,)}, "T1 was reported"),
        ([txn(1, [], [A, B], outcome=Outcome.UNKNOWN)], {A: (1,)}, "T1 was reported"),
        ([txn(1, [], [A], outcome=Outcome.REFUSED), txn(2, [(A, (1,))])], {}, "never was"),
    ],
)
def test_histories(history, final, told):
    found = list(violations(history, final))
    assert told in found[0] if told else not found


def counting(number, adds=(), sums=(), during=(0, 100), taken_id=0):
    return Observed(number, *during, Outcome.DONE, adds=list(adds), sums=list(sums), id=taken_id)


@pytest.mark.parametrize(
    ("history", "counters", "told"),
    [
        ([counting(1, [A]), counting(2, [A]), counting(3, sums=[(A, (2,))])], {A: (1, 2)}, None),
        ([counting(1, [A]), counting(2, [A])], {A: (2,)}, "T1 was reported"),
        ([counting(1, [A])], {A: (1, 1)}, "T1 was reported"),
        ([counting(1, [A], [(A, ())]), counting(2, [A], [(A, ())])], {A: (1, 2)}, "not serializable"),
        ([counting(1, [A, B]), counting(2, sums=[(A, (1,)), (B, ())])], {A: (1,), B: (1,)}, "not serializable"),
        ([counting(1, sums=[(A, (2,))])], {}, "never were"),
        ([counting(1, taken_id=6), counting(2, taken_id=5)], {}, None),
        ([counting(1, taken_id=5), counting(2, taken_id=5)], {}, "the same id"),
        ([counting(1, during=(0, 5), taken_id=6), counting(2, during=(6, 9), taken_id=5)], {}, "a lower id"),
    ],
)
def test_histories_with_counters_and_ids(history, counters, told):
    found = list(violations(history, {}, counters))
    assert told in found[0] if told else not found
