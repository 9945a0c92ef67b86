"""A loaded database grows from three stores to six: its throughput before and after.

    python -m bench spread [--work WORK ...] [--share 0.12] [--patience 1] [--data-dir DIR]

gets, puts      one of 20,000 keys, with a value of 128 bytes
transfers       two of these keys are read and written
inserts         a table's records get ascending numbers, and have a unique and an ordered index
orders-tenants  the application of ``python -m bench orders``, with a view for each warehouse
orders-tables   the same with tables that all warehouses share

Each store gets the same share of a core, by a control group of its own, so that two cores carry six stores, PD and the
client. That needs Linux and root. Each workload has a new cluster with one region and PD's default settings, and PD is
given no order. A rate is measured once PD has done nothing for a while, or when the workload's time is up.
The application runs for a fixed time, and is compared with a control cluster that keeps its three stores.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from itertools import count

import uvloop
from bench.calls.database import VALUE, Operation, single_call, transfer
from bench.calls.tables import Issue, issue
from bench.calls.transactions import KEYS, key_of
from bench.harness.machine import cpu_seconds
from bench.harness.move_rig import MoveRig
from bench.scaling.cpu_shares import CpuShares, NoControlGroups
from bench.scaling.spread_orders import LAYOUTS, PERIOD_S, Comparison

import flaredb
from flaredb import aio

STORES = 3, 6
SIZE, TENANTS_SIZE = (0.12, 12), (0.08, 8)
"""A store's share of a core, and the warehouses. Tenants keep all nine stores of both clusters busy. At the larger size
that fills two cores, and PD spreads no load on a machine without idle time."""

REST_S = 35
"""Longer than PD takes from one step to the next."""

MEASURED_S = 15
"""The last seconds of a phase give its rate."""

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
SCHEDULE = {"max-store-down-time": "30m", "split-merge-interval": "2m"}


@dataclass(frozen=True, slots=True)
class Work:
    """How many calls wait at any time, and the most seconds with three stores and with six."""

    at_once: int
    seconds: tuple[int, int]


WORKS = {
    "gets": Work(1_024, (80, 140)),
    "puts": Work(256, (40, 130)),
    "transfers": Work(192, (30, 70)),
    "inserts": Work(192, (30, 70)),
}


@dataclass(frozen=True, slots=True)
class Moment:
    """Counters at some time."""

    at_s: float
    done: int
    client_s: float
    stores_s: list[float]


class Bench:
    """One cluster under one workload."""

    def __init__(self, rig: MoveRig, shares: CpuShares, arguments: argparse.Namespace) -> None:
        self._rig = rig
        self._shares = shares
        self._arguments = arguments
        self._done = 0
        self._failures: Counter[str] = Counter()

    async def run(self, name: str) -> None:
        """Print both phases, and their ratio."""
        rig, work, began_s = self._rig, WORKS[name], time.time()
        async with aio.open(f"flaredb://{rig.pd_address}", timeout=60) as db, asyncio.TaskGroup() as tasks:
            operation = await prepare(db, name)
            for store in rig.local.stores:
                self._shares.limit(store.child.pid)
            callers = [tasks.create_task(self._call(operation)) for _ in range(work.at_once)]
            before = await self._phase(name, work.seconds[0])
            await grow(rig, self._shares)
            after = await self._phase(name, work.seconds[1])
            print(f"{name}: {after / max(before, 1):.2f} times as many")
            print(f"  operators: {self._operators(began_s) or 'none'}; failed calls: {dict(self._failures) or 'none'}")
            for running in rig.pd.get("/operators"):
                print(f"  still running: {running}")
            idlest = min(rig.pd.stores(), key=lambda store: (store.leaders, store.regions))
            print(f"  {rig.pd.get(f'/why/store/{idlest.id}')['why']}", flush=True)
            for caller in callers:
                caller.cancel()

    async def _call(self, operation: Operation) -> None:
        while True:
            try:
                await operation()
            except flaredb.FlareDBError as error:
                self._failures[type(error).__name__] += 1
            else:
                self._done += 1

    async def _phase(self, name: str, seconds: float) -> float:
        """Wait until PD rests or the time is up, print a line, and return the rate."""
        moments, ended = [self._moment()], None
        began_s = changed_s = now_s = moments[0].at_s
        while (
            now_s - changed_s < REST_S * self._arguments.patience
            and now_s - began_s < seconds * self._arguments.patience
        ):
            await asyncio.sleep(1)
            moments.append(self._moment())
            now_s = moments[-1].at_s
            last, ended = ended, await asyncio.to_thread(self._rig.operators)
            if (last is not None and last != ended) or await asyncio.to_thread(self._rig.pd.get, "/operators"):
                changed_s = now_s
        first = next(moment for moment in moments if moment.at_s >= now_s - MEASURED_S or moment is moments[-2])
        last_moment, took_s = moments[-1], now_s - first.at_s
        rate = (last_moment.done - first.done) / took_s
        used = (
            (after - before) / took_s / self._shares.share
            for before, after in zip(first.stores_s, last_moment.stores_s, strict=True)
        )
        print(
            f"{name}, {len(first.stores_s)} stores: {rate:,.0f} a second in {len(self._rig.regions())} regions; "
            f"PD's last step after {changed_s - began_s:.0f} s of {now_s - began_s:.0f} s\n"
            f"  stores use {' '.join(f'{each:.0%}' for each in used)} of their shares, "
            f"the client {(last_moment.client_s - first.client_s) / took_s:.0%} of a core",
            flush=True,
        )
        return rate

    def _moment(self) -> Moment:
        stores_s = [cpu_seconds([store.child.pid]) for store in self._rig.local.stores]
        return Moment(time.monotonic(), self._done, time.process_time(), stores_s)

    def _operators(self, since_s: float) -> dict[str, int]:
        lines = (line for _, line in self._rig.log_lines(since_s) if line.event == "operator ended: success")
        return dict(Counter(line.fields["operator"] for line in lines))


async def grow(rig: MoveRig, shares: CpuShares) -> None:
    """Add the stores. Each has its share from its start, or its first report would offer PD a whole core."""
    stores = rig.local.stores
    for known in range(*STORES):
        adding = asyncio.create_task(asyncio.to_thread(rig.add_store))
        while not (pids := [store.child.pid for store in stores[known:] if store.child.pid]) and not adding.done():
            await asyncio.sleep(0.005)
        for pid in pids:
            shares.limit(pid)
        await adding


async def prepare(db: aio.Database, name: str) -> Operation:
    """Fill the database for a workload, and return its call."""
    if name == "inserts":
        issues = db.table(
            "issues",
            Issue,
            key=("project", "number"),
            indexes={"slug": flaredb.Unique("slug"), "by_state": ("project", "state", "created")},
        )
        numbers = count()
        await issues.build_indexes()
        return lambda: issues.insert(issue(next(numbers)))
    for first in range(0, KEYS, 1_000):
        await db.put_many({key_of(number): VALUE for number in range(first, first + 1_000)})
    return transfer(db, "transfer", "serializable") if name == "transfers" else single_call(db, name.removesuffix("s"))


def _cluster(data_dir: str | None) -> MoveRig:
    return MoveRig(STORES[0], data_dir=data_dir, config=CONFIG, schedule=SCHEDULE)


def _measure(name: str, arguments: argparse.Namespace) -> None:
    share, warehouses = TENANTS_SIZE if name == "orders-tenants" else SIZE
    with closing(CpuShares(arguments.share or share)) as shares, _cluster(arguments.data_dir) as rig:
        if name in WORKS:
            uvloop.run(Bench(rig, shares, arguments).run(name))
            return
        with _cluster(arguments.data_dir) as control:
            comparison = Comparison(rig, control, shares, arguments.patience)
            warehouses = arguments.warehouses or warehouses
            comparison.run(name, warehouses, arguments.periods, lambda: uvloop.run(grow(rig, shares)))


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--work", nargs="+", choices=[*WORKS, *LAYOUTS], default=[*WORKS, *LAYOUTS])
    parser.add_argument("--warehouses", type=int, help="each has two worker processes; 12, or 8 for orders-tenants")
    parser.add_argument(
        "--periods",
        type=int,
        nargs=2,
        default=[4, 12],
        metavar=("THREE", "SIX"),
        help=f"the application runs so many times {PERIOD_S} s with three stores, and with six",
    )
    parser.add_argument("--share", type=float, help="of a core for each store; 0.12, or 0.08 for orders-tenants")
    parser.add_argument("--patience", type=float, default=1.0, help="multiplies the times to wait for PD")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    arguments = parser.parse_args(argv)
    if not (arguments.share is None or 0.05 <= arguments.share <= 1) or not arguments.patience > 0:
        parser.error("--share must be from 0.05 to 1, and --patience more than 0")
    if any(each is not None and each <= 0 for each in (arguments.warehouses, *arguments.periods)):
        parser.error("--warehouses and --periods must be above 0")
    try:
        for name in arguments.work:
            _measure(name, arguments)
    except* NoControlGroups as errors:
        raise SystemExit(str(errors.exceptions[0])) from None


if __name__ == "__main__":
    main()
