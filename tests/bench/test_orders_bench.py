"""The audit of the order entry application finds what is wrong, and its measurement runs; no figure is judged."""

from dataclasses import replace
from importlib.util import find_spec

import pytest
from bench.applications import orders, workers
from bench.applications.orders_app import LAYOUTS, MIX, FlareShop, Scale
from bench.applications.orders_audit import audit, read_books
from bench.harness import postgres_cluster

from flaredb.testing import MemoryDatabase

SCALE = Scale(warehouses=2, items=15, customers=3)
WRITTEN = {
    "new_order": ("district", "stock", "orders", "pending", "line"),
    "payment": ("warehouse", "district", "customer", "history"),
    "delivery": ("pending", "orders", "line", "customer"),
}


@pytest.fixture(scope="module", params=["one", "tenants"])
def shop(request):
    with MemoryDatabase() as db:
        shop = FlareShop(db, request.param, SCALE)
        shop.load()
        for seed, kind in enumerate([*MIX, *["new_order", "payment"] * 15]):
            shop.transact(kind, seed // 2 % 2, seed)
        yield shop


def books_of(shop):
    return shop.run(lambda tables: read_books(tables, SCALE))


@pytest.mark.thorough
@pytest.mark.parametrize("kind", WRITTEN)
def test_a_transaction_that_is_applied_in_part_is_found(shop, kind):
    before = books_of(shop)
    shop.transact(kind, 0, seed=100)
    after = books_of(shop)
    assert audit(before, SCALE) == audit(after, SCALE) == []
    assert {name for name in after if after[name] != before[name]} == set(WRITTEN[kind])
    for name in WRITTEN[kind]:
        assert audit(after | {name: before[name]}, SCALE), f"only the write to {name} is lost"
        assert audit(before | {name: after[name]}, SCALE), f"only the write to {name} is applied"


def test_errors_that_cancel_out_are_found(shop):
    books = books_of(shop)
    first, second, *others = books["stock"]
    books["stock"] = [replace(first, sold=first.sold + 1), replace(second, sold=second.sold - 1), *others]
    assert [line.partition(":")[0] for line in audit(books, SCALE)] == ["sales of an item"]


def test_empty_books_do_not_pass(shop):
    assert audit({name: [] for name in books_of(shop)}, SCALE) == ["warehouses: 0 instead of 2 in all"]


@pytest.mark.process
@pytest.mark.nightly
def test_every_layout_has_requests_and_a_ratio(capsys):
    if not postgres_cluster.postgres_directory() or not find_spec("psycopg"):
        pytest.skip("needs PostgreSQL and psycopg")
    orders.main(["--processes=2", "--warehouses=2", "--rounds=1", "--seconds=1", f"--before={workers.SOURCE}"])
    lines = capsys.readouterr().out.splitlines()
    sides = [f"{layout}, {side}" for layout in LAYOUTS for side in ("FlareDB", "before")]
    assert [line.partition(":")[0] for line in lines if ", ratio " in line] == sides
    assert [line.split()[0] for line in lines if "AskTimestamp" in line] == list(MIX) * len(sides)
