"""A build keeps the originals of the rows that it upgrades, so that it prevents no rollback."""

import json
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from uuid import uuid4

import pytest

import flaredb
from flaredb._sync.tables import jobs as sync_jobs
from flaredb.errors import TableError
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.tuples import pack
from tests.client.tables.accounts import INDEXES, UPGRADES, Second, account, accounts
from tests.client.tables.test_changes import Killed, one_batch
from tests.client.tables.test_deployments import beside_the_last_release
from tests.client.tables.test_races import Mortal, inside_batches
from tests.client.tables.test_versions import Euros, in_cents
from tests.rivals import as_rival

ROWS, ORIGINALS = (pack(("table", "accounts", part)) for part in ("row", "original"))


def filled(db, rows=4):
    table = accounts(db, 1)
    table.put_many(account(1, n, f"{n}@x", n + 0.004) for n in range(rows))  # cents cannot tell this
    table.expire(1, 3600)
    return table


@pytest.fixture
def old(db):
    return filled(db)


def stored_rows(db):
    with db.snapshot() as moment:
        return list(moment.scan_with_expiry(prefix=ROWS))


def assert_serves(db, version, rows=4):
    table = accounts(db, version)
    table.build_indexes()
    assert table.check() == flaredb.TableCheck(rows, {"email": rows, "money": rows}, [], [])


@pytest.mark.parametrize("builds", [[2], [3], [2, 3]])
@pytest.mark.parametrize("is_complete", [True, False])
def test_a_rollback_restores_each_byte_and_expiry(db, old, builds, is_complete):
    before = stored_rows(db)
    for version in builds:
        table = accounts(db, version, INDEXES[version] | {"new": ("email", "balance")})
        table.build_indexes() if is_complete else one_batch(table.build_indexes)
    assert old.roll_back(1)
    assert stored_rows(db) == before
    assert_serves(db, 1)
    assert db.count() == 1 + 3 * 4


def test_versions_go_back_one_by_one(db, old):
    before = {}
    for version in (1, 2):
        before[version] = stored_rows(db)
        accounts(db, version + 1).build_indexes()
    for version in (2, 1):
        assert old.roll_back(version)
        assert stored_rows(db) == before[version]
        assert_serves(db, version)


def test_an_index_that_the_upgrade_leaves_alone_serves_right_after_the_rollback(db, old):
    accounts(db, 2).build_indexes()
    old.roll_back(1)
    old.insert(account(1, 9, "9@x", 0))
    assert old.index("email").get("2@x").id == 2


def test_rows_that_a_build_saves_for_their_changing_values_go_back_too(db, old):
    upgrades = {2: UPGRADES[2] | {"email": lambda _: uuid4()}}
    new = db.table("accounts", Second, key="id", version=2, upgrades=upgrades)
    before = stored_rows(db)
    old.drop_index("email")
    new.build_indexes()
    with as_rival(), db.transaction(isolation="snapshot") as txn:  # a rollback that the new release overtakes
        sync_jobs.restore_rows(new._declared.layout, 1, [pack((0,))], set(), txn)
    new.build_indexes()
    assert new.check().old_rows == {}
    assert old.roll_back(1)
    assert stored_rows(db) == before


CHANGES = {
    "update": lambda table: table.update(3, lambda old: replace(old, balance=1)),
    "expire": lambda table: table.expire(3, 100),
    "rewrite": lambda table: table.rewrite("save", batch=3),
}


@pytest.mark.parametrize("change", [*CHANGES, "by 0.11"])
def test_a_write_of_the_new_release_is_never_undone(db, old, change, monkeypatch):
    monkeypatch.setattr(sync_jobs, "BUILD_ROWS", 2)
    (new := accounts(db, 2)).build_indexes()
    if change == "by 0.11":  # which leaves the original
        db[ROWS + pack((3,))] = db[ROWS + pack((3,))].rstrip()
    else:
        CHANGES[change](new)
    assert db.count(prefix=ORIGINALS) == {"rewrite": 0, "by 0.11": 4}.get(change, 3)
    stored = list(db.scan())
    with pytest.raises(TableError, match="is saved with version 2"):
        old.roll_back(1)
    assert list(db.scan()) == stored


def test_nor_is_a_write_during_the_rollback(db, old, monkeypatch):
    (new := accounts(db, 2)).build_indexes()
    restore = sync_jobs.restore_rows

    def then_write(*arguments):
        restore(*arguments)
        with as_rival():
            CHANGES["update"](new)

    monkeypatch.setattr(sync_jobs, "restore_rows", then_write)
    with pytest.raises(TableError, match=r"row \(3\) is saved with version 2"):
        old.roll_back(1)
    assert (new.get(3).balance, bool(new.check())) == (1, True)


def test_a_write_that_changes_nothing_keeps_the_original(db, old):
    (new := accounts(db, 2)).build_indexes()
    new.put(new.get(0))
    assert old.roll_back(1)


def test_an_original_goes_with_its_row():
    with MemoryDatabase(memory := MemoryStore()) as db:
        filled(db)
        accounts(db, 2).build_indexes()
        (new := accounts(db, 3)).build_indexes()
        left = [db.count(prefix=ORIGINALS)]
        for remove in (lambda: memory.advance(3601), lambda: new.delete(0), lambda: new.delete_range(everything=True)):
            remove()
            left.append(db.count(prefix=ORIGINALS))
        assert left == [8, 6, 4, 0]


def test_emptying_removes_the_originals_of_rows_that_the_last_release_has_deleted(db, old):
    (new := accounts(db, 2)).build_indexes()
    for prefix in (ROWS, pack(("table", "accounts", "index"))):
        db.delete_range(prefix=prefix)
    assert (new.delete_range(everything=True), db.count(prefix=ORIGINALS)) == (0, 0)


