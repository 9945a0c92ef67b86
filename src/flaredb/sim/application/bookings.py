"""A table whose rows come, move, expire and go. No room has more than SEATS guests, and no guest two bookings."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, replace
from random import Random

from flaredb import Unique, aio
from flaredb.errors import UniqueError
from flaredb.sim.application.part import Call, Connection, Part, expect

ROOMS, SEATS, GUESTS = 2, 2, 8


@dataclass(frozen=True)
class Booking:
    """A row."""

    id: int
    room: int
    guest: int


def _table(db: aio.Database) -> aio.Table[Booking]:
    return db.table("bookings", Booking, key="id", indexes={"by_room": "room", "by_guest": Unique("guest")})


class Bookings(Part):
    """Inserts that depend on a count and on a unique index."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._lasting: set[int] = set()
        """The ids of confirmed inserts without a TTL."""

        self._doomed: set[int] = set()
        self._deleted: set[int] = set()
        """The ids whose deletes have begun, and those whose deletes are confirmed."""

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.book, self.book, self.change, self.compare]

    async def prepare(self, on: Connection) -> None:
        """See Part."""
        await on.declared(_table).put_many(Booking(room, room, room) for room in range(ROOMS))

    async def audit(self, on: Connection) -> None:
        """See Part."""
        await self.compare(on)
        expect(found := await on.declared(_table).check(), f"the bookings' indexes are wrong: {found}")

    async def book(self, on: Connection) -> None:
        """Take a seat if one is free."""
        rng = self.rng
        row = Booking(rng.getrandbits(40), rng.randrange(ROOMS), rng.randrange(GUESTS))

        async def work(txn: aio.Transaction) -> bool:
            table = on.declared(_table).within(txn)
            rooms = table.index("by_room")
            taken = await rooms.count(row.room) if rng.random() < 0.5 else len((await rooms.page(row.room)).records)
            expect(taken <= SEATS, f"two transactions are not serializable: a room has {taken} guests")
            if taken == SEATS:
                return False
            await table.insert(row, ttl=(ttl := rng.choice((None, 0.1, 0.5))))
            return ttl is None

        with suppress(UniqueError):
            if await on.db.run_transaction(work, pessimistic=rng.random() < 0.2):
                self._lasting.add(row.id)

    async def change(self, on: Connection) -> None:
        """Cancel the bookings of a room, or give them to other guests."""
        table, room = on.declared(_table), self.rng.randrange(ROOMS)
        for row in (await table.index("by_room").page(room)).records:
            if self.rng.random() < 0.7:
                self._doomed.add(row.id)
                await table.delete(row.id)
                self._deleted.add(row.id)
            else:
                with suppress(UniqueError):
                    await table.update(row.id, lambda row: replace(row, guest=self.rng.randrange(GUESTS)))

    async def compare(self, on: Connection) -> None:
        """An index lists the rows of its table, which has every confirmed insert and delete."""
        lasting, deleted = set(self._lasting), set(self._deleted)
        async with on.db.snapshot() as snapshot:
            table = on.declared(_table).within(snapshot)
            rows = (await table.page()).records
            listed = (await table.index(self.rng.choice(("by_room", "by_guest"))).page()).records
        expect(Counter(rows) == Counter(listed), f"a list has the wrong rows: {listed}, and its table has {rows}")
        ids = {row.id for row in rows}
        expect(not (lost := lasting - self._doomed - ids), f"a write is lost: the bookings {lost} are missing")
        expect(not (lost := deleted & ids), f"a write is lost: the bookings {lost} are not deleted")
        expect(len({row.guest for row in rows}) == len(rows), f"a unique index has a value twice: {rows}")
        taken = max(Counter(row.room for row in rows).values(), default=0)
        expect(taken <= SEATS, f"two transactions are not serializable: a room has {taken} guests")
