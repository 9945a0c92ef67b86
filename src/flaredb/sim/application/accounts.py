"""A table whose rows change, but are never added or removed. So every list can be checked as soon as it returns.

A list has exactly the keys that its query selects, and the accounts of one owner add up to 0. Each write raises the
row's version, and a read must find at least the versions that any call had seen before it began.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Any, NamedTuple

from flaredb import aio
from flaredb.errors import TableError
from flaredb.sim.application.part import Call, Connection, Part, expect

OWNERS, NUMBERS = range(4), range(3)
KEYS = [(owner, number) for owner in OWNERS for number in NUMBERS]
INDEXES = {"by_number": ("number",), "by_cents": ("owner", "balance.cents")}
LATE_WRITES_S = 0.06
"""Longer than a write of a distant process is on its way."""

Key = tuple[int, int]


@dataclass(frozen=True)
class Balance:
    """A nested object, which indexes reach."""

    cents: int = 0


@dataclass(frozen=True)
class Account:
    """A row. ``mark`` differs in every write."""

    owner: int
    number: int
    balance: Balance = Balance()
    version: int = 0
    mark: int = 0

    @property
    def key(self) -> Key:
        """The primary key."""
        return self.owner, self.number

    @property
    def cents(self) -> int:
        """Of the balance."""
        return self.balance.cents


class Query(NamedTuple):
    """A read of one moment, and the keys that it must return."""

    text: str
    read: Callable[[Any], Awaitable[list[Account]]]
    keys: list[Key]
    order: Callable[[Account], Any] | None = None
    """The order of the rows, if it depends on their values."""


def _table(db: aio.Database) -> aio.Table[Account]:
    return db.table("accounts", Account, key=("owner", "number"), indexes=INDEXES)


def _table_with_new_index(db: aio.Database) -> aio.Table[Account]:
    return db.table("accounts", Account, key=("owner", "number"), indexes=INDEXES | {"new": ("balance.cents",)})


class Accounts(Part):
    """Transfers, updates and lists, while an index is built and dropped."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._newest = dict.fromkeys(KEYS, 0)
        self._rows: dict[tuple[Key, int], Account] = {}
        self._ranks: set[tuple[int, int]] = set()

    def calls(self) -> list[Call]:
        """See Part."""
        frequent: list[Call] = [self.transfer, self.update, self.read, self.read_after_snapshot]
        return [*frequent * 3, self.outrank, self.outrank, self.read_twice, self.read_pages, self.change_index]

    def races(self) -> list[list[Call]]:
        """See Part."""
        overtaking: list[Call] = [self.update, self.read_after_snapshot]
        return [
            *[overtaking] * 3,
            [self.update, self.read_twice],
            [self.transfer, self.read, self.read_all],
            [self.outrank],
        ]

    async def prepare(self, on: Connection) -> None:
        """See Part."""
        await on.declared(_table).put_many(Account(*key) for key in KEYS)

    async def audit(self, on: Connection) -> None:
        """See Part."""
        await self._checked(_listing("", [], False, 100, is_scan=True), on.declared(_table), self._newest)
        expect(found := await on.declared(_table_with_new_index).check(), f"the accounts' indexes are wrong: {found}")

    # ------------------------------------------------ writes

    def _changed(self, marks: set[int], row: Account, cents: int = 0) -> Account:
        """The next version of a row. ``marks`` collects those of one call, whose failed attempts must leave none."""
        expect(row.mark not in marks, f"a write is repeated: its call tries again, and finds its own {row}")
        marks.add(mark := self.rng.getrandbits(30))
        return replace(row, balance=Balance(row.cents + cents), version=row.version + 1, mark=mark)

    async def update(self, on: Connection) -> None:
        """Change a row, and none of its index entries."""
        self._note([await on.declared(_table).update(self.rng.choice(KEYS), partial(self._changed, set()))])

    async def transfer(self, on: Connection) -> None:
        """Move money between two accounts of an owner. A list in the transaction must show its own writes."""
        owner, numbers = self.rng.choice(OWNERS), self.rng.sample(NUMBERS, 2)
        change = partial(self._changed, set())

        async def work(txn: aio.Transaction) -> list[Account]:
            table = on.declared(_table).within(txn)
            rows = [
                await table.update((owner, number), partial(change, cents=cents))
                for number, cents in zip(numbers, (-1, 1), strict=True)
            ]
            if self.rng.random() < 0.3:
                name, prefixes = self.rng.choice((("by_cents", [owner]), ("by_number", numbers)))
                listed = (await table.index(name).page(prefixes=prefixes)).records
                expect(all(listed.count(row) == 1 for row in rows), f"a list lacks its own writes {rows}: {listed}")
            return rows

        self._note(await on.db.run_transaction(work, pessimistic=self.rng.random() < 0.3))

    async def outrank(self, on: Connection) -> None:
        """Give a row a higher version than all rows that an index lists with it. Only write skew gives two the same."""
        number, change = self.rng.choice(NUMBERS[:2]), partial(self._changed, set())

        async def work(txn: aio.Transaction) -> Account:
            table = on.declared(_table).within(txn)
            rows = (await table.index("by_number").page(number)).records
            expect(len(rows) == len(OWNERS), f"a list has the wrong rows: number {number} gives {rows}")
            row = change(replace(self.rng.choice(rows), version=max(each.version for each in rows)))
            await table.put(row)
            return row

        self._note([row := await on.db.run_transaction(work)])
        expect((number, row.version) not in self._ranks, f"two transactions are not serializable: both outrank: {row}")
        self._ranks.add((number, row.version))

    async def change_index(self, on: Connection) -> None:
        """Build, use or drop an index that the writers do not declare."""
        table, dice = on.declared(_table_with_new_index), self.rng.random()

        async def read(table: aio.Table[Account]) -> list[Account]:
            return (await table.index("new").page()).records

        with suppress(TableError):  # the index is not ready, or another caller has dropped it
            if dice < 0.25:
                await table.drop_index("new")
            elif dice < 0.6:
                await table.build_indexes(batch=5)
            await self._checked(Query("the new index", read, KEYS, lambda row: row.cents), table, self._newest)

    # ------------------------------------------------ reads

    async def read(self, on: Connection) -> None:
        """Run a query by itself, or in a transaction."""
        table, known = on.declared(_table), dict(self._newest)
        if self.rng.random() < 0.7:
            await self._checked(self._query(), table, known)
        else:
            async with on.db.transaction() as txn:
                await self._checked(self._query(), table.within(txn), known)

    async def read_all(self, on: Connection) -> None:
        """List all rows by an index whose entries never change. Once regions have split, that takes several stores."""
        query = _listing("by_number", self.rng.choice(([], [*NUMBERS])), False, 100)
        await self._checked(query, on.declared(_table), self._newest)

    async def read_after_snapshot(self, on: Connection) -> None:
        """A write that a read has missed must not commit into a snapshot that was taken before that read."""
        table, query, known = on.declared(_table), self._query(), dict(self._newest)
        async with on.db.snapshot() as snapshot:
            later = {row.key: row for row in await self._checked(query, table, known)}
            await asyncio.sleep(LATE_WRITES_S)
            for row in await self._checked(query, table.within(snapshot), known):
                missed = f"an earlier snapshot has more than {query.text}: {row}, not {later[row.key]}"
                expect(row.version <= later[row.key].version, missed)

    async def read_twice(self, on: Connection) -> None:
        """A snapshot stays the same when the commits that were under way have ended."""
        query, known = self._query(), dict(self._newest)
        async with on.db.snapshot() as snapshot:
            table = on.declared(_table).within(snapshot)
            first = await self._checked(query, table, known)
            await asyncio.sleep(LATE_WRITES_S)
            second = await self._checked(query, table, known)
        expect(first == second, f"a snapshot changes: {query.text} gives {first}, and then {second}")

    async def read_pages(self, on: Connection) -> None:
        """Follow cursors to the end, and count."""
        name, reverse, limit = self.rng.choice(("", "by_number")), self.rng.random() < 0.3, self.rng.randint(3, 6)
        source = on.declared(_table).index(name) if name else on.declared(_table)
        pages = [await source.page(limit=limit, reverse=reverse)]
        while pages[-1].cursor is not None:
            pages.append(await source.page(limit=limit, reverse=reverse, after=pages[-1].cursor))
        keys = [row.key for page in pages for row in page.records]
        expect(keys == _listing(name, [], reverse, 100).keys, f"a list has the wrong rows: pages give {keys}")
        expect((count := await source.count()) == len(KEYS), f"a count of the accounts gives {count}")

    def _query(self) -> Query:
        rng = self.rng
        if (dice := rng.random()) < 0.3:
            return _lookup(rng.sample(KEYS, 1 if dice < 0.15 else rng.randint(2, 8)))
        name = rng.choice(("", "", "by_number", "by_number", "by_cents"))
        prefixes = rng.sample(NUMBERS if name == "by_number" else OWNERS, rng.choice((0, 0, 1, 1, 2, 3)))
        limit = 100 if name == "by_cents" else rng.choice((2, 5, 100, 100))
        return _listing(name, prefixes, name != "by_cents" and rng.random() < 0.3, limit, rng.random() < 0.2)

    async def _checked(self, query: Query, table: Any, known: dict[Key, int]) -> list[Account]:
        """The rows of a query. ``known``: the versions that calls had seen before its moment."""
        known = dict(known)
        rows = await query.read(table)
        keys, about = [row.key for row in rows], f"{query.text} gives {rows}"
        expect((sorted(keys) if query.order else keys) == query.keys, f"a list has the wrong rows: {about}")
        expect(not query.order or rows == sorted(rows, key=query.order), f"a list is out of order: {about}")
        for owner in OWNERS:
            cents = [row.cents for row in rows if row.owner == owner]
            expect(len(cents) < len(NUMBERS) or not sum(cents), f"a list has half a transfer: {about}")
        expect(all(row.version >= known[row.key] for row in rows), f"a read is stale: {about}, after {known}")
        self._note(rows)
        return rows

    def _note(self, committed: Iterable[Account]) -> None:
        for row in committed:
            first = self._rows.setdefault((row.key, row.version), row)
            expect(first == row, f"an update is lost: {first} and {row} have the same version")
            self._newest[row.key] = max(self._newest[row.key], row.version)


