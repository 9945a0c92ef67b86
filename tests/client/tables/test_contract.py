"""The definition records what each version means, and ``check`` finds what a program would meet."""

from __future__ import annotations

from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime, time
from decimal import Decimal
from typing import Annotated
from unittest.mock import Mock

import msgspec
import pytest

import flaredb
from flaredb.client.tables.stored import Layout
from flaredb.errors import CodecError, TableError
from flaredb.tuples import pack
from tests.patience import HANG_S

LAYOUT = Layout(b"", "it")
NAIVE, AWARE = datetime(2030, 1, 2), datetime(2030, 1, 2, tzinfo=UTC)


def program(db, fields, *upgrades, version=None, **more):
    """A table and its class, which has an id and these fields."""
    kind = make_dataclass("Kind", [("id", int), *fields])
    versions = {"version": version or len(upgrades) + 1, "upgrades": dict(enumerate(upgrades, 2))}
    return db.table("it", kind, key="id", **versions, **more), kind


def stored_fields(db):
    return {field.name: field for field in LAYOUT.parse(db[LAYOUT.definition]).fields}


KILOS, GRAMS, NOTE = ("kilos", float, 0), ("grams", int, 0), ("note", str, "")
TO_GRAMS = {"grams": lambda row: round(row["kilos"] * 1000), "kilos": None}
NOTED = {"note": lambda _: "old"}


def to_grams(row):
    return {"id": row["id"], "grams": round(row["kilos"] * 1000)}


def noted(row):
    return row | {"note": "old"}


@pytest.fixture
def first(db):
    table, kind = program(db, [KILOS])
    table.put_many([kind(1, 1.5), kind(2, 2.5)])
    return table


@pytest.mark.parametrize(
    ("one", "other", "difference"),
    [
        (([GRAMS], TO_GRAMS), ([KILOS, NOTE], NOTED), "sets grams and removes kilos, but this program's sets note"),
        (([GRAMS], TO_GRAMS), ([KILOS, NOTE], noted), "this program's is a function of the whole row"),
        (([GRAMS], to_grams), ([KILOS, NOTE], noted), "has grams, but this program has kilos, note instead"),
        (([KILOS, NOTE], noted), ([GRAMS], to_grams), "has note, but this program has grams instead"),
        (([KILOS], dict), ([GRAMS], to_grams), "has kilos, but this program has grams instead"),
        (([GRAMS], TO_GRAMS), ([("grams", Decimal)], TO_GRAMS), "stored as int, but this program declares decimal"),
        (([GRAMS], TO_GRAMS), ([GRAMS, NOTE], NOTED, TO_GRAMS), "the upgrade to version 2 sets grams"),
        (([KILOS, NOTE], {}), ([KILOS, ("note", bool, False)], {}), "stored as str, but this program declares bool"),
    ],
)
def test_the_second_meaning_of_a_version_is_refused_with_the_difference(db, first, one, other, difference):
    (one, _), (other, _) = program(db, *one), program(db, *other)
    record = other.get(1)
    one.update(1, lambda found: found)
    stored = list(db.scan())
    for call in (lambda: other.get(1), lambda: other.put(record), other.page, other.build_indexes, other.check_upgrade):
        with pytest.raises(TableError, match=difference):
            call()
    assert difference in other.check().problems[0]
    assert list(db.scan()) == stored


def test_a_program_without_its_upgrade_cannot_bring_back_the_renamed_field(db, first):
    program(db, [GRAMS], TO_GRAMS)[0].rewrite("save")
    with pytest.raises(TableError, match="has grams, but this program has kilos instead"):
        program(db, [KILOS], version=2)[0].get(1)


@pytest.mark.parametrize("upgrade", [TO_GRAMS, to_grams])
def test_classes_of_one_version_may_add_lack_and_widen_fields(db, first, upgrade):
    classes = [[GRAMS], [GRAMS, ("rank", int, 0)], [("grams", int | None, None), ("rank", float, 1)], []]
    for fields in [*classes, [GRAMS]]:
        table, kind = program(db, fields, upgrade)
        table.build_indexes()
        table.put(kind(9))
    assert table.get(1).grams == 1500


