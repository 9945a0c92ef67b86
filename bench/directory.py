"""What a database in a directory costs: ``python -m bench directory``.

The time of ``open`` with a first put, and of ``close``; memory and CPU of idle servers; and single calls beside a
cluster of one store, which has PD in a process of its own and no TLS. Linux only.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import statistics
import tempfile
import time
from pathlib import Path

from bench.database import compare, single_call

import flaredb
from flaredb.local.waiting import pause
from flaredb.testing import Cluster


def starts(name: str, paths: list[Path]) -> None:
    """Open and close each path."""
    opening, closing = [], []
    for path in paths:
        began_s = time.perf_counter()
        with flaredb.open(path) as db:
            db.put(b"k", b"v")
            opening.append((ready_s := time.perf_counter()) - began_s)
        closing.append(time.perf_counter() - ready_s)
    for what, times in ((f"open {name}, and put", opening), ("close", closing)):
        print(f"{what:28}median {statistics.median(times):.2f} s, longest {max(times):.2f} s")


def idle(path: Path, seconds: float) -> None:
    """Print what the servers take while nobody calls."""
    with flaredb.open(path) as db:
        db.put(b"k", b"v")
        process = _process_in(path)
        before_s = _cpu_s(process)
        pause(seconds)
        share = (_cpu_s(process) - before_s) / seconds
        resident_mib = int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20
    print(f"{'idle servers':28}{share:.1%} of a core, {resident_mib:.0f} MiB resident")


def _process_in(path: Path) -> Path:
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cwd").samefile(path):
                return process
    raise SystemExit(f"no process serves {path}")


def _cpu_s(process: Path) -> float:
    fields = (process / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def calls(path: Path, url: str, arguments: argparse.Namespace) -> None:
    """Compare single calls."""
    async with flaredb.aio.open(path) as local, flaredb.aio.open(url) as cluster:
        for work in ("put", "get"):
            sides = {"directory": single_call(local, work), "one store": single_call(cluster, work)}
            for at_once in (1, 32):
                await compare(work, sides, at_once, arguments)


def main(argv: list[str] | None = None) -> None:
    """Parse the options and measure."""
    parser = argparse.ArgumentParser(prog="python -m bench directory", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="opens of each kind")
    parser.add_argument("--idle", type=float, default=5.0, help="seconds")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=0.5, help="of each side in a round")
    arguments = parser.parse_args(argv)
    with tempfile.TemporaryDirectory() as scratch:
        paths = [Path(scratch, str(number)) for number in range(arguments.runs)]
        starts("a new one", paths)
        starts("it again", paths)
        idle(paths[0], arguments.idle)
        with Cluster(stores=1) as cluster:
            asyncio.run(calls(paths[0], cluster.address, arguments))
