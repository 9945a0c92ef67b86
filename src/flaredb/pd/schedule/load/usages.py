"""How full the stores are: by their last reports, and after the changes of a plan.

A *usage* is the share that is taken of a store's core, or of a pool of cores that stores share, such as a machine.
Throughput can grow until the highest usage is 1.
"""

from collections import defaultdict

from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import StoreId
from flaredb.pd.schedule.view import View
from flaredb.support.lazy_dataclasses import dataclass

UNEVEN = 1.1
"""Usages that differ by less than this factor count as even. That keeps the noise of reports from moving anything."""

LEVEL = 1.04
"""A store is relieved until its usage is within this factor of an even spread."""

QUEUED_STEP_SHARE = 0.05
"""A saturated store that spends less on the fixed cost of steps has a long queue. If those callers waited elsewhere,
other stores would take larger batches too, so that cost is then left out of all usages. Few callers make no batches."""

LOAD_MIN = 0.001

Work = dict[StoreId, float]
"""Cores by store."""


@dataclass(slots=True)
class _Pool:
    stores: int
    load: float
    """Of the stores' loops."""

    capacity: float
    """What ``load`` could reach."""


class Usages:
    """Covers the live stores that measure their load."""

    def __init__(self, view: View) -> None:
        self.cpus: dict[StoreId, CpuLoad] = {}
        shared: dict[int, list[CpuLoad]] = defaultdict(list)
        for store in sorted(view.stores, key=lambda store: store.heard_at_ms or 0):
            if (cpu := view.cpu(store.meta.id)) is not None:
                self.cpus[store.meta.id] = cpu
                shared[cpu.cores_id].append(cpu)
        total = max(sum(cpu.load for cpu in self.cpus.values()), LOAD_MIN)
        pooled = {pool: sum(cpu.load for cpu in cpus) for pool, cpus in shared.items()}
        # Other work on the cores, as of clients and the engines' threads, grows with the loops': up to as much again.
        beside = sum(min(max(shared[pool][-1].used_cores - load, 0.0), load) for pool, load in pooled.items()) / total
        pools = {
            pool: _Pool(len(cpus), 0.0, max(pooled[pool] + cpus[-1].idle_cores / (1 + beside), LOAD_MIN))
            for pool, cpus in shared.items()
        }
        self._pools = {at: pools[cpu.cores_id] for at, cpu in self.cpus.items()}
        self._capacity = max(sum(min(pool.stores, pool.capacity) for pool in pools.values()), LOAD_MIN)
        self._even_with_steps = total / self._capacity
        self._loads = dict.fromkeys(self.cpus, 0.0)
        self.even = LOAD_MIN
        """The highest usage if all load were spread evenly."""
        has_long_queue = any(0 < cpu.step_share < QUEUED_STEP_SHARE and cpu.is_saturated for cpu in self.cpus.values())
        self.counted = {at: 1 - cpu.step_share * has_long_queue for at, cpu in self.cpus.items()}
        """The share of each store's reported load that counts."""
        self.add({at: cpu.load * self.counted[at] for at, cpu in self.cpus.items()})

    def of(self, store_id: StoreId) -> float:
        """The usage of the store's core, or of its pool if that is higher."""
        pool = self._pools[store_id]
        return max(self._loads[store_id], pool.load / pool.capacity)

    def own(self, store_id: StoreId) -> float:
        """The usage of the store's core alone."""
        return self._loads[store_id] / min(1.0, self._pools[store_id].capacity)

    def is_uneven(self, store_id: StoreId) -> bool:
        """True if the store is busy, and clearly fuller than it would be in an even spread."""
        return self.cpus[store_id].is_busy and self.of(store_id) >= UNEVEN * self.even

    def even_gain(self, store_id: StoreId) -> float:
        """The factor by which an even spread would lower the store's CPU time.

        Its steps become fewer only as far as other stores have time left. Otherwise they only become shorter.
        """
        usage, fixed = max(self.of(store_id), LOAD_MIN), 1 - self.counted[store_id]
        return max(self.cpus[store_id].share / self._even_with_steps, 1 / (fixed + (1 - fixed) * self.even / usage))

    def is_limited_by_pool(self, store_id: StoreId) -> bool:
        """True if the store shares its cores with others, and they have less than a core each."""
        pool = self._pools[store_id]
        return pool.stores > 1 and pool.capacity < pool.stores

    def add(self, work: Work, times: float = 1.0) -> None:
        """Change the stores' loads."""
        for at, load in work.items():
            self._loads[at] += times * load
            self._pools[at].load += times * load
            self.even += times * load / self._capacity

    def after(self, work: Work) -> dict[StoreId, float]:
        """The usages that the stores would have with this work added."""
        self.add(work)
        usages = {at: self.of(at) for at in work}
        self.add(work, -1.0)
        return usages
