"""Checks the loss of whole machines with several stores each, on a cluster of its own whose regions keep moving.

Every configuration that a replica applies must survive the loss of any minority of the machines. That many machines
then fail in the middle of a move, and all regions must still accept writes.
"""

from itertools import combinations

from flaredb.model.region import Region, has_majority
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.schedule_messages import AddOperator, MergeRegionOp, ScatterRegion
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.checks.history import Outcome
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.workloads.workload import ClientKind, SimClient, key
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.store.config import StoreConfig

REGIONS = 4
ROUNDS = 2
DOWN_MS = 4_000
WRITE_SECONDS = 20


class MachineOutage(Scenario):
    """The seed chooses the layout, the moves, and which machines fail when, how, and for how long."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._world = World(seed, SimOptions(seed).events_max, sink)
        self._rng = self._world.rng("machine outage")
        machines, stores, replicas = self._rng.choice(((3, 6, 3), (3, 9, 3), (4, 8, 3), (5, 10, 5)))
        pd = PdConfig(
            replication=ReplicationConfig(max_replicas=replicas),
            split_keys=split_keys(REGIONS),
            initial_stores=stores,
            store_disconnected_ms=DOWN_MS // 2,
            # With five replicas, repairs may share machines. So there, no machine is away for long enough.
            schedule=ScheduleConfig(max_store_down_time_ms=DOWN_MS) if replicas == 3 else ScheduleConfig(),
        )
        store = StoreConfig().changed(max_peer_down_duration_ms=DOWN_MS, pd_heartbeat_tick_interval_ms=DOWN_MS // 2)
        options = SimOptions(seed, stores, replicas, REGIONS, store=store, pd=pd, pd_members=replicas)
        options.machines, options.store_heartbeat_ms = machines, 500
        self._cluster = SimCluster(self._world, options)
        self._client = SimClient(self._cluster, "o0", ClientKind.ONCE)
        self._losses: list[tuple[str, ...]] = []
        self._seen: set[Region] = set()

    def _run(self) -> None:
        world, cluster, rng = self._world, self._cluster, self._rng
        world.trace("all", "phase", "machine outage")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        machines = sorted({cluster.zones.machine_of(node.name) for node in cluster.stores})
        self._losses = list(combinations(machines, cluster.options.replicas // 2))
        cluster.invariants.check_configuration = self._check_configuration
        for _ in range(ROUNDS):
            world.run_until(world.now_us + 2 * SECOND)
            self._move_for(rng.randint(3, 30))
            lost = rng.choice(self._losses)
            cluster.zones.fail(*lost, is_power_cut=rng.random() < 0.7)
            self._write_everywhere(f"without {' and '.join(lost)}")
            world.run_until(world.now_us + rng.choice((0, DOWN_MS)) * MS)
            cluster.zones.recover()
        cluster.history.check()

    def _check_configuration(self, region: Region) -> None:
        self._seen.add(region)
        cluster = self._cluster
        for lost in self._losses:
            living = {node.store_id for node in cluster.stores if cluster.zones.machine_of(node.name) not in lost}
            if not has_majority(region, living):
                raise Violation(f"region {region.id} has no majority without {' and '.join(lost)}: {region.peers}")

    def _move_for(self, changes: int) -> None:
        """Merge, split and scatter regions, and return in the moment in which so many changes are applied."""
        cluster, enough = self._cluster, len(self._seen) + changes
        ids = [record.region.id for record in cluster.pd.core.regions] if cluster.pd.core else []
        if len(ids) > 1:
            cluster.pd.call("admin", AddOperator(MergeRegionOp(ids[0], ids[1])), lambda _: None, DOWN_MS)
            cluster.pd.call("admin", ScatterRegion(tuple(ids), ""), lambda _: None, DOWN_MS)
        cluster.admin.split()
        self._world.run_until(self._world.now_us + DOWN_MS * MS, lambda: len(self._seen) >= enough)

    def _write_everywhere(self, when: str) -> None:
        world, records = self._world, self._cluster.history.records
        for target in (key(number, REGIONS) for number in range(REGIONS)):
            first, limit_us = len(records), world.now_us + WRITE_SECONDS * SECOND
            while not any(record.outcome is Outcome.DONE for record in records[first:]):
                if world.now_us >= limit_us:
                    raise Violation(f"no write of {target!r} succeeds for {WRITE_SECONDS} s {when}")
                self._client.write(target, b"%d" % world.now_us, lambda: None)
                world.run_until(world.now_us + 500 * MS)
