"""The Prometheus metrics of PD, with PD's names where the meaning is the same (wire facts 6).

Only the leader knows the cluster. The other members leave its metrics out, so that sums over all members are right.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from flaredb.model.cluster import SpaceState, StoreState
from flaredb.pd.core import PdCore
from flaredb.pd.schedule.checkers.room import space_state
from flaredb.server.observe.prometheus import Metric, Sample, counter, disk_stalled, gauge, plain

if TYPE_CHECKING:
    from flaredb.model.holds import Hold


def member_metrics(is_leader: bool, connections_refused: int, is_slow: bool, is_full: bool) -> list[Metric]:
    """What every member knows."""
    leads = float(is_leader)
    return [
        gauge("service_member_role", "1 if this member is PD's leader", {"PD": leads}, label="service"),
        plain("etcd_server_is_leader", "gauge", "1 if this member is PD's leader", leads),
        plain(
            "flaredb_connections_refused_total",
            "counter",
            "Connections refused because of the limit",
            connections_refused,
        ),
        disk_stalled(is_slow),
        plain("flaredb_pd_disk_full", "gauge", "1 if the disk of this member is full or nearly so", int(is_full)),
    ]


def cluster_metrics(core: PdCore, now_ms: int, health: dict[str, int], orders: dict[str, int]) -> list[Metric]:
    """What the leader knows. ``health``: 1 for each member that answers. ``orders`` to stores are by outcome."""
    metadata: dict[str, float] = {"id": core.last_id, "cluster_id": core.cluster_id}
    healed = sum(bool(each.healed_ms) for each in core.damage)
    moves: list[Sample] = [
        ({"type": desc, "event": event}, count) for (desc, event), count in core.scheduling.controller.events.items()
    ]
    return [
        gauge("pd_cluster_health_status", "1 if the member responds", health, label="name"),
        gauge("pd_cluster_status", "State of the cluster", _cluster(core, now_ms)),
        gauge("pd_regions_status", "Regions in an abnormal state", _regions(core)),
        ("pd_scheduler_store_status", "gauge", "Regions, leaders and space of each store", list(_stores(core))),
        ("pd_schedule_operators_count", "counter", "Scheduling operators, by type and event", moves),
        gauge("pd_cluster_metadata", "Newest id and cluster id", metadata),
        gauge(
            "pd_cluster_tso", "Physical part of the newest timestamp, in milliseconds", {"tso": core.tso.physical_ms}
        ),
        counter("flaredb_pd_orders_total", "Scheduling commands to stores, sent or dropped", orders, label="outcome"),
        plain(
            "flaredb_backup_timestamp_seconds",
            "gauge",
            "Unix time of the newest backup of all data; 0 if there is none",
            core.backed_up_at_ms / 1_000,
        ),
        plain(
            "flaredb_backup_failed",
            "gauge",
            "1 if the last scheduled backup failed",
            int(bool(core.backups.newest.error)),
        ),
        gauge(
            "flaredb_backup_loss_seconds",
            "Seconds of writes that no backup contains; the age of the cluster if there is no backup",
            _losses(core, now_ms),
            label="data",
        ),
        plain(
            "flaredb_backup_window_seconds",
            "gauge",
            "Retention time of the continuous backup; 0 if it is off",
            core.backups.window_ms / 1_000,
        ),
        plain(
            "flaredb_stalled_moves",
            "gauge",
            "Operators that make no progress",
            sum(bool(operator.stalled_s(now_ms)) for operator in core.scheduling.controller),
        ),
        gauge(
            "flaredb_low_space_stores",
            "Stores short of space: they get no new replicas (low), give some up (moving), or need to but cannot "
            "(blocked)",
            _space(core),
            label="state",
        ),
        plain(
            "flaredb_stranded_replicas",
            "gauge",
            "Replicas that were removed from their region but not yet deleted",
            _stranded(core),
        ),
        gauge(
            "flaredb_damaged_stores",
            "Stores that have damaged data (damaged), or had some in the last week (healed)",
            {"damaged": len(core.damage) - healed, "healed": healed},
            label="state",
        ),
        plain(
            "flaredb_damage_timestamp_seconds",
            "gauge",
            "Unix time at which the last of these stores found its damage; 0 if there is none",
            max((each.found_ms for each in core.damage), default=0) / 1_000,
        ),
        plain("flaredb_pd_held_calls", "gauge", "Calls that PD has not responded to yet", core.parked_calls),
    ]


def verdict_metrics(level: int) -> list[Metric]:
    """The verdict on the cluster's health."""
    return [
        plain(
            "flaredb_cluster_health",
            "gauge",
            "The exit status of flaredb status as of the previous scrape: 0 healthy, 1 degraded, 2 unavailable; only "
            "at /metrics?health",
            level,
        )
    ]


