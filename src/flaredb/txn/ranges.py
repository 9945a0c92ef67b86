"""Commands without keys, which concern a whole region, in slices."""

from flaredb.model.grants import Prefixes
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.commands import MAX_TS, CollectGarbage, PessimisticRollback, RangeCommand, RangeMode, ResolveLock
from flaredb.txn.confined import bounds_of
from flaredb.txn.garbage import read_rows
from flaredb.txn.range_garbage import ROWS_MAX, next_range
from flaredb.txn.range_records import RangeRecord
from flaredb.txn.range_view import RangeView, range_records_in
from flaredb.txn.read_leases import is_lease
from flaredb.txn.rows import (
    SUFFIX_BYTES,
    decode_key,
    decode_keys,
    decode_lock,
    version_key,
    without_values,
)
from flaredb.txn.view import View

KEYS_MAX = 256
KEYS_BYTES_MAX = 256 * 1024
"""Keys of one slice, which are written in one log entry."""

READ_ROWS_MAX = 1_000
"""Rows that one slice reads, which takes about a millisecond."""

HISTORY_ROWS_MAX = 256
"""Rows in a slice of the history. Three steps find, decide and apply their deletion, in a millisecond or two each."""


@dataclass(slots=True)
class Slice:
    """Part of a command on a region."""

    command: RangeCommand | None
    """The command with the keys found, to be latched and decided like any other; None: there was nothing to do."""

    next_start: bytes | None
    """Where the next slice begins, to be passed as ``start``; None: the region is done."""

    rows: int = 0
    size_bytes: int = 0
    old_rows: int = 0
    """Of garbage collection: the rows that were read, the size of their values, and about how many will be removed."""


def next_slice(command: RangeCommand, view: View, start: bytes, end: bytes, among: Prefixes | None = None) -> Slice:
    """Find the next keys that ``command`` concerns, reading and returning a bounded number.

    ``start`` and ``end`` are bounds as PD knows them: first the region's, then ``next_start`` instead of ``start``.
    Apply each slice before you take the next. ``among``: locks on other keys than these are left alone.
    """
    if isinstance(command, CollectGarbage):
        return _garbage(command, view, start, end)
    keys: list[bytes] = []
    size_bytes = 0
    row_key = start
    rows = list(view.scan("txn-lock", start, end or None, limit=READ_ROWS_MAX))
    for row_key, row in rows:
        lock = decode_lock(row)
        if isinstance(command, ResolveLock):
            is_meant = lock.start_ts in command.txns
        else:
            is_meant = lock.start_ts == command.start_ts and lock.is_pessimistic
            is_meant = is_meant and lock.for_update_ts <= command.for_update_ts
        if is_meant and (among is None or among.has(decode_key(row_key))):
            keys.append(decode_key(row_key))
            size_bytes += len(row_key)
            if len(keys) == KEYS_MAX or size_bytes >= KEYS_BYTES_MAX:
                break
    is_over = len(rows) < READ_ROWS_MAX and (not rows or row_key == rows[-1][0])
    next_start = None if is_over else row_key + b"\x00"
    if is_over and not keys:
        records = (record for record in range_records_in(view).locks() if _ends(command, record))
        keys = [decode_key(record.start) for record in records if among is None or among.parts_of(*bounds_of(record))][
            :1
        ]
    if not keys:
        return Slice(None, next_start)
    if isinstance(command, ResolveLock):
        return Slice(ResolveLock(command.txns, keys, are_found=True), next_start)
    return Slice(PessimisticRollback(command.start_ts, command.for_update_ts, keys), next_start)


def _ends(command: ResolveLock | PessimisticRollback, record: RangeRecord) -> bool:
    if is_lease(record):  # it may have to stay, and would be found again and again
        return False
    if isinstance(command, ResolveLock):
        return record.start_ts in command.txns
    return record.start_ts == command.start_ts and record.kind != RangeMode.DELETE and command.for_update_ts == MAX_TS


def _garbage(command: CollectGarbage, view: View, start: bytes, end: bytes) -> Slice:
    """Find the keys with versions, rollback records or an expiry up to the safe point, garbage or not."""
    if isinstance(view, RangeView) and (of_range := next_range(view, command.safe_point)) is not None:
        count = ROWS_MAX  # so many rows may be read here, and again by the decision
        return Slice(of_range, start, rows=2 * count, old_rows=count)
    found: dict[bytes, int] = {}
    rows, is_over = read_rows(
        view.rows if isinstance(view, RangeView) else view, "txn-history", start, end, HISTORY_ROWS_MAX
    )
    old = version_key(b"", command.safe_point)[1:]  # older timestamps sort behind this one
    for row_key in without_values(rows):
        if row_key[-8:] >= old:
            encoded = row_key[:-SUFFIX_BYTES]
            found[encoded] = found.get(encoded, 0) + 1
    next_start = None if is_over else rows[-1][0] + b"\x00"
    if next_start is not None and found.get(rows[0][0][:-SUFFIX_BYTES]) == HISTORY_ROWS_MAX:
        next_start = start  # one key fills the slice, and has more: all but one of these rows will be gone
    part = CollectGarbage(command.safe_point, decode_keys(found)) if found else None
    return Slice(part, next_start, len(rows), sum([len(row) for _, row in rows]), sum(found.values()))
