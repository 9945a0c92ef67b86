"""Removing the tombstones that every read sees, with the rows that they hide (docs/design/txn.md#ranges)."""

from itertools import islice, takewhile

from flaredb.model.commands import DELETE_RANGE, TXN_HISTORY, TXN_LATEST, Operation
from flaredb.txn.answers import GarbageAnswer
from flaredb.txn.commands import CollectRange
from flaredb.txn.decision import Decision
from flaredb.txn.range_changes import Collect, as_operation
from flaredb.txn.range_records import END, RangeRecord, RangeRecords, interval_of, next_key
from flaredb.txn.range_view import RangeView, Row, as_key_rows
from flaredb.txn.rows import decode_key
from flaredb.txn.view import View

ROWS_MAX = 256
ROWS_BYTES_MAX = 256 * 1024
"""Rows that one command looks at where keys were written after the range delete. They are written in one log entry."""

COVERED_MAX = 16
"""Tombstones from which one command removes the part that a later one covers."""


def next_range(view: RangeView, safe_point: int) -> CollectRange | None:
    """The next command that removes range records up to the safe point; None: there are none."""
    oldest = _due(view.range_records, b"", END, safe_point, 1)
    if oldest:
        start, end = oldest[0].start, oldest[0].end
        if (cover := view.range_records.tombstones.newest(start, end, safe_point)) and cover.commit_ts > oldest[
            0
        ].commit_ts:
            start, end = cover.start, cover.end
        else:
            end = _first_part(view, start, end, safe_point)[1]
    elif (fence := next(view.range_records.fences.oldest_first(b"", END), None)) and fence.commit_ts <= safe_point:
        start, end = fence.start, next_key(fence.start)
    else:
        return None
    return CollectRange(safe_point, [decode_key(start)], b"" if end == END else decode_key(end))


def decide_collect_range(command: CollectRange, view: View) -> Decision:
    """Remove a part of the tombstones up to the safe point in the range.

    Where the newest of them covers others, the oldest of these just go: so rows are read once, however many
    tombstones lie over them. Otherwise the range is deleted physically if nothing was written there since, or else its
    keys get deletes of their own, which are collected like all others.
    """
    if not isinstance(view, RangeView):
        return Decision([], GarbageAnswer(0))
    (start, end), safe_point = interval_of(command.keys[0], command.end_key), command.safe_point
    operations: list[Operation] = []
    cover = view.range_records.tombstones.newest(start, end, safe_point)
    if cover is not None:
        start, end = max(start, cover.start), min(end, cover.end)
    if cover is not None and (covered := _due(view.range_records, start, end, cover.commit_ts - 1, COVERED_MAX)):
        safe_point = covered[-1].commit_ts
    elif cover is not None:
        rows, end = _first_part(view, start, end, safe_point)
        if rows is None:
            operations += [(DELETE_RANGE, cf, start, b"" if end == END else end) for cf in (TXN_LATEST, TXN_HISTORY)]
        else:
            due = RangeRecords([cover])
            operations += [operation for key, row in rows for operation in as_key_rows(due, key, row)]
    # It comes first: an entry that begins with a range deletion is a gap for watches.
    collect = as_operation(Collect(start, b"" if end == END else end, safe_point))
    return Decision([collect, *operations], GarbageAnswer(len(operations)))


def _due(records: RangeRecords, start: bytes, end: bytes, safe_point: int, count: int) -> list[RangeRecord]:
    """The oldest tombstones in an interval, up to the safe point."""
    oldest = islice(records.tombstones.oldest_first(start, end), count)
    return list(takewhile(lambda record: record.commit_ts <= safe_point, oldest))


def _first_part(view: RangeView, start: bytes, end: bytes, safe_point: int) -> tuple[list[Row] | None, bytes]:
    """The rows of the first part of an interval, or None if it can be deleted physically; and the end of that part."""
    parts = (part for record in view.range_records.trackers.covering(start) for part in record.unwritten())
    hidden_end = min(end, max((high for low, high in parts if low <= start), default=start))
    while start < hidden_end and (
        later := next(view.range_records.tombstones.find(start, hidden_end, safe_point), None)
    ):
        hidden_end = later.start
    rows, rows_end = ([], end) if hidden_end == end else _first_rows(view.rows, start, end)
    return (None, hidden_end) if hidden_end >= rows_end else (rows, rows_end)


def _first_rows(view: View, start: bytes, end: bytes) -> tuple[list[Row], bytes]:
    """The first rows of txn-latest in an interval, and up to where they are all."""
    rows = list(view.scan("txn-latest", start, None if end == END else end, limit=ROWS_MAX + 1))
    size_bytes = 0
    for at, (key, row) in enumerate(rows):
        if at == ROWS_MAX or size_bytes >= ROWS_BYTES_MAX:
            return rows[:at], key
        size_bytes += 3 * len(key) + len(row)
    return rows, end
