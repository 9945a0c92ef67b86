"""Operations that lock, commit and roll back one key."""

from flaredb.model.commands import DELETE as DELETE_ROW
from flaredb.model.commands import PUT as PUT_ROW
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import Op
from flaredb.txn.rows import (
    DELETE,
    LOCK,
    PUT,
    PUT_EXPIRING,
    PUT_LONG,
    PUT_LONG_EXPIRING,
    SHORT_VALUE_BYTES_MAX,
    Lock,
    decode_version,
    encode_lock,
    encode_version,
    expiry_key,
    expiry_of,
    rollback_key,
    value_key,
    version_key,
)

_KINDS: dict[int, int] = {Op.PUT: PUT, Op.DELETE: DELETE, Op.LOCK: LOCK}


def put_lock(encoded: bytes, lock: Lock) -> Operation:
    """Write a lock."""
    return (PUT_ROW, TXN_LOCK, encoded, encode_lock(lock))


def store_long_value(encoded: bytes, lock: Lock) -> list[Operation]:
    """Give the value of a new lock a row of its own if it is long."""
    value = lock.value
    if value is None or len(value) <= SHORT_VALUE_BYTES_MAX:
        return []
    lock.value = None
    return [(PUT_ROW, TXN_HISTORY, value_key(encoded, lock.start_ts), value)]


def remove_lock(encoded: bytes) -> Operation:
    """Delete a lock and nothing else."""
    return (DELETE_ROW, TXN_LOCK, encoded)


def commit(encoded: bytes, lock: Lock, latest: bytes | None, commit_ts: int) -> list[Operation]:
    """Make the change of ``lock`` the version at ``commit_ts``. ``latest`` is the key's row in txn-latest.

    Does not remove the lock. A value that is stored apart stays where it is.
    """
    kind = _KINDS[lock.op]
    body = lock.value or b""
    if kind == PUT and lock.expires_ms:
        kind = PUT_LONG_EXPIRING if lock.value is None else PUT_EXPIRING
        body = lock.expires_ms.to_bytes(8, "big") + body
    elif kind == PUT and lock.value is None:
        kind = PUT_LONG
    newest = None if latest is None else decode_version(latest)
    newest_ts = commit_ts if newest is None else max(newest.newest_ts, commit_ts)
    row = encode_version(kind, commit_ts, lock.start_ts, newest_ts, body)
    if kind == LOCK:
        if latest is None:
            touched = encode_version(DELETE, 0, 0, newest_ts)
        else:
            touched = latest[:17] + newest_ts.to_bytes(8, "big") + latest[25:]
        return [_into_history(encoded, commit_ts, row), (PUT_ROW, TXN_LATEST, encoded, touched)]
    if newest is not None and newest.commit_ts > commit_ts:
        return [_into_history(encoded, commit_ts, row)]  # only wrong timestamps commit below an existing version
    operations: list[Operation] = [(PUT_ROW, TXN_LATEST, encoded, row)]
    if latest is not None and newest is not None and 0 < newest.commit_ts < commit_ts:
        operations.append(_into_history(encoded, newest.commit_ts, latest))
    elif kind == DELETE and (newest is None or not newest.commit_ts):
        operations.append(_into_history(encoded, commit_ts, row))  # GC finds deleted keys by their history
    if kind >= PUT_EXPIRING or (newest is not None and newest.kind >= PUT_EXPIRING):
        operations += _move_mark(encoded, expiry_of(latest), expiry_of(row))
    return operations


def _into_history(encoded: bytes, commit_ts: int, row: bytes) -> Operation:
    return (PUT_ROW, TXN_HISTORY, version_key(encoded, commit_ts), row)


def _move_mark(encoded: bytes, before_ms: int, after_ms: int) -> list[Operation]:
    """Keep the mark of a key at the expiry of its newest version."""
    operations: list[Operation] = []
    if before_ms and before_ms != after_ms:
        operations.append((DELETE_ROW, TXN_HISTORY, expiry_key(encoded, before_ms)))
    if after_ms and before_ms != after_ms:
        operations.append((PUT_ROW, TXN_HISTORY, expiry_key(encoded, after_ms), b""))
    return operations


def roll_back(encoded: bytes, lock: Lock | None, start_ts: int) -> list[Operation]:
    """Record that transaction ``start_ts`` can never commit the key, and remove its lock and value."""
    operations: list[Operation] = [(PUT_ROW, TXN_HISTORY, rollback_key(encoded, start_ts), b"")]
    if lock is not None:
        operations.append(remove_lock(encoded))
        if lock.op == Op.PUT and lock.value is None:
            operations.append((DELETE_ROW, TXN_HISTORY, value_key(encoded, start_ts)))
    return operations
