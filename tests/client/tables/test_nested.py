"""Indexes of fields in nested objects and dicts."""

import json
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal
from functools import cache
from pathlib import Path
from random import Random
from typing import Annotated, Any, NotRequired, TypedDict

import msgspec
import pydantic
import pytest

from flaredb import Each, Unique
from flaredb._sync.tables import admission as sync_admission
from flaredb.client.tables.stored import Layout
from flaredb.errors import CodecError, IndexNotReadyError, TableError, UniqueError
from tests.client.tables.test_changes import one_batch
from tests.client.tables.test_deployments import beside_the_last_release

LAYOUT = Layout(b"", "people")
COUNTRY = {"country": "address.country"}
INDEXES = COUNTRY | {"code": Unique("address.code"), "tag": ("address.country", Each("address.tags"))}


@dataclass
class Address:
    country: str = "US"
    code: int | None = None
    tags: list[str] = field(default_factory=list)


@dataclass
class Person:
    id: int
    address: Address | None = None


class AddressStruct(msgspec.Struct, rename="upper", omit_defaults=True):
    country: str = "US"
    code: int | None = None
    tags: list[str] = []


class PersonStruct(msgspec.Struct, rename={"address": "home.address"}, omit_defaults=True):
    id: int
    address: AddressStruct | None = None


class AddressModel(pydantic.BaseModel, populate_by_name=True):
    country: str = pydantic.Field("US", alias="COUNTRY")
    code: int | None = None
    tags: list[str] = []


class PersonModel(pydantic.BaseModel, populate_by_name=True):
    id: int
    address: AddressModel | None = pydantic.Field(None, alias="home")


class AddressDict(TypedDict):
    country: str
    code: NotRequired[int]
    tags: NotRequired[list[str]]


def person_with(address, *default):
    return make_dataclass("Person", [("id", int), ("address", address, *default)])


def people(db, kind=Person, indexes=INDEXES, **more):
    return db.table("people", kind, key="id", indexes=indexes, **more)


def ids(table, index, *prefix, **bounds):
    return [each.id for each in table.index(index).scan(*prefix, **bounds)]


def stored_format(db):
    return json.loads(db[LAYOUT.definition])["format"]


@pytest.mark.parametrize(
    ("kind", "address"),
    [
        (Person, Address),
        (PersonStruct, AddressStruct),
        (PersonModel, AddressModel),
        (pydantic.create_model("Person", id=int, address=Address | None), Address),
        (person_with(AddressModel | None), AddressModel),
        (person_with(AddressDict | None), dict),
        (person_with(dict[str, Any] | None), dict),
        (person_with(Any), dict),
    ],
)
@pytest.mark.parametrize("is_built_later", [False, True])
def test_nested_indexes_follow_random_writes(db, kind, address, is_built_later):
    rng, table, model = Random(1), people(db, kind), {}
    for step in range(120):
        is_indexed = step >= 30 or not is_built_later
        if step == 30:
            table.build_indexes(batch=3)
        key, parts = rng.randrange(8), {"country": rng.choice(("US", "DE", "DK"))}
        parts |= {"code": rng.randrange(6) if is_indexed else key} if rng.random() < 0.6 else {}
        parts |= {"tags": rng.choices("abc", k=2)} if rng.random() < 0.6 else {}
        parts = parts if rng.random() < 0.8 else {}
        record = kind(id=key, address=address(**parts) if parts else None)
        if rng.random() < 0.15:
            table.delete(key)
            model.pop(key, None)
        elif "code" in parts and any(parts["code"] == model[other].get("code") for other in model.keys() - {key}):
            with pytest.raises(UniqueError):
                table.put(record)
        else:
            (table if is_indexed else people(db, kind, {})).put(record)
            model[key] = parts
        if is_indexed:
            keys = sorted(model)
            for country in ("US", "DE", None):
                assert ids(table, "country", (country,)) == [k for k in keys if model[k].get("country") == country]
            assert ids(table, "tag", ("US", "a")) == [
                k for k in keys if model[k].get("country") == "US" and "a" in model[k].get("tags", ())
            ]
            codes = sorted((parts["code"], k) for k, parts in model.items() if parts.get("code", 9) < 4)
            assert ids(table, "code", end=4) == [k for _, k in codes]
            assert table.index("country").count(startswith="D") == sum(
                parts.get("country") in ("DE", "DK") for parts in model.values()
            )
    assert table.check().problems == []


