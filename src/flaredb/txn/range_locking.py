"""Locks on ranges: how they are taken, and what they mean for the commands on keys (docs/design/txn.md#ranges).

Others meet a range lock as an ordinary lock on the key that they want, and end it by the ordinary commands. So clients
need know nothing of ranges.
"""

from collections.abc import Callable
from dataclasses import replace

from flaredb.model.commands import CHANGE_RANGES, TXN_LATEST, TXN_LOCK, Operation
from flaredb.model.commands import PUT as PUT_ROW
from flaredb.txn.answers import (
    ConflictReason,
    Locked,
    LockInfo,
    PessimisticLockAnswer,
    PrewriteAnswer,
    TxnKeyError,
    WriteConflict,
)
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckTxnStatus,
    Cleanup,
    CollectGarbage,
    Commit,
    ConditionalWrite,
    LockRange,
    PessimisticLock,
    PessimisticRollback,
    Prewrite,
    RangeMode,
    ResolveLock,
    TxnHeartBeat,
    WriteCommand,
)
from flaredb.txn.decision import Decision
from flaredb.txn.range_changes import Change, Finish, Place, Prolong, Release, as_operation
from flaredb.txn.range_records import END, RangeRecord, RangeRecords, interval_of, outside, to_stored
from flaredb.txn.range_view import PrewrittenView, RangeView, as_key_rows, deleting_lock, range_records_in
from flaredb.txn.read_leases import is_lease, last_ts_of
from flaredb.txn.requests import check_pessimistic_lock
from flaredb.txn.rows import (
    ABSENT,
    HEAD_BYTES,
    LOCK,
    SUFFIX_BYTES,
    decode_key,
    decode_lock,
    decode_version,
    encode_key,
    encode_lock,
    encode_version,
    version_key,
)
from flaredb.txn.versions import lock_on
from flaredb.txn.view import View

NAMED_LOCKS_MAX = 16
"""Locks on keys that one answer to a LockRange names."""

DecideKeys = Callable[[WriteCommand, View], Decision]
"""Decides a command by the rows of its keys."""


def is_range_lock(lock: LockInfo) -> bool:
    """Whether a lock that a command has met is that of a range."""
    return lock.for_update_ts == MAX_TS


# ---------------------------------------------------------------- taking a range lock


def decide_lock_range(command: LockRange, view: View, safe_point: int) -> Decision:
    """Lock a range. One that protects is placed before the locks on its keys are gone, so that no new ones come."""
    refusal = check_pessimistic_lock(command, safe_point)
    if refusal is not None:
        return _refused(refusal)
    records, start_ts, is_delete = range_records_in(view), command.start_ts, command.mode == RangeMode.DELETE
    start, end = interval_of(command.start_key, command.end_key)
    new = RangeRecord(start, end, command.mode, start_ts, 0, command.primary, command.lock_ttl).part(start, end)
    if new is None:
        return Decision([], PessimisticLockAnswer())
    near = records.deleting.overlapping(start, end) + records.protecting.overlapping(start, end)
    own = ((record.start, record.end) for record in near if record.start_ts == start_ts and record.kind >= command.mode)
    is_placed = not outside(new.start, end, own)
    if not is_placed and (obstacle := _obstacle(command, records, near, new)) is not None:
        return _refused(obstacle)
    held = [] if is_placed and is_delete else _locks_of_others(view, new)
    errors: list[TxnKeyError] = [Locked(lock) for lock in held[:NAMED_LOCKS_MAX]]
    if is_placed or (held and (is_delete or is_lease(new))):
        return Decision([], PessimisticLockAnswer(errors))
    awaited = tuple(sorted({lock.start_ts for lock in held}))
    lock = RangeRecord(new.start, end, command.mode, start_ts, 0, command.primary, command.lock_ttl, awaited)
    return Decision([as_operation(Place(to_stored(lock)))], PessimisticLockAnswer(errors))


def _refused(error: TxnKeyError) -> Decision:
    return Decision([], PessimisticLockAnswer([error]))


def _obstacle(
    command: LockRange, records: RangeRecords, near: list[RangeRecord], new: RangeRecord
) -> TxnKeyError | None:
    """What keeps the lock from being placed. A late duplicate of a range delete that has committed meets its fence."""
    start_ts = command.start_ts
    if command.mode == RangeMode.DELETE:
        for fence in records.fences.find(new.start, new.end, max(start_ts, command.for_update_ts)):
            key = decode_key(max(fence.start, new.start))
            reason = ConflictReason.OPTIMISTIC
            return WriteConflict(start_ts, fence.start_ts, fence.commit_ts, key, command.primary, reason)
    if command.is_behind_others and is_lease(new):  # also after the waiter has removed the last lease
        return Locked(new.info())
    shares = command.mode == RangeMode.SHARED and (
        not command.is_behind_others or any(record.start_ts == start_ts for record in records.protecting)
    )
    for record in near:
        if _excludes(record, start_ts) and not (shares and record.kind == RangeMode.SHARED):
            if (part := record.part(new.start, new.end)) is not None:
                return Locked(part.info())
    return None


