"""Ids, which rise in real time, and increments, which take effect once."""

from __future__ import annotations

from random import Random

from flaredb.sim.application.part import Call, Connection, Part, expect

IN_A_ROW = 4


class Numbers(Part):
    """Calls without a pause between them, so that a late response to one meets the next."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._ids: set[int] = set()
        self._newest = 0

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.take_ids, self.count]

    async def take_ids(self, on: Connection) -> None:
        """Each id is above all that any process had before."""
        for _ in range(IN_A_ROW):
            before, taken = self._newest, await on.db.new_id()
            expect(taken > before and taken not in self._ids, f"an id is not new: {taken} comes after {before}")
            self._ids.add(taken)
            self._newest = max(self._newest, taken)

    async def count(self, on: Connection) -> None:
        """Increment a key that nobody else uses, in the database or in raw data."""
        key, client = b"app/count/%x" % self.rng.getrandbits(48), on.raw if self.rng.random() < 0.7 else on.db
        for calls in range(1, IN_A_ROW + 1):
            expect((found := await client.increment(key)) == calls, f"a counter is {found} after {calls} increments")