@dataclass
class Line:
    sku: str
    parts: list[int] = field(default_factory=list)


def test_each_leads_through_lists(db):
    kind = person_with(list[Line])
    table = people(db, kind, {"sku": Unique(Each("address.sku")), "part": Each("address.parts")})
    table.put_many([kind(1, [Line("a", [1, 2]), Line("a"), Line("b", [2])]), kind(2, [Line("c", [2])]), kind(3, [])])
    assert (ids(table, "sku"), ids(table, "sku", "b"), ids(table, "part", 2)) == ([1, 2], [1], [1, 2])
    with pytest.raises(UniqueError):
        table.put(kind(3, [Line("c")]))
    assert table.check()


@pytest.mark.parametrize(("annotation", "line"), [(list[list[Line]], Line), (Any, dict)])
def test_each_leads_through_lists_within_lists(db, annotation, line):
    kind = person_with(annotation)
    table = people(db, kind, {"sku": Each("address.sku"), "part": Each("address.parts")})
    table.put(kind(1, [[line(sku="a", parts=[1])], [], [line(sku="b", parts=[2, 3])]]))
    assert (ids(table, "sku", "b"), ids(table, "part", 3), table.check().entries) == ([1], [1], {"sku": 2, "part": 3})


def test_each_takes_the_items_of_lists_within_the_last_field(db):
    table = people(db, kind := person_with(dict[str, list[list[int]]]), {"cell": Each("address.grid")})
    table.put(kind(1, {"grid": [[1], [2, 3]]}))
    assert ids(table, "cell", 3) == [1]


def test_values_without_a_type_sort_as_text_numbers_and_booleans(db):
    kind = person_with(dict)
    table = people(db, kind, {"v": Unique("address.a.v")})
    table.put_many(kind(at, {"a": {"v": value}}) for at, value in enumerate([True, 10, 2.5, -1, "1", 1]))
    table.put_many([kind(6, {}), kind(7, {"a": 5})])
    assert (ids(table, "v"), ids(table, "v", start=1.0, end=10)) == ([6, 7, 4, 3, 5, 2, 1, 0], [5, 2])
    with pytest.raises(UniqueError):
        table.put(kind(8, {"a": {"v": 10.0}}))
    with pytest.raises(CodecError, match=r"does not fit the field address\.a\.v"):
        table.put(kind(8, {"a": {"v": [1]}}))


def test_nested_values_have_their_types(db):
    stay = make_dataclass("Stay", [("at", datetime), ("price", Decimal)])
    kind = person_with(dict[str, stay])
    table = people(db, kind, {"at": "address.home.at", "price": "address.home.price"})
    table.put_many(kind(n, {"home": stay(datetime(2026, 1, 12 - n, tzinfo=UTC), Decimal(n))}) for n in (9, 10))
    assert (ids(table, "at"), ids(table, "price", start=Decimal("9.5"))) == ([10, 9], [10])
    with pytest.raises(TypeError, match=r"aware datetimes in the field address\.home\.at"):
        ids(table, "at", start=datetime(2026, 1, 1))


