"""Ids, which rise, and increments, which take effect once."""

from __future__ import annotations

from flaredb.sim.application.part import Call, Connection, Part, expect

IN_A_ROW = 4


class Numbers(Part):
    """Calls without a pause between them, so that a late response to one meets the next."""

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.take_ids, self.count]

    async def take_ids(self, on: Connection) -> None:
        """processes.py also compares each with the timestamps that other processes had before."""
        ids = [await on.db.new_id() for _ in range(IN_A_ROW)]
        expect(ids == sorted(set(ids)), f"ids do not rise: {ids}")

    async def count(self, on: Connection) -> None:
        """Increment a key that nobody else uses, in the database or in raw data."""
        key, client = b"app/count/%x" % self.rng.getrandbits(48), on.raw if self.rng.random() < 0.7 else on.db
        for calls in range(1, IN_A_ROW + 1):
            expect((found := await client.increment(key)) == calls, f"a counter is {found} after {calls} increments")
