"""The life of a cluster with default settings: ``python -m bench growth [--sizes 0.05,0.5,5] [--kinds raw,txn,etcd]``.

Rows of 1 KiB, half compressible, under scattered keys are loaded up to each size in GiB, by the Python client. Then:

rates    at each size, once the servers rest: gets and puts, 256 at once and one by one, in turns with a second
         cluster that stays at the first size; the gets once more with the files in the page cache, if they fit
kill     puts while a store is killed, and while it returns; the time of its restart
join     puts while a fourth store gets its share
shrink   all rows are deleted, and regions and space watched; for transactions with gc-life-time = 10s

A phase ends as soon as its condition holds, or after --patience. etcd is loaded and has its rates measured, until it
refuses more. The disk needs about four times the largest size.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import uvloop
from bench.harness.demo import pause
from bench.harness.etcd_client import EtcdByBytes
from bench.harness.etcd_cluster import EtcdCluster, etcd_binary
from bench.harness.flare_cluster import START_SECONDS_MAX, settings_of
from bench.harness.servers import Servers
from bench.scaling.growth_cluster import GrowingCluster
from bench.scaling.growth_rows import FAILURES, ROW_BYTES, Rows, call_until

from flaredb import aio

KINDS = ("raw", "txn", "etcd")
PHASES = ("rates", "kill", "join", "shrink")
RESTING_CORES = 0.2
ROUNDS = 3
RATES = {
    "get x256": ("get", 256, False),
    "get x1": ("get", 1, False),
    "cached get x256": ("get", 256, True),
    "put x1": ("put", 1, False),
    "put x256": ("put", 256, False),
}
"""The call, how many are in flight, and whether the servers' files are read into the page cache first."""

Figures = dict[str, float]


def say(text: str) -> None:
    """Print at once: a run is long."""
    print(time.strftime("%T"), text, flush=True)


class Life:
    """The phases, for one kind of data."""

    def __init__(self, options: argparse.Namespace, servers: Servers, rows: Rows, small: Life | None = None) -> None:
        """``small``: a second cluster, which stays at the first size."""
        self._options = options
        self._servers = servers
        self._rows = rows
        self._small = small
        self.figures: dict[float, Figures] = {}
        """By size."""
        self.of_small: dict[float, Figures] = {}
        """The same, divided by those of the small cluster."""

    async def grow(self) -> None:
        """Load and measure each size."""
        first = self._options.sizes[0]
        for gib in self._options.sizes:
            self.figures[gib] = {"load": await self.load(gib)}
            self.of_small[gib] = {"load": self.figures[gib]["load"] / self.figures[first]["load"]}
            if "rates" in self._options.phases:
                for name in RATES:
                    await self._rate(gib, name, self._small if gib != first else None)

    async def _rate(self, gib: float, name: str, small: Life | None) -> None:
        """Measure in rounds, in turns with the small cluster: a machine's speed drifts while the data is loaded."""
        what, callers, is_cached = RATES[name]
        wait = partial(pause, self._options.seconds / ROUNDS / (4 if callers == 1 else 1))
        rates, ratios = [], []
        for _ in range(ROUNDS):
            base = await small._calls("the small cluster: ", what, callers, wait) if small else 0.0
            if is_cached and not await asyncio.to_thread(self._servers.fill_page_cache):
                return
            rates.append(await self._calls("cached: " * is_cached, what, callers, wait))
            ratios += [rates[-1] / base] if base else []
            if what == "put":
                await asyncio.to_thread(self._wait, "", self._rests)
        self.figures[gib][name] = statistics.median(rates)
        if ratios:
            self.of_small[gib][name] = statistics.median(ratios)

    async def kill(self, cluster: GrowingCluster) -> None:
        """A store is killed and returns."""
        store = cluster.children[0]
        store.kill()
        await self._calls("a store is killed: ", "put", 32, partial(pause, self._options.seconds))

        def returns() -> None:
            began = time.monotonic()
            store.start()
            store.wait_ready(START_SECONDS_MAX)
            say(f"  it serves {time.monotonic() - began:.1f} s after its start")
            pause(self._options.seconds)
            self._wait("no replica lags", cluster.is_caught_up, began)

        await self._calls("it returns: ", "put", 32, returns)

    async def join(self, cluster: GrowingCluster) -> None:
        """A fourth store joins."""

        def joins() -> None:
            began = time.monotonic()
            cluster.add_store()
            self._wait("stores are even", cluster.is_even, began)

        await self._calls("a store joins: ", "put", 8, joins)
        say(f"  {cluster}")

    async def shrink(self, cluster: GrowingCluster) -> None:
        """Everything is deleted."""
        before_mib, began = sum(cluster.disk_mib()), time.monotonic()
        if self._rows.kind == "txn":
            cluster.pd.post("/config", {"gc-life-time": "10s"})
        await self._rows.delete_all()
        say(f"  all rows are deleted in {time.monotonic() - began:.1f} s")
        began = time.monotonic()
        conditions = {
            "one region": lambda: len(cluster.pd.regions()) == 1,
            "a tenth of the space": lambda: sum(cluster.disk_mib()) <= before_mib / 10,
        }
        await asyncio.gather(*(asyncio.to_thread(self._wait, *each, began) for each in conditions.items()))
        say(f"  {cluster}")

    async def load(self, gib: float) -> float:
        """Add rows up to this size. Returns MiB per second."""
        rows, servers = self._rows, self._servers
        count = int(gib * 2**30) // ROW_BYTES
        size_bytes, written, began = (count - rows.count) * ROW_BYTES, servers.written_bytes(), time.monotonic()
        errors = await rows.load(count)
        mib_per_s = size_bytes / 2**20 / (time.monotonic() - began)
        say(f"{rows.kind}, {gib:g} GiB: loaded at {mib_per_s:.1f} MiB/s{f', repeated {dict(errors)}' * bool(errors)}")
        await asyncio.to_thread(self._wait, "at rest", self._rests)
        say(f"  {(servers.written_bytes() - written) / size_bytes:.1f} bytes written per byte, until then; {servers}")
        return mib_per_s

    def _rests(self) -> bool:
        used = self._servers.cpu_s()
        pause(0.5)
        return self._servers.cpu_s() - used < RESTING_CORES * 0.5

    def _wait(self, what: str, holds: Callable[[], bool], began: float = 0.0) -> None:
        began = began or time.monotonic()
        while not (is_true := holds()) and time.monotonic() - began < self._options.patience:
            pause(0.5)
        if what:
            say(f"  {what}: {'after' if is_true else 'NOT within'} {time.monotonic() - began:.0f} s")

    async def _calls(self, label: str, what: str, callers: int, wait: Callable[[], object]) -> float:
        used, read = self._servers.cpu_s(), self._servers.read_bytes()
        calls = await call_until(self._rows, what, callers, wait)
        count = max(len(calls.took), 1)
        cpu_us, kib = (self._servers.cpu_s() - used) / count * 1e6, (self._servers.read_bytes() - read) / count / 1024
        say(f"  {label}{what} x{callers}: {calls}; for each {cpu_us:.0f} us of servers' CPU, {kib:.1f} KiB from disk")
        return calls.per_s


