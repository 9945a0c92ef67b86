"""Puts over many regions: ``python -m bench many [--regions 3,1000] [--puts 20000] [--processes]``.

Three stores in one process on RocksDB, joined by encoded frames; 256 puts of 128 bytes in flight, spread over all
regions, 64 to a frame of one client. CPU time per put, all three stores together, without sockets and gRPC. With few
regions some 80 puts share a log entry, with a thousand hardly any does: the figure says what an entry costs.
Python looks for garbage as seldom as in a store process.

--processes: real clusters instead, by the compiled generator, in turns; --set SECTION.KEY=VALUE is a setting of their
stores, which otherwise are the demo's (ticks of 50 ms, so that a thousand awake regions beat 20,000 times a second).
"""

from __future__ import annotations

import argparse
import gc
import random
import time
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial

import grpc
from bench.comparison.compare import KEYS, make_generator
from bench.harness.demo import await_true
from bench.harness.flare_cluster import SETTLE_SECONDS_MAX, STORES, FlareCluster, settings_of
from bench.harness.load.generator import Work as GeneratedWork
from bench.harness.load.generator import flare_target
from bench.harness.reporting import in_turns, median_ratio, middle
from bench.regions.idle import DEMO, Stores, make_regions, scratch

from flaredb.model.commands import PUT, Request, Write
from flaredb.model.ids import StoreId
from flaredb.model.region import Region
from flaredb.server.process import GC_THRESHOLDS
from flaredb.store.messages import RequestsReceived
from flaredb.wire.pb import kvrpcpb_pb2
from flaredb.wire.services import TIKV_METHODS

IN_FLIGHT = 256
FRAME_REQUESTS = 64
VALUE = b"v" * 128


class Load:
    """A closed loop of puts."""

    def __init__(self, made: Stores, regions: tuple[Region, ...]) -> None:
        self.made = made
        self.regions = regions
        self.rng = random.Random(1)
        self.led: dict[StoreId, list[Region]] = {}
        for region in regions:
            self.led.setdefault(made.leader(region.id)[0], []).append(region)
        self.done = 0

    def run(self, puts: int) -> float:
        """CPU seconds per put."""
        made = self.made
        made.answers.clear()
        made.cpu_seconds = 0.0
        self.done = waiting = 0
        while self.done < puts:
            while waiting + FRAME_REQUESTS <= IN_FLIGHT:
                self._send_frame()
                waiting += FRAME_REQUESTS
            made.step()
            made.now_ms += 1
            for _, result in made.answers:
                if result is not None:
                    raise SystemExit(f"a put was answered by {result}")
            self.done += len(made.answers)
            waiting -= len(made.answers)
            made.answers.clear()
        return made.cpu_seconds / self.done

    def _send_frame(self) -> None:
        store_id = self.rng.choice(sorted(self.led))
        requests = [self._put(store_id) for _ in range(FRAME_REQUESTS)]
        self.made.inboxes[store_id].append(RequestsReceived(requests))

    def _put(self, store_id: StoreId) -> Request:
        region = self.rng.choice(self.led[store_id])
        key = region.start_key + b"/%08d" % self.rng.randrange(20_000)
        peer = region.peer_on(store_id)
        assert peer is not None, "it leads there"
        command = Write([(PUT, 0, key, VALUE)], len(key) + len(VALUE))
        return Request(1, command, region.id, region.epoch.version, peer.id, store_id)


def split_into(cluster: FlareCluster, count: int) -> None:
    """Split each of the cluster's three regions into its share of ``count``. The pieces are led where it is."""
    for number in range(STORES):
        first, end = KEYS * number // STORES, KEYS * (number + 1) // STORES
        pieces = (count + number) // STORES
        keys = [b"key-%012d" % (first + (end - first) * piece // pieces) for piece in range(1, pieces)]
        if keys:
            await_true(partial(_split, cluster, keys), SETTLE_SECONDS_MAX, "a region is split")
    await_true(lambda: len(cluster.routes()) == count, SETTLE_SECONDS_MAX, f"PD knows {count} regions")


def _split(cluster: FlareCluster, keys: list[bytes]) -> bool:
    route = [route for route in cluster.routes() if route.start_key <= keys[0]][-1]
    method = TIKV_METHODS["SplitRegion"]
    request = kvrpcpb_pb2.SplitRegionRequest(context=route.context, split_keys=keys, is_raw_kv=True)
    with grpc.insecure_channel(route.address) as channel:
        call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        return not call(request, timeout=30).HasField("region_error")


def run_processes(counts: list[int], rounds: int, config: dict[str, dict[str, str]]) -> None:
    """Print puts a second and CPU per put of a cluster with each number of regions, and the rounds' ratios."""
    generator, work = make_generator(), GeneratedWork("batch", IN_FLIGHT)
    with ExitStack() as open_:
        clusters = [open_.enter_context(FlareCluster(keys=KEYS, config=config)) for _ in counts]
        for cluster, count in zip(clusters, counts, strict=True):
            split_into(cluster, count)
        targets = [flare_target(cluster.routes(), cluster.pids, cluster.pd_address) for cluster in clusters]
        for target in targets:
            generator.run(target, work, 2, 0, fill=True)
        # The warm-up wakes the regions, which fell asleep while the other cluster was loaded.
        runs = in_turns(range(len(counts)), rounds, lambda at: asdict(generator.run(targets[at], work, 3, 2)))
    for at, count in enumerate(counts):
        rate, cpu_us = middle(runs[at], "ops_per_s"), middle(runs[at], "server_cpu_s_per_1000") * 1000
        ratio = median_ratio(runs[at], runs[0], "ops_per_s")
        print(f"{count:6,} regions: {rate:8,.0f} puts/s, {ratio:.2f} x; {cpu_us:6.1f} us of CPU per put")


def main(argv: list[str] | None = None) -> None:
    """Print CPU per put for each number of regions."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--regions", default="3,1000")
    parser.add_argument("--puts", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--processes", action="store_true")
    parser.add_argument("--set", action="append", default=[], metavar="SECTION.KEY=VALUE")
    arguments = parser.parse_args(argv)
    counts = [int(count) for count in arguments.regions.split(",")]
    if arguments.processes:
        if not all(STORES <= count <= 3000 for count in counts):
            parser.error(f"with --processes, --regions takes numbers from {STORES} to 3000")
        run_processes(counts, arguments.rounds, settings_of(arguments.set))
        return
    gc.set_threshold(*GC_THRESHOLDS)
    base = 0.0
    for count in counts:
        with scratch() as directory:
            made = Stores(directory, 3, DEMO)
            made.create(count)
            load = Load(made, make_regions(count, 3))
            load.run(max(arguments.puts // 10, 1))
            began = time.perf_counter()
            best = min(load.run(arguments.puts) for _ in range(arguments.rounds))
            base = base or best
            rate = arguments.puts * arguments.rounds / (time.perf_counter() - began)
            print(f"{count:6,} regions: {best * 1e6:6.1f} us of CPU per put, {best / base:.2f} x; {rate:,.0f} puts/s")
            made.close()
