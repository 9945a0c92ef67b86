"""Checks the loss of a zone, on a cluster of its own with three zones, leader-zones and no other fault.

Writes and timestamps must never pause for more than GAP_MS_MAX, neither while the zone is gone nor while replicas and
leaders return. Then they must be placed as before, and come to rest.
"""

from functools import partial
from typing import Any

from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import TakeTimestamps, Timestamps
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.checks.history import Outcome
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.scenarios.sickness import GAP_MS_MAX
from flaredb.sim.workloads.workload import ClientKind, SimClient, key
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.store.config import StoreConfig

REGIONS = 4
DOWN_MS = 8_000
"""After this time PD replaces the replicas of the zone."""

CALL_EVERY_MS = 500
PLACED_SECONDS = 40
REST_MS = 6_000


class ZoneOutage(Scenario):
    """The seed chooses the stores and replicas, the zone, how it fails, and whether for longer than DOWN_MS."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._world = World(seed, SimOptions(seed).events_max, sink)
        self._rng = self._world.rng("zone outage")
        stores, replicas = self._rng.choice(((3, 3), (4, 3), (5, 3), (6, 3), (4, 3), (7, 5)))
        pd = PdConfig(
            replication=ReplicationConfig(max_replicas=replicas),
            split_keys=split_keys(REGIONS),
            initial_stores=stores,
            store_disconnected_ms=DOWN_MS // 2,
            schedule=ScheduleConfig(max_store_down_time_ms=DOWN_MS, leader_zones=(self._rng.choice("abc"),)),
        )
        store = StoreConfig().changed(max_peer_down_duration_ms=DOWN_MS, pd_heartbeat_tick_interval_ms=DOWN_MS // 2)
        options = SimOptions(seed, stores, replicas, REGIONS, store=store, pd=pd, pd_members=3, zones=3)
        self._cluster = SimCluster(self._world, options)
        self._client = SimClient(self._cluster, "o0", ClientKind.ONCE)
        self._served_us: dict[str, int] = {}
        """When each kind of call last succeeded."""

    def _run(self) -> None:
        world, cluster, rng = self._world, self._cluster, self._rng
        world.trace("all", "phase", "zone outage")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        cluster.zones.await_placement(PLACED_SECONDS)
        zone = rng.choice((*cluster.options.pd.schedule.leader_zones, rng.choice("abc")))
        cluster.zones.fail(zone, is_power_cut=rng.random() < 0.5)
        self._serve(rng.choice((DOWN_MS - 2_000, 2 * DOWN_MS, 2 * DOWN_MS)), f"while zone {zone} is gone")
        cluster.zones.recover()
        limit_us = world.now_us + PLACED_SECONDS * SECOND
        while problem := self._unrest(f"after zone {zone} has returned"):
            if world.now_us >= limit_us:
                raise Violation(f"{PLACED_SECONDS} s after zone {zone} has returned, {problem}")
        cluster.history.check()

    def _unrest(self, when: str) -> str:
        """What is misplaced, or has moved in the next REST_MS; "" if nothing."""
        problem, before = self._cluster.zones.problem(), self._placement()
        self._serve(CALL_EVERY_MS if problem else REST_MS, when)
        return problem or ("" if self._placement() == before else "replicas or leaders still move")

    def _placement(self) -> list[object]:
        cores = [node.store for node in self._cluster.stores]
        cores += [node.member.store for node in self._cluster.pd.nodes if node.member is not None]
        peers = (peer for core in cores if core is not None for peer in core.peers.values())
        return [(peer.region, peer.term) for peer in peers if peer.is_leader]

    def _serve(self, duration_ms: int, when: str) -> None:
        """Begin a call of each kind again and again, whether or not the earlier ones have ended."""
        world, history = self._world, self._cluster.history
        for _ in range(duration_ms // CALL_EVERY_MS):
            for target in (key(number, REGIONS) for number in range(REGIONS)):
                what = f"write of {target!r}"
                self._served_us.setdefault(what, world.now_us)
                self._client.write(target, b"%d" % world.now_us, partial(self._on_write, what, len(history.records)))
            self._served_us.setdefault("timestamp", world.now_us)
            self._cluster.pd.call("o1", TakeTimestamps(1), self._on_timestamp, GAP_MS_MAX)
            world.run_until(world.now_us + CALL_EVERY_MS * MS)
            for what, served_us in self._served_us.items():
                if world.now_us - served_us > GAP_MS_MAX * MS:
                    raise Violation(f"no {what} succeeds for {GAP_MS_MAX} ms {when}")

    def _on_write(self, what: str, record: int) -> None:
        if self._cluster.history.records[record].outcome is Outcome.DONE:
            self._served_us[what] = self._world.now_us

    def _on_timestamp(self, answer: Any) -> None:
        if isinstance(answer, Timestamps):
            self._served_us["timestamp"] = self._world.now_us
