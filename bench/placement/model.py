"""A loaded cluster in virtual time.

PD's core, the stores' reports of their load and their choice of split keys are the product's, with default settings.
Raft groups (fake_cluster.py) and CPU time (costs.py) are a model. A copy runs at the default rate limit and takes no
CPU time, a change of leader interrupts nothing, and clients take no CPU time. PD has as much of a core as a store.
Its timestamps and heartbeats can limit the rate. Its scheduling is only timed, so that a seed decides the result.
"""

import gc
import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from bench.placement import costs
from bench.placement.costs import Duty, PdDuty
from bench.placement.fake_cluster import MIB, FakeCluster, FakeRegion, FakeStore
from bench.placement.workloads import ROWS, Draw, Workload, row_key

from flaredb import __version__
from flaredb.model.commands import Request, TxnWrite
from flaredb.model.cpu_load import PERIOD_MS, CpuLoad, Cut, Obstacle
from flaredb.model.ids import StoreId
from flaredb.model.keys import plain_key_from
from flaredb.model.region import PeerRole, Region
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.store.placement import load
from flaredb.store.placement.cuts import find_cuts
from flaredb.store.placement.load import LoadWindow
from flaredb.store.placement.samples import SAMPLES_MAX, Sample, Sampler, _sample_of
from flaredb.store.replicas.stats import Traffic
from flaredb.txn.rows import encode_key

COPY_MIB_PER_S = 100
CALLERS_PER_STORE = 256
TRANSACTIONS_PER_STORE = 250
NOISE = 0.04
"""The standard deviation of a period's measured CPU time."""


@dataclass(frozen=True, slots=True)
class Host:
    """A machine with a core for each store, or with a quota of ``share`` cores for each."""

    stores: int
    zone: str = ""
    speed: float = 1.0
    share: float = 1.0


@dataclass(slots=True)
class _Traffic:
    """The requests to a region, and their numbers for one transaction."""

    samples: list[Sample] = field(default_factory=list)
    reads: float = 0.0
    writes: float = 0.0
    rows_read: float = 0.0
    rows_written: float = 0.0


class _Store(Sampler):
    """Draws the samples of a period from the requests that it gets, instead of seeing them all."""

    def __init__(self, number: int, host: Host, rng: Random) -> None:
        self.number, self.host, self.rng = number, host, rng
        self.peers: dict[Any, Any] = {}
        self.followed = Traffic()
        self.window = LoadWindow(self.peers, {})
        self.window.sampler = self
        self.requests: list[Sample] = []
        self.duty, self.followed_rows, self.requests_per_period = Duty(1.0), 0.0, 0.0

    def begin(self) -> tuple[list[Sample], int]:
        stride = int(self.requests_per_period / (0.75 * SAMPLES_MAX)) + 1
        count = self.requests_per_period / stride
        return self.rng.choices(self.requests, k=round(self.rng.gauss(count, (count / 3) ** 0.5))), stride


@dataclass
class _Cuts:
    """Most cuts are never looked at, and finding them would be most of the model's work."""

    region: Region
    samples: Sequence[Sample]

    @cached_property
    def found(self) -> tuple[Cut, ...]:
        return find_cuts(self.region, self.samples)[0]

    def __iter__(self) -> Iterator[Cut]:
        return iter(self.found)


