"""A table that is written many rows at a time, by ``put_many``, ``load`` and ``update_range``.

A ``put_many`` is all or nothing. A load that is interrupted leaves the first rows of its source, and can be repeated.
An ``update_range`` stamps each row of its query once, and loses no stamp of another.
"""

from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from random import Random

from flaredb import aio
from flaredb.sim.application.part import Call, Connection, Part, expect

SIZES = (2, 5, 9, 34)
"""The rows of a delivery. With the last, a ``put_many`` is large enough to guess that it replaces no row."""

DELIVERIES_MAX = 3
"""Of each way to write them. The oldest is then deleted."""


@dataclass(frozen=True)
class Parcel:
    """A row. ``mark`` differs in every ``put_many``."""

    delivery: int
    number: int
    mark: int = 0
    stamps: tuple[int, ...] = ()


@dataclass
class _Delivery:
    """What the callers know of the rows that have one id."""

    id: int
    size: int
    confirmed: set[int] = field(default_factory=set)
    """The marks of confirmed writes."""

    replaced: set[int] = field(default_factory=set)
    """The marks that were confirmed before another confirmed write began."""

    stamps: set[int] = field(default_factory=set)
    """Of confirmed updates."""

    loads: int = 0
    """The loads that have begun, but not returned. One of their batches may still commit."""

    def parcels(self, mark: int = 0) -> list[Parcel]:
        """The rows as a write makes them."""
        return [Parcel(self.id, number, mark) for number in range(self.size)]


def _table(db: aio.Database) -> aio.Table[Parcel]:
    return db.table("parcels", Parcel, key=("delivery", "number"), indexes={"by_mark": ("delivery", "mark")})


class Deliveries(Part):
    """Some deliveries are put and replaced, and the others are loaded and stamped."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._put: list[_Delivery] = []
        self._loaded: list[_Delivery] = []

    def calls(self) -> list[Call]:
        """See Part."""
        return [self.put_many, self.load, self.stamp, self.stamp, self.inspect, self.inspect]

    def races(self) -> list[list[Call]]:
        """See Part."""
        return [self.calls(), [self.put_many, self.inspect], [self.stamp, self.stamp, self.inspect]]

    async def prepare(self, on: Connection) -> None:
        """See Part."""
        self._loaded.clear()
        await self.load(on)

    async def audit(self, on: Connection) -> None:
        """See Part."""
        for delivery in self._put + self._loaded:
            await self._check(on, delivery)
        expect(found := await on.declared(_table).check(), f"the parcels' index is wrong: {found}")

    async def _new(self, on: Connection, kept: list[_Delivery]) -> _Delivery:
        if len(kept) >= DELIVERIES_MAX:
            await on.declared(_table).delete_range(kept.pop(0).id)
        kept.append(_Delivery(self.rng.getrandbits(40), self.rng.choice(SIZES)))
        return kept[-1]

    async def put_many(self, on: Connection) -> None:
        """Write a new delivery, or replace all rows of one."""
        is_new = not self._put or self.rng.random() < 0.4
        delivery = await self._new(on, self._put) if is_new else self.rng.choice(self._put)
        earlier, mark = set(delivery.confirmed), self.rng.getrandbits(30)
        await on.declared(_table).put_many(delivery.parcels(mark))
        delivery.confirmed.add(mark)
        delivery.replaced |= earlier

    async def load(self, on: Connection) -> None:
        """Load a new delivery from records or dicts, or repeat a load that has not returned."""
        unfinished = [each for each in self._loaded if not each.confirmed and self.rng.random() < 0.5]
        delivery = unfinished[0] if unfinished else await self._new(on, self._loaded)
        source = delivery.parcels() if self.rng.random() < 0.5 else map(asdict, delivery.parcels())
        delivery.loads += 1
        count = await on.declared(_table).load(source)
        delivery.loads -= 1
        delivery.confirmed.add(0)
        expect(count == delivery.size, f"a load of {delivery.size} rows counts {count}")

    async def stamp(self, on: Connection) -> None:
        """Add a stamp to all rows of a delivery, by its key or its index, and perhaps in a transaction."""
        if not (settled := [each for each in self._loaded if each.confirmed and not each.loads]):
            return await self.load(on)
        delivery, stamp = self.rng.choice(settled), self.rng.getrandbits(30)
        table, by_index = on.declared(_table), self.rng.random() < 0.5

        async def update(txn: aio.Transaction | None) -> int:
            rows = table if txn is None else table.within(txn)
            query = rows.index("by_mark") if by_index else rows
            return int(await query.update_range(lambda row: replace(row, stamps=(*row.stamps, stamp)), delivery.id))

        count = await (on.db.run_transaction(update) if self.rng.random() < 0.2 else update(None))
        delivery.stamps.add(stamp)
        expect(count == delivery.size or self._is_deleted(delivery), f"an update of {delivery} counts {count}")
        return None

    async def inspect(self, on: Connection) -> None:
        """Read a delivery at one moment."""
        if deliveries := self._put + self._loaded:
            await self._check(on, self.rng.choice(deliveries))

    async def _check(self, on: Connection, delivery: _Delivery) -> None:
        is_whole, replaced, stamps = bool(delivery.confirmed), set(delivery.replaced), set(delivery.stamps)
        query = on.declared(_table).index("by_mark") if self.rng.random() < 0.3 else on.declared(_table)
        rows = (await query.page(delivery.id)).records
        if self._is_deleted(delivery):
            return
        about, marks = f"{delivery} has {rows}", {row.mark for row in rows}
        expect([row.number for row in rows] == list(range(len(rows))), f"a list has the wrong rows: {about}")
        if delivery in self._put:
            expect(len(marks) <= 1 and len(rows) in (0, delivery.size), f"a put_many is not atomic: {about}")
        expect((len(rows) == delivery.size or not is_whole) and not marks & replaced, f"a write is lost: {about}")
        for row in rows:
            expect(stamps <= set(row.stamps), f"an update is lost: {about}")
            expect(max(Counter(row.stamps).values(), default=1) == 1, f"a write is repeated: {about}")

    def _is_deleted(self, delivery: _Delivery) -> bool:
        """True from the moment at which its delete begins."""
        return delivery not in self._put + self._loaded
