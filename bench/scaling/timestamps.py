"""What many clients lose if PD has only a small share of a core: python -m bench timestamps [--work WORK ...].

puts          one of 20,000 keys
transactions  one get and two puts

Three stores with default settings and no limit stand for a cluster that is many times as large as this PD. Each client
has one call at a time. PD runs free, limited and free again. The limit is a control group, which needs Linux and root.
"""

from __future__ import annotations

import argparse
import time
from contextlib import ExitStack, closing

from bench.harness.demo import pause
from bench.harness.flare_cluster import FlareCluster
from bench.harness.machine import cpu_seconds
from bench.harness.reporting import Table
from bench.scaling.cpu_shares import SHARE_MIN, CpuShares, NoControlGroups
from bench.scaling.spread_calls import Callers

WORKS = ("puts", "transactions")
TABLE = Table("PD:<9", "per s:>8,.0f", "PD's cores:>12.3f", "us a call, PD:>15,.0f", "stores:>8,.0f", "clients:>9,.0f")


def _measure(work: str, given: argparse.Namespace) -> None:
    with closing(CpuShares(given.share)) as shares, ExitStack() as stack:
        cluster = stack.enter_context(FlareCluster(has_defaults=True, data_dir=given.data_dir))
        cluster.hold_still()
        callers = Callers(stack, work, cluster.url, work, given.clients)
        groups, phases = ([cluster.local.pd.pid], cluster.pids, [worker.pid for worker in callers.workers]), []
        callers.start()
        for name in "free", "limited", "free":
            if name == "limited":
                shares.limit(cluster.local.pd.pid)
            pause(given.seconds / 2)
            from_s, before = time.monotonic(), list(map(cpu_seconds, groups))
            pause(given.seconds)
            used = [cpu_seconds(pids) - was for pids, was in zip(groups, before, strict=True)]
            phases.append((name, from_s, time.monotonic(), used))
            shares.lift()
        callers.stop()
    TABLE.print_head()
    rates = []
    for name, from_s, to_s, used in phases:
        rates.append(rate := callers.rate(from_s, to_s))
        cores = [each / (to_s - from_s) for each in used]
        TABLE.print_row(name, rate, cores[0], *(each / rate * 1e6 for each in cores if rate))
    callers.print_calls()
    if free := (rates[0] + rates[2]) / 2:
        print(f"{work}: with {given.share:g} of a core for PD, {rates[1] / free:.2f} of the rate\n")


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--work", nargs="+", choices=WORKS, default=WORKS)
    parser.add_argument("--clients", type=int, default=128)
    parser.add_argument("--share", type=float, default=SHARE_MIN, help="of a core for PD, while it is limited")
    parser.add_argument("--seconds", type=float, default=6, help="of each measurement; half as many pass before it")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    given = parser.parse_args(argv)
    if not (SHARE_MIN <= given.share <= 1 and given.clients > 0 and given.seconds > 0):
        parser.error(f"--share must be from {SHARE_MIN} to 1, and --clients and --seconds above 0")
    try:
        for work in given.work:
            _measure(work, given)
    except NoControlGroups as error:
        raise SystemExit(str(error)) from None
