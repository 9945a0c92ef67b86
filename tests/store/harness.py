"""Three stores in one process and one thread: the real cores on in-memory engines, joined by a network in a list."""

from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import SplitIds
from flaredb.model.commands import PUT, Command, Get, Request, Scan, Split, TxnRead, TxnWrite, Write
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.orders import (
    ChangeKind,
    ChangePeers,
    MergeInto,
    PeerChange,
    RegionOrder,
    SplitOrder,
    TransferLeader,
)
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.model.signed_timestamps import sign
from flaredb.store.config import StoreConfig
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.invariants import check_store
from flaredb.store.messages import (
    AskSplit,
    AskTimestamp,
    CheckRegion,
    Effect,
    Fatal,
    Input,
    Note,
    OrderReceived,
    PurgeRange,
    RaftReceived,
    RangePurged,
    RegionChecked,
    RegionsListed,
    Reply,
    ReportRegion,
    ReportSplit,
    RequestsReceived,
    SendRaft,
    SendSnapshot,
    SnapshotReceived,
    SnapshotSent,
    SplitIdsGranted,
    Sync,
    SyncDone,
    TimestampGranted,
)
from flaredb.store.reads.leases import ClientClock, Stamp
from flaredb.store.store import Store
from flaredb.store.writes.full_disks import refusal_of_snapshot
from flaredb.wire.peers.envelopes import RaftEnvelope
from flaredb.wire.peers.messages import ExtraMessage
from flaredb.wire.peers.tagged import TAGS
from flaredb.wire.peers.untagged import from_envelope, to_envelope
from flaredb.wire.snapshots import decode_chunk, encode_chunk
from tests.store.kept_snapshots import KeptSnapshots

TICK_MS = 50
SIGNING_KEY = b"the key of PD's leader"
CONFIG = StoreConfig().changed(
    raft_base_tick_interval_ms=TICK_MS,
    raft_election_timeout_ticks=10,
    raft_max_election_timeout_ticks=16,
    raft_log_gc_threshold=20,
    raft_log_gc_tick_interval_ms=200,
)


def region(
    region_id: int, start: bytes = b"", end: bytes = b"", stores: Iterable[int] = (1, 2, 3), epoch: Any = INITIAL_EPOCH
) -> Region:
    """A region whose peer on store s has the id region_id * 10 + s."""
    peers = tuple(Peer(PeerId(region_id * 10 + store), StoreId(store)) for store in stores)
    return Region(RegionId(region_id), start, end, epoch, peers)


def put(key: bytes, value: bytes, cf: int = 0) -> Write:
    return Write([(PUT, cf, key, value)], len(key) + len(value))


ROWS_PER_CHUNK = 3


def is_in_office(peer: Any) -> bool:
    """True for a leader that has committed an entry in its term."""
    return peer.node.raft.commit_to_current_term()


def is_installing(replica: Any) -> bool:
    """True while the rows of a snapshot are being written."""
    return not isinstance(replica, Hibernated) and replica.install is not None


def cut_chunks(effect: SendSnapshot) -> list[bytes]:
    """All chunks of a snapshot, each as several, so that one of few rows takes several slices too."""
    cut = []
    for chunk in effect.source.chunks():
        cf, rows = decode_chunk(chunk)
        cut += [encode_chunk(cf, rows[at : at + ROWS_PER_CHUNK]) for at in range(0, len(rows), ROWS_PER_CHUNK)]
    effect.source.close()
    return cut


def as_sent(message):
    return message if type(message) in TAGS else to_envelope(message)


def as_received(message):
    return message if isinstance(message, ExtraMessage) else from_envelope(message)


def decoded(inputs: list[Input]) -> list[Input]:
    """The inputs as a server passes them on."""
    return [
        RaftReceived([*map(as_received, each.envelopes)]) if type(each) is RaftReceived else each for each in inputs
    ]


def raft_messages(effect: SendRaft) -> list[RaftEnvelope]:
    return [each for each in effect.envelopes if not isinstance(each, ExtraMessage)]


class Node:
    """One store, its engine and what it has asked for."""

    def __init__(
        self,
        store_id: int,
        config: StoreConfig,
        engine: MemoryEngine,
        seed: int,
        now_ms: int,
        files: KeptSnapshots | None = None,
    ) -> None:
        self.id = StoreId(store_id)
        self.config = config
        self.engine = engine
        self.files = KeptSnapshots() if files is None else files
        self.store = Store(config, self.id, engine, Random(seed), now_ms, self.files)
        self.inbox: list[Input] = []
        self.answers: dict[Any, Any] = {}
        self.reports: list[ReportRegion] = []
        self.split_reports: list[ReportSplit] = []
        self.notes: list[Note] = []
        self.checked: list[RegionId] = []
        """Regions that PD was asked about."""
        self.alive = True
        self.sync_at_once = True


