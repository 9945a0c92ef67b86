"""Rewrites the rows of a region so that they say the same without its range records, for those who copy rows.

The result is what deletes of single keys would have left. Locks that only protect a range are left out.
See docs/design/txn.md#ranges.
"""

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_view import Row, as_key_rows, deletion_of, lock_for_readers


def changed_families(records: RangeRecords) -> list[int]:
    """The column families whose rows do not say all without these range records."""
    return [TXN_LOCK] * bool(records.deleting) + [TXN_LATEST, TXN_HISTORY] * bool(records.tombstones)


def rows_without_ranges(records: RangeRecords, cf: int, rows: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    """The rows of a transactional column family, given the stored ones and those of ``txn-latest``.

    Pre: both are in key order. Post: so is the result. It holds a few rows at a time.
    """
    if cf == TXN_LATEST:
        return ((key, deletion_of(records, key, row) or row) for key, row in rows)
    if cf == TXN_LOCK:
        return _locks(records, rows, ((key, deletion_of(records, key, row) or row) for key, row in latest))
    return _history(records, rows, latest)


def _locks(records: RangeRecords, locks: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    for key, lock, version in _side_by_side(locks, latest):
        if (shown := lock_for_readers(records, key, lock, version)) is not None:
            yield key, shown


def _history(records: RangeRecords, history: Iterable[Row], latest: Iterable[Row]) -> Iterator[Row]:
    operations = (each for key, row in latest for each in as_key_rows(records, key, row) if each[1] == TXN_HISTORY)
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
