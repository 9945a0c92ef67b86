"""Checks that a loaded service recovers from one fault, on a cluster of its own with default settings.

Calls arrive at a fixed rate, half of what the cluster can do, and their callers give up at a time limit. A process or a
machine stalls, dies or is cut off. RECOVERY_SECONDS after that has ended, SHARE_MIN of the calls must succeed again,
and no more of them may be under way than the callers wait for. The cores are slow, so that few calls fill them.

Before the fault, the rate is between half and five times the capacity for a while, and GOODPUT_MIN of the calls that
the cluster can serve must succeed. A peak above the capacity is over when the fault begins.
"""

from dataclasses import replace
from statistics import median_high
from typing import cast

from flaredb import aio
from flaredb.pd.cluster.config import PdConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.server import POWER_CUT, ServerProcess
from flaredb.sim.options import Faults, SimOptions, txn_split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.process import SERVER_COSTS, Process
from flaredb.sim.workloads.service import HOT_KEY, Service
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.txn.rows import encode_key

RECOVERY_SECONDS = 5
SHUNNED_SECONDS_MAX = 10
"""A store whose disk has hung leads nothing for a while. The others then have more than half of what they can do."""

SHARE_MIN = 0.95
MEASURED_SECONDS = 2
BACKLOG_SAMPLES = 8
"""Calls arrive at random, so a single sample can meet a burst."""

LOADS = (0.5, 0.5, 0.8, 2, 3, 5)
PEAK_SECONDS = 6
GOODPUT_MIN = 0.6
SLOWNESS = 35
CROWDED_SLOWNESS = 90
"""How many times slower than usual the cores are; and that of PD, if many clients ask for timestamps."""

PEAK_SLOWNESS = 4
"""With a peak, requests cost so much more. Otherwise larger batches would serve several times the measured capacity."""

MIXES = {
    "hot key": ("increment",),
    "keys": ("get", "get", "put", "increment"),
    "transactions": ("get", "transfer"),
    "tables and recipes": ("post", "page", "recipe", "get"),
    "crowd": ("new_id",),
}
FAULTS = ("stall", "stall", "death", "power cut", "cut", "hanging disk")


