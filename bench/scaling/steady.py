"""A large database under a constant load, for long enough to age: ``python -m bench steady [--short]``.

Three stores with default settings serve reads, overwrites, transactions, rows with TTLs, a queue, and a log that is
trimmed by range. A watch of all keys and the continuous backup run throughout. Calls arrive at a fixed rate, whatever
the earlier ones do, and their latency counts from when they were due. A calm period comes first, in which nothing is
collected or trimmed. Needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterable, Awaitable, Callable
from importlib.util import find_spec
from pathlib import Path
from random import Random
from statistics import mean
from typing import Any, NamedTuple

import uvloop
from bench.backups.continuous_backup import saved
from bench.harness.flare_cluster import START_SECONDS_MAX, FlareCluster
from bench.harness.machine import resident_bytes
from bench.harness.reporting import percentile
from bench.scaling import steady_costs
from bench.scaling.steady_costs import BATCH_ROWS, VALUE_BYTES

from flaredb import aio
from flaredb.model.errors import FlareDBError
from flaredb.model.limits import MIB
from flaredb.recipes.aio import Queue

FULL = {"rows": 5_000_000, "seconds": 1_800, "calm": 60, "life": 600, "window": 10, "cost_rows": 20_000}
SHORT = FULL | {"rows": 100_000, "seconds": 90, "calm": 10, "life": 15, "cost_rows": 2_000}
CAPACITY_CALLERS = 16
TRIM_S = 3
LOG_ROWS_KEPT = 100
CLOCK_KEY = b"clock"

Call = Callable[[], Awaitable[object]]


class Sample(NamedTuple):
    """The cluster at one moment. Memory and disk are those of the store that uses most."""

    at_s: float
    watch_lag_s: float
    backup_lag_s: float
    memory_mib: float
    disk_mib: float


class Workload:
    """The calls of an application."""

    def __init__(self, db: aio.Database, rows: int, ttl_s: float) -> None:
        self._db, self._rows = db, rows
        self._rng = Random(1)
        self._queue = Queue(db, b"queue/")
        self._logged = 0
        self._shares: dict[Call, int] = {
            lambda: db.get(self._key()): 50,
            lambda: db.put(self._key(), self._value()): 28,
            lambda: db.run_transaction(self._swap): 6,
            lambda: db.put(b"session/" + self._rng.randbytes(8), self._value(), ttl=ttl_s): 7,
            self._run_job: 2,
            self._append: 7,
        }

    async def load(self) -> None:
        """Write all rows."""
        for first in range(0, self._rows, BATCH_ROWS):
            numbers = range(first, min(first + BATCH_ROWS, self._rows))
            await self._db.put_many({b"row/%010d" % n: self._value() for n in numbers}, timeout=START_SECONDS_MAX)

    async def call(self) -> None:
        """One call of a random kind."""
        await self._rng.choices(list(self._shares), list(self._shares.values()))[0]()

    async def trim(self) -> None:
        """Delete all but the end of the log."""
        await self._db.delete_range(b"log/", b"log/%010d" % max(self._logged - LOG_ROWS_KEPT, 0))

    async def capacity(self, seconds: float) -> float:
        """Calls per second of callers that never pause."""
        began_s = time.monotonic()

        async def caller() -> int:
            done = 0
            while time.monotonic() < began_s + seconds:
                await self.call()
                done += 1
            return done

        return sum(await asyncio.gather(*(caller() for _ in range(CAPACITY_CALLERS)))) / (time.monotonic() - began_s)

    def _key(self) -> bytes:
        return b"row/%010d" % self._rng.randrange(self._rows)

    def _value(self) -> bytes:
        return self._rng.randbytes(VALUE_BYTES)

    async def _swap(self, txn: aio.Transaction) -> None:
        keys = self._key(), self._key()
        for key, value in zip(keys, [await txn.get(key) for key in reversed(keys)], strict=True):
            await txn.put(key, value or b"")

    async def _run_job(self) -> None:
        await self._queue.put(self._value())
        if (job := await self._queue.claim(timeout=0)) is not None:
            await job.done()

    async def _append(self) -> None:
        self._logged += 1
        await self._db.put(b"log/%010d" % self._logged, self._value())


class Run:
    """The measurements. Times count from the end of the calm period."""

    def __init__(self, calm_s: float, window_s: float) -> None:
        self._zero_s, self._window_s = time.monotonic() + calm_s, window_s
        self._watched_s = -calm_s
        self.latencies_ms: dict[float, list[float]] = defaultdict(list)
        """By the start of the window in which the calls were due."""
        self.failures: Counter[str] = Counter()
        self.samples: list[Sample] = []

    def now_s(self) -> float:
        """Negative during the calm period."""
        return time.monotonic() - self._zero_s

    async def arrive(self, call: Call, rate: float, start_s: float, end_s: float) -> None:
        """Begin calls on schedule, and wait for the last."""
        async with asyncio.TaskGroup() as calls:
            for number in range(max(round((end_s - start_s) * rate), 1)):
                due_s = start_s + number / rate
                while (early_s := due_s - self.now_s()) > 0:
                    await asyncio.sleep(max(early_s, 0.001))
                calls.create_task(self._time(call, due_s))

    async def _time(self, call: Call, due_s: float) -> None:
        try:
            await call()
        except FlareDBError as error:
            self.failures[type(error).__name__] += 1
        self.latencies_ms[due_s // self._window_s * self._window_s].append(1000 * (self.now_s() - due_s))

    async def follow(self, watch: AsyncIterable[Any]) -> None:
        """Note how far the watch has come, by the times that are written to CLOCK_KEY."""
        try:
            async for event in watch:
                if event.key == CLOCK_KEY and event.value:
                    self._watched_s = float(event.value)
        except FlareDBError as error:
            self.failures[f"the watch: {type(error).__name__}"] += 1

    async def sample(self, cluster: FlareCluster, end_s: float) -> None:
        """Take a sample every second."""
        while not self.samples or self.samples[-1].at_s < end_s:
            await asyncio.sleep(1)
            backups, disk_mib = await asyncio.to_thread(lambda: (cluster.pd.backups(), max(cluster.disk_mib())))
            lags = self.now_s() - self._watched_s, time.time() - backups.saved_until_s
            memory_mib = max(resident_bytes([child.pid]) for child in cluster.children) / MIB
            self.samples.append(Sample(self.now_s(), *lags, memory_mib, disk_mib))


async def measure(cluster: FlareCluster, options: argparse.Namespace) -> Run:
    """Load the rows, and run the calm period and the rest."""
    cluster.pd.post("/config", {"gc-life-time": "24h"})
    async with aio.open(cluster.pd_address) as db, aio.open(cluster.pd_address) as watcher:
        work = Workload(db, options.rows, options.life / 2)
        await work.load()
        (place := cluster.directory / "backups").mkdir()
        cluster.pd.post("/config", {"backup-place": str(place), "backup-window": "1d"})
        await saved(cluster.pd)
        rate = options.rate or await work.capacity(options.calm / 3) / 3
        print(f"{options.rows:,} rows, {rate:,.0f} calls per second, {options.seconds} s", flush=True)
        async with await watcher.watch() as watch, asyncio.TaskGroup() as tasks:
            await db.put(CLOCK_KEY, b"")
            await watch.next()  # the stores have scanned the range
            run, whole = Run(options.calm, options.window), (-options.calm, options.seconds)
            following = tasks.create_task(run.follow(watch))
            tasks.create_task(run.arrive(work.call, rate, *whole))
            tasks.create_task(run.arrive(lambda: db.put(CLOCK_KEY, b"%f" % run.now_s()), 2, *whole))
            tasks.create_task(run.arrive(work.trim, 1 / TRIM_S, 0, options.seconds))
            sampling = tasks.create_task(run.sample(cluster, options.seconds))
            await asyncio.sleep(options.calm)
            await asyncio.to_thread(cluster.pd.post, "/config", {"gc-life-time": f"{options.life}s"})
            await sampling
            following.cancel()
        began_s = time.monotonic()
        try:
            print(f"a count of all {await db.count():,} rows: {time.monotonic() - began_s:.1f} s (goal: it ends)")
        except FlareDBError as error:
            run.failures[f"the count: {type(error).__name__}"] += 1
    return run


def report(run: Run) -> None:
    """Print each figure beside its goal."""
    calm_ms = percentile([ms for at_s, some in run.latencies_ms.items() if at_s < 0 for ms in some], 99)
    worst_ms, at_s = max((percentile(some, 99), at_s) for at_s, some in run.latencies_ms.items() if at_s >= 0)
    print(
        f"p99: {calm_ms:.1f} ms when calm, {worst_ms:.1f} ms in the worst window, at {at_s:g} s: "
        f"{worst_ms / calm_ms:.1f} times (goal: at most 3)"
    )
    calm, aged = (
        [ms for at_s, some in run.latencies_ms.items() if (at_s < 0) == is_calm for ms in some]
        for is_calm in (True, False)
    )
    for name, some in (("calm", calm), ("afterwards", aged)):
        median_ms, p99_ms = percentile(some, 50), percentile(some, 99)
        print(f"{name}: median {median_ms:.1f} ms, p99 {p99_ms:.1f} ms, longest {max(some):.0f} ms")
    late = sum(percentile(some, 99) > 3 * calm_ms for at_s, some in run.latencies_ms.items() if at_s >= 0)
    print(f"windows above the goal: {late} of {sum(at_s >= 0 for at_s in run.latencies_ms)}")
    print(f"failed calls: {run.failures.total()} (goal: 0)", *(f"{n} {name}" for name, n in run.failures.items()))
    _, watch_s, backup_s, memory_mib, disk_mib = zip(*run.samples, strict=True)
    print(f"lag: the watch at most {max(watch_s):.1f} s, the backup {max(backup_s):.1f} s (goal: below 10)")
    sixth = max(len(run.samples) // 6, 1)
    for name, sizes in (("memory", memory_mib), ("disk", disk_mib)):
        before, last = mean(sizes[-2 * sixth :][:sixth]), mean(sizes[-sixth:])
        print(f"{name}: {before:,.0f} and {last:,.0f} MiB in the last two sixths of the run (goal: level)")


def plot(run: Run, path: Path) -> None:
    """Draw latency, lag, memory and disk over time."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 9), layout="tight")
    latency, lag, memory, disk = figure.subplots(4, sharex=True)
    windows = sorted(run.latencies_ms)
    for percent in (99, 50):
        latency.semilogy(windows, [percentile(run.latencies_ms[at], percent) for at in windows], label=f"p{percent}")
    times, *series = zip(*run.samples, strict=True)
    labels = ("watch", "backup", "largest store", "largest store")
    for axes, label, values in zip((lag, lag, memory, disk), labels, series, strict=True):
        axes.plot(times, values, label=label)
    for axes, label in zip(figure.axes, ("latency, ms", "lag, s", "memory, MiB", "disk, MiB"), strict=True):
        axes.axvspan(windows[0], 0, color="#eeeeee")
        axes.set_ylabel(label)
        axes.legend(loc="upper left")
    disk.set_xlabel("seconds since the end of the calm period")
    path.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(path)


