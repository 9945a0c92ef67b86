"""Figures of regions at rest: ``python -m bench idle [--regions 10000] [--only three,processes]``.

three:     three stores in one process, each with a replica of every region: memory, CPU at rest, and time to wake
processes: three store processes with so many regions: CPU at rest and memory, per process

The first runs store cores on RocksDB without sockets: what a step costs, reports to PD encoded but not sent. Rest
is measured in virtual time: the stores are stepped whenever they want to be, as fast as it goes, and the CPU time is
divided by the time that passed for them.
"""

import argparse
import contextlib
import gc
import random
import shutil
import statistics
import tempfile
import time
import tracemalloc
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness.demo import await_true, pause
from bench.harness.flare_cluster import SETTLE_SECONDS_MAX, FlareCluster
from bench.harness.machine import cpu_seconds
from bench.regions.splitting import split_at

from flaredb.engine.base import Engine
from flaredb.engine.rocks import open_rocks
from flaredb.local.probe import ProbeFailed, status_json
from flaredb.model.commands import PUT, Request, Write
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.store.config import StoreConfig
from flaredb.store.messages import (
    Input,
    RaftReceived,
    RegionsListed,
    Reply,
    ReportRegion,
    RequestsReceived,
    SendRaft,
    Sync,
    SyncDone,
)
from flaredb.store.store import Store
from flaredb.wire.pd_convert import heartbeat_to_pb
from flaredb.wire.peers.frames import decode_envelopes, encode_envelopes

FIGURES = ("three", "processes")
DEFAULTS = StoreConfig()
REST_SECONDS = 120
WAKES = 40
MIB = 1024 * 1024


class NoFiles:
    """Implements messages.SnapshotFiles: nobody sends snapshots here."""

    def open(self, name: str) -> None:
        """Nothing is kept."""

    def discard(self, name: str) -> None:
        """Nothing is kept."""


class Stores:
    """Store cores on RocksDB, joined by encoded frames that take no time; time is what ``now_ms`` says."""

    def __init__(self, directory: Path, count: int, config: StoreConfig) -> None:
        self.now_ms = 1_000
        self.config = config
        self.engines: dict[StoreId, Engine] = {
            StoreId(number): open_rocks(directory / f"{number}-{config.raftstore.raft_base_tick_interval_ms}")
            for number in range(1, count + 1)
        }
        self.stores = {store_id: self._open(store_id) for store_id in self.engines}
        self.inboxes: dict[StoreId, list[Input]] = {store_id: [] for store_id in self.engines}
        self.answers: list[tuple[Any, Any]] = []
        self.reports = 0
        self.cpu_seconds = 0.0

    def _open(self, store_id: StoreId) -> Store:
        return Store(self.config, store_id, self.engines[store_id], random.Random(store_id), self.now_ms, NoFiles())

    def step(self) -> bool:
        """One step of every store that wants one. False: nobody did."""
        began = time.process_time()
        active = False
        for store_id, store in self.stores.items():
            inbox = self.inboxes[store_id]
            if inbox or store.next_deadline_ms() <= self.now_ms:
                active = True
                self.inboxes[store_id] = []
                self._step_one(store_id, store, inbox)
        self.cpu_seconds += time.process_time() - began
        return active

    def _step_one(self, store_id: StoreId, store: Store, inbox: list[Input]) -> None:
        for effect in store.step(self.now_ms, inbox):
            if isinstance(effect, SendRaft):
                frame = bytes(encode_envelopes(effect.envelopes))
                self.inboxes[effect.to_store].append(RaftReceived(decode_envelopes(frame)))
            elif isinstance(effect, Sync):
                self.engines[store_id].sync()
                self.inboxes[store_id].append(SyncDone(effect.sequence))
            elif isinstance(effect, Reply):
                self.answers += effect.answers
            elif isinstance(effect, ReportRegion):
                heartbeat_to_pb(effect.heartbeat).SerializeToString()
                self.reports += 1

    def settle(self) -> None:
        """Step until nobody wants to, without letting time pass."""
        while self.step():
            pass

    def rest(self, seconds: float) -> None:
        """Let virtual time pass."""
        end_ms = self.now_ms + int(seconds * 1000)
        while self.now_ms < end_ms:
            self.settle()
            self.now_ms = max(self.now_ms + 1, min(store.next_deadline_ms() for store in self.stores.values()))

    def create(self, count: int) -> None:
        """Make regions and wait until each has a leader and all sleep."""
        for inbox in self.inboxes.values():
            inbox.append(RegionsListed(make_regions(count, len(self.stores))))
        for _ in range(200):
            self.rest(
                self.config.raftstore.election_timeout_ticks_min
                * self.config.raftstore.raft_base_tick_interval_ms
                / 1000
            )
            if not any(store.awake for store in self.stores.values()):
                return
        raise SystemExit("the regions did not fall asleep")

    def leader(self, region_id: RegionId) -> tuple[StoreId, Store]:
        """Who leads the region."""
        return next(item for item in self.stores.items() if item[1].peers[region_id].is_leader)

    def put(self, region: Region) -> float:
        """Seconds from the arrival of a write to its answer, every step and sync on the way."""
        store_id, store = self.leader(region.id)
        key = region.start_key + b"/k"
        command = Write([(PUT, 0, key, b"v" * 128)], len(key) + 128)
        meta = store.peers[region.id].meta
        request = Request(1, command, region.id, region.epoch.version, meta.id, store_id)
        self.answers.clear()
        began = time.perf_counter()
        self.inboxes[store_id].append(RequestsReceived([request]))
        while not self.answers:
            if not self.step():
                raise SystemExit("a write to a sleeping region was not answered")
        return time.perf_counter() - began

    def close(self) -> None:
        """Let go of everything."""
        for store in self.stores.values():
            store.close()
        for engine in self.engines.values():
            engine.close()


