"""Applies committed entries: puts and deletes go into the same batch as the new applied index.

Applying is deterministic: it depends on the entry, the region and the data, never on time or on which replica it is.
What the operations of a write do is in writes/rows.py.
"""

from collections.abc import Callable
from typing import Any

from flaredb.engine.base import CF_RAFT, Engine, WriteBatch
from flaredb.model.commands import (
    Operation,
    Request,
    Write,
)
from flaredb.model.errors import StaleCommand
from flaredb.model.ids import RegionId
from flaredb.model.keys import changes_key
from flaredb.model.region import Region
from flaredb.model.watch import Entry as Changed
from flaredb.model.watch import position_at
from flaredb.raft import Entry, EntryType
from flaredb.store.index.change_index import ChangeIndex
from flaredb.store.ranges.merge import MergeApplied, MergeMarked, SourceNotReady, TakeSource, apply_merge
from flaredb.store.ranges.split import SplitApplied, apply_split, end_split
from flaredb.store.replicas.lifecycle import Creation, stage_destruction
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.conf_change import ChangeApplied, apply_change
from flaredb.store.replication.proposals import Proposal
from flaredb.store.snapshots.install import InstallBegun
from flaredb.store.watches.applying import note_merge, note_split, note_write
from flaredb.store.watches.history import PARTS, History, drop_outdated
from flaredb.store.watches.record import apply_record
from flaredb.store.writes.long_write import OPERATION_BYTES_MIN, BegunWrite, begin_long_write
from flaredb.store.writes.rows import Result, RowWriter
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.entries import (
    COMPACT_LOG,
    COMPARE,
    MERGE,
    RECORD,
    SPLIT,
    SPLIT_BEHIND_ENCODED,
    TIMED_WRITE,
    WRITE,
    decode_entry,
    decode_merge,
)
from flaredb.wire.history import encode_items

_NORMAL = EntryType.EntryNormal

READ_BYTES_PER_OPERATION = 4096
"""So much of stored values counts as one more operation of a step, because a small entry can copy a long value."""

Answer = Callable[[Request, Any], None]


@dataclass(frozen=True, slots=True)
class CompareReached:
    """A COMPARE entry is the last one of its region in this batch."""

    peer: Peer
    index: int


Outcome = SplitApplied | ChangeApplied | InstallBegun | CompareReached | MergeMarked | MergeApplied
"""A change of a region in a batch. The state in memory is updated once the batch is written (outcomes.py)."""


