"""A lock whose holders write with their tokens, and values with a ttl, on which locks rest."""

import asyncio
from collections.abc import Callable
from random import Random

from flaredb import aio
from flaredb.recipes.aio import Lock
from flaredb.sim.application.part import Call, Connection, Part, expect

TTL_S = 1
LEASES_READ = 20
EARLY_S_MAX, LATE_S_MAX = 0.002, 0.1
"""How far an expiry may be from the true time. Timestamps have whole milliseconds."""


def _lock(db: aio.Database) -> Lock:
    return Lock(db, b"app/lock", ttl=TTL_S)


class Locks(Part):
    """Tokens rise under any fault. While clocks agree, a ttl lasts as long in true time, so no two holders overlap."""

    def __init__(self, rng: Random, clocks_agree: Callable[[], bool]) -> None:
        super().__init__(rng)
        self._clocks_agree = clocks_agree
        self._holders: list[Lock] = []
        self._leases: list[tuple[bytes, float, float]] = []
        """Keys, with the earliest and the latest time at which they may expire."""

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.hold, self.hold, self.take_lease, self.read_leases]

    async def audit(self, on: Connection) -> None:
        """No cancelled or dead caller keeps the lock."""
        await self.hold(on)

    async def hold(self, on: Connection) -> None:
        """Take the lock, and write under it."""
        lock = on.declared(_lock)
        async with lock as token:
            self._holders.append(lock)
            try:
                holders = sum(each.is_held for each in self._holders)
                expect(holders < 2 or not self._clocks_agree(), "a lock has two holders in true time")
                async with on.db.transaction() as txn:
                    lock.require(txn)
                    last = int(await txn.get(b"app/token") or 0)
                    await txn.put(b"app/token", b"%d" % token)
                expect(last < token, f"a lock's token {token} commits after {last}")
            finally:
                self._holders.remove(lock)

    async def take_lease(self, on: Connection) -> None:
        """Write a value with a ttl, and perhaps renew it."""
        rng, now_s = self.rng, asyncio.get_running_loop().time
        key, ttl_s = b"app/lease/%x" % rng.getrandbits(48), rng.choice((0.1, 0.3, 1))
        for expected in (None, b"held")[: rng.randint(1, 2)]:
            earliest_s = now_s() + ttl_s - EARLY_S_MAX
            if not await on.db.compare_and_swap(key, expected, b"held", ttl=ttl_s):
                return
        self._leases.append((key, earliest_s, now_s() + ttl_s + LATE_S_MAX))

    async def read_leases(self, on: Connection) -> None:
        """Compare the last such values with the true time, which the clocks of the application's processes show."""
        leases, now_s = self._leases[-LEASES_READ:], asyncio.get_running_loop().time
        asked_s, values = now_s(), await on.db.get_many([key for key, _, _ in leases])
        for (key, earliest_s, latest_s), value in zip(leases, values, strict=True) if self._clocks_agree() else ():
            expect(value or now_s() >= earliest_s, f"{key!r} is gone before its ttl in true time")
            expect(not value or asked_s <= latest_s, f"{key!r} outlasts its ttl in true time")
