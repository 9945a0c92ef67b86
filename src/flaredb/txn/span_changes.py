"""How log entries change a region's spans. Every replica does the same, from the entry and the spans alone.

The changes name transactions, not rows. So those that end a lock need no latch: they can come in any order, and twice.
See docs/design/txn.md#ranges.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice, takewhile

import msgspec
from msgspec.structs import replace

from flaredb.model.commands import CHANGE_SPANS, PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import RangeMode
from flaredb.txn.rows import split_key
from flaredb.txn.span_lists import committed_in_list, fragmented
from flaredb.txn.spans import END, FENCE, NO_SPANS, TOMBSTONE, Interval, Span, Spans, from_stored, joined, outside

PIECES_MAX = 4
"""Tombstones that one range delete leaves in a region."""

COLLECTED_FENCES_MAX = 64
"""Fragments of fences that one change removes."""


class Place(msgspec.Struct, array_like=True, tag=1):
    """Add a lock, in its stored form. It is joined with those of its transaction and mode that it touches."""

    lock: Span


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
    return (CHANGE_SPANS, TXN_LOCK, b"", _encode(change))


FRAGMENT = as_operation(Fragment())


def fragmenting(spans: Spans | None) -> list[Operation]:
    """What the next log entry begins with. Only a new range delete needs fragments."""
    return [FRAGMENT] if spans is not None and not spans.is_fragmented and spans.deleting else []


def ends_locks(operation: Operation) -> bool:
    """Whether those who wait for a range lock should look again after this operation."""
    return operation[0] == CHANGE_SPANS and isinstance(_decode(operation[3]), Release | Finish)


def deletes_range(operation: Operation) -> bool:
    """Whether this operation prewrites or commits a range delete."""
    change = _decode(operation[3]) if operation[0] == CHANGE_SPANS else None
    if isinstance(change, Place):
        return change.lock.kind == RangeMode.DELETE
    return isinstance(change, Finish) and change.commit_ts > 0


def after_operations(spans: Spans | None, operations: Sequence[Operation]) -> Spans | None:
    """The spans after a log entry; the same object if it leaves them as they are."""
    written: set[bytes] = set()
    for operation in operations:
        if operation[0] == PUT:
            if operation[1] in (TXN_LATEST, TXN_HISTORY):
                written.add(split_key(operation[1], operation[2]))
        elif operation[0] == CHANGE_SPANS:
            spans = _changed(_with_written(spans, written) or NO_SPANS, _decode(operation[3])) or None
    return _with_written(spans, written)


def without_deletes(spans: Spans | None, hole: Interval) -> Spans | None:
    """The spans after all rows of an interval were removed or restored: no range delete concerns what is there now."""
    if spans is None:
        return None
    cut = [*spans.deleting.find(*hole), *spans.tombstones.find(*hole)]
    left = [part for span in cut for part in span.without([hole])]
    for fence in spans.fences.find(*hole) if spans.is_fragmented else ():
        inside = max(fence.start, hole[0]), min(fence.end, hole[1])
        left.append(replace(fence, written=joined([*fence.written, inside])))
    return spans.changed(cut, left) or None


def merged(target: Spans | None, source: Spans) -> Spans:
    """The spans of two regions that become one."""
    if target is None:
        return source
    if target.is_fragmented or source.is_fragmented:
        target, source = fragmented(target), fragmented(source)
    return target.changed((), source.all())


def _with_written(spans: Spans | None, written: set[bytes]) -> Spans | None:
    """Note the keys in the range deletes that have them, and empty ``written``."""
    keys = sorted(written)
    written.clear()
    if spans is None or not keys:
        return spans
    near = [*spans.deleting.holding(keys), *spans.trackers.holding(keys)]
    return spans.changed((), [new for span in near if (new := span.with_written(keys)) is not span])


def _changed(spans: Spans, change: Change) -> Spans:
    if isinstance(change, Fragment):
        return fragmented(spans)
    if isinstance(change, Place):
        return _placed(spans, from_stored(change.lock))
    if isinstance(change, Collect):
        return _collected(spans, (change.start, change.end or END), change.safe_point)
    own = [span for span in spans.locks() if span.start_ts == change.start_ts]
    if isinstance(change, Prolong):
        return spans.changed((), [replace(span, ttl=max(span.ttl, change.ttl)) for span in own])
    if isinstance(change, Release):
        return spans.changed([span for span in own if span.kind != RangeMode.DELETE], ())
    spans = spans.changed(own, ())
    for lock in own if change.commit_ts else ():
        if lock.kind == RangeMode.DELETE:
            spans = (_committed if spans.is_fragmented else committed_in_list)(spans, lock, change.commit_ts)
    return spans


def _placed(spans: Spans, new: Span) -> Spans:
    touched = []
    for span in spans.locks():
        if (span.kind, span.start_ts) != (new.kind, new.start_ts) or span.end < new.start or new.end < span.start:
            continue
        touched.append(span)
        new = replace(
            new,
            start=min(span.start, new.start),
            end=max(span.end, new.end),
            ttl=max(span.ttl, new.ttl),
            awaited=tuple(sorted({*span.awaited, *new.awaited})),
            written=joined([*span.written, *new.written]),
        )
    return spans.changed(touched, [new])


def _committed(spans: Spans, lock: Span, commit_ts: int) -> Spans:
    """Let the fence of a range delete replace the earlier ones in its range, and add its tombstones.

    None is needed where nothing was written since an earlier range delete. So a log that is trimmed from its first key
    again and again has one fence, and tombstones side by side.
    """
    earlier = spans.fences.overlapping(lock.start, lock.end)
    filled = outside(lock.start, lock.end, (part for fence in earlier for part in fence.unwritten()))
    added = [Span(start, end, TOMBSTONE, lock.start_ts, commit_ts) for start, end in joined(filled, PIECES_MAX)]
    added += [part for fence in earlier for part in fence.without([(lock.start, lock.end)])]
    added.append(Span(lock.start, lock.end, FENCE, lock.start_ts, commit_ts, written=lock.written))
    return spans.changed(earlier, added)


def _collected(spans: Spans, hole: Interval, safe_point: int) -> Spans:
    cut = list(takewhile(lambda span: span.commit_ts <= safe_point, spans.tombstones.oldest_first(*hole)))
    spans = spans.changed(cut, [part for span in cut for part in span.without([hole])])
    count = None
    if spans.is_fragmented:  # a fence tells where the tombstones up to it hide all rows, so it stays as long as they
        oldest = next(spans.tombstones.oldest_first(b"", END), None)
        count, safe_point = COLLECTED_FENCES_MAX, min(safe_point, oldest.commit_ts - 1) if oldest else safe_point
    due = takewhile(lambda span: span.commit_ts <= safe_point, spans.fences.oldest_first(b"", END))
    return spans.changed(list(islice(due, count)), ())