def make_regions(count: int, stores: int) -> tuple[Region, ...]:
    """Regions that part the keys evenly; leaders are spread, because the first peer campaigns."""
    borders = [b"", *(b"%08d" % number for number in range(1, count)), b""]
    regions = []
    for number in range(count):
        at = [StoreId((number + turn) % stores + 1) for turn in range(stores)]
        peers = tuple(Peer(PeerId((number + 1) * 10 + store_id), store_id) for store_id in at)
        regions.append(Region(RegionId(number + 1), borders[number], borders[number + 1], INITIAL_EPOCH, peers))
    return tuple(regions)


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """A directory for a while."""
    directory = Path(tempfile.mkdtemp(prefix="flaredb-idle-"))
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def at_rest(stores: int, count: int, seconds: float) -> None:
    """The figures of store cores with default settings."""
    with scratch() as directory:
        made = Stores(directory, stores, DEFAULTS)
        made.create(count)
        made.cpu_seconds, made.reports = 0.0, 0
        made.rest(seconds)
        cores = made.cpu_seconds / seconds / stores
        reports = made.reports / seconds / stores
        print(f"{100 * cores:.2f} % of a core per store, {reports:.0f} reports to PD per second")
        regions = make_regions(count, stores)
        wakes = sorted(made.put(regions[number * len(regions) // WAKES]) for number in range(min(WAKES, count)))
        median, worst = 1000 * statistics.median(wakes), 1000 * wakes[-1]
        print(f"first write to a sleeping region {median:.2f} ms, at most {worst:.2f} ms")
        made.close()
    print(f"{object_bytes(stores, count) / MIB:.1f} MiB of Python objects per store")


def object_bytes(stores: int, count: int) -> float:
    """Bytes of Python objects per store, once its regions sleep; what RocksDB takes is not among them."""
    with scratch() as directory:
        gc.collect()
        tracemalloc.start()
        before = tracemalloc.get_traced_memory()[0]
        made = Stores(directory, stores, DEFAULTS)
        made.create(count)
        gc.collect()
        after = tracemalloc.get_traced_memory()[0]
        tracemalloc.stop()
        made.close()
    return (after - before) / stores


def _has_regions(cluster: FlareCluster, count: int) -> bool:
    """Whether PD and every store have ``count`` regions, and PD knows a leader of each."""
    try:
        regions = cluster.probe.regions()
        if len(regions) != count or not all(region.leader_store_id for region in regions):
            return False
        return all(len(status_json(store.ports.status_address, "/regions")) == count for store in cluster.stores)
    except ProbeFailed:
        return False


def _private_bytes(pid: int) -> int:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Private_"))


def processes(count: int, seconds: float) -> None:
    """See the module."""
    with FlareCluster(split_keys=("i", "j"), config=PROCESS_CONFIG) as cluster:
        # All leaders will be where the first region's is: PD would move one after the other, and wake them.
        cluster.hold_still()
        for first in range(0, count - 3, 1_000):
            split_at(cluster, [b"i/%06d" % number for number in range(first, min(first + 1_000, count - 3))])
            has_all = partial(_has_regions, cluster, min(first + 1_003, count))
            await_true(has_all, SETTLE_SECONDS_MAX, "all stores have the new regions")
        pause(3 * seconds)
        before = [cpu_seconds([pid]) for pid in cluster.pids]
        pause(seconds)
        shares = [100 * (cpu_seconds([pid]) - used) / seconds for pid, used in zip(cluster.pids, before, strict=True)]
        size = sum(map(_private_bytes, cluster.pids)) / 3 / MIB
    print(
        f"processes, {count:,} regions on each of three stores: {max(shares):.2f} % of a core where all are led, "
        f"{min(shares):.2f} % where none is, {sum(shares) / 3:.2f} % on average; {size:.0f} MiB each"
    )


PROCESS_CONFIG = {
    "raftstore": {
        "raft-base-tick-interval": "80ms",
        "pd-heartbeat-tick-interval": "60s",
        "abnormal-leader-missing-duration": "2m",
    }
}


def main(argv: list[str] | None = None) -> None:
    """Print the figures asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(FIGURES), help="with commas between")
    parser.add_argument("--regions", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=REST_SECONDS, help="of rest, virtual or real")
    arguments = parser.parse_args(argv)
    figures = arguments.only.split(",")
    if not set(figures) <= set(FIGURES):
        parser.error(f"--only takes some of {','.join(FIGURES)}")
    if "three" in figures:
        at_rest(3, arguments.regions, arguments.seconds)
    if "processes" in figures:
        processes(arguments.regions, min(arguments.seconds, 60))