Stay = make_dataclass("Stay", [("at", datetime | None)])
Guest = person_with(list[Stay])
STAYS = {"at": Each("address.at")}
NAIVE, AWARE = datetime(2026, 1, 1), datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("first", "other"), [(NAIVE, AWARE), (AWARE, NAIVE)])
@pytest.mark.parametrize("rows_without", [0, 6])
def test_an_indexed_field_has_one_kind_of_datetime(db, first, other, rows_without, monkeypatch):
    monkeypatch.setattr(sync_admission, "COMPARED_ROWS_MAX", 3)
    table = people(db, Guest, STAYS)
    with pytest.raises(CodecError, match="two kinds"):
        table.put(Guest(0, [Stay(first), Stay(other)]))
    table.put_many(Guest(n, [Stay(None)]) for n in range(rows_without))
    for key in range(10, 16):
        table.insert(Guest(key, [Stay(first)]))
    for writer in (table, people(db, Guest, {})):
        with pytest.raises(CodecError, match=r"has a datetime in address\.at"):
            writer.insert(Guest(20, [Stay(other)]))
    assert (table.index("at").count(start=first), table.check().problems) == (6, [])

    upgrades = {2: {"address": lambda row: [{"at": other} for _ in row["address"]]}}
    (new := people(db, Guest, {}, version=2, upgrades=upgrades)).build_indexes()
    new.put(Guest(20, [Stay(other)]))


def test_rows_with_both_kinds_from_before_the_index_can_be_corrected(db):
    people(db, Guest, {}).put_many(Guest(n, [Stay(at)]) for n, at in enumerate([AWARE, NAIVE, AWARE]))
    (table := people(db, Guest, STAYS)).build_indexes()
    assert "address.at has naive datetimes" in table.check().problems[0]
    table.put(Guest(1, [Stay(AWARE)]))
    assert ids(table, "at", start=AWARE) == [0, 1, 2]


class Card(msgspec.Struct, tag=True):
    number: str
    country: str = "US"


class Bank(msgspec.Struct, tag=True):
    iban: str


def test_a_class_of_a_union_may_lack_the_field(db):
    kind = person_with(Card | Bank)
    table = people(db, kind, {"iban": Unique("address.iban")})
    table.put_many([kind(1, Bank("x")), kind(2, Card("1")), kind(3, Card("1"))])
    assert (ids(table, "iban", "x"), ids(table, "iban", (None,))) == ([1], [2, 3])


@pytest.mark.parametrize(
    ("kind", "index", "error", "text"),
    [
        (Person, "address.contry", ValueError, "did you mean 'country'"),
        (Person, "adress.country", ValueError, "did you mean 'address'"),
        (Person, "address.country.x", ValueError, "only an object or a dict"),
        (Person, "address.tags", TypeError, r"Each\('address.tags'\)"),
        (Person, Each("address.code"), TypeError, "is not a list"),
        (Person, ("address.code", "address.code"), ValueError, "each field once"),
        (PersonStruct, "address.COUNTRY", ValueError, "does not exist"),
        (person_with(dict[str, Address]), "address.home", TypeError, "cannot be part of a key"),
        (person_with(dict[str, str]), "address.", ValueError, "does not exist"),
        (person_with(list[Line]), "address.sku", TypeError, "several values"),
        (person_with(Card | Bank), "address.country", TypeError, "different defaults"),
    ],
)
def test_a_wrong_path_is_refused(db, kind, index, error, text):
    with pytest.raises(error, match=text):
        people(db, kind, {"index": index})


class Node(pydantic.BaseModel):
    id: int
    parent: Node | None = None
    labels: pydantic.RootModel[dict[str, bytes]] | None = None


def test_a_path_leads_through_a_class_within_itself_and_a_root_model(db):
    table = people(db, Node, {"label": "parent.parent.labels.a"})
    table.put_many([Node(id=1, parent=Node(id=0, parent=Node(id=0, labels={"a": b"x"}))), Node(id=2)])
    assert (ids(table, "label"), ids(table, "label", b"x")) == ([2, 1], [1])


def test_a_key_cannot_be_nested(db):
    with pytest.raises(ValueError, match="only an index"):
        db.table("people", Person, key="address.code")


