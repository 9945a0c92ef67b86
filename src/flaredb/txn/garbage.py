"""Removing versions and records that no read at or above the safe point needs."""

from __future__ import annotations

from flaredb.model.commands import DELETE as DELETE_ROW
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, Operation
from flaredb.txn.answers import GarbageAnswer
from flaredb.txn.commands import CollectGarbage
from flaredb.txn.decision import Decision
from flaredb.txn.rows import (
    ABSENT,
    DELETE,
    LOCK,
    LONG_KINDS,
    decode_version,
    encode_key,
    expiry_key,
    expiry_of,
    has_value,
    rollback_key,
    value_key,
    version_key,
    versions_end,
)
from flaredb.txn.view import View

KEY_ROWS_MAX = 1_000
"""Versions that one command removes of one key, the oldest first. The same for rollback records."""

KEYS_BYTES_MAX = 1024 * 1024
"""Size of the keys that one command removes, because they are written in one log entry. The next round goes on."""


def decide_garbage(command: CollectGarbage, view: View) -> Decision:
    """Remove the garbage of each key."""
    operations: list[Operation] = []
    left_bytes = KEYS_BYTES_MAX
    for key in command.keys:
        encoded = encode_key(key)
        rows_max = min(KEY_ROWS_MAX, left_bytes // len(encoded))
        if rows_max <= 0:
            break
        found = _old_versions(view, encoded, command.safe_point, rows_max)
        first, end = rollback_key(encoded, command.safe_point - 1), rollback_key(encoded, 0) + b"\x00"
        for row_key, _ in _oldest(view, first, end, rows_max):
            found.append((DELETE_ROW, TXN_HISTORY, row_key))
        operations += found
        left_bytes -= len(found) * len(encoded)
    return Decision(operations, GarbageAnswer(len(operations)))


def _oldest(view: View, first: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
    """The last rows of a range of the history, the last one first.

    A reverse scan that finds too few passes over all deleted rows before the range: those of the keys just collected.
    """
    rows = list(view.scan("txn-history", first, end, limit=limit + 1))
    if len(rows) <= limit:
        return rows[::-1]
    return list(view.scan("txn-history", first, end, reverse=True, limit=limit))


def _old_versions(view: View, encoded: bytes, safe_point: int, rows_max: int) -> list[Operation]:
    """Delete the versions that no read sees any more. Older ones go first, so that none comes back to light."""
    operations: list[Operation] = []
    row = view.get("txn-latest", encoded)
    latest = ABSENT if row is None else decode_version(row)
    first, end = version_key(encoded, safe_point), versions_end(encoded)
    found = _oldest(view, first, end, rows_max + 1)
    is_all = len(found) <= rows_max
    old = found[:rows_max]
    kept = next((row_key for row_key, old_row in reversed(old) if old_row[0] != LOCK), None)
    """The newest of them. A read at the safe point sees it, unless it has no value then or txn-latest is as old."""
    for row_key, old_row in old:
        # A newer delete is found by this row only, so it stays although it has no value.
        is_unneeded = latest.commit_ts <= safe_point or not (has_value(old_row, safe_point) or latest.kind == DELETE)
        if row_key == kept and not (is_all and is_unneeded):
            continue
        operations.append((DELETE_ROW, TXN_HISTORY, row_key))
        operations += _long_value(encoded, old_row)
    if row is not None and is_all and latest.newest_ts <= safe_point and not has_value(row, safe_point):
        operations.append((DELETE_ROW, TXN_LATEST, encoded))
        operations += _long_value(encoded, row)
        if expires_ms := expiry_of(row):
            operations.append((DELETE_ROW, TXN_HISTORY, expiry_key(encoded, expires_ms)))
    return operations


def _long_value(encoded: bytes, row: bytes) -> list[Operation]:
    """Delete the value of a version if it is stored apart."""
    if row[0] not in LONG_KINDS:
        return []
    return [(DELETE_ROW, TXN_HISTORY, value_key(encoded, decode_version(row).start_ts))]
