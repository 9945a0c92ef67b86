"""Two versions of FlareDB on one machine, interleaved: ``python -m bench ab --before ../other/src [--rounds 5]``.

For judging one change on a machine that does other work too. "before" is another checkout's src, "after" this one's;
both run at once, are loaded in turns, and told are the medians of the rounds' ratios, after divided by before. Without
--before both are this version; --set SECTION.KEY=VALUE is a setting of the stores of "after" alone.

--off NAME[,NAME] switches optimisations off in the servers and Python clients of "after". Without --works, it runs the
workload that each is meant for instead (gains.py). --off each does that for all of them, one at a time.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.ab import gains
from bench.ab.switches import source_without
from bench.harness.flare_cluster import FlareCluster, settings_of
from bench.harness.load.generator import KEYS, Figures, Generator, Work, flare_target
from bench.harness.machine import cpu_seconds
from bench.harness.reporting import median_ratio, print_markdown, turn_order

from flaredb.sim.optimisations import OPTIMISATIONS

WORKS = {
    "put256": Work("batch", 256),
    "put1024": Work("batch", 1024),
    "put1": Work("batch", 1),
    "get256": Work("batch", 256, 100),
    "mixed256": Work("batch", 256, 95),
    "put64": Work("batch", 64),
    "put12": Work("batch", 12, frame=1),
    "get12": Work("batch", 12, 100, frame=1),
    "unaryput1": Work("unary", 1),
    "unaryput64": Work("unary", 64),
    "unaryput256": Work("unary", 256),
    "unaryget256": Work("unary", 256, 100),
}
TRANSFERS = {"transfer1": 1, "transfer64": 64}
"""Transactions from each version's own Python client, by how many are in flight."""
DEFAULT_WORKS = "put256,put1024,put1,get256,mixed256"
FIGURES = ("ops_per_s", "p50_ms", "p99_ms", "server_cpu_s_per_1000")


def run_transfers(cluster: FlareCluster, source: Path | None, in_flight: int, seconds: float) -> Figures:
    """One run of transactions."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("transfer_load.py")), cluster.pd_address]
    environment = os.environ | ({"PYTHONPATH": str(source)} if source else {})
    before_s = cpu_seconds(cluster.pids)
    done = subprocess.run([*command, str(in_flight), str(seconds)], env=environment, check=True, stdout=subprocess.PIPE)
    times = sorted(json.loads(done.stdout))
    count, cpu_s = len(times), cpu_seconds(cluster.pids) - before_s
    p50_ms, p99_ms = (times[int(count * share)] * 1000 for share in (0.5, 0.99))
    return Figures(count / seconds, p50_ms, p99_ms, count, 0, 0, cpu_s * 1000 / count, 0)


def print_ratios(name: str, before: list[Figures], after: list[Figures]) -> None:
    """One line: medians of both, and the ratio."""
    cells = []
    for figure in FIGURES:
        old, new = ([float(getattr(run, figure)) for run in side] for side in (before, after))
        ratio = median_ratio(new, old)
        cells.append(f"{statistics.median(old):>10,.4g} {statistics.median(new):>10,.4g} {ratio:>6.2f}")
    errors = sum(run.errors + run.missing for run in before + after)
    print(f"{name:12}" + " |".join(cells) + (f"  ERRORS {errors}" if errors else ""), flush=True)


def _names(known: list[str], text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(text.split(",")))
    for name in names:
        if name not in known:
            raise argparse.ArgumentTypeError(f"unknown name {name!r}; choose from {', '.join(known)}")
    return names


def main(argv: list[str] | None = None) -> None:
    """Read the options and measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--before", type=Path, default=None, help="the src directory of another checkout")
    parser.add_argument("--set", action="append", default=[], metavar="SECTION.KEY=VALUE", help='for "after" alone')
    for flag, known in ("--works", [*WORKS, *TRANSFERS]), ("--off", ["each", *OPTIMISATIONS]):
        parser.add_argument(flag, type=partial(_names, known), default=(), metavar="NAMES", help=", ".join(known))
    parser.add_argument("--seed", type=int, default=1, help="of the optimisations' own workloads")
    parser.add_argument(
        "--rounds", type=int, help="default: 5, or 10 to 100 short ones of the optimisations' own workloads"
    )
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--warm-up", type=float, default=0.5)
    arguments = parser.parse_args(argv)
    off = arguments.off
    if "each" in off and (len(off) > 1 or arguments.works):
        parser.error("--off each takes no other name, and no --works")
    if arguments.works or not off:
        compare(arguments)
    elif arguments.before or arguments.set:
        parser.error("--off with --before or --set needs --works")
    else:
        groups = [(name,) for name in gains.GAINS] if "each" in off else [off]
        print_markdown(gains.table(groups, arguments.seed, arguments.rounds))


def compare(arguments: argparse.Namespace) -> None:
    """Measure both sides and print the ratios."""
    works = arguments.works or DEFAULT_WORKS.split(",")
    generator = Generator()
    runs: dict[str, tuple[list[Figures], list[Figures]]] = {work: ([], []) for work in works}
    with ExitStack() as open_:
        directory = Path(open_.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-bench-")))
        sources = [arguments.before and arguments.before.resolve(), None]
        if arguments.off:  # both sides load the switches, so that they differ in nothing else
            sources[0] = sources[0] or source_without((), directory / "on")
            sources[1] = source_without(arguments.off, directory / "off")
        sides: tuple[tuple[Path | None, dict[str, dict[str, str]]], ...] = (
            (sources[0], {}),
            (sources[1], settings_of(arguments.set)),
        )
        clusters = [
            open_.enter_context(FlareCluster(directory / str(number), KEYS, source=source, config=config))
            for number, (source, config) in enumerate(sides)
        ]
        targets = [flare_target(cluster.routes(), cluster.pids) for cluster in clusters]
        for target in targets:
            generator.run(target, Work("batch", 256, keys=KEYS), 1, 0, fill=True)
        for number in range(arguments.rounds or 5):
            for work in works:
                for side in turn_order((0, 1), number):
                    if work in TRANSFERS:
                        figures = run_transfers(clusters[side], sides[side][0], TRANSFERS[work], arguments.seconds)
                    else:
                        figures = generator.run(targets[side], WORKS[work], arguments.seconds, arguments.warm_up)
                    runs[work][side].append(figures)
    print(" " * 12 + " |".join(f"{figure:^29}" for figure in ("ops/s", "p50 ms", "p99 ms", "CPU s/1,000")))
    print(" " * 12 + " |".join(f"{'before':>10} {'after':>10} {'ratio':>6}" for _ in FIGURES))
    for work, (before, after) in runs.items():
        print_ratios(work, before, after)
