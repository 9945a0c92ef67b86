"""The sample service under light load and some faults: ``python -m tests.chaos.service_soak --seconds 3600``.

Exit status 1: the service met an exception that is not FlareDB's, an order was lost or not packed once, or memory grew.
The cluster's logs are kept then. Only one store and one member of PD are ever killed, so that the memory of all other
processes has the whole run to grow.
"""

import argparse
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from flaredb.local.processes import Child
from flaredb.local.waiting import pause
from tests.integration.cluster import Cluster
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

SMALL = {"memory-usage-limit": "256MiB", "rocksdb": {"write-buffer-size": "8MiB", "block-cache-size": "4MiB"}}
"""So that the stores' caches and write buffers are full early in the run."""
SAMPLE_S = 1.0
FAULT_EVERY_S = 60.0
FAULT_S = 3.0
GROWTH_MIB_MAX = 8.0
"""By how much a process's peak in the last quarter of a run may exceed its peak before."""
STORE_BUFFER_MIB = 8.0
"""A store may take this much more. RocksDB's buffer for a new table file doubles as the orders grow, up to a limit
(engine/rocks_setup.py), and the allocator keeps what it has freed. Within an hour the largest step is of this size."""
JUDGED_FROM_S = 1800
"""In a shorter run memory is only shown: caches are still filling."""


def heap_mib(pid: int) -> float:
    """Resident memory without mapped files."""
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def peaks(samples: Sequence[float]) -> list[float]:
    """Of each quarter."""
    return [max(samples[len(samples) * at // 4 : len(samples) * (at + 1) // 4 + 1]) for at in range(4)]


def grown(memory: Mapping[str, Sequence[float]]) -> list[str]:
    """The processes whose memory is not flat."""
    rises = {name: peaks(samples)[3] - max(peaks(samples)[:3]) for name, samples in memory.items()}
    return [name for name, mib in rises.items() if mib > GROWTH_MIB_MAX + STORE_BUFFER_MIB * name.startswith("store")]


def faults(cluster: Cluster) -> Iterator[str]:
    """Each step plays a fault, mends it, and gives its name."""

    def kill(child: Child) -> None:
        child.kill()
        pause(FAULT_S)
        child.start()
        child.wait_ready(HANG_S)

    def freeze(child: Child) -> None:
        child.send(signal.SIGSTOP)
        try:
            pause(FAULT_S)
        finally:
            child.send(signal.SIGCONT)

    for store in itertools.cycle(cluster.stores):
        freeze(store.child)
        yield "pause of a store"
        freeze(cluster.pd_leader())
        yield "pause of PD's leader"
        kill(cluster.stores[-1].child)
        yield "kill of a store"
        kill(cluster.pds[-1])
        yield "kill of a PD member"


def play(cluster: Cluster, service_pid: int, seconds: float) -> tuple[Counter[str], dict[str, list[float]]]:
    """Returns the faults played, and the memory of the processes that live throughout."""
    lasting = [*cluster.pds[:-1], *(store.child for store in cluster.stores[:-1])]
    pids = {"service": service_pid, **{child.name: child.pid for child in lasting}}
    memory: dict[str, list[float]] = {name: [] for name in pids}
    played: Counter[str] = Counter()
    coming, every_s = faults(cluster), min(FAULT_EVERY_S, seconds / 5)
    began_s = time.monotonic()
    while (passed_s := time.monotonic() - began_s) < seconds:
        for name, pid in pids.items():
            memory[name].append(heap_mib(pid))
        if passed_s >= (played.total() + 1) * every_s:
            played[next(coming)] += 1
            now = ", ".join(f"{name} {samples[-1]:.0f}" for name, samples in memory.items())
            print(f"  {passed_s:,.0f} s, MiB: {now}", flush=True)
        pause(SAMPLE_S)
    return played, memory


def problems_of(found: Mapping[str, Any]) -> list[str]:
    """``found``: what service_load.py prints."""
    problems = [f"{times} times: {trace}" for trace, times in found["foreign"].items()]
    if not 0 < found["acknowledged"] <= found["orders"] == found["packed"]:
        problems.append("orders are missing, or were not packed once")
    return problems + [f"responses with status {status}" for status in found["statuses"].keys() & {"500"}]


def soak(directory: Path, seconds: float, rate: float) -> list[str]:
    """Run, print a summary, and return what was wrong."""
    with Cluster(directory, config=SMALL, pds=3) as cluster:
        command = [sys.executable, "-m", "tests.chaos.service_load", str(rate)]
        environment, pipe = os.environ | {"FLAREDB_URL": cluster.pd_address}, subprocess.PIPE
        with subprocess.Popen(command, cwd=ROOT, env=environment, stdin=pipe, stdout=pipe, text=True) as service:
            try:
                assert service.stdout.readline() == "serving\n", "the service did not start"
                played, memory = play(cluster, service.pid, seconds)
                found = json.loads(service.communicate(timeout=2 * HANG_S)[0])
            finally:
                service.kill()
    print(f"{seconds:,.0f} s; faults: " + ", ".join(f"{name} {times}" for name, times in played.items()))
    print("responses: " + ", ".join(f"{times:,} x {status}" for status, times in sorted(found["statuses"].items())))
    print("orders: {acknowledged:,} acknowledged, {orders:,} stored, {packed:,} packed".format_map(found))
    print(f"foreign exceptions: {sum(found['foreign'].values())}")
    is_judged = seconds >= JUDGED_FROM_S
    print("peak MiB in each quarter" + ("" if is_judged else f" (judged only from {JUDGED_FROM_S} s on)") + ":")
    for name, samples in memory.items():
        print(f"  {name:10}" + "".join(f"{peak:8.1f}" for peak in peaks(samples)))
    return problems_of(found) + [f"the memory of {name} grows" for name in grown(memory) if is_judged]


def main(arguments: Sequence[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(prog="python -m tests.chaos.service_soak", description=__doc__)
    parser.add_argument("--seconds", type=float, default=3600)
    parser.add_argument("--rate", type=float, default=10, help="requests per second, at most")
    given = parser.parse_args(arguments)
    if not (given.seconds > 0 and given.rate > 0):
        parser.error("--seconds and --rate must be above 0")
    directory = Path(tempfile.mkdtemp(prefix="flaredb-service-"))
    print(directory, flush=True)
    problems = soak(directory, given.seconds, given.rate)
    print("\n".join(f"FAILED: {problem}" for problem in problems) or "passed")
    if not problems:
        shutil.rmtree(directory)
    return 1 if problems else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    raise SystemExit(main())
