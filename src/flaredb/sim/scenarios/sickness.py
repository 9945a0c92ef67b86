"""Checks service while a process is sick, on a cluster of its own with default settings and no other fault.

If one store or member of PD is sick, reads, writes and timestamps must never pause for more than GAP_MS_MAX, a write
that waits on it must be answered as soon, and it must not lead again. If all disks are slow, writes must succeed and
no leader may change. The same holds if a minority is slower without stalling, and then the median write may take at
most SLOWDOWN_MAX times as long as before.

A fast disk is synced on the event loop, so its first long sync freezes the process. If that happens when all
disks become slow, leaders may change and writes fail once, but not again. See docs/design/leaders.md#slow-disks.
"""

from dataclasses import replace
from functools import partial
from statistics import median
from typing import Any

from flaredb.model.commands import PUT, Request, Write
from flaredb.model.outcomes import Refusal
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import TakeTimestamps, Timestamps
from flaredb.pd.cluster.schedule_messages import SetStoreWeight
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.checks.history import Outcome
from flaredb.sim.machines.client import NO_ANSWER
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.pd_node import PdNode
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import Sickness, SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.workloads.workload import ClientKind, SimClient, key
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.store.store import Store

GAP_MS_MAX = 5_000
SICK_MS = 10_000
CALL_EVERY_MS = 250
REGIONS = 3
SLOWDOWN_MAX = 2
TIMED_WRITES = 25


