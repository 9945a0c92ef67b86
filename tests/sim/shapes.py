"""Options for seeds that look for a known bug (mutants.py): more of the faults that reveal it."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.sim.application import processes
from flaredb.sim.options import PARTS, Faults, SimOptions, Workload, txn_split_keys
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


def PD_PAUSED(options: SimOptions) -> SimOptions:
    """The same cluster, with pauses in place of partitions."""
    return replace(PD_DEPOSED(options), faults=Faults(pause_ms=4_000))


def busy(faults: Shape, **workload: Any) -> Shape:
    """The faults, with clients that use the same few keys."""

    def shape(options: SimOptions) -> SimOptions:
        load = Workload(writers=6, pinned=4, think_ms=30, hot_keys=3, cold_keys=20, deletes=0.0, swaps=0.0, scans=0.0)
        return replace(faults(options), workload=replace(load, **workload))

    return shape


def quiet(faults: Shape) -> Shape:
    """The faults, with hardly any clients."""
    return busy(faults, writers=1, pinned=0, think_ms=300)


def with_clients(faults: Shape, **workload: Any) -> Shape:
    """The faults, with only these clients."""
    return lambda options: replace(faults(options), workload=replace(Workload(writers=0, once=0, pinned=0), **workload))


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


def lean(faults: Shape, regions: int = 1, *, store: dict[str, Any] | None = None, **changes: Any) -> Shape:
    """The faults on a small cluster whose network and disks are otherwise sound, so that a seed is cheap.

    ``store`` changes the stores' configuration, and ``changes`` other options.
    """

    def shape(options: SimOptions) -> SimOptions:
        config = options.store.changed(region_split_size_bytes=1 << 20, region_max_size_bytes=2 << 20)
        pd = replace(options.pd, split_keys=txn_split_keys(regions))
        small = replace(options, stores=3, regions=regions, pd=pd, pd_members=1, store=config)
        shaped = faults(replace(small, weather=Weather(), disk=DiskSpeed(), snapshot_chunk_us=100))
        return replace(shaped, store=shaped.store.changed(**store or {}), splits_min=0, moves_min=0, **changes)

    return shape


def application(part: str, faults: dict[str, int] | None = None, **changes: Any) -> Shape:
    """One part of the application on a lean cluster, with only these faults."""
    calm = with_faults(**{"order_ms": 0, "split_ms": 0} | (faults or {}))
    parts = {name: int(name == part) for name in PARTS}
    return lean(with_clients(calm, applications=4, think_ms=40, parts=parts), step_delay_us=50, **changes)


def only_calls(part: type, *names: str) -> tuple[tuple[Any, str, Any], ...]:
    """A setup in which a part of the application makes only these calls."""
    return ((part, "calls", lambda self: [getattr(self, name) for name in names]), (processes, "RACING_SHARE", 0))


FAR = Weather(delay_us_min=5 * MS, delay_us_max=20 * MS)
LOST_SYNCS = lean(busy(with_late_syncs(with_faults(power_cut_ms=2_000, aimed_crash_ms=1_000))))
SWAPS = lean(busy(with_late_syncs(with_faults()), swaps=0.5, pinned=0))
STALE_LEADERS = busy(with_faults(partition_ms=800, pause_ms=800))
PATIENT_WRITERS = busy(with_faults(partition_ms=800, pause_ms=800), writers=1, once=12, pinned=1)
"""Clients that wait for a deposed leader's answer. The real one leaves as soon as it hears of another leader."""

SLOW_FOLLOWERS = busy(on_slow_disks(with_faults(partition_ms=3_000)))
SPLITS = lean(
    busy(with_faults(split_ms=150, order_ms=0), writers=12, think_ms=10, hot_keys=30, reads=0.4),
    store={"coalesce_requests_min": 16},
    weather=FAR,
)
SLOW_SPLITS = lean(busy(with_faults(split_ms=150, order_ms=0), hot_keys=30, reads=0.9), step_delay_us=10_000)
"""Steps are so long that a read arrives together with the acknowledgement that commits a split."""

SPLITS_CUT_SHORT = with_late_syncs(with_faults(split_ms=60, order_ms=5_000, power_cut_ms=600))
DELAYED_SPLITS = with_write_delay(SPLITS)
MOVES = with_faults(order_ms=100, admin_ms=300, crash_ms=4_000, partition_ms=4_000)
LATE_ORDERS = with_faults(order_ms=100, admin_ms=200, slow_link_ms=300)
LATE_REPORTS = lean(quiet(with_faults(order_ms=30, slow_link_ms=300)), regions_max=4)
MOVES_CUT_SHORT = lean(quiet(with_faults(order_ms=50, crash_ms=700)))
LATE_MESSAGES = lean(
    quiet(with_faults(order_ms=30, admin_ms=200)),
    weather=Weather(doubling=0.5, stragglers=0.2, straggler_us_max=3_000 * MS),
    regions_max=2,
)
BROKEN_CONNECTIONS = lean(busy(with_faults(), swaps=0.3, reads=0.3, pinned=0), weather=Weather(loss=0.3))
LONG_DEATHS = with_faults(order_ms=200, admin_ms=500, crash_ms=5_000, new_store_ms=5_000, restart_ms_max=20_000)
SNAPSHOTS = lean(busy(with_snapshots(with_faults(crash_ms=700)), deletes=0.3, reads=0.2, hot_keys=60, pinned=1))
INSTALLS = lean(
    busy(with_faults(aimed_crash_ms=300, order_ms=100, restart_ms_max=200), hot_keys=30, pinned=2),
    store={"install_slice_bytes": 1, "raft_log_gc_count_limit": 1_000, "raft_log_gc_threshold": 1_000},
    regions_max=1,
)
"""Moves whose installations take several steps. Logs are long, because a second snapshot would repair a replica."""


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
PAUSED_MACHINES = with_leases(
    busy(with_faults(pause_ms=4_000, order_ms=0, split_ms=0), think_ms=150),
    Weather(delay_us_min=500, delay_us_max=3_000),
)


def with_slow_clocks(faults: Shape) -> Shape:
    return lambda options: replace(faults(options), clock_drift_max=0.8)


SLOW_CLOCKS = with_slow_clocks(
    with_leases(
        busy(with_faults(partition_ms=800, clock_ms=1_500)),
        Weather(delay_us_min=500, delay_us_max=3_000),
    )
)
TRANSFERS = with_leases(
    lean(busy(with_faults(order_ms=100, admin_ms=100, slow_link_ms=400), writers=1, pinned=2), regions_max=4),
    Weather(loss=0.1),
)


def with_expiry(faults: Shape) -> Shape:
    """The faults, with many values that expire, which are deleted soon."""

    def shape(options: SimOptions) -> SimOptions:
        load = Workload(writers=2, pinned=0, think_ms=200, expiring=16, range_deletes=0.01)
        store = options.store.changed(sweep_interval_ms=100, write_timeout_ms=10_000)
        return replace(faults(options), workload=load, store=store, wall_skew_ms=0)

    return shape


EXPIRY = with_expiry(with_faults(partition_ms=1_500, crash_ms=4_000, order_ms=300))
LOST_EXPIRY_ANSWERS = lean(with_expiry(with_faults(order_ms=0)), weather=Weather(loss=0.3, retransmissions=0.02))
