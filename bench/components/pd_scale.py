"""PD's core in a large cluster, by simulation: python -m bench pd_scale [--stores 100] [--regions 100000] [--zones 3].

The core is the real one, on an engine in memory and in virtual time. Stores and regions are a model that obeys every
order in the next tick, and needs COPY_MS for a snapshot. So the figures are CPU time of the core alone, without gRPC,
protobuf and PD's own replication.

A store that joins gets four replicas per COPY_MS, so its share of 100,000 regions takes 100 virtual minutes.
"""

from __future__ import annotations

import argparse
import gc
import resource
import time
from collections import deque
from dataclasses import replace
from random import Random
from typing import Any

from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import RegionHeartbeat, StoreMeta, StoreStats
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.limits import MIB
from flaredb.model.orders import ChangeKind, ChangePeers, RegionOrder, TransferLeader
from flaredb.model.region import Peer, PeerRole, Region, RegionEpoch
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Bootstrap, Call, Called, PutStore, ReportRegion, ReportStore, Sync, SyncDone
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.pd.core import PdCore
from flaredb.server.process import GC_THRESHOLDS

TICK_MS = 100
REGION_BEAT_MS = 60_000
STORE_BEAT_MS = 10_000
COPY_MS = 8_000
"""256 MiB, while a store receives three snapshots at 100 MiB/s together."""

SCATTERED = 200
WALL_MS = 1_700_000_000_000
_AFTER_JOINT = {PeerRole.INCOMING_VOTER: PeerRole.VOTER, PeerRole.DEMOTING_VOTER: PeerRole.LEARNER}


