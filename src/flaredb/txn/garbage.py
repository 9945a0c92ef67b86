"""Removing versions and records that no read at or above the safe point needs."""

from flaredb.model.commands import DELETE as DELETE_ROW
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, Operation
from flaredb.txn.answers import GarbageAnswer
from flaredb.txn.commands import CollectGarbage, CollectScattered
from flaredb.txn.decision import Decision
from flaredb.txn.rows import (
    ABSENT,
    DELETE,
    LOCK,
    LONG_KINDS,
    SUFFIX_BYTES,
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
"""Size of the keys that one command removes, because they are written in one log entry."""

READ_BYTES_MAX = 1024 * 1024
"""A read of the history also ends after long values of this size: the engine reads them even for their keys alone."""

NEAR_ROWS = 16
NEAR_ROWS_MAX = 512
"""One scan reads the history of all keys of a command, but only so many rows for each key, and in all."""

Rows = list[tuple[bytes, bytes]]


def read_rows(view: View, cf: str, start: bytes, end: bytes, limit: int) -> tuple[Rows, bool]:
    """The first rows of a range, and whether they are all."""
    rows = []
    left_bytes = READ_BYTES_MAX
    for row in view.scan(cf, start, end or None, limit=limit):
        rows.append(row)
        left_bytes -= len(row[1])
        if left_bytes <= 0:
            return rows, False
    return rows, len(rows) < limit


def decide_garbage(command: CollectGarbage, view: View) -> Decision:
    """Remove the garbage of each key. Pre: there is one.

    One scan finds the rows of neighbouring keys. Keys that it does not reach need scans of their own.
    """
    keys, safe_point = [encode_key(key) for key in command.keys], command.safe_point
    old_versions = version_key(b"", safe_point), versions_end(b"")
    old_rollbacks = rollback_key(b"", safe_point - 1), rollback_key(b"", 0) + b"\x00"

    def read_near(first: bytes, last: bytes, limit: int) -> tuple[bytes, dict[bytes, Rows], dict[bytes, Rows]]:
        end = last + old_rollbacks[1]
        near, is_all = read_rows(view, "txn-history", first + old_versions[0], end, limit)
        reached = end if is_all else near[-1][0][:-SUFFIX_BYTES]
        return reached, _by_key(near, *old_versions), _by_key(near, *old_rollbacks)

    are_scattered = isinstance(command, CollectScattered)
    if not are_scattered:
        reached, near_versions, near_rollbacks = read_near(
            min(keys), max(keys), min(NEAR_ROWS * len(keys), NEAR_ROWS_MAX)
        )
    operations: list[Operation] = []
    left_bytes, has_more = KEYS_BYTES_MAX, False
    for encoded, latest in zip(keys, view.multi_get("txn-latest", keys), strict=True):
        rows_max = min(KEY_ROWS_MAX, left_bytes // len(encoded))
        if rows_max <= 0 or (are_scattered and len(operations) >= KEY_ROWS_MAX):
            has_more = True
            break
        if are_scattered:
            reached, near_versions, near_rollbacks = read_near(encoded, encoded, NEAR_ROWS)
        if encoded < reached:
            versions, rollbacks = near_versions.get(encoded, []), near_rollbacks.get(encoded, [])
        else:
            versions = _oldest(view, encoded + old_versions[0], encoded + old_versions[1], rows_max + 1)
            rollbacks = _oldest(view, encoded + old_rollbacks[0], encoded + old_rollbacks[1], rows_max)
        has_more |= len(versions) > rows_max or len(rollbacks) >= rows_max
        found = _old_versions(encoded, latest, versions[:rows_max], len(versions) <= rows_max, safe_point)
        for row_key, _ in rollbacks[:rows_max]:
            found.append((DELETE_ROW, TXN_HISTORY, row_key))
        operations += found
        left_bytes -= len(found) * len(encoded)
    return Decision(operations, GarbageAnswer(len(operations), has_more))


def _by_key(rows: Rows, first: bytes, end: bytes) -> dict[bytes, Rows]:
    """The rows of each encoded key whose suffixes are in [first, end), the last one first."""
    found: dict[bytes, Rows] = {}
    for row in reversed(rows):
        if first <= row[0][-SUFFIX_BYTES:] < end:
            found.setdefault(row[0][:-SUFFIX_BYTES], []).append(row)
    return found


def _oldest(view: View, first: bytes, end: bytes, limit: int) -> Rows:
    """The last rows of a range of the history, the last one first.

    A reverse scan that finds too few passes over all deleted rows before the range: those of the keys just collected.
    """
    rows = list(view.scan("txn-history", first, end, limit=limit + 1))
    if len(rows) <= limit:
        return rows[::-1]
    return list(view.scan("txn-history", first, end, reverse=True, limit=limit))


def _old_versions(encoded: bytes, row: bytes | None, old: Rows, is_all: bool, safe_point: int) -> list[Operation]:
    """Delete the versions that no read sees any more. Older ones go first, so that none comes back to light.

    ``row`` is that of txn-latest. ``old`` are the oldest versions; ``is_all``: there is no other up to the safe point.
    """
    operations: list[Operation] = []
    latest = ABSENT if row is None else decode_version(row)
    kept = None
    """The newest of them. A read at the safe point sees it, unless it has no value then or txn-latest is as old."""
    if not is_all or latest.commit_ts > safe_point:
        kept = next((row_key for row_key, old_row in reversed(old) if old_row[0] != LOCK), None)
    if kept is None and old and latest.kind == DELETE and latest.newest_ts > safe_point:
        kept = old[-1][0]
    for row_key, old_row in old:
        # A delete that cannot go yet is found by this row only, so it stays although it has no value.
        if row_key == kept and (not is_all or has_value(old_row, safe_point) or latest.kind == DELETE):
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
