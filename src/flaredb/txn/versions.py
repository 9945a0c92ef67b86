"""Searches in the committed versions of one key, and what became of a transaction there."""

from flaredb.txn.commands import MAX_TS
from flaredb.txn.rows import (
    ABSENT,
    EXPIRING_HEAD_BYTES,
    HEAD_BYTES,
    LOCK,
    LONG_KINDS,
    PUT,
    PUT_EXPIRING,
    Lock,
    Version,
    decode_lock,
    decode_version,
    rollback_key,
    value_key,
    version_key,
    versions_end,
)
from flaredb.txn.view import View

ROLLED_BACK = -1
"""What :func:`outcome` returns instead of a commit_ts."""

UNKNOWN = 0
"""The same: the key has no record of the transaction."""


def lock_on(view: View, encoded: bytes) -> Lock | None:
    """The lock on a key."""
    row = view.get("txn-lock", encoded)
    return None if row is None else decode_lock(row)


def latest_version(view: View, encoded: bytes) -> Version:
    """The newest committed version of a key; ABSENT if there is none."""
    row = view.get("txn-latest", encoded)
    return ABSENT if row is None else decode_version(row)


def version_row(view: View, encoded: bytes, latest: bytes | None, ts: int) -> bytes | None:
    """The row of the version that a read at ``ts`` sees: ``latest``, the key's row in txn-latest, or an older one.

    Its value may have expired: see ``rows.has_value``.
    """
    if latest is None or int.from_bytes(latest[1:9], "big") <= ts:
        return latest
    first, end = version_key(encoded, ts), versions_end(encoded)
    for limit in (1, None):  # an engine reads ahead, and the first is nearly always the one
        row = None
        for _, row in view.scan("txn-history", first, end, limit=limit):
            if row[0] != LOCK:
                return row
        if row is None:
            break
    return None


def value_of(view: View, encoded: bytes, row: bytes | None) -> bytes | None:
    """The value of a version's row, expired or not; None if the key does not exist in that version."""
    if row is None:
        return None
    kind = row[0]
    if kind == PUT:
        return row[HEAD_BYTES:]
    if kind == PUT_EXPIRING:
        return row[EXPIRING_HEAD_BYTES:]
    if kind in LONG_KINDS:
        return long_value(view, encoded, int.from_bytes(row[9:17], "big"))
    return None


def long_value(view: View, encoded: bytes, start_ts: int) -> bytes:
    """The value that a transaction stored apart."""
    value = view.get("txn-history", value_key(encoded, start_ts))
    assert value is not None, f"the value of {encoded!r} from transaction {start_ts} is missing"
    return value


def value_of_lock(view: View, encoded: bytes, lock: Lock) -> bytes:
    """The value that a lock of Op.PUT will commit."""
    return long_value(view, encoded, lock.start_ts) if lock.value is None else lock.value


def outcome(view: View, encoded: bytes, latest: Version, start_ts: int, after_ts: int = 0) -> int:
    """What became of transaction ``start_ts`` on an unlocked key: its commit_ts, ROLLED_BACK or UNKNOWN.

    ``after_ts``: it is known not to have committed up to this later timestamp.
    """
    after_ts = after_ts or start_ts
    if latest.newest_ts > after_ts:
        if latest.start_ts == start_ts:
            return latest.commit_ts
        # Commits are not in the order of starts: the search goes on down to the transaction's own start.
        first, end = version_key(encoded, MAX_TS), version_key(encoded, after_ts)
        for _, row in view.scan("txn-history", first, end):
            version = decode_version(row)
            if version.start_ts == start_ts:
                return version.commit_ts
    return ROLLED_BACK if is_rolled_back(view, encoded, start_ts) else UNKNOWN


def is_rolled_back(view: View, encoded: bytes, start_ts: int) -> bool:
    """Whether the key has a rollback record of the transaction."""
    return view.get("txn-history", rollback_key(encoded, start_ts)) is not None


def newest_record(view: View, encoded: bytes, latest: Version) -> Version:
    """The newest committed record of a key, which may be of kind LOCK; ``latest`` is its version in txn-latest."""
    if latest.newest_ts == latest.commit_ts:
        return latest
    row = view.get("txn-history", version_key(encoded, latest.newest_ts))
    return latest if row is None else decode_version(row)
