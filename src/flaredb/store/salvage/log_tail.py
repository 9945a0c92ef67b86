"""Applies the log entries that a stopped store had not applied, in memory.

A store syncs its log, but not the rows that it applies. After a crash the last acknowledged writes are only in the log.
Unless the store is the only voter, it cannot know whether a majority had them.
"""

from dataclasses import dataclass, field
from typing import Any, cast

from flaredb.engine.base import CF_RAFT, Engine, WriteBatch
from flaredb.model.commands import CHANGE_RANGES, DELETE_RANGE, TXN_CFS, TXN_HISTORY, Operation
from flaredb.model.keys import log_key
from flaredb.model.region import Region, has_majority
from flaredb.raft import EntryType
from flaredb.store.offline import DiskReplica
from flaredb.store.replicas.stats import RegionStats
from flaredb.store.watches.applying import range_records_after
from flaredb.store.watches.gaps import gap_in
from flaredb.store.writes.rows import RowWriter
from flaredb.txn.range_changes import deletes_range
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.rows import decode_key
from flaredb.txn.view import Overlay
from flaredb.wire.entries import MERGE, SPLIT, SPLIT_BEHIND_ENCODED, TIMED_WRITE, WRITE, EntryCorrupted, decode_entry
from flaredb.wire.records import StateCorrupted
from flaredb.wire.states import decode_log_entry


@dataclass(slots=True)
class Touched:
    """What some writes change."""

    keys: set[bytes] = field(default_factory=set)
    """Users' keys, of both kinds."""

    ranges: int = 0
    """How many of the operations delete a range."""

    def add(self, operations: list[Operation]) -> None:
        """Add the operations of one entry."""
        for operation in operations:
            if operation[0] == DELETE_RANGE or deletes_range(operation):
                self.ranges += 1
            elif operation[0] != CHANGE_RANGES and operation[1] != TXN_HISTORY:
                self.keys.add(decode_key(operation[2]) if operation[1] in TXN_CFS else operation[2])


@dataclass(slots=True)
class Tail:
    """The doubts about the end of one replica's log."""

    unsure: Touched = field(default_factory=Touched)
    """Writes that may or may not be committed."""

    blocked: Touched = field(default_factory=Touched)
    """Writes after a split or merge, which only a running store can apply."""

    damage: str = ""

    range_records: RangeRecords | None = None
    """The replica's, after the writes that were applied."""


@dataclass(slots=True)
class _Target:
    region: Region
    stats: RegionStats


def replay(engine: Engine, replica: DiskReplica, rows: Overlay, is_certain_only: bool) -> Tail:
    """Apply the rest of a whole replica's log to ``rows``; with ``is_certain_only``, not the unsure writes."""
    region, tail = replica.region, Tail(range_records=replica.range_records)
    assert region is not None, "the replica is whole"
    writer = RowWriter(cast(Engine, rows), cast(WriteBatch, rows))
    target = _Target(region, RegionStats(has_expiring=True))
    is_alone = has_majority(region, [peer.store_id for peer in region.peers if peer.id == replica.peer_id])
    is_blocked = False
    for index in range(replica.applied_index + 1, replica.last_index + 1):
        try:
            stored = engine.get(CF_RAFT, log_key(region.id, index))
            if stored is None:
                raise StateCorrupted("it is missing")
            entry = decode_log_entry(index, stored)
            is_normal = entry.entry_type is EntryType.EntryNormal
            payload: list[Any] = decode_entry(entry.data) if is_normal and entry.data else [None]
        except (EntryCorrupted, StateCorrupted) as error:
            tail.damage = f"its log is left out from entry {index} on: {error}"
            break
        is_alone = is_alone and is_normal
        is_blocked = is_blocked or payload[0] in (SPLIT, SPLIT_BEHIND_ENCODED, MERGE)
        if payload[0] not in (WRITE, TIMED_WRITE):
            continue
        operations = payload[-1]
        if is_blocked:
            tail.blocked.add(operations)
        elif payload[1] == region.epoch.version:
            is_certain = is_alone or index <= replica.commit_index
            if not is_certain:
                tail.unsure.add(operations)
            if operations and (is_certain or not is_certain_only):
                tail.range_records = range_records_after(tail.range_records, operations, gap_in(operations))
                writer.apply(target, operations, payload[2] if payload[0] == TIMED_WRITE else 0)
    return tail
