"""Rewrites the rows of a region so that they say the same without its spans, for those who copy rows.

The result is what deletes of single keys would have left. Locks that only protect a range are left out.
See docs/design/txn.md#ranges.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK
from flaredb.txn.span_view import Row, as_key_rows, deletion_of, lock_for_readers
from flaredb.txn.spans import Spans


def changed_families(spans: Spans) -> list[int]:
    """The column families whose rows do not say all without these spans."""
    return [TXN_LOCK] * bool(spans.deleting) + [TXN_LATEST, TXN_HISTORY] * bool(spans.tombstones)


def rows_without_spans(spans: Spans, cf: int, rows: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    """The rows of a transactional column family, given the stored ones and those of ``txn-latest``.

    Pre: both are in key order. Post: so is the result. It holds a few rows at a time.
    """
    if cf == TXN_LATEST:
        return ((key, deletion_of(spans, key, row) or row) for key, row in rows)
    if cf == TXN_LOCK:
        return _locks(spans, rows, ((key, deletion_of(spans, key, row) or row) for key, row in latest))
    return _history(spans, rows, latest)


def _locks(spans: Spans, locks: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    for key, lock, version in _side_by_side(locks, latest):
        if (shown := lock_for_readers(spans, key, lock, version)) is not None:
            yield key, shown


def _history(spans: Spans, history: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    operations = (each for key, row in latest for each in as_key_rows(spans, key, row) if each[1] == TXN_HISTORY)
    changes = ((each[2], each[3] if each[0] == PUT else b"") for each in operations)  # no version is empty
    for key, stored, change in _side_by_side(history, changes):
        if change:
            yield key, change
        elif change is None and stored is not None:
            yield key, stored


def _side_by_side(left: Iterable[Row], right: Iterable[Row]) -> Iterator[tuple[bytes, bytes | None, bytes | None]]:
    """Each key of two ascending sequences of rows, with its value in either."""
    both = merge(((key, 0, value) for key, value in left), ((key, 1, value) for key, value in right))
    for key, found in groupby(both, itemgetter(0)):
        values = {side: value for _, side, value in found}
        yield key, values.get(0), values.get(1)
