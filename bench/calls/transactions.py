"""Transactions beside etcd's, on one machine: ``python -m bench transactions``.

transfer   two random accounts out of 20,000 are read and written, 1 and 64 at once
contended  the same out of 200, 32 at once; a call lasts until one of its attempts has committed
hot        16 pessimistic transactions at once add to one counter
queue      a take from a queue after 40,000 jobs, against the first (`python -m bench deleted` has more cases)
Only with --work: put and get (one key with 128 bytes), scan (10,000 keys, as of one moment that all scans share).

Each measurement runs in a process of its own: so many coroutines, each with one transaction after the other. FlareDB is
three stores, set up as the demo; its transactions are in three regions, so two transfers in three go over two of them.
The ratio is that to etcd's rate with a client in the same language.

1pc       flaredb.aio.open as it is: one-phase commit where one region has all keys, else an asynchronous commit
etcd      grpc.aio with hand-made bytes (etcd_client.py); a transfer is two gets and a Txn that compares both values
go        TiKV's client-go as it is, in two phases (interop/go/transfers); this and the next two only if Go is installed
go-async  client-go with one-phase and asynchronous commits
go-etcd   etcd's Go client: a Txn that reads both, and one that compares their revisions
Only with --side: async (no one-phase commit), 2pc (two phases always), raw (db.put; a transfer is a loop of
compare-and-swap for each account, which is not atomic).
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness.etcd_client import EtcdByBytes
from bench.harness.etcd_cluster import EtcdCluster, etcd_binary
from bench.harness.flare_cluster import FlareCluster
from bench.harness.machine import cpu_seconds
from bench.harness.reporting import Table, call_figures, in_turns, median_ratio, summary

from flaredb.model.keys import encode_memcomparable

KEYS = 20_000
CONTENDED_KEYS = 200
JOBS = 40_000
VALUE = b"0" * 128
AT_ONCE = {"transfer": (1, 64), "contended": (32,), "hot": (16,), "put": (1, 64), "get": (1, 64), "scan": (1,)}
DEFAULT_WORK = ("transfer", "contended", "hot", "queue")
READS = ("get", "scan")
ROWS_OF_A_SCAN = 10_000
OPTIONS: dict[str, dict[str, Any]] = {
    "1pc": {},
    "async": {"one_phase_commit": False},
    "2pc": {"one_phase_commit": False, "async_commit": False},
}
GO_SIDES = ("go", "go-async", "go-etcd")
SIDES = (*OPTIONS, "raw", "etcd", *GO_SIDES)
DEFAULT_SIDES = ("1pc", "etcd", *GO_SIDES)
TABLE = Table(
    "work:<16",
    "side:<10",
    "per s:>9,.0f",
    "ratio:>7.2f",
    "p50 ms:>9.2f",
    "p99 ms:>9.2f",
    "max ms:>9.1f",
    "server CPU ms:>15.2f",
)
_PYTHON = (sys.executable, "-m", "bench.calls.transactions")
Operation = Callable[[random.Random], Awaitable[Any]]


def key_of(number: int) -> bytes:
    """The key of an account."""
    return b"key-%012d" % number


def accounts_of(work: str) -> range:
    """The numbers of the accounts, spread over all regions."""
    return range(0, KEYS, KEYS // CONTENDED_KEYS if work == "contended" else 1)


def bounds() -> list[bytes]:
    """The keys that divide the accounts into three equal parts."""
    return [key_of(KEYS * number // 3) for number in (1, 2)]


def split_keys() -> list[str]:
    """Bounds of three regions for raw keys, and of three for those of transactions, which are encoded."""
    return [f"hex:{key.hex()}" for key in (*bounds(), *map(encode_memcomparable, bounds()))]


def operation_of(db: Any, side: str, work: str) -> Operation:
    """One operation of ``work`` with the client of a side."""
    accounts = accounts_of(work)

    async def put(rng: random.Random) -> None:
        await db.put(key_of(rng.randrange(KEYS)), VALUE)

    async def transfer_txn(rng: random.Random) -> None:
        keys = [key_of(number) for number in rng.sample(accounts, 2)]

        async def work(txn: Any) -> None:
            source, target = await txn.get_many(keys)
            await txn.put(keys[0], b"%d" % (int(source or 0) - 1))
            await txn.put(keys[1], b"%d" % (int(target or 0) + 1))

        await db.run_transaction(work)

    async def add(txn: Any) -> None:
        await txn.put(b"counter", b"%d" % (int(await txn.get_for_update(b"counter") or 0) + 1))

    async def transfer_raw(rng: random.Random) -> None:
        for number, change in zip(rng.sample(accounts, 2), (-1, 1), strict=True):
            key = key_of(number)
            value = await db.get(key)
            while not (result := await db.compare_and_swap(key, value, b"%d" % (int(value or 0) + change))):
                value = result.previous

    async def transfer_etcd(rng: random.Random) -> None:
        keys = [key_of(number) for number in rng.sample(accounts, 2)]
        while True:
            found = await asyncio.gather(*map(db.get, keys))
            wanted = [b"%d" % (int(value or 0) + change) for value, change in zip(found, (-1, 1), strict=True)]
            if await db.swap_all([*zip(keys, found, wanted, strict=True)]):
                return

    async def get(rng: random.Random) -> None:
        await db.get(key_of(rng.randrange(KEYS)))

    async def scan(rng: random.Random) -> None:
        first = rng.randrange(KEYS - ROWS_OF_A_SCAN)
        rows = (db if side == "raw" else moment).scan(key_of(first), key_of(first + ROWS_OF_A_SCAN))
        if sum([1 async for _ in rows]) != ROWS_OF_A_SCAN:
            raise AssertionError("a scan missed rows")

    if work == "scan":
        moment: Any = db.snapshot() if side in OPTIONS else None
        return scan
    if work == "hot":
        return lambda _rng: db.run_transaction(add, pessimistic=True)
    if work in ("put", "get"):
        return put if work == "put" else get
    return {"raw": transfer_raw, "etcd": transfer_etcd}.get(side, transfer_txn)


async def fill(db: Any, side: str) -> None:
    """Write all accounts, so that reads find them."""
    for first in range(0, KEYS, 1000):
        rows = {key_of(number): VALUE for number in range(first, first + 1000)}
        if side == "etcd":
            await asyncio.gather(*(db.put(key, value) for key, value in rows.items()))
        else:
            await db.put_many(rows)


async def run_one(arguments: argparse.Namespace) -> dict[str, float]:
    """One measurement, in this process: transactions per second, and their latency."""
    from flaredb import ClientOptions, aio

    side = (arguments.side or DEFAULT_SIDES)[0]
    if side == "etcd":
        db: Any = EtcdByBytes(arguments.address)
    elif side == "raw":
        db = aio.connect(arguments.address, timeout=30)
    else:
        db = aio.open(f"flaredb://{arguments.address}", timeout=30, options=ClientOptions(**OPTIONS[side]))
    if arguments.fill:
        await fill(db, side)
        await db.close()
        return {}
    operation = operation_of(db, side, (arguments.work or DEFAULT_WORK)[0])
    begin = time.perf_counter() + arguments.warm_up
    end = begin + arguments.seconds
    took: list[float] = []

    async def worker(number: int) -> None:
        rng = random.Random(number)
        while (started := time.perf_counter()) < end:
            await operation(rng)
            if (ended := time.perf_counter()) >= begin:
                took.append(ended - started)

    await asyncio.gather(*(worker(number) for number in range(arguments.at_once or 1)))
    seconds = time.perf_counter() - begin
    await db.close()
    return call_figures(took, seconds)


def can_do(side: str, work: str) -> bool:
    """The ways to commit are alike for reads, a scan of etcd would be one answer, and only transactions lock."""
    if side in GO_SIDES:
        return work == "transfer"
    if work in READS:
        return side in ("1pc", "raw") or (side, work) == ("etcd", "get")
    return work != "hot" or side in OPTIONS


def build_go(directory: Path) -> str | None:
    """The path of the program with the Go clients; None without Go."""
    go, program = shutil.which("go"), str(directory / "transfers")
    if go is None:
        return None
    subprocess.run(
        [go, "build", "-o", program, "./transfers"], cwd=Path(__file__).parents[2] / "interop/go", check=True
    )
    return program


def fill_at(address: str, side: str) -> None:
    """Write all accounts, in a process of its own."""
    subprocess.run([*_PYTHON, "--address", address, "--side", side, "--fill"], check=True, stdout=subprocess.DEVNULL)


def measure(
    go: str | None, side: str, work: str, at_once: int, address: str, pids: list[int], arguments: argparse.Namespace
) -> dict[str, float]:
    """One measurement in a process of its own, with the CPU time that the servers used for each transaction."""
    command = [str(go)] if side in GO_SIDES else [*_PYTHON, "--work", work]
    command += ["--address", address, "--side", side, "--at-once", str(at_once)]
    command += ["--seconds", str(arguments.seconds), "--warm-up", str(arguments.warm_up)]
    before = cpu_seconds(pids)
    output = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
    result: dict[str, float] = json.loads(output.splitlines()[-1])
    used = cpu_seconds(pids) - before
    result["cpu_ms"] = used / max(1, result["per_s"] * (arguments.seconds + arguments.warm_up)) * 1000
    result["operations"] = round(result["per_s"] * arguments.seconds)
    return result


def print_rows(name: str, runs: dict[str, list[dict[str, float]]]) -> None:
    """A line for each side: the medians of its rounds, and the longest call of all."""
    for side, own in runs.items():
        found, etcd = summary(own), runs.get("go-etcd" if side in GO_SIDES else "etcd")
        ratio = median_ratio(own, etcd, "per_s") if etcd and etcd is not own else ""
        TABLE.print_row(name, side, found["per_s"], ratio, *(found[f"{at}_ms"] for at in ("p50", "p99", "max", "cpu")))


def print_queue(address: str) -> None:
    """The line of the queue."""
    from bench.calls.deleted import queue_case

    import flaredb

    with flaredb.open(f"flaredb://{address}", timeout=30) as db:
        before, after = queue_case(db, "bulk", JOBS)
    new, worn = statistics.median(before), statistics.median(after)
    print(
        f"queue: a take {new:.2f} ms at first, {worn:.2f} ms after {JOBS:,} jobs: {worn / new:.2f} times; "
        f"longest {max(after):.1f} ms"
    )


def compare(arguments: argparse.Namespace) -> None:
    """The table."""
    works = arguments.work or DEFAULT_WORK
    sides = arguments.side or DEFAULT_SIDES
    binary = etcd_binary() if any(side.endswith("etcd") for side in sides) else None
    with ExitStack() as open_:
        directory = Path(open_.enter_context(tempfile.TemporaryDirectory()))
        go = build_go(directory) if "transfer" in works and set(sides) & set(GO_SIDES) else None
        sides = [side for side in sides if (go or side not in GO_SIDES) and (binary or not side.endswith("etcd"))]
        cluster = open_.enter_context(FlareCluster(split_keys=split_keys()))
        servers = {"flaredb": (cluster.pd_address, cluster.all_pids)}
        if binary:
            etcd = open_.enter_context(EtcdCluster(directory, binary))
            servers["etcd"] = etcd.leader_address, etcd.pids
        for side in ("1pc", *({"raw"} & set(sides)), *({"etcd"} & set(servers))):
            fill_at(servers.get(side, servers["flaredb"])[0], side)

        def run(side: str, work: str, at_once: int) -> dict[str, float]:
            address, pids = servers["etcd" if side.endswith("etcd") else "flaredb"]
            return measure(go, side, work, at_once, address, pids, arguments)

        TABLE.print_head()
        for work in works:
            if work == "queue":
                print_queue(cluster.pd_address)
                continue
            for at_once in [arguments.at_once] if arguments.at_once else AT_ONCE[work]:
                able = [side for side in sides if can_do(side, work)]
                runs = in_turns(able, arguments.rounds, partial(run, work=work, at_once=at_once))
                print_rows(f"{work}, {at_once}", runs)


def main(argv: list[str] | None = None) -> None:
    """Compare; with --address measure once and print a JSON line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=8.0)
    parser.add_argument("--warm-up", type=float, default=1.0)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--address", default="", help="measure once: address of PD, or of etcd")
    parser.add_argument("--side", choices=SIDES, nargs="+", help="only these")
    parser.add_argument("--work", choices=[*AT_ONCE, "queue"], nargs="+", help="only these")
    parser.add_argument("--fill", action="store_true", help="with --address: write all accounts, measure nothing")
    parser.add_argument("--at-once", type=int, help="only so many coroutines")
    arguments = parser.parse_args(argv)
    if not arguments.address:
        compare(arguments)
        return
    try:
        import uvloop

        run: Callable[..., Any] = uvloop.run
    except ImportError:
        run = asyncio.run
    print(json.dumps(run(run_one(arguments))))


if __name__ == "__main__":
    main()
