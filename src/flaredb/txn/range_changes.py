"""How log entries change a region's range records. Every replica does the same, from the entry and these alone.

The changes name transactions, not rows. So those that end a lock need no latch: they can come in any order, and twice.
See docs/design/txn.md#ranges.
"""

from collections.abc import Sequence
from itertools import islice, takewhile

import msgspec
from msgspec.structs import replace

from flaredb.model.commands import CHANGE_RANGES, PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import RangeMode
from flaredb.txn.range_lists import committed_in_list, fragmented
from flaredb.txn.range_records import (
    END,
    FENCE,
    NO_RANGE_RECORDS,
    TOMBSTONE,
    Interval,
    RangeRecord,
    RangeRecords,
    from_stored,
    joined,
    outside,
)
from flaredb.txn.rows import split_key

PIECES_MAX = 4
"""Tombstones that one range delete leaves in a region."""

COLLECTED_FENCES_MAX = 64
"""Fragments of fences that one change removes."""


class Place(msgspec.Struct, array_like=True, tag=1):
    """Add a lock, in its stored form. It is joined with those of its transaction and mode that it touches."""

    lock: RangeRecord


class Prolong(msgspec.Struct, array_like=True, tag=2):
    """Raise the time to live of a transaction's locks."""

    start_ts: int
    ttl: int


class Release(msgspec.Struct, array_like=True, tag=3):
    """Remove the locks by which a transaction protects ranges."""

    start_ts: int


class Finish(msgspec.Struct, array_like=True, tag=4):
    """Remove all locks of a transaction. Its range deletes become tombstones, unless ``commit_ts`` is 0."""

    start_ts: int
    commit_ts: int


class Collect(msgspec.Struct, array_like=True, tag=5):
    """Remove the part [start, end) of the tombstones up to the safe point, where no row needs them; and such fences."""

    start: bytes
    end: bytes
    """Empty: no bound."""
    safe_point: int


class Fragment(msgspec.Struct, array_like=True, tag=6):
    """Turn the list that 0.4 stored into fragments. It is the first operation of its entry."""


Change = Place | Prolong | Release | Finish | Collect | Fragment

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Change).decode


def as_operation(change: Change) -> Operation:
    """The change as part of a log entry."""
    return (CHANGE_RANGES, TXN_LOCK, b"", _encode(change))


FRAGMENT = as_operation(Fragment())


def fragmenting(records: RangeRecords | None) -> list[Operation]:
    """What the next log entry begins with. Only a new range delete needs fragments."""
    return [FRAGMENT] if records is not None and not records.is_fragmented and records.deleting else []


def ends_locks(operation: Operation) -> bool:
    """Whether those who wait for a range lock should look again after this operation."""
    return operation[0] == CHANGE_RANGES and isinstance(_decode(operation[3]), Release | Finish)


def deletes_range(operation: Operation) -> bool:
    """Whether this operation prewrites or commits a range delete."""
    change = _decode(operation[3]) if operation[0] == CHANGE_RANGES else None
    if isinstance(change, Place):
        return change.lock.kind == RangeMode.DELETE
    return isinstance(change, Finish) and change.commit_ts > 0


def after_operations(records: RangeRecords | None, operations: Sequence[Operation]) -> RangeRecords | None:
    """The range records after a log entry; the same object if it leaves them as they are."""
    written: set[bytes] = set()
    for operation in operations:
        if operation[0] == PUT:
            if operation[1] in (TXN_LATEST, TXN_HISTORY):
                written.add(split_key(operation[1], operation[2]))
        elif operation[0] == CHANGE_RANGES:
            records = _changed(_with_written(records, written) or NO_RANGE_RECORDS, _decode(operation[3])) or None
    return _with_written(records, written)


def without_deletes(records: RangeRecords | None, hole: Interval) -> RangeRecords | None:
    """The range records after all rows of an interval were removed or restored: no range delete concerns what is there
    now."""
    if records is None:
        return None
    cut = [*records.deleting.find(*hole), *records.tombstones.find(*hole)]
    left = [part for record in cut for part in record.without([hole])]
    for fence in records.fences.find(*hole) if records.is_fragmented else ():
        inside = max(fence.start, hole[0]), min(fence.end, hole[1])
        left.append(replace(fence, written=joined([*fence.written, inside])))
    return records.changed(cut, left) or None


