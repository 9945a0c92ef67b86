"""How log entries change a region's spans (ADR 68). Every replica does the same, from the entry and the spans alone.

The changes name transactions, not rows. So those that end a lock need no latch: they can come in any order, and twice.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from flaredb.model.commands import CHANGE_SPANS, PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import RangeMode
from flaredb.txn.rows import split_key
from flaredb.txn.spans import (
    END,
    FENCE,
    NO_SPANS,
    TOMBSTONE,
    Interval,
    Span,
    Spans,
    from_stored,
    joined,
    spans_of,
)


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
    """Remove the fences up to the safe point, and of such tombstones the part [start, end), which hides no row now."""

    start: bytes
    end: bytes
    """Empty: no bound."""
    safe_point: int


Change = Place | Prolong | Release | Finish | Collect

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Change).decode


def as_operation(change: Change) -> Operation:
    """The change as part of a log entry."""
    return (CHANGE_SPANS, TXN_LOCK, b"", _encode(change))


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
            spans = spans_of(_changed(_with_written(spans, written) or NO_SPANS, _decode(operation[3])))
    return _with_written(spans, written)


def without_deletes(spans: Spans | None, hole: Interval) -> Spans | None:
    """The spans after all rows of an interval were removed or restored: no range delete concerns what is there now."""
    cut = [*spans.deleting.overlapping(*hole), *spans.tombstones.overlapping(*hole)] if spans is not None else []
    if spans is None or not cut:
        return spans
    gone = set(map(id, cut))
    kept = [span for span in spans.all() if id(span) not in gone]
    return spans_of(kept + [part for span in cut for part in span.without([hole])])


def _with_written(spans: Spans | None, written: set[bytes]) -> Spans | None:
    """Note the keys in the range deletes that have them, and empty ``written``."""
    keys = sorted(written)
    written.clear()
    if spans is None or not keys:
        return spans
    bounds = keys[0], keys[-1] + b"\x00"
    near = [*spans.deleting.overlapping(*bounds), *spans.tombstones.overlapping(*bounds)]
    changed = {id(span): new for span in near if (new := span.with_written(keys)) is not span}
    return Spans([changed.get(id(span), span) for span in spans.all()]) if changed else spans


def _changed(spans: Spans, change: Change) -> list[Span]:
    if isinstance(change, Place):
        return _placed(spans, from_stored(change.lock))
    if isinstance(change, Collect):
        hole, safe_point = (change.start, change.end or END), change.safe_point
        parts = (span.without([hole]) if span.commit_ts <= safe_point else [span] for span in spans.tombstones)
        fences = [span for span in spans.fences if span.commit_ts > safe_point]
        return [*spans.locks(), *(part for some in parts for part in some), *fences]
    ended = [*spans.tombstones, *spans.fences]
    if isinstance(change, Prolong):
        own = change.start_ts
        return ended + [replace(s, ttl=max(s.ttl, change.ttl)) if s.start_ts == own else s for s in spans.locks()]
    others = [span for span in spans.protecting if span.start_ts != change.start_ts]
    if isinstance(change, Release):
        return [*ended, *others, *spans.deleting]
    for lock in spans.deleting:
        if lock.start_ts != change.start_ts:
            others.append(lock)
        elif change.commit_ts:
            ended = _committed(ended, lock, change.commit_ts)
    return ended + others


def _placed(spans: Spans, new: Span) -> list[Span]:
    kept = []
    for span in spans.all():
        if (span.kind, span.start_ts) != (new.kind, new.start_ts) or span.end < new.start or new.end < span.start:
            kept.append(span)
            continue
        new = replace(
            new,
            start=min(span.start, new.start),
            end=max(span.end, new.end),
            ttl=max(span.ttl, new.ttl),
            awaited=tuple(sorted({*span.awaited, *new.awaited})),
            written=joined([*span.written, *new.written]),
        )
    return [*kept, new]


def _committed(ended: list[Span], lock: Span, commit_ts: int) -> list[Span]:
    """Add the tombstone and the fence of a range delete to the earlier ones.

    Where an earlier tombstone hides all rows already, none is added. So a log that is trimmed from its first key again
    and again has tombstones side by side, not on top of each other.
    """
    assert lock.kind == RangeMode.DELETE
    earlier = (span.part(lock.start, lock.end) for span in ended if span.kind == TOMBSTONE)
    emptied = [(part.start, part.end) for part in earlier if part is not None and not part.written]
    tombstone = Span(lock.start, lock.end, TOMBSTONE, lock.start_ts, commit_ts, written=lock.written)
    kept = [span for span in ended if span.kind != FENCE or span.start < lock.start or lock.end < span.end]
    return [*kept, *tombstone.without(emptied), Span(lock.start, lock.end, FENCE, lock.start_ts, commit_ts)]
