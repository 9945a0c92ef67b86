"""Whatever raises a table's version or redefines it, no row becomes unreadable or gets another meaning."""
# ruff: noqa: F811

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from uuid import UUID, uuid4

import pytest

import flaredb
from flaredb.client.tables import sync_rows, sync_trial
from flaredb.errors import CodecError, TableWarning, UniqueError
from tests.client.tables.test_changes import one_batch
from tests.client.tables.test_contract import (
    AWARE,
    GRAMS,
    KILOS,
    NAIVE,
    NOTE,
    NOTED,
    TO_GRAMS,
    Page,
    first,  # noqa: F401
    noted,
    program,
    to_grams,
)
from tests.marks import conflicts_with_itself

MASS, TO_MASS = ("mass", int, 0), {"mass": TO_GRAMS["grams"], "kilos": None}
DOUBLED = {"kilos": lambda row: row["kilos"] * 2}


def test_no_write_raises_the_version_if_the_upgrade_fails_on_one_row(db):
    old, kind = program(db, [KILOS])
    old.put_many(map(kind, range(120)))
    (new, kind), stored = program(db, [GRAMS], {"grams": lambda row: 1 // (119 - row["id"])}), list(db.scan())
    for call in (
        lambda it: it.put(kind(1)),
        lambda it: it.insert(kind(500)),
        lambda it: it.update(1, replace),
        lambda it: it.expire(1, 5),
        lambda it: it.delete_many([1, 2]),
        lambda it: it.delete_range(end=3),
    ):
        with db.transaction() as txn, pytest.raises(CodecError, match=r"row \(119\).*keeps version 1"):
            call(new.within(txn))
    assert list(db.scan()) == stored
    old.delete(119)
    new.put(kind(1))


def test_writes_continue_a_long_trial_while_it_is_recent(db, monkeypatch):
    def upgrade(row):
        tried.add(row["id"])
        return 1 // (8 - row["id"])

    monkeypatch.setattr(sync_trial, "LONG_ROWS", 5)
    (old, kind), (new, _) = program(db, [KILOS]), program(db, [GRAMS], {"grams": upgrade})
    old.put_many(map(kind, range(10)))
    for resume_s, expected in [(10**6, range(9)), (-1, range(9)), (10**6, [8])]:
        monkeypatch.setattr(sync_trial, "RESUME_S", resume_s)
        tried = set()
        with pytest.raises(CodecError):
            new.delete(99)
        assert tried == set(expected)
    old.delete(8)
    new.delete(99)
    assert tried == {8, 9}


def test_changing_values_stop_a_write_and_are_saved_by_a_build_even_after_a_crash(db, first):
    new, kind = program(db, [("token", UUID)], {"token": lambda _: uuid4()})
    assert new.check_upgrade().problems == new.check().problems != []
    with pytest.raises(CodecError, match="call rewrite"):
        new.put(kind(9, uuid4()))
    assert first.count() == 2
    one_batch(new.build_indexes, batch=1)
    new.build_indexes()
    assert new.check() == flaredb.TableCheck(2, {}, [], [])


def test_a_class_that_reads_other_index_values_is_tried_for_duplicates(db):
    old, kind = program(db, [("title", str), ("slug", str)], indexes=(indexes := {"slug": flaredb.Unique("slug")}))
    old.put_many([kind(1, "A", "x"), kind(2, "a", "y")])
    new = db.table("it", Page, key="id", indexes=indexes, version=2, upgrades={2: {}})
    assert new.check_upgrade().problems == new.check().problems != []
    with pytest.raises(UniqueError):
        new.build_indexes()
    old.delete(2)
    new.build_indexes()
    assert new.index("slug").get("a").id == 1


@pytest.mark.parametrize(("fields", "text"), [([], "lacks the field at"), ([("at", datetime)], "has naive datetimes")])
def test_an_index_that_the_release_could_not_use_is_reported(db, fields, text):
    old, kind = program(db, [("at", datetime)], indexes={"at": "at"})
    old.put_many([kind(1, AWARE), kind(2, NAIVE if fields else AWARE)])
    new, _ = program(db, fields, {})
    assert text in new.check_upgrade().problems[0]
    with pytest.warns(TableWarning, match=text):
        new.build_indexes()
    new.drop_index("at")
    assert new.check_upgrade()


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (([GRAMS], TO_GRAMS), ([MASS], TO_MASS)),
        (([GRAMS], TO_GRAMS), ([MASS], TO_MASS, {})),
        (([GRAMS], TO_GRAMS), ([KILOS], {})),
        (([GRAMS], to_grams), ([KILOS, NOTE], noted)),
        (([KILOS], DOUBLED), ([KILOS], {})),
        (([KILOS], DOUBLED), ([KILOS], dict)),
        (([KILOS], {}), ([KILOS], DOUBLED)),
        (([KILOS], {}), ([KILOS, NOTE], NOTED)),
    ],
)
def test_redefine_is_refused_as_long_as_a_saved_row_would_change_its_meaning(db, first, one, other):
    (one, _), (other, _) = program(db, *one), program(db, *other)
    expected = other.get(2)
    one.update(1, replace)
    stored = list(db.scan())
    with pytest.raises(CodecError, match=r"row \(1\) .* is saved with version 2"):
        other.redefine()
    assert list(db.scan()) == stored
    one.delete(1)
    other.redefine()
    assert list(other.scan()) == [expected]


def test_redefine_takes_saved_rows_that_a_further_version_corrects(db, first):
    program(db, [GRAMS], TO_GRAMS)[0].update(1, replace)
    other, _ = program(db, [GRAMS, NOTE], TO_GRAMS | NOTED, NOTED)
    other.redefine()
    assert [(each.grams, each.note) for each in other.scan()] == [(1500, "old"), (2500, "old")]


@conflicts_with_itself
def test_redefine_notices_a_row_that_is_saved_after_its_trial(db, first, monkeypatch):
    (one, kind), store = program(db, [GRAMS], TO_GRAMS), sync_rows.store_definition
    one.build_indexes()
    monkeypatch.setattr(sync_rows, "store_definition", lambda *given: one.put(kind(9, 7)) or store(*given))
    with pytest.raises(CodecError, match=r"row \(9\)"):
        program(db, [MASS], TO_MASS)[0].redefine()
    assert one.get(9).grams == 7
