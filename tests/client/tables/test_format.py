"""Tables are stored as docs/design/tables.md#format says, and what a release has stored stays readable."""

from __future__ import annotations

import json
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from uuid import UUID

import pytest

import flaredb
from flaredb.errors import CodecError, IndexNotReadyError, TableError, UniqueError
from flaredb.tuples import pack
from tests.client.tables.accounts import account, accounts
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


def test_the_definition_learns_the_fields_from_the_first_write_that_stores_a_row(db):
    db.put_many({bytes.fromhex(key): value.encode() for key, value in json.loads(STORED.read_text()).items()})
    sales, name = db.table("sales", Sale, key="id"), pack(("table", "sales", "definition"))
    before = db[name]
    sales.delete(10)
    assert db[name] == before
    sales.put(SALES[1])
    stored = json.loads(db[name])
    assert (stored["format"], stored["fields"][1], stored["fields"][-1]) == (
        1,
        {"name": "token", "type": "uuid", "nullable": True, "required": True},
        {"name": "tags", "type": "str", "each": True, "default": []},
    )


def test_a_table_of_format_2_is_read_and_its_upgrade_goes_on(db):
    """Rows of three versions, and indexes that the last upgrade has reset. The file never changes."""
    pairs = json.loads(STORED.with_name("format-2.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    table, expected = accounts(db, 3), [account(3, n, f"{n}@x", n) for n in range(4)]
    assert list(table.scan()) == expected
    with pytest.raises(TableError, match="has version 3"):
        accounts(db, 2).get(0)
    with pytest.raises(IndexNotReadyError):
        table.insert(account(3, 9, "3@x", 0))
    table.build_indexes()
    assert [list(table.index(name).scan()) for name in ("email", "money")] == [expected] * 2
    assert table.check()


@dataclass
class Visit:
    id: int
    at: datetime
    stay: timedelta
    year: int = 0

    def __post_init__(self):
        self.year = self.at.year


VISIT = Visit(1, datetime(2026, 1, 5, tzinfo=UTC), timedelta(hours=1))
VISIT_UPGRADES = [{"stay": lambda row: row["stay"], "minutes": None}, dict]


def visits(db, *upgrades):
    return db.table("visits", Visit, key="id", version=len(upgrades) + 1, upgrades=dict(enumerate(upgrades, 2)))


def test_a_stored_contract_is_enforced_and_its_version_can_be_lowered(db):
    """VISIT was saved with version 2 by rewrite("save"), and build_indexes has raised that. The file never changes."""
    pairs = json.loads(STORED.with_name("format-2-contract.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    stored = list(db.scan())
    visits(db, *VISIT_UPGRADES).build_indexes()
    assert list(db.scan()) == stored
    with pytest.raises(TableError, match=r"2 sets stay and removes minutes, .* 3 is a function of the whole row"):
        visits(db, {}, {}).get(1)
    second = visits(db, VISIT_UPGRADES[0])
    assert second.roll_back(2)
    assert list(second.scan()) == [VISIT]
    with pytest.raises(CodecError, match="has aware ones"):
        second.put(replace(VISIT, id=2, at=datetime(2026, 1, 5)))
    assert second.rewrite("save") == 0


def parcels(db, sizes):
    kind = make_dataclass("Parcel", [("id", int), ("size", Enum("Size", sizes)), ("seals", dict[str, bytes])])
    return db.table("parcels", kind, key="id")


def test_stored_encodings_are_compared_with_the_class(db):
    """The file never changes."""
    pairs = json.loads(STORED.with_name("format-1-encodings.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    table, stored = parcels(db, "S L"), list(db.scan())
    table.put(parcel := table.get(1))
    table.build_indexes()
    assert (parcel.size.name, parcel.seals, list(db.scan())) == ("L", {"a": b"\xff"}, stored)
    with pytest.raises(CodecError, match="stores L as 2"):
        parcels(db, "S M L").get(1)


def test_declared_places_are_stored(db):
    """The file never changes."""
    pydantic = pytest.importorskip("pydantic")
    pairs = json.loads(Path(__file__).with_name("format-1-places.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    kind = pydantic.create_model("Rate", id=int, rate=pydantic.condecimal(max_digits=12, decimal_places=8))
    table, stored = db.table("rates", kind, key="id"), list(db.scan())
    table.put(rate := table.get(1))
    table.build_indexes()
    assert (str(rate.rate), list(db.scan())) == ("1.50", stored)


def test_a_later_format_is_refused(db):
    fill(db)
    db.put(pack(("table", "sales", "definition")), b'{"format": 4}')
    sales = db.table("sales", Sale, key="id")
    for call in (lambda: sales.put(SALES[0]), lambda: sales.get(0), sales.check, lambda: sales.drop_index("all")):
        with pytest.raises(TableError, match=r"format 4, .* upgrade the client"):
            call()
