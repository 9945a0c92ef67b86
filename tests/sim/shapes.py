"""Options for seeds that look for a known bug (mutants.py): more of the faults that reveal it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.sim.options import Faults, SimOptions, Workload
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.network import Weather
from flaredb.sim.world import MS

Shape = Callable[[SimOptions], SimOptions]


def with_faults(**changes: int) -> Shape:
    def shape(options: SimOptions) -> SimOptions:
        stores = max(options.stores, 3)
        pd = replace(options.pd, initial_stores=stores, replication=ReplicationConfig(max_replicas=3))
        faults = Faults(order_ms=options.faults.order_ms, split_ms=options.faults.split_ms, restart_ms_max=1_000)
        for name, value in changes.items():
            setattr(faults, name, value)
        return replace(options, stores=stores, replicas=3, pd=pd, faults=faults)

    return shape


CRASHES = with_faults(crash_ms=1_500, aimed_crash_ms=1_500)
EVERYTHING = with_faults(
    crash_ms=3_000, aimed_crash_ms=3_000, partition_ms=3_000, pause_ms=5_000, power_cut_ms=15_000, order_ms=400
)


def SMALL_PARTS(options: SimOptions) -> SimOptions:
    """Stores that apply two operations in a step."""
    shaped = CRASHES(options)
    return replace(shaped, store=shaped.store.changed(apply_operations_max=2))


def OLD_COPIES(options: SimOptions) -> SimOptions:
    """PD restarts from old backups of its disk while regions split."""
    shaped = with_faults(pd_copy_ms=4_000, split_ms=600)(options)
    return replace(shaped, regions_max=60, pd_members=1, pd=replace(shaped.pd, id_window=5))


def PD_FAILOVERS(options: SimOptions) -> SimOptions:
    """Three members of PD that lose their leader all the time."""
    shaped = with_faults(pd_crash_ms=1_500, pd_transfer_ms=1_000, partition_ms=2_000)(options)
    return replace(shaped, pd_members=3, pd=replace(shaped.pd, id_window=5))


def PD_DEPOSED(options: SimOptions) -> SimOptions:
    """Three members of PD whose leader is cut off while clients still reach it, with timestamps left."""
    pd = replace(options.pd, initial_stores=1, replication=ReplicationConfig(max_replicas=1), split_keys=())
    calm = replace(
        options, weather=Weather(), disk=DiskSpeed(), workload=Workload(writers=1, once=0, pinned=0, think_ms=2_000)
    )
    small = replace(calm, stores=1, replicas=1, regions=1, splits_min=0, moves_min=0, faults=Faults(partition_ms=2_000))
    return replace(small, pd_members=3, step_delay_us=50, pd=replace(pd, tso_save_interval_ms=4_000))


def busy(faults: Shape, **workload: Any) -> Shape:
    """The faults, with clients that use the same few keys."""

    def shape(options: SimOptions) -> SimOptions:
        load = Workload(writers=6, pinned=4, think_ms=30, hot_keys=3, cold_keys=20, deletes=0.0, swaps=0.0, scans=0.0)
        return replace(faults(options), workload=replace(load, **workload))

    return shape


def on_slow_disks(faults: Shape) -> Shape:
    return lambda options: replace(faults(options), disk=DiskSpeed(sync_us_max=20 * MS, slow=0.1, slow_us_max=500 * MS))


def with_late_syncs(faults: Shape) -> Shape:
    """Slow syncs, so that power cuts lose many writes, also those of splits."""

    def shape(options: SimOptions) -> SimOptions:
        late = DiskSpeed(sync_us_min=20 * MS, sync_us_max=80 * MS)
        return replace(faults(options), disk=late, regions_max=100)

    return shape


def with_snapshots(faults: Shape) -> Shape:
    """Short logs, so that replicas need a snapshot after each outage, and snapshots that are installed row by row."""

    def shape(options: SimOptions) -> SimOptions:
        store = options.store.changed(
            raft_log_gc_count_limit=8, raft_log_gc_tick_interval_ms=200, snapshot_retry_ms=10, install_slice_bytes=1
        )
        return replace(faults(options), store=store, snapshot_chunk_us=100, step_delay_us=2_000)

    return shape


def with_write_delay(faults: Shape) -> Shape:
    """The faults, with writes that always wait for the entry before them."""

    def shape(options: SimOptions) -> SimOptions:
        shaped = faults(options)
        return replace(shaped, store=shaped.store.changed(coalesce_requests_min=1, coalesce_ms=500), regions_max=40)

    return shape


STALE_LEADERS = busy(with_faults(partition_ms=800, pause_ms=800))
PATIENT_WRITERS = busy(with_faults(partition_ms=800, pause_ms=800), writers=1, once=12, pinned=1)
"""Clients that wait for a deposed leader's answer. The real one leaves as soon as it hears of another leader."""

