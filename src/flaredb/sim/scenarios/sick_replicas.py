"""Checks the promise of ``replica_read``: whatever happens to one replica, readers keep RATE_MIN of the rate
that they have without the option, after at most one short wait. A slow disk delays reads only after a write, so
probes can miss it, and the wait can recur after each probe. A follower that becomes far still responds, so it is left
only once its mean has risen: the waits of the first TURN_US count as one.

The seed chooses the readers, the regions, the writes, an earlier burst, and what happens to one store. The readers then
take turns with and without the option. A crowd on one region must also gain by it, unless its leader is far away.
See docs/design/leaders.md#follower-reads.
"""

import asyncio
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product

from flaredb import aio
from flaredb.client.core.txn.reads.replica_choice import ReplicaChoice
from flaredb.model.ids import RegionId
from flaredb.model.limits import GIB, MIB
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.schedule_messages import AddOperator, TransferLeaderOp
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import SimOptions, split_keys, txn_split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.process import SERVER_COSTS, Costs
from flaredb.sim.workloads.service import Service, Worker
from flaredb.sim.world import MS, SECOND, Sink, Violation, World

RATE_MIN = 0.8
GAIN_MIN, SICK_GAIN_MIN = 1.2, 1.1
"""For a crowd on one region, with two healthy followers and with one."""

LONG_US, SHORT_WAIT_US = 100 * MS, 500 * MS
"""By so much a read may be slower than all without the option: any read, and one that has a short wait."""

FAULTS = ("none", "slow", "full", "frozen", "far", "far leader", "drained")
READERS = {"a lone caller": (1, 1), "a few callers": (1, 4), "a crowd": (24, 1), "busy programs": (3, 12)}
"""Processes, and callers in each."""

SLOW_STORE = replace(SERVER_COSTS.times(4), item=1_000)
"""So few reads make a queue."""

TURN_US, BURST_CALLERS = 2 * SECOND, 100


@dataclass
class _Way:
    """The readers with the option, or those without it."""

    dbs: dict[Worker, aio.Database]
    times_us: dict[tuple[Worker, int], list[int]] = field(default_factory=dict)
    """Of each caller's reads since the fault."""