def _excludes(record: RangeRecord, start_ts: int) -> bool:
    return record.start_ts != start_ts and start_ts not in record.awaited


def _locks_of_others(view: View, record: RangeRecord) -> list[LockInfo]:
    """The first locks of other transactions on keys of the range, and at least one of each transaction."""
    found: list[LockInfo] = []
    seen = {record.start_ts}
    for encoded, row in view.scan("txn-lock", record.start, None if record.end == END else record.end):
        lock = decode_lock(row)
        if lock.start_ts not in seen or (lock.start_ts != record.start_ts and len(found) < NAMED_LOCKS_MAX):
            seen.add(lock.start_ts)
            found.append(lock.info(decode_key(encoded)))
    return found


# ---------------------------------------------------------------- commands on keys


def decide_among_ranges(command: WriteCommand, view: RangeView, decide_keys: DecideKeys) -> Decision:
    """Decide a command on keys in a region that has range records."""
    if isinstance(command, CollectGarbage):
        return decide_keys(command, view.rows)  # it keeps the newest version of a key, which a tombstone may hide
    if isinstance(command, CheckTxnStatus | Cleanup | TxnHeartBeat):
        return _decide_on_primary(command, view, decide_keys)
    changes: list[Change] = []
    if isinstance(command, ConditionalWrite):
        decision = decide_keys(command, _LockersView(view, 0))  # no range lock is its own, or waits for it
    elif isinstance(command, Prewrite | PessimisticLock):
        decision = decide_keys(command, _LockersView(view, command.start_ts))
        if isinstance(decision.answer, PrewriteAnswer) and decision.answer.one_pc_commit_ts and decision.operations:
            changes = _releases(view.range_records, command.start_ts)
    elif isinstance(command, Commit | ResolveLock | BatchRollback):
        decision, changes = _decide_end(command, view, decide_keys)
    else:
        decision = decide_keys(command, view)
        if isinstance(command, PessimisticRollback) and command.for_update_ts == MAX_TS:
            changes = _releases(view.range_records, command.start_ts)
    decision.operations = [*_uncovering(view, decision.operations), *decision.operations, *map(as_operation, changes)]
    return decision


def _uncovering(view: RangeView, operations: list[Operation]) -> list[Operation]:
    """What must be stored before these operations, which rest on the rows that the view has made up."""
    if not view.range_records.tombstones:
        return []
    written = (each[2] for each in operations if each[1] == TXN_LATEST)
    keys = [key for key in written if any(view.range_records.tombstones.find(key, key + b"\x00"))]
    rows = view.rows.multi_get("txn-latest", keys) if keys else []
    made = (as_key_rows(view.range_records, key, row) for key, row in zip(keys, rows, strict=True))
    return [operation for some in made for operation in some if operation[1] != TXN_LATEST]


def _releases(records: RangeRecords, start_ts: int) -> list[Change]:
    return [Release(start_ts)] if any(record.start_ts == start_ts for record in records.protecting) else []


class _LockersView(RangeView):
    """What a transaction meets when it locks keys: others' range locks, and each fence as a record of kind LOCK."""

    __slots__ = ("_start_ts",)

    def __init__(self, view: RangeView, start_ts: int) -> None:
        super().__init__(view.rows, view.range_records)
        self._start_ts = start_ts

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        if cf == "txn-lock":
            return row if row is not None else self._range_lock(key)
        row = super()._shown(cf, key, row)
        encoded = key if cf == "txn-latest" else key[:-SUFFIX_BYTES]
        fence = max(self.range_records.fences.covering(encoded), key=lambda record: record.commit_ts, default=None)
        if fence is None:
            return row
        ts = fence.commit_ts
        if cf != "txn-latest":
            return (
                encode_version(LOCK, ts, fence.start_ts, ts) if row is None and key == version_key(encoded, ts) else row
            )
        kind, commit_ts, start_ts, newest_ts = ABSENT if row is None else decode_version(row)
        return encode_version(kind, commit_ts, start_ts, max(newest_ts, ts), (row or b"")[HEAD_BYTES:])

    def _range_lock(self, encoded: bytes) -> bytes | None:
        deleting = deleting_lock(self.range_records, encoded, None)
        for record in ([] if deleting is None else [deleting]) + self.range_records.protecting.covering(encoded):
            if _excludes(record, self._start_ts):
                return encode_lock(record.as_lock())
        return None


