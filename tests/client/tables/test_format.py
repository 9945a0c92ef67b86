"""Tables are stored as docs/adr/0070-tables.md says, and what a release has stored stays readable."""

from __future__ import annotations

import json
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pytest

import flaredb
from flaredb.errors import TableError, UniqueError
from flaredb.tuples import pack
from tests.client.tables.test_changes import one_batch

STORED = Path(__file__).with_name("format-1.json")
"""The pairs that ``fill`` has stored with format 1, keys in hex. It never changes."""


@dataclass
class Sale:
    id: int
    token: UUID | None
    price: Decimal
    at: datetime = datetime(2026, 1, 5, 12, tzinfo=UTC)
    day: date = date(2026, 1, 5)
    weight: float = 2
    is_paid: bool = False
    code: bytes = b"\x00\xff"
    tags: list[str] = field(default_factory=list)


INDEXES = {
    "token": flaredb.Unique("token"),
    "all": ("price", "at", "day", "weight", "is_paid", "code", flaredb.Each("tags")),
    "by_price": "price",
}
SALES = [Sale(n, UUID(int=n) if n else None, Decimal(n - 10) / 4, tags=["a"]) for n in (0, 10, 20)]


def move(sale):
    return replace(sale, id=sale.id + 15)


def fill(db):
    """A table with an unfinished build, and an unfinished rewrite that has moved a row ahead."""
    sales = db.table("sales", Sale, key="id", indexes={name: INDEXES[name] for name in ("token", "all")})
    sales.put_many(SALES)
    one_batch(db.table("sales", Sale, key="id", indexes=INDEXES).build_indexes, batch=1)
    one_batch(sales.rewrite, "move", move, batch=1)


def test_a_table_of_format_1_is_read_and_its_jobs_go_on(db):
    db.put_many({bytes.fromhex(key): value.encode() for key, value in json.loads(STORED.read_text()).items()})
    sales = db.table("sales", Sale, key="id", indexes=INDEXES)
    assert sales.check() == flaredb.TableCheck(
        3, {"token": 3, "all": 3}, ["build 'by_price': 1 rows are done", "rewrite 'move': 1 rows are done"], []
    )
    sales.build_indexes()
    assert sales.rewrite("move", move) == 3
    assert [list(sales.index(name).scan()) for name in INDEXES] == [list(map(move, SALES))] * 3
    with pytest.raises(UniqueError):
        sales.insert(replace(SALES[1], id=99))


def test_a_later_format_is_refused(db):
    fill(db)
    db.put(pack(("table", "sales", "definition")), b'{"format": 2}')
    sales = db.table("sales", Sale, key="id")
    for call in (lambda: sales.put(SALES[0]), lambda: sales.get(0), sales.check, lambda: sales.drop_index("all")):
        with pytest.raises(TableError, match=r"format 2, .* upgrade the client"):
            call()
