"""An overloaded region splits and moves by itself: python -m bench relief [--plot FILE].

Twelve stores begin with one region. Its capacity is the best rate of 32, 64 and 128 callers that never pause, in a
cluster whose scheduling is halted. A second cluster gets twice as many puts, at random times and with a limit of 1 s.

The real servers and four programs run on virtual cores with default settings, as in `bench overload`. Each store gets
a share of a core, so that few calls fill it. Run it on an idle machine, because the cores' speed follows the machine's.
"""

import argparse
import asyncio
import gc
import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.harness.reporting import Table
from bench.overload.offered import LIMIT_S
from bench.scaling.virtual_cores import PD, Core, VirtualCluster

from flaredb import aio
from flaredb.errors import ClientError
from flaredb.model.cpu_load import WINDOW_MS
from flaredb.sim.world import SECOND

PROGRAMS, KEYS, VALUE = 4, 20_000, b"v" * 128
PERIOD_S, CAPACITY_S = 2, 8
TABLE = Table(
    *("second:>7", "offered/s:>10,.0f", "served/s:>9,.0f", "median ms:>10.0f", "longest:>8.0f"),
    *("regions:>8", "stores with leaders:>20", "with replicas:>14"),
)


class Period(NamedTuple):
    """The puts that arrived in the PERIOD_S up to ``second``, and the regions at its end."""

    second: int
    offered: float
    served: float
    median_ms: float
    longest_ms: float
    regions: int
    leading_stores: int
    holding_stores: int


class Load:
    """The programs of one cluster."""

    def __init__(self, cluster: VirtualCluster) -> None:
        self._cluster, self._rng = cluster, random.Random()
        self._cores = [Core(cluster.network, f"c{number}") for number in range(PROGRAMS)]
        self._dbs = cluster.finish(core.spawn(self._connect()) for core in self._cores)
        self._durations: defaultdict[int, list[float | None]] = defaultdict(list)
        """By the period of arrival; None for a put that has failed."""

    async def _connect(self) -> aio.Database:
        await (db := aio.open(f"flaredb://{PD}")).put(b"k", VALUE, timeout=60)
        return db

    async def _put(self, db: aio.Database) -> float | None:
        began_s = (now := asyncio.get_running_loop().time)()
        try:
            await db.put(b"k%06d" % self._rng.randrange(KEYS), VALUE, timeout=LIMIT_S)
        except ClientError:
            return None
        return now() - began_s

    def rate_of(self, callers: int) -> float:
        """The puts a second of callers that never pause."""

        async def repeat(db: aio.Database) -> int:
            served = 0
            while world.now_us < end_us:
                served += await self._put(db) is not None and end_us - CAPACITY_S * SECOND < world.now_us <= end_us
            return served

        world = self._cluster.world
        end_us = world.now_us + (CAPACITY_S + 2) * SECOND
        tasks = [self._cores[at % PROGRAMS].spawn(repeat(self._dbs[at % PROGRAMS])) for at in range(callers)]
        return int(sum(self._cluster.finish(tasks))) / CAPACITY_S

    async def _arrive(self, db: aio.Database, per_s: float, seconds: float) -> None:
        async def put(period: int) -> None:
            self._durations[period].append(await self._put(db))

        began_s = due_s = (now := asyncio.get_running_loop().time)()
        async with asyncio.TaskGroup() as tasks:
            while (due_s := due_s + self._rng.expovariate(per_s)) < began_s + seconds:
                if due_s > now():
                    await asyncio.sleep(due_s - now())
                tasks.create_task(put(int((due_s - began_s) / PERIOD_S)))

    def offer(self, per_s: float, seconds: int) -> list[Period]:
        """Print a line for each period."""
        world, periods = self._cluster.world, []
        began_us = world.now_us + WINDOW_MS * SECOND // 1_000  # a store that has just started reports a load sooner
        world.run_until(began_us)
        arrivals = (self._arrive(db, per_s / PROGRAMS, seconds) for db in self._dbs)
        tasks = list(map(Core.spawn, self._cores, arrivals, strict=False))
        for at, second in enumerate(range(PERIOD_S, seconds + 1, PERIOD_S)):
            world.run_until(began_us + second * SECOND)
            layout = self._layout()
            world.run_until(began_us + int((second + 1.5 * LIMIT_S) * SECOND))
            served = [1000 * each for each in self._durations[at] if each is not None]
            rates = len(self._durations[at]) / PERIOD_S, len(served) / PERIOD_S
            periods.append(Period(second, *rates, median(served or [0]), max(served, default=0), *layout))
            TABLE.print_row(*periods[-1])
            gc.collect(0)
        self._cluster.finish(tasks)
        return periods

    def _layout(self) -> tuple[int, int, int]:
        records = list(self._cluster.pd.server.loop.member.core.regions)
        leading = {each.leader.store_id for each in records if each.leader}
        return len(records), len(leading), len({peer.store_id for each in records for peer in each.region.peers})

    def close(self) -> None:
        """Close the clients."""
        self._cluster.finish(core.spawn(db.close()) for core, db in zip(self._cores, self._dbs, strict=True))


@contextmanager
def loaded(stores: int, share: float, is_halted: bool) -> Iterator[Load]:
    """A new cluster with one region, and its programs."""
    cluster = VirtualCluster(1_000, 2_000)
    gc.disable()  # its pauses would be charged to one core
    try:
        cluster.start(stores, [], {"server": {"idle-poll": "0s"}}, {"halt-scheduling": is_halted})
        load = Load(cluster)
        for store in cluster.stores:
            store.share = share
        yield load
        load.close()
    finally:
        cluster.world.close()
        gc.enable()


def draw(periods: list[Period], capacity: float, path: Path) -> None:
    """The rates, and below them the regions and their stores."""
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    figure = Figure(figsize=(8, 4.4), layout="constrained")
    rates, layout = figure.subplots(2, sharex=True, height_ratios=(3, 2))
    seconds = [each.second for each in periods]
    rates.plot(seconds, [each.offered / capacity for each in periods], ":", color="#666666", label="offered")
    rates.plot(seconds, [each.served / capacity for each in periods], color="#222222", label="served within 1 s")
    rates.set(ylabel="puts ÷ one region's capacity")
    labels = {"regions": "regions", "holding_stores": "stores with replicas", "leading_stores": "stores with leaders"}
    for name, label in labels.items():
        layout.step(seconds, [getattr(each, name) for each in periods], where="post", label=label)
    layout.set(xlabel="seconds", xlim=(0, None))
    for axes in rates, layout:
        axes.set(ylim=(0, None))
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(loc="center left", bbox_to_anchor=(1, 0.5), frameon=False, fontsize=9)
    with rc_context({"svg.hashsalt": "flaredb", "svg.fonttype": "none"}):
        figure.savefig(path, metadata={"Date": None})


def main(argv: list[str] | None = None) -> None:
    """Measure the capacity, and then offer more."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", type=int, default=12)
    parser.add_argument("--load", type=float, default=2, help="a multiple of the capacity")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--share", type=float, default=0.12, help="of a virtual core, for each store")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the run, as SVG or PNG")
    given = parser.parse_args(argv)
    with loaded(given.stores, given.share, is_halted=True) as load:
        capacity = max(map(load.rate_of, (32, 64, 128)))
    print(f"One region serves {capacity:,.0f} puts a second.")
    TABLE.print_head()
    with loaded(given.stores, given.share, is_halted=False) as load:
        periods = load.offer(given.load * capacity, given.seconds)
    if given.plot:
        draw(periods, capacity, given.plot)
