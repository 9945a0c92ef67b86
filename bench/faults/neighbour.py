"""A neighbour's worst day: ``python -m bench neighbour [--mib 1024] [--jobs 500000] [--only scan,count]``.

One client does a get and a put after the other. Meanwhile another process asks the same store for the worst that one
client can ask for (disturb.py), or the store sends a snapshot, or splits a region. The table has p50, p99 and the
longest in milliseconds, and the p99 as a multiple of the calm one, measured just before.
For a flood (flood.py) it also has the calls per second of the flood, and their share of those without the neighbour.
The store has a core for itself, and run as root the neighbour goes first on the others: what is measured is the store,
not who gets a core. Puts wait for the disk: --data-dir /dev/shm leaves it out.
"""

import argparse
import json
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Any

from bench.faults.disturb import DATABASE_KEYS, LARGE, QUEUE, SMALL
from bench.faults.flood import FLOODS
from bench.harness.demo import await_true, pause
from bench.harness.machine import rss_bytes
from bench.harness.move_rig import SETTLE_SECONDS_MAX, MoveRig
from bench.harness.reporting import Table

import flaredb
from flaredb.model.limits import MIB

CALM_SECONDS = 3.0
NOTHING_SECONDS = 10.0
A_ROW = SMALL + b"row-000001000"
SMALL_VALUE_BYTES = 1024
LARGE_VALUE_BYTES = 100_000
LARGE_BYTES = 100 * MIB
JOBS_AT_ONCE = 5_000
CONFIG = {"coprocessor": {"region-split-size": "32MiB"}}

_TAIL = "p99:>7.1f", "longest:>8.1f", "x calm:>7.1f"
_OTHER = "seconds:>9.1f", "+MiB:>6", "calls/s:>9.0f", "kept:>6.0%"
TABLE = Table("meanwhile:<52", "get p50:>8.1f", *_TAIL, "put p50:>9.1f", *_TAIL, *_OTHER)
WORK = {
    "nothing": "nothing, for 10 s: what the machine itself does",
    "scan": "scans all {mib} MiB of small rows",
    "count": "counts them",
    "checksum": "has them checksummed",
    "documents": "gets 100 MiB of documents of 100 KB, three times",
    "txn_scan": "scans 20,000 short rows of a database, repeatedly",
    "txn_count": "counts those rows",
    "txn_gets": "gets 2,000 of them at once",
    "read_nothing": "100 scans on a connection that reads nothing",
    "queue": "8 workers poll a queue after {jobs:,} jobs",
    "load": "puts 500,000 small rows, 10,000 in each call",
    "commits": "commits 3,072 new or 1,536 old keys in one phase",
    "split": "a region splits",
    "snapshot": "a snapshot leaves for a new store",
    **FLOODS,
    "delete": "deletes the small rows as a range, counts again",
    "huge": "puts 50 values of 5 MB",
}
"""In this order: the last two take away what the others need, and give the engine much to compact."""


@dataclass(frozen=True, slots=True)
class Latency:
    """Of one kind of operation, in milliseconds."""

    p50: float
    p99: float
    longest: float


def latency_of(seconds: list[float]) -> Latency:
    """Of at least one operation."""
    ordered = sorted(seconds)
    return Latency(*(ordered[int((len(ordered) - 1) * share)] * 1000 for share in (0.5, 0.99, 1)))


# ---------------------------------------------------------------- the neighbour's process


def be_neighbour(pd_address: str, is_transactional: bool) -> None:
    """Get and put without pause; for every line of standard input print what was measured since the last."""
    _go_first()
    asked, ended = threading.Event(), threading.Event()

    def listen() -> None:
        for _ in sys.stdin:
            asked.set()
        ended.set()

    threading.Thread(target=listen, daemon=True).start()
    gets: list[float] = []
    puts: list[float] = []
    connect: Any = flaredb.open if is_transactional else flaredb.connect
    with connect(pd_address, timeout=60) as client:
        client.put(b"neighbour", b"value")
        while not ended.is_set():
            began = time.perf_counter()
            client.get(b"neighbour")
            between = time.perf_counter()
            client.put(b"neighbour", b"value")
            gets.append(between - began)
            puts.append(time.perf_counter() - between)
            if asked.is_set():
                asked.clear()
                print(json.dumps([astuple(latency_of(gets)), astuple(latency_of(puts))]), flush=True)
                gets.clear()
                puts.clear()