def test_a_rewrite_is_not_undone_whatever_its_name(db, old):
    accounts(db, 2).rewrite("build_indexes", lambda each: replace(each, balance=1))
    with pytest.raises(TableError, match="is saved with version 2"):
        old.roll_back(1)


def test_a_version_that_the_table_has_skipped_gets_no_index_of_other_values(db):
    upgrades = {2: {"price": lambda row: row["price"] * 100}, 3: {"price": lambda row: row["price"] / 100}}
    items = partial(db.table, "items", Euros, key="id", indexes={"price": "price"})
    first, second, third = items(), items(version=2, upgrades={2: upgrades[2]}), items(version=3, upgrades=upgrades)
    first.put(Euros(1, "a", 1))
    third.build_indexes()
    third.roll_back(2)
    second.build_indexes()
    assert list(second.index("price").scan(100)) == [Euros(1, "a", 100)]


@pytest.mark.parametrize("goes_back", [True, False])
def test_either_release_can_go_on_wherever_a_rollback_dies(goes_back, monkeypatch):
    monkeypatch.setattr(sync_jobs, "BUILD_ROWS", 2)
    for requests in count():
        with MemoryDatabase(memory := Mortal()) as db, MemoryDatabase(memory) as dying:
            old, before = filled(db), stored_rows(db)
            accounts(db, 2).build_indexes()
            memory.requests_left = requests
            with suppress(Killed):
                accounts(dying, 1).roll_back(1)
            has_died, memory.requests_left = memory.requests_left < 0, float("inf")
            memory.advance(600)
            assert accounts(db, 2).check().problems == []
            if not goes_back:
                assert_serves(db, 2)
            old.roll_back(1)
            assert stored_rows(db) == before
            assert_serves(db, 1)
            assert db.count() == 1 + 3 * 4
        if not has_died:
            break


@pytest.mark.parametrize("commits_first", ["build", "rollback"])
def test_a_build_does_not_pass_the_rows_that_a_rollback_restores(db, old, commits_first, monkeypatch):
    (new := accounts(db, 2)).build_indexes()
    layout, resets = new._declared.layout, set()

    def restore(txn, number):
        sync_jobs.restore_rows(layout, 1, [pack((number,))], resets, txn)

    db.run_transaction(lambda txn: restore(txn, 3))
    txn = db.transaction(isolation="snapshot")
    restore(txn, 1)
    waiting = [txn]

    def commit(_number):
        while waiting:
            with as_rival():
                waiting.pop().commit()

    if commits_first == "build":
        one_batch(new.build_indexes)
        with pytest.raises(flaredb.ConflictError):
            txn.commit()
        db.run_transaction(lambda txn: restore(txn, 1))
    else:
        inside_batches(monkeypatch, commit)
        one_batch(new.build_indexes)
    assert_serves(db, 2)


def test_a_batch_of_a_rollback_resets_an_index_in_which_the_original_has_another_value(db):
    db.table("items", Euros, key="id").put(Euros(1, "a", 1))
    (new := in_cents(db)).build_indexes()
    db.run_transaction(partial(sync_jobs.restore_rows, new._declared.layout, 1, [pack((1,))], set()))
    assert new.check() == flaredb.TableCheck(1, {"name": 1}, [], [])
    new.build_indexes()
    assert new.index("price").count(100) == 1


def test_a_batch_of_a_rollback_does_not_commit_once_an_index_was_added(db, old):
    old.drop_index("money")
    (new := accounts(db, 2, {})).build_indexes()
    accounts(db, 2, {"by_email": "email"}).build_indexes()
    sync_jobs.restore_rows(new._declared.layout, 1, [pack((1,))], set(), txn := db.transaction(isolation="snapshot"))
    accounts(db, 2).build_indexes()
    with pytest.raises(flaredb.ConflictError):
        txn.commit()


def test_a_table_that_is_larger_than_a_transaction_goes_back():
    with MemoryDatabase(options=flaredb.ClientOptions(transaction_bytes_max=5_000)) as db:
        old = accounts(db, 1)
        for number in range(80):
            old.put(account(1, number, f"{number}@x", number))
        accounts(db, 2).build_indexes()
        assert old.roll_back(1)
        assert_serves(db, 1, 80)


def test_stored_originals_are_restored(db):
    """The file never changes. Builds of the versions 2 and 3 have saved its rows."""
    pairs = json.loads(Path(__file__).with_name("format-2-originals.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    assert list(accounts(db, 3).scan()) == [account(3, n, f"{n}@x", n) for n in range(2)]
    accounts(db, 3).build_indexes()
    assert db.count() == len(pairs) - 1 - 2  # a retired index had entries left
    assert accounts(db, 1).roll_back(1)
    assert [each.credit for each in accounts(db, 1).scan()] == [0.004, 1.004]


@pytest.mark.process
@pytest.mark.thorough
def test_the_last_release_uses_marked_rows_and_its_writes_are_never_undone(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        old = filled(db)
        accounts(db, 2).build_indexes()
        assert ask("(new := accounts(db, 2)).get(2).balance, bool(new.check())") == "(200, True)"
        assert ask("[each.id for each in new.index('money').page(start=100).records]") == "[1, 2, 3]"
        assert ask("new.delete(0), new.put(account(2, 3, '3@x', 9))") == "(True, None)"
        with pytest.raises(TableError, match=r"row \(3\) is saved with version 2"):
            old.roll_back(1)
        assert ask("new.delete(3)") == "True"
        assert old.roll_back(1)
        assert ask("table.build_indexes(), [each.credit for each in table.index('money').scan()]") == (
            "(None, [1.004, 2.004])"
        )
        assert db.count() == 1 + 3 * 2