def test_a_query_uses_the_serializer_of_a_nested_field(db):
    class Seal(pydantic.BaseModel):
        code: Annotated[
            bytes,
            pydantic.PlainSerializer(bytes.hex),
            pydantic.BeforeValidator(lambda v: bytes.fromhex(v) if isinstance(v, str) else v),
        ]

    kind = pydantic.create_model("Person", id=int, address=list[Seal])
    table = people(db, kind, {"code": Each("address.code")})
    table.put(kind(id=1, address=[Seal(code=b"ab")]))
    assert ids(table, "code", b"ab") == [1]


AsText = Annotated[
    AddressModel,
    pydantic.PlainSerializer(lambda address: address.country),
    pydantic.BeforeValidator(lambda v: {"country": v} if isinstance(v, str) else v),
]


@pytest.mark.parametrize(("text", "given"), [(AsText, "DE"), (pydantic.Json[dict[str, str]], '{"country": "DE"}')])
def test_a_serializer_that_hides_the_field_is_refused(db, text, given):
    kind = pydantic.create_model("Person", id=int, address=text)
    table, record = people(db, kind, COUNTRY), kind(id=1, address=given)
    with pytest.raises(CodecError, match="another value than a query"):
        table.put(record)
    people(db, kind, {}).put(record)
    assert "another value than a query" in table.check_upgrade().problems[0]
    with pytest.raises(CodecError, match=r"dropped again: row \(1\).* another value than a query"):
        table.build_indexes()


@pytest.mark.parametrize(("kind", "name"), [(PersonStruct, "home.address"), (PersonModel, "address")])
def test_an_index_has_what_the_class_reads_from_another_name(db, kind, name):
    for key, spelling in enumerate(("country", "COUNTRY")):
        people(db, make_row(name), {}).put(make_row(name)(key, {spelling: "DE"}))
    table = people(db, kind)
    table.build_indexes()
    assert ids(table, "country", "DE") == [each.id for each in table.scan() if each.address.country == "DE"] == [0, 1]
    assert table.check()


@cache
def make_row(name):
    fields = [("id", int), ("address", dict[str, str] | None, None)]
    return msgspec.defstruct("Row", fields, rename={"address": name})


@pytest.mark.parametrize("base", [dataclass, pydantic.dataclasses.dataclass])
def test_classes_with_fewer_fields_maintain_the_index(db, base):
    table, short = people(db), make_dataclass("Address", [("code", int | None, None)])
    table.put(Person(1, Address("DE", 1)))
    narrow, bare = base(person_with(short | None, None)), make_dataclass("Person", [("id", int)])
    people(db, narrow, {}).update(1, lambda person: replace(person, address=short(2)))
    people(db, narrow, {}).put(narrow(2, short(3)))
    people(db, bare, {}).put_many([bare(1), bare(3)])
    assert [ids(table, "country", (each,)) for each in ("DE", "US", None)] == [[1], [2], [3]]
    assert (ids(table, "code", start=0), table.check().problems) == ([1, 2], [])
    assert people(db, narrow, {}).check().problems == []


def test_a_class_without_the_field_stores_a_default_that_was_added_later(db):
    loose = person_with(dict[str, str])
    people(db, loose, COUNTRY).put(loose(0, {"country": "DE"}))
    (table := people(db, kind := omitting("US")[0], COUNTRY)).put(kind(1, table.get(0).address))
    old = people(db, loose, COUNTRY)
    for key in range(2, 12):  # the later ones expect to be new
        old.put(loose(key, {}))
    assert (ids(table, "country", "US"), table.check().problems) == ([*range(2, 12)], [])


def omitting(*default):
    address = msgspec.defstruct("Address", [("country", str, *default)], omit_defaults=True)
    return person_with(address), address


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("is_built_later", [False, True])
def test_an_index_follows_a_changed_default(db, version, is_built_later):
    kind, address = omitting("US")
    people(db, kind, {} if is_built_later else COUNTRY).put(kind(1, address()))
    kind, address = omitting("FR")
    table = people(db, kind, COUNTRY, version=version, upgrades={2: {}} if version > 1 else {})
    table.build_indexes()
    for key in (2, 3, 4):
        table.put(kind(key, address()))
    assert [each.address.country for each in table.scan()] == ["US", "FR", "FR", "FR"]
    assert (ids(table, "country", "US"), ids(table, "country", "FR"), table.check().problems) == ([1], [2, 3, 4], [])


