"""A tick of every awake replica. There may be thousands, many times a second, so it does as little as possible."""

from flaredb.raft import StateRole
from flaredb.store.hibernation.sleep import count_idle
from flaredb.store.intake import admit_parked
from flaredb.store.messages import READINESS
from flaredb.store.placement.heartbeat import pending_peers
from flaredb.store.replicas.removal import miss_leader
from flaredb.store.replication.backlog import watch_backlog
from flaredb.store.replication.incoming import collect
from flaredb.store.replication.leadership import on_transfer_changed
from flaredb.store.replication.transfer_leader import cancel_if_behind
from flaredb.store.snapshots.install import ask_again
from flaredb.store.state import StoreState

_LEADER = StateRole.Leader


def tick_replicas(store: StoreState) -> None:
    """While a replica installs a snapshot it does not start elections, because it could not serve."""
    config, now_ms, sizes = store.config.raftstore, store.now_ms, store.outgoing_snapshots.sizes
    missing_ticks = max(config.abnormal_leader_missing_duration_ms // config.raft_base_tick_interval_ms, 1)
    idle_ticks = store.config.idle_elections * config.election_timeout_ticks_min
    for region_id, peer in list(store.awake.items()):
        raft = peer.node.raft
        if peer.install is not None:
            raft.tick_without_election()
            if peer.install.file is None:
                ask_again(peer)
                collect(store, peer)
        elif raft.tick():
            collect(store, peer)
        if raft.state is _LEADER:
            size_bytes = sizes[region_id] = peer.stats.size_bytes
            reports = peer.reports
            if reports.is_due(now_ms, size_bytes) or (reports.has_pending and pending_peers(peer) != reports.pending):
                store.report(peer)
            if config.hibernate_regions:
                count_idle(store, peer, idle_ticks)
            if peer.transfer_was_running and raft.lead_transferee is not None:
                cancel_if_behind(peer, raft.lead_transferee)
        elif region_id in store.parked.queues and peer.hears_leader():
            admit_parked(store, peer.region.id)
        elif raft.ticks_since_leader >= missing_ticks:
            miss_leader(store, peer)
        if peer.blocked_until and raft.state is not _LEADER:
            watch_backlog(store, peer)
        if peer.transfer_was_running is (raft.lead_transferee is None):
            on_transfer_changed(store, peer)
    for peer in store.readiness.tick(store.awake):
        collect(store, peer)
    if store.readiness.take_change():
        store.note(READINESS, level="DEBUG")
