"""The synchronous database on a simulated cluster without faults, which counts what its calls cost.

Each caller is a greenlet, and the cluster runs while all of them wait. So the counts depend only on code and seed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from cProfile import Profile
from dataclasses import replace
from functools import partial
from itertools import count
from statistics import mean
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from bench.ab.switches import all_but, patches_without
from greenlet import getcurrent, greenlet

import flaredb
import flaredb.client.runtime.clock
from flaredb.client.core.limits import Timeout
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Immediate, Plan
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.client.txn.cores import txn_core
from flaredb.engine.memory import MemoryEngine
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.options import SimOptions
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.network import Weather
from flaredb.sim.system.process import Costs, Process
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.store import Store
from flaredb.txn.rows import encode_key

Figures = dict[str, float]

END_US = 600 * SECOND
CLEAN_UP_MS = 50
"""What an operation leaves to the background is counted for so long after the last one."""

_READS = [read.__code__ for read in (MemoryEngine.get, MemoryEngine.multi_get, MemoryEngine._advance)]
"""A profile counts a call of the last one for each row of a scan."""


class _Pending(Future[Any]):
    """A result that a greenlet can wait for."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world

    @property
    def has_failed(self) -> bool:
        return self.done() and self.exception() is not None

    def result(self, _timeout: float | None = None) -> Any:
        waiter = getcurrent()
        if not self.done():
            if waiter.parent is None:
                self._world.run_until(END_US, self.done)
            else:
                self.add_done_callback(lambda _: self._world.after(0, waiter.switch))
                waiter.parent.switch()
        return super().result(0)


class _Driver(TxnDriver):
    _cluster: VirtualCluster

    def perform(self, step: Any, run: PlanRun) -> None:
        self._cluster.counts["requests"] += 1
        super().perform(step, run)

    def must_raise(self, _error: Exception, _answer: object) -> bool:
        return False


class VirtualClient(flaredb.Client):
    """A client whose plans run in the simulator."""

    def __init__(self, cluster: VirtualCluster, name: str) -> None:
        super().__init__(cluster.pd.addresses[0], timeout=60)
        self._world = cluster.world
        self._core = Core(self.options, self._core.now_ms, cluster.world.rng(name))
        self.driver = _Driver(cluster, name, txn_core(self._core))

    def _run[T](self, plan: Plan[T], _timeout: Timeout = None) -> Any:
        return plan.run() if type(plan) is Immediate else self._begin(plan).result()

    def _begin[T](self, plan: Plan[T], _timeout: Timeout = None) -> _Pending:
        self.driver.start(plan, pending := _Pending(self._world))
        return pending


class VirtualCluster(SimCluster):
    """Three stores with the settings of production, in one data centre. PD moves nothing by itself."""

    def __init__(self, off: Collection[str], seed: int, bounds: Iterable[bytes]) -> None:
        still = ScheduleConfig(leader_schedule_limit=0, region_schedule_limit=0, merge_schedule_limit=0)
        pd = PdConfig(split_keys=tuple(map(encode_key, sorted(bounds))), initial_stores=3, schedule=still)
        options = SimOptions(
            seed, pd=pd, optimisations=all_but(off), check_every=10**9, regions_max=1_000, costs=Costs()
        )
        super().__init__(World(seed), replace(options, weather=Weather(200, 300), disk=DiskSpeed(500, 1_000)))
        self.counts: Counter[str] = Counter()
        self.rng = self.world.rng("workload")
        self._numbers = count()

    def on_store_opened(self, node: StoreNode) -> None:
        super().on_store_opened(node)
        assert node.store is not None
        node.store.parts.check_txns = None  # its calls would count as the store's

    def open(self) -> flaredb.Database:
        """A new client that knows its cluster, as in a program that has run for a while."""
        db = flaredb.Database(VirtualClient(self, f"c{next(self._numbers)}"))
        db.delete(b"~")
        db.count()
        return db

    def sleep(self, duration_ms: float) -> None:
        """Let virtual time pass for the caller."""
        pending = _Pending(self.world)
        self.world.after(int(duration_ms * MS), lambda: pending.set_result(None))
        pending.result()

    def run(self, callers: Sequence[Callable[[], object]], each: int, pause_ms: float = 0) -> list[float]:
        """Call all at once, each so many times, with pauses of that mean. Returns the milliseconds of every call."""
        times_ms: list[float] = []

        def repeat(call: Callable[[], object]) -> None:
            for _ in range(each):
                self.sleep(pause_ms * self.rng.uniform(0.5, 1.5))
                began_us = self.world.now_us
                call()
                times_ms.append((self.world.now_us - began_us) / MS)

        for call in callers:
            greenlet(partial(repeat, call)).switch()
        self.world.run_until(END_US, lambda: len(times_ms) == len(callers) * each)
        assert len(times_ms) == len(callers) * each, "a call never ends"
        return times_ms

    def measure(self, callers: Sequence[Callable[[], object]], each: int, pause_ms: float = 0) -> Figures:
        """Like ``run``. Returns the figures per call."""
        self.sleep(CLEAN_UP_MS)
        before, profile = self._totals(), Profile(subcalls=False, builtins=False)

        def counted(method: Callable[..., object]) -> Any:
            return lambda *arguments: profile.runcall(method, *arguments)

        with patch.object(Store, "step", counted(Store.step)):
            times_ms = self.run(callers, each, pause_ms)
            self.sleep(CLEAN_UP_MS)
        totals = {name: total - before[name] for name, total in self._totals().items()}
        called: list[Any] = [entry for entry in profile.getstats() if not isinstance(entry.code, str)]  # no builtins
        totals["calls"] = sum(entry.callcount for entry in called if entry.code.co_filename != _READS[0].co_filename)
        totals["engine reads"] = sum(entry.callcount for entry in called if entry.code in _READS)
        means = {name: total / len(times_ms) for name, total in totals.items()}
        return means | {"ms": mean(times_ms), "longest ms": max(times_ms)}

    def _totals(self) -> dict[str, int]:
        peers = [peer for node in self.stores if node.store for peer in node.store.peers.values()]
        sent_bytes = sum(node.server.counters.peers.bytes_sent for node in self.stores)
        return {
            **self.counts,
            "Raft bytes": sent_bytes,
            "entries": sum(peer.last_index for peer in peers if peer.is_leader),
        }


@contextmanager
def virtual_cluster(off: Collection[str], seed: int, bounds: Iterable[bytes] = ()) -> Iterator[VirtualCluster]:
    """A cluster that serves, with regions divided at ``bounds``. All clients of this process get its time."""
    cluster = VirtualCluster(off, seed, bounds)
    world = cluster.world
    clock = SimpleNamespace(
        clock_gettime=lambda _: world.now_us / SECOND, clock_gettime_ns=lambda _: world.now_us * 1_000, CLOCK_TAI=0
    )
    world.patched.patches.append((flaredb.client.runtime.clock, "time", clock))
    with world, Process(cluster.network, "callers").loop.entered(), ExitStack() as undo:
        for each in patches_without(off):
            undo.enter_context(patch.object(*each))
        cluster.start()
        world.run_until(END_US, cluster.is_formed)
        yield cluster
