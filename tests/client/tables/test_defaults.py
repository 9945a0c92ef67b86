"""A row that lacks a field keeps the default with which the field was added."""

from __future__ import annotations

import json
from copy import copy
from dataclasses import dataclass, field, make_dataclass, replace
from enum import Enum
from itertools import count
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

from flaredb.errors import CodecError, TableError
from flaredb.testing import AsyncMemoryDatabase
from tests.client.tables.test_contract import LAYOUT, NOTE, program, stored_fields
from tests.patience import HANG_S

EUR, USD = ("currency", str, "EUR"), ("currency", str, "USD")
BY_CURRENCY = {"currency": "currency"}


@pytest.fixture
def first(db):
    """The first release. The second has added the currency since row 1 was written."""
    table, kind = program(db, [])
    table.put(kind(1))
    second, kind = program(db, [EUR])
    second.put(kind(2))
    return table


def currencies(records):
    return [each.currency for each in records]


@pytest.mark.parametrize("upgrades", [[], [{}], [dict], [{}, dict]])
@pytest.mark.parametrize("later", [USD, ("currency", str), ("currency", str, field(default_factory=lambda: "USD"))])
def test_every_read_gives_the_first_default(db, first, later, upgrades):
    for step in ("check", "build_indexes", "redefine"):
        getattr(program(db, [later], *upgrades)[0], step)()
        table, _ = program(db, [later], *upgrades)
        assert currencies([table.get(1), *table.get_many([1]), *table.scan(), *table.page().records]) == ["EUR"] * 6
        with db.transaction() as txn, db.snapshot() as moment:
            assert currencies([table.within(txn).get(1), table.within(moment).get(1)]) == ["EUR"] * 2
        assert table.check()


@pytest.mark.parametrize("upgrades", [[], [{}]])
@pytest.mark.parametrize(
    "save",
    [
        lambda it: it.update(1, copy),
        lambda it: it.update_range(lambda found: replace(found, note="seen")),
        lambda it: it.expire(1, 1000),
        lambda it: it.rewrite("save"),
        lambda it: it.build_indexes(),
    ],
)
def test_a_write_saves_the_first_default_and_new_rows_get_the_latest(db, first, save, upgrades):
    table, kind = program(db, [USD, NOTE], *upgrades, indexes=BY_CURRENCY)
    table.put(kind(3))
    save(table)
    assert b'"currency":"EUR"' in next(db.scan(prefix=LAYOUT.rows))[1]
    table.build_indexes()
    assert [[each.id for each in table.index("currency").scan(name)] for name in ("EUR", "USD")] == [[1, 2], [3]]


def test_an_index_gives_the_rows_of_a_class_without_the_field_what_they_would_read_as(db, first):
    table, _ = program(db, [USD], indexes=BY_CURRENCY)
    record = first.get(1)
    table.build_indexes(batch=1, progress=lambda done: first.put(replace(record, id=10 + done.rows)))
    table.build_indexes()
    first.put(replace(record, id=20))
    assert set(currencies(table.scan())) == {"EUR"}
    assert table.check()


def test_a_watch_and_the_class_of_the_first_default_agree(db, first):
    table, _ = program(db, [USD])
    table.build_indexes()
    with table.watch() as watch:
        first.put(replace(first.get(1), id=5))
        assert watch.next(HANG_S).value.currency == program(db, [EUR])[0].get(5).currency == "EUR"


async def test_asyncio_reads_the_first_default():
    async with AsyncMemoryDatabase() as db:
        for number, fields in enumerate([[], [EUR], [USD]]):
            table, kind = program(db, fields)
            await table.put(kind(number))
        assert currencies([await table.update(0, copy), *await table.get_many([1, 2])]) == ["EUR", "EUR", "USD"]


