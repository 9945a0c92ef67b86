"""A client that keeps many large calls under way: ``python -m bench.faults.flood WHAT PD``, for neighbour.py.

It prints its calls per second.
"""

import asyncio
import os
import sys
import time
from contextlib import AsyncExitStack
from typing import Any

from bench.faults.disturb import SECONDS

from flaredb import aio
from flaredb.model.limits import MIB

CALLS_AT_ONCE = 32
CONNECTIONS = 8
SCANNED, SCANNED_ROWS = b"scanned/", 2_000

FLOODS = {
    "flood_puts": "keeps 32 puts of 1 MiB under way",
    "flood_connections": "the same on 8 connections",
    "flood_txn_puts": "the same in transactions, on one connection",
    "flood_scans": "keeps 32 scans of 2,000 rows under way",
    "flood_txn_scans": "the same in transactions",
}


async def flood(what: str, pd_address: str) -> float:
    """Calls per second."""
    value, done = os.urandom(MIB), 0

    async def work(client: Any, number: int) -> None:
        nonlocal done
        while time.monotonic() < began + SECONDS:
            if "scans" in what:
                async for _ in client.scan(prefix=SCANNED):
                    pass
            else:
                await client.put(b"flood/%d" % number, value)
            done += 1

    async with AsyncExitStack() as stack:
        connect: Any = aio.open if "txn" in what else aio.connect
        count = CONNECTIONS if "connections" in what else 1
        clients = [await stack.enter_async_context(connect(pd_address, timeout=600)) for _ in range(count)]
        if "scans" in what and not await clients[0].count(prefix=SCANNED):
            await clients[0].put_many({SCANNED + b"%d" % number: value[:1000] for number in range(SCANNED_ROWS)})
        began = time.monotonic()
        await asyncio.gather(*(work(clients[number % count], number) for number in range(CALLS_AT_ONCE)))
        return done / (time.monotonic() - began)


if __name__ == "__main__":
    print(asyncio.run(flood(*sys.argv[1:])))
