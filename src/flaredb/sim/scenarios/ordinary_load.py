"""Checks that ordinary loads raise no false alarm, on a cluster of its own with default settings and no fault.

Its machines are sound but uneven, and its links within the limits of docs/sizing.md. Imports, large values, bursts and
idle periods follow each other, and then a task of maintenance. No small call may fail or wait for the large ones, no
store may count as slow or stuck, none may stop, and ``flaredb status`` must be healthy.
"""

import asyncio
import re
from collections.abc import Coroutine
from functools import partial
from itertools import permutations
from typing import Any

from flaredb.model.limits import KIB, MIB
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines import snapshots
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, txn_split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.network import LinkSpeed, Weather
from flaredb.sim.system.process import SERVER_COSTS
from flaredb.sim.workloads.maintenance import Maintenance
from flaredb.sim.workloads.service import Service, Worker
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.store.health.report import health_of

REGIONS = 4
"""The large writes go to the first region, and the small calls to the others."""

SMALL_CALLS_PER_SECOND = 4
ROW_BYTES = 20 * KIB
"""The largest small call. It has to share the links with the large writes."""

LOAD_SECONDS = 5
CATCH_UP_SECONDS = 2 * 3 * 10 * LOAD_SECONDS
"""Twice what three loads take on a link that is ten times as slow."""

IDLE_SECONDS = 15
BURST_CALLS = 150
MBIT = 125_000

_ONLY_BEHIND = re.compile(r"Degraded: stores? [\d, and]+ (is|are) not ready\.")
"""Large writes leave a follower behind whose links are slower than the majority's."""