def test_an_upgrade_must_set_the_name_that_rows_have(db):
    kind = msgspec.defstruct("Kind", [("id", int), ("net_weight", int)], rename="camel")
    db.table("it", kind, key="id").put(kind(1, 2))

    def read(name):
        return db.table("it", kind, key="id", version=2, upgrades={2: {name: lambda _: 2000}}).get(1).net_weight

    for name in ("net_weight", "netWieght"):
        with pytest.raises(TableError, match=f"sets {name}, but the class reads netWeight"):
            read(name)
    assert [read("netWeight"), read("given_up")] == [2000, 2]


def test_an_upgrade_may_set_an_alias_only_if_rows_lack_the_name(db, first):
    pydantic = pytest.importorskip("pydantic")

    def read(name):
        kind = pydantic.create_model("Kind", id=(int, ...), **{name: (float, pydantic.Field(0, alias="mass"))})
        return db.table("it", kind, key="id", version=2, upgrades={2: {"mass": lambda _: 7}}).get(1)

    assert read("weight").weight == 7
    with pytest.raises(TableError, match="sets mass, but the class reads kilos"):
        read("kilos")


@dataclass
class Page:
    id: int
    title: str
    slug: str = ""

    def __post_init__(self):
        self.slug = self.title.lower()


@pytest.mark.parametrize("start", [lambda it: it.build_indexes(), lambda it: it.put(Page(1, "A"))])
def test_computed_fields_are_recorded_with_or_without_rows(db, start):
    start(db.table("it", Page, key="id"))
    assert [name for name, field in stored_fields(db).items() if field.computed] == ["slug"]


def test_annotations_tell_zones_details_and_constraints(db):
    pydantic = pytest.importorskip("pydantic")
    common = {"opens": time, "parts": dict[str, int], "name": str}
    plain = {"at": Annotated[datetime, msgspec.Meta(tz=True)], "size": Annotated[int, msgspec.Meta(gt=0)]} | common
    model = {"at": pydantic.AwareDatetime, "size": pydantic.PositiveInt | None} | common
    for kind in (make_dataclass("Kind", plain.items()), pydantic.create_model("Kind", **model)):
        (table := db.table("it", kind, key="name")).build_indexes()
        found = {field.type_name: field.validated for field in stored_fields(db).values()}
        assert found == {"aware datetime": False, "int": True, "time": False, "object": True, "str": False}
        table.drop()


def test_the_zone_is_learned_without_a_conflict_and_the_other_kind_is_refused(db):
    table, kind = program(db, [("at", datetime)], indexes={"at": "at"})
    table.build_indexes()
    with db.transaction() as txn:
        table.within(txn).put(kind(1, AWARE))
        table.put(kind(2, AWARE))
    table.build_indexes()
    assert stored_fields(db)["at"].zone == "aware"
    with pytest.raises(CodecError, match="at that is naive, but the field has aware ones"):
        table.put(kind(3, NAIVE))


def test_classes_with_different_defaults_change_the_definition_once(db):
    definitions = []
    for number in range(5):
        table, kind = program(db, [("level", int, number % 2)], indexes={"level": "level"})
        table.put(kind(number))
        definitions.append(db[LAYOUT.definition])
    assert (len(set(definitions[1:])), stored_fields(db)["level"].default) == (1, 0)
    program(db, [("level", int, 7)])[0].build_indexes()
    level, (index,) = stored_fields(db)["level"], LAYOUT.parse(db[LAYOUT.definition]).indexes
    assert (level.new_default, level.first_default, index.columns[0].default) == (7, 0, 0)


def test_a_check_finds_rows_that_the_class_refuses_or_reads_with_other_index_entries(db):
    indexes = {"slug": flaredb.Unique("slug")}
    plain, kind = program(db, [("title", str | None), ("slug", str)], indexes=indexes)
    plain.put_many([kind(1, "A", "a"), kind(2, "B", ""), kind(3, None, "c")])
    assert plain.check()
    pages = db.table("it", Page, key="id", indexes=indexes)
    stale, invalid = pages.check().problems
    assert "row (2) of table 'it' is in the index 'slug' with {'slug': ''}, but is read with {'slug': 'b'}" in stale
    assert "row (3) of table 'it' is not a valid Page" in invalid
    pages.put(Page(3, "C"))
    pages.rewrite("repair")
    assert pages.check()


def test_a_row_that_is_no_json_can_be_replaced_or_deleted(db, first):
    record = first.get(1)
    db.put_many({LAYOUT.rows + pack((number,)): b"{" for number in (1, 2)})
    for call in (lambda: first.update(1, lambda found: found), lambda: first.expire(1, 5)):
        with pytest.raises(CodecError, match="does not decode"):
            call()
    first.put(record)
    assert (first.delete(2), list(first.scan())) == (True, [record])


