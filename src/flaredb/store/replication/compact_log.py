"""Log compaction: the leader proposes how far every replica may drop its log.

Normally that is up to the slowest replica, because the log is the cheapest way to bring it up to date. Once the log
exceeds its limits, more is dropped, and replicas that lack those entries get a snapshot. The limits are higher for a
replica that is catching up: much is written while a large snapshot travels, and a second one would fare no better.
What was written during the transfer does not count against them, as long as the log does not grow further.

Three kinds of entries are always kept: those that are not durably applied on the leader, those that are not durably
applied on the replica that drops its log (see applier.py), and those after a snapshot that is being sent, because its
receiver needs them.
"""

import contextlib

from flaredb.model.ids import RegionId
from flaredb.raft import ProgressState, ProposalDropped
from flaredb.store.config import StoreConfig
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.raft_storage import RaftStorage
from flaredb.store.settings import LOG_BYTES_MIN
from flaredb.store.state import StoreState
from flaredb.wire.entries import encode_compact_log

FULL_DISK_ENTRIES_MIN = 4
"""So many entries are worth a compaction while a replica is on a full store. The compaction itself is one."""

CATCH_UP_FACTOR = 4
HEARD_ELECTIONS = 5
"""A replica is catching up if it was heard within so many election timeouts, and can follow from the log."""


def compactable_index(config: StoreConfig, peer: Peer) -> int:
    """Last index that can be dropped: what all replicas have, or more if the log exceeds its limits."""
    progress = peer.node.progress
    applied = peer.synced_applied_index
    if _is_too_long(config, peer, extra=peer.snapshot_backlog):
        waited_for = [pr.pending_snapshot for pr in progress.values() if pr.state is ProgressState.Snapshot]
        if not _is_too_long(config, peer, CATCH_UP_FACTOR, peer.snapshot_backlog):
            waited_for += _catching_up(config, peer)
        return min([applied, *waited_for])
    return min(applied, *(member.matched for member in progress.values()))


def is_compactable(config: StoreConfig, peer: Peer) -> bool:
    """True if ``raft-log-gc-threshold`` entries can be dropped, or about ``raft-log-gc-size-threshold`` bytes.

    The bytes include entries whose applying is not durable yet: only the sync of a later entry makes it so, and in an
    idle region that entry is the compaction.
    """
    storage, limits = peer.storage, config.raftstore
    truncated = storage.apply_state.truncated_index
    count = compactable_index(config, peer) - truncated
    if count >= limits.raft_log_gc_threshold:
        return True
    count = max(count, min(peer.applied_index, *(member.matched for member in peer.node.progress.values())) - truncated)
    return count > 0 and storage.log_size_bytes * count >= limits.raft_log_gc_size_threshold_bytes * (
        storage.last - truncated
    )


def _log_size(peer: Peer) -> tuple[int, int]:
    """Entries and bytes."""
    return peer.storage.last - peer.storage.apply_state.truncated_index, peer.storage.log_size_bytes


def _is_too_long(config: StoreConfig, peer: Peer, factor: int = 1, extra: tuple[int, int] = (0, 0)) -> bool:
    limits = config.raftstore.log_limits(peer.stats.size_bytes, factor)
    return any(size > limit + more for size, limit, more in zip(_log_size(peer), limits, extra, strict=True))


