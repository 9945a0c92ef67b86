"""Order entry in the manner of TPC-C: nine tables and five serializable transactions.

The transactions are written plainly on purpose: it is the database's job to make them cheap. They use only what
the last release has, since ``--before`` runs them with it.
"""

from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from itertools import product
from random import Random
from typing import Any

import flaredb
from flaredb.model.keys import encode_memcomparable
from flaredb.tuples import pack

DISTRICTS = 10
NAMESAKES = 3
"""So many customers of a district have the same name."""

FIRST_LINES = 5
"""Of the one order that each customer has at the start."""

LAYOUTS = ("one", "tenants", "tables")


@dataclass
class Warehouse:
    warehouse: int
    paid: int


@dataclass
class District:
    warehouse: int
    district: int
    paid: int
    next_number: int


@dataclass
class Customer:
    warehouse: int
    district: int
    customer: int
    name: int
    balance: int


@dataclass
class Payment:
    warehouse: int
    id: int
    amount: int


@dataclass
class Item:
    item: int
    price: int


@dataclass
class Stock:
    warehouse: int
    item: int
    quantity: int
    sold: int


@dataclass
class Order:
    warehouse: int
    district: int
    number: int
    customer: int
    lines: int
    delivered: int = 0


@dataclass
class Pending:
    warehouse: int
    district: int
    number: int


@dataclass
class Line:
    warehouse: int
    district: int
    number: int
    line: int
    item: int
    amount: int
    delivered: int = 0


class Schema:
    """Of a table whose first ``key_fields`` are its key. The index "by" finds a district's rows by ``indexed``."""

    def __init__(self, row: type, key_fields: int, indexed: str = "") -> None:
        self.row = row
        self.columns = tuple(field.name for field in fields(row))
        self.key = self.columns[:key_fields]
        self.indexes = {"by": ("warehouse", "district", indexed)} if indexed else {}


SCHEMAS = {
    "customer": Schema(Customer, 3, "name"),
    "district": Schema(District, 2),
    "history": Schema(Payment, 2),
    "item": Schema(Item, 1),
    "line": Schema(Line, 4),
    "orders": Schema(Order, 3, "customer"),
    "pending": Schema(Pending, 3),
    "stock": Schema(Stock, 2),
    "warehouse": Schema(Warehouse, 1),
}
SHARED = "item"
"""The price list is the only table that belongs to no warehouse."""

Tables = Callable[[str, int], Any]
"""Within one transaction: the table of that name which has the rows of that warehouse."""


@dataclass(frozen=True, slots=True)
class Scale:
    """The size of the database at the start. ``customers`` of each district: a multiple of NAMESAKES."""

    warehouses: int = 4
    items: int = 2_000
    customers: int = 60


MIX = {"new_order": 45, "payment": 43, "status": 4, "delivery": 4, "stock_level": 4}
"""The methods of Terminal, and their shares in percent."""


def draw_kind(chance: Random) -> str:
    """One of MIX."""
    return chance.choices(list(MIX), list(MIX.values()))[0]


