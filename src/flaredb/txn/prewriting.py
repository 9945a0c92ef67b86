"""Prewrite: the first phase of a commit, or all of it (one-phase commit)."""

from msgspec.structs import replace

from flaredb.model.commands import Operation
from flaredb.model.notation import readable_key
from flaredb.txn.answers import (
    Abort,
    AlreadyExist,
    AssertionFailed,
    ConflictReason,
    Locked,
    PrewriteAnswer,
    TxnKeyError,
    WriteConflict,
)
from flaredb.txn.commands import Assertion, AssertionLevel, Mutation, Op, PessimisticAction, Prewrite
from flaredb.txn.decision import Decision
from flaredb.txn.effects import commit, put_lock, remove_lock, store_long_value
from flaredb.txn.requests import check_prewrite
from flaredb.txn.rows import (
    ABSENT,
    DELETE,
    PUT_EXPIRING,
    Lock,
    Version,
    decode_lock,
    decode_version,
    encode_key,
    has_value,
)
from flaredb.txn.versions import ROLLED_BACK, UNKNOWN, is_rolled_back, newest_record, outcome
from flaredb.txn.view import View

_STORED_AS = {Op.PUT: Op.PUT, Op.INSERT: Op.PUT, Op.DELETE: Op.DELETE, Op.LOCK: Op.LOCK}
_OPTIMISTIC = -1
"""Stands for a PessimisticAction in optimistic transactions."""


def decide_prewrite(command: Prewrite, view: View, max_ts: int, safe_point: int) -> Decision:
    """Lock all keys, or none."""
    refusal = check_prewrite(command, safe_point)
    if refusal is not None:
        return Decision([], PrewriteAnswer([refusal]))
    return _Prewriting(command, view, max_ts).decide()


