"""Plain keys that are replaced all at once, and read in ranges. A read has all keys of its range, of one edition."""

from random import Random

from flaredb import aio
from flaredb.sim.application.part import Call, Connection, Part, expect

PREFIX = b"app/catalogue/"
KEYS = [b"%b%02d" % (PREFIX, number) for number in range(16)]


class Catalogue(Part):
    """Writes are rare, so most reads meet no lock, and take their shortcuts."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._confirmed: set[bytes] = set()
        self._replaced: set[bytes | None] = {None}
        """The editions that were confirmed before another confirmed one began. None stands for no edition."""

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.prepare, *[self.browse] * 9]

    async def prepare(self, on: Connection) -> None:
        """Write a new edition."""
        earlier = set(self._confirmed)

        async def work(txn: aio.Transaction) -> bytes:
            await txn.delete_range(prefix=PREFIX)
            await txn.put_many(dict.fromkeys(KEYS, edition := b"%x" % self.rng.getrandbits(32)))
            return edition

        self._confirmed.add(await on.db.run_transaction(work))
        self._replaced |= earlier

    async def audit(self, on: Connection) -> None:
        """See Part."""
        expect(len(editions := set(await on.db.get_many(KEYS))) == 1, "the catalogue has several editions")
        expect(not editions & self._replaced, f"a write is lost: the catalogue has the earlier edition {editions}")

    async def browse(self, on: Connection) -> None:
        """Read a page or scan of a random range, and perhaps count that."""
        rng = self.rng
        (first, end), limit, reverse = sorted(rng.sample(range(len(KEYS)), 2)), rng.choice((3, 50)), rng.random() < 0.3
        replaced = set(self._replaced)
        wanted, kind = sorted(KEYS[first:end], reverse=reverse), "scan" if (first + end) % 3 == 0 else "page"
        if kind == "scan":
            rows = [row async for row in on.db.scan(KEYS[first], KEYS[end], limit=limit, reverse=reverse)]
        else:
            page = await on.db.page(start=KEYS[first], end=KEYS[end], limit=limit, reverse=reverse)
            rows, cursor = page.records, page.cursor
            expect(bool(cursor) == (len(wanted) > limit), f"a list has the wrong cursor, {cursor}: {wanted}, {limit=}")
        about = f"a {kind} of the catalogue from {first} to {end} ({reverse=}, {limit=}) gives {rows}"
        expect([key for key, _ in rows] == wanted[:limit], f"a list has the wrong rows: {about}")
        expect(len({value for _, value in rows}) == 1, f"a list has several editions: {about}")
        expect(rows[0][1] not in replaced, f"a write is lost, or a read is stale: {about}")
        if rng.random() < 0.3:
            count = await on.db.count(KEYS[first], KEYS[end])
            expect(count == len(wanted), f"a count of {len(wanted)} keys gives {count}")
