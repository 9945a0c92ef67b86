"""What a continuous backup costs: ``python -m bench continuous_backup [--rounds 4] [--backlog-mib 64 256]``.

Writers put without pause, in turns with and without it. Then its process is frozen while a backlog is written, and
catches up; at last all of that is deleted by one range delete. Needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from statistics import median

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import turn_order

from flaredb import aio
from flaredb.model.limits import MIB
from flaredb.status.pd_http import Pd

KEYS = 100_000
BACKLOG_VALUE_BYTES = 1_000
ROWS_AT_ONCE = 500
PATIENCE_S = 900


def follower_of(place: str) -> int:
    """The id of the process that writes to the place; 0 if none does."""
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if f"flaredb.cli.backup.follow\0{place}\0".encode() in file.read_bytes():
                return int(file.parent.name)
    return 0


def peak_mib(pid: int) -> float:
    """The most memory that a process has had."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


async def until(condition: Callable[[], object]) -> None:
    """Errors: TimeoutError."""
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.1)


async def saved(pd: Pd) -> float:
    """Wait until the present can be restored, and no backup runs. Returns the seconds that it took."""
    now_s = time.time()
    await until(lambda: (found := pd.backups()).saved_until_s >= now_s and not found.running_since_s)
    return time.time() - now_s


async def write(db: aio.Database, pd: Pd, options: argparse.Namespace) -> tuple[float, float]:
    """Puts per second, and the most seconds that a disaster would have lost."""
    end_s, lost_s = time.monotonic() + options.seconds, 0.0

    async def writer(rng: Random) -> int:
        done = 0
        while time.monotonic() < end_s:
            await db.put(b"key-%06d" % rng.randrange(KEYS), rng.randbytes(options.value_bytes))
            done += 1
        return done

    writers = asyncio.gather(*(writer(Random()) for _ in range(options.writers)))
    while not writers.done():
        await asyncio.wait([writers], timeout=0.5)
        found = await asyncio.to_thread(pd.backups)
        lost_s = max(lost_s, time.time() - found.saved_until_s)
    return sum(writers.result()) / options.seconds, lost_s


async def compare_writers(db: aio.Database, pd: Pd, place: str, options: argparse.Namespace) -> None:
    """The order of the two turns alternates, so that a drift of the machine cancels out."""
    shares, lost_s = [], 0.0
    for number in range(options.rounds):
        rates = {}
        for is_on in turn_order((True, False), number):
            pd.post("/config", {"backup-window": "1d" if is_on else "0s"})
            await (saved(pd) if is_on else until(lambda: not follower_of(place)))
            rates[is_on], lost = await write(db, pd, options)
            lost_s = max(lost_s, lost if is_on else 0)
        shares.append(rates[True] / rates[False])
        print(f"puts per second: {rates[False]:,.0f} without, {rates[True]:,.0f} with", flush=True)
    print(f"writers keep {median(shares):.2f} of their rate; at most {lost_s:.1f} s would have been lost", flush=True)


async def catch_up(db: aio.Database, pd: Pd, place: str, sizes_mib: list[int]) -> None:
    """The peak of memory is that of the process's whole life."""
    pd.post("/config", {"backup-window": "1d"})
    await saved(pd)
    pid, rng, rows = follower_of(place), Random(1), 0
    for mib in sizes_mib:
        os.kill(pid, signal.SIGSTOP)
        began_s = time.monotonic()
        try:
            for _ in range(mib * MIB // BACKLOG_VALUE_BYTES // ROWS_AT_ONCE):
                keys = (b"row-%09d" % (rows + number) for number in range(ROWS_AT_ONCE))
                await db.put_many({key: rng.randbytes(BACKLOG_VALUE_BYTES) for key in keys})
                rows += ROWS_AT_ONCE
        finally:
            os.kill(pid, signal.SIGCONT)
        written = f"a backlog of {mib} MiB, written in {time.monotonic() - began_s:.1f} s,"
        print(f"{written} is saved in {await saved(pd):.1f} s; peak memory {peak_mib(pid):.0f} MiB", flush=True)
    await db.delete_range(prefix=b"row-")
    print(f"a range delete of {rows:,} keys is saved in {await saved(pd):.1f} s; peak memory {peak_mib(pid):.0f} MiB")


async def measure(address: str, place: str, options: argparse.Namespace) -> None:
    """All parts."""
    pd = Pd(address)
    pd.post("/config", {"backup-place": place, "backup-window": "1d"})
    async with aio.open(address, timeout=60) as db:
        await compare_writers(db, pd, place, options)
        if options.backlog_mib:
            await catch_up(db, pd, place, options.backlog_mib)


def main(argv: list[str] | None = None) -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m bench continuous_backup", description=__doc__)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=12, help="of each turn")
    parser.add_argument("--writers", type=int, default=32)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--stores", type=int, default=3)
    parser.add_argument("--backlog-mib", type=int, nargs="*", default=[64, 256])
    options = parser.parse_args(argv)
    with tempfile.TemporaryDirectory() as place, FlareCluster(stores=options.stores) as cluster:
        asyncio.run(measure(cluster.url, place, options))