class Cluster:
    """Steps every live store in turn; messages arrive in the next round. ``drop`` decides what the network loses."""

    steps_idle_stores = False
    """As in a server, a store without inputs waits for its deadline. True keeps its time current in every round."""

    def __init__(self, regions: Iterable[Region], stores: int = 3, config: StoreConfig = CONFIG, seed: int = 1) -> None:
        self.now_ms = 1000
        self.seed = seed
        self.config = config
        self.regions = tuple(regions)
        self.nodes = {
            StoreId(s): Node(s, config, MemoryEngine(), seed * 100 + s, self.now_ms) for s in range(1, stores + 1)
        }
        self.drop: Callable[[RaftEnvelope], bool] = lambda envelope: False
        self.sent: list[RaftEnvelope] = []
        """This and ``drop`` see extra messages as they travel; ``from_envelope`` gives them their types."""
        self._tokens = 0
        self.grants_ids = True
        """False: PD does not answer AskSplit; the test does."""
        self.grants_timestamps = True
        """False: PD does not answer AskTimestamp."""
        self.signs = True
        """Commands carry PD's newest signed timestamp, as those of FlareDB's client do."""
        self._last_ts = 0
        self.safe_point = 0
        """PD's GC safe point."""
        self.last_region_id = 100
        self.snapshots_sent = 0
        for node in self.nodes.values():
            node.inbox.append(RegionsListed(self.regions))

    def take_ts(self) -> int:
        """A new timestamp, as PD gives them."""
        self._last_ts = max(self._last_ts + 1, self.now_ms << 18)
        return self._last_ts

    def time_of(self, node: Node) -> int:
        """What a store's clock shows; others have clocks that drift."""
        return self.now_ms

    def runs(self, node: Node) -> bool:
        """False for a store that is down, or stands still."""
        return node.alive

    def step_free(self, node: Node, inputs: list[Input]) -> None:
        """One step whose invariants are not checked: the test has bent the store's state."""
        for effect in node.store.step(self.time_of(node), decoded(inputs)):
            self._perform(node, effect)

    def step_node(self, node: Node, inputs: list[Input]) -> list[Effect]:
        effects = node.store.step(self.time_of(node), decoded(inputs))
        check_store(node.store)
        for effect in effects:
            self._perform(node, effect)
        return effects

    def _perform(self, node: Node, effect: Effect) -> None:
        if isinstance(effect, SendRaft):
            for envelope in map(as_sent, effect.envelopes):
                self.sent.append(envelope)
                receiver = self.nodes[effect.to_store]
                if receiver.alive and not self.drop(envelope):
                    receiver.inbox.append(RaftReceived([envelope]))
        elif isinstance(effect, Sync):
            if node.sync_at_once:
                node.engine.sync()
                node.inbox.append(SyncDone(effect.sequence))
        elif isinstance(effect, Reply):
            for token, result in effect.answers:
                assert token not in node.answers, f"request {token} answered twice"
                node.answers[token] = result
        elif isinstance(effect, ReportRegion):
            node.reports.append(effect)
        elif isinstance(effect, ReportSplit):
            node.split_reports.append(effect)
        elif isinstance(effect, AskSplit):
            if self.grants_ids:
                node.inbox.append(self.grant(effect))
        elif isinstance(effect, SendSnapshot):
            self.snapshots_sent += 1
            self.carry(node, effect)
        elif isinstance(effect, CheckRegion):
            node.checked.append(effect.region_id)
            known, successor = self.newest(effect.region_id), self.holder(effect.start_key)
            if known is not None and successor is not None and successor.epoch.version > known.epoch.version:
                known = None  # PD forgets regions whose keys another one has at a later version
            node.inbox.append(RegionChecked(effect.region_id, known, successor if known is None else None))
        elif isinstance(effect, AskTimestamp):
            if self.grants_timestamps and effect.is_brief:
                node.inbox.append(TimestampGranted(effect.number, self.take_ts(), signing_key=None))
            elif self.grants_timestamps:
                node.inbox.append(TimestampGranted(effect.number, self.take_ts(), self.safe_point, SIGNING_KEY))
        elif isinstance(effect, PurgeRange):
            node.engine.purge(effect.cf, effect.start, effect.end)
            node.inbox.append(RangePurged(effect.region_id, effect.cf))
        elif isinstance(effect, Note):
            node.notes.append(effect)
        elif isinstance(effect, Fatal):
            raise AssertionError(effect.reason)

    def carry(self, node: Node, effect: SendSnapshot) -> None:
        """Bring a snapshot to its receiver whole, or tell the sender that it could not be."""
        envelope = effect.envelope
        receiver = self.nodes[effect.to_store]
        chunks = cut_chunks(effect)
        arrives = receiver.alive and not self.drop(envelope) and receiver.store.snapshot_refusal(envelope) is None
        arrives = arrives and not refusal_of_snapshot(receiver.store, envelope.region_id, sum(map(len, chunks)))
        if arrives:
            receiver.inbox.append(SnapshotReceived(envelope, receiver.files.save(chunks)))
        node.inbox.append(SnapshotSent(envelope.region_id, envelope.to_peer, arrives))

    def newest(self, region_id: int) -> Region | None:
        """The region as its furthest replica has it: what PD would know."""
        known = [node.store.peers[RegionId(region_id)].region for node in self.live() if region_id in node.store.peers]
        known = [found for found in known if found.peers]
        return max(known, key=lambda found: (found.epoch.conf_ver, found.epoch.version), default=None)

    def holder(self, key: bytes) -> Region | None:
        """The newest region that holds a key: what PD would know."""
        found = [region for node in self.live() for region in node.store.region_map.regions() if region.contains(key)]
        return max(found, key=lambda region: region.epoch.version, default=None)

    def live(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.alive]

    def grant(self, asked: AskSplit) -> SplitIdsGranted:
        """What PD answers: new region ids, and peer ids made as ``region`` makes them."""
        ids = []
        for _ in range(asked.count):
            self.last_region_id += 1
            new_id = self.last_region_id
            ids.append(
                SplitIds(RegionId(new_id), tuple(PeerId(new_id * 10 + peer.store_id) for peer in asked.region.peers))
            )
        return SplitIdsGranted(asked.region.id, asked.region.epoch.version, tuple(ids))

    def round(self, advance_ms: int = 5) -> None:
        self.now_ms += advance_ms
        for node in self.nodes.values():
            if self.runs(node) and (node.inbox or self.steps_idle_stores or self._is_due(node)):
                inputs, node.inbox = node.inbox, []
                self.step_node(node, inputs)

    def _is_due(self, node: Node) -> bool:
        return self.time_of(node) >= node.store.next_deadline_ms()

    def run_until(self, condition: Callable[[], Any], limit_ms: int = 10_000) -> Any:
        """Rounds until the condition gives something true; AssertionError after ``limit_ms`` of virtual time."""
        deadline_ms = self.now_ms + limit_ms
        while True:
            result = condition()
            if result:
                return result
            assert self.now_ms < deadline_ms, "the condition did not come true in time"
            self.round()

    def run_for(self, duration_ms: int) -> None:
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.round()

    def leader_of(self, region_id: int) -> Node | None:
        """The node whose peer leads at the highest term and has committed in it."""
        leaders = [
            node
            for node in self.nodes.values()
            if node.alive and (peer := node.store.peers.get(RegionId(region_id))) and peer.is_leader
        ]
        leaders.sort(key=lambda node: node.store.peers[RegionId(region_id)].term)
        peer = leaders[-1].store.peers[RegionId(region_id)] if leaders else None
        # A leader hibernates only once all of its log is committed.
        return leaders[-1] if isinstance(peer, Hibernated) or (peer and is_in_office(peer)) else None

    def await_leader(self, region_id: int) -> Node:
        return self.run_until(lambda: self.leader_of(region_id))

    def request(self, node: Node, region: Region, command: Command, **fields: Any) -> Request:
        self._tokens += 1
        peer = region.peer_on(node.id)
        values: dict[str, Any] = {
            "token": self._tokens,
            "command": command,
            "region_id": region.id,
            "version": region.epoch.version,
            "peer_id": peer.id if peer else 0,
            "store_id": node.id,
            "stamp": self.stamp(node),
        }
        return Request(**{**values, **fields})

    def stamp(self, node: Node) -> Stamp:
        """That of a client on another machine, whose clock agrees with the store's, and which has read there before."""
        clock, lease_ms = ClientClock(machine=-1), node.config.raftstore.lease_ms
        now_ms = self.time_of(node) + (node.store._lost_ms if node.store else 0)
        clock.note(now_ms - lease_ms, now_ms - lease_ms, lease_ms)
        return clock, now_ms - 3  # a moment ago, so that the store's own clock is the first to end a lease

    def send(self, node: Node, region: Region, command: Command, **fields: Any) -> Any:
        """Hand a request to a node and return its token."""
        if self.signs and isinstance(command, TxnRead | TxnWrite):
            command.signed_ts = sign(self._last_ts, SIGNING_KEY)
        request = self.request(node, region, command, **fields)
        node.inbox.append(RequestsReceived([request]))
        return request.token

    def call(self, node: Node, region: Region, command: Command, **fields: Any) -> Any:
        """Send and wait for the answer."""
        token = self.send(node, region, command, **fields)
        self.run_until(lambda: token in node.answers)
        return node.answers[token]

    def put(self, region: Region, key: bytes, value: bytes) -> Any:
        return self.call(self.await_leader(region.id), region, put(key, value))

    def get(self, region: Region, key: bytes) -> Any:
        return self.call(self.await_leader(region.id), region, Get(0, key))

    def scan(self, region: Region, start: bytes = b"", end: bytes = b"", limit: int = 100, **options: Any) -> Any:
        return self.call(self.await_leader(region.id), region, Scan(0, start, end, limit, **options))

    def split(self, region: Region, *keys: bytes) -> Any:
        """Split a region where it is led and wait for the answer: the results, or a RegionError."""
        return self.call(self.await_leader(region.id), region, Split(keys, region.epoch.conf_ver))

    def order(self, region_id: int, step: ChangePeers | TransferLeader | SplitOrder | MergeInto) -> Node:
        """Hand PD's order to the leader of a region; the node that leads."""
        node = self.await_leader(region_id)
        peer = node.store.peers[RegionId(region_id)]
        node.inbox.append(OrderReceived(RegionOrder(peer.region.id, peer.region.epoch, peer.meta, step)))
        return node

    def change(self, region_id: int, *changes: tuple[ChangeKind, Peer]) -> Region:
        """Change a region's members by PD's order and wait until the leader has applied it: the region then."""
        before = self.await_leader(region_id).store.peers[RegionId(region_id)].region
        self.order(region_id, ChangePeers(tuple(PeerChange(kind, peer) for kind, peer in changes)))

        def changed() -> Region | None:
            leader = self.leader_of(region_id)
            now = leader.store.peers[RegionId(region_id)].region if leader else before
            return now if now.epoch.conf_ver > before.epoch.conf_ver else None

        return self.run_until(changed)

    def await_caught_up(self, region_id: int, peer: Peer) -> None:
        """Wait until a replica holds what its leader has applied."""

        def caught_up() -> bool:
            leader, node = self.leader_of(region_id), self.nodes[peer.store_id]
            here = node.store.peers.get(RegionId(region_id)) if node.alive else None
            if leader is None or here is None or here.meta.id != peer.id or is_installing(here):
                return False
            return here.applied_index >= leader.store.peers[RegionId(region_id)].applied_index

        self.run_until(caught_up)

    def move(self, region_id: int, to: Peer, gone: Peer) -> Region:
        """Move a replica as PD does: learner, catch up, promote, remove. The region afterwards."""
        self.change(region_id, (ChangeKind.ADD_LEARNER_NODE, to))
        self.await_caught_up(region_id, to)
        self.change(region_id, (ChangeKind.ADD_NODE, to))
        return self.change(region_id, (ChangeKind.REMOVE_NODE, gone))

    def rows(self, store_id: int, cf: str = "default") -> list[tuple[bytes, bytes]]:
        """Everything that a store's engine holds of one column family."""
        return list(self.nodes[StoreId(store_id)].engine.scan(cf, b"", None))

    def regions_of(self, store_id: int) -> list[Region]:
        """The regions of one store in key order."""
        return self.nodes[StoreId(store_id)].store.region_map.regions()

    def crash(self, store_id: int, keep: str = "synced") -> None:
        """Stop a store; its engine keeps what was synced (and with 'prefix' a random part of the rest)."""
        node = self.nodes[StoreId(store_id)]
        node.alive = False
        node.inbox.clear()
        node.store.close()
        node.engine = node.engine.crash(Random(self.seed + self.now_ms), keep)

    def restart(self, store_id: int) -> Node:
        old = self.nodes[StoreId(store_id)]
        seed, now_ms = self.seed * 100 + store_id + self.now_ms, self.time_of(old)
        node = Node(store_id, self.config, old.engine, seed, now_ms, old.files)
        self.nodes[StoreId(store_id)] = node
        node.files.sweep(node.store.snapshot_names)
        if not node.store.is_started:
            node.inbox.append(RegionsListed(self.regions))
        return node
