"""Region heartbeats: what a leader reports to PD about its region."""

from dataclasses import replace

from flaredb.model.cluster import DownPeer, RegionHeartbeat
from flaredb.model.ids import StoreId
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole
from flaredb.store.config import StoreConfig
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer

MISSED_ENTRIES_MIN = 16


def pending_peers(peer: Peer) -> tuple[PeerMeta, ...]:
    """Other replicas that need or install a snapshot, have not answered the leader yet, or make up for an absence; and
    learners that still lack much of what was written while their snapshot travelled."""
    progress = peer.node.progress
    truncated_index = peer.storage.apply_state.truncated_index
    missed = peer.reports.missed_index or {}
    overdue = peer.reports.sample_commit(peer.node.committed, peer.parts.clock.now) if peer.reports.has_pending else 0
    return tuple(
        meta
        for meta in peer.region.peers
        if meta.id != peer.meta.id
        and meta.id in progress
        and (
            progress[meta.id].matched < max(truncated_index, missed.get(meta.id, 0))
            or (meta.role is PeerRole.LEARNER and progress[meta.id].matched < overdue)
            or peer.reports.is_filling(meta.id, peer.parts.clock.now)
        )
    )


def note_return(peer: Peer, store_id: StoreId) -> None:
    """Let a leader tell PD if its replica on a store that is reachable again has much to make up."""
    meta = peer.region.peer_on(store_id)
    progress = peer.node.progress.get(meta.id) if meta is not None else None
    if meta is not None and progress is not None and progress.matched + MISSED_ENTRIES_MIN <= peer.node.committed:
        peer.reports.came_back(meta.id, peer.node.committed)


def _down_peers(config: StoreConfig, peer: Peer, now_ms: int) -> list[DownPeer]:
    """Other replicas that have been silent for ``max-peer-down-duration``."""
    down = []
    for meta in peer.region.peers:
        if meta.id != peer.meta.id:
            silent_ms = now_ms - peer.contacts.silent_since(meta.id, now_ms)
            if silent_ms >= config.raftstore.max_peer_down_duration_ms:
                down.append(DownPeer(meta, silent_ms // 1000))
    return down


def make_report(config: StoreConfig, peer: Peer | Hibernated, now_ms: int) -> RegionHeartbeat:
    """Make the heartbeat of a region and reset its traffic counters.

    Pre: the replica leads (PD accepts reports from leaders only, wire facts 4.4).
    """
    traffic = peer.stats.traffic.take(now_ms // 1000)
    node = peer.kept if isinstance(peer, Hibernated) else peer
    # A leader hibernates without its node only if all members hold its log and are alive.
    down = _down_peers(config, node, now_ms) if node is not None else []
    pending = pending_peers(node) if node is not None else ()
    peer.reports.sent(pending, peer.stats.size_bytes, now_ms + config.raftstore.pd_heartbeat_tick_interval_ms)
    region = peer.region
    return RegionHeartbeat(
        region=region if region.merge is None else replace(region, merge=None),
        leader=peer.meta,
        term=peer.term,
        down_peers=down,
        pending_peers=list(pending),
        bytes_written=traffic.bytes_written,
        keys_written=traffic.keys_written,
        bytes_read=traffic.bytes_read,
        keys_read=traffic.keys_read,
        approximate_size_bytes=max(peer.stats.size_bytes, 1),
        approximate_keys=peer.stats.keys,
        interval_start_s=traffic.since_s,
        interval_end_s=now_ms // 1000,
        key_samples=traffic.key_samples,
    )