def note_snapshot_sent(peer: Peer, to: int) -> None:
    """Allow the log what was written while a snapshot travelled. Pre: Raft has not been told of its end yet."""
    progress = peer.node.progress.get(to)
    if progress is not None:  # in any state: the replica's acknowledgement may have overtaken the sender's report
        count, size_bytes = _log_size(peer)
        since = min(peer.storage.last - max(progress.pending_snapshot, progress.matched), count)
        peer.snapshot_backlog = max(peer.snapshot_backlog, (since, size_bytes * since // max(count, 1)))


def _catching_up(config: StoreConfig, peer: Peer) -> list[int]:
    """The last entries of the replicas that follow from the log. One that has matched none in this term may have just
    got a snapshot, or be getting that of the former leader."""
    raftstore, truncated = config.raftstore, peer.storage.apply_state.truncated_index
    election_ms = raftstore.election_timeout_ticks_min * raftstore.raft_base_tick_interval_ms
    since_ms = peer.parts.clock.now - HEARD_ELECTIONS * election_ms
    return [
        max(progress.matched, truncated)
        for peer_id, progress in peer.node.progress.items()
        if (progress.next_idx > truncated or not progress.matched)
        and peer.contacts.last_heard_ms.get(peer_id, since_ms) > since_ms
    ]


def index_for_space(store: StoreState, peer: Peer) -> int:
    """Last index to drop because of a disk that is short of space; 0: none.

    The log is not kept for a silent replica if this disk needs the space, or if it is long and the disk of any other
    replica is full. Nor is it for one on a full store if a snapshot is smaller: that replica has no room for what was
    written, and so would never learn that it is deleted.
    """
    disk, storage = store.space.disk, peer.storage
    is_large = storage.log_size_bytes > max(disk.spare_bytes // 2, disk.reserve_bytes // 8)
    if not peer.is_leader or not (is_large or store.space.is_any_full):
        return 0
    is_small = peer.stats.size_bytes <= max(storage.log_size_bytes, store.config.bulk_load_bytes_min)
    full = {meta.store_id for meta in peer.region.peers if store.space.says_full(meta.store_id)}
    full |= {store.store_id} if store.space.is_full else set()
    index, has_given_up = peer.synced_applied_index, False
    for meta in peer.region.peers:
        progress = peer.node.progress.get(meta.id)
        if progress is None or meta.id == peer.meta.id or progress.matched >= peer.synced_applied_index:
            continue
        is_silent = store.now_ms - peer.contacts.silent_since(meta.id, store.now_ms) >= store.speed.election_ms
        fills_others = storage.log_size_bytes > LOG_BYTES_MIN and bool(full - {meta.store_id})
        if progress.state is ProgressState.Snapshot:
            index = min(index, progress.pending_snapshot)
        elif is_silent and (is_large or fills_others or (is_small and meta.store_id in full)):
            has_given_up |= progress.matched >= storage.apply_state.truncated_index
        else:
            index = min(index, progress.matched)
    count_min = 1 if is_large or has_given_up else FULL_DISK_ENTRIES_MIN if full else index + 1
    return index if index - storage.apply_state.truncated_index >= count_min else 0


def propose_compact_log(config: StoreConfig, peer: Peer) -> bool:
    """Propose a compaction if this peer leads and enough entries can be dropped. True if proposed."""
    if not peer.is_leader or not is_compactable(config, peer):
        return False
    with contextlib.suppress(ProposalDropped):
        peer.node.propose(b"", encode_compact_log(compactable_index(config, peer)))
        return True
    return False


def compact_logs(store: StoreState) -> None:
    """Propose the compactions that are due, and trim the log caches."""
    outgoing = store.outgoing_snapshots
    for peer in store.awake.values():
        if outgoing.count and any(outgoing.brings(peer.region, meta.store_id) for meta in peer.region.peers):
            peer.snapshot_backlog = _log_size(peer)  # a piece of a split, whose replica comes with its parent's
        elif peer.snapshot_backlog[0]:
            peer.snapshot_backlog = min(peer.snapshot_backlog, _log_size(peer))
        if propose_compact_log(store.config, peer):
            store.touched.add(peer.region.id)
        elif index := index_for_space(store, peer):
            with contextlib.suppress(ProposalDropped):
                peer.node.propose(b"", encode_compact_log(index))
            store.touched.add(peer.region.id)
    trim_log_caches(store)


def compact_all_logs(store: StoreState) -> None:
    """Propose to drop whatever can be dropped."""
    for peer in store.awake.values():
        index = compactable_index(store.config, peer) if peer.is_leader else 0
        if index > peer.storage.apply_state.truncated_index:
            with contextlib.suppress(ProposalDropped):
                peer.node.propose(b"", encode_compact_log(index))
            store.touched.add(peer.region.id)


def drop_log(store: StoreState, region_id: RegionId, index: int) -> None:
    """Drop this store's log of a region up to ``index``, for an administrator. It needs no proposal and wakes nobody.
    A leader keeps what another replica lacks.

    Pre: no step runs, and ``index`` is durably applied. Errors: EngineError, StateCorrupted.
    """
    replica = store.peers.get(region_id)
    if replica is None or not replica.is_initialised:
        return
    peer = replica.kept if isinstance(replica, Hibernated) else replica
    if peer is not None and peer.install is not None:
        return
    index = min(index, replica.applied_index)
    if peer is not None and peer.is_leader:
        index = min(index, *(member.matched for member in peer.node.progress.values()))
    storage = peer.storage if peer else RaftStorage(store.engine, replica.region, 0, store.outgoing_snapshots)
    if index <= storage.apply_state.truncated_index:
        return
    batch = store.engine.batch()
    storage.compact_to(index, batch)
    storage.set_apply_state(batch)
    store.engine.write(batch)
    if isinstance(replica, Hibernated):
        replica.note_log(storage)


def trim_log_caches(store: StoreState) -> None:
    """Trim the log caches if together they exceed their limit. Pre: the step's batch is written."""
    storages = [peer.storage for peer in store.awake.values()]
    if sum([storage.cached_bytes for storage in storages]) > store.config.log_caches_bytes_max:
        for storage in storages:
            storage.trim_cache(store.config.log_caches_bytes_max // len(storages))
