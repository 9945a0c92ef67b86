"""The rules of CheckTxnStatus and CheckSecondaryLocks, one case for each row of their tables."""

from dataclasses import dataclass, field
from typing import Any

import pytest

from flaredb.txn.answers import Action, PrimaryMismatch, SecondaryLocksAnswer, TxnNotFound, TxnStatusAnswer
from flaredb.txn.commands import MAX_TS, BatchRollback, CheckSecondaryLocks, CheckTxnStatus
from flaredb.txn.rows import encode_key
from flaredb.txn.versions import is_rolled_back, lock_on
from tests.txn.harness import LATER, TTL, Rows

P, A = b"p", b"a"


@dataclass
class Case:
    """A transaction that began at 10, and a question about it."""

    name: str
    before: Any
    """What happens first, as a function of the rows."""
    question: dict[str, Any] = field(default_factory=dict)
    answer: tuple[Any, ...] = ()
    """(action, commit_version, lock_ttl), or the kind of the error."""
    is_locked: bool = False
    """Afterwards."""
    is_rolled_back: bool = False
    """Whether there is a rollback record afterwards."""


def prewritten(**fields: Any) -> Any:
    return lambda rows: rows.prewrite(10, {P: b"v"}, **fields)


def pessimistic(**fields: Any) -> Any:
    return lambda rows: rows.lock(10, 12, P, **fields)


ALIVE, EXPIRED = {"current_ts": 20}, {"current_ts": LATER}
RESOLVING = {"resolving_pessimistic_lock": True}
VERIFY = {"verify_is_primary": True}
IF_MISSING = {"rollback_if_not_exist": True}
NOTHING, PUSHED = Action.NO_ACTION, Action.MIN_COMMIT_TS_PUSHED
ROLLED_BACK = Action.TTL_EXPIRE_ROLLBACK
CASES = [
    Case("stale pessimistic lock", pessimistic(primary=A), VERIFY | IF_MISSING, (Action(2), 0, 0), False, True),
    Case("wrong primary", prewritten(primary=A), VERIFY, (PrimaryMismatch,), True),
    Case("wrong primary, both pessimistic", pessimistic(primary=A), VERIFY | RESOLVING, (PrimaryMismatch,), True),
    Case("asynchronous", prewritten(use_async_commit=True), EXPIRED, (NOTHING, 0, TTL), True),
    Case(
        "asynchronous, forced",
        prewritten(use_async_commit=True),
        EXPIRED | {"force_sync_commit": True},
        (ROLLED_BACK, 0, 0),
        False,
        True,
    ),
    Case("pessimistic, expired, resolving", pessimistic(), EXPIRED | RESOLVING, (Action(4), 0, 0)),
    Case("pessimistic, expired", pessimistic(), EXPIRED, (ROLLED_BACK, 0, 0), False, True),
    Case("expired", prewritten(), EXPIRED, (ROLLED_BACK, 0, 0), False, True),
    Case("expired by decree", prewritten(), {"current_ts": MAX_TS}, (ROLLED_BACK, 0, 0), False, True),
    Case("pushed", prewritten(min_commit_ts=11), ALIVE | {"caller_start_ts": 15}, (PUSHED, 0, TTL), True),
    Case("already above", prewritten(min_commit_ts=16), ALIVE | {"caller_start_ts": 15}, (PUSHED, 0, TTL), True),
    Case("newest read", prewritten(), ALIVE | {"caller_start_ts": MAX_TS}, (PUSHED, 0, TTL), True),
    Case("cannot be pushed", prewritten(), ALIVE | {"caller_start_ts": 15}, (NOTHING, 0, TTL), True),
    Case("not to be pushed", prewritten(min_commit_ts=11), ALIVE, (NOTHING, 0, TTL), True),
    Case("committed", lambda rows: rows.write(10, 15, {P: b"v"}), EXPIRED, (NOTHING, 15, 0)),
    Case("rolled back", lambda rows: rows.run(BatchRollback([P], 10)), EXPIRED, (NOTHING, 0, 0), False, True),
    Case("unknown", lambda _: None, EXPIRED, (TxnNotFound,)),
    Case("unknown, resolving", lambda _: None, EXPIRED | IF_MISSING | RESOLVING, (Action(5), 0, 0)),
    Case("unknown, to be ended", lambda _: None, EXPIRED | IF_MISSING, (Action(2), 0, 0), False, True),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_status(case: Case) -> None:
    """The answer, and what is left on the primary."""
    rows = Rows()
    case.before(rows)
    question = CheckTxnStatus(P, 10, **({"caller_start_ts": 0, "current_ts": 20} | case.question))
    for _ in range(2 if case.is_locked else 1):  # a repeated question changes nothing
        answer: TxnStatusAnswer = rows.run(question)
        if answer.error is not None:
            assert (type(answer.error),) == case.answer
        else:
            assert (answer.action, answer.commit_version, answer.lock_ttl) == case.answer
            assert (answer.lock is not None) == (answer.lock_ttl > 0), "clients accept nothing else"
    assert (lock_on(rows, encode_key(P)) is not None) == case.is_locked
    assert is_rolled_back(rows, encode_key(P), 10) == case.is_rolled_back


def test_secondary_locks() -> None:
    """All locked, committed, rolled back, or ended here."""
    rows = Rows()
    ask = CheckSecondaryLocks([A, P], 10)
    rows.prewrite(10, {A: b"1", P: b"2"})
    assert [lock.key for lock in rows.run(ask).locks] == [A, P]
    rows.commit(10, 20, P)
    assert rows.run(ask) == SecondaryLocksAnswer(commit_ts=20)
    rows = Rows()
    rows.prewrite(10, {A: b"1"})
    rows.lock(10, 12, P, primary=A)
    assert rows.run(ask) == SecondaryLocksAnswer(), "a pessimistic lock means that the prewrite has not come"
    assert is_rolled_back(rows, encode_key(P), 10)
    assert rows.run(ask) == SecondaryLocksAnswer()