class SickRun(Scenario):
    """One sickness. The seed chooses the number of stores, the moment, and whether it strikes PD or a store."""

    def __init__(self, seed: int, sickness: Sickness, sink: Sink | None = None) -> None:
        options = SimOptions(seed, regions=REGIONS, pd_members=3)
        self._world = World(seed, options.events_max, sink)
        self._rng = self._world.rng("sickness")
        self._sickness = sickness
        stores = self._rng.choice((3, 3, 5))
        pd = PdConfig(
            replication=ReplicationConfig(max_replicas=stores),
            split_keys=split_keys(REGIONS),
            initial_stores=stores,
            schedule=ScheduleConfig(halt_scheduling=sickness in (Sickness.ALL_DISKS_SLOW, Sickness.SLOWER_MINORITY)),
        )
        options.disk = self._world.rng("disks").choice((DiskSpeed(50, 400), DiskSpeed(), DiskSpeed(2 * MS, 4 * MS)))
        self._cluster = SimCluster(self._world, replace(options, stores=stores, replicas=stores, pd=pd))
        self._served_us: dict[str, int] = {}
        """When each kind of call last succeeded."""

    def _run(self) -> None:
        world, cluster = self._world, self._cluster
        world.trace("all", "phase", self._sickness.name.lower())
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        self._wait(self._rng.randrange(500, 5_000))  # in the second half, regions hibernate
        if self._sickness is Sickness.ALL_DISKS_SLOW:
            self._slow_down_all()
        elif self._sickness is Sickness.SLOWER_MINORITY:
            self._slow_down_minority()
        else:
            self._strike_one(self._rng.choice((cluster.stores, cluster.stores, cluster.pd.nodes)))
        cluster.history.check()

    def _strike_one(self, group: list[StoreNode] | list[PdNode]) -> None:
        cluster = self._cluster
        leading: list[StoreNode | PdNode] = [node for node in group if _leads(node)]
        sick = self._rng.choice(leading)
        self._strike(sick, [node.name for node in group])
        while_sick = f"while {sick.name} is sick ({self._sickness.name.lower()})"
        is_running = self._sickness is not Sickness.FROZEN
        answers = self._write_at(sick, GAP_MS_MAX) if is_running and isinstance(sick, StoreNode) else []
        client = SimClient(cluster, "o0", ClientKind.ONCE)
        if isinstance(sick, StoreNode):  # its reads would show a lease that outlives the leadership
            reader = SimClient(cluster, "r0", ClientKind.PINNED, sick.store_id)
            for at_ms in range(0, 3_000, 100):
                self._world.after(at_ms * MS, partial(reader.read, key(at_ms % REGIONS, REGIONS), lambda: None))
        for sick_ms in range(0, SICK_MS, CALL_EVERY_MS):
            self._call_all(client)
            self._wait(CALL_EVERY_MS)
            for what, served_us in self._served_us.items():
                if self._world.now_us - served_us > GAP_MS_MAX * MS:
                    raise Violation(f"no {what} succeeds for {GAP_MS_MAX} ms {while_sick}")
            if sick_ms < GAP_MS_MAX - 2 * CALL_EVERY_MS:
                answers[:] = []  # a store whose event loop hangs closes the connection, which is an answer too
            elif NO_ANSWER in answers:
                raise Violation(f"a write gets no answer for {GAP_MS_MAX} ms {while_sick}")
            is_frozen = sick.last_paused_us > self._world.now_us  # also by a sync on its event loop
            if not is_frozen and sick_ms >= GAP_MS_MAX and _leads(sick):
                raise Violation(f"{sick.name} still leads after {sick_ms} ms {while_sick}")

    def _strike(self, sick: StoreNode | PdNode, peers: list[str]) -> None:
        self._world.trace(sick.name, "sick")
        if self._sickness is Sickness.HANGING_DISK:
            sick.disk.hang(2 * SICK_MS * MS)
        elif self._sickness is Sickness.SLOW_DISK:
            sick.disk.speed = DiskSpeed(1 * SECOND, 4 * SECOND)
        elif self._sickness is Sickness.FROZEN:
            sick.pause(2 * SICK_MS * MS)
        else:
            for peer in peers:
                link = (peer, sick.name) if self._sickness is Sickness.DEAF else (sick.name, peer)
                self._cluster.network.slow_down(*link, 2 * SICK_MS * MS)  # unlike a cut, the sender is not told

    def _slow_down_all(self) -> None:
        cluster = self._cluster
        nodes: list[StoreNode | PdNode] = [*cluster.stores, *cluster.pd.nodes]
        for node in nodes:
            node.disk.speed = DiskSpeed(1 * SECOND, 3 * SECOND)
        rounds = 0
        while rounds < 2:
            terms, unblocked = _terms(nodes), [node for node in nodes if not node.blocked_until_us]
            answers = [self._write_at(node, SICK_MS) for node in cluster.stores]
            self._wait(SICK_MS + 1)
            if any(node.blocked_until_us for node in unblocked):
                self._wait(2 * SICK_MS)  # elections take several syncs, and may need a second term
                self._world.run_until(self._world.now_us + 4 * SICK_MS * MS, lambda: _have_leaders(nodes))
                continue
            rounds += 1
            if _terms(nodes) != terms or sum(map(len, answers)) < REGIONS:
                raise Violation("a leader changes although all disks are slow")
            if any(answer is NO_ANSWER or isinstance(answer, Refusal) for each in answers for answer in each):
                raise Violation(f"a write fails while all disks are slow: {answers}")

    def _slow_down_minority(self) -> None:
        """The stores among it lead some regions and follow in others. PD's leader is slower, too."""
        cluster = self._cluster
        nodes: list[StoreNode | PdNode] = [*cluster.stores, *cluster.pd.nodes]
        before, terms = self._median_writes_us(), _terms(nodes)
        stores = sorted(self._rng.sample(cluster.stores, len(cluster.stores)), key=_leads, reverse=True)
        slower: list[StoreNode | PdNode] = [*stores[: len(stores) // 2], *filter(_leads, cluster.pd.nodes)]
        for node in slower:
            sync_us = self._rng.choice((30, 100, 300)) * MS
            self._world.trace(node.name, "sick")
            node.disk.speed = DiskSpeed(sync_us, sync_us)
        for what, took_us in self._median_writes_us().items():
            if took_us > SLOWDOWN_MAX * before[what]:
                raise Violation(f"a write to {what} takes {took_us} us beside slower disks, and took {before[what]} us")
        if _terms(nodes) != terms:
            raise Violation("a leader changes although no disk stalls")

    def _median_writes_us(self) -> dict[str, float]:
        """How long PD and each leading store take for a write."""
        cluster = self._cluster
        times: dict[str, list[int]] = {}
        for number in range(TIMED_WRITES):
            for node in filter(_leads, cluster.stores):
                times.setdefault(node.name, []).append(self._time_us(self._write_at(node, GAP_MS_MAX)))
            answers: list[Any] = []
            change = SetStoreWeight(cluster.stores[0].store_id, 1.0, 1.0 + number)
            cluster.pd.call("o2", change, answers.append, GAP_MS_MAX)
            times.setdefault("PD", []).append(self._time_us(answers))
            self._wait(SICK_MS // TIMED_WRITES // 2)
        return {what: median(each) for what, each in times.items()}

    def _time_us(self, answers: list[Any]) -> int:
        """Wait for the first answer."""
        began_us = self._world.now_us
        self._world.run_until(began_us + SICK_MS * MS, lambda: bool(answers))
        if answers[0] is NO_ANSWER or isinstance(answers[0], Exception | Refusal):
            raise Violation(f"a write fails although a majority is well: {answers[0]}")
        return self._world.now_us - began_us

    def _write_at(self, node: StoreNode, timeout_ms: int) -> list[Any]:
        """Write to every region that a store leads. The answers are added to the result as they come."""
        answers: list[Any] = []
        for replica in _core(node).peers.values():
            if replica.is_leader:
                region, row = replica.region, replica.region.start_key + b"!"
                write = Write([(PUT, 0, row, b"")], len(row))
                request = Request(None, write, region.id, region.epoch.version, replica.meta.id, node.store_id)
                self._cluster.call_store("o1", request, answers.append, timeout_ms)
        return answers

    def _call_all(self, client: SimClient) -> None:
        """Begin a call of each kind, whether or not the earlier ones have ended."""
        now_us = self._world.now_us
        for number in range(REGIONS):
            target = key(number, REGIONS)
            calls = {"write": partial(client.write, target, b"%d" % now_us), "read": partial(client.read, target)}
            for kind, call in calls.items():
                what = f"{kind} of {target!r}"
                self._served_us.setdefault(what, now_us)
                call(partial(self._on_ended, what, len(self._cluster.history.records)))
        self._served_us.setdefault("timestamp", now_us)
        self._cluster.pd.call("o2", TakeTimestamps(1), self._on_timestamp, GAP_MS_MAX)

    def _on_ended(self, what: str, record: int) -> None:
        if self._cluster.history.records[record].outcome is Outcome.DONE:
            self._served_us[what] = self._world.now_us

    def _on_timestamp(self, answer: Any) -> None:
        if isinstance(answer, Timestamps):
            self._served_us["timestamp"] = self._world.now_us

    def _wait(self, duration_ms: int) -> None:
        self._world.run_until(self._world.now_us + duration_ms * MS)


def _core(node: StoreNode | PdNode) -> Store:
    core = node.store if isinstance(node, StoreNode) else node.member.store if node.member else None
    if core is None:
        raise Violation(f"{node.name} has ended")
    return core


def _leads(node: StoreNode | PdNode) -> bool:
    return any(replica.is_leader for replica in _core(node).peers.values())


def _have_leaders(nodes: list[StoreNode | PdNode]) -> bool:
    return all(replica.leader_id for node in nodes for replica in _core(node).peers.values())


def _terms(nodes: list[StoreNode | PdNode]) -> list[int]:
    return [replica.term for node in nodes for replica in _core(node).peers.values()]
