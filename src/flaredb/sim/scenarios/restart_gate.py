"""Checks the promise of ``flaredb status`` in both directions, on a cluster of its own with default settings.

While nothing is wrong, the verdict must be healthy, also during splits and moves. Under a fault, the scenario follows
the guide's loop of restarts: whenever the verdict is healthy, it stops a machine or server, and a new client must be
served in every region. A wrong address, or a link that loses large packets, must fail the verdict even if the cluster
happens to survive those stops. Some seeds ask from a computer that reaches only PD. See docs/design/deploy.md#health.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import product

from flaredb.model.limits import KIB
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd_member.start import REGION_ID
from flaredb.sim.machines import snapshots
from flaredb.sim.machines.client import STORE_PORT
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.foreign_server import KINDS, start_foreign_server
from flaredb.sim.machines.pd_node import PORT as PD_PORT
from flaredb.sim.machines.pd_node import PdNode
from flaredb.sim.machines.server import ServerProcess
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import SimOptions, txn_split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.network import LinkSpeed
from flaredb.sim.system.process import Costs, Process
from flaredb.sim.system.tcp import ALIAS
from flaredb.sim.workloads.service import Service, Worker
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.status.gather import check_health
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from flaredb.status.verdict import Level, Verdict, unreachable
from flaredb.txn.rows import encode_key

LAYOUTS = ((3, 3, 3, 3), (3, 3, 3, 3), (3, 3, 3, 1), (3, 6, 3, 3), (4, 4, 3, 3), (7, 7, 3, 3), (5, 5, 5, 5))
SMALL_LAYOUTS = ((1, 3, 3, 3), (2, 4, 3, 1))
"""Machines, stores, replicas and members of PD. The small ones cannot survive the loss of a machine."""

CUTS = ("store_cut", "member_cut", "mixed_cut", "firewall")
ADDRESSES = ("client_address", "peer_address", "foreign_server", "member_address")
FAULTS = (*CUTS, *ADDRESSES, "large_packets", "lag", "freeze", "removed_member")
REGIONS = 4
CHANGES = 3
STOPS = 3
SERVICE_SECONDS = 12
RECOVERY_SECONDS = 90
VALUE_BYTES = 10 * KIB
MTUS = (1_280, 1_400, 8_900)
LAG_BYTES, SLOW_BYTES_PER_S = 1_000 * KIB, 100 * KIB

Layout = tuple[int, int, int, int]
Undo = Callable[[], object]


class RestartGate(Scenario):
    """The seed chooses where the command runs, the changes and the stops, and by default the layout and the fault."""

    def __init__(self, seed: int, sink: Sink | None = None, layout: Layout | None = None, fault: str = "") -> None:
        self._world = World(seed, sink=sink)
        rng = self._rng = self._world.rng("restart gate")
        machines, stores, replicas, members = layout or rng.choice((*LAYOUTS, *SMALL_LAYOUTS))
        pd = PdConfig(
            split_keys=txn_split_keys(REGIONS),
            initial_stores=stores,
            replication=ReplicationConfig(max_replicas=replicas),
            schedule=ScheduleConfig(max_merge_region_size=0),
        )
        options = SimOptions(seed, stores, replicas, REGIONS, pd=pd, pd_members=members, check_every=10_000)
        options.machines, options.store_heartbeat_ms = machines, 10_000
        self._cluster = SimCluster(self._world, options)
        self._world.patched.patches.append((snapshots, "BREAK_CHANCE", 0))
        self._service = Service(self._cluster, 0, Costs())
        self._operator = Process(self._cluster.network, "status")
        faults = [name for name in FAULTS if members > 1 or "member" not in name]
        self.fault = fault or rng.choice([name for name in faults if machines > 1 or name != "large_packets"])
        self.is_afar = rng.random() < 0.5
        self._faulty: set[str] = set()
        """The servers that the fault concerns."""
        self._summary = f"{stores} stores and {members} members on {machines} machines"

    def _run(self) -> None:
        world, cluster = self._world, self._cluster
        world.trace("all", "phase", "restart gate")
        cluster.start()
        self._operator.boot()
        if self.is_afar:
            cluster.network.rejected |= {(self._operator.name, node.name) for node in cluster.stores}
        world.run_until(60 * SECOND, cluster.is_formed)
        self._await_health("after the start")
        for _ in range(CHANGES):
            self._change_regions()
        world.trace("all", "fault", self.fault)
        undo: Undo | None = getattr(self, f"_{self.fault}")()
        world.run_until(world.now_us + self._rng.choice((300, 1_000, 5_000)) * MS)
        self._follow_guide()
        if self.fault in (*ADDRESSES, "large_packets"):
            self._require_finding()
        if undo is not None:
            undo()
            self._faulty.clear()
            self._await_health(f"after the end of the {self.fault}")
            self._follow_guide(1)

    # ------------------------------------------------ the two directions

    def _status(self) -> Verdict:
        with self._operator.loop.entered():
            try:
                verdict = check_health(Pd(self._cluster.pd.leader_address()))[1]
            except (PdUnreachable, PdRefused) as error:
                verdict = unreachable(str(error))
        self._world.trace("all", "status", verdict.sentence)
        if any("remove-failed-stores" in note for note in verdict.notes):  # no fault here loses a majority
            raise Violation(f"flaredb status advises an unsafe recovery ({self._summary}): {verdict.sentence}")
        return verdict

    def _poll(self, seconds: int) -> Verdict:
        """As ``until flaredb status``, for a limited time."""
        limit_us = self._world.now_us + seconds * SECOND
        while (verdict := self._status()).level and self._world.now_us < limit_us:
            self._world.run_until(self._world.now_us + self._rng.randrange(100, 1_000) * MS)
        return verdict

    def _await_health(self, when: str) -> None:
        if (verdict := self._poll(RECOVERY_SECONDS)).level:
            raise Violation(f"flaredb status still fails {when} ({self._summary}): {verdict.sentence}")

    def _require_finding(self) -> None:
        if not self._poll(3).level:
            raise Violation(f"flaredb status overlooks the {self.fault} of {sorted(self._faulty)} ({self._summary})")

    def _change_regions(self) -> None:
        """Order a split, a move or a transfer, and require a healthy verdict meanwhile."""
        rng, world = self._rng, self._world
        with self._operator.loop.entered():
            pd = Pd(self._cluster.pd.leader_address())
            order = self._draw_order(pd)
            with suppress(PdRefused):  # the region has just changed
                pd.post("/operators", order)
        for _ in range(4):
            if (verdict := self._status()).level:
                raise Violation(f"flaredb status fails during a {order['name']} ({self._summary}): {verdict.sentence}")
            world.run_until(world.now_us + rng.choice((1, 5, 20, 200)) * MS)

    def _draw_order(self, pd: Pd) -> dict[str, object]:
        """PD also obeys a move that puts two replicas on one machine, so none is drawn."""
        rng, cluster = self._rng, self._cluster
        if rng.random() < 0.4:
            key = encode_key(b"k%03d/" % rng.randrange(1_000))
            return {"name": "split-region", "region_id": pd.region_of(key).id, "policy": "usekey", "keys": [key.hex()]}
        region = rng.choice(pd.regions())
        source, *staying = rng.sample(region.store_ids, len(region.store_ids))
        machines = {node.store_id: cluster.zones.machine_of(node.name) for node in cluster.stores}
        taken = {machine for store_id, machine in machines.items() if store_id in staying}
        free = [store_id for store_id, machine in machines.items() if machine not in taken and store_id != source]
        if free and len(region.peers) == cluster.options.replicas and rng.random() < 0.7:
            target = rng.choice(free)
            return {"name": "transfer-peer", "region_id": region.id, "from_store_id": source, "to_store_id": target}
        return {"name": "transfer-leader", "region_id": region.id, "to_store_id": source}

    def _follow_guide(self, stops: int = STOPS) -> None:
        """Stop what the fault has spared first, because the cluster most likely depends on that."""
        zones, places = self._cluster.zones, self._survivable()
        self._rng.shuffle(places)
        places.sort(key=lambda place: any(place in (name, zones.machine_of(name)) for name in self._faulty))
        for place in places[:stops]:
            if self._poll(3).level:
                return
            zones.fail(place, is_power_cut=True)
            self._require_service(
                f"without {place}, although flaredb status was healthy ({self.fault}, {self._summary})"
            )
            zones.recover()
        if not self._faulty:
            self._await_health("after a restart")

    def _survivable(self) -> list[str]:
        """The machines, or else the servers, whose stop the layout was built to survive."""
        cluster = self._cluster
        machine_of, has_many = cluster.zones.machine_of, cluster.options.machines >= 3
        if has_many:
            single = {machine_of(cluster.pd.nodes[0].name)} if cluster.options.pd_members == 1 else set()
            return sorted({machine_of(node.name) for node in cluster.stores} - single)
        members = cluster.pd.nodes if len(cluster.pd.nodes) >= 3 else []
        return [node.name for node in (*cluster.stores, *members)]

    def _require_service(self, when: str) -> None:
        keys = [b"k%03d/gate" % (number * 1_000 // (2 * REGIONS)) for number in range(2 * REGIONS)]
        if errors := self._write(dict.fromkeys(keys, self._rng.randbytes(VALUE_BYTES))):
            raise Violation(f"a client is not served {when}: {errors[0]}")

    def _write(self, pairs: dict[bytes, bytes]) -> list[str]:
        """Write from a new process, which has no connections yet. Returns the errors."""
        worker = Worker(self._service, f"app{self._world.next_order()}", Costs())
        worker.start()
        puts = (partial(worker.db.put, *pair, timeout=SERVICE_SECONDS, idempotent=True) for pair in pairs.items())
        calls = self._service.finish([worker.spawn(worker.call("put", None, put)) for put in puts], "the writes")
        worker.kill()
        return [call.error for call in calls if call.error]

    # ------------------------------------------------ the faults

    def _store_cut(self) -> Undo:
        ends = self._rng.sample(self._cluster.stores, 2)
        if self._rng.random() < 0.7:
            self._keep_leaders_off(*ends)
        return self._cut(*ends)

    def _member_cut(self) -> Undo:
        return self._cut(*self._rng.sample(self._cluster.pd.nodes, 2))

    def _mixed_cut(self) -> Undo:
        ends = [self._rng.choice(self._cluster.stores), self._rng.choice(self._cluster.pd.nodes)]
        return self._cut(*self._rng.sample(ends, 2))

    def _firewall(self) -> Undo:
        """The stores refuse new connections of PD. Their own still work, and they serve their clients."""
        cluster = self._cluster
        pairs = {(member.name, node.name) for member in cluster.pd.nodes for node in cluster.stores}
        cluster.network.rejected |= pairs
        if (verdict := self._status()).level == Level.UNAVAILABLE:
            raise Violation(f"flaredb status fails for stores that run ({self._summary}): {verdict.sentence}")
        self._faulty |= {node.name for node in cluster.stores}
        return partial(cluster.network.rejected.difference_update, pairs)

    def _cut(self, one: ServerProcess, other: ServerProcess) -> Undo:
        """Lose the packets of one direction or both, or only refuse new connections once the old ones are gone."""
        network, kind = self._cluster.network, self._rng.choice(("one way", "both ways", "refused"))
        self._faulty |= {one.name, other.name}
        if kind == "refused":
            network.rejected.add((one.name, other.name))
            self._restart(one)
            return partial(network.rejected.discard, (one.name, other.name))
        network.cut(one.name, other.name)
        if kind == "both ways":
            network.cut(other.name, one.name)
        return network.heal_all

    def _client_address(self) -> Undo:
        """A closed port, or the address of another server."""
        own, other = self._rng.sample(self._cluster.stores, 2)
        wrong = (f"{own.name}:1", f"{other.name}{ALIAS}:{STORE_PORT}", self._cluster.pd.addresses[0])
        return self._restart_with(own, {"advertise-addr": self._rng.choice(wrong)})

    def _peer_address(self) -> Undo:
        own, other = self._rng.sample(self._cluster.stores, 2)
        wrong = (f"{own.name}:1", f"{other.name}{ALIAS}:{STORE_PORT + 10}")
        return self._restart_with(own, {"advertise-peer-addr": self._rng.choice(wrong)})

    def _foreign_server(self) -> Undo:
        """An address of a store leads to another program."""
        setting = self._rng.choice(("advertise-addr", "advertise-addr", "advertise-peer-addr"))
        return self._restart_with(self._rng.choice(self._cluster.stores), {setting: self._foreign_address()})

    def _member_address(self) -> Undo:
        """One of a member's URLs leads to another program, to another member, or nowhere."""
        own, other = self._rng.sample(self._cluster.pd.nodes, 2)
        kind = self._rng.choice(("client", "client", "peer", "raw-client", "txn-client"))
        wrong = (f"{own.name}:1", f"{other.name}{ALIAS}:{PD_PORT + (kind == 'peer')}")
        address = self._foreign_address() if self._rng.random() < 0.7 else self._rng.choice(wrong)
        settings = {f"advertise-{kind}-urls": f"http://{address}", "initial-cluster": ""}
        if kind.endswith("-client"):
            settings[f"{kind}-urls"] = f"http://{own.name}:{PD_PORT + 2}"
        return self._restart_with(own, settings)

    def _foreign_address(self) -> str:
        kind = self._rng.choice(KINDS)
        self._world.trace("all", "fault", f"another program {kind}")
        return start_foreign_server(self._cluster.network, "other", kind)

    def _large_packets(self) -> Undo:
        """Large packets vanish between two machines, in one direction or both. Mostly, no leader uses that link."""
        cluster, rng = self._cluster, self._rng
        machines = rng.sample(sorted({cluster.zones.machine_of(node.name) for node in cluster.stores}), 2)
        nodes: list[ServerProcess] = [*cluster.stores, *cluster.pd.nodes]
        ends = [[node.name for node in nodes if cluster.zones.machine_of(node.name) == each] for each in machines]
        self._faulty.update(*ends)
        if cluster.options.machines > 2 and rng.random() < 0.7:
            self._keep_leaders_off(*(node for node in cluster.stores if node.name in self._faulty))
        near, far = ends
        directions = [*product(near, far), *(product(far, near) if rng.random() < 0.6 else ())]
        cluster.network.mtus |= dict.fromkeys(directions, rng.choice(MTUS))
        return cluster.network.mtus.clear

    def _restart_with(self, node: StoreNode | PdNode, settings: dict[str, str]) -> Undo:
        self._faulty.add(node.name)
        node.server_settings = settings
        self._restart(node)
        return partial(self._restart_with, node, {})

    def _restart(self, node: ServerProcess) -> None:
        world = self._world
        with node.loop.entered():
            stopped = node.terminate()
        world.run_until(world.now_us + RECOVERY_SECONDS * SECOND, stopped.done)
        if not node.is_up:
            node.start()

    def _keep_leaders_off(self, *nodes: StoreNode) -> None:
        """A leader reports a fault of its followers by itself, so the faults of followers are the hidden ones."""
        ids = {node.store_id for node in nodes}
        with self._operator.loop.entered():
            pd = Pd(self._cluster.pd.leader_address())
            pd.post("/schedulers/balance-leader-scheduler", {"delay": 3_600})
            for region in pd.regions():
                if region.leader_store_id in ids:
                    order = {"name": "transfer-leader", "to_store_id": min(set(region.store_ids) - ids)}
                    with suppress(PdRefused):  # a move is under way
                        pd.post("/operators", order | {"region_id": region.id})
        self._world.run_until(self._world.now_us + SECOND)

    def _lag(self) -> Undo:
        """A follower gets large writes much later than the others."""
        cluster, node = self._cluster, self._rng.choice(self._cluster.stores)
        self._faulty.add(node.name)
        self._keep_leaders_off(node)
        cluster.network.speeds |= {(other.name, node.name): LinkSpeed(SLOW_BYTES_PER_S) for other in cluster.stores}
        self._write({b"k%03d/large/%d" % (at * 1_000 // REGIONS + 1, at): bytes(LAG_BYTES) for at in range(REGIONS)})
        return cluster.network.speeds.clear

    def _freeze(self) -> Undo:
        node = self._rng.choice([*self._cluster.stores, *self._cluster.pd.nodes])
        self._faulty.add(node.name)
        node.pause(1_000 * SECOND)
        return partial(node.pause, 0)

    def _removed_member(self) -> None:
        cluster, first = self._cluster, self._cluster.pd.nodes[0].member
        assert first is not None
        cluster.pd.invariants.expect_change(first.store.peers[REGION_ID].region)
        with self._operator.loop.entered(), suppress(PdUnreachable):  # the member that was asked may be the one to go
            Pd(cluster.pd.leader_address()).delete(f"/members/name/{cluster.pd.nodes[-1].name}")
        node = cluster.pd.nodes.pop()
        self._faulty.add(node.name)
        node.die("all", "removed")
