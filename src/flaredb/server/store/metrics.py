"""The Prometheus metrics of a store, with TiKV's names where the meaning is the same (wire facts 6)."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from flaredb.model.ids import StoreId
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.counters import Counters, rise
from flaredb.server.observe.prometheus import (
    Metric,
    counter,
    disk_stalled,
    gauge,
    histogram,
    plain,
    plain_histogram,
    process_metrics,
    render_metrics,
)
from flaredb.server.store.cpu_meter import cores_quota

if TYPE_CHECKING:
    from flaredb.model.cluster import StoreStats
    from flaredb.rpc.pd_heartbeats import HeartbeatStream
    from flaredb.server.store.loop import StoreLoop

BUSY = ("requests", "writes", "disk", "engine", "region")
CHECKS = ("equal", "rebuilt", "unreadable", "unclear", "unfinished")
"""Labels that are exported from the start with 0: Prometheus sees no increase in a series that begins with 1."""


def render_store_metrics(counters: Counters, measured: Iterable[Metric], tls: Tls = NO_TLS) -> str:
    """Render all metrics of a store process as Prometheus text, in a fixed order."""
    return render_metrics(
        [
            *_requests(counters),
            *_traffic(counters),
            *_snapshots(counters),
            *measured,
            *process_metrics(tls),
        ]
    )


def store_metrics(
    loop: StoreLoop, counters: Counters, stats: StoreStats, engine: Mapping[str, int], heartbeats: HeartbeatStream
) -> list[Metric]:
    """What is measured at a scrape only."""
    store = loop.store
    peers = store.peers.values()
    reads, traffic = store.read_counts, store.traffic()
    contended = store.contention.total
    for direction, keys, size in (
        ("read", traffic.keys_read, traffic.bytes_read),
        ("written", traffic.keys_written, traffic.bytes_written),
    ):
        rise(counters.keys_moved, direction, keys)
        rise(counters.bytes_moved, direction, size)
    return [
        counter(
            "flaredb_region_keys_total",
            "Keys that this store has read, and written in the regions that it leads",
            counters.keys_moved,
            "direction",
        ),
        counter(
            "flaredb_region_bytes_total",
            "Bytes that this store has read, and written in the regions that it leads",
            counters.bytes_moved,
            "direction",
        ),
        gauge(
            "tikv_raftstore_region_count",
            "Replicas and leaders on this store",
            {"region": len(peers), "leader": sum(peer.is_leader for peer in peers)},
        ),
        plain(
            "tikv_raftstore_leader_missing",
            "gauge",
            "Replicas without a leader",
            sum(not peer.leader_id for peer in peers),
        ),
        counter(
            "flaredb_busy_total", "Requests refused with ServerIsBusy", _from_zero(BUSY, store.busy_counts), "full"
        ),
        plain("flaredb_txn_conflicts_total", "counter", "Conflicts and deadlocks of transactions", contended.conflicts),
        plain("flaredb_txn_lock_waits_total", "counter", "Waits for another transaction's lock", contended.lock_waits),
        plain("flaredb_txn_lock_wait_seconds_total", "counter", "Time of waits for locks", contended.waited_ms / 1000),
        disk_stalled(store.speed.has_slow_disk),
        plain(
            "flaredb_stuck_replicas",
            "gauge",
            "Replicas that find no leader, or lead and cannot commit",
            len(store.stuck.region_ids),
        ),
        plain("flaredb_admitted_share", "gauge", "Share of writes that flow control admits", store.flow.share),
        plain("flaredb_appends_dropped_total", "counter", "Raft entries dropped on overload", store.dropped.appends),
        counter(
            "flaredb_reads_total",
            "Consistent reads, by lease or read index",
            {"lease": reads.by_lease, "read_index": reads.by_round},
            label="by",
        ),
        plain(
            "flaredb_leases_suspended",
            "gauge",
            "1 if leader leases are suspended because clocks differ too much",
            int(not store.lease_clock.is_trusted),
        ),
        plain(
            "flaredb_lease_suspensions_total",
            "counter",
            "Times that leader leases were suspended",
            store.lease_suspensions,
        ),
        plain(
            "flaredb_prefetched_keys_total",
            "counter",
            "Keys prefetched from disk by background threads",
            counters.keys_prefetched,
        ),
        plain("flaredb_proxied_timestamps_total", "counter", "Timestamps served as proxy", counters.timestamps_proxied),
        plain("flaredb_idle_poll_seconds_total", "counter", "Time spent in idle polling", loop.idle_poll.polled_s),
        plain("tikv_server_cpu_cores_quota", "gauge", "Cores that the process may use", cores_quota()),
        plain("flaredb_raft_messages_refused_total", "counter", "Peer messages refused", store.dropped.refused),
        gauge(
            "tikv_raftstore_snapshot_traffic_total",
            "Snapshots in progress",
            {
                "sending": stats.sending_snap_count,
                "receiving": stats.receiving_snap_count,
                "applying": stats.applying_snap_count,
            },
        ),
        plain(
            "flaredb_overload_refusals_total",
            "counter",
            "Calls refused because of an overload, by this store or in its clients",
            counters.overload_refusals,
        ),
        counter(
            "tikv_channel_full_total",
            "Requests refused by a full queue",
            {**counters.channel_full, "pd_heartbeat": heartbeats.dropped},
        ),
        counter(
            "tikv_pd_heartbeat_message_total",
            "Region heartbeats",
            {"send": heartbeats.sent, "rejected": heartbeats.rejected, "orders": heartbeats.orders},
        ),
        gauge(
            "tikv_store_size_bytes",
            "Size of the disk and of the data",
            {"capacity": stats.capacity_bytes, "available": stats.available_bytes, "used": stats.used_size_bytes},
        ),
        plain(
            "flaredb_disk_reserve_bytes",
            "gauge",
            "The store counts as full when less space than this is available",
            stats.reserve_bytes,
        ),
        plain(
            "flaredb_disk_full", "gauge", "1 if the store refuses new data because its disk is full", int(stats.is_full)
        ),
        gauge("flaredb_engine_stats", "Statistics of the storage engine", engine),
    ]


def _from_zero(names: Iterable[str], counts: Mapping[str, float]) -> dict[str, float]:
    return {**dict.fromkeys(names, 0), **counts}


def _requests(counters: Counters) -> list[Metric]:
    return [
        histogram("tikv_pd_request_duration_seconds", "Duration of calls to PD", counters.pd_calls),
        histogram("tikv_grpc_msg_duration_seconds", "Time from request to response", counters.calls),
        counter("tikv_grpc_msg_fail_total", "Requests that failed", counters.failures),
        counter(
            "flaredb_connections_refused_total",
            "Connections refused because of the limit",
            counters.connections_refused,
            "port",
        ),
        counter("flaredb_region_errors_total", "Responses with a region error", counters.region_errors),
        counter(
            "flaredb_replica_checks_total",
            "Consistency checks of regions",
            _from_zero(CHECKS, counters.replica_checks),
            "result",
        ),
        plain_histogram(
            "tikv_raftstore_append_log_duration_seconds", "Time to sync Raft log entries to disk", counters.append_log
        ),
        histogram(
            "tikv_raftstore_raft_process_duration_secs",
            "Time of one iteration of the store's loop",
            {"ready": counters.step},
        ),
    ]


def _traffic(counters: Counters) -> list[Metric]:
    peers = counters.peers
    sent = [({"type": kind, "status": "accept"}, float(count)) for kind, count in counters.raft_sent.items()]
    sent.append(({"type": "any", "status": "drop"}, peers.messages_dropped))
    unreached = [({"type": "unreachable", "store_id": str(to)}, float(n)) for to, n in counters.unreached.items()]
    return [
        ("tikv_raftstore_raft_sent_message_total", "counter", "Raft messages to other stores", sent),
        plain("tikv_server_raft_message_recv_total", "counter", "Raft messages received", peers.messages_received),
        ("tikv_server_report_failure_msg_total", "counter", "Failures to send to a store", unreached),
        counter(
            "flaredb_peer_link_bytes_total",
            "Bytes sent to and received from other stores",
            {"sent": peers.bytes_sent, "received": peers.bytes_received},
            label="direction",
        ),
        counter(
            "flaredb_peer_link_connections_total",
            "Connections between stores",
            {"made": peers.connects, "made_again": peers.reconnects, "refused": peers.refused_inbound},
        ),
    ]


def round_trip_metric(round_trips_ms: Mapping[StoreId, float]) -> Metric:
    """What the links to other stores have measured."""
    seconds = {str(store_id): each_ms / 1000 for store_id, each_ms in round_trips_ms.items()}
    return gauge("flaredb_peer_round_trip_seconds", "Shortest recent round trip to another store", seconds, "store_id")


def _snapshots(counters: Counters) -> list[Metric]:
    snapshots = counters.snapshots
    return [
        histogram(
            "tikv_server_snapshot_duration_seconds",
            "Time to transfer a snapshot",
            {"send": snapshots.send_seconds, "recv": snapshots.receive_seconds},
        ),
        counter(
            "tikv_snapshot_limit_transport_bytes_total",
            "Bytes of snapshots",
            {"send": snapshots.bytes_sent, "recv": snapshots.bytes_received},
        ),
        counter(
            "flaredb_snapshots_total",
            "Snapshots to and from other stores",
            {
                "sent": snapshots.sent,
                "send_failed": snapshots.send_failed,
                "received": snapshots.received,
                "receive_failed": snapshots.receive_failed,
                "refused": snapshots.refused,
            },
            label="outcome",
        ),
    ]