class SickReplicas(Scenario):
    """One drawn case. The keywords replace what the seed has chosen."""

    def __init__(
        self, seed: int, sink: Sink | None = None, *, fault: str = "", readers: str = "", regions: int = 0
    ) -> None:
        self._world = World(seed, sink=sink)
        rng = self._rng = self._world.rng("sick replicas")
        drawn = rng.choice(FAULTS), rng.choice(list(READERS)), rng.choice((1, 1, 12))
        self._fault, self._readers, regions = fault or drawn[0], readers or drawn[1], regions or drawn[2]
        self._keys = [b"k000", *split_keys(regions)]
        self._writes_per_s, self._call = rng.choice((0, 2, 10)), rng.choice(("get", "get", "get_many"))
        self._has_burst = rng.random() < 0.5
        still = ScheduleConfig(leader_schedule_limit=0, region_schedule_limit=0, merge_schedule_limit=0)
        pd = PdConfig(split_keys=txn_split_keys(regions), initial_stores=3, schedule=still)
        options = SimOptions(seed, 3, 3, regions, check_every=1 << 30, pd=pd, costs=SLOW_STORE)
        self._cluster = SimCluster(self._world, options)
        self._service = Service(self._cluster, 1 + READERS[self._readers][0], Costs(), timeout_s=20)
        self.summary = (
            f"{self._readers}, {self._call}, {regions} regions, {self._writes_per_s} writes a second, "
            f"{'after a burst, ' * self._has_burst}fault: {self._fault}"
        )
        self.ratio = 0.0

    def _run(self) -> None:
        world, cluster, service = self._world, self._cluster, self._service
        world.trace("all", "phase", f"sick replicas: {self.summary}")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        service.start(["put"])
        writer, *readers = service.workers
        plain, spread = _Way({each: each.db for each in readers}), _Way({each: self._open(each) for each in readers})
        sick = max(cluster.stores, key=lambda node: len(_led(node)))
        if self._fault not in ("none", "far leader", "drained"):
            self._drain(sick)
        writer.spawn(self._write(writer.db))
        if self._has_burst:
            self._turn(_Way(spread.dbs), SECOND, BURST_CALLERS // len(readers))
        self._turn(spread, SECOND)
        if self._fault == "drained":
            self._drain(sick)
            self._turn(spread, TURN_US)
        self._turn(plain, SECOND // 2)
        plain.times_us.clear()
        spread.times_us.clear()
        self._turn(spread, SECOND // 4)
        self._spoil(sick)
        self._turn(spread, TURN_US)
        if self._fault == "far":
            spread.times_us = {caller: [max(times_us)] for caller, times_us in spread.times_us.items()}
        self.ratio = self._turn(spread, TURN_US) / self._turn(plain, TURN_US)
        self._check(plain, spread)

    def _open(self, worker: Worker) -> aio.Database:
        with worker.loop.entered():
            db = aio.open(f"flaredb://{self._cluster.pd.addresses[0]}", timeout=20, replica_read=True)
        worker.spawn(worker.keep_open(db))
        return db

    async def _write(self, db: aio.Database) -> None:
        while self._writes_per_s:
            await db.put(self._rng.choice(self._keys), b"v")
            await asyncio.sleep(1 / self._writes_per_s)

    def _turn(self, way: _Way, duration_us: int, callers_each: int = 0) -> float:
        """Let the callers read for so long. Returns their reads a second."""
        until_us = self._world.now_us + duration_us

        async def read(worker: Worker, times_us: list[int]) -> float:
            db, first, since_us = way.dbs[worker], len(times_us), worker.loop.now_us
            keys: list[bytes] = []
            while (began_us := worker.loop.now_us) < until_us:
                keys = keys or self._rng.sample(self._keys, len(self._keys))  # or chance would set a far store's share
                key = keys.pop()
                await (db.get(key) if self._call == "get" else db.get_many([key, key + b"+"]))
                times_us.append(worker.loop.now_us - began_us)
            return (len(times_us) - first) * SECOND / (worker.loop.now_us - since_us)

        callers = list(product(way.dbs, range(callers_each or READERS[self._readers][1])))
        tasks = [caller[0].spawn(read(caller[0], way.times_us.setdefault(caller, []))) for caller in callers]
        return sum(self._service.finish(tasks, "the readers"))

    def _drain(self, node: StoreNode) -> None:
        others = [each for each in self._cluster.stores if each is not node]
        for _ in range(20):
            for region_id in _led(node):
                order = AddOperator(TransferLeaderOp(region_id, self._rng.choice(others).store_id))
                self._cluster.pd.call("admin", order, lambda _: None, 1_000)
            self._world.run_until(self._world.now_us + SECOND // 2)
            if not _led(node):
                return
        raise Violation(f"{node.name} does not give up its leaders")

    def _spoil(self, node: StoreNode) -> None:
        cluster, rng = self._cluster, self._rng
        self._world.trace(node.name, "fault", self._fault)
        if self._fault == "slow":
            sync_us = rng.choice((30, 90, 400)) * MS
            node.disk.speed = DiskSpeed(sync_us, sync_us)
        elif self._fault == "full":
            node.disk.set_size(GIB, 64 * MIB)
            node.disk.fill_up_to(32 * MIB)
        elif self._fault in ("frozen", "drained"):
            node.pause(60 * SECOND)
        elif self._fault != "none":
            slow_down = partial(cluster.network.slow_down, delay_us=rng.choice((5, 30)) * MS)
            for other in (*cluster.stores, *self._service.workers):
                slow_down(node.name, other.name)
                slow_down(other.name, node.name)

    def _check(self, plain: _Way, spread: _Way) -> None:
        is_hot = self._readers == "a crowd" and len(self._keys) == 1 and self._fault != "far leader"
        gain_min = GAIN_MIN if self._fault == "none" else SICK_GAIN_MIN
        if self.ratio < (gain_min if is_hot else RATE_MIN):
            raise Violation(f"with replica_read the rate is {self.ratio:.2f} of that without ({self.summary})")
        if self._fault == "far leader":
            return
        usual_us = max(map(max, plain.times_us.values()))
        waits_max = 2 * TURN_US // (ReplicaChoice.probe_ms * MS) if self._fault == "slow" else 1
        for times_us in spread.times_us.values():
            waits_us = [each - usual_us for each in times_us if each > usual_us + LONG_US]
            if len(waits_us) > waits_max or max(waits_us, default=0) > SHORT_WAIT_US:
                told = ", ".join(str(each // MS) for each in waits_us)
                raise Violation(f"with replica_read a caller waits for {told} ms ({self.summary})")


def _led(node: StoreNode) -> list[RegionId]:
    return [region_id for region_id, peer in node.store.peers.items() if peer.is_leader] if node.store else []
