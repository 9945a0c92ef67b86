"""A simulated cluster: stores, PD, clients, and the calls between them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any
from zlib import crc32

from flaredb.model.commands import Request
from flaredb.model.exits import EXIT_ENGINE_FAILED
from flaredb.model.ids import StoreId
from flaredb.sim.checks.drift import Drift
from flaredb.sim.checks.history import History
from flaredb.sim.checks.indexes import IndexChecks, LongTtlClient
from flaredb.sim.checks.invariants import Invariants
from flaredb.sim.checks.snapshot_isolation import Transaction
from flaredb.sim.checks.spans import SpanChecks
from flaredb.sim.faults.mover import Mover
from flaredb.sim.faults.upgrades import Upgrades
from flaredb.sim.faults.wall_clocks import WallClocks, machine_of
from flaredb.sim.faults.zones import Zones
from flaredb.sim.machines.admission import Admission
from flaredb.sim.machines.client import NO_ANSWER, NOT_TAKEN
from flaredb.sim.machines.gc_worker import SimGcWorker
from flaredb.sim.machines.network import Network
from flaredb.sim.machines.pd_group import PdGroup
from flaredb.sim.machines.pd_node import PdNode
from flaredb.sim.machines.referees import Referees
from flaredb.sim.machines.snapshots import SnapshotCarrier
from flaredb.sim.machines.store_node import StoreNode, summary
from flaredb.sim.machines.timestamp_proxies import SimProxies
from flaredb.sim.optimisations import switch_store
from flaredb.sim.options import SimOptions
from flaredb.sim.workloads.admin import Admin
from flaredb.sim.workloads.auditor import AUDITOR, Auditor
from flaredb.sim.workloads.database_clients import DatabaseClients
from flaredb.sim.workloads.database_watchers import DatabaseWatchers
from flaredb.sim.workloads.expiring import ExpiringClient, ExpiryHistory
from flaredb.sim.workloads.fast_clocks import FastClock
from flaredb.sim.workloads.meetings import Meetings
from flaredb.sim.workloads.pd_clients import PdClients
from flaredb.sim.workloads.range_clients import RangeClients
from flaredb.sim.workloads.transactions import TxnClient, decide_again
from flaredb.sim.workloads.watcher import SimWatcher
from flaredb.sim.workloads.workload import ClientKind, SimClient, cold_key, key
from flaredb.sim.world import MS, Violation, World
from flaredb.store.messages import Fatal, RaftReceived, RequestsReceived, StoreReached, StoreUnreached
from flaredb.store.store import Store
from flaredb.store.txn.latches import Pending
from flaredb.txn.doubts import InDoubt
from flaredb.wire.frames import decode_envelopes

UNREACHED_INTERVAL_US = 100 * MS


class SimCluster:
    """Owns every part of a run. Invariant: everything sent over the network is bytes, or never changed afterwards."""

    def __init__(self, world: World, options: SimOptions) -> None:
        self.world = world
        self.options = replace(options, store=switch_store(options.store, options.optimisations))
        self._rng = world.rng("cluster")
        self.network = Network(world, options.weather)
        self.invariants = Invariants(world, options.check_every)
        self.history = History(world)
        self.expiry = ExpiryHistory(self)
        self.drift = Drift(self)
        self.wall_clocks = WallClocks(self)
        self.zones = Zones(self)
        self.pd = PdGroup(self)
        self.proxies = SimProxies(self)
        self.pd_clients = PdClients(self)
        self.gc = SimGcWorker(self)
        self.referees = Referees(self)
        self.snapshots = SnapshotCarrier(self)
        self.mover = Mover(self)
        self.admin = Admin(self)
        self.stores = [StoreNode(self, number) for number in range(1, options.stores + 1)]
        self.upgrades = Upgrades(self)
        self.clients: list[SimClient | TxnClient | ExpiringClient] = []
        self.transactions: list[Transaction] = []
        """Everything that clients with transactions have done and seen."""
        self.database_clients = DatabaseClients(self)
        self.database_watchers = DatabaseWatchers(self)
        self.range_clients = RangeClients(self)
        self.spans = SpanChecks(self)
        self.indexes = IndexChecks(self)
        self.watchers: list[SimWatcher] = []
        workload = options.workload
        self.keys = sorted(
            {key(number, workload.hot_keys) for number in range(workload.hot_keys)}
            | {cold_key(number, workload.cold_keys) for number in range(workload.cold_keys)}
        )
        """Every key that clients write during the faults, ascending."""
        self._stores_ever = options.stores
        self._by_store_id: dict[StoreId, StoreNode] = {}
        self._open_calls: dict[StoreNode, dict[Any, Request]] = {}
        self._admissions: dict[StoreNode, Admission] = {}
        self._unreached_us: dict[tuple[str, str], int] = {}
        self.is_healing = False
        """True once faults are over: processes that end are restarted soon."""

    # ------------------------------------------------ start

    def start(self) -> None:
        """Start every process."""
        self.pd.start()
        self.pd_clients.start()
        for node in self.stores:
            node.start()

    def find(self, store_id: StoreId) -> StoreNode | None:
        """The node of a store that has been opened once."""
        return self._by_store_id.get(store_id)

    def add_store(self) -> None:
        """Start one more store, without regions."""
        self._stores_ever += 1
        node = StoreNode(self, self._stores_ever)
        self.stores.append(node)
        node.start()

    def retire(self, node: StoreNode) -> None:
        """Remove a store that PD has removed from the cluster, with its disk."""
        if node in self.stores:
            self.stores.remove(node)
            node.die("all", "retired")

    def is_formed(self) -> bool:
        """True if every store has its first regions, and every region a leader."""
        stores = [node.store for node in self.stores]
        return all(
            store is not None and store.is_started and all(peer.leader() for peer in store.peers.values())
            for store in stores
        )

    def add_clients(self) -> None:
        """Start all clients. Every second pinned reader accepts only answers of leaders."""
        workload = self.options.workload
        self.clients += [SimClient(self, f"c{number}") for number in range(workload.writers)]
        self.clients += [SimClient(self, f"o{number}", ClientKind.ONCE) for number in range(workload.once)]
        for node in self.stores:
            for number in range(workload.pinned):
                name = f"r{node.name[1:]}{'abcdefgh'[number]}"
                reader = SimClient(self, name, ClientKind.PINNED, node.store_id, replica_read=number % 2 == 0)
                self.clients.append(reader)
        self.clients += [TxnClient(self, f"t{number}") for number in range(workload.transactional)]
        if self.options.admission and workload.transactional:
            self.clients.append(Auditor(self, AUDITOR))
        self.clients += [ExpiringClient(self, f"e{number}") for number in range(workload.expiring)]
        for client in self.clients:
            client.start()
        self.database_clients.start()
        self.database_watchers.start()
        self.range_clients.start()
        for number in range(workload.meetings):
            Meetings(self, f"m{number}").start()
        for number in range(workload.fast_clocks):
            FastClock(self, f"fast{number}").start()
        if workload.long_ttls:
            LongTtlClient(self).start()
        if workload.collects_garbage:
            self.gc.start()
        self.watchers += [SimWatcher(self, f"w{number}") for number in range(workload.watchers)]
        for watcher in self.watchers:
            watcher.start()

    def make_store(self, node: StoreNode) -> Store:
        """Create the core of a store that starts."""
        rng = self.world.rng(f"{node.name}/core/{node.incarnation}")
        store = Store(self.options.store, node.store_id, node.engine(), rng, node.clock.now_ms(), node.files)

        def check_txns(txns: list[Pending]) -> None:
            decide_again(node.disk.engine, txns)
            self.indexes.before_apply(store, txns)

        store.parts.check_txns = check_txns
        store.time.clock.machine = machine_of(node.name)
        node.files.sweep(store.snapshot_names)
        return store

    def heal(self) -> None:
        """Stop the clients and unfinished admin calls, and repair the disks. From now on processes restart soon."""
        self.is_healing = True
        for node in self.stores:
            node.disk.mend()  # again, because stores may have joined since faults ended
        self.admin.settle()
        self.snapshots.heal()
        for client in self.clients:
            client.stop()

    # ------------------------------------------------ events of nodes

    def on_store_opened(self, node: StoreNode) -> None:
        """Called when a store has loaded its core."""
        self._by_store_id[node.store_id] = node
        if self.options.admission:
            self._admissions[node] = Admission(node)
        assert node.store is not None
        self.invariants.after_start(node, node.store)
        self.indexes.check(node)

    def on_fatal(self, node: StoreNode, effect: Fatal) -> None:
        """Called when a store stops itself. That is correct after a disk failure, and a violation otherwise."""
        if effect.exit_status != EXIT_ENGINE_FAILED:
            raise Violation(f"{node.name} stops: {effect.reason}")
        node.die("prefix", effect.reason)

    def on_death(self, node: StoreNode) -> None:
        """Break the connections of a store that has ended, and restart it later."""
        self.invariants.after_death(node)
        self.referees.after_death(node)
        for answer in self._open_calls.pop(node, {}):
            answer(NO_ANSWER)

        def restart() -> None:
            if not node.is_up and node in self.stores and not self.zones.is_powerless(node.name):
                node.start()

        self.world.after(self._downtime_us(), restart)

    def on_pd_death(self, node: PdNode, why: str) -> None:
        """Restart a member of PD later."""
        del why
        self.invariants.after_pd_death()

        def restart() -> None:
            if node.member is None and not self.zones.is_powerless(node.name):
                node.start()

        self.world.after(self._downtime_us(), restart)

    def _downtime_us(self) -> int:
        return 100 * MS if self.is_healing else self._rng.randrange(1, self.options.faults.restart_ms_max) * MS

    # ------------------------------------------------ between stores

    def send_raft(self, source: StoreNode, to_store: StoreId, frame: bytes) -> None:
        """Send one batch of envelopes. It is decoded at the target."""
        target = self._by_store_id.get(to_store)
        if target is None:
            return
        world = self.world
        world.trace(source.name, "send", f"{target.name} {len(frame)} {crc32(frame):08x}")
        if world.is_traced:
            world.explain(source.name, "raft", f"-> {target.name}: {summary(decode_envelopes(frame))}")

        def arrive() -> None:
            if target.store is None:
                self._unreached(source, target)
                return
            self._reached(source, target)
            target.submit(RaftReceived(decode_envelopes(frame)))

        if not self.network.send_raft(source.name, target.name, arrive):
            self._unreached(source, target)

    def _unreached(self, source: StoreNode, target: StoreNode) -> None:
        """Report a broken connection to the sender, at most once per interval."""
        link = (source.name, target.name)
        if self.world.now_us - self._unreached_us.get(link, -UNREACHED_INTERVAL_US) >= UNREACHED_INTERVAL_US:
            self._unreached_us[link] = self.world.now_us
            source.submit(StoreUnreached(target.store_id))

    def _reached(self, source: StoreNode, target: StoreNode) -> None:
        if self._unreached_us.pop((source.name, target.name), None) is not None:
            source.submit(StoreReached(target.store_id))

    # ------------------------------------------------ clients

    def call_store(self, client: str, request: Request, done: Callable[[Any], None], timeout_ms: int) -> None:
        """Send a request to the store it names; ``done`` gets the result, a RegionError, NO_ANSWER or NOT_TAKEN."""
        node = self._by_store_id.get(request.store_id)
        is_done, due_us = False, self.world.now_us + timeout_ms * MS

        def finish(result: Any) -> None:
            nonlocal is_done
            if not is_done:
                is_done = True
                if node is not None:
                    self._open_calls.get(node, {}).pop(answer, None)
                done(result)

        def answer(result: Any) -> None:
            assert node is not None
            self.network.send_call(node.name, client, lambda: finish(result))

        def arrive() -> None:
            assert node is not None
            if node.store is None:
                answer(NOT_TAKEN)
                return
            self._open_calls.setdefault(node, {})[answer] = request
            request.token = answer
            if node in self._admissions:
                self._admissions[node].submit(client, request, due_us)
            else:
                node.submit(RequestsReceived([request]))

        self.world.after(timeout_ms * MS, lambda: finish(NO_ANSWER))
        if node is None:
            self.world.after(0, lambda: finish(NOT_TAKEN))
        else:
            self.network.send_call(client, node.name, arrive)

    def deliver_answers(self, node: StoreNode, answers: list[tuple[Any, Any]]) -> None:
        """Return the answers of one step to their clients."""
        calls = self._open_calls.get(node, {})
        for token, result in answers:
            is_admitted = node in self._admissions
            request = next((r for r in calls.values() if r.token is token), None) if is_admitted else calls.get(token)
            if request is not None and not isinstance(result, InDoubt):
                self.invariants.after_answer(node, request, result)
                self.upgrades.after_answer(node, request, result)
            if is_admitted:
                sink, slot = token
                sink.answer(slot, result)
                sink.flush()
            elif isinstance(result, InDoubt):
                self.referees.take(node, result)
            else:
                self.respond(node, token, result)

    def respond(self, node: StoreNode, answer: Callable[[Any], None], result: Any) -> None:
        """End a call, unless its client has given it up."""
        if self._open_calls.get(node, {}).pop(answer, None) is not None:
            answer(result)