@pytest.mark.parametrize("saved_by", ["rewrite", "build", "update during its own build"])
def test_a_row_loses_the_entry_that_it_has_whatever_it_is_read_as(db, saved_by):
    loose = person_with(dict[str, str])
    if "during" in saved_by:
        people(db, loose, {}).put_many([loose(1, {}), loose(2, {"country": "DE"})])
        one_batch(people(db, loose, COUNTRY).build_indexes, batch=1)
    else:
        people(db, loose, COUNTRY).put(loose(1, {}))
    for key, default in ((2, "US"), (3, "FR")):
        kind, address = omitting(default)
        (table := people(db, kind, COUNTRY)).put(kind(key, address()))
    if "during" in saved_by:
        table.update(1, lambda person: person)
        table.build_indexes()
    else:
        assert "is read with {'address.country': 'US'}" in table.check().problems[0]
        table.rewrite("save") if saved_by == "rewrite" else people(db, kind, {"other": "id"}).build_indexes()
    assert (ids(table, "country", "US"), table.index("country").count(), table.check().problems) == ([1, 2], 3, [])


def test_a_build_saves_what_a_factory_gives(db):
    short = make_dataclass("Address", [("street", str)])
    old = people(db, kind := person_with(short), {})
    old.put(kind(1, short("Elm")))
    table = people(db, person_with(make_dataclass("A", [("country", str, field(default_factory=str))])), COUNTRY)
    table.build_indexes()
    assert (ids(table, "country", ""), old.get(1).address.street) == ([1], "Elm")
    with pytest.raises(CodecError, match="lacks the field country, which has no constant default"):
        old.put(kind(2, short("Oak")))


@dataclass
class Computed:
    code: int
    country: str = ""

    def __post_init__(self):
        self.country = "DE" if self.code == 49 else "US"


def test_a_class_that_lacks_a_computed_field_cannot_write(db):
    short = make_dataclass("Address", [("code", int)])
    old = people(db, kind := person_with(short), {})
    old.put(kind(1, short(49)))
    (table := people(db, new := person_with(Computed), COUNTRY)).build_indexes()
    with pytest.raises(TableError, match=r"computes the field address\.country"):
        old.put(kind(1, short(1)))
    people(db, new, {}).put(new(2, Computed(49)))
    assert (ids(table, "country", "DE"), table.check().problems) == ([1, 2], [])


@pytest.mark.parametrize("declared", [INDEXES, {}])
def test_an_upgrade_of_the_outer_field_rebuilds_the_index(db, declared):
    people(db).put(Person(1, Address("de", 1)))
    upgrades = {2: {"address": lambda row: row["address"] | {"country": row["address"]["country"].upper()}}}
    people(db, Person, declared, version=2, upgrades=upgrades).build_indexes()
    table = people(db, version=2, upgrades=upgrades)
    assert (ids(table, "country", "DE"), ids(table, "code", 1), table.check().problems) == ([1], [1], [])
    assert stored_format(db) == 3


@pytest.mark.parametrize(("name", "annotation"), [("number", int), ("code", str)])
def test_an_upgrade_drops_the_index_of_a_field_that_it_renames_or_retypes(db, name, annotation):
    old, indexes = person_with(address := make_dataclass("Address", [("code", int, 0)])), {"code": INDEXES["code"]}
    people(db, old, indexes).put_many(old(n, address(n)) for n in (1, 2))
    kind = person_with(make_dataclass("Address", [(name, annotation)]))
    upgrades = {2: {"address": lambda row: {name: annotation(row["address"]["code"])}}}
    (table := people(db, kind, {}, version=2, upgrades=upgrades)).build_indexes()
    assert (table.check().entries, stored_format(db)) == ({}, 2)
    table.roll_back(1)
    (table := people(db, old, indexes)).build_indexes()
    assert ids(table, "code", 2) == [2]


