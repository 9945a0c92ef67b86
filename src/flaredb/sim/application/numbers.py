"""Ids, which rise, and increments, which take effect once."""

from random import Random

from flaredb.sim.application.part import Call, Connection, Part, expect

IN_A_ROW = 4


class Numbers(Part):
    """Calls without a pause between them, so that a late response to one meets the next."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._counts: dict[bool, dict[bytes, tuple[int, ...]]] = {False: {}, True: {}}
        """The values that each counter may have, by whether it is raw data."""

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.take_ids, self.count]

    async def audit(self, on: Connection) -> None:
        """See Part."""
        for is_raw, counts in self._counts.items():
            values = await (on.raw if is_raw else on.db).get_many(list(counts))
            for (key, possible), value in zip(counts.items(), values, strict=True):
                expect(int(value or 0) in possible, f"a counter ends at {value!r}, not among {possible}: {key!r}")

    async def take_ids(self, on: Connection) -> None:
        """processes.py also compares each with the timestamps that other processes had before."""
        ids = [await on.db.new_id() for _ in range(IN_A_ROW)]
        expect(ids == sorted(set(ids)), f"ids do not rise: {ids}")

    async def count(self, on: Connection) -> None:
        """Increment a key that nobody else uses, in the database or in raw data."""
        key, is_raw = b"app/count/%x" % self.rng.getrandbits(48), self.rng.random() < 0.7
        client, counts = on.raw if is_raw else on.db, self._counts[is_raw]
        for calls in range(1, IN_A_ROW + 1):
            counts[key] = calls - 1, calls
            expect((found := await client.increment(key)) == calls, f"a counter is {found} after {calls} increments")
            counts[key] = (calls,)
