"""The load that ``make bench`` puts on the database and on etcd (compare_database.py).

get, put   one of 20,000 keys, with a value of 128 bytes
transfer   two random accounts out of 20,000 are read and written
contended  the same out of 200; a call lasts until one of its attempts has committed

Each measurement runs in its own process, in which several coroutines make one call after the other. The sides are:

1pc       flaredb.aio.open: a one-phase commit where one region has all keys, else an asynchronous commit
etcd      grpc.aio with hand-made bytes (etcd_client.py); a transfer is two gets and a Txn that compares both values
go        TiKV's client-go as it is, in two phases (interop/go/transfers); this and the next two need Go
go-async  client-go with one-phase and asynchronous commits
go-etcd   etcd's Go client: a Txn that reads both, and one that compares their revisions
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from bench.harness.etcd_client import EtcdByBytes
from bench.harness.machine import cpu_seconds
from bench.harness.reporting import call_figures

KEYS = 20_000
CONTENDED_KEYS = 200
VALUE = b"0" * 128
GO_SIDES = ("go", "go-async", "go-etcd")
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

    async def transfer_etcd(rng: random.Random) -> None:
        keys = [key_of(number) for number in rng.sample(accounts, 2)]
        while True:
            found = await asyncio.gather(*map(db.get, keys))
            wanted = [b"%d" % (int(value or 0) + change) for value, change in zip(found, (-1, 1), strict=True)]
            if await db.swap_all([*zip(keys, found, wanted, strict=True)]):
                return

    async def get(rng: random.Random) -> None:
        await db.get(key_of(rng.randrange(KEYS)))

    if work in ("put", "get"):
        return put if work == "put" else get
    return transfer_etcd if side == "etcd" else transfer_txn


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
    from flaredb import aio

    side, address = arguments.side, arguments.address
    db: Any = EtcdByBytes(address) if side == "etcd" else aio.open(f"flaredb://{address}", timeout=30)
    if arguments.fill:
        await fill(db, side)
        await db.close()
        return {}
    operation = operation_of(db, side, arguments.work)
    begin = time.perf_counter() + arguments.warm_up
    end = begin + arguments.seconds
    took: list[float] = []

    async def worker(number: int) -> None:
        rng = random.Random(number)
        while (started := time.perf_counter()) < end:
            await operation(rng)
            if (ended := time.perf_counter()) >= begin:
                took.append(ended - started)

    await asyncio.gather(*(worker(number) for number in range(arguments.at_once)))
    seconds = time.perf_counter() - begin
    await db.close()
    return call_figures(took, seconds)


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


def main() -> None:
    """Measure once, and print a line of JSON."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=8.0)
    parser.add_argument("--warm-up", type=float, default=1.0)
    parser.add_argument("--address", required=True, help="of PD, or of etcd")
    parser.add_argument("--side", choices=("1pc", "etcd"), required=True)
    parser.add_argument("--work", choices=("get", "put", "transfer", "contended"), default="transfer")
    parser.add_argument("--fill", action="store_true", help="write all accounts, measure nothing")
    parser.add_argument("--at-once", type=int, default=1, help="the number of coroutines")
    arguments = parser.parse_args()
    try:
        import uvloop

        run: Callable[..., Any] = uvloop.run
    except ImportError:
        run = asyncio.run
    print(json.dumps(run(run_one(arguments))))


if __name__ == "__main__":
    main()
