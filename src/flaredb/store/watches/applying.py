"""What watches and range records need of the entries that every replica applies: transactional writes, splits and
merges."""

from collections.abc import Sequence

from flaredb.engine.base import WriteBatch
from flaredb.model.commands import CHANGE_RANGES, DELETE, TXN_HISTORY, Operation
from flaredb.model.region import Region
from flaredb.store.replicas.peer import Peer, Replica
from flaredb.store.txn.range_records import stage_part, stage_range_records
from flaredb.store.txn.safe_point import marked_safe_point, stage_safe_point
from flaredb.store.watches.gaps import UNKNOWN_TS, gap_in, stage_gap, stage_gaps
from flaredb.store.watches.history import Changed
from flaredb.store.watches.inheriting import copy_history
from flaredb.store.watches.record import record_merged
from flaredb.txn.range_changes import after_operations, merged, without_deletes
from flaredb.txn.range_records import RangeRecords, rounded


def note_write(peer: Peer, operations: Sequence[Operation], batch: WriteBatch) -> bool:
    """Take operations that are being applied. True if they may uncover rows that a tombstone has hidden.

    Pre: their rows are staged, or a range deletion among them would remove the index rows of later puts.
    """
    if not operations:
        return False
    if operations[-1][1] == TXN_HISTORY and operations[-1][0] == DELETE:
        stage_safe_point(peer.parts.read_times, marked_safe_point(operations[-1]), batch)
    gap = gap_in(operations)
    peer.parts.index.note_write(operations, gap, batch)
    may_uncover = (
        gap is not None and peer.range_records is not None and any(peer.range_records.tombstones.find(*rounded(*gap)))
    )
    if peer.range_records is not None or operations[0][0] == CHANGE_RANGES:
        _change_range_records(peer, operations, gap, batch)
    if gap is not None:
        peer.gaps = stage_gap(peer.region, peer.gaps, *gap, batch)
    elif peer.feeds is not None:
        peer.feeds.note(operations)
    return may_uncover


def _change_range_records(
    peer: Peer, operations: Sequence[Operation], gap: tuple[bytes, bytes] | None, batch: WriteBatch
) -> None:
    before, after = peer.range_records, range_records_after(peer.range_records, operations, gap)
    if after is not before:
        peer.range_records = stage_range_records(peer.region.id, before, after, batch)
        if peer.feeds is not None:
            peer.feeds.note_range_records(before, after)


def range_records_after(
    range_records: RangeRecords | None, operations: Sequence[Operation], gap: tuple[bytes, bytes] | None
) -> RangeRecords | None:
    """The range records after a log entry with this gap. No range delete hides the rows of a restore, which may be
    older."""
    if gap is not None and (gap[1] or operations[-1][0] != DELETE):  # else the gap's range is not known
        range_records = without_deletes(range_records, rounded(*gap))
    return after_operations(range_records, operations)


def note_split(parent: Peer, created: Sequence[Region], unwritten: Changed, batch: WriteBatch) -> None:
    """Stage what the new regions of a split take over. ``unwritten``: the changes that are still in ``batch``."""
    if parent.history is not None:
        copy_history(parent.history, parent.region.id, created, parent.parts.engine, unwritten, batch)
    if parent.gaps is not None:
        for region in created:
            stage_gaps(region, parent.gaps.gaps, batch)
    if parent.range_records is not None:
        for region in created:
            stage_part(region, None, parent.range_records, batch)
        parent.range_records = stage_part(parent.region, parent.range_records, parent.range_records, batch)


def note_merge(target: Peer, before: Region, source: Peer, unwritten: Changed, batch: WriteBatch) -> None:
    """Stage what a target takes over from its source, in the entry that it is applying."""
    if source.gaps is not None:
        target.gaps = stage_gaps(target.region, source.gaps.gaps + (target.gaps.gaps if target.gaps else []), batch)
    if source.range_records is not None:
        target.range_records = stage_range_records(
            target.region.id, target.range_records, merged(target.range_records, source.range_records), batch
        )
    if target.history is not None or source.history is not None:
        record_merged(target, before, source, unwritten, batch)


def set_gap_times(replica: Replica, ts: int, safe_point: int, batch: WriteBatch) -> None:
    """Stage the timestamp of the gaps that lack one, and forget those that garbage collection has passed."""
    if replica.gaps is not None and not replica.gaps.is_new:
        gaps = [
            gap._replace(ts=ts) if gap.ts == UNKNOWN_TS else gap for gap in replica.gaps.gaps if gap.ts > safe_point
        ]
        replica.gaps = stage_gaps(replica.region, gaps, batch)
