"""A release can be tried, taken back, and corrected."""

from dataclasses import replace

import pytest

import flaredb
from flaredb._sync.tables import definition as sync_definition
from flaredb.errors import CodecError, ConflictError, IndexNotReadyError, KeyTooLargeError, TableError, UniqueError
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.tuples import pack
from tests.client.tables.test_tables import MODES
from tests.client.tables.test_versions import INDEXES, TO_CENTS, Cents, Euros, in_cents, prices
from tests.rivals import as_rival

UPPER = TO_CENTS | {"name": lambda row: row["name"].upper()}


@pytest.fixture
def old(db):
    table = db.table("items", Euros, key="id", indexes=INDEXES)
    table.put_many([Euros(1, "a", 1), Euros(2, "b", 2), Euros(3, "c", 3)])
    return table


@pytest.mark.parametrize(
    ("upgrade", "indexes", "error", "problems"),
    [
        ({"price": lambda row: row["cost"]}, {}, CodecError, 3),
        ({"price": lambda row: 1 if row["id"] < 3 else "text"}, {}, CodecError, 1),
        (TO_CENTS | {"name": lambda _: "same"}, {}, UniqueError, 2),
        ({"price": lambda row: row["id"] % 2}, {"new": flaredb.Unique("price")}, UniqueError, 1),
        (TO_CENTS | {"name": lambda row: row["name"] * 10_000}, {}, KeyTooLargeError, 3),
    ],
)
def test_a_release_that_would_fail_changes_nothing(db, old, upgrade, indexes, error, problems):
    new, stored = in_cents(db, upgrade, indexes), list(db.scan())
    assert len(new.check_upgrade().problems) == problems
    for call in [new.build_indexes, new.redefine] + [lambda: new.rewrite("save")] * (not indexes):
        with pytest.raises(error, match="The table is unchanged"):
            call()
    assert list(db.scan()) == stored


def test_a_trial_counts_rows_and_entries_and_notices_an_index_of_other_fields(db, old):
    stored, found = list(db.scan()), in_cents(db).check_upgrade()
    assert (found, found.old_rows) == (flaredb.TableCheck(3, {"price": 3}, [], []), {1: 3})
    with pytest.raises(TableError, match="give the new one another name"):
        in_cents(db, indexes={"name": "price"}).build_indexes()
    assert in_cents(db.view("empty/")).check_upgrade().rows == 0
    assert list(db.scan()) == stored


def test_equal_hashes_are_no_duplicates(db, old, monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.trial.hash", lambda _: 1, raising=False)
    assert in_cents(db, UPPER).check_upgrade()


def test_a_rollback_restores_all_that_was_stored(db, old):
    old.drop_index("price")
    stored, new = list(db.scan()), in_cents(db, indexes={})
    new.build_indexes()
    new.put(Cents(9, "z", 1))
    with pytest.raises(TableError, match=r"row \(9\) is saved with version 2"):
        old.roll_back(1)
    new.delete(9)
    assert [new.roll_back(1), old.roll_back(1)] == [True, False]
    assert list(db.scan()) == stored
    with pytest.raises(TableError, match="cannot go back to 2"):
        new.roll_back(2)


@pytest.mark.parametrize("is_saved", [True, False])
def test_the_indexes_that_an_upgrade_has_reset_are_built_again_after_a_rollback(db, old, is_saved):
    in_cents(db, UPPER).delete(1)
    if not is_saved:  # as if release 0.5 had raised the version
        db.delete(pack(("table", "items", "earlier", 1)))
    old.roll_back(1)
    with pytest.raises(IndexNotReadyError):
        old.put(Euros(9, "b", 1)) if is_saved else old.index("name").get("b")
    old.build_indexes()
    old.insert(Euros(9, "a", 9))
    assert old.check() == flaredb.TableCheck(3, {"name": 3, "price": 3}, [], [])
    assert db.count() == 1 + 3 + 3 + 3


@pytest.mark.parametrize("mode", MODES)
def test_a_rollback_and_a_write_of_the_new_version_do_not_both_commit(db, old, mode, monkeypatch):
    new, store = in_cents(db), sync_definition.store_definition
    new.delete(9)
    txn = db.transaction(**mode)
    new.within(txn).put(Cents(9, "z", 1))
    old.roll_back(1)
    with pytest.raises(ConflictError):
        txn.commit()

    def after_a_write(*arguments):
        with as_rival(), db.transaction(**mode) as txn:
            new.within(txn).put(Cents(9, "z", 1))
        return store(*arguments)

    new.delete(9)
    monkeypatch.setattr(sync_definition, "store_definition", after_a_write)
    with pytest.raises(TableError, match="is saved with version 2"):
        old.roll_back(1)


def test_rows_that_expire_do_not_make_a_rollback_start_again(monkeypatch):
    memory, store, attempts = MemoryStore(), sync_definition.store_definition, []

    def after_the_expiry(*arguments):
        attempts.append(memory.advance(101))
        return store(*arguments)

    with MemoryDatabase(memory) as db:
        old = db.table("items", Euros, key="id")
        old.put(Euros(1, "a", 1), ttl=100)
        in_cents(db, indexes={}).build_indexes()
        monkeypatch.setattr(sync_definition, "store_definition", after_the_expiry)
        assert (old.roll_back(1), old.count(), len(attempts)) == (True, 0, 1)


def test_an_upgrade_that_forgot_a_field_is_corrected_after_rows_were_saved(db, old):
    faulty, corrected = in_cents(db), in_cents(db, UPPER)
    faulty.put(Cents(9, "Z", 1))
    with pytest.raises(TableError, match=r"redefine\(\)"):
        corrected.get(1)
    corrected.redefine()
    assert [item.name for item in corrected.index("name").scan(end="a")] == ["A", "B", "C", "Z"]
    assert corrected.check()
    with pytest.raises(TableError, match="contradicts"):
        faulty.put(Cents(8, "y", 1))


def test_one_name_saves_the_upgrades_of_each_version_but_applies_a_function_once(db, old):
    third = db.table("items", Cents, key="id", version=3, upgrades={3: {"price": lambda row: row["price"] * 10}})
    for version, table in enumerate([in_cents(db), third], 1):
        assert table.check().old_rows == {version: 3}
        assert (table.rewrite("save"), table.check().old_rows) == (3, {})
        table.rewrite("fee", lambda item: replace(item, price=item.price + 1))
    assert prices(third.scan()) == [1010, 2010, 3010]


def test_a_rollback_forgets_that_the_upgrades_were_saved(db, old):
    old.delete_range(everything=True)
    in_cents(db).rewrite("save")
    old.roll_back(1)
    old.put(Euros(1, "a", 1))
    assert in_cents(db).rewrite("save") == 1


def test_batches_are_limited_in_bytes(db, monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.jobs.BATCH_BYTES", 2000)
    db.table("items", Euros, key="id").put_many(Euros(n, "x" * (1000 if n > 2 else 1), n) for n in range(8))
    table, reports = db.table("items", Euros, key="id", indexes={"price": "price"}), []
    table.build_indexes(progress=reports.append)
    table.rewrite("save", progress=reports.append)
    assert [report.rows for report in reports] == [5, 7, 8] * 2
