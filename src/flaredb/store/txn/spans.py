"""The record of a region's range locks and range tombstones (ADR 68). Splits, merges and snapshots pass it on."""

from __future__ import annotations

from flaredb.engine.base import CF_RAFT, Reader, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import spans_key
from flaredb.model.region import Region
from flaredb.txn.spans import Span, Spans, from_stored, spans_of, to_stored
from flaredb.wire.records import dump_record, load_record


def load_spans(reader: Reader, region_id: RegionId) -> Spans | None:
    """The spans on disk. Errors: StateCorrupted."""
    data = reader.get(CF_RAFT, spans_key(region_id))
    return None if data is None else spans_of([from_stored(span) for span in load_record(data, list[Span])])


def stage_spans(region_id: RegionId, spans: Spans | None, batch: WriteBatch) -> Spans | None:
    """Stage the record, and return the spans."""
    if spans is None:
        batch.delete(CF_RAFT, spans_key(region_id))
    else:
        batch.put(CF_RAFT, spans_key(region_id), dump_record([to_stored(span) for span in spans.all()]))
    return spans


def stage_part(region: Region, spans: Spans, batch: WriteBatch) -> Spans | None:
    """The same for what lies in the region."""
    return stage_spans(region.id, spans.part(region.start_key, region.end_key), batch)
