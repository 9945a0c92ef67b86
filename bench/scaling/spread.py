"""A loaded database grows from three stores to more, beside a control cluster that keeps its three.

    python -m bench spread [--work WORK ...] [--stores 12 --hosts 3]

gets, puts      one of 20,000 keys, with a value of 128 bytes
transfers       two of these keys are read and written
pages           20 records of one table, from a random key on
inserts         into one table with a unique and an ordered index; the key and the indexed fields are random
appends         the same with an ascending key and time
orders-tenants  the application of ``python -m bench orders``, with a view for each warehouse
orders-tables   the same with tables that all warehouses share

Each store and each PD gets the same share of a core, by a control group of its own, so that two cores carry them all
and the clients. That needs Linux and root; on a large machine, use --unlimited. Each client has one call at a time.
Both clusters run at the same time, so a change in the machine's speed affects them alike. They start with one region
and PD's default settings, and PD is given no order. A run ends when neither PD has split or copied a region for four
periods.
"""

import argparse
import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from bench.applications.orders import Side, check_books, load
from bench.applications.workers import SOURCE
from bench.calls.database import KEYS, key_of
from bench.harness.demo import pause
from bench.harness.move_rig import MoveRig
from bench.scaling.cpu_shares import SHARE_MIN, CpuShares, NoControlGroups
from bench.scaling.spread_calls import Callers
from bench.scaling.spread_periods import Period, has_settled, observe, print_phase, print_scheduling

from flaredb.model.keys import encode_memcomparable
from flaredb.server.settings.toml_file import merge

FIRST_STORES = 3
WORKERS_PER_WAREHOUSE = 2

CONFIG = {
    "coprocessor": {"region-split-size": "1GiB"},
    "server": {"idle-poll": "0s"},
    "raftstore": {
        "raft-base-tick-interval": "250ms",
        "pd-heartbeat-tick-interval": "60s",
        "pd-store-heartbeat-tick-interval": "5s",
        "max-peer-down-duration": "10m",
        "abnormal-leader-missing-duration": "10m",
    },
}
LATE_ELECTIONS = {
    "raftstore": {
        "raft-election-timeout-ticks": 30,
        "raft-min-election-timeout-ticks": 30,
        "raft-max-election-timeout-ticks": 40,
    }
}
"""With hundreds of calls in one region, a step of a throttled store takes seconds."""

SCHEDULE = {"max-store-down-time": "30m", "split-merge-interval": "2m"}
STILL = {f"{kind}-schedule-limit": 0 for kind in ("leader", "region", "merge")}


@dataclass(frozen=True, slots=True)
class Work:
    """The defaults of a workload. ``cores``: for the stores of both clusters together. With PD and the clients they
    leave some of two cores idle, because PD spreads no load on a machine without idle time."""

    cores: float
    period_s: int = 10
    clients: int = 0
    """For each store. A table gets few, because each client reads its
    definition about once a second, which weighs twenty times as much on a twentieth of a core."""

    warehouses: int = 0


WORKS = {
    "gets": Work(0.75, clients=12),
    "puts": Work(0.975, clients=8),
    "transfers": Work(0.9, clients=16),
    "pages": Work(0.75, clients=4),
    "inserts": Work(0.975, clients=4),
    "appends": Work(0.9, clients=8),
    "orders-tenants": Work(0.72, 15, warehouses=8),
    "orders-tables": Work(1.08, 15, warehouses=12),
}


def even_cluster(stores: int, regions: int, data_dir: str | None, hosts: int = 0) -> MoveRig:
    """A cluster whose regions have equal parts of the keys, and go to the stores in turn. PD changes none of them."""
    bounds = [f"hex:{encode_memcomparable(key_of(KEYS * at // regions)).hex()}" for at in range(1, regions)]
    return MoveRig(stores, bounds, data_dir, CONFIG, schedule=SCHEDULE | STILL, hosts=hosts)


@patch("flaredb.local.cluster.QUICK_PD", {})  # the short ticks of a demo would take much of PD's share
def _cluster(work: str, last_stores: int, arguments: argparse.Namespace) -> MoveRig:
    if arguments.even:
        return even_cluster(last_stores, arguments.even * last_stores, arguments.data_dir, arguments.hosts)
    config = merge(CONFIG, LATE_ELECTIONS) if WORKS[work].clients else CONFIG
    return MoveRig(FIRST_STORES, (), arguments.data_dir, config, schedule=SCHEDULE, hosts=arguments.hosts)


def _grow(rig: MoveRig, stores: int, shares: CpuShares) -> None:
    """Add the stores at once. Each has its share from its start, or its first report would offer PD a whole core."""
    with ThreadPoolExecutor(stores) as threads:
        starts = []
        for known in range(len(rig.stores), stores):
            starts.append(threads.submit(rig.add_store))
            while not any(rig.pids[known:]) and not starts[-1].done():
                pause(0.005)
            for pid in filter(None, rig.pids[known:]):
                shares.limit(pid)
        for start in starts:
            start.result()