class _Prewriting:
    """One prewrite under way."""

    def __init__(self, command: Prewrite, view: View, max_ts: int) -> None:
        self._command = command
        self._view = view
        self._chosen_ts = max(max_ts, command.start_ts, command.for_update_ts) + 1
        """Lowest commit_ts that an asynchronous or one-phase commit may choose."""
        self._new_locks: list[tuple[bytes, Lock, bytes | None]] = []
        """(encoded key, lock, row of txn-latest)."""
        self._own_locks: list[Lock] = []
        """Locks of the same prewrite, which has arrived before."""
        self._prolonged: list[Operation] = []
        """Those of them whose value is to expire later than the earlier prewrite said (docs/design/mvcc.md#expiry)."""
        self._committed_at = 0
        """The transaction is committed already: the request is a late repetition."""

    def decide(self) -> Decision:
        command = self._command
        locked: list[TxnKeyError] = []
        failed_assertion: AssertionFailed | None = None
        encoded_keys = [encode_key(mutation.key) for mutation in command.mutations]
        lock_rows = self._view.multi_get("txn-lock", encoded_keys)
        latest_rows = self._view.multi_get("txn-latest", encoded_keys)
        for index, mutation in enumerate(command.mutations):
            encoded, latest = encoded_keys[index], latest_rows[index]
            lock_row = lock_rows[index]
            lock = None if lock_row is None else decode_lock(lock_row)
            version = ABSENT if latest is None else decode_version(latest)
            error = self._check(index, mutation, encoded, lock, version)
            if self._committed_at:
                return self._repeated()
            if isinstance(error, Locked):
                locked.append(error)
            elif isinstance(error, AssertionFailed):
                failed_assertion = failed_assertion or error
            elif error is not None:
                return Decision([], PrewriteAnswer([error]))
            elif mutation.op != Op.CHECK_NOT_EXISTS and not self._is_done(encoded, lock, mutation):
                self._new_locks.append((encoded, self._make_lock(mutation, lock, version), latest))
        if locked:
            return Decision([], PrewriteAnswer(locked))
        if failed_assertion is not None:
            return Decision([], PrewriteAnswer([failed_assertion]))
        return self._write()

    def _is_done(self, encoded: bytes, lock: Lock | None, mutation: Mutation) -> bool:
        """Whether the key has the lock of this prewrite already."""
        if lock is None or lock.is_pessimistic:
            return False
        self._own_locks.append(lock)
        if 0 < lock.expires_ms < mutation.expires_ms:
            self._prolonged.append(put_lock(encoded, replace(lock, expires_ms=mutation.expires_ms)))
        return True

    def _repeated(self) -> Decision:
        if self._command.try_one_pc:
            return Decision([], PrewriteAnswer(one_pc_commit_ts=self._committed_at))
        return Decision([], PrewriteAnswer(min_commit_ts=self._committed_at))

    # --- checks ---

    def _check(
        self, index: int, mutation: Mutation, encoded: bytes, lock: Lock | None, latest: Version
    ) -> TxnKeyError | None:
        """Return what forbids to lock the key. Sets ``_committed_at`` if that is the transaction's own commit."""
        command, key = self._command, mutation.key
        action = command.pessimistic_actions[index] if command.for_update_ts else _OPTIMISTIC
        if lock is not None and lock.start_ts != command.start_ts:
            self._look_for_commit(encoded, latest)
            if action == PessimisticAction.DO_PESSIMISTIC_CHECK:
                return self._lock_lost(key)
            info = lock.info(key)
            if action != _OPTIMISTIC:
                info.ttl = 0  # resolve it at once: the lock of the row guards this key
            return Locked(info)
        if lock is None:
            return self._check_unlocked(mutation, encoded, latest, action)
        if not lock.is_pessimistic:
            return None
        if action == _OPTIMISTIC:
            return Abort(
                f"key {readable_key(key)} has a pessimistic lock of transaction {command.start_ts}, which is optimistic"
            )
        if lock.for_update_ts != command.for_update_ts_constraints.get(index, lock.for_update_ts):
            return self._lock_lost(key)
        return self._check_assertion(mutation, latest, is_checked=False)

    def _check_unlocked(self, mutation: Mutation, encoded: bytes, latest: Version, action: int) -> TxnKeyError | None:
        command, key = self._command, mutation.key
        start_ts = command.start_ts
        if latest.newest_ts > start_ts:
            self._look_for_commit(encoded, latest)
            if self._committed_at:
                return None
        rolled_back = is_rolled_back(self._view, encoded, start_ts)
        if action == PessimisticAction.DO_PESSIMISTIC_CHECK:
            if rolled_back or latest.newest_ts >= start_ts:
                return self._lock_lost(key)
            return self._check_assertion(mutation, latest, is_checked=False)
        if rolled_back:
            return self._conflict(key, Version(0, start_ts, start_ts, 0), ConflictReason.SELF_ROLLED_BACK)
        is_checked = not command.skip_constraint_check
        if action == PessimisticAction.SKIP_PESSIMISTIC_CHECK:
            is_checked = command.is_retry_request
            if latest.newest_ts > command.for_update_ts and (is_checked or self._asserts(mutation, is_checked)):
                return self._lock_lost(key)
        elif is_checked and latest.newest_ts > start_ts:
            record = newest_record(self._view, encoded, latest)
            is_optimistic = action == _OPTIMISTIC
            reason = ConflictReason.OPTIMISTIC if is_optimistic else ConflictReason.LAZY_UNIQUENESS_CHECK
            return self._conflict(key, record, reason)
        if is_checked and mutation.op in (Op.INSERT, Op.CHECK_NOT_EXISTS) and self._exists(key, latest):
            return AlreadyExist(key)
        return self._check_assertion(mutation, latest, is_checked)

    def _exists(self, key: bytes, latest: Version) -> bool:
        """Whether the newest version has a value that the transaction would read."""
        if latest.kind < PUT_EXPIRING:
            return latest.kind != DELETE
        ts = max(self._command.start_ts, self._command.for_update_ts)
        return has_value(self._view.get("txn-latest", encode_key(key)), ts)

    def _look_for_commit(self, encoded: bytes, latest: Version) -> None:
        found = outcome(self._view, encoded, latest, self._command.start_ts)
        if found not in (UNKNOWN, ROLLED_BACK):
            self._committed_at = found

    def _asserts(self, mutation: Mutation, is_checked: bool) -> bool:
        """Whether the mutation's assertion is to be checked."""
        level = self._command.assertion_level
        return mutation.assertion != Assertion.NONE and (
            level == AssertionLevel.STRICT or (level == AssertionLevel.FAST and is_checked)
        )

    def _check_assertion(self, mutation: Mutation, latest: Version, is_checked: bool) -> AssertionFailed | None:
        if not self._asserts(mutation, is_checked):
            return None
        if self._exists(mutation.key, latest) == (mutation.assertion == Assertion.EXIST):
            return None
        start_ts = self._command.start_ts
        return AssertionFailed(start_ts, mutation.key, mutation.assertion, latest.start_ts, latest.commit_ts)

    def _conflict(self, key: bytes, record: Version, reason: ConflictReason) -> WriteConflict:
        command = self._command
        return WriteConflict(command.start_ts, record.start_ts, record.commit_ts, key, command.primary, reason)

    def _lock_lost(self, key: bytes) -> Abort:
        return Abort(
            f"pessimistic lock not found: transaction {self._command.start_ts} has lost the one on "
            f"{readable_key(key)}, because it lived for too long without a heartbeat, or another transaction has "
            "written the key since. Begin it again"
        )

    # --- effects ---

    def _make_lock(self, mutation: Mutation, old: Lock | None, latest: Version) -> Lock:
        """The lock of one key; ``old`` is the pessimistic lock that it replaces."""
        command = self._command
        op = _STORED_AS[mutation.op]
        lock = Lock(
            op,
            command.start_ts,
            command.primary,
            command.lock_ttl,
            command.txn_size,
            command.min_commit_ts,
            command.for_update_ts,
            mutation.value if op == Op.PUT else None,
        )
        lock.expires_ms = mutation.expires_ms
        if old is not None:
            lock.ttl = max(lock.ttl, old.ttl)
            lock.min_commit_ts = max(lock.min_commit_ts, old.min_commit_ts)
            lock.for_update_ts = max(lock.for_update_ts, old.for_update_ts)
        if latest.newest_ts > max(command.start_ts, lock.for_update_ts):
            lock.min_commit_ts = max(lock.min_commit_ts, latest.newest_ts + 1)  # versions keep their order
        return lock

    def _write(self) -> Decision:
        command = self._command
        if self._own_locks and not self._new_locks:
            return self._locked_before()
        chosen_ts = max([self._chosen_ts, *(lock.min_commit_ts for _, lock, _ in self._new_locks)])
        is_possible = command.max_commit_ts == 0 or chosen_ts <= command.max_commit_ts
        if command.try_one_pc and is_possible and not self._own_locks:
            return self._commit_at_once(chosen_ts)
        is_async = command.use_async_commit and is_possible and all(lock.use_async_commit for lock in self._own_locks)
        operations = self._prolonged
        for encoded, lock, _ in self._new_locks:
            if is_async:
                lock.use_async_commit = True
                lock.min_commit_ts = chosen_ts
                if command.secondaries and encoded == encode_key(command.primary):
                    lock.secondaries = command.secondaries
            operations += store_long_value(encoded, lock)
            operations.append(put_lock(encoded, lock))
        if not is_async:
            return Decision(operations, PrewriteAnswer())
        answer = PrewriteAnswer(min_commit_ts=max([chosen_ts, *(lock.min_commit_ts for lock in self._own_locks)]))
        return Decision(operations, answer, chosen_ts if operations else 0)

    def _locked_before(self) -> Decision:
        """Answer a repeated request as the first one. Another client may commit by these locks at any time, so they
        alone tell whether the commit is asynchronous, and at which timestamp: the limits of today do not count."""
        locks = self._own_locks
        if not all(lock.use_async_commit for lock in locks):
            return Decision(self._prolonged, PrewriteAnswer())
        return Decision(self._prolonged, PrewriteAnswer(min_commit_ts=max(lock.min_commit_ts for lock in locks)))

    def _commit_at_once(self, commit_ts: int) -> Decision:
        operations: list[Operation] = []
        for encoded, lock, latest in self._new_locks:
            operations += store_long_value(encoded, lock)
            operations += commit(encoded, lock, latest, commit_ts)
            if lock.for_update_ts:
                operations.append(remove_lock(encoded))
        return Decision(operations, PrewriteAnswer(one_pc_commit_ts=commit_ts), commit_ts if operations else 0)
