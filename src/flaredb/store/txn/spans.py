"""How a region's range locks and range tombstones are stored. Splits, merges and snapshots pass them on.

They begin as a list in one record, the only form of 0.4. Once the spans are fragmented, that record
is only a mark, and each span has a row behind it. See docs/design/txn.md#ranges.
"""

from __future__ import annotations

from hashlib import blake2b

from flaredb.engine.base import CF_RAFT, Reader, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import span_rows_range, spans_key
from flaredb.model.region import Region
from flaredb.txn.spans import Span, Spans, from_stored, to_stored
from flaredb.wire.records import dump_record, load_record

FRAGMENTED = b"\x02"
"""The mark: a record of version 2, while a list has version 1."""

_NO_ROWS = Spans(is_fragmented=True)


def load_spans(reader: Reader, region_id: RegionId) -> Spans | None:
    """The spans on disk. Errors: StateCorrupted."""
    data = reader.get(CF_RAFT, spans_key(region_id))
    if data is None:
        return None
    if data == FRAGMENTED:
        stored = [load_record(row, Span) for _, row in reader.scan(CF_RAFT, *span_rows_range(region_id))]
    else:
        stored = load_record(data, list[Span])
    return Spans(list(map(from_stored, stored)), data == FRAGMENTED) or None


def stored_spans(reader: Reader, region_id: RegionId) -> bytes:
    """The record and the rows, by which replicas are compared; empty without spans."""
    data = reader.get(CF_RAFT, spans_key(region_id)) or b""
    rows = reader.scan(CF_RAFT, *span_rows_range(region_id)) if data == FRAGMENTED else ()
    return data + b"".join(row for _, row in rows)


def stage_spans(region_id: RegionId, before: Spans | None, spans: Spans | None, batch: WriteBatch) -> Spans | None:
    """Stage the change from the spans that are stored to new ones, and return these."""
    old, new = (each if each is not None and each.is_fragmented else _NO_ROWS for each in (before, spans))
    if spans is None:
        batch.delete(CF_RAFT, spans_key(region_id))
    elif new is _NO_ROWS:
        batch.put(CF_RAFT, spans_key(region_id), dump_record([to_stored(span) for span in spans.all()]))
    elif old is _NO_ROWS:
        batch.put(CF_RAFT, spans_key(region_id), FRAGMENTED)
    for had, has in zip(old.indexes, new.indexes, strict=True):
        if had is not has:
            removed, added = ({_row_key(region_id, span): span for span in some} for some in has.changes_since(had))
            for key in sorted(removed.keys() - added.keys()):
                batch.delete(CF_RAFT, key)
            for key in sorted(added):
                batch.put(CF_RAFT, key, dump_record(to_stored(added[key])))
    return spans


def stage_part(region: Region, before: Spans | None, spans: Spans, batch: WriteBatch) -> Spans | None:
    """The same for what lies in the region."""
    return stage_spans(region.id, before, spans.part(region.start_key, region.end_key), batch)


def _row_key(region_id: RegionId, span: Span) -> bytes:
    """It ends with a hash, because the two bounds may be longer than a key can be."""
    identity = dump_record((span.kind, span.start_ts, span.commit_ts, span.start, to_stored(span).end))
    return spans_key(region_id) + blake2b(identity, digest_size=16).digest()