SLOW_FOLLOWERS = busy(on_slow_disks(with_faults(partition_ms=3_000)))
SPLITS = busy(on_slow_disks(with_faults(split_ms=150, order_ms=3_000)), writers=12, think_ms=10, hot_keys=30, reads=0.4)
SPLITS_CUT_SHORT = with_late_syncs(with_faults(split_ms=60, order_ms=5_000, power_cut_ms=600))
DELAYED_SPLITS = with_write_delay(
    busy(
        on_slow_disks(with_faults(split_ms=100, order_ms=3_000, partition_ms=500)),
        writers=24,
        think_ms=10,
        hot_keys=60,
        reads=0.3,
    )
)
MOVES = with_faults(order_ms=100, admin_ms=300, crash_ms=4_000, partition_ms=4_000)
LATE_ORDERS = with_faults(order_ms=100, admin_ms=200, slow_link_ms=300)
LONG_DEATHS = with_faults(order_ms=200, admin_ms=500, crash_ms=5_000, new_store_ms=5_000, restart_ms_max=20_000)
SNAPSHOTS = busy(with_snapshots(EVERYTHING), deletes=0.2, hot_keys=10)
INSTALLS = busy(
    with_snapshots(with_faults(crash_ms=700, aimed_crash_ms=700, order_ms=300)), cold_keys=100, hot_share=0.2
)


def with_leases(faults: Shape, weather: Weather) -> Shape:
    """Leaders read by lease, and followers campaign as soon as they may."""

    def shape(options: SimOptions) -> SimOptions:
        store = options.store.changed(
            raft_base_tick_interval_ms=100,
            raft_election_timeout_ticks=10,
            raft_max_election_timeout_ticks=12,
        )
        optimisations = options.optimisations | {"lease_reads": True}
        return replace(faults(options), store=store, weather=weather, optimisations=optimisations)

    return shape


LATE_ANSWERS = with_leases(
    busy(with_faults(partition_ms=800, slow_link_ms=400)),
    Weather(delay_us_min=500, delay_us_max=3_000, stragglers=0.1, straggler_us_max=2_000 * MS),
)
STALE_LEASES = with_leases(STALE_LEADERS, Weather(delay_us_min=500, delay_us_max=3_000))


def with_slow_clocks(faults: Shape) -> Shape:
    return lambda options: replace(faults(options), clock_drift_max=0.8)


SLOW_CLOCKS = with_slow_clocks(
    with_leases(
        busy(with_faults(partition_ms=800, clock_ms=1_500)),
        Weather(delay_us_min=500, delay_us_max=3_000),
    )
)
TRANSFERS = with_leases(
    busy(with_faults(order_ms=100, admin_ms=200, partition_ms=600, slow_link_ms=1_000)),
    Weather(delay_us_min=500, delay_us_max=3_000),
)


def with_expiry(faults: Shape) -> Shape:
    """The faults, with many values that expire, which are deleted soon."""

    def shape(options: SimOptions) -> SimOptions:
        load = Workload(writers=2, pinned=0, think_ms=200, expiring=16, range_deletes=0.01)
        store = options.store.changed(sweep_interval_ms=100, write_timeout_ms=10_000)
        return replace(faults(options), workload=load, store=store, wall_skew_ms=0)

    return shape


EXPIRY = with_expiry(with_faults(partition_ms=1_500, crash_ms=4_000, order_ms=300))
