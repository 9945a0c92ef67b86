"""PD's core in a large cluster, by simulation: python -m bench pd_scale [--stores 100] [--regions 100000] [--zones 3].

The core is the real one, on an engine in memory and in virtual time. Stores and regions are a model that obeys every
order in the next tick, and needs COPY_MS for a snapshot. So the figures are CPU time of the core alone, without gRPC,
protobuf and PD's own replication.

A store that joins gets four replicas per COPY_MS, so its share of 100,000 regions takes 100 virtual minutes.
"""

import argparse
import gc
import resource
import time
from random import Random
from typing import Any

from bench.placement.fake_cluster import FakeCluster, FakeRegion

from flaredb.model.cluster import StoreMeta
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.limits import MIB
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.pd.cluster.messages import Bootstrap
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.server.process import GC_THRESHOLDS

REGION_BEAT_MS = 60_000
STORE_BEAT_MS = 10_000
COPY_MS = 8_000
"""256 MiB, while a store receives three snapshots at 100 MiB/s together."""

SCATTERED = 200


class Model(FakeCluster):
    """Regions without load, at random places. Only those report that change."""

    def __init__(self, stores: int, regions: int, zones: int = 1, replicas: int = 3) -> None:
        super().__init__(ScheduleConfig(), replication=ReplicationConfig(max_replicas=replicas))
        self.copy_ms, self.store_heartbeat_ms, self.scan_ms = COPY_MS, STORE_BEAT_MS, 10**12
        self._zones = zones
        self.rounds_s: list[float] = []
        """CPU time of each step."""
        first = Region(RegionId(stores + 2), b"", b"", RegionEpoch(1, 1), (Peer(PeerId(stores + 3), StoreId(1)),))
        self.ask(Bootstrap(StoreMeta(StoreId(1), "127.0.0.1:20001", version="6.5.0"), first))
        ids, rng = [self.join() for _ in range(stores)], Random(1)
        traffic = {"keys_read": 600, "bytes_read": 600_000, "interval_start_s": 1, "interval_end_s": 61}
        for number in range(regions):
            region_id = RegionId(10_000 + (replicas + 1) * number)
            places: list[StoreId] = []
            for at in range(number, number + replicas):
                places.append(rng.choice([one for one in ids[at % zones :: zones] if one not in places]))
            peers = tuple(Peer(PeerId(region_id + 1 + at), store_id) for at, store_id in enumerate(places))
            region = Region(region_id, _bound(number, regions), _bound(number + 1, regions), RegionEpoch(2, 1), peers)
            self.regions[region_id] = FakeRegion(region, peers[0], rng.randrange(192, 320), fields=traffic)

    def join(self) -> StoreId:
        """Let a store join."""
        store_id = StoreId(len(self.stores) + 1)
        self.add_store(store_id, (("host", f"host-{store_id}"), ("zone", f"zone-{store_id % self._zones}")))
        sizes = {"split_size_bytes": 256 * MIB, "split_keys": 2_560_000}
        self.stores[store_id].fields = {"capacity_bytes": 1 << 42, "available_bytes": 1 << 41, **sizes}
        self.report_store(self.stores[store_id])
        return store_id

    def step(self, *inputs: Any) -> None:
        """Note its CPU time."""
        began_s = time.process_time()
        super().step(*inputs)
        self.rounds_s.append(time.process_time() - began_s)

    def _region_count(self, _store_id: int, /) -> int:
        return 0

    def report_all(self) -> float:
        """Report every region, each in a step of its own. Returns the CPU time."""
        self.rounds_s = []
        for made in self.regions.values():
            self._report(made)
        return sum(self.rounds_s)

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
        return f"{share:.1f} % of a core, a step {median_ms:.2f} ms, longest {longest_ms:.0f} ms"

    def spread(self) -> str:
        """The least and most that a store has."""
        tallies = [self.core.regions.tallies.of(StoreId(store_id)) for store_id in self.stores]
        gib, leaders = [tally.peer_mib >> 10 for tally in tallies], [len(tally.leaders) for tally in tallies]
        return f"stores have {min(gib)} to {max(gib)} GiB and {min(leaders)} to {max(leaders)} leaders"


def _bound(number: int, regions: int) -> bytes:
    return b"row/%020d" % number if 0 < number < regions else b""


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
    model.join()
    print(f"a store joins: {model.settle(arguments.cpu_seconds)}; {model.spread()}", flush=True)
    began_ms, model.rounds_s = model.now_ms, []
    for region_id in list(model.regions)[:SCATTERED]:
        model.core.scheduling.scatterer.submit(RegionId(region_id), "")
    model.report_store(model.stores[1])
    model.run(10_000)
    print(f"{SCATTERED} regions are scattered: {model.cost(began_ms)}")
