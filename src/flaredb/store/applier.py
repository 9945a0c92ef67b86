"""Applies committed entries: puts and deletes go into the same batch as the new applied index.

Applying is deterministic: it depends on the entry, the region and the data, never on time or on which replica it is.
Compare-and-swap is decided here, in log order, so it needs no lock and gives every replica the same outcome.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from flaredb.engine.base import CF_EXPIRY, CF_RAFT, Engine, TooManyDeleted, WriteBatch
from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    DATA_CFS,
    DELETE,
    DELETE_RANGE,
    DROP_EXPIRED,
    EXPIRY,
    EXPIRY_BYTES,
    MODIFY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    CasResult,
    Operation,
    Request,
    Write,
)
from flaredb.model.errors import StaleCommand
from flaredb.model.ids import RegionId
from flaredb.model.keys import changes_key
from flaredb.model.modify import Action, Modified, modify
from flaredb.model.region import Region
from flaredb.model.watch import Entry as Changed
from flaredb.model.watch import position_at
from flaredb.raft import Entry, EntryType
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.store.ranges.merge import MergeApplied, MergeMarked, SourceNotReady, TakeSource, apply_merge
from flaredb.store.ranges.split import SplitApplied, apply_split
from flaredb.store.replicas.lifecycle import Creation, stage_destruction
from flaredb.store.replicas.peer import Peer, Proposal
from flaredb.store.replication.conf_change import ChangeApplied, apply_change
from flaredb.store.snapshots.install import InstallBegun
from flaredb.store.watches.history import PARTS, History, Recorder, copy_history, drop_outdated
from flaredb.store.watches.record import apply_record
from flaredb.store.writes.long_write import OPERATION_BYTES_MIN, BegunWrite, begin_long_write
from flaredb.wire.entries import (
    COMPACT_LOG,
    COMPARE,
    MERGE,
    RECORD,
    SPLIT,
    TIMED_WRITE,
    WRITE,
    decode_entry,
    decode_merge,
)
from flaredb.wire.history import encode_items

_NORMAL = EntryType.EntryNormal
SAMPLE_OPERATIONS = 61
"""One of this many puts and deletes looks up what it replaces. A prime, to avoid resonance with patterns of writes."""

SAMPLE_BYTES = 64 * 1024
"""Likewise after this many bytes, so that each large value is looked up."""

Answer = Callable[[Request, Any], None]


@dataclass(frozen=True, slots=True)
class CompareReached:
    """A COMPARE entry is the last one of its region in this batch."""

    peer: Peer
    index: int


Outcome = SplitApplied | ChangeApplied | InstallBegun | CompareReached | MergeMarked | MergeApplied
"""A change of a region in a batch. The state in memory is updated once the batch is written (outcomes.py)."""


Result = CasResult | Modified | None
"""The answer to one operation."""

Written = dict[tuple[int, bytes], bytes | None]
"""Column family and key to the value put; None: deleted."""


class _Dated(Written):
    """Remembers for each key how many ranges had been deleted when it was written."""

    __slots__ = ("_ranges", "after")

    def __init__(self, earlier: Written, ranges: list[tuple[int, bytes, bytes | None]]) -> None:
        super().__init__(earlier)
        self._ranges = ranges
        self.after: dict[tuple[int, bytes], int] = {}

    def __setitem__(self, place: tuple[int, bytes], value: bytes | None) -> None:
        self.after[place] = len(self._ranges)
        super().__setitem__(place, value)


class PendingWrites:
    """What the batch of this step will change, for compare-and-swap, which must see it before it is written."""

    __slots__ = ("_engine", "_ranges", "keys")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.keys: Written = {}
        """Another object after the first ``delete_range``."""
        self._ranges: list[tuple[int, bytes, bytes | None]] = []

    def delete_range(self, cf: int, start: bytes, end: bytes | None) -> None:
        """Note the deletion of [start, end). The deleted keys are not looked up, because there may be many."""
        if not self._ranges:
            self.keys = _Dated(self.keys, self._ranges)
        self._ranges.append((cf, start, end))

    def get(self, cf: int, key: bytes) -> bytes | None:
        """The value as it will be after the batch so far."""
        place, keys = (cf, key), self.keys
        if isinstance(keys, _Dated):
            for at, start, end in self._ranges[keys.after.get(place, 0) :]:
                if at == cf and start <= key and (end is None or key < end):
                    return None
        return keys[place] if place in keys else self._engine.get(DATA_CFS[cf], key)

    def keys_of(self, cf: int, start: bytes, end: bytes | None, count_max: int) -> list[bytes] | None:
        """The keys in [start, end) that will have a value, in order. None if that takes a look at more than so many."""
        found = {key for at, key in self.keys if at == cf and start <= key and (end is None or key < end)}
        try:
            rows = self._engine.scan(
                DATA_CFS[cf], start, end, limit=count_max + 1, keys_only=True, deleted_max=count_max
            )
            found.update(key for key, _ in rows)
        except TooManyDeleted:
            return None
        return [key for key in sorted(found) if self.get(cf, key) is not None] if len(found) <= count_max else None


class Applier:
    """Applies entries of any number of regions into one batch. One per step."""

    __slots__ = (
        "_answer",
        "_batch",
        "_decide_creation",
        "_engine",
        "_operations_left",
        "_operations_max",
        "_pending",
        "_short_bytes_max",
        "_stops",
        "_take_source",
        "_wall_ms",
        "changes",
        "outcomes",
        "refused",
    )

    def __init__(
        self,
        engine: Engine,
        batch: WriteBatch,
        answer: Answer,
        decide_creation: Callable[[Region], Creation],
        take_source: TakeSource,
        operations_max: int,
    ) -> None:
        """``decide_creation``: says for each new region of a split whether the split creates its replica here.

        ``operations_max``: after about so many the others wait for the next step, but every region applies something.
        """
        self._operations_max = self._operations_left = operations_max
        self._short_bytes_max = operations_max * OPERATION_BYTES_MIN
        self._engine = engine
        self._batch = batch
        self._pending = PendingWrites(engine)
        self._answer = answer
        self._decide_creation = decide_creation
        self._take_source = take_source
        self._wall_ms = 0
        """Unix time in the entry that is being applied; 0: it has none, and nothing has expired."""
        self.changes: dict[RegionId, list[Changed]] = {}
        """What the entries of watched regions have changed, in order."""
        self._stops = False
        """The entry that is being applied is the last one of its region in this batch."""
        self.outcomes: list[Outcome] = []
        """Staged by this batch, in the order staged; to be finished once it is written."""
        self.refused: list[tuple[Peer, Request]] = []
        """Requests whose region changed before they were applied. Their error names the regions after all splits."""

    @property
    def written(self) -> Written:
        """Every row that the batch writes, though it may delete it again as part of a range."""
        return self._pending.keys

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
        storage.set_apply_state(self._batch)
        peer.node.advance_apply_to(peer.applied_index)

    def _apply_in_order(self, peer: Peer, entries: list[Entry]) -> None:
        storage = peer.storage
        for entry in entries:
            index = entry.index
            assert index == peer.applied_index + 1, f"region {peer.region.id}: applied twice or out of order"
            if self._operations_left <= 0 and entry is not entries[0]:
                return
            if len(entry.data) > self._short_bytes_max and self._begin_long_write(peer, entry):
                return
            proposal = self._take_proposal(peer, entry) if index in peer.proposals else None
            if entry.data:
                self._apply_entry(peer, entry, proposal)
            elif proposal is not None:
                self._answer_all(proposal, StaleCommand("Raft put an empty entry in the place of the command"))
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
        self._wall_ms = write.wall_ms
        operations = write.take(self._operations_max)
        self._operations_left -= len(operations)
        write.results += self._apply_operations(peer, operations)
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
        for proposal in peer.pop_proposals(entry.index):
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
            self._wall_ms = proposal.wall_ms
            self._apply_write(peer, proposal.version, proposal.operations, proposal)
            return
        payload = decode_entry(entry.data)
        if payload[0] == WRITE:
            self._wall_ms = 0
            self._apply_write(peer, payload[1], payload[2], proposal)
        elif payload[0] == TIMED_WRITE:
            self._wall_ms = payload[2]
            self._apply_write(peer, payload[1], payload[3], proposal)
        elif payload[0] == SPLIT:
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
            if merged is not None:
                self.outcomes.append(merged)

    def _apply_write(self, peer: Peer, version: int, operations: list[Operation], proposal: Proposal | None) -> None:
        if version != peer.region.epoch.version:
            self._refuse(peer, proposal)
            return
        self._operations_left -= len(operations)
        if proposal is not None and proposal.txns and peer.parts.check_txns is not None:
            peer.parts.check_txns(proposal.txns)
        if peer.history is None:
            outcomes = self._apply_operations(peer, operations)
        else:
            outcomes = self._apply_recorded(peer, peer.history, operations)
        if proposal is None:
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

    def _apply_recorded(self, peer: Peer, history: History, operations: list[Operation]) -> list[Result]:
        """Stage the operations of one entry, and what they change for the region's watches."""
        batch = self._batch
        is_expired = (lambda key: self._is_expired(peer, 0, key)) if peer.has_expiring else None
        self._batch = recorder = Recorder(batch, self._pending, is_expired, history.old_since is not None)
        try:
            outcomes = self._apply_operations(peer, operations)
        finally:
            self._batch = batch
        if recorder.items:
            region, index, config = peer.region, peer.applied_index + 1, peer.parts.config.raftstore
            version, now_ms = position_at(region.epoch, index)[0], peer.parts.clock.now
            batch.put(CF_RAFT, changes_key(region.id, version, index), encode_items(recorder.items))
            self.changes.setdefault(region.id, []).append((version, index, recorder.items))
            size_bytes_max = config.watch_history_size_bytes
            history.add((version, index + 1, 0), recorder.items_bytes, size_bytes_max // PARTS, now_ms)
            if history.size_bytes > size_bytes_max:
                drop_outdated(history, region.id, size_bytes_max, now_ms - config.watch_history_time_ms, batch)
        return outcomes

    def _apply_split(self, peer: Peer, payload: list[Any], proposal: Proposal | None) -> None:
        request = proposal.requests[0] if proposal is not None and proposal.requests else None
        applied = apply_split(peer, payload, self._batch, request, self._creation_of)
        if applied is not None:
            if peer.history is not None:
                created = [region for region in applied.results[:-1] if region.id not in applied.not_created]
                copy_history(peer.history, peer.region.id, created, self._engine, self.changes, self._batch)
            self.outcomes.append(applied)
        else:
            peer.split = None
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

    def _apply_operations(self, peer: Peer, operations: list[Operation], keeps_expiry: bool = False) -> list[Result]:
        """Stage operations in order. Returns the answer to each. ``keeps_expiry``: puts leave the expiry as it is.

        Most operations are puts, so these are handled inline, without a call for each.
        """
        put, noted = self._batch.put, self._pending.keys
        outcomes: list[Result] = [None] * len(operations)
        puts = size_bytes = 0
        unsampled, unsampled_bytes = peer.unsampled, peer.unsampled_bytes
        has_expiring = peer.has_expiring and not keeps_expiry
        for at, operation in enumerate(operations):
            if operation[0] != PUT:
                peer.unsampled, peer.unsampled_bytes = unsampled, unsampled_bytes
                outcomes[at] = self._apply_other(peer, operation)
                noted = self._pending.keys
                unsampled, unsampled_bytes = peer.unsampled, peer.unsampled_bytes
                has_expiring = peer.has_expiring
                continue
            _, cf, key, value = operation
            taken_bytes = len(key) + len(value)
            unsampled += 1
            unsampled_bytes += taken_bytes
            if unsampled >= SAMPLE_OPERATIONS or unsampled_bytes >= SAMPLE_BYTES:
                _count_puts(peer, puts, size_bytes)
                puts = size_bytes = 0
                peer.unsampled = unsampled
                self._sample(peer, cf, key)
                unsampled = unsampled_bytes = 0
            put(DATA_CFS[cf], key, value)
            noted[cf, key] = value
            if cf:
                if cf == EXPIRY:  # a backup is being restored
                    peer.has_expiring = has_expiring = True
            elif has_expiring:
                self._set_expiry(peer, key, 0)
            puts += 1
            size_bytes += taken_bytes
        peer.unsampled, peer.unsampled_bytes = unsampled, unsampled_bytes
        _count_puts(peer, puts, size_bytes)
        return outcomes

    def _apply_other(self, peer: Peer, operation: Operation) -> Result:
        code, cf, key = operation[0], operation[1], operation[2]
        if code == DELETE:
            self._delete(peer, cf, key)
        elif code == DELETE_RANGE:
            self._delete_range(peer, cf, key, operation[3])
        elif code == PUT_EXPIRING:
            self._put_expiring(peer, cf, key, operation[3], operation[4])
        elif code == DROP_EXPIRED:
            if self._is_expired(peer, cf, key):
                self._delete(peer, cf, key)
        elif code == MODIFY:
            return self._modify(peer, cf, key, operation[3], operation[4], operation[5])
        elif code == SWAP_EXPIRING:
            return self._compare_and_swap(peer, cf, key, operation[3], operation[4], operation[5])
        else:
            assert code == COMPARE_AND_SWAP, f"unknown operation {code}"
            return self._compare_and_swap(peer, cf, key, operation[3], operation[4])
        return None

    def _modify(self, peer: Peer, cf: int, key: bytes, action: int, operand: bytes, ttl_ms: int) -> Modified:
        before = None if self._is_expired(peer, cf, key) else self._pending.get(cf, key)
        result = modify(action, before, operand)
        if result.error:
            return result
        if action == Action.EXPIRE:
            if before is not None:
                self._set_expiry(peer, key, ttl_ms and self._wall_ms + ttl_ms)
        elif result.value is None:
            if before is not None:
                self._delete(peer, cf, key)
        elif before is None or action == Action.REPLACE:
            self._put_expiring(peer, cf, key, result.value, ttl_ms)
        elif action != Action.CREATE and result.value != before:
            self._apply_operations(peer, [(PUT, cf, key, result.value)], keeps_expiry=True)
        return result

    def _put_expiring(self, peer: Peer, cf: int, key: bytes, value: bytes, ttl_ms: int) -> None:
        self._apply_operations(peer, [(PUT, cf, key, value)], keeps_expiry=ttl_ms > 0)
        if ttl_ms:
            self._set_expiry(peer, key, self._wall_ms + ttl_ms)

    def _set_expiry(self, peer: Peer, key: bytes, expiry_ms: int) -> None:
        """Set when a key of the first family expires; 0: never."""
        known = self._pending.get(EXPIRY, key) if peer.has_expiring else None
        if expiry_ms:
            value = encode_expiry(expiry_ms)
            self._batch.put(CF_EXPIRY, key, value)
            self._pending.keys[EXPIRY, key] = value
            peer.has_expiring = True
            if known is None:
                peer.approximate_size_bytes += len(key) + EXPIRY_BYTES
        elif known is not None:
            self._batch.delete(CF_EXPIRY, key)
            self._pending.keys[EXPIRY, key] = None
            peer.approximate_size_bytes = max(peer.approximate_size_bytes - len(key) - EXPIRY_BYTES, 0)

    def _is_expired(self, peer: Peer, cf: int, key: bytes) -> bool:
        if cf or not peer.has_expiring:
            return False
        expiry = self._pending.get(EXPIRY, key)
        return expiry is not None and decode_expiry(expiry) <= self._wall_ms

    def _delete(self, peer: Peer, cf: int, key: bytes) -> None:
        peer.unsampled += 1
        peer.unsampled_bytes += len(key)
        if peer.unsampled >= SAMPLE_OPERATIONS or peer.unsampled_bytes >= SAMPLE_BYTES:
            self._sample(peer, cf, key)
        self._batch.delete(DATA_CFS[cf], key)
        self._pending.keys[cf, key] = None
        if peer.has_expiring and not cf:
            self._set_expiry(peer, key, 0)

    def _sample(self, peer: Peer, cf: int, key: bytes) -> None:
        """Look up what this put or delete replaces, as an estimate for all since the last sample.

        This only affects the approximate sizes, never the data.
        """
        value = self._pending.get(cf, key)
        if value is not None:
            taken_bytes = (len(key) + len(value)) * peer.unsampled
            peer.approximate_size_bytes = max(peer.approximate_size_bytes - taken_bytes, 0)
            peer.approximate_keys = max(peer.approximate_keys - peer.unsampled, 0)
        peer.unsampled = peer.unsampled_bytes = 0

    def _delete_range(self, peer: Peer, cf: int, start: bytes, end: bytes) -> None:
        bound = end or peer.region.end_key or None
        for family in (cf, EXPIRY) if peer.has_expiring and not cf else (cf,):
            self._batch.delete_range(DATA_CFS[family], start, bound)
            self._pending.delete_range(family, start, bound)
        peer.is_miscounted = True

    def _compare_and_swap(
        self, peer: Peer, cf: int, key: bytes, expected: bytes | None, value: bytes | None, ttl_ms: int = 0
    ) -> CasResult:
        current = None if self._is_expired(peer, cf, key) else self._pending.get(cf, key)
        if current != expected:
            return CasResult(False, current)
        if value is not None:
            self._put_expiring(peer, cf, key, value, ttl_ms)
        elif current is not None:
            self._delete(peer, cf, key)
        return CasResult(True, current)


def _count_puts(peer: Peer, puts: int, size_bytes: int) -> None:
    """Count puts as if all keys were new. ``_sample`` corrects for those that replace a value."""
    traffic = peer.traffic
    traffic.keys_written += puts
    traffic.bytes_written += size_bytes
    peer.approximate_size_bytes += size_bytes
    peer.grown_bytes += size_bytes
    peer.approximate_keys += puts
