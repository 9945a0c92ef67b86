"""The one rule that decides what became of a transaction, for whoever meets its locks (docs/design/txn.md#outcomes).

1. A pessimistic lock has no value. It is dropped, and says nothing about the transaction's other locks.
2. A commit or rollback record on the primary key decides.
3. If the primary is still locked for an async commit, its secondaries decide. A record on any of them is the outcome.
   If all are locked for an async commit, the transaction is committed at the largest ``min_commit_ts``.
4. Otherwise the transaction has not committed so far.

:func:`stored_status` applies it to stored rows. Clients gather the same evidence by requests and call :func:`judge`.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import NamedTuple

from flaredb.model.commands import Operation
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import Op
from flaredb.txn.effects import commit, remove_lock, roll_back
from flaredb.txn.rows import Lock, encode_key
from flaredb.txn.versions import ROLLED_BACK, UNKNOWN, latest_version, lock_on, outcome
from flaredb.txn.view import View


class State(Enum):
    """What is known about a transaction."""

    COMMITTED = "committed"
    ROLLED_BACK = "rolled back"
    UNDECIDED = "undecided"
    """Not committed in these rows. If they are all of one moment and cannot change, the lock may be rolled back."""
    UNKNOWN = "unknown"
    """The rows that decide are not available. It may be committed: neither commit nor drop the lock."""


class TxnStatus(NamedTuple):
    """What became of a transaction."""

    state: State
    commit_ts: int = 0
    """Other than 0 exactly if it is committed."""
    missing: tuple[bytes, ...] = ()
    """With State.UNKNOWN: the users' keys whose rows are needed next."""


Evidence = TxnStatus | Lock | LockInfo
"""What one key shows of a transaction: its lock, or else what the key's records say."""

RowsOf = Callable[[bytes], View | None]
"""User's key -> a view with all rows of that key; None: they are not available."""


def stored_status(lock: Lock | LockInfo, rows_of: RowsOf) -> TxnStatus:
    """What is to become of ``lock``, by the rows of its primary and secondaries.

    The result holds for all locks with the same start_ts and primary, except that a pessimistic one is always dropped.
    """
    if lock.op == Op.PESSIMISTIC_LOCK:
        return TxnStatus(State.ROLLED_BACK)
    primary = evidence_on(lock.primary, lock.start_ts, rows_of)
    if isinstance(primary, TxnStatus):
        return primary
    return judge(primary, (evidence_on(key, lock.start_ts, rows_of) for key in primary.secondaries))


def judge(primary: Lock | LockInfo, secondaries: Iterable[Evidence]) -> TxnStatus:
    """The status of a transaction whose primary is still locked, by the evidence of all secondaries that it lists."""
    if not primary.use_async_commit:
        return TxnStatus(State.UNDECIDED)
    commit_ts = primary.min_commit_ts
    states: set[State] = set()
    missing: list[bytes] = []
    for found in secondaries:
        if isinstance(found, TxnStatus):
            if found.state is State.COMMITTED:
                return found
            states.add(found.state)
            missing += found.missing
        elif found.use_async_commit:
            commit_ts = max(commit_ts, found.min_commit_ts)
        else:
            states.add(State.UNDECIDED)  # not prewritten yet, or the commit has fallen back to two phases
    for state in (State.ROLLED_BACK, State.UNDECIDED):
        if state in states:
            return TxnStatus(state)
    return TxnStatus(State.UNKNOWN, missing=tuple(missing)) if states else TxnStatus(State.COMMITTED, commit_ts)


def evidence_on(key: bytes, start_ts: int, rows_of: RowsOf) -> Evidence:
    """What the user's ``key`` shows of transaction ``start_ts``."""
    view = rows_of(key)
    if view is None:
        return TxnStatus(State.UNKNOWN, missing=(key,))
    encoded = encode_key(key)
    lock = lock_on(view, encoded)
    if lock is not None and lock.start_ts == start_ts and not lock.is_pessimistic:
        return lock
    found = outcome(view, encoded, latest_version(view, encoded), start_ts)
    return TxnStatus(State.UNDECIDED) if found == UNKNOWN else ended(0 if found == ROLLED_BACK else found)


def deciding_keys(lock: Lock | LockInfo) -> list[bytes]:
    """The users' keys named by ``lock`` whose rows decide its transaction's status."""
    return [] if lock.op == Op.PESSIMISTIC_LOCK else [lock.primary, *lock.secondaries]


def ended(commit_ts: int) -> TxnStatus:
    """The status of a transaction that committed at ``commit_ts``, or with 0 was rolled back."""
    return TxnStatus(State.COMMITTED, commit_ts) if commit_ts else TxnStatus(State.ROLLED_BACK)


def settle(encoded: bytes, lock: Lock, status: TxnStatus, view: View) -> list[Operation]:
    """Operations that replace the lock on a key by its outcome; an undecided transaction is rolled back.

    ``view`` has the key's rows. Errors: ValueError for State.UNKNOWN.
    """
    if lock.is_pessimistic:
        return [remove_lock(encoded)]
    if status.state is State.UNKNOWN:
        raise ValueError(f"the outcome of transaction {lock.start_ts} is unknown without the keys {status.missing}")
    if status.state is not State.COMMITTED:
        return roll_back(encoded, lock, lock.start_ts)
    return [*commit(encoded, lock, view.get("txn-latest", encoded), status.commit_ts), remove_lock(encoded)]
