"""The range records as FlareDB 0.4 stored them, and how they become fragments (docs/design/txn.md#ranges).

In such a list fences may overlap, and every tombstone notes the writes in its range. Until a log entry ends that, a
replica must make exactly the same list as one of 0.4 did, because replicas are compared by it.
"""

from msgspec.structs import replace

from flaredb.txn.range_records import FENCE, TOMBSTONE, RangeRecord, RangeRecords, joined, outside


def committed_in_list(records: RangeRecords, lock: RangeRecord, commit_ts: int) -> RangeRecords:
    """Add the tombstone and the fence of a range delete. Where an earlier tombstone hides all rows, none is added."""
    earlier = (record.part(lock.start, lock.end) for record in records.tombstones.find(lock.start, lock.end))
    emptied = [(part.start, part.end) for part in earlier if part is not None and not part.written]
    tombstone = RangeRecord(lock.start, lock.end, TOMBSTONE, lock.start_ts, commit_ts, written=lock.written)
    inside = [record for record in records.fences if lock.start <= record.start and record.end <= lock.end]
    fence = RangeRecord(lock.start, lock.end, FENCE, lock.start_ts, commit_ts)
    return records.changed(inside, [*tombstone.without(emptied), fence])


def fragmented(records: RangeRecords) -> RangeRecords:
    """The same range records with fences that do not overlap, and that know what the tombstones knew of the writes."""
    if records.is_fragmented:
        return records
    new = RangeRecords(
        [*records.locks(), *(replace(record, written=()) for record in records.tombstones)], is_fragmented=True
    )
    # A tombstone counts as a fence too, because garbage collection removes the fences of a list first.
    for record in sorted([*records.tombstones, *records.fences], key=lambda record: record.commit_ts):
        earlier = new.fences.overlapping(record.start, record.end)
        parts = [part for fence in earlier for part in fence.without([(record.start, record.end)])]
        new = new.changed(
            earlier, [*parts, RangeRecord(record.start, record.end, FENCE, record.start_ts, record.commit_ts)]
        )
    fences = []
    for fence in new.fences:
        emptied = (part for record in records.tombstones.find(fence.start, fence.end) for part in record.unwritten())
        fences.append(replace(fence, written=joined(outside(fence.start, fence.end, emptied))))
    return new.changed((), fences)