class _OneLockView(RangeView):
    """Shows a given lock on the only key of a command."""

    __slots__ = ("_lock",)

    def __init__(self, view: RangeView, lock: bytes) -> None:
        super().__init__(view.rows, view.range_records)
        self._lock = lock

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        return self._lock if cf == "txn-lock" else super()._shown(cf, key, row)


def _decide_on_primary(
    command: CheckTxnStatus | Cleanup | TxnHeartBeat, view: RangeView, decide_keys: DecideKeys
) -> Decision:
    """A primary that has no lock of its own may lie in a range that its transaction protects. That stands in for it."""
    key = command.key if isinstance(command, Cleanup) else command.primary_key
    start_ts = command.lock_ts if isinstance(command, CheckTxnStatus) else command.start_ts
    encoded = encode_key(key)
    own = [
        record
        for record in view.range_records.protecting.covering(encoded)
        if (record.start_ts, record.primary) == (start_ts, key)
    ]
    lock = lock_on(view, encoded) if own else None
    if not own or (lock is not None and lock.start_ts == start_ts):
        return decide_keys(command, view)
    longest = max(own, key=lambda record: record.ttl)
    decision = decide_keys(command, _OneLockView(view, encode_lock(longest.as_lock())))
    for at, operation in enumerate(decision.operations):
        if operation[1] == TXN_LOCK:
            change = Prolong(start_ts, decode_lock(operation[3]).ttl) if operation[0] == PUT_ROW else Release(start_ts)
            decision.operations[at] = as_operation(change)
    return decision


def _decide_end(
    command: Commit | ResolveLock | BatchRollback, view: RangeView, decide_keys: DecideKeys
) -> tuple[Decision, list[Change]]:
    """The decision on the keys, and the end of the range locks of its transactions in the whole region."""
    records = view.range_records
    if isinstance(command, ResolveLock):
        txns = command.txns
    else:
        txns = {command.start_ts: command.commit_ts if isinstance(command, Commit) else 0}
    keys = command.keys
    if any(
        txns.get(record.start_ts)
        for record in (*records.deleting, *records.fences.find(b"", END, min(txns, default=0)))
    ):
        keys = [key for key in keys if not _is_only_in_range(view, key, txns)]
    decision = decide_keys(command if keys is command.keys else replace(command, keys=keys), view)
    changes: list[Change] = []
    if getattr(decision.answer, "error", None) is None:
        deleting = {record.start_ts for record in records.deleting}
        for start_ts, commit_ts in txns.items():
            if start_ts in deleting and (commit_ts or _is_prewritten(view, command.keys, start_ts)):
                changes.append(Finish(start_ts, commit_ts))
            else:
                changes += _releases(records, start_ts)
    return decision, changes


def _is_only_in_range(view: RangeView, key: bytes, txns: dict[int, int]) -> bool:
    """Whether a key that is to be committed has no lock of its own, because its transaction deletes its range."""
    encoded = encode_key(key)
    lock = lock_on(view, encoded)
    if lock is not None and lock.start_ts in txns:
        return False
    deleting = deleting_lock(view.range_records, encoded, None)
    covering = ([] if deleting is None else [deleting]) + view.range_records.fences.covering(encoded)
    return any(txns.get(record.start_ts) for record in covering)


def _is_prewritten(view: RangeView, keys: list[bytes], start_ts: int) -> bool:
    """Whether the transaction has prewritten one of the keys. Only such a rollback is checked (doubts.py)."""
    shown = PrewrittenView(view.rows, view.range_records)
    locks = (lock_on(shown, encode_key(key)) for key in keys)
    return any(lock is not None and lock.start_ts == start_ts and not lock.is_pessimistic for lock in locks)


def honouring_leases(operations: list[Operation], records: RangeRecords, max_ts: int) -> list[Operation]:
    """A decision's operations without the end of a lease that still holds.

    If they change the range records, they also end all leases that are over. A writer so waits only once for dead
    holders.
    """
    if not any(operation[0] == CHANGE_RANGES for operation in operations):
        return operations
    ends = {as_operation(Release(record.start_ts)): record for record in records.protecting if is_lease(record)}
    others = [operation for operation in operations if operation[0] != CHANGE_RANGES or operation not in ends]
    return others + [end for end, record in ends.items() if max_ts > last_ts_of(record.start_ts)]
