"""How long an event takes to reach a watch of a database, and what watching costs: ``python -m bench watch``.

A delay runs from the moment at which the commit is begun until the watch has returned its event, so it includes the
commit; the last column counts from the commit's return. Each transaction writes two random keys of the watched range.
Three stores; writers and watch are two asyncio clients in one process.

The last rows are the rates of busy writers with no watch, a watch on other keys of the same
region, and a watch on theirs; they take turns.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics
import time
from itertools import count

import uvloop
from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, percentile

from flaredb import aio
from flaredb.model.keys import encode_memcomparable

RANGES = {b"one/": 1, b"few/": 3, b"many/": 32, b"large/": 3}
"""Prefixes, and their numbers of regions."""

BUSY = {b"u/": None, b"v/": b"v/z", b"w/": b"w/"}
"""Prefixes of busy writers, and what is watched meanwhile."""

KEYS = 1_000_000
PAUSE_S = 0.01
BUSY_WRITERS = 32
TABLE = Table(":<44", "commits/s:>9,.0f", "p50 ms:>9.1f", "p99 ms:>9.1f", "max ms:>9.1f", "p99 ms:>9.1f")
_marks = count()

Delay = tuple[float, float]
"""Seconds from the beginning of a commit, and from its return."""


def key_of(prefix: bytes, number: int) -> bytes:
    """One of the keys that are written."""
    return b"%bk%07d" % (prefix, number)


def split_keys() -> list[str]:
    """The bounds of all regions."""
    keys = [key_of(prefix, KEYS * at // regions) for prefix, regions in RANGES.items() for at in range(1, regions)]
    return [f"hex:{encode_memcomparable(key).hex()}" for key in sorted([*keys, *RANGES, *BUSY])]


async def write(db: aio.Database, prefix: bytes, writers: int, seconds: float, times: dict[bytes, list[float]]) -> None:
    """Commit transactions, and note when each began and returned. A single writer pauses between them."""
    end = time.perf_counter() + seconds

    async def work() -> None:
        while (now := time.perf_counter()) < end:
            value = b"%0128d" % next(_marks)
            times[value] = [now]
            await db.put_many({key_of(prefix, number): value for number in random.sample(range(KEYS), 2)})
            times[value].append(time.perf_counter())
            await asyncio.sleep(random.uniform(0, 2 * PAUSE_S) if writers == 1 else 0)

    await asyncio.gather(*(work() for _ in range(writers)))


async def measure(
    db: aio.Database, watcher: aio.Database, prefix: bytes, watched: bytes | None, writers: int, seconds: float
) -> tuple[float, list[Delay]]:
    """Commits per second, and the delays if the written keys are watched."""
    times: dict[bytes, list[float]] = {}
    arrived: dict[bytes, float] = {}
    watch = await watcher.watch(prefix=watched) if watched is not None else None
    if watch is not None and watched == prefix:
        await db.put(prefix, b"")
        await watch.next()  # the stores have scanned the range
    writing = asyncio.create_task(write(db, prefix, writers, seconds, times))
    while watch is not None and (not writing.done() or (watched == prefix and len(arrived) < len(times))):
        if (done := await watch.next_transaction(0.1)) is not None:
            arrived[done.events[0].value or b""] = time.perf_counter()
    await writing
    return len(times) / seconds, [(at - times[value][0], at - times[value][1]) for value, at in arrived.items()]


def show(name: str, rate: float, delays: list[Delay]) -> None:
    """Print a row."""
    whole, late = ([delay[at] * 1000 for delay in delays] for at in (0, 1))
    figures = (percentile(whole, 50), percentile(whole, 99), max(whole), percentile(late, 99)) if delays else ()
    TABLE.print_row(name, rate, *figures)


async def run(url: str, arguments: argparse.Namespace) -> None:
    """Print the table."""
    async with aio.open(url, timeout=60) as db, aio.open(url, timeout=60) as watcher:
        step = max(KEYS // arguments.keys, 1)
        for first in range(0, KEYS, 2_000 * step):
            numbers = range(first, min(first + 2_000 * step, KEYS), step)
            await db.put_many({key_of(b"large/", number): b"0" * 128 for number in numbers})
        TABLE.print_head()
        for prefix, regions in RANGES.items():
            name = f"1 writer, {regions} region{'s' * (regions > 1)}" + (
                f", {arguments.keys:,} keys" if prefix == b"large/" else ""
            )
            show(name, *await measure(db, watcher, prefix, prefix, 1, arguments.seconds))
        show(
            f"{BUSY_WRITERS} writers, 3 regions",
            *await measure(db, watcher, b"few/", b"few/", BUSY_WRITERS, arguments.seconds),
        )
        # Stores remember a range for a while after its watch, so each side has a region of its own.
        sides = dict(zip(("no watch", "a watch on other keys", "a watch on their keys"), BUSY.items(), strict=True))
        rounds = [
            [await measure(db, watcher, *side, BUSY_WRITERS, arguments.seconds / 3) for side in sides.values()]
            for _ in range(3)
        ]
        for side, results in zip(sides, zip(*rounds, strict=True), strict=True):
            delays = [delay for _, some in results for delay in some]
            show(f"{BUSY_WRITERS} writers, 1 region, {side}", statistics.median(rate for rate, _ in results), delays)


def main(argv: list[str] | None = None) -> None:
    """Start a cluster, and measure."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=4.0, help="of each row")
    parser.add_argument("--keys", type=int, default=200_000, help="in the large range")
    arguments = parser.parse_args(argv)
    with FlareCluster(split_keys=split_keys()) as cluster:
        uvloop.run(run(cluster.url, arguments))
