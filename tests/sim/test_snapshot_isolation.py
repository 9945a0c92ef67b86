"""The check for snapshot isolation accepts right histories and names each kind of violation."""

import pytest

from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.snapshot_isolation import Read, Transaction, Version, Versions, violations

DONE, REFUSED, UNKNOWN = Outcome.DONE, Outcome.REFUSED, Outcome.UNKNOWN


def _writer(start: int, commit: int, writes: dict[bytes, bytes | None], *reads: Read) -> Transaction:
    return Transaction(f"c{start}", start, start, commit, DONE, commit, list(reads), writes)


FIRST = _writer(1, 2, {b"a": b"1", b"b": b"1"})
SECOND = _writer(5, 6, {b"a": b"2"}, Read(b"a", 5, b"1"), Read(b"b", 5, b"1"))
VERSIONS: Versions = {b"a": [Version(2, 1, b"1"), Version(6, 5, b"2")], b"b": [Version(2, 1, b"1")]}


def test_a_right_history_has_no_violation() -> None:
    early = Transaction("r", 4, 3, 9, DONE, 0, [Read(b"a", 4, b"1"), Read(b"c", 4, None)])
    assert list(violations([FIRST, SECOND, early], VERSIONS)) == []


def test_an_unknown_outcome_may_be_either() -> None:
    lost = Transaction("c", 7, 7, 9, UNKNOWN, 0, [], {b"a": b"3", b"b": b"3"})
    assert list(violations([FIRST, SECOND, lost], VERSIONS)) == []
    both = {b"a": [*VERSIONS[b"a"], Version(8, 7, b"3")], b"b": [*VERSIONS[b"b"], Version(8, 7, b"3")]}
    assert list(violations([FIRST, SECOND, lost], both)) == []


WRONG: dict[str, tuple[list[Transaction], Versions]] = {
    "was reported as failed, but wrote": (
        [Transaction("c", 1, 1, 3, REFUSED, 0, [], {b"a": b"1"})],
        {b"a": [Version(2, 1, b"1")]},
    ),
    "was reported as committed, but wrote nothing": ([FIRST], {}),
    "is torn": ([FIRST], {b"a": [Version(2, 1, b"1")]}),
    "at several timestamps": ([FIRST], {b"a": [Version(2, 1, b"1")], b"b": [Version(3, 1, b"1")]}),
    "was reported as committed at 2, but is at": ([FIRST], {b"a": [Version(3, 1, b"1")], b"b": [Version(3, 1, b"1")]}),
    "before it started": ([_writer(5, 4, {b"a": b"1"})], {b"a": [Version(4, 5, b"1")]}),
    "but b'9' is there": ([FIRST], {b"a": [Version(2, 1, b"9")], b"b": [Version(2, 1, b"1")]}),
    "read b'1' of b'a' at 8, where b'2' is": (
        [FIRST, SECOND, Transaction("r", 8, 8, 9, DONE, 0, [Read(b"a", 8, b"1")])],
        VERSIONS,
    ),
    "no such transaction wrote it": ([FIRST], VERSIONS),
    "the same start_ts": ([FIRST, SECOND, Transaction("r", 1, 1, 9, DONE)], VERSIONS),
    "without having seen it": (
        [_writer(1, 3, {b"a": b"1"}), _writer(2, 4, {b"a": b"2"})],
        {b"a": [Version(3, 1, b"1"), Version(4, 2, b"2")]},
    ),
    "inserted b'a', which existed": (
        [FIRST, Transaction("c", 5, 5, 6, DONE, 6, [], {b"a": b"2"}, inserts={b"a"})],
        VERSIONS,
    ),
    "had locked b'b'": (
        [FIRST, _writer(3, 9, {b"a": b"2"}, Read(b"b", 3, b"1", is_locked=True)), _writer(4, 5, {b"b": b"3"})],
        {b"a": [Version(2, 1, b"1"), Version(9, 3, b"2")], b"b": [Version(2, 1, b"1"), Version(5, 4, b"3")]},
    ),
    "began after 1 had been reported as committed at 9": (
        [Transaction("c1", 1, 1, 2, DONE, 9, [], {b"a": b"1"}), Transaction("r", 4, 4, 5, DONE)],
        {b"a": [Version(9, 1, b"1")]},
    ),
}


@pytest.mark.parametrize("told", WRONG)
def test_each_violation_is_named(told: str) -> None:
    transactions, versions = WRONG[told]
    assert any(told in violation for violation in violations(transactions, versions))


def test_a_locked_read_allows_a_newer_version_than_the_start() -> None:
    locker = _writer(1, 9, {b"a": b"2"}, Read(b"a", 4, b"1", is_locked=True))
    locker.locks[b"a"] = 4
    other = _writer(2, 3, {b"a": b"1"})
    assert list(violations([locker, other], {b"a": [Version(3, 2, b"1"), Version(9, 1, b"2")]})) == []
