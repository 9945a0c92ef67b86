"""The spans as FlareDB 0.4 stored them, and how they become fragments (docs/design/txn.md#ranges).

In such a list fences may overlap, and every tombstone notes the writes in its range. Until a log entry ends that, a
replica must make exactly the same list as one of 0.4 did, because replicas are compared by it.
"""

from __future__ import annotations

from msgspec.structs import replace

from flaredb.txn.spans import FENCE, TOMBSTONE, Span, Spans, joined, outside


def committed_in_list(spans: Spans, lock: Span, commit_ts: int) -> Spans:
    """Add the tombstone and the fence of a range delete. Where an earlier tombstone hides all rows, none is added."""
    earlier = (span.part(lock.start, lock.end) for span in spans.tombstones.find(lock.start, lock.end))
    emptied = [(part.start, part.end) for part in earlier if part is not None and not part.written]
    tombstone = Span(lock.start, lock.end, TOMBSTONE, lock.start_ts, commit_ts, written=lock.written)
    inside = [span for span in spans.fences if lock.start <= span.start and span.end <= lock.end]
    fence = Span(lock.start, lock.end, FENCE, lock.start_ts, commit_ts)
    return spans.changed(inside, [*tombstone.without(emptied), fence])


def fragmented(spans: Spans) -> Spans:
    """The same spans with fences that do not overlap, and that know what the tombstones knew of the writes."""
    if spans.is_fragmented:
        return spans
    new = Spans([*spans.locks(), *(replace(span, written=()) for span in spans.tombstones)], is_fragmented=True)
    # A tombstone counts as a fence too, because garbage collection removes the fences of a list first.
    for span in sorted([*spans.tombstones, *spans.fences], key=lambda span: span.commit_ts):
        earlier = new.fences.overlapping(span.start, span.end)
        parts = [part for fence in earlier for part in fence.without([(span.start, span.end)])]
        new = new.changed(earlier, [*parts, Span(span.start, span.end, FENCE, span.start_ts, span.commit_ts)])
    fences = []
    for fence in new.fences:
        emptied = (part for span in spans.tombstones.find(fence.start, fence.end) for part in span.unwritten())
        fences.append(replace(fence, written=joined(outside(fence.start, fence.end, emptied))))
    return new.changed((), fences)