def test_loads_updates_and_rewrites_maintain_the_index(db):
    table = people(db)
    table.load([{"id": n, "address": {"code": n}} for n in range(5)])
    with pytest.raises(UniqueError):
        table.load([{"id": 7, "address": {"code": 9}}, {"id": 8, "address": {"code": 9}}])
    table.index("code").update_range(lambda p: replace(p, address=replace(p.address, country="DE")), start=3)
    table.rewrite("move", lambda person: replace(person, id=person.id + 10))
    table.index("code").delete_range(end=1)
    assert (ids(table, "country", "US"), ids(table, "country", "DE"), table.check().problems) == (
        [11, 12],
        [13, 14],
        [],
    )


def test_a_unique_index_must_be_built_although_another_has_the_same_outer_field(db):
    people(db, Person, {"code": INDEXES["code"]}).put(Person(1, Address("DE", 1)))
    table = people(db, Person, {"country": Unique("address.country")})
    with pytest.raises(IndexNotReadyError):
        table.put(Person(2, Address("DE", 2)))


class Dotted(msgspec.Struct, rename={"flat": "address.country"}):
    id: int
    flat: str
    address: Address


def test_a_stored_name_with_a_dot_is_no_path(db):
    flat = people(db, Dotted, {"country": "flat"})
    flat.put(Dotted(1, "flat", Address("DE")))
    assert (ids(flat, "country", "flat"), stored_format(db)) == ([1], 1)
    with pytest.raises(TableError, match="give the new one another name"):
        ids(people(db, Dotted, COUNTRY), "country", "DE")


def test_a_table_of_format_3_is_read_and_written_as_before(db):
    """The file never changes."""
    pairs = json.loads(Path(__file__).with_name("format-3.json").read_text())
    db.put_many({bytes.fromhex(key): value.encode() for key, value in pairs.items()})
    kind = msgspec.defstruct("Person", [("id", int), ("address", AddressStruct | None), ("more", dict)])
    table, stored = people(db, kind, INDEXES | {"more": "more.size"}), list(db.scan())
    assert (ids(table, "tag", ("US", "a")), ids(table, "code", 7), ids(table, "more", 1.5)) == ([1], [1], [2])
    records = list(table.scan())
    table.delete_many([1, 2])
    table.put_many(records)
    assert (list(db.scan()), table.check().problems) == (stored, [])


@pytest.mark.process
@pytest.mark.thorough
def test_the_last_release_is_refused_only_while_a_table_has_a_nested_index(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        declare = (
            "m.defstruct('P', [('id', int), ('flat', str), ('address', dict)], rename={'flat': 'address.country'})"
        )
        ask(f"(m := __import__('msgspec')) and (P := {declare})")
        ask("(old := db.table('people', P, key='id', indexes={'flat': 'flat'}))")
        for key in range(5):
            assert ask(f"old.put(P({key}, 'x', {{'country': 'DE'}}))") == "None"
        assert ask("old.within(txn := db.transaction()).put(P(7, 'x', {}))") == "None"
        table = people(db, Dotted, COUNTRY | {"flat": "flat"})
        table.build_indexes()
        stored = list(db.scan())
        assert ask("txn.commit()") == "ConflictError"
        for call in ("put(P(8, 'x', {}))", "delete(1)", "update(1, lambda p: P(1, 'y', {}))", "delete_range(start=1)"):
            assert ask(f"old.{call}") == "TableError"
        assert [pair for pair in db.scan() if pair in stored or pair[0].startswith(LAYOUT.table_prefix)] == stored
        assert ids(table, "country", "DE") == ids(table, "flat", "x") == [0, 1, 2, 3, 4]
        table.drop_index("country")
        assert ask("old.put(P(8, 'x', {})) or old.index('flat').count('x')") == "6"
        assert table.check()
