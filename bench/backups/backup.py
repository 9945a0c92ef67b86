"""A backup under load: ``python -m bench backup [--mib 64] [--rounds 3]``.

Callers get and put without pause. In each round all rows are backed up, and then scanned by a client. Told are the
speed of both, how much the callers get done meanwhile compared with the seconds just before, and the longest time in
which none of their puts was answered.

Then the last backup is restored into an empty cluster, and the same rows are imported into another by ``flaredb kv
import``, once for each round.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from random import Random
from statistics import median

from bench.harness.demo import pause
from bench.harness.flare_cluster import FlareCluster

import flaredb
from flaredb import aio
from flaredb.backup.manifest import find_backup
from flaredb.backup.storage import open_storage
from flaredb.model.limits import MIB

CALLERS = 8
CALM_SECONDS = 3.0
VALUE_BYTES = 1_000
RAW = ("--data", "raw")
EXPORT = "rows.jsonl"
FLAREDB = [sys.executable, "-m", "flaredb"]
ROWS_AT_ONCE = 1_000


@dataclass(frozen=True, slots=True)
class Done:
    """What the callers have done in a time."""

    per_s: float
    longest_gap_ms: float
    """Between two puts that were answered."""


@dataclass(frozen=True, slots=True)
class Round:
    """What one kind of reading did. ``share``: of the callers' operations per second just before."""

    mib_per_s: float
    share: float
    calm_gap_ms: float
    gap_ms: float


# ---------------------------------------------------------------- the callers' process


async def be_callers(address: str, rows: int) -> None:
    """Get and put. For every line of standard input print what was done since the last."""
    done, last_put, gap_s = 0, time.perf_counter(), 0.0

    async def call(client: aio.Client, rng: Random) -> None:
        nonlocal done, last_put, gap_s
        while True:
            key = b"row-%09d" % rng.randrange(rows)
            if rng.random() < 0.5:
                await client.get(key)
            else:
                await client.put(key, rng.randbytes(VALUE_BYTES))
                now = time.perf_counter()
                gap_s, last_put = max(gap_s, now - last_put), now
            done += 1

    async with aio.connect(address, timeout=60) as client:
        callers = [asyncio.create_task(call(client, Random(number))) for number in range(CALLERS)]
        began = time.perf_counter()
        while await asyncio.to_thread(sys.stdin.readline):
            now = time.perf_counter()
            gap_s = max(gap_s, now - last_put)
            print(json.dumps([done / (now - began), gap_s * 1000]), flush=True)
            done, began, gap_s = 0, now, 0.0
        for caller in callers:
            caller.cancel()


class Callers:
    """The process that runs ``be_callers``, as a context manager."""

    def __init__(self, address: str, rows: int) -> None:
        command = [sys.executable, "-m", "bench.backups.backup", "--be-callers", address, "--rows", str(rows)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self) -> Callers:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()

    def take(self) -> Done:
        """What they have done since the last time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()
        return Done(*json.loads(self._process.stdout.readline()))


# ---------------------------------------------------------------- the rounds


def fill(address: str, rows: int) -> None:
    """Write rows that do not compress."""
    rng = Random(1)
    with flaredb.connect(address, timeout=60) as client:
        for first in range(0, rows, ROWS_AT_ONCE):
            keys = range(first, min(first + ROWS_AT_ONCE, rows))
            client.put_many({b"row-%09d" % number: rng.randbytes(VALUE_BYTES) for number in keys})


def measure(command: list[str], callers: Callers, mib: int) -> Round:
    """Run a command that reads everything, after some calm seconds."""
    callers.take()
    pause(CALM_SECONDS)
    calm, began = callers.take(), time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    took_s, busy = time.perf_counter() - began, callers.take()
    return Round(mib / took_s, busy.per_s / calm.per_s, calm.longest_gap_ms, busy.longest_gap_ms)


def run(mib: int, rounds: int, options: list[str]) -> None:
    """Print a line per round and kind, then the medians."""
    with tempfile.TemporaryDirectory() as directory:
        _measure_reads(Path(directory), mib, rounds, options)
        _measure_writes(Path(directory), mib, rounds)


def _split_keys(rows: int) -> list[str]:
    return [f"row-{rows * part // 3:09}" for part in (1, 2)]


def _measure_reads(directory: Path, mib: int, rounds: int, options: list[str]) -> None:
    """Leaves a backup and an export of the rows."""
    rows = mib * MIB // VALUE_BYTES
    found: dict[str, list[Round]] = {"backup": [], "scan": []}
    with FlareCluster(split_keys=_split_keys(rows)) as cluster:
        fill(cluster.pd_address, rows)
        with Callers(cluster.pd_address, rows) as callers:
            for number in range(rounds):
                place = str(directory / str(number))
                backup = [*FLAREDB, "backup", "create", place, "--pd", cluster.pd_address, *options]
                scan = [sys.executable, "-m", "bench.backups.backup", "--scan", cluster.pd_address]
                for name, command in (("backup", backup), ("scan", scan)):
                    found[name].append(measure(command, callers, mib))
                    held = f", writes held for {find_backup(open_storage(place), '').held_ms} ms" * (name == "backup")
                    _tell(name, found[name][-1:], held)
        export = [*FLAREDB, "kv", "export", EXPORT, *RAW, "--pd", cluster.pd_address]
        subprocess.run(export, cwd=directory, check=True, stdout=subprocess.DEVNULL)
    for name, each in found.items():
        _tell(f"{name}, median", each, "")


def _measure_writes(directory: Path, mib: int, rounds: int) -> None:
    """Write the rows of the last backup into empty clusters, by a restore and by an import."""
    commands = {
        "restore": ["backup", "restore", str(directory / str(rounds - 1))],
        "import": ["kv", "import", EXPORT, *RAW],
    }
    speeds: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, command in commands.items():
            with FlareCluster(split_keys=_split_keys(mib * MIB // VALUE_BYTES)) as cluster:
                began = time.perf_counter()
                subprocess.run(
                    [*FLAREDB, *command, "--pd", cluster.pd_address],
                    cwd=directory,
                    check=True,
                    stdout=subprocess.DEVNULL,
                )
                speeds[name].append(mib / (time.perf_counter() - began))
    for name, each in speeds.items():
        print(f"{name:15} {median(each):6.1f} MiB/s, the median of {', '.join(f'{speed:.1f}' for speed in each)}")


def _tell(name: str, rounds: list[Round], more: str) -> None:
    speed, share, calm_gap, gap = (
        median(getattr(each, field) for each in rounds) for field in ("mib_per_s", "share", "calm_gap_ms", "gap_ms")
    )
    print(
        f"{name:15} {speed:6.1f} MiB/s, callers keep {share:4.0%}, "
        f"longest time without a put {gap:4.0f} ms (before: {calm_gap:.0f} ms){more}",
        flush=True,
    )


def main(argv: list[str] | None = None) -> None:
    """Measure, or be one of the processes."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=64, help="rows")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rate", default="", help="as for `flaredb backup create`")
    parser.add_argument("--be-callers", metavar="PD", help=argparse.SUPPRESS)
    parser.add_argument("--rows", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--scan", metavar="PD", help=argparse.SUPPRESS)
    arguments = parser.parse_args(argv)
    if arguments.be_callers:
        asyncio.run(be_callers(arguments.be_callers, arguments.rows))
    elif arguments.scan:
        with flaredb.connect(arguments.scan, timeout=60) as client:
            for _ in client.scan(prefix=b"row-"):
                pass
    else:
        run(arguments.mib, arguments.rounds, ["--rate", arguments.rate] if arguments.rate else [])


if __name__ == "__main__":
    main()