@pytest.mark.parametrize("has_read_its_version", [False, True])
def test_a_reader_that_outlives_a_rollback_refuses_the_next_version_2(db, first, has_read_its_version, monkeypatch):
    (withdrawn, kind), (successor, _) = program(db, [GRAMS], TO_GRAMS), program(db, [KILOS, NOTE], NOTED)
    withdrawn.put(kind(9))
    if has_read_its_version:
        monkeypatch.setattr("flaredb.client.tables.declaration.VERSION_TRUSTED_S", 0)
        withdrawn.get(9)
    withdrawn.delete(9)
    first.roll_back(1)
    successor.rewrite("save")
    with pytest.raises(TableError, match="contradicts"):
        withdrawn.get(1)


def test_a_watch_stops_before_a_row_of_another_branch(db, first):
    with program(db, [GRAMS], TO_GRAMS)[0].watch() as watch:
        (other := program(db, [KILOS, NOTE], NOTED)[0]).update(1, lambda found: found)
        for call in (watch.next, watch.next_transaction):
            with pytest.raises(TableError, match="contradicts"):
                call(HANG_S)
        with other.watch(after=watch.revision) as resumed:
            program(db, [KILOS], NOTED, {"note": None})[0].build_indexes()
            assert resumed.next(HANG_S).value.kilos == 1.5


def test_a_watch_loses_no_event_while_the_definition_cannot_be_read(db, first, monkeypatch):
    table, kind = program(db, [GRAMS], TO_GRAMS)
    with table.watch() as watch:
        table.put_many([kind(8), kind(9)])
        get = Mock(side_effect=[flaredb.errors.TimeoutError("down"), KeyboardInterrupt, db[LAYOUT.definition]])
        monkeypatch.setattr(type(db), "get", get)
        with pytest.raises(KeyboardInterrupt):
            watch.next(HANG_S)
        assert [watch.next(HANG_S).key, watch.next(HANG_S).key] == [8, 9]


@pytest.mark.parametrize("value", [0.5, "some"])
def test_a_type_that_changed_under_release_0_5_is_no_contradiction(db, value):
    program(db, [GRAMS], TO_GRAMS)[0].build_indexes()
    as_released = msgspec.structs.replace(LAYOUT.parse(db[LAYOUT.definition]), detailed=False, upgrades=())
    db[LAYOUT.definition] = msgspec.json.encode(as_released)
    table, kind = program(db, [("grams", type(value))], TO_GRAMS)
    table.put(kind(1, value))
    assert list(table.scan()) == [kind(1, value)]


def renaming(db, rename, **more):
    kind = msgspec.defstruct("Kind", [("id", int), ("net_weight", int, 0)], rename=rename)
    return db.table("it", kind, key="id", **more), kind


@pytest.mark.parametrize("before", ["netWeight", "w"])
@pytest.mark.parametrize("after", ["net_weight", "net-weight", "mass"])
def test_a_value_under_a_former_name_is_not_read_as_the_default(db, before, after):
    (old, old_kind), (new, kind) = (renaming(db, {"net_weight": name}) for name in (before, after))
    old.put(old_kind(1, 5))
    new.put(kind(2, 6))
    for call in (lambda: new.get(1), new.page, lambda: new.update(1, lambda found: found)):
        with pytest.raises(CodecError, match=f"has {before}, which the class now calls {after}"):
            call()
    upgrade = {after: lambda row: row.get(after, row.get(before)), before: None}
    upgraded, _ = renaming(db, {"net_weight": after}, version=2, upgrades={2: upgrade})
    assert [each.net_weight for each in upgraded.scan()] == [5, 6]
    new.delete(2)
    new.rewrite("rename", lambda found: kind(found.id, found.net_weight), old=old_kind)
    assert new.get(1) == kind(1, 5)


def test_an_alias_cannot_be_removed_while_rows_need_it(db, first):
    pydantic = pytest.importorskip("pydantic")
    aliased, plain = (
        db.table("it", pydantic.create_model("Kind", id=(int, ...), mass=(float, default)), key="id")
        for default in (pydantic.Field(0, alias="kilos"), 0)
    )
    aliased.update(1, lambda found: found)
    assert (plain.get(1).mass, aliased.get(2).mass) == (1.5, 2.5)
    with pytest.raises(CodecError, match="has kilos, which the class now calls mass"):
        plain.get(2)
