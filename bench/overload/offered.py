"""The workloads of ``bench overload``, and programs that offer them. They run on real and on virtual cores."""

import asyncio
import random
from dataclasses import dataclass
from typing import NamedTuple

from flaredb import aio
from flaredb.errors import ClientError

LIMIT_S = 1.0
BOUNDS = b"k333", b"k666"
HOT = b"k5/hot"
WORKS = "get", "transfer", "insert", "hot_row", "add"


@dataclass
class Order:
    """The record of the inserts."""

    id: int
    customer: int


class Phase(NamedTuple):
    """What one program does for some seconds: ``callers`` that never pause, or else ``per_s`` calls at random times."""

    work: str
    seconds: float
    callers: int = 0
    per_s: float = 0
    cancels: bool = False
    is_worker: bool = False
    """It makes one call at a time. Calls that arrive meanwhile fail, as in front of a full web server."""


class Program:
    """One client."""

    def __init__(self, db: aio.Database) -> None:
        self._db, self._rng = db, random.Random()
        self._orders = db.table("orders", Order, key="id", indexes={"by_customer": "customer"})

    def _key(self) -> bytes:
        return b"k%06d" % self._rng.randrange(10**6)

    async def get(self, timeout: float | None) -> None:
        """Read one of a million keys."""
        await self._db.get(self._key(), timeout=timeout)

    async def transfer(self, timeout: float | None) -> None:
        """Change two such keys, which are usually in different regions."""

        async def move(txn: aio.Transaction) -> None:
            keys = self._key(), self._key()
            for key, value, amount in zip(keys, await txn.get_many(keys), (-1, 1), strict=True):
                await txn.put(key, b"%d" % (int(value or 0) + amount))

        await self._db.run_transaction(move, timeout=timeout)

    async def insert(self, timeout: float | None) -> None:
        """Insert a record with an index."""
        await self._orders.insert(Order(self._rng.getrandbits(60), self._rng.randrange(1_000)), timeout=timeout)

    async def hot_row(self, timeout: float | None) -> None:
        """Lock and change the row that all callers change."""
        await self._db.run_transaction(lambda txn: txn.increment(HOT), pessimistic=True, timeout=timeout)

    async def add(self, timeout: float | None) -> None:
        """Write a new key, and add to one total in another region."""

        async def place(txn: aio.Transaction) -> None:
            await txn.put(b"k9/%d" % self._rng.getrandbits(60), b"tea")
            await txn.add(HOT, 1)

        await self._db.run_transaction(place, timeout=timeout)

    async def connect(self, work: str) -> None:
        """Reach every region."""
        for key in (b"k", *BOUNDS):
            await self._db.get(key, timeout=60)
        await getattr(self, work)(60)

    async def run(self, phase: Phase) -> list[float]:
        """The durations of the calls that have succeeded within their limit, in the second half of the phase."""
        now, work = asyncio.get_running_loop().time, getattr(self, phase.work)
        due_s, end_s, durations = now(), now() + phase.seconds, []

        async def call(began_s: float) -> None:
            try:
                if phase.cancels:
                    async with asyncio.timeout(LIMIT_S):
                        await work(None)
                else:
                    await work(LIMIT_S)
            except ClientError, TimeoutError:
                return
            if end_s - phase.seconds / 2 < now() <= min(end_s, began_s + LIMIT_S):
                durations.append(now() - began_s)

        async def repeat() -> None:
            while now() < end_s:
                await call(now())

        async with asyncio.TaskGroup() as tasks:
            last = None
            for _ in range(phase.callers):
                tasks.create_task(repeat())
            while phase.per_s and (due_s := due_s + self._rng.expovariate(phase.per_s)) < end_s:
                if due_s > now():
                    await asyncio.sleep(due_s - now())
                if not (phase.is_worker and last and not last.done()):
                    last = tasks.create_task(call(now()))
        return durations