class Applier:
    """Applies entries of any number of regions into one batch. One per step."""

    __slots__ = (
        "_answer",
        "_batch",
        "_decide_creation",
        "_engine",
        "_operations_left",
        "_operations_max",
        "_short_bytes_max",
        "_stops",
        "_take_source",
        "changes",
        "followed",
        "may_uncover",
        "outcomes",
        "refused",
        "rows",
    )

    def __init__(
        self,
        engine: Engine,
        batch: WriteBatch,
        answer: Answer,
        decide_creation: Callable[[Region], Creation],
        take_source: TakeSource,
        operations_max: int,
        index: ChangeIndex,
    ) -> None:
        """``decide_creation``: says for each new region of a split whether the split creates its replica here.

        ``operations_max``: after about so many the others wait for the next step, but every region applies something.
        """
        self._operations_max = self._operations_left = operations_max
        self._short_bytes_max = operations_max * OPERATION_BYTES_MIN
        self._engine = engine
        self._batch = batch
        self.rows = RowWriter(engine, batch, index)
        self._answer = answer
        self._decide_creation = decide_creation
        self._take_source = take_source
        self.changes: dict[RegionId, list[Changed]] = {}
        """What the entries of watched regions have changed, in order."""
        self.followed = 0
        """How many operations of other replicas' proposals it has applied."""
        self.may_uncover = False
        """Rows that a range tombstone has hidden may be visible again, as after a restore."""
        self._stops = False
        """The entry that is being applied is the last one of its region in this batch."""
        self.outcomes: list[Outcome] = []
        """Staged by this batch, in the order staged; to be finished once it is written."""
        self.refused: list[tuple[Peer, Request]] = []
        """Requests whose region changed before they were applied. Their error names the regions after all splits."""

    def apply(self, peer: Peer, entries: list[Entry]) -> None:
        """Stage the entries and the applied index; answer the requests that proposed them.

        Pre: entries continue at the applied index (asserted). The caller writes the batch before answers leave.
        Post: not all entries may be applied: none behind a COMPARE, because that must be the last one of its region in
        a batch; not the end of a merge, and what follows, while the other region's replica is not ready for it; and no
        more operations than a step may have.
        """
        storage = peer.storage
        try:
            if peer.long_write is not None:
                self._apply_part(peer, peer.long_write)
            else:
                self._apply_in_order(peer, entries)
        except SourceNotReady:
            self._stops = False  # the caller tries again
        if peer.is_destroyed:
            return
        sample = peer.stats.sample
        sample.trim(peer.parts.sample_limits, self._batch)
        sample.describe(storage.apply_state)
        storage.set_apply_state(self._batch)
        peer.node.advance_apply_to(peer.applied_index)

    def _apply_in_order(self, peer: Peer, entries: list[Entry]) -> None:
        storage = peer.storage
        for entry in entries:
            index = entry.index
            assert index == peer.applied_index + 1, f"region {peer.region.id}: applied twice or out of order"
            if self._operations_left <= self.rows.read_bytes // READ_BYTES_PER_OPERATION and entry is not entries[0]:
                return
            if len(entry.data) > self._short_bytes_max and self._begin_long_write(peer, entry):
                return
            proposal = self._take_proposal(peer, entry) if index in peer.proposals.by_index else None
            if entry.data:
                self._apply_entry(peer, entry, proposal)
            elif proposal is not None:
                self._answer_all(proposal, StaleCommand("Raft put an empty entry in the place of the command"))
            if not entry.data and peer.proposals.by_index:
                for lost in peer.proposals.pop_before_term(entry.term, peer.txns):
                    self._answer_all(lost, StaleCommand())
            if peer.is_destroyed:
                return
            peer.applied_index = storage.apply_state.applied_index = index
            if self._stops:
                self._stops = False
                return

    def _begin_long_write(self, peer: Peer, entry: Entry) -> bool:
        """True if the entry is a write to be applied in parts, from the next step on.

        Not in a watched region: changes are recorded per entry.
        """
        if entry.entry_type is _NORMAL and peer.history is None:
            peer.long_write = begin_long_write(entry, peer.region.epoch.version, self._operations_max)
        return peer.long_write is not None

    def _apply_part(self, peer: Peer, write: BegunWrite) -> None:
        """Apply the next operations of a long write. The entry behind it waits for the next step, so that the reads
        that waited have their turn.
        """
        operations = write.take(self._operations_max)
        self._operations_left -= len(operations)
        self.followed += 0 if peer.is_leader else len(operations)
        peer.parts.first_uses.check_operations(operations)
        write.results += self.rows.apply(peer, operations, write.wall_ms)
        self.may_uncover |= note_write(peer, operations, self._batch)
        if not write.is_over:
            return
        peer.long_write = None
        proposal = self._take_proposal(peer, write.entry)
        if proposal is not None:
            self._answer_writes(proposal, write.results)
        peer.applied_index = peer.storage.apply_state.applied_index = write.entry.index

    def _take_proposal(self, peer: Peer, entry: Entry) -> Proposal | None:
        """The proposal that became this entry. Other proposals for its index have failed and are answered."""
        found = None
        for proposal in peer.proposals.pop(entry.index, peer.txns):
            if proposal.term == entry.term:
                found = proposal
                continue
            self._answer_all(proposal, StaleCommand())
        return found

    def _answer_all(self, proposal: Proposal, result: Any) -> None:
        for request in proposal.requests:
            self._answer(request, result)

    def _apply_entry(self, peer: Peer, entry: Entry, proposal: Proposal | None) -> None:
        if entry.entry_type is not _NORMAL:
            self._apply_change(peer, entry, proposal)
            return
        if proposal is not None and proposal.operations:
            self._apply_write(peer, proposal.version, proposal.operations, proposal.wall_ms, proposal)
            return
        payload = decode_entry(entry.data)
        if payload[0] == WRITE:
            _, version, operations = payload
            self._apply_write(peer, version, operations, 0, proposal)
        elif payload[0] == TIMED_WRITE:
            _, version, wall_ms, operations = payload
            self._apply_write(peer, version, operations, wall_ms, proposal)
        elif payload[0] in (SPLIT, SPLIT_BEHIND_ENCODED):
            self._apply_split(peer, payload, proposal)
        elif payload[0] == COMPARE:
            self.outcomes.append(CompareReached(peer, entry.index))
            self._stops = True
        elif payload[0] == COMPACT_LOG:
            peer.storage.compact_to(min(payload[1], peer.synced_applied_index), self._batch)
        elif payload[0] == RECORD:
            apply_record(peer, entry.index, payload[1], self._batch, peer.parts.clock.now)
        elif payload[0] == MERGE:
            merged = apply_merge(peer, entry.index, decode_merge(payload), self._batch, self._take_source)
            if isinstance(merged, MergeApplied):
                note_merge(peer, merged.before, merged.source, self.changes, self._batch)
            if merged is not None:
                self.outcomes.append(merged)

    def _apply_write(
        self, peer: Peer, version: int, operations: list[Operation], wall_ms: int, proposal: Proposal | None
    ) -> None:
        if version != peer.region.epoch.version:
            self._refuse(peer, proposal)
            return
        self._operations_left -= len(operations)
        if proposal is not None and proposal.txns and peer.parts.check_txns is not None:
            peer.parts.check_txns(proposal.txns)
        peer.parts.first_uses.check_operations(operations)
        if peer.history is None:
            outcomes = self.rows.apply(peer, operations, wall_ms)
        else:
            outcomes = self._apply_recorded(peer, peer.history, operations, wall_ms)
        self.may_uncover |= note_write(peer, operations, self._batch)
        if proposal is None:
            self.followed += len(operations)
            return
        if proposal.txns is not None:
            for request in proposal.requests:
                self._answer(request, getattr(request.command, "answer", None))
        else:
            self._answer_writes(proposal, outcomes)

    def _answer_writes(self, proposal: Proposal, results: list[Result]) -> None:
        """Answer each request with the result of its first operation."""
        at = 0
        for request in proposal.requests:
            self._answer(request, results[at])
            if type(request.command) is Write:  # a long one has an entry for itself
                at += len(request.command.operations)

    def _apply_recorded(self, peer: Peer, history: History, operations: list[Operation], wall_ms: int) -> list[Result]:
        """Stage the operations of one entry, and what they change for the region's watches."""
        batch = self._batch
        outcomes, recorder = self.rows.apply_recorded(peer, operations, wall_ms, history.with_old)
        if recorder.items:
            region, index, config = peer.region, peer.applied_index + 1, peer.parts.config.raftstore
            version, now_ms = position_at(region.epoch, index)[0], peer.parts.clock.now
            batch.put(CF_RAFT, changes_key(region.id, version, index), encode_items(recorder.items))
            self.changes.setdefault(region.id, []).append((version, index, recorder.items))
            size_bytes_max = config.watch_history_size_bytes
            history.add((version, index + 1, 0), recorder.items_bytes, size_bytes_max // PARTS, now_ms)
            if history.size_bytes > size_bytes_max:
                before_ms = now_ms - config.watch_history_time_ms
                drop_outdated(history, region.id, size_bytes_max, before_ms, self._engine, self.changes, batch)
        return outcomes

    def _apply_split(self, peer: Peer, payload: list[Any], proposal: Proposal | None) -> None:
        request = proposal.requests[0] if proposal is not None and proposal.requests else None
        applied = apply_split(peer, payload, self._batch, request, self._creation_of)
        if applied is not None:
            created = [region for region in applied.results[:-1] if region.id not in applied.not_created]
            note_split(peer, created, self.changes, self._batch)
            self.outcomes.append(applied)
        else:
            end_split(peer)
            self._refuse(peer, proposal)

    def _creation_of(self, region: Region) -> Creation:
        """As ``decide_creation`` says, which does not know the regions that this batch creates."""
        for outcome in self.outcomes:
            if isinstance(outcome, SplitApplied) and any(made.id == region.id for made in outcome.results):
                return Creation.ID_TAKEN
        return self._decide_creation(region)

    def _apply_change(self, peer: Peer, entry: Entry, proposal: Proposal | None) -> None:
        """A replica that is no longer a member goes in this batch; nothing behind the change concerns it."""
        request = proposal.requests[0] if proposal is not None and proposal.requests else None
        applied = apply_change(peer, entry, self._batch, request)
        if applied is None:
            self._refuse(peer, proposal)
            return
        self.outcomes.append(applied)
        if applied.after.peer(peer.meta.id) is None:
            stage_destruction(peer, self._batch)

    def _refuse(self, peer: Peer, proposal: Proposal | None) -> None:
        """Refuse an entry whose region has changed since it was proposed. All replicas do the same."""
        if proposal is not None:
            self.refused += [(peer, request) for request in proposal.requests]
