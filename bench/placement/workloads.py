"""What the model's clients do: a fixed set of transactions, each as likely as any other."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from flaredb.model.commands import TxnRead, TxnWrite
from flaredb.tuples import pack
from flaredb.txn.clauses import Clauses, ValueCondition
from flaredb.txn.commands import Commit, ConditionalWrite, KvBatchGet, KvScan, Mutation, Op, Prewrite

ROWS, TENANTS, WAREHOUSES = 10**8, 200, 12
ROW_BYTES = 140


class Transaction(NamedTuple):
    """Its gets and scans follow each other. Then it commits, if it has written."""

    gets: Sequence[Sequence[bytes]] = ()
    written: Sequence[bytes] = ()
    scans: Sequence[tuple[bytes, int]] = ()
    """The first key, and the number of rows."""

    @property
    def timestamps(self) -> int:
        """One for its reads and one for its commit. A single get needs none."""
        is_single_get = not self.written and not self.scans and sum(map(len, self.gets)) == 1
        return 0 if is_single_get else bool(self.gets or self.scans) + bool(self.written)

    def all_keys(self) -> set[bytes]:
        """All that it names."""
        return {*self.written, *(key for keys in self.gets for key in keys), *(key for key, _ in self.scans)}

    def requests(self, start: bytes, end: bytes) -> Iterator[tuple[TxnRead | TxnWrite, int]]:
        """What the client sends to the region with this range, each with its number of rows."""
        for keys in self.gets:
            if here := [key for key in keys if start <= key < end]:
                yield TxnRead(KvBatchGet(here, 1)), len(here)
        for key, rows in self.scans:
            if start <= key < end:
                yield TxnRead(KvScan(key, b"", rows, 1)), rows
        if not self.written:
            return
        every = self.all_keys()
        here = sorted(key for key in self.written if start <= key < end)
        puts, size = [Mutation(Op.PUT, key) for key in here], ROW_BYTES * len(here)
        read = [ValueCondition(key, None) for key in sorted(every.difference(here)) if start <= key < end]
        if start <= min(every) and max(every) < end:
            yield (
                TxnWrite(ConditionalWrite(puts, here[0], 1, 1, try_one_pc=True, clauses=Clauses(values=read)), size),
                len(here),
            )
            return
        if here:
            yield TxnWrite(Prewrite(puts, min(self.written), 1, 1), size), len(here)
            yield TxnWrite(Commit(here, 1, 2), 0), len(here)
        if read:
            yield TxnRead(KvBatchGet([each.key for each in read], 2, frozenset({1}))), len(read)


Draw = Callable[[Random], Transaction]


class Workload:
    """So many transactions, found by their keys."""

    def __init__(self, draw: Draw, count: int, rng: Random) -> None:
        self.transactions = [draw(rng) for _ in range(count)]
        self.timestamps = sum(each.timestamps for each in self.transactions) / count
        self._by_key = sorted((key, at) for at, each in enumerate(self.transactions) for key in each.all_keys())

    def requests(self, start: bytes, end: bytes) -> Iterator[tuple[TxnRead | TxnWrite, int]]:
        """Those of all transactions to the region with this range."""
        within = self._by_key[bisect_left(self._by_key, (start, 0)) : bisect_left(self._by_key, (end, 0))]
        for at in sorted({at for _, at in within}):
            yield from self.transactions[at].requests(start, end)


def row_key(number: int) -> bytes:
    """The rows belong to tenants of equal size."""
    return b"t%03d/orders/%08d" % divmod(number, ROWS // TENANTS)


def single_rows(write_share: float, weights: Sequence[float] = (1,)) -> Draw:
    """Gets and puts. The rows are divided into as many equal ranges as there are ``weights``."""
    width, sums = ROWS // len(weights), [sum(weights[: at + 1]) for at in range(len(weights))]

    def draw(rng: Random) -> Transaction:
        key = row_key(rng.choices(range(len(sums)), cum_weights=sums)[0] * width + rng.randrange(width))
        return Transaction(written=[key]) if rng.random() < write_share else Transaction([[key]])

    return draw


def transfer(rng: Random) -> Transaction:
    """Reads and writes any two rows."""
    keys = [row_key(number) for number in rng.sample(range(ROWS), 2)]
    return Transaction([keys], keys)


def page(rng: Random) -> Transaction:
    """Scans 20 rows."""
    return Transaction(scans=[(row_key(rng.randrange(ROWS)), 20)])


def insert(rng: Random) -> Transaction:
    """A row of a table and its entries in two indexes, all at random places."""
    stems = ("row",), ("index", "by_owner"), ("index", "slug")
    return Transaction(written=[pack(("table", "issues", *stem, rng.getrandbits(62))) for stem in stems])


def order_entry(rng: Random, *, has_tenants: bool) -> Transaction:
    """The application of ``python -m bench orders``: a new order, a payment, a delivery or a look at the stock."""

    def key(table: str, house: int, *fields: int) -> bytes:
        return (b"w%02d/" % house) * has_tenants + pack(("table", table, "row", house, *fields))

    house, district, order, kind = rng.randrange(WAREHOUSES), rng.randrange(10), rng.randrange(999), rng.random()
    other = (house + 1) % WAREHOUSES if rng.random() < 0.12 else house
    if kind < 0.45:
        items = rng.sample(range(2_000), rng.randrange(5, 16))
        read = [key("warehouse", house)], [key("customer", house, district, order % 60)]
        written = (
            *([key(table, house, district, order)] for table in ("orders", "pending")),
            [key("district", house, district)],
            [key("stock", house if at else other, item) for at, item in enumerate(items)],
            [key("line", house, district, order, at) for at in range(len(items))],
        )
        prices = [pack(("table", "item", "row", item)) for item in items]
        return Transaction([*read, prices, *written], [each for keys in written for each in keys])
    if kind < 0.92:
        keys = [key("customer", other, district, order % 60), key("warehouse", house)]
        keys += key("district", house, district), key("history", house, rng.getrandbits(60))
        return Transaction([[each] for each in keys], keys, [(keys[0], 3)] * (rng.random() < 0.6))
    if kind < 0.96:
        keys = [key(table, house, at, order) for at in range(10) for table in ("orders", "customer")]
        scans = [
            (key(table, house, at, order), rows) for at in range(10) for table, rows in (("pending", 1), ("line", 7))
        ]
        scanned = [first + pack((row,)) for first, rows in scans for row in range(rows)]
        return Transaction([[each] for each in keys], keys + scanned, scans)
    stock = [key("stock", house, item) for item in rng.sample(range(2_000), 180)]
    return Transaction([stock], scans=[(key("line", house, district), 200)])


WORKS: dict[str, Draw] = {
    "gets": single_rows(0),
    "puts": single_rows(1),
    "mixed": single_rows(0.2),
    "tenants": single_rows(0.2, [1 / rank for rank in Random(1).sample(range(1, TENANTS + 1), TENANTS)]),
    "transfers": transfer,
    "pages": page,
    "inserts": insert,
    "orders-tenants": partial(order_entry, has_tenants=True),
    "orders-tables": partial(order_entry, has_tenants=False),
}
"""The tenants' requests follow Zipf's law: the busiest of 200 has a sixth of all."""
