"""Transfers between accounts, for ``bench ab``: ``python transfer_load.py PD IN_FLIGHT SECONDS`` prints their times.

It imports nothing of bench/ and only public calls, so that it runs with the client of another version.
"""

import asyncio
import json
import sys
import time

from flaredb import aio


async def transfers(address: str, in_flight: int, seconds: float) -> list[float]:
    """The seconds of each transfer. Every caller has accounts of its own, so none conflicts."""
    times: list[float] = []

    async def work(db: aio.Database, caller: int, until_s: float) -> None:
        while (began_s := time.monotonic()) < until_s:
            async with db.transaction() as txn:
                for key, amount in ((b"a/%d/%d" % (caller, len(times) % 100), -1), (b"z/%d" % caller, 1)):
                    await txn.put(key, b"%d" % (int(await txn.get(key) or 0) + amount))
            times.append(time.monotonic() - began_s)

    async with aio.open(f"flaredb://{address}") as db:
        await db.get_many([b"a", b"z"])
        until_s = time.monotonic() + seconds
        await asyncio.gather(*(work(db, caller, until_s) for caller in range(in_flight)))
    return times


if __name__ == "__main__":
    print(json.dumps(asyncio.run(transfers(sys.argv[1], int(sys.argv[2]), float(sys.argv[3])))))
