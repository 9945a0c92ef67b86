"""Checks the books of orders_app.py: whatever a transaction has written to several tables must agree."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from bench.applications.orders_app import SCHEMAS, SHARED, Scale, Tables

Books = dict[str, list[Any]]
"""All rows, by the name of their table."""


def read_books(tables: Tables, scale: Scale) -> Books:
    """Without the price list, which never changes."""
    homes = range(scale.warehouses)
    return {
        name: [row for home in homes for row in tables(name, home).scan((home,))] for name in SCHEMAS if name != SHARED
    }


def audit(books: Books, scale: Scale) -> list[str]:
    """A line for each rule that is broken."""
    warehouse, district, order = (SCHEMAS[name].key for name in ("warehouse", "district", "orders"))
    orders, lines = books["orders"], books["line"]
    paid = _sums(books["warehouse"], warehouse, "paid")
    waiting = [row for row in orders if not row.delivered]
    sold = [row for row in lines if row.number >= scale.customers]
    owed = _sums((row for row in lines if row.delivered), (), "amount")
    owed.subtract(_sums(books["history"], (), "amount"))
    rules = {
        "warehouses": (_sums(books["warehouse"], ()), Counter({(): scale.warehouses})),
        "payments to districts": (_sums(books["district"], warehouse, "paid"), paid),
        "payments in the history": (_sums(books["history"], warehouse, "amount"), paid),
        "orders of a district": (_sums(orders, district), _sums(books["district"], district, "next_number")),
        "pending orders": (_sums(books["pending"], order), _sums(waiting, order)),
        "lines of an order": (_sums(lines, (*order, "delivered")), _sums(orders, (*order, "delivered"), "lines")),
        "sales of an item": (_sums(books["stock"], ("item",), "sold"), _sums(sold, ("item",))),
        "balances": (_sums(books["customer"], (), "balance"), owed),
    }
    broken = []
    for rule, (found, expected) in rules.items():
        if wrong := sorted(key for key in {*found, *expected} if found[key] != expected[key]):
            broken.append(f"{rule}: {found[wrong[0]]} instead of {expected[wrong[0]]} in {wrong[0] or 'all'}")
    return broken


def _sums(rows: Iterable[Any], group_by: tuple[str, ...], field: str = "") -> Counter[Any]:
    """Without a field, it counts the rows."""
    sums: Counter[Any] = Counter()
    for row in rows:
        sums[tuple(getattr(row, name) for name in group_by)] += getattr(row, field) if field else 1
    return sums
