"""Pessimistic locks: taken before the prewrite, and given back without a record."""

from msgspec.structs import replace

from flaredb.model.commands import Operation
from flaredb.model.notation import readable_key
from flaredb.txn.answers import (
    Abort,
    AlreadyExist,
    ConflictReason,
    Locked,
    LockResult,
    LockResultType,
    PessimisticLockAnswer,
    PessimisticRollbackAnswer,
    TxnKeyError,
    WriteConflict,
)
from flaredb.txn.commands import Assertion, Mutation, Op, PessimisticLock, PessimisticRollback
from flaredb.txn.decision import Decision
from flaredb.txn.effects import put_lock, remove_lock
from flaredb.txn.requests import check_pessimistic_lock
from flaredb.txn.rows import ABSENT, Lock, decode_version, encode_key, expiry_of, has_value
from flaredb.txn.versions import is_rolled_back, lock_on, newest_record, value_of, version_row
from flaredb.txn.view import View


def decide_pessimistic_lock(command: PessimisticLock, view: View, safe_point: int) -> Decision:
    """Lock all keys or none. Only the first obstacle is answered, because callers wait for one lock at a time."""
    refusal = check_pessimistic_lock(command, safe_point)
    if refusal is not None:
        return Decision([], PessimisticLockAnswer([refusal]))
    answer = PessimisticLockAnswer()
    operations: list[Operation] = []
    for mutation in command.mutations:
        error = _lock_key(command, view, mutation, answer, operations)
        if error is not None:
            return Decision([], PessimisticLockAnswer([error]))
    return Decision(operations, answer)


def _lock_key(
    command: PessimisticLock, view: View, mutation: Mutation, answer: PessimisticLockAnswer, operations: list[Operation]
) -> TxnKeyError | None:
    """Add the operations and the part of the answer for one key. Returns what forbids the lock."""
    key, start_ts, for_update_ts = mutation.key, command.start_ts, command.for_update_ts
    encoded = encode_key(key)
    lock = lock_on(view, encoded)
    if lock is not None and lock.start_ts != start_ts:
        return Locked(lock.info(key))
    if lock is not None and not lock.is_pessimistic:
        return Abort(f"transaction {start_ts} has prewritten key {readable_key(key)}, and can lock it no more")
    row = view.get("txn-latest", encoded)
    conflict_ts = 0
    if lock is None:
        latest = ABSENT if row is None else decode_version(row)
        if is_rolled_back(view, encoded, start_ts):
            return Abort(f"transaction {start_ts} was rolled back on key {readable_key(key)}. Begin it again")
        if latest.start_ts == start_ts:
            return Abort(f"transaction {start_ts} was committed at {latest.commit_ts}, and can lock nothing any more")
        if latest.newest_ts > for_update_ts:
            if not command.force_lock:
                record = newest_record(view, encoded, latest)
                reason = ConflictReason.PESSIMISTIC_RETRY
                return WriteConflict(start_ts, record.start_ts, record.commit_ts, key, command.primary, reason)
            conflict_ts = latest.newest_ts
    elif lock.locked_with_conflict:
        conflict_ts = lock.for_update_ts
        if conflict_ts > for_update_ts and not command.force_lock:  # the client has not heard of that conflict
            return WriteConflict(start_ts, 0, conflict_ts, key, command.primary, ConflictReason.PESSIMISTIC_RETRY)
    seen = version_row(view, encoded, row, max(for_update_ts, conflict_ts))
    value = None
    if has_value(seen, max(for_update_ts, conflict_ts)):
        value = value_of(view, encoded, seen) if command.return_values or conflict_ts else b""
    if value is not None and mutation.assertion == Assertion.NOT_EXIST:
        if conflict_ts:
            latest = decode_version(row or b"")
            reason = ConflictReason.PESSIMISTIC_RETRY
            return WriteConflict(start_ts, latest.start_ts, conflict_ts, key, command.primary, reason)
        return AlreadyExist(key)
    if value is not None or not command.lock_only_if_exists:
        new = _new_lock(command, lock, conflict_ts)
        if new is not None:
            operations.append(put_lock(encoded, new))
    _add_result(command, answer, value, conflict_ts)
    if value is not None and command.return_values and (expires_ms := expiry_of(seen)):
        answer.expires_ms = answer.expires_ms or [0] * len(command.mutations)
        answer.expires_ms[len(answer.values or answer.results) - 1] = expires_ms
    return None


def _new_lock(command: PessimisticLock, old: Lock | None, conflict_ts: int) -> Lock | None:
    """The lock to write; None: the transaction has it already."""
    for_update_ts = max(command.for_update_ts, conflict_ts)
    if old is None:
        return Lock(
            Op.PESSIMISTIC_LOCK,
            command.start_ts,
            command.primary,
            command.lock_ttl,
            min_commit_ts=command.min_commit_ts,
            for_update_ts=for_update_ts,
            locked_with_conflict=conflict_ts > 0,
        )
    if for_update_ts <= old.for_update_ts:
        return None
    ttl, min_commit_ts = max(old.ttl, command.lock_ttl), max(old.min_commit_ts, command.min_commit_ts)
    return replace(
        old,
        primary=command.primary,
        ttl=ttl,
        min_commit_ts=min_commit_ts,
        for_update_ts=for_update_ts,
        locked_with_conflict=False,
    )


def _add_result(command: PessimisticLock, answer: PessimisticLockAnswer, value: bytes | None, conflict_ts: int) -> None:
    if command.force_lock:
        kind = LockResultType.LOCKED_WITH_CONFLICT if conflict_ts else LockResultType.NORMAL
        returned = value if command.return_values or conflict_ts else None
        answer.results.append(LockResult(kind, returned, value is not None, conflict_ts))
        return
    if command.return_values:
        answer.values.append(value or b"")
    if command.return_values or command.check_existence:
        answer.not_founds.append(value is None)


def decide_pessimistic_rollback(
    command: PessimisticRollback,
    view: View,
) -> Decision:
    """Remove the transaction's pessimistic locks; pass over everything else."""
    operations: list[Operation] = []
    for key in command.keys:
        encoded = encode_key(key)
        lock = lock_on(view, encoded)
        if lock is not None and lock.start_ts == command.start_ts and lock.is_pessimistic:
            if lock.for_update_ts <= command.for_update_ts:
                operations.append(remove_lock(encoded))
    return Decision(operations, PessimisticRollbackAnswer())
