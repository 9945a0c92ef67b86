"""Zones and machines: which process is in which, their failure as a whole, and where replicas and leaders end up."""

from collections import Counter
from itertools import combinations
from typing import TYPE_CHECKING

from flaredb.model.labels import HOST_LABEL, ZONE_LABEL
from flaredb.pd.schedule.leader_losses import PAUSE_MS_MAX
from flaredb.sim.world import MS, SECOND, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.pd_node import PdNode
    from flaredb.sim.machines.store_node import StoreNode

NAMES = "abcdefgh"
PLACED_SECONDS = PAUSE_MS_MAX // 1_000 + 60
"""After many faults, a leader returns only after its longest pause."""


class Zones:
    """Stores, and the members of PD, take the zones and machines in turn. There is one failure at a time."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._rng = self._world.rng("zones")
        self._failed: tuple[str, ...] = ()
        self._is_powerless = False

    def zone_of(self, name: str) -> str:
        """The zone of a process such as s4 or pd2; "" in a run without zones."""
        count = min(self._cluster.options.zones, len(NAMES))
        return NAMES[(int(name.lstrip("spd") or 1) - 1) % count] if count else ""

    def machine_of(self, name: str) -> str:
        """The machine of a process."""
        count = self._cluster.options.machines
        return f"m{(int(name.lstrip('spd') or 1) - 1) % count + 1}" if count else name

    def labels_of(self, name: str) -> tuple[tuple[str, str], ...]:
        """The labels that a process starts with."""
        zone, host = self.zone_of(name), (HOST_LABEL, self.machine_of(name))
        return (host, (ZONE_LABEL, zone)) if zone else (host,) if self._cluster.options.machines else ()

    # ------------------------------------------------ failures

    def strike(self) -> None:
        """Let a zone fail for a while, sometimes for longer than max-store-down-time."""
        if self._cluster.options.zones and not self._failed:
            zone = self.zone_of(self._rng.choice(self._cluster.stores).name)
            self.fail(zone, is_power_cut=self._rng.random() < 0.5)
            self._world.after(int(self._rng.choice((2, 8, 20)) * self._rng.random() * SECOND), self.recover)

    def fail(self, *places: str, is_power_cut: bool) -> None:
        """Cut the power of zones, machines or servers, or else their network, within which they still talk."""
        self._world.trace("all", "zone fails", f"{' '.join(places)} {'power' if is_power_cut else 'network'}")
        self._failed, self._is_powerless = places, is_power_cut
        if is_power_cut:
            for node in self._nodes():
                node.die(self._rng.choice(("synced", "prefix")), "power cut")
        else:
            self._cluster.network.isolated = {node.name for node in self._nodes()}

    def recover(self) -> None:
        """End the failure, if there is one."""
        if not self._failed:
            return
        self._world.trace("all", "zone recovers", " ".join(self._failed))
        cluster = self._cluster
        nodes = self._nodes() if self._is_powerless else []
        self._failed, self._is_powerless, cluster.network.isolated = (), False, set()
        for store in cluster.stores:
            if store in nodes and not store.is_up:
                store.start()
        for member in cluster.pd.nodes:
            if member in nodes and not member.is_up:
                member.start()

    def is_powerless(self, name: str) -> bool:
        """True if the process cannot be started before its zone recovers."""
        return self._is_powerless and self._has_failed(name)

    def _has_failed(self, name: str) -> bool:
        return any(place in self._failed for place in (self.zone_of(name), self.machine_of(name), name))

    def _nodes(self) -> list[StoreNode | PdNode]:
        nodes: list[StoreNode | PdNode] = [*self._cluster.stores, *self._cluster.pd.nodes]
        return [node for node in nodes if self._has_failed(node.name)]

    # ------------------------------------------------ checks

    def await_placement(self, seconds: int = PLACED_SECONDS) -> None:
        """Wait until ``problem`` finds nothing. Errors: Violation."""
        limit_us = self._world.now_us + seconds * SECOND
        while self._cluster.options.zones and (problem := self.problem()):
            if self._world.now_us >= limit_us:
                raise Violation(f"not placed within {seconds} s: {problem}")
            self._world.run_until(self._world.now_us + 200 * MS)

    def problem(self) -> str:
        """The first region that could be spread more widely, or leader that could be in the leader-zones; or ""."""
        cluster, core = self._cluster, self._cluster.pd.core
        if core is None:
            return "PD is down"
        zones = {node.store_id: self.zone_of(node.name) for node in cluster.stores}
        preferred = set(cluster.options.pd.schedule.leader_zones)
        widest = min(map(_crowding, combinations(zones.values(), min(cluster.options.replicas, len(zones)))))
        for record in core.regions:
            found = tuple(zones.get(peer.store_id, "") for peer in record.region.peers)
            if _crowding(found) != widest:
                return f"region {record.region.id} is not spread: its replicas are in the zones {sorted(found)}"
        for node in cluster.stores if preferred & set(zones.values()) else ():
            if zones[node.store_id] not in preferred and node.store is not None and node.store.led_count:
                return f"{node.name} leads outside the leader-zones"
        near = [member for member in cluster.pd.nodes if self.zone_of(member.name) in preferred]
        if near and not any(node.member is not None and node.member.core is core for node in near):
            return "PD is led from outside the leader-zones"
        return ""


def _crowding(zones: tuple[str, ...]) -> list[int]:
    """The number of replicas in each zone, the most first."""
    return sorted(Counter(zones).values(), reverse=True)
