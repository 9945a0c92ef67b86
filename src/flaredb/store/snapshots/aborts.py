"""Decides whether a snapshot that is being sent is still needed. Its sender asks at intervals."""

from flaredb.store.replication.compact_log import CATCH_UP_FACTOR
from flaredb.store.state import StoreState
from flaredb.wire.peers.envelopes import RaftEnvelope


def reason_to_abort(store: StoreState, envelope: RaftEnvelope) -> str | None:
    """Why the transfer must stop, or None. A new leader or a split is no reason: the snapshot is as good as before."""
    replica = store.peers.get(envelope.region_id)
    if replica is None or replica.meta.id != envelope.from_peer:
        return "the replica that sent it was removed"
    if replica.region.peer(envelope.to_peer) is None:
        return "the replica that was to receive it was removed"
    peer = store.awake.get(envelope.region_id)
    if peer is not None and peer.is_leader and store.space.disk.is_short:
        _, bytes_max = store.config.raftstore.log_limits(peer.stats.size_bytes, CATCH_UP_FACTOR)
        if peer.storage.log_size_bytes > max(bytes_max, peer.stats.size_bytes):
            return "the disk needs the space of the log that is kept for it"
    return None