class Neighbour:
    """The process that runs ``be_neighbour``, as a context manager."""

    def __init__(self, pd_address: str, is_transactional: bool) -> None:
        command = [sys.executable, "-m", "bench.faults.neighbour", "--be-neighbour", pd_address]
        command += ["--transactional"] * is_transactional
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self) -> Neighbour:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()

    def take(self) -> tuple[Latency, Latency]:
        """Gets and puts since the last time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()
        gets, puts = json.loads(self._process.stdout.readline())
        return Latency(*gets), Latency(*puts)


# ---------------------------------------------------------------- what happens meanwhile


def fill(rig: MoveRig, mib: int, jobs: int) -> None:
    """Small rows, raw and in the database, documents, and a queue of which all jobs but ten are done."""
    rig.fill(mib * MIB, SMALL_VALUE_BYTES, [SMALL])
    with flaredb.open(rig.pd_address, timeout=600) as db:
        for first in range(0, len(DATABASE_KEYS), 1_000):
            db.put_many(dict.fromkeys(DATABASE_KEYS[first : first + 1_000], bytes(100)))
    with flaredb.connect(rig.pd_address, timeout=600) as client:
        document = bytes(range(250)) * (LARGE_VALUE_BYTES // 250)
        for number in range(LARGE_BYTES // LARGE_VALUE_BYTES):
            client.put(LARGE + b"%06d" % number, document)
        for first in range(0, jobs, JOBS_AT_ONCE):
            client.put_many({QUEUE + b"%012d" % number: b"job" for number in range(first, first + JOBS_AT_ONCE)})
        client.put_many({QUEUE + b"%012d" % number: b"job" for number in range(jobs, jobs + 10)})
        for first in range(0, jobs, JOBS_AT_ONCE):
            client.delete_many([QUEUE + b"%012d" % number for number in range(first, first + JOBS_AT_ONCE)])


def disturb(rig: MoveRig, name: str) -> None:
    """Until it is over."""
    if name == "nothing":
        pause(NOTHING_SECONDS)
    elif name == "split":
        before = len(rig.regions())
        rig.order("split-region", _first_region(rig), policy="scan")
        await_true(lambda: len(rig.regions()) > before, SETTLE_SECONDS_MAX, "the split")
    elif name == "snapshot":
        rig.order("add-peer", _first_region(rig), store_id=rig.local.stores[-1].store_id)
        await_true(lambda: not rig.pd.get("/operators"), SETTLE_SECONDS_MAX, "the new replica")
    else:
        subprocess.run([sys.executable, "-m", "bench.faults.disturb", name, rig.pd_address], check=True)


def flood(rig: MoveRig, name: str) -> float:
    """Until it is over. Returns its calls per second."""
    return float(subprocess.check_output([sys.executable, "-m", "bench.faults.flood", name, rig.pd_address]))


def _first_region(rig: MoveRig) -> int:
    """One with small rows."""
    return max((region.meta.start_key, region.id) for region in rig.regions() if region.meta.start_key <= A_ROW)[1]


class Cores:
    """The store's event loop runs on the first core, everything else on the others."""

    def __init__(self, store_pid: int) -> None:
        self._before = os.sched_getaffinity(0)
        first, *others = sorted(self._before)
        self._others = others or [first]
        self.move_away(store_pid)
        os.sched_setaffinity(store_pid, [first])  # its main thread

    def __enter__(self) -> Cores:
        os.sched_setaffinity(0, self._others)  # what is started from now on inherits it
        return self

    def __exit__(self, *_: object) -> None:
        os.sched_setaffinity(0, self._before)

    def move_away(self, pid: int) -> None:
        """Move all threads of a process off the first core."""
        for thread in Path(f"/proc/{pid}/task").iterdir():
            os.sched_setaffinity(int(thread.name), self._others)


def _go_first() -> None:
    """Let this process have its core whenever it wants it, if the user may decide that. By default Linux lets it wait
    for up to 4 ms while another one computes.
    """
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))


def measure(names: list[str], mib: int, jobs: int, data_dir: str | None, is_transactional: bool) -> None:
    """Print the table, a row as soon as it is known."""
    with MoveRig(1, (), data_dir, CONFIG) as rig:
        rig.hold_still()
        fill(rig, mib, jobs)
        pid = rig.local.stores[0].child.pid
        TABLE.print_head()
        with Cores(pid):
            alone = {name: flood(rig, name) for name in names if name in FLOODS}
        with Cores(pid) as cores, Neighbour(rig.pd_address, is_transactional) as neighbour:
            pause(CALM_SECONDS)
            for name in names:
                if name == "snapshot":
                    cores.move_away(rig.add_store().child.pid)
                neighbour.take()
                pause(CALM_SECONDS)
                calm = neighbour.take()
                before_bytes, began = rss_bytes(pid), time.monotonic()
                kept = []
                if name in FLOODS:
                    per_s = flood(rig, name)
                    kept = [per_s, per_s / alone[name]]
                else:
                    disturb(rig, name)
                took_s = time.monotonic() - began
                cells = []
                for each, before in zip(neighbour.take(), calm, strict=True):
                    cells += [each.p50, each.p99, each.longest, each.p99 / before.p99]
                grown_mib = (rss_bytes(pid) - before_bytes) // MIB
                TABLE.print_row(WORK[name].format(mib=mib, jobs=jobs), *cells, took_s, grown_mib, *kept)


def main(argv: list[str] | None = None) -> None:
    """Print every row asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(WORK), help='with commas between; "floods" stands for all of those')
    parser.add_argument("--mib", type=int, default=1024, help="small rows")
    parser.add_argument("--jobs", type=int, default=500_000, help="finished jobs of the queue")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    parser.add_argument("--transactional", action="store_true", help="the neighbour uses a database, not raw calls")
    parser.add_argument("--be-neighbour", metavar="PD", help=argparse.SUPPRESS)
    arguments = parser.parse_args(argv)
    if arguments.be_neighbour:
        be_neighbour(arguments.be_neighbour, arguments.transactional)
        return
    names = arguments.only.replace("floods", ",".join(FLOODS)).split(",")
    if not set(names) <= set(WORK):
        parser.error(f"--only takes some of {','.join(WORK)}")
    chosen = [name for name in WORK if name in names]
    measure(chosen, arguments.mib, arguments.jobs, arguments.data_dir, arguments.transactional)


if __name__ == "__main__":
    main()
