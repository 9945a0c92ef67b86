"""What became of a transaction: requests to its primary and to the other keys of an asynchronous commit."""

from msgspec.structs import replace

from flaredb.model.commands import Operation
from flaredb.txn.answers import Abort, Action, PrimaryMismatch, SecondaryLocksAnswer, TxnNotFound, TxnStatusAnswer
from flaredb.txn.commands import MAX_TS, SEALED, UNOPENED, CheckSecondaryLocks, CheckTxnStatus
from flaredb.txn.decision import Decision
from flaredb.txn.effects import put_lock, remove_lock, roll_back
from flaredb.txn.finishing import awaited_primary, roll_back_key
from flaredb.txn.rows import Lock, encode_key
from flaredb.txn.times import is_expired
from flaredb.txn.versions import ROLLED_BACK, UNKNOWN, latest_version, lock_on, outcome
from flaredb.txn.view import View


def decide_txn_status(command: CheckTxnStatus, view: View) -> Decision:
    """Look at the primary; roll back a transaction whose time is over, and push one that a reader must pass."""
    if command.primary_key.endswith(SEALED):
        return Decision([], TxnStatusAnswer(error=Abort(UNOPENED)))
    encoded = encode_key(command.primary_key)
    lock = lock_on(view, encoded)
    if lock is None or lock.start_ts != command.lock_ts:
        return _without_lock(command, view, encoded, [])
    if command.verify_is_primary and lock.primary != command.primary_key:
        if lock.is_pessimistic and not command.resolving_pessimistic_lock:
            # A prewritten lock names this key as its primary, so the lock here is a stale one.
            return _without_lock(command, view, encoded, [remove_lock(encoded)])
        return Decision([], TxnStatusAnswer(error=PrimaryMismatch(lock.info(command.primary_key))))
    lock.ttl = max(lock.ttl, command.heartbeat_ttl)
    if lock.use_async_commit and not command.force_sync_commit:
        return _alive(command, lock, Action.NO_ACTION)  # only its other keys can tell whether it is committed
    if lock.locked_with_conflict:
        found = outcome(view, encoded, latest_version(view, encoded), lock.start_ts)
        if found != UNKNOWN:
            return Decision([remove_lock(encoded)], TxnStatusAnswer(commit_version=max(found, 0)))
    if is_expired(lock.start_ts, lock.ttl, command.current_ts):
        if lock.is_pessimistic and command.resolving_pessimistic_lock:
            # No record: the transaction may still be running, and lock another primary.
            answer = TxnStatusAnswer(action=Action.TTL_EXPIRE_PESSIMISTIC_ROLLBACK)
            return Decision([remove_lock(encoded)], answer)
        operations = roll_back(encoded, lock, lock.start_ts)
        return Decision(operations, TxnStatusAnswer(action=Action.TTL_EXPIRE_ROLLBACK))
    return _push(command, encoded, lock)


def _push(command: CheckTxnStatus, encoded: bytes, lock: Lock) -> Decision:
    """Have a living transaction commit above the caller's timestamp, if its client can cope with that."""
    caller = command.caller_start_ts
    if caller == 0 or (lock.min_commit_ts == 0 and caller != MAX_TS):
        return _alive(command, lock, Action.NO_ACTION)
    if caller == MAX_TS or lock.min_commit_ts > caller:
        return _alive(command, lock, Action.MIN_COMMIT_TS_PUSHED)
    current_ts = command.current_ts if command.current_ts != MAX_TS else 0
    pushed = replace(lock, min_commit_ts=max(caller + 1, current_ts))
    decision = _alive(command, pushed, Action.MIN_COMMIT_TS_PUSHED)
    decision.operations.append(put_lock(encoded, pushed))
    return decision


def _alive(command: CheckTxnStatus, lock: Lock, action: Action) -> Decision:
    return Decision([], TxnStatusAnswer(lock.ttl, action=action, lock=lock.info(command.primary_key)))


def _without_lock(command: CheckTxnStatus, view: View, encoded: bytes, operations: list[Operation]) -> Decision:
    """Answer by the records of the primary. ``operations`` are to be done in any case but an error."""
    start_ts = command.lock_ts
    found = outcome(view, encoded, latest_version(view, encoded), start_ts)
    if found == ROLLED_BACK:
        return Decision(operations, TxnStatusAnswer())
    if found != UNKNOWN:
        return Decision(operations, TxnStatusAnswer(commit_version=found))
    if not command.rollback_if_not_exist:
        return Decision([], TxnStatusAnswer(error=TxnNotFound(start_ts, command.primary_key)))
    if command.resolving_pessimistic_lock:
        return Decision(operations, TxnStatusAnswer(action=Action.LOCK_NOT_EXIST_DO_NOTHING))
    if (awaited := awaited_primary(command, command.primary_key, start_ts, view)) is not None:
        return _alive(command, awaited, Action.NO_ACTION)
    operations += roll_back(encoded, None, start_ts)
    return Decision(operations, TxnStatusAnswer(action=Action.LOCK_NOT_EXIST_ROLLBACK))


def decide_secondary_locks(
    command: CheckSecondaryLocks,
    view: View,
) -> Decision:
    """List the locks; at the first key without one, find out what became of the transaction, or end it there."""
    start_ts = command.start_ts
    answer = SecondaryLocksAnswer()
    for key in command.keys:
        encoded = encode_key(key)
        lock = lock_on(view, encoded)
        if lock is None or lock.start_ts != start_ts or lock.is_pessimistic:
            operations: list[Operation] = []
            commit_ts = roll_back_key(view, encoded, start_ts, operations)
            return Decision(operations, SecondaryLocksAnswer(commit_ts=commit_ts))
        answer.locks.append(lock.info(key))
    return Decision([], answer)