def main(argv: list[str] | None = None) -> None:
    """Measure, print and plot."""
    parser = argparse.ArgumentParser(prog="python -m bench steady", description=__doc__)
    parser.add_argument("--short", action="store_true", help="fewer rows and quicker timers, for about three minutes")
    parser.add_argument("--only", choices=("load", "costs"), help="the cluster under load, or the CPU time of changes")
    parser.add_argument("--rows", type=int)
    parser.add_argument("--seconds", type=int, help="after the calm period")
    parser.add_argument("--calm", type=int, help="seconds of the calm period")
    parser.add_argument("--life", type=int, help="gc-life-time in seconds; TTLs are half as long")
    parser.add_argument("--window", type=int, help="seconds over which each percentile is taken")
    parser.add_argument("--rate", type=float, help="calls per second; by default a third of the measured capacity")
    parser.add_argument("--memory", help="memory-usage-limit of each store; with a small one the caches fill early")
    parser.add_argument("--cost-rows", type=int, help="the smaller of the two sizes at which costs are compared")
    parser.add_argument("--plot", type=Path, default=Path("build/steady.svg"))
    parser.add_argument("--data-dir", help="a directory on the disk to measure")
    parser.set_defaults(**SHORT if parser.parse_args(argv).short else FULL)
    options = parser.parse_args(argv)
    if options.only != "costs":
        settings = {"memory-usage-limit": options.memory} if options.memory else {}
        with FlareCluster(config=settings, has_defaults=True, data_dir=options.data_dir) as cluster:
            run = uvloop.run(measure(cluster, options))
        report(run)
        if find_spec("matplotlib"):
            plot(run, options.plot)
            print(f"plot: {options.plot}")
        else:
            print("plot: none, because matplotlib is not installed")
    if options.only != "load":
        steady_costs.report(options.cost_rows, options.data_dir)
