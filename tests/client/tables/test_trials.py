"""Whatever raises a table's version or redefines it, no row becomes unreadable or gets another meaning."""
# ruff: noqa: F811

from __future__ import annotations

from dataclasses import field, make_dataclass, replace
from datetime import datetime
from itertools import count
from uuid import UUID, uuid4

import pytest

import flaredb
from flaredb._sync.tables import rows as sync_rows
from flaredb._sync.tables import trial as sync_trial
from flaredb.errors import CodecError, TableError, UniqueError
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
from tests.rivals import as_rival

MASS, TO_MASS = ("mass", int, 0), {"mass": TO_GRAMS["grams"], "kilos": None}
DOUBLED = {"kilos": lambda row: row["kilos"] * 2}


def test_no_write_raises_the_version_if_the_upgrade_fails_on_a_row(db):
    old, kind = program(db, [KILOS])
    old.put_many(map(kind, range(120)))
    (new, kind), stored = program(db, [GRAMS], {"grams": lambda row: 1 // (row["id"] < 59)}), list(db.scan())
    for call in (
        lambda it: it.put(kind(1)),
        lambda it: it.insert(kind(500)),
        lambda it: it.update(1, replace),
        lambda it: it.expire(1, 5),
        lambda it: it.delete_many([1, 2]),
        lambda it: it.delete_range(end=3),
    ):
        with db.transaction() as txn, pytest.raises(CodecError, match=r"row \(59\).*keeps version 1"):
            call(new.within(txn))
    assert list(db.scan()) == stored
    old.delete_range(start=60)
    for call in (new.build_indexes, lambda: new.put(kind(500))):
        with pytest.raises(CodecError, match=r"row \(59\).*keeps version 1"):
            call()
    assert len(list(old.scan())) == 60
    new.delete(59)
    new.put(kind(500))
    assert new.check()


@pytest.mark.parametrize("timeout", [None, 1000])
def test_a_write_without_time_for_all_rows_leaves_the_version_to_a_build(db, monkeypatch, timeout):
    def slow_clock(trial, *given):
        init(trial, *given)
        trial._now_ms = count(trial._now_ms(), 2500 if timeout else 50).__next__

    init = sync_trial.Trial.__init__
    monkeypatch.setattr(sync_trial.Trial, "__init__", slow_clock)
    if timeout:
        monkeypatch.setattr(sync_trial, "WRITE_MS", 10**9)
    old, kind = program(db, [KILOS])
    old.put_many(map(kind, range(300)))
    new, kind = program(db, [GRAMS], {"grams": lambda row: 1 // (299 - row["id"])})
    with pytest.raises(CodecError, match="keeps version 1"):
        new.build_indexes()
    with db.transaction() as txn, pytest.raises(TableError, match=r"only 1\d\d rows: call build_indexes"):
        new.within(txn).put(kind(500), timeout=timeout)
    old.delete(299)
    new.build_indexes()
    new.put(kind(500))
    assert new.get(500) == kind(500)


def test_the_new_release_deletes_and_replaces_the_rows_that_its_upgrade_cannot_take(db):
    old, kind = program(db, [KILOS, NOTE], indexes={"kilos": "kilos", "note": flaredb.Unique("note")})
    old.put_many(kind(number, number // 3, str(number)) for number in range(4))
    new, kind = program(db, [KILOS, NOTE], {"kilos": lambda row: 2 / row["kilos"]})
    with pytest.raises(CodecError, match=r"row \(1\)"):
        new.put(kind(0, 5, "0"))
    new.delete(0)
    new.delete_many([1])
    with db.transaction() as txn, pytest.raises(UniqueError):
        new.within(txn).put(kind(2, 5, "3"))
    assert old.check() == flaredb.TableCheck(2, {"kilos": 2, "note": 2}, [], [])
    new.put(kind(2, 5, "2"))
    new.build_indexes()
    assert ([each.kilos for each in new.scan()], new.check().problems) == ([5, 2], [])


def test_the_new_release_deletes_a_row_that_its_upgrade_makes_a_duplicate(db):
    old, kind = program(db, [NOTE], indexes={"note": flaredb.Unique("note")})
    old.put_many([kind(1, "a"), kind(2, "A")])
    new, _ = program(db, [NOTE], {"note": lambda row: row["note"].lower()})
    new.delete(2)
    new.build_indexes()
    assert new.check().entries == {"note": 1}


def test_a_release_can_fill_the_field_of_a_new_unique_index_row_by_row(db, first):
    new, kind = program(db, [GRAMS], {"grams": lambda _: 0}, indexes={"grams": flaredb.Unique("grams")})
    assert new.check_upgrade().problems
    new.put(kind(2, 1))
    new.build_indexes()
    assert new.check().entries == {"grams": 2}


def test_duplicates_in_a_new_index_do_not_stop_a_rewrite(db):
    old, kind = program(db, [NOTE])
    old.put_many([kind(1, "a"), kind(2, "a")])
    new, _ = program(db, [NOTE], {}, indexes={"note": flaredb.Unique("note")})
    new.rewrite("number", lambda it: replace(it, note=str(it.id)))
    new.build_indexes()
    assert new.check().entries == {"note": 2}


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
    old.put_many([kind(1, AWARE), kind(2, AWARE)])
    new, _ = program(db, fields, {"at": lambda row: NAIVE if row["id"] == 2 else AWARE} if fields else {})
    assert text in new.check_upgrade().problems[0]
    with pytest.raises(TableError, match=text):
        new.delete(9)
    assert old.count() == 2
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


def test_redefine_notices_a_row_that_is_saved_after_its_trial(db, first, monkeypatch):
    (one, kind), store = program(db, [GRAMS], TO_GRAMS), sync_rows.store_definition
    one.build_indexes()
    put = as_rival()(one.put)
    monkeypatch.setattr(sync_rows, "store_definition", lambda *given: put(kind(9, 7)) or store(*given))
    with pytest.raises(CodecError, match=r"row \(9\)"):
        program(db, [MASS], TO_MASS)[0].redefine()
    assert one.get(9).grams == 7


def test_a_superseded_upgrade_serves_gets_only_until_a_call_reads_the_definition(db, first):
    one, kind = program(db, [GRAMS], TO_GRAMS)
    one.build_indexes()
    program(db, [MASS], TO_MASS)[0].redefine()
    assert [one.get(1)] == one.get_many([1]) == [kind(1, 1500)]
    for call in (lambda: one.put(kind(1)), lambda: list(one.scan()), lambda: one.get(1), lambda: one.get_many([1])):
        with pytest.raises(TableError):
            call()


Stats, Renamed = make_dataclass("Stats", [("favorites", int)]), make_dataclass("Renamed", [("likes", int, 0)])
FAVORITES, LIKES = ("favorites", int), ("likes", int, 0)


@pytest.mark.parametrize(
    ("before", "value", "after", "upgrade", "lost"),
    [
        ((*FAVORITES, 0), 250, [LIKES], None, "favorites"),
        (FAVORITES, 250, [LIKES], {}, "favorites"),
        (FAVORITES, 250, [("token", UUID, field(default_factory=uuid4))], {}, "favorites"),
        (FAVORITES, 250, [LIKES], {"hearts": lambda row: row["favorites"], "favorites": None}, "hearts"),
        (FAVORITES, 250, [LIKES], lambda row: {"id": row["id"]}, "favorites"),
        (("likes", int), 250, [LIKES], lambda row: {"id": row["id"]}, "likes"),
        (("on", bool), False, [("active", bool, True)], {}, "on"),
        (("stats", Stats), Stats(250), [("stats", Renamed)], {}, "stats.favorites"),
        (("stats", list[Stats]), [Stats(250)], [("stats", list[Renamed])], {}, "stats.favorites"),
        (FAVORITES, 250, [FAVORITES, LIKES], {}, None),
        (FAVORITES, 250, [], {}, None),
        (FAVORITES, 250, [LIKES], {"favorites": None}, None),
        (FAVORITES, 250, [LIKES], {"likes": lambda _: 0}, None),
        (FAVORITES, 250, [LIKES, NOTE], {"likes": lambda row: row["favorites"]}, None),
        (FAVORITES, 250, [LIKES, NOTE], lambda row: {"id": row["id"], "likes": 2 * row["favorites"]}, None),
    ],
)
def test_a_stored_value_that_would_read_as_a_default_fails_a_trial(db, before, value, after, upgrade, lost):
    old, kind = program(db, [before])
    old.put(kind(1, value))
    (new, _), stored = program(db, after, *[upgrade] * (upgrade is not None)), list(db.scan())
    text = f"has a value of {lost} that nothing reads"
    for check in (new.check_upgrade, new.check):
        assert [text in each for each in check().problems if "default_factory" not in each] == [True] * bool(lost)
    if not lost:
        new.build_indexes()
    elif upgrade is not None:
        for call in (new.build_indexes, new.redefine, lambda: new.rewrite("save"), lambda: new.update(1, replace)):
            with pytest.raises(CodecError, match=f"({text}|default_factory).* keeps version 1"):
                call()
        assert list(db.scan()) == stored


def test_a_value_that_an_alias_reads_is_not_lost(db):
    pydantic = pytest.importorskip("pydantic")
    old, kind = program(db, [FAVORITES])
    old.put_many([kind(1, 0), kind(2, 250)])
    model = pydantic.create_model(
        "Kind", id=(int, ...), likes=(int, pydantic.Field(0, alias="favorites")), note=(str, "")
    )
    assert db.table("it", model, key="id").check()


@pytest.mark.parametrize("upgrades", [{}, {2: {}}, {2: {"tags": lambda row: row["tags"]}}])
def test_a_model_that_converts_an_earlier_type_writes_only_in_a_new_version(db, upgrades):
    pydantic = pytest.importorskip("pydantic")

    class Post(pydantic.BaseModel):
        id: int
        tags: list[str]

        @pydantic.field_validator("tags", mode="before")
        @classmethod
        def split(cls, value):
            return value.split(",") if isinstance(value, str) else value

    old, kind = program(db, [("tags", str)], *upgrades.values())
    old.put(kind(1, "a,b"))
    new = db.table("it", Post, key="id", version=len(upgrades) + 1, upgrades=upgrades)
    assert new.get(1).tags == ["a", "b"]
    with pytest.raises(TableError, match="stored as str"):
        new.build_indexes()
    new = db.table("it", Post, key="id", version=len(upgrades) + 2, upgrades=upgrades | {len(upgrades) + 2: {}})
    new.put(Post(id=2, tags=["c"]))
    assert [post.tags for post in new.scan()] == [["a", "b"], ["c"]]
