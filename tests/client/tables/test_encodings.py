"""Types are compared by how their values are stored."""

from __future__ import annotations

from base64 import b64decode
from copy import copy
from dataclasses import dataclass, make_dataclass
from datetime import date, time
from decimal import Decimal
from enum import Enum, Flag, IntEnum
from uuid import UUID

import pydantic
import pytest

from flaredb.errors import CodecError, TableError
from flaredb.tuples import pack
from tests.client.tables.test_contract import LAYOUT, program

Size, Inserted = Enum("Size", "S L"), Enum("Size", "S M L")
Rights, Blob = Flag("Rights", "READ WRITE"), make_dataclass("Blob", [("data", bytes)])
KEPT = {"it": lambda row: row["it"]}


def model(db, annotation, *upgrades):
    kind = pydantic.create_model("Kind", id=int, it=annotation)
    return db.table("it", kind, key="id", version=len(upgrades) + 1, upgrades=dict(enumerate(upgrades, 2)))


def store(db, annotation, value, *upgrades):
    table, kind = program(db, [("it", annotation)], *upgrades)
    table.put(kind(1, value))
    return table


@pytest.mark.parametrize("upgrades", [[], [KEPT]])
@pytest.mark.parametrize("value", [UUID(int=1), date(2030, 1, 2), time(8), Decimal("1.5")])
def test_programs_that_store_the_same_json_share_a_table(db, value, upgrades):
    for each in (str(value), value, str(value)):
        table = store(db, type(each), each, *upgrades)
        table.build_indexes()
        assert table.get(1).it == each


@pytest.mark.thorough
@pytest.mark.parametrize("upgrades", [[], [{}], [dict]])
@pytest.mark.parametrize(
    ("before", "value", "after"),
    [
        (bytes, b"abc", bytes),
        (bytes, b"abc", str),
        (dict[str, list[Blob]], {"a": [Blob(b"abc")]}, dict[str, list[Blob]]),
        (Size, Size.L, Inserted),
        (list[Size] | None, [Size.L], list[Inserted]),
        (dict[Size, int], {Size.L: 5}, dict[IntEnum("Size", "S M L"), int]),
        (Rights, Rights(3), Flag("Rights", "READ ADMIN WRITE")),
    ],
)
def test_a_value_that_would_be_read_as_another_is_refused(db, before, value, after, upgrades):
    old, new = store(db, before, value), model(db, after, *upgrades)
    for call in (lambda: new.get(1), new.page, lambda: new.update(1, copy), lambda: new.update_range(copy)):
        with pytest.raises(CodecError, match="is misread"):
            call()
    errors = []
    assert list(new.scan(on_invalid=errors.append)) == []
    assert [error.data for error in errors] == [db[LAYOUT.rows + pack((1,))]]
    with pytest.raises(CodecError if upgrades else TableError, match="is misread" if upgrades else "cannot write"):
        new.build_indexes()
    with pytest.raises(CodecError, match="is misread"):
        new.redefine()
    assert "is misread" in new.check().problems[0]
    assert old.get(1).it == value
    assert new.delete(1)


@pytest.mark.parametrize(
    ("value", "after", "upgrade"),
    [
        (b"abc", pydantic.Base64Bytes, {}),
        (b"abc", bytes, lambda row: row | {"it": b64decode(row["it"]).decode()}),
        (b"abc", str, KEPT),
        (Size.L, Enum("Size", "S LARGE XL"), {}),
        (Size.S, Inserted, {}),
        (Size.L, Inserted, {"it": lambda _: 3}),
    ],
)
def test_a_value_that_is_converted_or_keeps_its_meaning_passes(db, value, after, upgrade):
    store(db, type(value), value)
    model(db, after, upgrade).build_indexes()
    assert model(db, after, upgrade).check()


def test_an_upgrade_cannot_return_bytes_that_the_class_would_read_as_their_base64(db):
    store(db, bytes, b"abc")
    with pytest.raises(CodecError, match="must return text"):
        model(db, bytes, {"it": lambda row: b64decode(row["it"])}).build_indexes()


def test_members_are_recorded_once_in_a_definition_that_lacks_them(db):
    store(db, Size, Size.L)
    recorded = db[LAYOUT.definition]
    db[LAYOUT.definition] = recorded.replace(b',"encodings":{"":{"S":1,"L":2}}', b"")
    assert db[LAYOUT.definition] != recorded
    for _ in range(2):
        store(db, Size, Size.S)
        assert db[LAYOUT.definition] == recorded


def test_a_class_does_not_contradict_what_an_earlier_release_has_recorded_of_it(db):
    kind = pydantic.create_model("Kind", id=int, it=pydantic.Base64Bytes)
    (table := db.table("it", kind, key="id")).put(kind(id=1, it=b"YWJj"))
    before, _, after = db[LAYOUT.definition].partition(b',"encodings":{"":"base64"}')
    db[LAYOUT.definition] = before + after
    assert after
    assert table.check()


type Many[T] = list[T]


@dataclass
class Box[T]:
    item: T


@pytest.mark.parametrize(("generic", "value"), [(Many, [Size.L]), (Box, Box(Size.L))])
def test_a_renumbered_enum_is_noticed_as_the_argument_of_a_generic_type(db, generic, value):
    old, (new, _) = store(db, generic[Size], value), program(db, [("it", generic[Inserted])])
    with pytest.raises(CodecError, match="is misread"):
        new.get(1)
    assert old.get(1).it == value