class OrdinaryLoad(Scenario):
    """The seed chooses the machines, the links, and the loads with their order."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._world = World(seed, sink=sink)
        rng = self._rng = self._world.rng("ordinary load")
        trip_us, mbit = rng.choice((1, 2, 40, 100, 300)) * MS, rng.choice((10, 10, 50, 100))
        self._bytes_per_s, self._small_us_max = mbit * MBIT, 8 * trip_us + SECOND
        zones = rng.choice((0, 3))
        schedule = ScheduleConfig(leader_zones=("a",) if zones else (), max_merge_region_size=0)
        pd = PdConfig(split_keys=txn_split_keys(REGIONS), initial_stores=3, schedule=schedule)
        options = SimOptions(
            seed, regions=REGIONS, pd=pd, pd_members=rng.choice((1, 3)), zones=zones, check_every=10_000
        )
        if options.pd_members > 1:  # PD asks its quorum for a region's lookup, and for a client's first timestamps
            self._small_us_max += 2 * trip_us
        options.disk_bytes, options.weather = 100 << 30, Weather(trip_us // 2, trip_us // 2 + MS // 2)
        cluster = self._cluster = SimCluster(self._world, options)
        self._world.patched.patches.append((snapshots, "BREAK_CHANCE", 0))
        for node in (*cluster.stores, *cluster.pd.nodes):
            sync_us = rng.choice((100, 1_000, 10_000))
            node.costs, node.disk.speed = SERVER_COSTS.times(rng.choice((2, 2, 8))), DiskSpeed(sync_us, 2 * sync_us)
        for link in permutations(sorted(cluster.network.servers), 2):
            cluster.network.speeds[link] = LinkSpeed(self._bytes_per_s * rng.choice((1, 1, 1, 10)))
        self._service = Service(cluster, 2, SERVER_COSTS.times(2))
        self._loads = rng.sample((self._import, self._upload, self._upload, self._burst, None), 3)
        self.summary = f"links of {mbit} Mbit/s and {trip_us // MS} ms"
        self._operator = Maintenance(cluster, partial(self._watch, when=f"during maintenance ({self.summary})"))

    def _run(self) -> None:
        world, cluster, service = self._world, self._cluster, self._service
        world.trace("all", "phase", "ordinary load")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        cluster.zones.await_placement()
        service.start(("get", "put"))
        self._operator.boot()
        small, large = service.workers
        for load in self._loads:
            name = "an idle period" if load is None else f"the {load.__name__.strip('_')}"
            world.trace("all", "load", name)
            when = f"during or after {name} ({self.summary})"
            if load is None:
                self._watch(IDLE_SECONDS * SECOND, when)
            tasks = [large.spawn(each) for each in (load(large) if load else ())]
            first = len(service.calls)
            calls: list[asyncio.Task[None]] = []
            while not (calls and all(task.done() for task in tasks)):
                calls.append(small.spawn(self._call_small(small)))
                self._watch(SECOND // SMALL_CALLS_PER_SECOND, when)
                if len(calls) == 2 * SMALL_CALLS_PER_SECOND:
                    self._check_status(when, may_lag=True)
            service.finish(calls, "small calls")
            for call in service.calls[first:]:
                took_us = call.ended_us - call.began_us
                if call.error or (
                    call.kind.startswith("small") and load != self._burst and took_us > self._small_us_max
                ):
                    raise Violation(f"a {call.kind} {when} ends after {took_us // MS} ms {call.error}")
            self._check_status(when, may_lag=True)
        self._catch_up()
        self._maintain()

    def _catch_up(self) -> None:
        """Wait for followers whose links are slower than the majority's. They are rightly not ready meanwhile."""
        stores = [node.store for node in self._cluster.stores if node.store]
        for _ in range(CATCH_UP_SECONDS):
            applied = {(region_id, peer.applied_index) for store in stores for region_id, peer in store.peers.items()}
            if len(applied) == len(dict(applied)) and not any(store.readiness.behind() for store in stores):
                return
            self._watch(SECOND, f"while a follower catches up ({self.summary})")
        raise Violation(f"a follower does not catch up within {CATCH_UP_SECONDS} s ({self.summary})")

    def _maintain(self) -> None:
        service, name = self._service, self._operator.task.__name__.strip("_").replace("_", " ")
        self._world.trace("all", "load", name)
        first, when = len(service.calls), f"during or after the {name} ({self.summary})"
        service.offer(("get", "put", "put", "transfer"), SMALL_CALLS_PER_SECOND, None)
        with self._operator.loop.entered():
            self._operator.task()
        service.is_stopped = True
        while not all(call.ended_us for call in service.calls[first:]):
            self._watch(250 * MS, when)
        for call in service.calls[first:]:
            if call.error:
                raise Violation(f"a {call.kind} fails {when}: {call.error}")
        self._check_status(when)
        service.check_data()

    # ------------------------------------------------ the loads

    async def _call_small(self, worker: Worker) -> None:
        key = b"k%03d/small/%d" % (self._rng.randrange(1_000 // REGIONS, 1_000), self._world.next_order())
        if size_bytes := self._rng.choice((0, 100, ROW_BYTES)):
            await worker.call("small put", None, partial(worker.db.put, key, bytes(size_bytes)))
        else:
            await worker.call("small get", None, partial(worker.db.get, key))

    def _import(self, worker: Worker) -> list[Coroutine[Any, Any, None]]:
        return [self._write_large(worker, 20, self._bytes_per_s // 100) for _ in range(self._rng.choice((1, 4)))]

    def _upload(self, worker: Worker) -> list[Coroutine[Any, Any, None]]:
        size_bytes = min(self._rng.choice((1, 3)) * self._bytes_per_s, 7 * MIB)
        return [self._write_large(worker, 1, size_bytes) for _ in range(self._rng.choice((1, 2)))]

    def _burst(self, worker: Worker) -> list[Coroutine[Any, Any, Any]]:
        return [worker.call(self._rng.choice(("get", "put", "increment"))) for _ in range(BURST_CALLS)]

    async def _write_large(self, worker: Worker, rows: int, size_bytes: int) -> None:
        """Large writes have a time limit to match, and the faster the links are, the sooner they end."""
        end_us = self._world.now_us + LOAD_SECONDS * SECOND * 10 * MBIT // self._bytes_per_s
        prefix = b"k000/large/%d" % self._world.next_order()
        left_bytes = LOAD_SECONDS * 10 * MBIT  # also if the leader moves to faster links
        while self._world.now_us < end_us and left_bytes > 0:
            left_bytes -= rows * size_bytes
            pairs = {b"%b/%d" % (prefix, number): bytes(size_bytes) for number in range(rows)}
            await worker.call("large write", None, partial(worker.db.put_many, pairs, timeout=120))
            await asyncio.sleep(0)

    # ------------------------------------------------ the alarms

    def _watch(self, duration_us: int, when: str) -> None:
        end_us = self._world.now_us + duration_us
        while self._world.now_us < end_us:
            self._world.run_until(min(self._world.now_us + 250 * MS, end_us))
            for node in self._cluster.stores:
                if node.deaths > (node in self._operator.stopped):
                    raise Violation(f"{node.name} stops {when}")
                if node.store and (health_of(node.store).is_slow or node.store.stuck.region_ids):
                    raise Violation(f"{node.name} counts as slow or stuck {when}")

    def _check_status(self, when: str, may_lag: bool = False) -> None:
        with self._operator.loop.entered():
            trouble = self._operator.trouble()
            if trouble and not (may_lag and _ONLY_BEHIND.fullmatch(trouble)):
                raise Violation(f"flaredb status fails {when}: {trouble}")