def test_a_snapshot_from_before_the_field_does_not_change_later_reads(db):
    old, kind = program(db, [])
    old.put(kind(1))
    with db.snapshot() as moment:
        list(old.within(moment).scan())
        program(db, [EUR])[0].build_indexes()
        table, _ = program(db, [USD])
        for _ in range(2):
            list(table.within(moment).scan())
            assert table.get(1).currency == "EUR"


def test_an_upgrade_converts_the_first_default_like_a_stored_value(db, first):
    def lower(row):
        return {name: value.lower() if name == "currency" else value for name, value in row.items()}

    def renamed(row):
        return {"unit" if name == "currency" else name: value for name, value in row.items()}

    assert currencies(program(db, [("currency", str, "usd")], lower)[0].scan()) == ["eur", "eur"]
    assert [each.unit for each in program(db, [("unit", str, "USD")], renamed)[0].scan()] == ["EUR", "EUR"]
    table, _ = program(db, [USD], {"currency": lambda row: row.get("currency", "none")})
    assert currencies(table.scan()) == ["none", "EUR"]


@pytest.mark.parametrize(("given", "expected"), [((), "EUR"), (("GBP",), "GBP")])
def test_a_rewrite_from_a_class_without_the_field_keeps_its_first_default_or_sets_it(db, first, given, expected):
    table, kind = program(db, [USD])
    table.delete(2)
    table.rewrite("convert", lambda old: kind(old.id, *given), old=type(first.get(1)))
    assert table.get(1).currency == expected


@pytest.mark.parametrize(
    ("annotation", "defaults"), [(Any, [0, False]), (int | None, [None, 0]), (pydantic.Base64Bytes, [b"a", b"b"])]
)
def test_a_first_default_comes_back_exactly(db, first, annotation, defaults):
    for default in defaults:
        table = db.table("it", pydantic.create_model("Kind", id=int, it=(annotation, default)), key="id")
        table.build_indexes()
        assert repr(table.get(1).it) == repr(defaults[0])


def test_a_rollback_keeps_the_first_default(db, first):
    program(db, [USD], {})[0].build_indexes()
    first.roll_back(1)
    assert program(db, [USD])[0].get(1).currency == "EUR"


def nested(db, library, *fields, upgrades=()):
    fields = [("cents", int), *fields]
    if library == "pydantic":
        line = pydantic.create_model("Line", **{name: (kind, *(rest or [...])) for name, kind, *rest in fields})
    elif library == "msgspec":
        line = msgspec.defstruct("Line", fields, omit_defaults=True)
    else:
        line = make_dataclass("Line", fields)
    parts = {"id": int, "total": line | None, "lines": list[line], "named": dict[str, line]}
    kind = pydantic.create_model("Kind", **parts) if library == "pydantic" else make_dataclass("Kind", parts.items())
    table = db.table("it", kind, key="id", version=len(upgrades) + 1, upgrades=dict(enumerate(upgrades, 2)))
    return table, lambda id: kind(id=id, total=line(cents=1), lines=[line(cents=2)], named={"a": line(cents=3)})


def nested_currencies(record):
    return {*currencies([record.total, *record.lines, *record.named.values()])}


@pytest.mark.parametrize("upgrades", [[], [{}]])
@pytest.mark.parametrize("library", ["dataclass", "msgspec", "pydantic"])
def test_nested_objects_keep_their_first_defaults(db, library, upgrades):
    for number, fields in enumerate([[], [EUR]]):
        table, make = nested(db, library, *fields)
        table.put(make(number))
    table, make = nested(db, library, USD, upgrades=upgrades)
    for number in range(2, 9):  # the later ones are written without a read
        table.insert(make(number))
    assert list(map(nested_currencies, table.scan())) == [{"EUR"}] * 2 + [{"USD"}] * 7

    def change(record):
        record.lines[0].cents += 1
        return record

    assert table.update_range(change) == 9
    assert list(map(nested_currencies, table.scan())) == [{"EUR"}] * 2 + [{"USD"}] * 7