class RecoveryRun(Scenario):
    """The seed chooses the load, the time limit, the victim, its fault, and how long that lasts."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._world = World(seed, sink=sink)
        rng = self._rng = self._world.rng("recovery")
        self._mix, self._fault = rng.choice(list(MIXES)), rng.choice(FAULTS)
        self._target = rng.choice(("pd", "pd", "store") if self._mix == "crowd" else ("store", "store", "pd", "worker"))
        self._is_machine = self._target != "worker" and rng.random() < 0.25
        self._fault_ms = rng.choice((1_500, 3_000, 6_000))
        self._limit_s, self._is_cancelled = rng.choice((0.5, 1.0)), rng.random() < 0.6
        regions, members = rng.choice((1, 3)), rng.choice((1, 3))
        self._load = 0.5 if self._mix == "crowd" else self._world.rng("peak").choice(LOADS)
        pd = PdConfig(split_keys=txn_split_keys(regions), initial_stores=3)
        options = SimOptions(seed, regions=regions, pd=pd, pd_members=members, machines=3, check_every=10_000)
        options.disk = self._world.rng("disks").choice((DiskSpeed(50, 400), DiskSpeed(2 * MS, 6 * MS)))
        options.faults = Faults(restart_ms_max=self._fault_ms)
        self._cluster = SimCluster(self._world, options)
        costs = SERVER_COSTS.times(SLOWNESS)
        for node in self._cluster.stores if self._mix != "crowd" else ():
            node.costs = replace(costs, item=PEAK_SLOWNESS * costs.item) if self._load > 0.5 else costs
        for member in self._cluster.pd.nodes:
            member.costs = SERVER_COSTS.times(CROWDED_SLOWNESS) if self._mix == "crowd" else costs
        workers = 48 if self._mix == "crowd" else 2
        self._service = Service(self._cluster, workers, costs, None if self._is_cancelled else self._limit_s)

    def _run(self) -> None:
        world, cluster, service, kinds = self._world, self._cluster, self._service, MIXES[self._mix]
        world.trace("all", "phase", "recovery")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        service.start(kinds)
        per_s = (
            service.capacity(kinds, *((1, 4) if self._mix == "crowd" else (12, 1.2 if self._load == 0.5 else 3))) / 2
        )
        service.offer(kinds, per_s, self._limit_s if self._is_cancelled else None)
        world.run_until(world.now_us + self._rng.randrange(500, 1_500) * MS)
        limit = f"{'asyncio.timeout' if self._is_cancelled else 'timeout'} {self._limit_s} s"
        if self._load > 0.5:
            self._peak(2 * per_s, limit)
        victims = self._victims()
        self.summary = about = (
            f"{self._fault} of {' and '.join(each.name for each in victims)} for {self._fault_ms} ms "
            f"({self._mix}, {per_s:.0f} calls a second, {limit})"
        )
        world.trace("all", "fault", about)
        self._strike(victims)
        world.run_until(world.now_us + RECOVERY_SECONDS * SECOND)
        first, backlogs = len(service.calls), []
        for _ in range(BACKLOG_SAMPLES):
            world.run_until(world.now_us + MEASURED_SECONDS * SECOND // BACKLOG_SAMPLES)
            backlogs.append(self._backlog())
        calls, backlog = service.calls[first:], median_high(backlogs)
        service.is_stopped = True
        world.run_until(world.now_us + int(self._limit_s * SECOND))
        if (share := sum(call.has_succeeded for call in calls) / max(len(calls), 1)) < SHARE_MIN:
            error = next((call.error for call in calls if call.error), "they do not end")
            raise Violation(f"only {share:.0%} of the calls succeed {RECOVERY_SECONDS} s after a {about}: {error}")
        if backlog > per_s * self._limit_s:
            raise Violation(f"a backlog of {backlog} calls is left {RECOVERY_SECONDS} s after a {about}")
        service.check_data()

    def _peak(self, capacity: float, limit: str) -> None:
        """Errors: Violation if too few calls succeed in its second half."""
        world, service = self._world, self._service
        about = f"{self._load} times the capacity of {capacity:.0f} calls a second ({self._mix}, {limit})"
        world.trace("all", "phase", about)
        service.speed = 2 * self._load
        world.run_until(world.now_us + PEAK_SECONDS * SECOND)
        service.speed, since_us = 1, world.now_us - PEAK_SECONDS * SECOND // 2
        goodput = sum(call.has_succeeded and call.ended_us > since_us for call in service.calls) * 2 / PEAK_SECONDS
        if goodput < GOODPUT_MIN * min(self._load, 1) * capacity:
            raise Violation(f"the goodput is only {goodput:.0f} at {about}")

    def _victims(self) -> list[Process]:
        cluster = self._cluster
        if self._target == "worker":
            return [self._service.workers[0]]
        servers: list[ServerProcess] = [*cluster.stores, *cluster.pd.nodes]
        victim: ServerProcess = next(node for node in cluster.pd.nodes if node.member and node.member.is_leader)
        if self._target == "store":
            leaders = [(node, peer) for node in cluster.stores if node.store for peer in node.store.peers.values()]
            hot = [node for node, peer in leaders if peer.is_leader and peer.region.contains(encode_key(HOT_KEY))]
            victim = self._rng.choice([*hot, *hot, self._rng.choice(cluster.stores)])
        machine_of = cluster.zones.machine_of
        return (
            [each for each in servers if machine_of(each.name) == machine_of(victim.name)]
            if self._is_machine
            else [victim]
        )

    def _strike(self, victims: list[Process]) -> None:
        """Returns when the fault has ended. That of a disk lasts until the leaders are spread as before."""
        world, cluster, duration_us = self._world, self._cluster, self._fault_ms * MS
        most_leaders = self._most_leaders()
        for victim in victims:
            if self._fault == "cut":
                cluster.network.isolated.add(victim.name)
            elif self._fault == "hanging disk" and isinstance(victim, ServerProcess):
                victim.disk.hang(duration_us)
            elif self._fault in ("stall", "hanging disk"):
                victim.pause(duration_us)
            elif isinstance(victim, ServerProcess):
                victim.die("all" if self._fault == "death" else "synced", self._fault)
            else:
                victim.kill(is_power_cut=self._fault == POWER_CUT)
        world.run_until(world.now_us + duration_us)
        cluster.network.isolated.clear()
        for worker in self._service.workers:
            if not worker.is_up:
                worker.start()
        if self._fault == "hanging disk":
            world.run_until(world.now_us + SHUNNED_SECONDS_MAX * SECOND, lambda: self._most_leaders() <= most_leaders)

    def _most_leaders(self) -> int:
        stores = (node.store for node in self._cluster.stores if node.store)
        return max(sum(peer.is_leader for peer in store.peers.values()) for store in stores)

    def _backlog(self) -> int:
        """The calls that the clients still work on, or the requests that the stores do, whichever are more."""
        drivers = [cast(aio.Client, worker.db._client)._driver for worker in self._service.workers]
        in_clients = sum(driver._under_way - driver.members for driver in drivers if driver)
        return max(in_clients, sum(node.store.waiting_requests for node in self._cluster.stores if node.store))
