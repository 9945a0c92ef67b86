"""How a region's range locks and range tombstones are stored. Splits, merges and snapshots pass them on.

They begin as a list in one row, the only form of 0.4. Once they are fragmented, that row is only a mark, and each
record has a row of its own behind it. See docs/design/txn.md#ranges.
"""

from hashlib import blake2b

from flaredb.engine.base import CF_RAFT, Reader, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import range_record_rows, range_records_key
from flaredb.model.region import Region
from flaredb.txn.range_records import RangeRecord, RangeRecords, from_stored, to_stored
from flaredb.wire.records import dump_record, load_record

FRAGMENTED = b"\x02"
"""The mark: a record of version 2, while a list has version 1."""

_NO_ROWS = RangeRecords(is_fragmented=True)


def load_range_records(reader: Reader, region_id: RegionId) -> RangeRecords | None:
    """The range records on disk. Errors: StateCorrupted."""
    data = reader.get(CF_RAFT, range_records_key(region_id))
    if data is None:
        return None
    if data == FRAGMENTED:
        stored = [load_record(row, RangeRecord) for _, row in reader.scan(CF_RAFT, *range_record_rows(region_id))]
    else:
        stored = load_record(data, list[RangeRecord])
    return RangeRecords(list(map(from_stored, stored)), data == FRAGMENTED) or None


def stored_range_records(reader: Reader, region_id: RegionId) -> bytes:
    """The list or mark and the rows, by which replicas are compared; empty without range records."""
    data = reader.get(CF_RAFT, range_records_key(region_id)) or b""
    rows = reader.scan(CF_RAFT, *range_record_rows(region_id)) if data == FRAGMENTED else ()
    return data + b"".join(row for _, row in rows)


def stage_range_records(
    region_id: RegionId, before: RangeRecords | None, records: RangeRecords | None, batch: WriteBatch
) -> RangeRecords | None:
    """Stage the change from the range records that are stored to new ones, and return these."""
    old, new = (each if each is not None and each.is_fragmented else _NO_ROWS for each in (before, records))
    if records is None:
        batch.delete(CF_RAFT, range_records_key(region_id))
    elif new is _NO_ROWS:
        batch.put(CF_RAFT, range_records_key(region_id), dump_record([to_stored(record) for record in records.all()]))
    elif old is _NO_ROWS:
        batch.put(CF_RAFT, range_records_key(region_id), FRAGMENTED)
    for had, has in zip(old.indexes, new.indexes, strict=True):
        if had is not has:
            removed, added = (
                {_row_key(region_id, record): record for record in some} for some in has.changes_since(had)
            )
            for key in sorted(removed.keys() - added.keys()):
                batch.delete(CF_RAFT, key)
            for key in sorted(added):
                batch.put(CF_RAFT, key, dump_record(to_stored(added[key])))
    return records


def stage_part(
    region: Region, before: RangeRecords | None, records: RangeRecords, batch: WriteBatch
) -> RangeRecords | None:
    """The same for what lies in the region."""
    return stage_range_records(region.id, before, records.part(region.start_key, region.end_key), batch)


def _row_key(region_id: RegionId, record: RangeRecord) -> bytes:
    """It ends with a hash, because the two bounds may be longer than a key can be."""
    identity = dump_record((record.kind, record.start_ts, record.commit_ts, record.start, to_stored(record).end))
    return range_records_key(region_id) + blake2b(identity, digest_size=16).digest()
