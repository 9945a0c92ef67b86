"""A version is checked in all tenants, released to them one by one, and taken back."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import make_dataclass, replace
from threading import Event

import pytest

import flaredb
from flaredb.errors import IndexNotReadyError, TableError
from flaredb.testing import Cluster
from tests.client.tables.accounts import account, accounts
from tests.client.tables.test_deployments import running
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

TENANTS, ROWS = 150, 4


def shop(db, number, version):
    return accounts(db.view(f"shops/{number}/"), version)


def open_shops(db, count):
    shops = [shop(db, number, 1) for number in range(count)]
    for table in shops:
        table.put_many(account(1, n, f"{n}@x", n) for n in range(ROWS))
    return shops


def test_one_call_checks_every_view_under_a_prefix_and_changes_nothing(db):
    shops, new = open_shops(db, 4), shop(db, 99, 2)
    accounts(db.view("shops/3/branch/"), 1).put(account(1, 0, "0@x", 0))
    accounts(db.view("stores/"), 3).put(account(3, 0, "0@x", 0))
    db.view("shops/4/").table("other", make_dataclass("Other", [("id", int)]), key="id").build_indexes()
    shop(db, 0, 2).build_indexes()
    found = new.check_upgrade(views="shops/")
    assert (found, found.old_rows) == (flaredb.TableCheck(17, {"money": 13}, [], []), {1: 13})

    shops[1].put_many(account(1, n, f"{n}@x", 1e307) for n in range(120))  # too many cents for a float
    shops[2].put(account(1, 2, "2@x", 1e307))
    shop(db, 3, 3).build_indexes()
    stored, problems = list(db.scan()), new.check_upgrade(views=b"shops/").problems
    assert [text.partition(":")[0] for text in problems[:4]] == [f"view shops/{n}/" for n in (1, 2, 3, 1)]
    assert ("row (2)" in problems[1], "has version 3" in problems[2], len(problems)) == (True, True, 100)
    assert list(db.scan()) == stored


def test_the_check_finds_a_tenant_whose_stored_type_a_build_would_refuse(db):
    text, number = (make_dataclass("Note", [("id", int), ("size", kind)]) for kind in (str, int))
    db.view("shops/1/").table("notes", text, key="id").build_indexes()
    (problem,) = db.table("notes", number, key="id").check_upgrade(views="shops/").problems
    assert "size is stored as str" in problem


def test_a_wrong_prefix_does_not_pass_the_check(db):
    open_shops(db, 1)
    with pytest.raises(TableError, match="no view under the prefix shop/"):
        shop(db, 0, 2).check_upgrade(views="shop/")
    with pytest.raises(TypeError, match="views"):
        shop(db, 0, 2).check_upgrade(views=["shops/0/"])


def test_a_wrong_name_does_not_pass_the_check(db):
    [table] = open_shops(db, 1)
    mistyped = db.table(table.name + "s", make_dataclass("Account", [("id", int)]), key="id")
    with pytest.raises(TableError, match=f"no view under the prefix shops/ has .* did you mean {table.name!r}"):
        mistyped.check_upgrade(views="shops/")


RELEASE = """
import sys
sys.path.insert(0, sys.argv[2])
import flaredb
from tests.client.tables.accounts import accounts
def half_way(done):
    if number == 75:
        print(done, flush=True)
        sys.stdin.read()
with flaredb.open(sys.argv[1], timeout=300) as db:
    for number in range(150):
        accounts(db.view(f"shops/{number}/"), 2).build_indexes(batch=3, progress=half_way)
"""


@pytest.mark.process
@pytest.mark.thorough
def test_a_release_crashes_half_way_and_is_rolled_back_while_the_old_one_serves():
    paid, switching, is_over = [0] * TENANTS, set(range(76)), Event()

    def pay(number):
        shops[number].update(0, lambda old: replace(old, credit=old.credit + 1))
        paid[number] += 1
        assert shops[number].index("money").count(paid[number]) == 1 + (paid[number] < ROWS)

    def serve():
        """Only a tenant that the new release has, or is about to get, may refuse the old one."""
        while not is_over.is_set():
            for number in range(TENANTS):
                with suppress(*[TableError, IndexNotReadyError] * (number in switching)):
                    pay(number)

    with Cluster(stores=1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db, ThreadPoolExecutor() as pool:
        shops = open_shops(db, TENANTS)
        shops[1].put(account(1, 9, "9@x", 1e307))
        server = pool.submit(serve)
        try:
            (problem,) = shop(db, 0, 2).check_upgrade(views="shops/").problems
            assert problem.startswith("view shops/1/: row (9)")
            shops[1].delete(9)
            assert shop(db, 0, 2).check_upgrade(views="shops/").rows == TENANTS * ROWS
            with running("-c", RELEASE, cluster.url, ROOT) as release:
                assert release.stdout.readline() == "money: 3 of 4 rows\n"
                release.kill()
            assert shop(db, 74, 2).index("money").count(100 * paid[74]) >= 1
            for number in range(TENANTS):
                table = shop(db, number, 1)
                assert table.roll_back(1) == (number <= 75)
                table.build_indexes()
                switching.discard(number)
        finally:
            is_over.set()
        server.result()
        assert all(paid[76:])
        for number, table in enumerate(shops):
            pay(number)
            assert [each.credit for each in table.scan()] == [paid[number], *range(1, ROWS)]
            assert table.check() == flaredb.TableCheck(ROWS, {"email": ROWS, "money": ROWS}, [], [])
        assert db.count() == TENANTS * (1 + 3 * ROWS)
