"""Puts over many regions: ``python -m bench many [--regions 3,20,1000]``.

The compiled generator loads a cluster with each number of regions in turn, with 256 raw puts of 128 bytes in flight.
With few regions some 80 puts share a log entry, and with a thousand hardly any does.

--set SECTION.KEY=VALUE is a setting of the stores, which otherwise are the demo's (ticks of 50 ms, so that a thousand
awake regions beat 20,000 times a second).
"""

import argparse
from contextlib import ExitStack
from dataclasses import asdict

from bench.harness.demo import await_true
from bench.harness.flare_cluster import SETTLE_SECONDS_MAX, STORES, FlareCluster, settings_of
from bench.harness.load.generator import KEYS, Generator, flare_target
from bench.harness.load.generator import Work as GeneratedWork
from bench.harness.reporting import in_turns, median_ratio, middle
from bench.regions.splitting import split_at

IN_FLIGHT = 256


def split_into(cluster: FlareCluster, count: int) -> None:
    """Split each of the cluster's three regions into its share of ``count``. The pieces are led where it is."""
    for number in range(STORES):
        first, end = KEYS * number // STORES, KEYS * (number + 1) // STORES
        pieces = (count + number) // STORES
        keys = [b"key-%012d" % (first + (end - first) * piece // pieces) for piece in range(1, pieces)]
        if keys:
            split_at(cluster, keys)
    await_true(lambda: len(cluster.routes()) == count, SETTLE_SECONDS_MAX, f"PD knows {count} regions")


def run_processes(counts: list[int], rounds: int, config: dict[str, dict[str, str]]) -> None:
    """Print puts a second and CPU per put of a cluster with each number of regions, and the rounds' ratios."""
    generator, work = Generator(), GeneratedWork("batch", IN_FLIGHT)
    with ExitStack() as open_:
        clusters = [open_.enter_context(FlareCluster(keys=KEYS, config=config)) for _ in counts]
        for cluster, count in zip(clusters, counts, strict=True):
            split_into(cluster, count)
        targets = [flare_target(cluster.routes(), cluster.pids) for cluster in clusters]
        for target in targets:
            generator.run(target, work, 2, 0, fill=True)
        # The warm-up wakes the regions, which fell asleep while the other cluster was loaded.
        runs = in_turns(range(len(counts)), rounds, lambda at: asdict(generator.run(targets[at], work, 3, 2)))
    for at, count in enumerate(counts):
        rate, cpu_us = middle(runs[at], "ops_per_s"), middle(runs[at], "server_cpu_s_per_1000") * 1000
        ratio = median_ratio(runs[at], runs[0], "ops_per_s")
        print(f"{count:6,} regions: {rate:8,.0f} puts/s, {ratio:.2f} x; {cpu_us:6.1f} us of CPU per put")


def main(argv: list[str] | None = None) -> None:
    """Read the options and measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--regions", default="3,20,1000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--set", action="append", default=[], metavar="SECTION.KEY=VALUE")
    arguments = parser.parse_args(argv)
    counts = [int(count) for count in arguments.regions.split(",")]
    if not all(STORES <= count <= 3000 for count in counts):
        parser.error(f"--regions takes numbers from {STORES} to 3000")
    run_processes(counts, arguments.rounds, settings_of(arguments.set))
