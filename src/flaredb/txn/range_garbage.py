"""Removing the tombstones that every read sees, with the rows that they hide (ADR 68)."""

from __future__ import annotations

from flaredb.model.commands import DELETE_RANGE, TXN_HISTORY, TXN_LATEST, Operation
from flaredb.txn.answers import GarbageAnswer
from flaredb.txn.commands import CollectRange
from flaredb.txn.decision import Decision
from flaredb.txn.rows import decode_key
from flaredb.txn.span_changes import Collect, as_operation
from flaredb.txn.span_view import SpanView, as_key_rows
from flaredb.txn.spans import END, Spans, interval_of, next_key, outside
from flaredb.txn.view import View

ROWS_MAX = 256
ROWS_BYTES_MAX = 256 * 1024
"""Rows that one command looks at where keys were written after the range delete. They are written in one log entry."""


def next_range(view: SpanView, safe_point: int) -> CollectRange | None:
    """The next command that removes spans up to the safe point; None: there are none."""
    span = next((span for span in view.spans.tombstones if span.commit_ts <= safe_point), None)
    if span is None:
        fence = next((span for span in view.spans.fences if span.commit_ts <= safe_point), None)
        return None if fence is None else _command(fence.start, next_key(fence.start), safe_point)
    if not span.written or span.start < span.written[0][0]:
        return _command(*span.unwritten()[0], safe_point)
    return _command(span.start, _first_rows(view.rows, span.start, span.written[0][1])[1], safe_point)


def _command(start: bytes, end: bytes, safe_point: int) -> CollectRange:
    return CollectRange(safe_point, [decode_key(start)], b"" if end == END else decode_key(end))


def decide_collect_range(command: CollectRange, view: View) -> Decision:
    """Delete the range physically if nothing was written there since. Otherwise the keys get deletes of their own,
    which are collected like all others."""
    if not isinstance(view, SpanView):
        return Decision([], GarbageAnswer(0))
    start, end = interval_of(command.keys[0], command.end_key)
    due = [span for span in view.spans.tombstones.overlapping(start, end) if span.commit_ts <= command.safe_point]
    operations: list[Operation] = []
    if not outside(start, end, (part for span in due for part in span.unwritten())):
        operations += [(DELETE_RANGE, cf, start, b"" if end == END else end) for cf in (TXN_LATEST, TXN_HISTORY)]
    elif due:
        rows, end = _first_rows(view.rows, start, end)
        spans = Spans(due)
        operations += [operation for key, row in rows for operation in as_key_rows(spans, key, row)]
    # It comes first: an entry that begins with a range deletion is a gap for watches.
    collect = as_operation(Collect(start, b"" if end == END else end, command.safe_point))
    return Decision([collect, *operations], GarbageAnswer(len(operations)))


def _first_rows(view: View, start: bytes, end: bytes) -> tuple[list[tuple[bytes, bytes]], bytes]:
    """The first rows of txn-latest in an interval, and up to where they are all."""
    rows = list(view.scan("txn-latest", start, None if end == END else end, limit=ROWS_MAX + 1))
    size_bytes = 0
    for at, (key, row) in enumerate(rows):
        if at == ROWS_MAX or size_bytes >= ROWS_BYTES_MAX:
            return rows[:at], key
        size_bytes += 3 * len(key) + len(row)
    return rows, end
