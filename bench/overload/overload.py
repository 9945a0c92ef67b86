"""Goodput against offered load: python -m bench overload [--real] [--plot FILE].

Calls arrive at random, with a limit of 1 s, by timeout= or by cancellation. Goodput counts those that succeed in time,
in the second half of each phase. Capacity is the better rate of 8 and of 48 callers that never pause.

By default the real servers and clients run on virtual cores, as in `bench scaling`. A message takes 1 ms and a sync
2 ms. Except for the two workloads on one key, the stores get a share of a core, so that few calls fill them.
The clients are four programs with many tasks, or many workers with one call at a time, which lose the calls that
arrive meanwhile. With --real, three programs and the servers share this machine's cores.
"""

import argparse
import asyncio
import gc
import multiprocessing
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import groupby, product
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.overload.offered import BOUNDS, WORKS, Phase, Program
from bench.scaling.virtual_cores import PD, Core, VirtualCluster

from flaredb import aio
from flaredb.testing import Cluster
from flaredb.txn.rows import encode_key

Run = Callable[[list[Phase]], list[list[float]]]
"""Gives each program its phase, and returns their results."""


class Curve(NamedTuple):
    """Goodput by offered load, both as multiples of the capacity."""

    work: str
    label: str
    goodput: dict[float, float]


@contextmanager
def virtual(work: str, clients: int, share: float) -> Iterator[Run]:
    """A cluster and its programs on virtual cores."""

    async def connect() -> Program:
        await (program := Program(db := aio.open(f"flaredb://{PD}"))).connect(work)
        opened.append(db)
        return program

    cluster = VirtualCluster(1_000, 2_000)
    opened: list[aio.Database] = []
    gc.disable()  # its pauses would be charged to one core
    try:
        still = {f"{kind}-schedule-limit": 0 for kind in ("leader", "region", "merge")}
        cluster.start(3, BOUNDS, {"server": {"idle-poll": "0s"}}, still)
        cores = [Core(cluster.network, f"c{number}") for number in range(clients)]
        programs = [cluster.finish([core.spawn(connect())])[0] for core in cores]
        for store in cluster.stores:
            store.share = 1 if work in ("hot_row", "add") else share
        yield lambda phases: cluster.finish(
            map(Core.spawn, cores, map(Program.run, programs, phases, strict=False), strict=False)
        )
        cluster.finish(core.spawn(db.close()) for core, db in zip(cores, opened, strict=True))
    finally:
        cluster.world.close()
        gc.enable()


def _real_program(url: str, phase: Phase) -> list[float]:
    async def run() -> list[float]:
        async with aio.open(url) as db:
            await (program := Program(db)).connect(phase.work)
            return await program.run(phase)

    return asyncio.run(run())


@contextmanager
def real(clients: int) -> Iterator[Run]:
    """The same as processes."""
    bounds = [f"hex:{encode_key(key).hex()}" for key in BOUNDS]
    with Cluster(3, split_keys=bounds) as cluster, multiprocessing.get_context("spawn").Pool(clients) as pool:
        yield lambda phases: pool.starmap(_real_program, [(cluster.url, phase) for phase in phases], 1)


def measure(run: Run, clients: int, phase: Phase, loads: list[float]) -> dict[float, float]:
    """Print one line, and return its curve."""
    capacity, goodput, seconds = 0.0, {}, phase.seconds / 3
    for callers in 8, 48:
        phases = [Phase(phase.work, seconds, len(range(at, callers, clients))) for at in range(clients)]
        capacity = max(capacity, sum(map(len, run(phases))) / (seconds / 2))
    print(f"{capacity:7,.0f}/s", end="", flush=True)
    for load in loads:
        durations = [each for part in run([phase._replace(per_s=load * capacity / clients)] * clients) for each in part]
        goodput[load] = len(durations) / (phase.seconds / 2) / max(capacity, 1)
        times = f"{1000 * median(durations or [0]):3.0f}, {1000 * max(durations, default=0):4.0f} ms"
        print(f"  {load:g}x: {goodput[load]:.2f} ({times})", end="", flush=True)
    print()
    return goodput


def draw(curves: list[Curve], path: Path) -> None:
    """One panel for each workload."""
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    panels = [list(each) for _, each in groupby(curves, lambda curve: curve.work)]
    figure = Figure(figsize=(max(2.1 * len(panels), 8), 3.2), layout="constrained")
    row = figure.subplots(1, len(panels), sharey=True, squeeze=False)[0]
    for axes, panel in zip(row, panels, strict=True):
        axes.plot([0, 1, max(panel[0].goodput)], [0, 1, 1], ":", color="#666666", label="capacity")
        for curve in panel:
            axes.plot(list(curve.goodput), list(curve.goodput.values()), "o-", markersize=3, label=curve.label)
        axes.set(title=panel[0].work.replace("_", " "), xlabel="offered ÷ capacity")
        axes.spines[["top", "right"]].set_visible(False)
    row[0].set(ylabel="goodput ÷ capacity", ylim=(0, None))
    figure.legend(*row[0].get_legend_handles_labels(), loc="outside lower center", ncols=5, frameon=False, fontsize=9)
    with rc_context({"svg.hashsalt": "flaredb", "svg.fonttype": "none"}):
        figure.savefig(path, metadata={"Date": None})


def main(argv: list[str] | None = None) -> None:
    """Measure each combination on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--works", nargs="+", choices=WORKS, default=WORKS)
    parser.add_argument("--clients", nargs="+", choices=("programs", "workers"), default=("programs", "workers"))
    parser.add_argument("--limits", nargs="+", choices=("timeout", "cancel"), default=("timeout", "cancel"))
    parser.add_argument("--loads", nargs="+", type=float, default=[0.5, 2, 5], help="multiples of the capacity")
    parser.add_argument("--seconds", type=float, default=8, help="of each load")
    parser.add_argument("--workers", type=int, default=200, help="how many there are")
    parser.add_argument("--share", type=float, default=0.12, help="of a virtual core, for each store")
    parser.add_argument("--real", action="store_true", help="use real processes")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the curves, as SVG or PNG")
    given, curves = parser.parse_args(argv), []
    print("The capacity; then for each load, goodput ÷ capacity with the median and the longest successful call.")
    for work, kind, limit in product(given.works, ["programs"] if given.real else given.clients, given.limits):
        clients = 3 if given.real else given.workers if kind == "workers" else 4
        label = f"{clients} {kind}, {limit}"
        print(f"{work:9}{label:21}", end="")
        phase = Phase(work, given.seconds, cancels=limit == "cancel", is_worker=kind == "workers")
        with real(clients) if given.real else virtual(work, clients, given.share) as run:
            curves.append(Curve(work, label, measure(run, clients, phase, given.loads)))
    if given.plot:
        draw(curves, given.plot)