def clock_metrics(ahead_s: dict[str, float]) -> list[Metric]:
    """``ahead_s``: the error of each wrong clock, by process."""
    return [
        plain("flaredb_wrong_clocks", "gauge", "Processes whose clock differs from the cluster time", len(ahead_s)),
        gauge(
            "flaredb_clock_ahead_seconds",
            "How far a wrong clock is ahead; negative if it is behind",
            ahead_s,
            label="process",
        ),
    ]


def hold_metrics(holds: list[Hold]) -> list[Metric]:
    """By cause, and without names or keys, because every client may read metrics."""
    from flaredb.model.holds import CAUSES  # here, because a directory opens without it

    kinds: list[tuple[dict[str, str], list[Hold]]] = [
        ({"work": work, "cause": cause}, [hold for hold in holds if (hold.work, hold.cause) == (work, cause)])
        for work, causes in CAUSES.items()
        for cause in causes
    ]
    return [
        (
            "flaredb_hold_delay_seconds",
            "gauge",
            "How far garbage collection or the continuous backup is held back",
            [(labels, max((hold.delay_s for hold in alike), default=0)) for labels, alike in kinds],
        ),
        (
            "flaredb_late_holds",
            "gauge",
            "Holds that make garbage collection or the continuous backup late",
            [(labels, sum(hold.is_late for hold in alike)) for labels, alike in kinds],
        ),
    ]


def _losses(core: PdCore, now_ms: int) -> dict[str, float]:
    time_ms = core.time.at(now_ms)
    raw_ms = core.backed_up_at_ms or core.bootstrapped_at_ms or time_ms
    saved = {"database": max(raw_ms, core.logged_until_ms), "raw": raw_ms}
    return {data: max(0, time_ms - at_ms) / 1_000 for data, at_ms in saved.items()}


def _cluster(core: PdCore, now_ms: int) -> dict[str, float]:
    names = [core.stores.state_name(record, now_ms) for record in core.stores]
    members = (record for record in core.stores if record.meta.state != StoreState.TOMBSTONE and not record.is_replaced)
    stats = [record.stats for record in members if record.stats is not None]
    return {
        "store_up_count": names.count("Up"),
        "store_disconnected_count": names.count("Disconnected"),
        "store_down_count": names.count("Down"),
        "store_offline_count": names.count("Offline"),
        "store_tombstone_count": names.count("Tombstone"),
        "store_low_space_count": sum(_space(core).values()),
        "storage_capacity": sum({item.disk_id or -item.store_id: item.capacity_bytes for item in stats}.values()),
        "storage_size": sum(item.used_size_bytes for item in stats),
        "region_count": len(core.regions),
        "leader_count": sum(record.leader is not None for record in core.regions),
    }


def _space(core: PdCore) -> dict[str, float]:
    states = [space_state(core.scheduling.view, record) for record in core.stores]
    return {state.value: states.count(state) for state in SpaceState if state}


def _regions(core: PdCore) -> dict[str, float]:
    return {
        "miss-peer-region-count": sum(len(record.region.peers) < core.max_replicas for record in core.regions),
        "down-peer-region-count": sum(bool(record.down_peers) for record in core.regions),
        "pending-peer-region-count": sum(bool(record.pending_peers) for record in core.regions),
    }


def _stranded(core: PdCore) -> int:
    return sum(
        (record := core.regions.by_id(region_id)) is None or record.region.peer_on(store.meta.id) is None
        for store in core.stores
        if store.stats is not None and core.scheduling.view.is_live(store.meta.id)
        for region_id in store.stats.health.stuck_regions
    )


def _stores(core: PdCore) -> Iterator[Sample]:
    for record in core.stores:
        if record.stats is None:
            continue
        tally = core.regions.tallies.of(record.meta.id)
        facts = {
            "leader_count": len(tally.leaders),
            "region_count": tally.peer_count,
            "leader_size": tally.leader_mib,
            "region_size": tally.peer_mib,
            "store_available": record.stats.available_bytes,
            "store_capacity": record.stats.capacity_bytes,
            "store_used": record.stats.used_size_bytes,
        }
        for name, value in facts.items():
            yield {"store": str(record.meta.id), "address": record.meta.address, "type": name}, value
