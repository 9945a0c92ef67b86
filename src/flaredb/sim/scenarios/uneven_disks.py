"""Checks placement by space, on a cluster of its own with disks of different sizes and no other fault.

The stores must fill in proportion to their disks. Then another program slowly fills one disk: replicas must leave
before the store is full, and not many more than have to. None may return right after that program has deleted its
files. With zones, every region must have a voter in each of them all the time.
"""

from dataclasses import replace
from itertools import permutations

from flaredb.model.limits import KIB, MIB
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.core import PdCore
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.workloads.workload import ClientKind, SimClient, key
from flaredb.sim.world import MS, SECOND, Sink, Violation, World

REGIONS = 18
REGION_BYTES = MIB + 64 * KIB
DISK_BYTES = 40 * MIB
"""The smallest disk has room for all regions, so there always is a store that can take one."""

RESERVE_BYTES = 2 * MIB
TOLERATED_REGIONS = 2
QUIET_SECONDS = 6
SETTLE_SECONDS_MAX = 90
FILL_SHARE_PER_SECOND = 0.02


class UnevenRun(Scenario):
    """The seed chooses the sizes, whether there are zones, the disk that fills, and how far."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        options = SimOptions(seed, regions=REGIONS, disk_bytes=DISK_BYTES, disk_spread=4, reserve_bytes=RESERVE_BYTES)
        self._world = World(seed, options.events_max, sink)
        self._rng = self._world.rng("uneven disks")
        stores, zones = self._rng.choice(((4, 0), (5, 0), (6, 3)))
        schedule = ScheduleConfig(max_merge_region_size=0)
        pd = PdConfig(split_keys=split_keys(REGIONS), initial_stores=stores, schedule=schedule)
        store = options.store.changed(
            pd_heartbeat_tick_interval_ms=2_000, raft_log_gc_tick_interval_ms=300, raft_log_gc_size_threshold_bytes=KIB
        )
        options = replace(options, stores=stores, zones=zones, pd=pd, store=store, store_heartbeat_ms=500)
        self._cluster = SimCluster(self._world, options)

    def _run(self) -> None:
        world, cluster = self._world, self._cluster
        world.trace("all", "phase", "uneven disks")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        client = SimClient(cluster, "o0", ClientKind.ONCE)
        for number in range(REGIONS):
            self._write(client, key(number, REGIONS) + b"!")
        self._settle()
        self._check_shares()
        filled = self._rng.choice([node for node in cluster.stores if self._held(node) > TOLERATED_REGIONS])
        self._fill(filled)
        held = self._held(filled)
        filled.disk.fill_up_to(None)
        self._settle()
        if self._held(filled) > held:
            raise Violation(f"replicas return to {filled.name} right after its disk was nearly full")

    def _write(self, client: SimClient, target: bytes) -> None:
        done: list[bool] = []
        client.write(target, bytes(REGION_BYTES), lambda: done.append(True))
        self._world.run_until(self._world.now_us + 30 * SECOND, lambda: bool(done))
        self._wait(100)

    def _check_shares(self) -> None:
        zone_of = self._cluster.zones.zone_of
        for more, less in permutations(self._cluster.stores, 2):
            if zone_of(more.name) != zone_of(less.name) or self._held(less) == REGIONS:
                continue
            given, taken = self._held(more) - TOLERATED_REGIONS, self._held(less) + TOLERATED_REGIONS
            if given / _capacity(more) > taken / _capacity(less):
                raise Violation(f"stores do not fill in proportion: {self._shown(more)}, {self._shown(less)}")

    def _fill(self, node: StoreNode) -> None:
        """Take the disk's space until none of the replicas has room, or a third of them."""
        self._world.trace(node.name, "filled")
        disk, capacity = node.disk.engine.disk, _capacity(node)
        staying = self._rng.choice((0, self._held(node) // 3))
        end_bytes = int(0.8 * capacity) - staying * REGION_BYTES if staying else capacity - RESERVE_BYTES
        node.disk.fill_up_to(capacity * 3 // 10)
        while disk.foreign_bytes < end_bytes:
            disk.foreign_bytes = min(disk.foreign_bytes + int(FILL_SHARE_PER_SECOND * capacity / 4), end_bytes)
            self._wait(250)
            if node.store is not None and node.store.space.is_full and self._held(node):
                raise Violation(f"{node.name} is full before its replicas have left: {self._shown(node)}")
        self._settle()
        if node.disk.engine.space().available_bytes < 0.15 * capacity and self._held(node):
            raise Violation(f"replicas stay on a disk that is nearly full: {self._shown(node)}")
        if self._held(node) < staying - 1:
            raise Violation(f"more replicas have left than had to: {self._shown(node)}")

    def _settle(self) -> None:
        """Wait until no replica has moved for a while."""
        moves, quiet_s = -1, 0
        for _ in range(SETTLE_SECONDS_MAX):
            self._wait(1_000)
            before, moves = moves, sum(record.region.epoch.conf_ver for record in self._core().regions)
            quiet_s = quiet_s + 1 if moves == before else 0
            if quiet_s == QUIET_SECONDS:
                return
        raise Violation(f"replicas still move after {SETTLE_SECONDS_MAX} s")

    def _wait(self, duration_ms: int) -> None:
        cluster = self._cluster
        self._world.run_until(self._world.now_us + duration_ms * MS)
        zones = {node.store_id: cluster.zones.zone_of(node.name) for node in cluster.stores}
        for record in self._core().regions:
            voters = (peer for peer in record.region.peers if peer.role is not PeerRole.LEARNER)
            if len({zones[peer.store_id] for peer in voters}) < cluster.options.zones:
                raise Violation(f"region {record.region.id} has lost a zone: {record.region.peers}")

    def _core(self) -> PdCore:
        core = self._cluster.pd.core
        if core is None:
            raise Violation("PD has no leader")
        return core

    def _held(self, node: StoreNode) -> int:
        return self._core().regions.tallies.of(node.store_id).peer_count

    def _shown(self, node: StoreNode) -> str:
        free_mib = node.disk.engine.space().available_bytes // MIB
        return f"{node.name} has {self._held(node)} replicas, and {free_mib} of {_capacity(node) // MIB} MiB free"


def _capacity(node: StoreNode) -> int:
    return node.disk.engine.disk.capacity_bytes
