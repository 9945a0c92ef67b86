"""Commands that finish transactions or extend their life: commit, rollback, cleanup, heartbeat, resolving locks."""

from msgspec.structs import replace

from flaredb.model.commands import Operation
from flaredb.txn.answers import (
    Abort,
    CleanupAnswer,
    CommitAnswer,
    CommitTsExpired,
    HeartBeatAnswer,
    Locked,
    LockNotFound,
    ResolveLockAnswer,
    RollbackAnswer,
    TxnKeyError,
    TxnNotFound,
)
from flaredb.txn.commands import (
    SEALED,
    UNOPENED,
    BatchRollback,
    CheckTxnStatus,
    Cleanup,
    Commit,
    Op,
    ResolveLock,
    TxnHeartBeat,
)
from flaredb.txn.decision import Decision
from flaredb.txn.effects import commit, put_lock, remove_lock, roll_back
from flaredb.txn.rows import ABSENT, Lock, decode_lock, decode_version, encode_key
from flaredb.txn.times import is_expired
from flaredb.txn.versions import ROLLED_BACK, UNKNOWN, latest_version, lock_on, outcome
from flaredb.txn.view import View


def decide_commit(command: Commit, view: View) -> Decision:
    """Commit all keys or none."""
    start_ts, commit_ts = command.start_ts, command.commit_ts
    if commit_ts <= start_ts:
        text = f"cannot commit transaction {start_ts} at {commit_ts}: a commit timestamp is larger than the start's"
        return Decision([], CommitAnswer(error=Abort(text)))
    operations: list[Operation] = []
    encoded_keys = [encode_key(key) for key in command.keys]
    locks = view.multi_get("txn-lock", encoded_keys)
    latest = view.multi_get("txn-latest", encoded_keys)
    for key, encoded, lock_row, latest_row in zip(command.keys, encoded_keys, locks, latest, strict=True):
        lock = None if lock_row is None else decode_lock(lock_row)
        error = _commit_key(view, key, encoded, lock, latest_row, start_ts, commit_ts, operations)
        if error is not None:
            return Decision([], CommitAnswer(error=error))
    return Decision(operations, CommitAnswer(commit_ts), commit_ts if operations else 0)


def _commit_key(
    view: View,
    key: bytes,
    encoded: bytes,
    lock: Lock | None,
    latest: bytes | None,
    start_ts: int,
    commit_ts: int,
    operations: list[Operation],
) -> TxnKeyError | None:
    """Add the operations that commit one key. Returns what forbids it."""
    if lock is None or lock.start_ts != start_ts:
        found = outcome(view, encoded, ABSENT if latest is None else decode_version(latest), start_ts)
        return LockNotFound(start_ts, commit_ts, key) if found in (UNKNOWN, ROLLED_BACK) else None
    if lock.is_pessimistic:  # it arrived late, after the transaction had given the key up
        operations.append(remove_lock(encoded))
        return None
    if commit_ts < lock.min_commit_ts:
        return CommitTsExpired(start_ts, commit_ts, key, lock.min_commit_ts)
    operations += commit(encoded, lock, latest, commit_ts)
    operations.append(remove_lock(encoded))
    return None


def decide_batch_rollback(command: BatchRollback, view: View) -> Decision:
    """Roll back all keys, or none if one is committed."""
    operations: list[Operation] = []
    for key in command.keys:
        committed_at = roll_back_key(view, encode_key(key), command.start_ts, operations)
        if committed_at:
            text = f"cannot roll back transaction {command.start_ts}: it was committed at {committed_at}"
            return Decision([], RollbackAnswer(Abort(text)))
    return Decision(operations, RollbackAnswer())


def roll_back_key(view: View, encoded: bytes, start_ts: int, operations: list[Operation]) -> int:
    """Add the operations that roll one key back. Returns the commit_ts if it is committed, otherwise 0."""
    lock = lock_on(view, encoded)
    own = lock if lock is not None and lock.start_ts == start_ts else None
    found = UNKNOWN
    if own is None or own.is_pessimistic:  # such a lock may have arrived after the commit
        found = outcome(view, encoded, latest_version(view, encoded), start_ts)
    if found == UNKNOWN:
        operations += roll_back(encoded, own, start_ts)
    elif own is not None:
        operations.append(remove_lock(encoded))
    return max(found, 0)


