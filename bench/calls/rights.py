"""What rights by prefix cost: ``python -m bench rights [--rounds 7] [--seconds 3]``.

One cluster of three stores with TLS takes the same loads, with rights off and on in turns. Told are
medians, and the medians of the rounds' ratios. The client's own cost hides some of the stores', so their CPU time for a
call is told too.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from bench.calls.tls import running_cluster

from flaredb import aio
from flaredb.local.cluster import LocalCluster
from flaredb.security.certificates import create_client
from flaredb.status.pd_http import Pd

LOADS = ("put", "get", "scan", "txn")
CALLERS = 64
PREFIXES = (b"flaredb-bench/", b"a/", b"b/", b"c/")


def cpu_seconds(cluster: LocalCluster) -> float:
    """What all stores have used so far."""
    stats = (Path(f"/proc/{store.child.pid}/stat").read_text().rpartition(")")[2].split() for store in cluster.stores)
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def load(cluster: LocalCluster, url: str, workload: str, seconds: float) -> tuple[float, float]:
    """Calls per second, and the stores' microseconds of CPU for each."""
    before_s = cpu_seconds(cluster)
    per_s = asyncio.run(transactions(url, seconds)) if workload == "txn" else raw_calls(url, workload, seconds)
    return per_s, (cpu_seconds(cluster) - before_s) / (per_s * seconds) * 1e6


async def transactions(url: str, seconds: float) -> float:
    """Transactions per second that read one key and write two, in two phases."""
    until_s, count = time.monotonic() + seconds, 0

    async def work(db: aio.Database, key: bytes) -> None:
        nonlocal count
        while time.monotonic() < until_s:
            async with db.transaction() as txn:
                await txn.get(b"a/" + key)
                await txn.put_many({b"b/" + key: key, b"c/" + key: key})
            count += 1

    async with aio.open(url) as db:
        await asyncio.gather(*(work(db, b"%d" % number) for number in range(CALLERS)))
    return count / seconds


def raw_calls(url: str, workload: str, seconds: float) -> float:
    """Calls per second of a workload of `flaredb bench`."""
    command = [sys.executable, "-m", "flaredb", "bench", workload, "--pd", url, "--output", "json"]
    command += ["--concurrency", str(CALLERS), "--keys", "2000", "--seconds", str(seconds), "--warm-up", "0"]
    calls = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["calls"]
    return float(calls[workload]["per_s"])


def main(argv: list[str] | None = None) -> None:
    """Print a line for each load."""
    parser = argparse.ArgumentParser(prog="python -m bench rights", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=3.0)
    parser.add_argument("--loads", nargs="+", default=LOADS, choices=LOADS)
    options = parser.parse_args(argv)
    with running_cluster(has_tls=True) as cluster:
        assert cluster.certificates is not None
        certs, pd = cluster.certificates.directory, Pd(cluster.url)
        create_client(certs, "app")
        url = f"{cluster.plan.pd_address}/?ca={certs}/ca.crt&cert={certs}/client.app.crt&key={certs}/client.app.key"
        pd.post("/rights/grant", {"name": "app", "prefixes": [prefix.hex() for prefix in PREFIXES], "write": True})
        print(f"{'load':8}{'off /s':>10}{'on /s':>10}{'ratio':>7}{'off CPU us':>12}{'on CPU us':>11}{'ratio':>7}")
        for workload in options.loads:
            runs: dict[str, list[tuple[float, float]]] = {"disable": [], "enable": []}
            for number in range(options.rounds):
                for order in sorted(runs, reverse=bool(number % 2)):
                    pd.post(f"/rights/{order}", {})
                    runs[order].append(load(cluster, f"flaredb://{url}", workload, options.seconds))
            line = f"{workload:8}"
            for figure, form in enumerate(("{:10,.0f}{:10,.0f}{:7.2f}", "{:12.1f}{:11.1f}{:7.2f}")):
                off, on = ([run[figure] for run in side] for side in runs.values())
                ratio = statistics.median(new / old for old, new in zip(off, on, strict=True))
                line += form.format(statistics.median(off), statistics.median(on), ratio)
            print(line, flush=True)