class Terminal:
    """One attempt at a transaction in the warehouse ``home``. The seed decides all of its input."""

    def __init__(self, tables: Tables, scale: Scale, home: int, seed: int) -> None:
        self._tables = tables
        self._scale = scale
        self._home = home
        self._chance = Random(seed)
        self._district = self._chance.randrange(DISTRICTS)
        self._customer = self._chance.randrange(scale.customers)

    def new_order(self) -> None:
        """An order of 5 to 15 items. In one of ten, another warehouse supplies the first item."""
        home, supplier = self._home, self._warehouse(remote_share=0.1)
        items = sorted(self._chance.sample(range(self._scale.items), self._chance.randint(5, 15)))
        self._own("warehouse").get((home,))
        self._own("customer").get((home, self._district, self._customer))
        district = self._own("district").get((home, self._district))
        self._own("district").put(replace(district, next_number=district.next_number + 1))
        prices = self._own("item").get_many([(item,) for item in items])
        if supplier != home:
            self._take(supplier, [items.pop(0)])
        self._take(home, items)
        key = home, self._district, district.next_number
        self._own("orders").insert(Order(*key, self._customer, len(prices)))
        self._own("pending").insert(Pending(*key))
        self._own("line").put_many([Line(*key, line, each.item, each.price) for line, each in enumerate(prices)])

    def payment(self) -> None:
        """Of the customers who pay, 15% belong to another warehouse, and 60% give their name instead of their id."""
        amount, theirs = self._chance.randrange(1, 5_000), self._warehouse(remote_share=0.15)
        for name, key in ("warehouse", (self._home,)), ("district", (self._home, self._district)):
            self._own(name).update(key, lambda row: replace(row, paid=row.paid + amount))
        customers = self._tables("customer", theirs)
        if self._chance.random() < 0.6:
            namesakes = list(customers.index("by").scan((theirs, self._district, self._customer // NAMESAKES)))
            payer = namesakes[NAMESAKES // 2]
        else:
            payer = customers.get((theirs, self._district, self._customer))
        customers.put(replace(payer, balance=payer.balance - amount))
        self._own("history").insert(Payment(self._home, self._chance.getrandbits(60), amount))

    def status(self) -> None:
        """Read a customer's last order."""
        customer = self._home, self._district, self._customer
        self._own("customer").get(customer)
        (order,) = self._own("orders").index("by").scan(customer, reverse=True, limit=1)
        lines = list(self._own("line").scan((self._home, self._district, order.number)))
        assert len(lines) == order.lines, f"{order} has {lines}"

    def delivery(self) -> None:
        """Deliver the oldest pending order of each district, and charge its customer."""
        for district in range(DISTRICTS):
            if oldest := list(self._own("pending").scan((self._home, district), limit=1)):
                self._deliver((self._home, district, oldest[0].number))

    def stock_level(self) -> None:
        """Read the stock of the items in a district's last 200 lines."""
        district = self._home, self._district
        self._own("district").get(district)
        items = {line.item for line in self._own("line").scan(district, reverse=True, limit=200)}
        self._own("stock").get_many([(self._home, item) for item in items])

    def _take(self, warehouse: int, items: list[int]) -> None:
        stock = self._tables("stock", warehouse)
        rows = stock.get_many([(warehouse, item) for item in items])
        stock.put_many([replace(row, quantity=(row.quantity - 1) % 100, sold=row.sold + 1) for row in rows])

    def _deliver(self, key: tuple[int, int, int]) -> None:
        self._own("pending").delete(key)
        order = self._own("orders").get(key)
        self._own("orders").put(replace(order, delivered=1))
        lines = list(self._own("line").scan(key))
        self._own("line").put_many([replace(line, delivered=1) for line in lines])
        due = sum(line.amount for line in lines)
        self._own("customer").update((*key[:2], order.customer), lambda row: replace(row, balance=row.balance + due))

    def _own(self, name: str) -> Any:
        return self._tables(name, self._home)

    def _warehouse(self, remote_share: float) -> int:
        return (self._home + (self._chance.random() < remote_share)) % self._scale.warehouses


class Shop:
    """The application on some database."""

    scale: Scale

    def run[T](self, work: Callable[[Tables], T]) -> T:
        """Run a serializable transaction, and repeat it after conflicts."""
        raise NotImplementedError

    def transact(self, kind: str, home: int, seed: int) -> int:
        """Run one of MIX. Returns the number of attempts."""
        attempts = 0

        def work(tables: Tables) -> None:
            nonlocal attempts
            attempts += 1
            getattr(Terminal(tables, self.scale, home, seed), kind)()

        self.run(work)
        return attempts

    def load(self) -> None:
        """Write the first rows. Every table gets some, so that no measured transaction has to create one."""
        chance, items, customers = Random(0), range(self.scale.items), self.scale.customers
        self._put("item", 0, [Item(item, item % 99 + 1) for item in items])
        for home in range(self.scale.warehouses):
            keys = list(product([home], range(DISTRICTS), range(customers)))
            lines = product(keys, range(FIRST_LINES))
            self._put("warehouse", home, [Warehouse(home, 0)])
            self._put("history", home, [Payment(home, 0, 0)])
            self._put("district", home, [District(home, district, 0, customers) for district in range(DISTRICTS)])
            self._put("stock", home, [Stock(home, item, 50, 0) for item in items])
            self._put("customer", home, [Customer(*key, key[-1] // NAMESAKES, 0) for key in keys])
            self._put("orders", home, [Order(*key, key[-1], FIRST_LINES) for key in keys])
            self._put("pending", home, [Pending(*key) for key in keys])
            self._put("line", home, [Line(*key, line, chance.choice(items), 7) for key, line in lines])

    def _put(self, name: str, home: int, rows: list[Any]) -> None:
        self.run(lambda tables: tables(name, home).put_many(rows))


class FlareShop(Shop):
    """In the layout "tenants" each warehouse has its tables in a view. In the others all warehouses share them."""

    def __init__(self, db: flaredb.Database, layout: str, scale: Scale, **options: Any) -> None:
        """``options``: for ``run_transaction``."""
        self.scale = scale
        self.tables: dict[tuple[str, int], Any] = {}
        self._db = db
        self._options = options
        for name in SCHEMAS:
            shared, is_own = _declare(db, name), layout == "tenants" and name != SHARED
            for home in range(scale.warehouses):
                self.tables[name, home] = _declare(db.view(tenant_prefix(home)), name) if is_own else shared

    def run[T](self, work: Callable[[Tables], T]) -> T:
        return self._db.run_transaction(lambda txn: work(self.within(txn)), **self._options)

    def within(self, reader: Any) -> Tables:
        """The tables in a transaction or snapshot."""
        return lambda name, home: self.tables[name, home].within(reader)


def _declare(parent: Any, name: str) -> Any:
    schema = SCHEMAS[name]
    return parent.table(name, schema.row, key=schema.key, indexes=schema.indexes)


def tenant_prefix(warehouse: int) -> bytes:
    """Of its view."""
    return b"w%02d/" % warehouse


def split_keys(layout: str, scale: Scale) -> list[str]:
    """The bounds between a layout's regions, for ``flaredb.testing.Cluster``."""
    firsts = {
        "one": [],
        "tenants": list(map(tenant_prefix, range(scale.warehouses))),
        "tables": [pack(("table", name)) for name in sorted(SCHEMAS)][1:],
    }
    return ["hex:" + encode_memcomparable(key).hex() for key in sorted(firsts[layout])]