class Model(FakeCluster):
    """All callers use all keys, so the fullest store holds them all back."""

    def __init__(self, hosts: Sequence[Host], mib: int = 800, regions: int = 1, seed: int = 1) -> None:
        bounds = tuple(encode_key(row_key(ROWS * at // regions)) for at in range(1, regions))
        super().__init__(ScheduleConfig(), initial_stores=sum(host.stores for host in hosts), split_keys=bounds)
        self.heartbeat_ms, self.store_heartbeat_ms, self.down_after_ms, self.scan_ms = 60_000, 10_000, 600_000, 1_000
        self.release, self.mib, self.rng = __version__, mib, Random(seed)
        self.loaded: dict[int, _Store] = {}
        self.rate, self.copied_mib = 0.0, 0
        self.history: list[tuple[float, float, list[float]]] = []
        """For each period its end in seconds, the rate, and the share of each store's core that requests took."""
        self.callers, self.demand = 0, float("inf")
        self.replica_read = False
        """The clients spread their reads over all replicas. Set it before the first workload."""
        self._has_proxies = True
        self.pd_s = self.longest_step_s = 0.0
        """Real CPU time of PD's core."""
        self._workload: Workload | None = None
        self._drawn: dict[Draw, Workload] = {}
        """A workload that returns has the same transactions. Another sample would be another load on each store."""
        self._traffic: dict[tuple[int, int], _Traffic] = {}
        self._copying_until_ms: Counter[int] = Counter()
        self._solved_for: object = None
        for number, host in enumerate(hosts):
            self.add_stores(number, host)
        self.start_regions([mib // regions] * regions)
        self.serve(15)

    def add_stores(self, number: int, host: Host) -> None:
        """Start stores on the host with that number."""
        for store_id in range(len(self.stores) + 1, len(self.stores) + host.stores + 1):
            self.loaded[store_id] = _Store(number, host, self.rng)
            self.add_store(store_id, [("host", f"h{number}"), *[("zone", host.zone)] * bool(host.zone)])

    def revive(self, store_id: int) -> None:
        """As a new process, which has measured nothing yet."""
        store = self.loaded[store_id]
        store.window = LoadWindow(store.peers, {})
        store.window.sampler = store
        self.stores[store_id].fields["start_time_s"] = self.now_ms // 1000
        super().revive(store_id)

    def start(self, draw: Draw, callers: int = 0, *, has_proxies: bool = True) -> None:
        """Let so many callers run a workload; by default enough to fill all stores."""
        if draw not in self._drawn:
            self._drawn[draw] = Workload(draw, TRANSACTIONS_PER_STORE * max(len(self.stores), 8), self.rng)
        self._workload = self._drawn[draw]
        self.callers, self._traffic = callers or CALLERS_PER_STORE * len(self.stores), {}
        self._has_proxies = has_proxies

    def serve(self, seconds: float) -> float:
        """Let time pass. Returns the transactions a second."""
        periods = round(seconds * 1000 / PERIOD_MS)
        with patch.object(load, "find_cuts", lambda *given: (_Cuts(*given), Obstacle.NONE)):
            for _ in range(periods):
                self.run(PERIOD_MS)
                self._end_period()
                self.answers.clear()
        return sum(rate for _, rate, _ in self.history[-periods:]) / periods

    def step(self, *inputs: Any) -> None:
        """Note its CPU time. A collection of the model's many objects must not count as PD's."""
        gc.disable()
        try:
            began_s = time.thread_time()
            super().step(*inputs)
            took_s = time.thread_time() - began_s
        finally:
            gc.enable()
        self.pd_s, self.longest_step_s = self.pd_s + took_s, max(self.longest_step_s, took_s)

    def _pd_duty(self) -> PdDuty:
        heartbeats = 1000 * (len(self.stores) / self.store_heartbeat_ms + len(self.regions) / self.heartbeat_ms)
        share = self.loaded[1].host.share
        cores = max(share - costs.PD_IDLE - 2 * costs.PD_REQUEST * heartbeats, share / 100)
        return PdDuty(cores, self._workload.timestamps if self._workload else 0.0, self._has_proxies)

    def even_rate(self) -> float:
        """The rate if each live store led one region, and had its share of all the work of today's requests."""
        duties = [store.duty for at, store in self.loaded.items() if self.stores[at].alive]
        cores, writes = sum(duty.cores for duty in duties), sum(duty.writes for duty in duties)
        totals = sum(duty.reads for duty in duties), writes, sum(duty.seconds for duty in duties)
        followers = round(sum(each for duty in duties for _, each in duty.followed) / (writes or 1))
        even = []
        for duty in duties:
            reads, writes, seconds = (total * duty.cores / cores for total in totals)
            even.append(Duty(duty.cores, reads, writes, seconds, 1))
            even[-1].followed = [(even[-1], writes)] * followers
        return costs.serve(even, self._pd_duty(), self.callers, self.demand)

    def _end_period(self) -> None:
        layout = [(made.region, made.leader.store_id, len(made.catches_up_at)) for made in self.regions.values()]
        state = layout, [fake.alive for fake in self.stores.values()], self._workload, self.callers, self.demand
        if state != self._solved_for:
            self._solved_for = state
            self._solve()
        calls = self.rate * PERIOD_MS / 1000
        used: dict[int, list[float]] = defaultdict(list)
        loads = {}
        for at, store in self.loaded.items():
            idle = (1 - store.duty.busy) * store.duty.cores / store.host.speed
            loads[at] = min(store.host.share, (store.host.share - idle) * self.rng.gauss(1, NOISE))
            used[store.number if store.host.share == 1 else -at].append(loads[at])
        for at, store in self.loaded.items():
            pool = store.number if store.host.share == 1 else -at
            store.requests_per_period = calls * (store.duty.reads + store.duty.writes)
            store.followed.keys_written += round(calls * store.followed_rows)
            store.window.count_steps(round(store.duty.steps_per_s * PERIOD_MS / 1000))
            cpu = CpuLoad(loads[at], len(used[pool]) * store.host.share - sum(used[pool]), sum(used[pool]), pool)
            if store.window.end_period(cpu) and self.stores[at].alive:
                self.report_store(self.stores[at])
        shares = [self.rate * store.duty.seconds / store.duty.cores for store in self.loaded.values()]
        self.history.append((self.now_ms / 1000, self.rate, shares))

    def _solve(self) -> None:
        """Divide the requests among the stores, and find the rate."""
        partners: dict[int, set[int]] = defaultdict(set)
        for store in self.loaded.values():
            store.duty, store.requests, store.followed_rows = Duty(store.host.share * store.host.speed), [], 0.0
            store.peers.clear()
            store.peers[0] = SimpleNamespace(is_leader=False, stats=SimpleNamespace(traffic=store.followed))
        unread = SimpleNamespace(traffic=Traffic())
        for made in self.regions.values():
            traffic, leader = self._traffic_of(made.region), self.loaded[made.leader.store_id]
            leader.peers[made.region.id] = SimpleNamespace(is_leader=True, region=made.region, stats=unread)
            self._add_reads(made, traffic)
            duty = leader.duty
            duty.writes += traffic.writes
            duty.written_regions += traffic.writes > 0
            duty.seconds += costs.WRITE * traffic.writes + costs.ROW_WRITE * traffic.rows_written
            for peer in made.region.peers:
                partners[peer.store_id].update(each.store_id for each in made.region.peers if each is not peer)
                if traffic.writes and peer.id != made.leader.id and self._alive(peer, made):
                    follower = self.loaded[peer.store_id]
                    follower.followed_rows += traffic.rows_written
                    follower.duty.seconds += costs.FOLLOWED_ROW * traffic.rows_written
                    follower.duty.followed.append((duty, traffic.writes))
        for at, store in self.loaded.items():
            store.duty.cores -= costs.IDLE + costs.IDLE_PER_PARTNER * min(len(partners[at]), costs.MONITORED_MAX)
        duties = [store.duty for at, store in self.loaded.items() if self.stores[at].alive or store.duty.seconds]
        self.rate = costs.serve(duties, self._pd_duty(), self.callers, self.demand)

    def _add_reads(self, made: FakeRegion, traffic: _Traffic) -> None:
        """Also the samples of writes. The cost of read indexes is left out."""
        voters = (peer for peer in made.region.peers if peer.role is PeerRole.VOTER and self._alive(peer, made))
        stores = [made.leader.store_id, *(peer.store_id for peer in voters if peer.id != made.leader.id)]
        readers = [self.loaded[at] for at in (stores if self.replica_read else stores[:1])]
        for number, sample in enumerate(traffic.samples):
            readers[number % len(readers) if sample.is_replica_read else 0].requests.append(sample)
        for store in readers:
            store.duty.reads += traffic.reads / len(readers)
            store.duty.seconds += (costs.READ * traffic.reads + costs.ROW_READ * traffic.rows_read) / len(readers)

    def _traffic_of(self, region: Region) -> _Traffic:
        if (region.id, region.epoch.version) not in self._traffic and self._workload is not None:
            traffic = self._traffic[region.id, region.epoch.version] = _Traffic()
            each, peer = 1 / len(self._workload.transactions), region.peers[0]
            for command, rows in self._workload.requests(*_plain_bounds(region)):
                request = Request(None, command, region.id, region.epoch.version, peer.id, peer.store_id)
                request.replica_read = self.replica_read
                if sample := _sample_of(request, self.rng, is_alone=False):
                    traffic.samples.append(sample)
                if isinstance(command, TxnWrite):
                    traffic.writes, traffic.rows_written = traffic.writes + each, traffic.rows_written + each * rows
                else:
                    traffic.reads, traffic.rows_read = traffic.reads + each, traffic.rows_read + each * rows
        return self._traffic.get((region.id, region.epoch.version), _Traffic())

    def _begin_copy(self, made: FakeRegion, store_id: int, /) -> int:
        self.copied_mib += made.size_mib
        for end in store_id, -made.leader.store_id:  # a store has one limit for receiving, and one for sending
            self._copying_until_ms[end] = (
                max(self._copying_until_ms[end], self.now_ms) + 1000 * made.size_mib // COPY_MIB_PER_S
            )
        return max(self._copying_until_ms[store_id], self._copying_until_ms[-made.leader.store_id]) + self.copy_ms

    def _region_count(self, store_id: int, /) -> int:
        return self.core.regions.tallies.of(StoreId(store_id)).peer_count

    def report_store(self, fake: FakeStore) -> None:
        """With its load."""
        fake.fields |= {
            "cpu": self.loaded[fake.id].window.report(),
            "split_size_bytes": 1024 * MIB,
            "split_keys": 10**7,
            "max_size_bytes": 1536 * MIB,
            "max_keys": 15 * 10**6,
        }
        fake.fields["advancing_snap_count"] = int(self._copying_until_ms[fake.id] > self.now_ms)
        super().report_store(fake)

    def _report(self, made: FakeRegion) -> None:
        low, high = (bisect_left(range(0, ROWS, 10_000), key, key=row_key) for key in _plain_bounds(made.region))
        made.size_mib = max(1, round(self.mib * (high - low) * 10_000 / ROWS))
        traffic, seconds = self._traffic_of(made.region), (self.now_ms - made.reported_at_ms) // 1000
        read, written = (round(rows * self.rate * seconds) for rows in (traffic.rows_read, traffic.rows_written))
        made.fields = {"keys_read": read, "keys_written": written, "interval_start_s": 1, "interval_end_s": 1 + seconds}
        super()._report(made)


def _plain_bounds(region: Region) -> tuple[bytes, bytes]:
    return plain_key_from(region.start_key), plain_key_from(region.end_key) or b"\xff\xff"
