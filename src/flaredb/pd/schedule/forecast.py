"""Estimates how far throughput could grow after a region has moved, or has been split and a part has moved.

The estimate is the factor by which all loads could then grow before a store's core, or the cores that it shares with
others, would be full.
"""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from flaredb.model.cpu_load import CpuLoad, RegionLoad
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.loads import Move
from flaredb.pd.schedule.view import View

FOLLOWER_SHARE = 0.5
"""A write takes a follower at most about this share of the leader's CPU time."""

SPLIT_WRITE_FACTOR = 1.3
"""Writes take this many times the CPU time in two regions, because fewer of them share a log entry."""

LIMITING_LOAD_MIN = 0.1
"""A follower with less work for a region does not limit its throughput."""

_LOAD_MIN = 0.001


class Headroom(NamedTuple):
    """The factor by which loads can grow, and what limits it."""

    factor: float
    store_id: StoreId
    is_shared: bool
    """The limit is not the store's own core, but all cores that it may use."""


class Forecast:
    """The last reports of all live stores that measure their load."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.cpus: dict[StoreId, CpuLoad] = {}
        self._newest: dict[int, CpuLoad] = {}
        self._stores_load: dict[int, float] = defaultdict(float)
        """Like ``_newest``, by the id of shared cores."""
        for store in sorted(view.stores, key=lambda store: store.heard_at_ms or 0):
            if store.stats is not None and store.stats.cpu is not None and view.is_live(store.meta.id):
                cpu = self.cpus[store.meta.id] = self._newest[store.stats.cpu.cores_id] = store.stats.cpu
                self._stores_load[cpu.cores_id] += cpu.load

    def spare(self, store_id: StoreId) -> float:
        """The load that a store could add; 0 if it does not say."""
        cpu = self.cpus.get(store_id)
        return min(1 - cpu.load, self._newest[cpu.cores_id].idle_cores) if cpu is not None else 0.0

    def now(self, store_id: StoreId) -> Headroom:
        """The headroom of a store as it is."""
        return self._headroom({store_id: 0.0}, [store_id], {})

    def after(self, record: RegionRecord, region: RegionLoad, move: Move, staying: float, moving: float) -> Headroom:
        """The headroom once a share of the region's work has moved. ``staying`` is 0 unless the region is split."""
        assert record.leader is not None
        source = record.leader.store_id
        followers = [peer.store_id for peer in record.region.peers if peer.store_id != source]
        writes = region.load * region.write_share
        following = min([FOLLOWER_SHARE * writes, *(self.cpus[at].load for at in followers if at in self.cpus)])
        factor = SPLIT_WRITE_FACTOR if staying else 1.0
        leading = region.load + (factor - 1) * writes
        before = {source: region.load} | dict.fromkeys(followers, following)
        work = {at: staying * (leading if at == source else factor * following) for at in before}
        for at in move.wanted:
            work[at] = work.get(at, 0.0) + moving * (leading if at == move.leader else factor * following)
        changes = {at: load - before.get(at, 0.0) for at, load in work.items() if at in self.cpus}
        limiting = [at for at in changes if at in (source, move.leader) or work[at] >= LIMITING_LOAD_MIN]
        weights = self._view.settings.weights
        cores = {at: min(1.0, weights(at)[1] / weights(source)[1]) for at in changes if at not in before}
        cores[move.leader] = min(cores.get(move.leader, 1.0), weights(move.leader)[0] / weights(source)[0])
        return self._headroom(changes, limiting, cores)

    def _headroom(
        self, changes: dict[StoreId, float], limiting: list[StoreId], cores: dict[StoreId, float]
    ) -> Headroom:
        """``cores``: the share of its core that a store offers, if its weights are lower than the source's."""
        found = []
        for at in limiting:
            cpu = self.cpus[at]
            found.append(Headroom(cores.get(at, 1.0) / max(cpu.load + changes[at], _LOAD_MIN), at, False))
            shared, stores = self._newest[cpu.cores_id], self._stores_load[cpu.cores_id]
            added = sum(change for other, change in changes.items() if self.cpus[other].cores_id == cpu.cores_id)
            # Other processes may be clients or the engines' threads, whose work grows with that of the stores.
            growing = stores + min(max(shared.used_cores - stores, 0.0), stores)
            found.append(Headroom((growing + shared.idle_cores) / max(growing + added, _LOAD_MIN), at, True))
        return min(found)