def merged(target: RangeRecords | None, source: RangeRecords) -> RangeRecords:
    """The range records of two regions that become one."""
    if target is None:
        return source
    if target.is_fragmented or source.is_fragmented:
        target, source = fragmented(target), fragmented(source)
    return target.changed((), source.all())


def _with_written(records: RangeRecords | None, written: set[bytes]) -> RangeRecords | None:
    """Note the keys in the range deletes that have them, and empty ``written``."""
    keys = sorted(written)
    written.clear()
    if records is None or not keys:
        return records
    near = [*records.deleting.holding(keys), *records.trackers.holding(keys)]
    return records.changed((), [new for record in near if (new := record.with_written(keys)) is not record])


def _changed(records: RangeRecords, change: Change) -> RangeRecords:
    if isinstance(change, Fragment):
        return fragmented(records)
    if isinstance(change, Place):
        return _placed(records, from_stored(change.lock))
    if isinstance(change, Collect):
        return _collected(records, (change.start, change.end or END), change.safe_point)
    own = [record for record in records.locks() if record.start_ts == change.start_ts]
    if isinstance(change, Prolong):
        return records.changed((), [replace(record, ttl=max(record.ttl, change.ttl)) for record in own])
    if isinstance(change, Release):
        return records.changed([record for record in own if record.kind != RangeMode.DELETE], ())
    records = records.changed(own, ())
    for lock in own if change.commit_ts else ():
        if lock.kind == RangeMode.DELETE:
            records = (_committed if records.is_fragmented else committed_in_list)(records, lock, change.commit_ts)
    return records


def _placed(records: RangeRecords, new: RangeRecord) -> RangeRecords:
    touched = []
    for record in records.locks():
        if (
            (record.kind, record.start_ts) != (new.kind, new.start_ts)
            or record.end < new.start
            or new.end < record.start
        ):
            continue
        touched.append(record)
        new = replace(
            new,
            start=min(record.start, new.start),
            end=max(record.end, new.end),
            ttl=max(record.ttl, new.ttl),
            awaited=tuple(sorted({*record.awaited, *new.awaited})),
            written=joined([*record.written, *new.written]),
        )
    return records.changed(touched, [new])


def _committed(records: RangeRecords, lock: RangeRecord, commit_ts: int) -> RangeRecords:
    """Let the fence of a range delete replace the earlier ones in its range, and add its tombstones.

    None is needed where nothing was written since an earlier range delete. So a log that is trimmed from its first key
    again and again has one fence, and tombstones side by side.
    """
    earlier = records.fences.overlapping(lock.start, lock.end)
    filled = outside(lock.start, lock.end, (part for fence in earlier for part in fence.unwritten()))
    added = [RangeRecord(start, end, TOMBSTONE, lock.start_ts, commit_ts) for start, end in joined(filled, PIECES_MAX)]
    added += [part for fence in earlier for part in fence.without([(lock.start, lock.end)])]
    added.append(RangeRecord(lock.start, lock.end, FENCE, lock.start_ts, commit_ts, written=lock.written))
    return records.changed(earlier, added)


def _collected(records: RangeRecords, hole: Interval, safe_point: int) -> RangeRecords:
    cut = list(takewhile(lambda record: record.commit_ts <= safe_point, records.tombstones.oldest_first(*hole)))
    records = records.changed(cut, [part for record in cut for part in record.without([hole])])
    count = None
    if records.is_fragmented:  # a fence tells where the tombstones up to it hide all rows, so it stays as long as they
        oldest = next(records.tombstones.oldest_first(b"", END), None)
        count, safe_point = COLLECTED_FENCES_MAX, min(safe_point, oldest.commit_ts - 1) if oldest else safe_point
    due = takewhile(lambda record: record.commit_ts <= safe_point, records.fences.oldest_first(b"", END))
    return records.changed(list(islice(due, count)), ())
