"""Estimates how full stores would be after a region has moved, or has been split and a part has moved.

A store's *usage* is the share that is taken of its core, or of the cores that it shares with others, whichever is
higher. Throughput can grow until the highest usage is 1.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cpu_load import CpuLoad, RegionLoad
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.labels import label
from flaredb.pd.schedule.loads import Move
from flaredb.pd.schedule.view import View

FOLLOWER_SHARE = 0.5
"""A write takes a follower at most about this share of the leader's CPU time."""

SPLIT_WRITE_COST = 0.45
"""Writes take more CPU time in more regions, because fewer share a log entry: 30 % more once the only region is split,
and half as much again with the splits that follow. The cost falls quickly with the region's share of all writes."""

ESTIMATE_ERROR = 1.1
"""Work may be this many times the estimate on the store that gets it."""

_LOAD_MIN = 0.001

Work = dict[StoreId, float]


@dataclass(frozen=True, slots=True)
class _Pool:
    """Cores that stores share: those of a machine, or a container's quota."""

    stores: int
    load: float
    """Of the stores' loops."""

    growing: float
    """With other processes, which may be clients or the engines' threads, whose work grows with that of the loops."""

    cores: float
    """What ``growing`` could reach."""


class Forecast:
    """The last reports of all live stores that measure their load."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.cpus: dict[StoreId, CpuLoad] = {}
        self.settled: set[StoreId] = set()
        """The stores whose reports count no work that has been moved since."""
        shared: dict[int, list[CpuLoad]] = defaultdict(list)
        for store in sorted(view.stores, key=lambda store: store.heard_at_ms or 0):
            if store.stats is not None and store.stats.cpu is not None and view.is_live(store.meta.id):
                self.cpus[store.meta.id] = store.stats.cpu
                shared[store.stats.cpu.cores_id].append(store.stats.cpu)
                if (store.heard_at_ms or 0) >= view.loads.settled_ms(store.meta.id):
                    self.settled.add(store.meta.id)
        self._pools = {cores_id: _pool(cpus) for cores_id, cpus in shared.items()}
        self._load = sum(pool.load for pool in self._pools.values())
        self._writes = sum(region.load * region.write_share for cpu in self.cpus.values() for region in cpu.regions)
        self.usages = {at: self._usage(at, 0.0, 0.0) for at in self.cpus}
        self.idlest = sorted(self.settled, key=lambda at: (self.usages[at], self.cpus[at].load, at))
        self._capacities: dict[StoreId, float] = {}

    def idlest_near(self, store_id: StoreId) -> Iterator[StoreId]:
        """The settled stores that have the same value of the widest location label, the idlest first."""
        for name in self._view.replication.location_labels[:1]:
            place = label(self._view.stores.get(store_id).meta, name)
            yield from (at for at in self.idlest if self._places[at] == place)

    @cached_property
    def _places(self) -> dict[StoreId, str]:
        view = self._view
        return {at: label(view.stores.get(at).meta, view.replication.location_labels[0]) for at in self.idlest}

    def is_limited_by_pool(self, store_id: StoreId) -> bool:
        """True if the store shares its cores with others, and they have less than a core each."""
        pool = self._pools[self.cpus[store_id].cores_id]
        return pool.stores > 1 and pool.cores < pool.stores

    def even_gain(self, source: StoreId, added: float = 0.0) -> float:
        """The factor by which the source's usage would fall if all load, and ``added``, were spread evenly."""
        if source not in self._capacities:
            scale = self._scale(source)
            self._capacities[source] = sum(
                min(pool.stores, pool.load + (pool.cores - pool.growing) / scale) for pool in self._pools.values()
            )
        return self.usages[source] * self._capacities[source] / max(self._load + added, _LOAD_MIN)

    def split_factor(self, region: RegionLoad) -> float:
        """The factor by which a split of the region multiplies the work of its requests."""
        share = region.load * region.write_share / max(self._writes, _LOAD_MIN)
        return 1 + SPLIT_WRITE_COST * region.write_share * share**2

    def work(self, record: RegionRecord, region: RegionLoad, move: Move | None = None) -> Work:
        """The region's load on each of its stores: now, or after a move."""
        assert record.leader is not None
        leader, stores = record.leader.store_id, [peer.store_id for peer in record.region.peers]
        limits = (self.cpus[at].load for at in stores if at != leader and at in self.cpus)
        following = min([FOLLOWER_SHARE * region.load * region.write_share, *limits])
        if move is not None:
            leader, stores = move.leader, list(move.wanted)
        return {at: region.load if at == leader else following for at in stores if at in self.cpus}

    def after(self, source: StoreId, changes: Work, shares: Work) -> Work:
        """The usages of the stores whose load changes. ``shares``: what a store offers of its core, if not all."""
        scale = self._scale(source)
        pooled: dict[int, float] = defaultdict(float)
        for at, change in changes.items():
            pooled[self.cpus[at].cores_id] += change * scale
        usages = {}
        for at, change in changes.items():
            error, added = ESTIMATE_ERROR if change > 0 else 1.0, pooled[self.cpus[at].cores_id]
            usage = self._usage(at, change * error, added * error if added > 0 else added)
            usages[at] = usage / shares.get(at, 1.0)
        return usages

    def offered_shares(self, record: RegionRecord, source: StoreId, move: Move) -> Work:
        """A store that gets a replica or the leader offers less of its core if its weight is lower."""
        assert record.leader is not None
        weights = self._view.settings.weights
        new = (at for at in move.wanted if record.region.peer_on(at) is None)
        shares = {at: min(1.0, weights(at)[1] / weights(source)[1]) for at in new}
        leading = weights(move.leader)[0] / weights(record.leader.store_id)[0]
        shares[move.leader] = min(shares.get(move.leader, 1.0), leading)
        return shares

    def _scale(self, source: StoreId) -> float:
        """What a load of the store's loop takes of its pool. An idle store's report does not show that."""
        pool = self._pools[self.cpus[source].cores_id]
        return max(pool.growing / max(pool.load, _LOAD_MIN), 1.0)

    def _usage(self, store_id: StoreId, change: float, pool_change: float) -> float:
        cpu = self.cpus[store_id]
        pool = self._pools[cpu.cores_id]
        return max(cpu.load + change, (pool.growing + pool_change) / max(pool.cores, _LOAD_MIN), _LOAD_MIN)


def _pool(cpus: list[CpuLoad]) -> _Pool:
    """``cpus``: the newest last."""
    load = sum(cpu.load for cpu in cpus)
    growing = load + min(max(cpus[-1].used_cores - load, 0.0), load)
    return _Pool(len(cpus), load, growing, growing + cpus[-1].idle_cores)
