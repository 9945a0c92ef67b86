"""Log compaction: the leader proposes how far every replica may drop its log.

Normally that is up to the slowest replica, because the log is the cheapest way to bring it up to date. Once the log
exceeds its limits, more is dropped, and replicas that lack those entries get a snapshot. Three kinds of entries are
always kept: those that are not durably applied on the leader, those that are not durably applied on the replica that
drops its log (see applier.py), and those after a snapshot that is being sent, because its receiver needs them.
"""

from __future__ import annotations

import contextlib

from flaredb.raft import ProgressState, ProposalDropped
from flaredb.store.config import StoreConfig
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.entries import encode_compact_log


def compactable_index(config: StoreConfig, peer: Peer) -> int:
    """Last index that can be dropped: what all replicas have, or more if the log exceeds its limits."""
    progress = peer.node.progress
    applied = peer.synced_applied_index
    if _is_too_long(config, peer):
        waited_for = [pr.pending_snapshot for pr in progress.values() if pr.state is ProgressState.Snapshot]
        return min([applied, *waited_for])
    return min(applied, *(member.matched for member in progress.values()))


def is_compactable(config: StoreConfig, peer: Peer) -> bool:
    """True if ``raft-log-gc-threshold`` entries can be dropped, or about ``raft-log-gc-size-threshold`` bytes."""
    storage, limits = peer.storage, config.raftstore
    truncated = storage.apply_state.truncated_index
    count = compactable_index(config, peer) - truncated
    if count >= limits.raft_log_gc_threshold:
        return True
    return count > 0 and storage.log_size_bytes * count >= limits.raft_log_gc_size_threshold_bytes * (
        storage.last - truncated
    )


def _is_too_long(config: StoreConfig, peer: Peer) -> bool:
    storage = peer.storage
    count = storage.last - storage.apply_state.truncated_index
    return (
        count > config.raftstore.raft_log_gc_count_limit
        or storage.log_size_bytes > config.raftstore.raft_log_gc_size_limit_bytes
    )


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
    for peer in store.awake.values():
        if propose_compact_log(store.config, peer):
            store.touched.add(peer.region.id)
    trim_log_caches(store)


def trim_log_caches(store: StoreState) -> None:
    """Trim the log caches if together they exceed their limit. Pre: the step's batch is written."""
    storages = [peer.storage for peer in store.awake.values()]
    if sum([storage.cached_bytes for storage in storages]) > store.config.log_caches_bytes_max:
        for storage in storages:
            storage.trim_cache(store.config.log_caches_bytes_max // len(storages))