@dataclass
class Box[T]:
    items: list[T]


def in_named_tuple(line):
    kind = NamedTuple("Pair", [("line", line)])  # noqa: UP014 - the annotation must not be text
    return kind, kind(line(1))


@pytest.mark.parametrize(
    "wrap",
    [
        lambda line: (TypedDict("Parts", {"net.total": line}), {"net.total": line(1)}),
        lambda line: (Box[line], Box([line(1)])),
        lambda line: (pydantic.RootModel[list[line]], [line(1)]),
        in_named_tuple,
    ],
)
def test_the_objects_in_any_container_keep_their_first_defaults(db, wrap):
    for number, fields in enumerate([[], [EUR], [USD]]):
        annotation, value = wrap(make_dataclass("Line", [("cents", int), *fields]))
        kind = pydantic.create_model("Kind", id=int, it=annotation)
        (table := db.table("it", kind, key="id")).put(kind(id=number, it=value))
    assert ["EUR" in repr(each) for each in table.scan()] == [True, True, False]


@pytest.mark.parametrize("upgrades", [{}, {2: {}}])
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_class_within_itself_keeps_its_first_defaults(db, is_nested, upgrades):
    for number, default in enumerate([None, "EUR", "USD"]):

        class Node(pydantic.BaseModel):
            id: int
            left: Node | None = None
            others: dict[str, list[Node]] = {}
            if default:
                currency: str = default

        record = Node(id=number)
        for _ in range(4):
            record = Node(id=number, left=Node(id=number, others={"a": [record]}))
        if is_nested:
            record = pydantic.create_model("Kind", id=int, tree=Node)(id=number, tree=record)
        versions = {"version": len(upgrades) + 1, "upgrades": upgrades} if default == "USD" else {}
        (table := db.table("it", type(record), key="id", **versions)).put(record)
    assert [repr(each).count("EUR") for each in table.scan()] == [9, 9, 0]


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
def test_each_class_of_a_tagged_union_keeps_its_first_defaults(db, library):
    def member(tag, default):
        if library == "msgspec":
            return msgspec.defstruct("Pay", [("currency", str, default)] * bool(default), tag=tag, omit_defaults=True)
        fields = {"currency": (str, default)} if default else {}
        return pydantic.create_model("Pay", v=(Literal[1], 1), kind=(Literal[tag], tag), **fields)

    for number, defaults in enumerate([(None, None), ("EUR", "GBP"), ("USD", "EUR")]):
        card, bank = map(member, ("by.card", "by.bank"), defaults, strict=True)
        fields = {"id": int, "parts": list[card | bank | None]}
        kind = make_dataclass("Kind", fields.items()) if library == "msgspec" else pydantic.create_model("K", **fields)
        (table := db.table("it", kind, key="id")).put(kind(id=number, parts=[card(), bank()]))
    assert [currencies(each.parts) for each in table.scan()] == [["EUR", "GBP"], ["EUR", "GBP"], ["USD", "EUR"]]


@pytest.mark.parametrize("upgrades", [[], [{}]])
def test_the_value_of_a_constant_factory_is_kept_too(db, first, upgrades):
    for names in (["mail"], ["mail", "sms"]):
        table, kind = program(db, [EUR, ("channels", list[str], field(default_factory=names.copy))], *upgrades)
        table.put(kind(9))
        assert [table.get(1).channels, table.get(9).channels] == [["mail"], names]


def test_the_factory_of_a_field_that_all_rows_have_is_not_called(db):
    table, kind = program(db, [("number", int, field(default_factory=count().__next__))])
    table.build_indexes()
    for key in range(3):
        table.put(kind(key))
    assert [each.number for each in table.scan()] == [0, 1, 2]


def test_a_build_that_raises_the_version_saves_changing_defaults(db, first):
    table, _ = program(db, [EUR, ("token", UUID, field(default_factory=uuid4))], {})
    table.build_indexes()
    assert table.get(1).token == table.get(1).token != table.get(2).token


