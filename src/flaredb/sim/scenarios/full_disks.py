"""Checks service on full disks, on a cluster of its own with three stores of different sizes and no other fault.

First another program fills one disk, and no write may be refused. Then clients write until they are, which must be
quick and only once a majority is full. Reads, deletes and the end of a begun commit must go on, also after a restart.
When the data is deleted, all stores must catch up and take writes again. No store may ever overfill its disk.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.client.core.errors import ClientError, DiskFullError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.operations import Operations
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.cluster.regions import ask_region
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.limits import KIB
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import UpdateServiceSafePoint
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines.client import Driver
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.workloads.workload import key
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.txn.commands import Commit, Mutation, Op, Prewrite

REGIONS = 3
VALUE_BYTES = 2 * KIB
REFUSAL_MS_MAX = 2_500
"""It may take a change of the leader, or two."""

RETURN_SECONDS_MAX = 60
_WRITES_MAX = 2_000


class FullRun(Scenario):
    """The seed chooses the sizes, the store that is filled, and whether the data is raw or transactional."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        options = SimOptions(seed, regions=REGIONS, disk_bytes=256 * KIB, disk_spread=3, reserve_bytes=128 * KIB)
        self._world = World(seed, options.events_max, sink)
        self._rng = self._world.rng("full disks")
        schedule = ScheduleConfig(gc_life_time_ms=3_000)
        pd = PdConfig(split_keys=split_keys(REGIONS), initial_stores=options.stores, schedule=schedule)
        self._cluster = SimCluster(self._world, replace(options, pd=pd))
        core = Core(ClientOptions(timeout_ms=10_000), lambda: self._world.now_us // MS, self._rng)
        self._raw, self._txn = Operations(core), TxnCore(core)
        self._raw_driver = Driver(self._cluster, "o0", core)
        self._txn_driver = TxnDriver(self._cluster, "o0", self._txn)
        self._is_raw = self._rng.random() < 0.5
        self._keys: list[bytes] = []

    def _run(self) -> None:
        world, cluster = self._world, self._cluster
        world.trace("all", "phase", "full disks")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        self._fill_one(self._rng.choice(cluster.stores))
        ends_commit = self._begin_commit()
        refused = self._write_until_refused()
        if self._rng.random() < 0.5:
            self._rng.choice(cluster.stores).die("synced", "crash")
            self._wait_until(lambda: all(node.store for node in cluster.stores), "a full store does not start")
        ends_commit()
        for target, value in ((self._keys[0], _value(self._keys[0])), (self._keys[-1], _value(self._keys[-1]))):
            if self._get(target) != value:
                raise Violation(f"the acknowledged write of {target!r} is lost")
        if self._get(refused) is not None:
            raise Violation(f"the refused write of {refused!r} was applied")
        self._delete_all()
        self._wait_until(self._has_recovered, "the stores do not get their space back after a delete")
        self._must("a write after space has returned", self._put(refused))

    def _fill_one(self, node: StoreNode) -> None:
        self._world.trace(node.name, "filled")
        node.disk.fill_up_to(self._rng.choice((16, 48, 100)) * KIB)
        self._wait(self._rng.randrange(300))
        for _ in range(30):
            self._must(f"a write while only {node.name} is full", self._put(self._new_key()))
        node.disk.fill_up_to(None)
        self._wait_until(self._has_recovered, f"{node.name} does not catch up once it has room")

    def _begin_commit(self) -> Callable[[], None]:
        """Prewrite a key. Returns what commits it."""
        target, value = b"begun", b"v" * 200

        def send(make: Callable[[int], Any]) -> Any:
            ts = self._must("a timestamp", self._call(self._txn_driver, self._txn.timestamp(self._deadline_ms())))
            plan = ask_region(self._txn, [(target,)], lambda: make(ts), self._deadline_ms())
            return ts, self._must("a begun commit", self._call(self._txn_driver, plan))

        start_ts, _ = send(lambda ts: Prewrite([Mutation(Op.PUT, target, value)], target, ts, 3_600_000))

        def set_barrier(ttl_s: int) -> None:
            """As a client does, or garbage collection would roll the commit back during a slow restart."""
            self._cluster.pd.call("o0", UpdateServiceSafePoint(target, ttl_s, start_ts - 1), lambda _: None, 10_000)

        def end() -> None:
            if error := send(lambda ts: Commit([target], start_ts, ts))[1].error:
                raise Violation(f"a begun commit fails on full disks: {error}")
            set_barrier(0)

        set_barrier(3_600)
        return end

    def _write_until_refused(self) -> bytes:
        for _ in range(_WRITES_MAX):
            began_us = self._world.now_us
            result = self._put(self._new_key())
            if not isinstance(result, DiskFullError):
                self._must("a write", result)
                continue
            if self._world.now_us - began_us > REFUSAL_MS_MAX * MS:
                raise Violation(f"a write is refused only after {(self._world.now_us - began_us) // MS} ms")
            if sum(map(self._is_full, self._cluster.stores)) < 2:
                raise Violation(f"a write is refused although a majority has room: {result}")
            return self._keys.pop()
        raise Violation("no write is refused")

    def _is_full(self, node: StoreNode) -> bool:
        """Now, or by its last heartbeat to another store: it may have freed space a moment ago."""
        stores = (each.store for each in self._cluster.stores if each.store)
        return node.disk.engine.space().is_short or any(store.space.says_full(node.store_id) for store in stores)

    def _delete_all(self) -> None:
        if self._is_raw:
            plan = self._raw.delete_range(b"k", b"l", None, None, None, None)
            self._must("a delete on full disks", self._call(self._raw_driver, plan))
            return
        for target in self._keys:
            while isinstance(result := self._delete(target), DiskFullError) and target != self._keys[0]:
                self._wait(1_000)  # for the garbage collection of the earlier ones
            self._must("a delete on full disks", result)

    def _has_recovered(self) -> bool:
        stores = [node.store for node in self._cluster.stores]
        if any(store is None or store.space.is_any_full for store in stores):
            return False
        applied = [{at: peer.applied_index for at, peer in store.peers.items()} for store in stores if store]
        return all(each == applied[0] for each in applied)

    # ------------------------------------------------ calls

    def _new_key(self) -> bytes:
        self._keys.append(b"%b/%d" % (key(self._rng.randrange(REGIONS), REGIONS), len(self._keys)))
        return self._keys[-1]

    def _put(self, target: bytes) -> Any:
        if self._is_raw:
            return self._call(self._raw_driver, self._raw.put(target, _value(target), None, None, None, None))
        return self._call(self._txn_driver, single_calls.put(self._txn, target, _value(target), None))

    def _delete(self, target: bytes) -> Any:
        return self._call(self._txn_driver, single_calls.delete(self._txn, target, None))

    def _get(self, target: bytes) -> Any:
        if self._is_raw:
            return self._must("a read", self._call(self._raw_driver, self._raw.get(target, None, None)))
        return self._must("a read", self._call(self._txn_driver, single_calls.get(self._txn, target, None)))

    def _call(self, driver: Driver, plan: Plan[Any]) -> Any:
        results: list[Any] = []
        driver.start(plan, results.append)
        self._wait_until(lambda: bool(results), "a call does not end")
        return results[0]

    def _must(self, what: str, result: Any) -> Any:
        if isinstance(result, ClientError):
            raise Violation(f"{what} fails: {result}")
        return result

    def _deadline_ms(self) -> int:
        return self._world.now_us // MS + 10_000

    def _wait(self, duration_ms: int) -> None:
        self._world.run_until(self._world.now_us + duration_ms * MS)

    def _wait_until(self, holds: Callable[[], bool], otherwise: str) -> None:
        self._world.run_until(self._world.now_us + RETURN_SECONDS_MAX * SECOND, holds)
        for node in self._cluster.stores:
            if node.disk.has_overflowed:
                raise Violation(f"{node.name} writes more than its disk holds")
        if not holds():
            raise Violation(otherwise)


def _value(target: bytes) -> bytes:
    return target.ljust(VALUE_BYTES, b".")