def decide_cleanup(command: Cleanup, view: View) -> Decision:
    """Roll one key back, unless its lock is alive, or is of an async commit, which one key cannot decide."""
    if command.key.endswith(SEALED):
        return Decision([], CleanupAnswer(error=Abort(UNOPENED)))
    encoded, start_ts = encode_key(command.key), command.start_ts
    lock = lock_on(view, encoded)
    if lock is not None and lock.start_ts == start_ts:
        lock.ttl = max(lock.ttl, command.heartbeat_ttl)
        if lock.use_async_commit or (command.current_ts and not is_expired(start_ts, lock.ttl, command.current_ts)):
            return Decision([], CleanupAnswer(error=Locked(lock.info(command.key))))
    elif (awaited := awaited_primary(command, command.key, start_ts, view)) is not None:
        return Decision([], CleanupAnswer(error=Locked(awaited.info(command.key))))
    operations: list[Operation] = []
    committed_at = roll_back_key(view, encoded, start_ts, operations)
    return Decision(operations, CleanupAnswer(committed_at))


def awaited_primary(command: Cleanup | CheckTxnStatus, key: bytes, start_ts: int, view: View) -> Lock | None:
    """What stands in for the missing lock of a primary, if the transaction has not ended and sends heartbeats."""
    ttl, encoded = command.heartbeat_ttl, encode_key(key)
    if not ttl or not command.current_ts or is_expired(start_ts, ttl, command.current_ts):
        return None
    has_ended = outcome(view, encoded, latest_version(view, encoded), start_ts) != UNKNOWN
    return None if has_ended else Lock(Op.LOCK, start_ts, key, ttl)


def decide_heart_beat(command: TxnHeartBeat, view: View) -> Decision:
    """Raise the time to live of the transaction's lock. It never becomes shorter."""
    encoded = encode_key(command.primary_key)
    lock = lock_on(view, encoded)
    if lock is None or lock.start_ts != command.start_ts:
        return Decision([], HeartBeatAnswer(error=TxnNotFound(command.start_ts, command.primary_key)))
    ttl = max(lock.ttl, command.advise_lock_ttl)
    # That of an async commit is part of its outcome.
    min_commit_ts = lock.min_commit_ts if lock.use_async_commit else max(lock.min_commit_ts, command.min_commit_ts)
    if (ttl, min_commit_ts) == (lock.ttl, lock.min_commit_ts):
        return Decision([], HeartBeatAnswer(ttl))
    return Decision([put_lock(encoded, replace(lock, ttl=ttl, min_commit_ts=min_commit_ts))], HeartBeatAnswer(ttl))


def decide_resolve_lock(command: ResolveLock, view: View) -> Decision:
    """Commit or roll back the locks of transactions whose outcome is known."""
    operations: list[Operation] = []
    for key in command.keys:
        encoded = encode_key(key)
        lock = lock_on(view, encoded)
        if lock is not None and lock.start_ts in command.txns:
            commit_ts = command.txns[lock.start_ts]
            if commit_ts == 0:
                operations += roll_back(encoded, lock, lock.start_ts)
                continue
            latest = view.get("txn-latest", encoded)
            error = _commit_key(view, key, encoded, lock, latest, lock.start_ts, commit_ts, operations)
        elif command.are_found:
            continue
        else:
            error = _resolve_unlocked(view, key, encoded, command.txns, operations)
        if error is not None:
            return Decision([], ResolveLockAnswer(error))
    return Decision(operations, ResolveLockAnswer(), min(filter(None, command.txns.values()), default=0))


def _resolve_unlocked(
    view: View, key: bytes, encoded: bytes, txns: dict[int, int], operations: list[Operation]
) -> TxnKeyError | None:
    """Do as a commit or rollback would, for a key that the client named although it is not locked any more."""
    latest = view.get("txn-latest", encoded)
    for start_ts, commit_ts in txns.items():
        if commit_ts:
            error = _commit_key(view, key, encoded, None, latest, start_ts, commit_ts, operations)
            if error is not None:
                return error
        else:
            committed_at = roll_back_key(view, encoded, start_ts, operations)
            if committed_at:
                return Abort(f"cannot roll back transaction {start_ts}: it was committed at {committed_at}")
    return None
