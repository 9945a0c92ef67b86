"""A database's single calls beside raw calls and etcd, and the price of serializability: ``python -m bench database``.

get, put    one of 20,000 keys with a value of 128 bytes
transfer    two accounts are read and written
with a fee  a transfer that also reads a key which it does not write, so that a serializable commit validates it

Three stores, three regions for each kind of data, one asyncio client. The sides of a row take turns, and each ratio is
the median of those of the rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

import uvloop
from bench.calls.transactions import KEYS, key_of, split_keys
from bench.harness.etcd_client import EtcdByBytes
from bench.harness.etcd_cluster import EtcdCluster, etcd_binary
from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, call_figures, median_ratio, summary, turn_order

from flaredb import aio

TABLE = Table("work:<18", "side:<14", "per s:>9,.0f", "p50 ms:>9.2f", "max ms:>9.1f", "ratio:>8.2f")
VALUE = b"0" * 128
Operation = Callable[[], Awaitable[Any]]


def single_call(db: Any, work: str) -> Operation:
    """A get or a put of a random key."""
    if work == "get":
        return lambda: db.get(key_of(random.randrange(KEYS)))
    return lambda: db.put(key_of(random.randrange(KEYS)), VALUE)


def transfer(db: aio.Database, work: str, isolation: Any) -> Operation:
    """A transfer between two random accounts."""

    async def move(txn: aio.Transaction) -> None:
        keys = [key_of(number) for number in random.sample(range(KEYS), 2)]
        source, target, *_ = await txn.get_many(keys if work == "transfer" else [*keys, b"fee"])
        await txn.put_many({keys[0]: b"%d" % (int(source or 0) - 1), keys[1]: b"%d" % (int(target or 0) + 1)})

    return lambda: db.run_transaction(move, isolation=isolation)


async def measure(operation: Operation, at_once: int, seconds: float) -> dict[str, float]:
    """Operations per second, and their latency."""
    took: list[float] = []
    began = time.perf_counter()

    async def work() -> None:
        while (started := time.perf_counter()) < began + seconds:
            await operation()
            took.append(time.perf_counter() - started)

    await asyncio.gather(*(work() for _ in range(at_once)))
    return call_figures(took, time.perf_counter() - began)


async def compare(name: str, sides: dict[str, Operation], at_once: int, arguments: argparse.Namespace) -> None:
    """Print a line for each side. The ratio is the first side's rate divided by that side's."""
    runs: dict[str, list[dict[str, float]]] = {side: [] for side in sides}
    for number in range(arguments.rounds):
        for side in turn_order(sides, number):
            runs[side].append(await measure(sides[side], at_once, arguments.seconds))
    for side, own in runs.items():
        found, ratio = summary(own), median_ratio(next(iter(runs.values())), own, "per_s")
        TABLE.print_row(f"{name}, {at_once}", side, found["per_s"], found["p50_ms"], found["max_ms"], ratio)


async def run(pd_address: str, etcd_address: str | None, arguments: argparse.Namespace) -> None:
    """Fill all sides, and print the table."""
    async with AsyncExitStack() as open_:
        db = await open_.enter_async_context(aio.open(f"flaredb://{pd_address}", timeout=30))
        clients: dict[str, Any] = {"database": db}
        clients["raw"] = await open_.enter_async_context(aio.connect(pd_address, timeout=30))
        if etcd_address is not None:
            clients["etcd"] = EtcdByBytes(etcd_address)
            open_.push_async_callback(clients["etcd"].close)
        for client in clients.values():
            for first in range(0, KEYS, 1000):
                await asyncio.gather(*(client.put(key_of(number), VALUE) for number in range(first, first + 1000)))
        TABLE.print_head()
        for work in arguments.work:
            if work in ("get", "put"):
                sides = {side: single_call(client, work) for side, client in clients.items()}
            else:
                sides = {side: transfer(db, work, side) for side in ("serializable", "snapshot")}
            for at_once in (1, 256 if work in ("get", "put") else 64):
                await compare(work, sides, at_once, arguments)


def main(argv: list[str] | None = None) -> None:
    """Start the clusters, and compare."""
    works = ["get", "put", "transfer", "with a fee"]
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=1.5)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--work", nargs="+", choices=works, default=works)
    parser.add_argument("--no-etcd", action="store_true")
    arguments = parser.parse_args(argv)
    binary = None if arguments.no_etcd else etcd_binary()
    with ExitStack() as open_:
        cluster = open_.enter_context(FlareCluster(split_keys=split_keys()))
        directory = Path(open_.enter_context(tempfile.TemporaryDirectory()))
        etcd = open_.enter_context(EtcdCluster(directory, binary)) if binary else None
        uvloop.run(run(cluster.pd_address, etcd.leader_address if etcd else None, arguments))
