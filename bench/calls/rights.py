"""What rights by prefix cost: ``python -m bench rights [--rounds 7] [--seconds 3]``.

One cluster of three stores with TLS takes the same loads, with rights off and on in turns. Told are
medians, and the medians of the rounds' ratios. The client's own cost hides some of the stores', so their CPU time for a
call is told too.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import statistics
import subprocess
import sys
import time
from functools import partial

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, in_turns, median_ratio

from flaredb import aio
from flaredb.security.certificates import create_client

LOADS = ("put", "get", "scan", "txn")
CALLERS = 64
PREFIXES = (b"flaredb-bench/", b"a/", b"b/", b"c/")


def load(cluster: FlareCluster, url: str, workload: str, seconds: float) -> tuple[float, float]:
    """Calls per second, and the stores' microseconds of CPU for each."""
    before_s = cluster.cpu_s()
    per_s = asyncio.run(transactions(url, seconds)) if workload == "txn" else raw_calls(url, workload, seconds)
    return per_s, (cluster.cpu_s() - before_s) / (per_s * seconds) * 1e6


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
    command = [sys.executable, "-m", "flaredb", "bench", workload, "--data", "raw", "--pd", url, "--output", "json"]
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
    with FlareCluster(has_tls=True) as cluster:
        assert cluster.local.certificates is not None
        certs, pd = cluster.local.certificates.directory, cluster.pd
        create_client(certs, "app")
        url = f"{cluster.pd_address}/?ca={certs}/ca.crt&cert={certs}/client.app.crt&key={certs}/client.app.key"
        pd.post("/rights/grant", {"name": "app", "prefixes": [prefix.hex() for prefix in PREFIXES], "write": True})

        def run(workload: str, order: str) -> tuple[float, float]:
            pd.post(f"/rights/{order}", {})
            return load(cluster, f"flaredb://{url}", workload, options.seconds)

        rates = "off /s:>10,.0f", "on /s:>10,.0f", "ratio:>7.2f"
        table = Table("load:<8", *rates, "off CPU us:>12.1f", "on CPU us:>11.1f", "ratio:>7.2f")
        table.print_head()
        for workload in options.loads:
            runs, cells = in_turns(("disable", "enable"), options.rounds, partial(run, workload)), []
            for figure in (0, 1):
                off, on = ([each[figure] for each in side] for side in runs.values())
                cells += [statistics.median(off), statistics.median(on), median_ratio(on, off)]
            table.print_row(workload, *cells)