def _clients(
    stack: ExitStack, name: str, url: str, work: str, stores: int, arguments: argparse.Namespace
) -> Side | Callers:
    if WORKS[work].clients:
        return Callers(stack, name, url, work, arguments.clients or WORKS[work].clients * stores)
    layout, warehouses = work.removeprefix("orders-"), arguments.warehouses or WORKS[work].warehouses
    return Side(stack, name, SOURCE, WORKERS_PER_WAREHOUSE * warehouses, url=url, layout=layout, warehouses=warehouses)


def _measure(work: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Print the figures of one workload, and return its periods."""
    usual = 1.0 if arguments.unlimited else max(WORKS[work].cores / (FIRST_STORES + arguments.stores), SHARE_MIN)
    share = arguments.share or usual
    counts, period_s = arguments.periods, WORKS[work].period_s * arguments.patience
    with closing(CpuShares(None if arguments.unlimited else share)) as shares, ExitStack() as stack:
        clusters = []
        for name, stores in ("growing", arguments.stores), ("control", FIRST_STORES):
            rig = stack.enter_context(_cluster(work, stores, arguments))
            clusters.append((rig, _clients(stack, name, rig.url, work, stores, arguments)))
        shops = [side for _, side in clusters if isinstance(side, Side)]
        load(shops)
        began_s = time.time()
        for rig, side in clusters:
            for pid in rig.all_pids:
                shares.limit(pid)
            side.start()
        before = [observe(clusters, share, period_s) for _ in range(counts[0])]
        _grow(clusters[0][0], arguments.stores, shares)
        after: list[Period] = []
        while len(after) < counts[1] and not has_settled(after):
            after.append(observe(clusters, share, period_s))
        if not shops:  # the application's last calls count in its table of latencies
            shares.lift()
        for _, side in clusters:
            side.stop()
            for period in before + after:
                period.states[side.name].rate = side.rate(period.from_s, period.to_s)
        print(f"{work}, every {period_s:g} s: calls a second, regions, and the use of {share:.3g} cores by PD | stores")
        for phase in before, after:
            print_phase(work, phase)
        if not has_settled(after):
            print("  PD had not settled; more --periods may give another result")
        for rig, side in clusters:
            side.print_calls()
            print_scheduling(side.name, rig, began_s)
        shares.lift()
        check_books(shops)
        print(f"{work}: the books balance" if shops else "", flush=True)
    return {"share": share, "before": list(map(asdict, before)), "after": list(map(asdict, after))}


def _parse(argv: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--work", nargs="+", choices=list(WORKS), default=list(WORKS))
    parser.add_argument("--stores", type=int, default=6, help="the cluster grows to so many")
    parser.add_argument("--hosts", type=int, default=0, help="the stores get so many host labels in turn")
    parser.add_argument("--clients", "--in-flight", type=int, help="equal totals, not an equal number for each store")
    parser.add_argument("--warehouses", type=int, help="each has two worker processes; 12, or 8 for orders-tenants")
    parser.add_argument(
        "--periods",
        type=int,
        nargs=2,
        metavar=("BEFORE", "AFTER"),
        default=(1, 14),
        help="so many of 10 s (15 s for the application) pass before the stores are added, and at most so many after",
    )
    limits = parser.add_mutually_exclusive_group()
    limits.add_argument("--share", type=float, help="of a core for a store or PD; by default, what two cores carry")
    limits.add_argument("--unlimited", action="store_true", help="set no limits, where each process can have a core")
    parser.add_argument("--patience", type=float, default=1.0, help="multiplies the length of a period")
    parser.add_argument(
        "--even",
        type=int,
        metavar="REGIONS",
        help="measure an even spread instead of PD's: all stores run from the start, and each leads so many regions",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="save the figures of every period")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    arguments = parser.parse_args(argv)
    if not (arguments.share is None or SHARE_MIN <= arguments.share <= 1) or not arguments.patience > 0:
        parser.error(f"--share must be from {SHARE_MIN} to 1, and --patience more than 0")
    counts = arguments.warehouses, arguments.clients, arguments.even, *arguments.periods
    if any(each is not None and each <= 0 for each in counts):
        parser.error("--warehouses, --clients, --even and --periods must be above 0")
    if arguments.stores < FIRST_STORES or arguments.hosts < 0:
        parser.error(f"--stores must be at least {FIRST_STORES}, and --hosts at least 0")
    if arguments.even and not set(arguments.work) <= {"gets", "puts", "transfers"}:
        parser.error("--even needs --work with gets, puts or transfers")
    if arguments.json and not arguments.json.parent.is_dir():
        parser.error(f"--json: there is no directory {arguments.json.parent}")
    return arguments


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    arguments, found = _parse(argv), {}
    try:
        for work in arguments.work:
            found[work] = _measure(work, arguments)
            if arguments.json:
                arguments.json.write_text(json.dumps(found), encoding="utf-8")
    except NoControlGroups as error:
        raise SystemExit(str(error)) from None


if __name__ == "__main__":
    main()