@asynccontextmanager
async def new_cluster(
    options: argparse.Namespace, kind: str, directory: Path
) -> AsyncIterator[tuple[GrowingCluster, Rows]]:
    """An empty cluster that serves, and its client."""
    tables = settings_of(options.set)
    with GrowingCluster(directory, config={**tables.pop("", {}), **tables}, has_defaults=True) as cluster:
        async with aio.connect(cluster.pd_address, idempotent=True) as db:
            await db.get(b"ready", timeout=START_SECONDS_MAX)
            yield cluster, Rows(kind, db)


async def run_flaredb(options: argparse.Namespace, kind: str, directory: Path) -> Life:
    """All phases on a new cluster."""
    async with new_cluster(options, kind, directory / "growing") as (cluster, rows):
        async with new_cluster(options, kind, directory / "small") as small_parts:
            small = Life(options, *small_parts)
            await small.load(options.sizes[0])
            life = Life(options, cluster, rows, small)
            await life.grow()
        for phase in (life.kill, life.join, life.shrink):
            if phase.__name__ in options.phases:
                await phase(cluster)
    return life


async def run_etcd(options: argparse.Namespace, directory: Path) -> Life | None:
    """Growth alone, by the leader."""
    binary = etcd_binary()
    if binary is None:
        say("etcd is not installed")
        return None
    with EtcdCluster(directory, binary) as cluster:
        db = EtcdByBytes(cluster.leader_address)
        life = Life(options, Servers(directory, cluster.members), Rows("etcd", db))
        try:
            await life.grow()
        except FAILURES as error:
            say(f"etcd goes no further: {' '.join(str(error).split())[:200]}")
        finally:
            await db.close()
    return life


def report(lives: dict[str, Life]) -> None:
    """Each figure, and its ratios to that of the smallest size and to etcd's at the same size."""
    of_etcd = lives["etcd"].figures if "etcd" in lives else {}
    for kind, life in lives.items():
        for at, (gib, figures) in enumerate(life.figures.items()):
            print(f"{kind}, {gib:g} GiB: {', '.join(f'{what} {rate:,.1f}' for what, rate in figures.items())}")
            base = of_etcd.get(gib, {}) if kind != "etcd" else {}
            against = {
                "of the smallest size": life.of_small[gib] if at else {},
                "of etcd": {what: rate / base[what] for what, rate in figures.items() if base.get(what)},
            }
            for name, ratios in against.items():
                if ratios:
                    print(f"{kind}, {gib:g} GiB, {name}: {', '.join(f'{what} {ratios[what]:.2f}' for what in ratios)}")


def _some_of(known: tuple[str, ...], text: str) -> list[str]:
    words = [word for word in text.split(",") if word]
    if not set(words) <= set(known):
        raise argparse.ArgumentTypeError(f"there are {', '.join(known)}")
    return words


def main(argv: list[str] | None = None) -> None:
    """Run each kind on a cluster of its own, one after the other."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", default="0.05,0.5,5", type=lambda text: sorted(set(map(float, text.split(",")))))
    parser.add_argument("--kinds", default=",".join(KINDS), type=partial(_some_of, KINDS))
    parser.add_argument("--phases", default=",".join(PHASES), type=partial(_some_of, PHASES))
    parser.add_argument("--seconds", type=float, default=6.0, help="of one measurement of a rate")
    parser.add_argument("--patience", type=float, default=600.0, help="seconds that a phase waits for its condition")
    parser.add_argument("--data-dir", default=None, help="a directory on the disk to measure")
    parser.add_argument("--set", action="append", default=[], metavar="SECTION.KEY=VALUE", help="of the stores")
    options = parser.parse_args(argv)
    lives = {}
    for kind in options.kinds:
        with tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=options.data_dir) as name:
            run = run_etcd(options, Path(name)) if kind == "etcd" else run_flaredb(options, kind, Path(name))
            if (life := uvloop.run(run)) is not None:
                lives[kind] = life
    report(lives)