def test_a_value_under_an_alias_or_for_a_validator_comes_before_the_first_default(db):
    old, kind = program(db, [("unit", str)])
    old.put(kind(1, "GBP"))

    def rename(row):
        return {"currency": row["unit"]} | row if "unit" in row else row

    for default in ("EUR", "USD"):
        hook = {"rename": pydantic.model_validator(mode="before")(staticmethod(rename))}
        for model in (
            pydantic.create_model("Kind", id=int, currency=(str, default), __validators__=hook),
            pydantic.create_model("Kind", id=int, currency=(str, pydantic.Field(default, alias="unit"))),
        ):
            (table := db.table("it", model, key="id")).build_indexes()
            assert table.get(1).currency == "GBP"


@pytest.mark.parametrize("default", ["MEMBER", "ADMIN"])
def test_the_first_default_of_a_renumbered_enum_is_not_misread(db, first, default):
    before, after = Enum("Role", "GUEST MEMBER ADMIN"), Enum("Role", "MEMBER ADMIN")
    program(db, [("role", before, before.MEMBER)])[0].build_indexes()
    with pytest.raises(CodecError, match="is misread"):
        program(db, [("role", after, after[default])])[0].get(1)


def test_a_definition_with_first_defaults_is_read(db):
    """The file never changes."""
    pairs = json.loads(Path(__file__).with_name("format-2-defaults.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    table, _ = nested(db, "dataclass", ("currency", str, "GBP"), upgrades=[{}])
    assert list(map(nested_currencies, table.scan())) == [{"EUR"}, {"EUR"}, {"USD"}]


# ------------------------------------------------------------ a field in place of another

CREDIT, BALANCE = ("credit", int), ("balance", int, 0)


@pytest.fixture
def wallets(db):
    table, kind = program(db, [CREDIT])
    table.put_many([kind(1, 500), kind(2, 600)])
    return table


@pytest.mark.parametrize("added", [BALANCE, ("balance", int)])
def test_a_class_that_replaces_a_required_field_is_refused(db, wallets, added):
    (table, kind), stored = program(db, [added]), list(db.scan())
    for call in (table.build_indexes, lambda: table.put(kind(1, 5)), lambda: table.insert(kind(3, 5))):
        with pytest.raises(TableError, match="lacks the required field credit, and adds balance"):
            call()
    for call in (lambda: table.get(1), table.page, lambda: table.update(1, copy), table.redefine):
        with pytest.raises(CodecError, match="has credit, which the class lacks, and no balance"):
            call()
    errors = []
    assert (list(table.scan(on_invalid=errors.append)), len(errors), len(table.check().problems)) == ([], 2, 2)
    assert list(db.scan()) == stored
    assert table.delete(2)
    table.rewrite("rename", lambda old: kind(old.id, old.credit), old=type(wallets.get(1)))
    table.put(kind(3, 5))
    assert list(table.scan()) == [kind(1, 500), kind(3, 5)]


@pytest.mark.parametrize("start", [lambda it, _: it.build_indexes(), lambda it, kind: it.put(kind(3))])
def test_one_release_may_drop_a_field_and_the_next_add_another(db, wallets, start):
    start(*program(db, []))
    table, kind = program(db, [BALANCE])
    table.put(kind(4, 5))
    assert (table.get(1).balance, stored_fields(db)["credit"].required) == (0, True)


def test_a_rewrite_loses_no_value_if_the_version_has_risen_with_another_function(db, wallets):
    program(db, [BALANCE], lambda row: {"id": row["id"], "balance": row["credit"]})[0].build_indexes()
    stored = list(db.scan())
    with pytest.raises(CodecError, match="value of credit that nothing reads"):
        program(db, [BALANCE], lambda row: {"id": row["id"]})[0].rewrite("save")
    assert list(db.scan()) == stored
