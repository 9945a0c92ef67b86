"""The life of a cluster with default settings: ``python -m bench growth [--sizes 0.05,0.5,5] [--kinds raw,txn,etcd]``.

Rows of 1 KiB, half compressible, under scattered keys are loaded up to each size in GiB, by the Python client. Then:

rates    at each size, once the servers rest: gets and puts, 256 at once and one by one
kill     puts while a store is killed, and while it returns; the time of its restart
join     puts while a fourth store gets its share
shrink   all rows are deleted, and regions and space watched; for transactions with gc-life-time = 10s

A phase ends as soon as its condition holds, or after --patience. etcd is loaded and has its rates measured, until it
refuses more. The disk needs about four times the largest size.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import uvloop
from bench.demo import pause
from bench.etcd_client import EtcdByBytes
from bench.etcd_cluster import EtcdCluster, etcd_binary
from bench.flare_cluster import settings_of
from bench.growth_cluster import START_SECONDS_MAX, GrowingCluster, Servers
from bench.growth_rows import FAILURES, ROW_BYTES, Rows, call_until

from flaredb import aio
from flaredb.local.processes import Processes

KINDS = ("raw", "txn", "etcd")
PHASES = ("rates", "kill", "join", "shrink")
RESTING_CORES = 0.2
FEW_REGIONS = 10
Figures = dict[str, float]


def say(text: str) -> None:
    """Print at once: a run is long."""
    print(time.strftime("%T"), text, flush=True)


class Life:
    """The phases, for one kind of data."""

    def __init__(self, options: argparse.Namespace, servers: Servers, rows: Rows) -> None:
        self._options = options
        self._servers = servers
        self._rows = rows
        self.figures: dict[float, Figures] = {}
        """By size."""

    async def grow(self) -> None:
        """Load and measure each size."""
        for gib in self._options.sizes:
            self.figures[gib] = figures = await self._load(gib)
            if "rates" in self._options.phases:
                for what, callers in (("get", 256), ("get", 1), ("put", 1), ("put", 256)):
                    seconds = self._options.seconds / (4 if callers == 1 else 1)
                    figures[f"{what} x{callers}"] = await self._calls("", what, callers, partial(pause, seconds))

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
        cluster.add_store()
        await self._calls("a store joins: ", "put", 8, partial(self._wait, "stores are even", cluster.is_even))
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
            f"fewer than {FEW_REGIONS} regions": lambda: len(cluster.pd.regions()) < FEW_REGIONS,
            "a tenth of the space": lambda: sum(cluster.disk_mib()) <= before_mib / 10,
        }
        await asyncio.gather(*(asyncio.to_thread(self._wait, *each, began) for each in conditions.items()))
        say(f"  {cluster}")

    async def _load(self, gib: float) -> Figures:
        rows, servers = self._rows, self._servers
        count = int(gib * 2**30) // ROW_BYTES
        size_bytes, written, began = (count - rows.count) * ROW_BYTES, servers.written_bytes(), time.monotonic()
        errors = await rows.load(count)
        mib_per_s = size_bytes / 2**20 / (time.monotonic() - began)
        say(f"{rows.kind}, {gib:g} GiB: loaded at {mib_per_s:.1f} MiB/s{f', repeated {dict(errors)}' * bool(errors)}")
        await asyncio.to_thread(self._wait, "at rest", self._rests)
        say(f"  {(servers.written_bytes() - written) / size_bytes:.1f} bytes written per byte, until then; {servers}")
        return {"load": mib_per_s}

    def _rests(self) -> bool:
        used = self._servers.cpu_s()
        pause(0.5)
        return self._servers.cpu_s() - used < RESTING_CORES * 0.5

    def _wait(self, what: str, holds: Callable[[], bool], began: float = 0.0) -> None:
        began = began or time.monotonic()
        while not (is_true := holds()) and time.monotonic() - began < self._options.patience:
            pause(0.5)
        say(f"  {what}: {'after' if is_true else 'NOT within'} {time.monotonic() - began:.0f} s")

    async def _calls(self, label: str, what: str, callers: int, wait: Callable[[], object]) -> float:
        used = self._servers.cpu_s()
        calls = await call_until(self._rows, what, callers, wait)
        cpu_us = (self._servers.cpu_s() - used) / max(len(calls.took), 1) * 1e6
        say(f"  {label}{what} x{callers}: {calls}; servers' CPU {cpu_us:.0f} us each")
        return calls.per_s


async def run_flaredb(options: argparse.Namespace, kind: str, directory: Path) -> dict[float, Figures]:
    """All phases on a new cluster."""
    tables = settings_of(options.set)
    with Processes(directory, forks=False) as processes:
        cluster = GrowingCluster(directory, processes, {**tables.pop("", {}), **tables})
        async with aio.connect(cluster.address, idempotent=True) as db:
            await db.get(b"ready", timeout=START_SECONDS_MAX)
            life = Life(options, cluster, Rows(kind, db))
            await life.grow()
            for phase in (life.kill, life.join, life.shrink):
                if phase.__name__ in options.phases:
                    await phase(cluster)
    return life.figures


async def run_etcd(options: argparse.Namespace, directory: Path) -> dict[float, Figures]:
    """Growth alone, by the leader."""
    binary = etcd_binary()
    if binary is None:
        say("etcd is not installed")
        return {}
    with EtcdCluster(directory, binary) as cluster:
        db = EtcdByBytes(cluster.leader_address)
        life = Life(options, Servers(directory, cluster.members), Rows("etcd", db))
        try:
            await life.grow()
        except FAILURES as error:
            say(f"etcd goes no further: {' '.join(str(error).split())[:200]}")
        finally:
            await db.close()
    return life.figures


def report(results: dict[str, dict[float, Figures]]) -> None:
    """Each figure against that of the smallest size, and against etcd's at the same size."""
    for kind, sizes in results.items():
        for gib, figures in sizes.items():
            bases = {"of the smallest size": next(iter(sizes.values())), "of etcd": results.get("etcd", {}).get(gib)}
            for name, base in bases.items():
                if base and base is not figures:
                    ratios = (f"{what} {figures[what] / base[what]:.2f}" for what in figures if base.get(what))
                    print(f"{kind}, {gib:g} GiB, {name}: {', '.join(ratios)}")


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
    results = {}
    for kind in options.kinds:
        with tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=options.data_dir) as name:
            run = run_etcd(options, Path(name)) if kind == "etcd" else run_flaredb(options, kind, Path(name))
            results[kind] = uvloop.run(run)
    report(results)


if __name__ == "__main__":
    main()
