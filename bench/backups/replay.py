"""How fast a log is restored: ``python -m bench replay [--seconds 20] [--backlog-mib 64 256]``.

Writers work without pause under a continuous backup, first with single puts and then in large transactions. After each
part the latest moment is restored into an empty cluster. All keys differ, so every change is written again. Told are
both times, and the peak memory of the restoring command. Needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from itertools import count

from bench.backups.continuous_backup import saved
from bench.harness.flare_cluster import FlareCluster

from flaredb import aio
from flaredb.model.limits import MIB
from flaredb.status.pd_http import Pd

BULK_WRITERS = 4
BULK_ROWS = 500
BULK_VALUE_BYTES = 1_000


async def write(
    address: str, place: str, writers: int, rows: int, value_bytes: int, is_enough: Callable[[int, float], bool]
) -> tuple[int, float]:
    """Commit ``rows`` new keys at a time, and wait until they are saved. Returns their number, and the seconds."""
    pd, numbers, written = Pd(address), count(), 0
    pd.post("/config", {"backup-place": place, "backup-window": "1d"})
    await saved(pd)
    async with aio.open(address, timeout=60) as db:

        async def writer() -> None:
            nonlocal written
            while not is_enough(written, time.monotonic() - began_s):
                await db.put_many({b"row-%09d" % next(numbers): os.urandom(value_bytes) for _ in range(rows)})
                written += rows

        began_s = time.monotonic()
        await asyncio.gather(*(writer() for _ in range(writers)))
        took_s = time.monotonic() - began_s
    await saved(pd)
    return written, took_s


def restore(place: str, stores: int, keys: int) -> tuple[float, float]:
    """The seconds and the peak memory in MiB of the whole command."""
    with FlareCluster(stores=stores) as cluster:
        began_s = time.monotonic()
        words = ["backup", "restore", place, "--as-of", "latest", "--pd", cluster.url]
        with subprocess.Popen([sys.executable, "-m", "flaredb", *words], stdout=subprocess.PIPE, text=True) as process:
            told = process.stdout.read() if process.stdout else ""
            usage = os.wait4(process.pid, 0)[2]
        if f"restored {keys:,} rows" not in told:
            raise SystemExit(f"{keys:,} rows were written, but the restore says: {told}")
        return time.monotonic() - began_s, usage.ru_maxrss / 1024


def measure(
    name: str, stores: int, writers: int, rows: int, value_bytes: int, is_enough: Callable[[int, float], bool]
) -> None:
    """Write a log, restore it, and print a line."""
    with tempfile.TemporaryDirectory() as place:
        with FlareCluster(stores=stores) as cluster:
            keys, written_s = asyncio.run(write(cluster.url, place, writers, rows, value_bytes, is_enough))
        restored_s, peak_mib = restore(place, stores, keys)
    print(
        f"{name}: {keys:,} keys written in {written_s:.1f} s, restored in {restored_s:.1f} s "
        f"({written_s / restored_s:.1f} times as fast); peak memory {peak_mib:.0f} MiB",
        flush=True,
    )


def main(argv: list[str] | None = None) -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m bench replay", description=__doc__)
    parser.add_argument("--seconds", type=float, default=20, help="of single puts")
    parser.add_argument("--writers", type=int, default=32, help="of single puts")
    parser.add_argument("--stores", type=int, default=3)
    parser.add_argument("--backlog-mib", type=int, nargs="*", default=[64, 256])
    options = parser.parse_args(argv)
    if options.seconds:
        measure("single puts", options.stores, options.writers, 1, 100, lambda _, took_s: took_s >= options.seconds)
    for mib in options.backlog_mib:

        def is_enough(keys: int, _took_s: float, size_bytes: int = mib * MIB) -> bool:
            return keys * BULK_VALUE_BYTES >= size_bytes

        measure(f"{mib} MiB in bulk", options.stores, BULK_WRITERS, BULK_ROWS, BULK_VALUE_BYTES, is_enough)