def _lookup(keys: list[Key]) -> Query:
    async def read(table: aio.Table[Account]) -> list[Account]:
        return list(filter(None, await table.get_many(keys) if len(keys) > 1 else [await table.get(keys[0])]))

    return Query(f"a get of {keys}", read, keys)


def _listing(index: str, prefixes: list[int], reverse: bool, limit: int, is_scan: bool = False) -> Query:
    """A page or scan of the table or an index. Several prefixes are merged by the fields that follow them."""
    is_merged, first = len(prefixes) > 1, int(index == "by_number")
    wanted = {"prefixes": prefixes} if is_merged else {"prefix": tuple(prefixes)}

    async def read(table: Any) -> Any:
        source = table.index(index) if index else table
        if is_scan:
            return [row async for row in source.scan(**wanted, reverse=reverse, limit=limit)]
        return (await source.page(**wanted, reverse=reverse, limit=limit)).records

    text = f"a {'scan' if is_scan else 'page'} of {index or 'the table'} ({wanted}, {reverse=}, {limit=})"
    keys = [key for key in KEYS if not prefixes or key[first] in prefixes]
    if index == "by_cents":
        return Query(text, read, keys, lambda row: row.cents if is_merged else (row.owner, row.cents))
    keys.sort(key=lambda key: (key[1 - first if is_merged else first], key), reverse=reverse)
    return Query(text, read, keys[:limit])
