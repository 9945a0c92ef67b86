"""Arrow, corrections and files beside a scan of the same table: ``python -m bench data``.

The figure is the CPU time of the client and one store, without the import of pyarrow. Rows have 11 fields and one
index. Each ratio is the median of those of the rounds. The commands run once, and also show their peak memory.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from bench.calls.tables import EPOCH
from bench.harness.flare_cluster import FlareCluster
from bench.harness.machine import cpu_seconds
from bench.harness.reporting import in_turns, median_ratio

import flaredb

# A child's ru_maxrss would include the memory of this process.
COMMAND = """
import atexit, pathlib, time
from flaredb.cli.main import main
peak_kib = lambda: pathlib.Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]
atexit.register(lambda: print(time.process_time(), peak_kib()))
main()
"""
NUMBERS = "id", "flight", "dep_delay", "arr_delay", "air_time", "distance"
COMMANDS = (
    "export flights flights.parquet",
    "import copy flights.parquet --key-column id",
    "export flights flights.csv",
    "import sheet flights.csv --key-column id --type time_hour=datetime "
    + " ".join(f"--type {n}=int" for n in NUMBERS),
)


@dataclass
class Flight:
    """About 190 bytes."""

    id: int
    carrier: str
    flight: int
    tailnum: str | None
    origin: str
    dest: str
    time_hour: datetime
    dep_delay: int | None
    arr_delay: int | None
    air_time: int | None
    distance: int


def flight(n: int) -> Flight:
    """One of 3,001 planes flies every minute."""
    at = EPOCH + timedelta(minutes=n)
    return Flight(n, "UA", n % 5000, f"N{n % 3001}", "EWR", "IAH", at, n % 40 or None, n % 50, n % 400, n % 2500)


def corrected(row: Flight) -> Flight:
    """Changes every hundredth row."""
    return row if row.id % 100 else replace(row, distance=row.distance + 1)


def main(argv: list[str]) -> None:
    """Print a line for each call and command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--no-commands", action="store_true")
    options = parser.parse_args(argv)
    with FlareCluster(stores=1, has_defaults=True) as cluster, flaredb.open(cluster.url, timeout=60) as db:

        def cost(call: Callable[[], object]) -> tuple[float, float]:
            client_s, store_s = time.process_time(), cpu_seconds(cluster.pids)
            call()
            client_s = time.process_time() - client_s
            return client_s + cpu_seconds(cluster.pids) - store_s, client_s

        table = db.table("flights", Flight, key="id", indexes={"by_plane": ("tailnum", "time_hour")})
        print(f"load: {cost(lambda: table.load(map(flight, range(options.rows))))[0]:.2f} s")
        table.to_arrow(limit=1)
        calls: dict[str, Callable[[], object]] = {
            "scan": lambda: deque(table.scan(), 0),
            "to_arrow": table.to_arrow,
            "update_range of 1%": lambda: table.update_range(corrected),
        }
        runs = in_turns(calls, options.rounds, lambda name: cost(calls[name]))
        for name, took in runs.items():
            both, client = (median_ratio(took, runs["scan"], at) for at in (0, 1))
            seconds = statistics.median(each[0] for each in took)
            print(f"{name}: {seconds:.2f} s, {both:.2f} scans; in the client alone {client:.2f}")
        with tempfile.TemporaryDirectory() as folder:
            for words in () if options.no_commands else COMMANDS:
                command = [
                    sys.executable,
                    "-c",
                    COMMAND,
                    "table",
                    *words.split(),
                    "--db",
                    cluster.url,
                    "--timeout",
                    "60",
                ]
                store_s = cpu_seconds(cluster.pids)
                own_s, peak_kib = subprocess.check_output(command, cwd=folder).split()[-2:]
                cpu = f"{float(own_s):.2f} s in the command, {cpu_seconds(cluster.pids) - store_s:.2f} s in the store"
                print(f"table {words.split()[0]} of {words.split()[2]}: {cpu}, {int(peak_kib) >> 10} MiB")