class Model:
    """The stores and regions around a core."""

    def __init__(self, stores: int, regions: int, zones: int = 1, replicas: int = 3) -> None:
        self.core = PdCore(PdConfig(replication=ReplicationConfig(max_replicas=replicas)), MemoryEngine(), Random(1))
        self._zones = zones
        self.now_ms = 0
        self.stores: list[StoreId] = []
        self.beats: dict[RegionId, RegionHeartbeat] = {}
        self.rounds_s: list[float] = []
        """CPU time of each step without inputs: checkers and schedulers."""
        self._orders: list[RegionOrder] = []
        self._copies: deque[tuple[int, RegionId]] = deque()
        first = Region(RegionId(stores + 2), b"", b"", RegionEpoch(1, 1), (Peer(PeerId(stores + 3), StoreId(1)),))
        self.step([Bootstrap(_store(1, zones), first)])
        for _ in range(stores):
            self.add_store()
        rng = Random(1)
        for number in range(regions):
            region_id = RegionId(10_000 + (replicas + 1) * number)
            places: list[StoreId] = []
            for at in range(number, number + replicas):
                places.append(rng.choice([one for one in self.stores[at % zones :: zones] if one not in places]))
            peers = tuple(Peer(PeerId(region_id + 1 + at), store_id) for at, store_id in enumerate(places))
            region = Region(region_id, _bound(number, regions), _bound(number + 1, regions), RegionEpoch(2, 1), peers)
            size = {"approximate_size_bytes": rng.randrange(192, 320) * MIB, "approximate_keys": 250_000}
            traffic = {"keys_read": 600, "bytes_read": 600_000, "interval_start_s": 1, "interval_end_s": 61}
            self.beats[region_id] = RegionHeartbeat(region, peers[0], 6, **size, **traffic)  # type: ignore[arg-type]

    def add_store(self) -> StoreId:
        """Let a store join."""
        store_id = StoreId(len(self.stores) + 1)
        self.stores.append(store_id)
        self.step([PutStore(_store(store_id, self._zones)), _store_beat(store_id)])
        return store_id

    def step(self, calls: list[Call]) -> float:
        """Give the core calls, and finish its syncs. Returns the CPU time."""
        inputs: list[Any] = [Called(None, call) for call in calls]
        began_s = time.process_time()
        while True:
            effects = self.core.step(self.now_ms, WALL_MS + self.now_ms, inputs)
            self._orders += [effect.order for effect in effects if isinstance(effect, SendOrder)]
            inputs = [SyncDone(effect.sequence) for effect in effects if isinstance(effect, Sync)]
            if not inputs:
                return time.process_time() - began_s

    def report_all(self) -> float:
        """Report every region, in steps of as many as a tick brings. Returns the CPU time."""
        calls: list[Call] = [ReportRegion(beat) for beat in self.beats.values()]
        count = max(1, len(calls) * TICK_MS // REGION_BEAT_MS)
        return sum(self.step(calls[at : at + count]) for at in range(0, len(calls), count))

    def run(self, ms: int) -> None:
        """Let time pass. Of the regions only those report that change."""
        for _ in range(ms // TICK_MS):
            end_ms = self.now_ms + TICK_MS
            while (due_ms := self.core.next_deadline_ms()) is not None and due_ms <= end_ms:
                self.now_ms = max(self.now_ms, due_ms)
                self.rounds_s.append(self.step([]))
            self.now_ms = end_ms - end_ms % TICK_MS
            orders, self._orders = self._orders, []
            changed = [self._obey(order) for order in orders]
            while self._copies and self._copies[0][0] <= self.now_ms:
                changed.append(self.beats[self._copies.popleft()[1]])
                changed[-1].pending_peers = []
            calls: list[Call] = [ReportRegion(beat) for beat in changed]
            if self.now_ms % STORE_BEAT_MS == 0:
                calls += map(_store_beat, self.stores)
            if calls:
                self.rounds_s.append(self.step(calls))

    def _obey(self, order: RegionOrder) -> RegionHeartbeat:
        beat, step = self.beats[order.region_id], order.step
        if order.epoch != beat.region.epoch:
            return beat
        if isinstance(step, TransferLeader):
            beat.leader, beat.term = beat.region.peer(step.peers[0].id) or beat.leader, beat.term + 1
            return beat
        assert isinstance(step, ChangePeers), step
        peers = {peer.id: peer for peer in beat.region.peers}
        joint = [peer for peer in peers.values() if peer.role in _AFTER_JOINT]
        peers |= {peer.id: replace(peer, role=_AFTER_JOINT[peer.role]) for peer in joint}
        for change in step.changes:
            peer = change.peer
            if change.kind == ChangeKind.REMOVE_NODE:
                del peers[peer.id]
            elif change.kind == ChangeKind.ADD_NODE:
                peers[peer.id] = replace(peer, role=PeerRole.INCOMING_VOTER if step.changes[1:] else PeerRole.VOTER)
            elif peer.id in peers:
                peers[peer.id] = replace(peer, role=PeerRole.DEMOTING_VOTER)
            else:
                peers[peer.id] = replace(peer, role=PeerRole.LEARNER)
                beat.pending_peers = [peers[peer.id]]
                self._copies.append((self.now_ms + COPY_MS, order.region_id))
        epoch = RegionEpoch(order.epoch.version, order.epoch.conf_ver + len(step.changes or joint))
        beat.region = replace(beat.region, peers=tuple(peers.values()), epoch=epoch)
        return beat

    def operators(self) -> int:
        """How many operators PD has begun so far."""
        return sum(count for (_, event), count in self.core.scheduling.controller.events.items() if event == "create")

    def settle(self, seconds_max: float) -> str:
        """Run until PD has begun nothing for a minute, or has used so much CPU time. Returns what that took."""
        began_ms = last_ms = self.now_ms
        before, self.rounds_s = self.operators(), []
        while self.now_ms - last_ms < 60_000 and sum(self.rounds_s) < seconds_max:
            count = self.operators()
            self.run(STORE_BEAT_MS)
            last_ms = self.now_ms if self.operators() > count else last_ms
        end = "even" if self.now_ms - last_ms >= 60_000 else "NOT EVEN within --cpu-seconds,"
        minutes, count = (last_ms - began_ms) / 60_000, self.operators() - before
        return f"{end} after {minutes:.1f} min and {count} operators; {self.cost(began_ms)}"

    def cost(self, since_ms: int) -> str:
        """The CPU time of the rounds since then."""
        rounds = sorted(self.rounds_s)
        share = 100_000 * sum(rounds) / (self.now_ms - since_ms)
        median_ms, longest_ms = rounds[len(rounds) // 2] * 1e3, rounds[-1] * 1e3
        return f"{share:.1f} % of a core, a round {median_ms:.2f} ms, longest {longest_ms:.0f} ms"

    def spread(self) -> str:
        """The least and most that a store has."""
        tallies = [self.core.regions.tallies.of(store_id) for store_id in self.stores]
        gib, leaders = [tally.peer_mib >> 10 for tally in tallies], [len(tally.leaders) for tally in tallies]
        return f"stores have {min(gib)} to {max(gib)} GiB and {min(leaders)} to {max(leaders)} leaders"


def _bound(number: int, regions: int) -> bytes:
    return b"row/%020d" % number if 0 < number < regions else b""


def _store(number: int, zones: int) -> StoreMeta:
    labels = ("host", f"host-{number}"), ("zone", f"zone-{number % zones}")
    return StoreMeta(StoreId(number), f"store-{number}:20160", version="6.5.1", labels=labels)


def _store_beat(store_id: StoreId) -> ReportStore:
    return ReportStore(StoreStats(store_id, 1 << 42, 1 << 41, split_size_bytes=256 * MIB, split_keys=2_560_000))


def _resident_mib() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10


def main(argv: list[str]) -> None:
    """Print a line for each phase."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", type=int, default=100)
    parser.add_argument("--regions", type=int, default=100_000)
    parser.add_argument("--zones", type=int, default=1)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--cpu-seconds", type=float, default=300, help="give up a phase after so much CPU time")
    arguments = parser.parse_args(argv)
    gc.set_threshold(*GC_THRESHOLDS)  # as in PD's process
    before_mib = _resident_mib()
    model = Model(arguments.stores, arguments.regions, arguments.zones, arguments.replicas)
    print(f"first heartbeat of a region: {model.report_all() / arguments.regions * 1e6:.0f} us", flush=True)
    each_s = model.report_all() / arguments.regions
    share = 100_000 * each_s * arguments.regions / REGION_BEAT_MS
    print(f"later ones: {each_s * 1e6:.0f} us, {share:.1f} % of a core at one a minute")
    print(f"memory: {_resident_mib() - before_mib} MiB, the model's included", flush=True)
    print(f"from a random layout: {model.settle(arguments.cpu_seconds)}; {model.spread()}", flush=True)
    began_ms, model.rounds_s = model.now_ms, []
    model.run(120_000)
    print(f"idle: {model.cost(began_ms)}", flush=True)
    model.add_store()
    print(f"a store joins: {model.settle(arguments.cpu_seconds)}; {model.spread()}", flush=True)
    began_ms, model.rounds_s = model.now_ms, []
    for region_id in list(model.beats)[:SCATTERED]:
        model.core.scheduling.scatterer.submit(region_id, "")
    model.step([_store_beat(model.stores[0])])
    model.run(10_000)
    print(f"{SCATTERED} regions are scattered: {model.cost(began_ms)}")
