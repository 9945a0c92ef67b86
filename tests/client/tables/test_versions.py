"""A row says which version of its class wrote it, and reads the same every time."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import date
from decimal import Decimal
from functools import partial
from itertools import count
from threading import Lock
from typing import Any
from uuid import UUID, uuid4

import msgspec
import pytest

import flaredb
from flaredb.errors import CodecError, ConflictError, IndexNotReadyError, TableError, UniqueError
from flaredb.tuples import pack
from tests.client.tables.test_changes import one_batch
from tests.client.tables.test_tables import MODES


@dataclass
class Euros:
    id: int
    name: str
    price: float


@dataclass
class Cents:
    id: int
    name: str
    price: int


INDEXES = {"name": flaredb.Unique("name"), "price": "price"}
TO_CENTS = {"price": lambda row: round(row["price"] * 100)}
ROW = pack(("table", "items", "row", 1))


def in_cents(db, upgrade=TO_CENTS, indexes=INDEXES):
    return db.table("items", Cents, key="id", indexes=indexes, version=2, upgrades={2: upgrade})


@pytest.fixture
def old(db):
    table = db.table("items", Euros, key="id", indexes=INDEXES)
    table.put_many([Euros(1, "a", 19.99), Euros(2, "b", 20), Euros(3, "c", 2000)])
    return table


def prices(records):
    return [record.price for record in records]


def test_reads_upgrade_rows_and_leave_the_older_program_at_work(db, old):
    new = in_cents(db)
    with new.watch() as watch:
        old.put(Euros(4, "d", 0.5))
        assert watch.next(5).value == Cents(4, "d", 50)
    assert prices(new.scan()) == [1999, 2000, 200_000, 50]
    assert new.get(2) == new.index("name").get("b") == Cents(2, "b", 2000)
    with pytest.raises(IndexNotReadyError, match="after an upgrade"):
        new.index("price").count(2000)
    old.put(Euros(5, "e", 1))


def test_after_the_first_write_the_older_program_is_refused(db, old):
    old.get(1)
    in_cents(db).put(Cents(1, "a", 5))
    stored = list(db.scan())
    for call in (
        lambda: old.get(1),
        lambda: old.put(Euros(9, "z", 1)),
        lambda: old.delete(2),
        lambda: old.drop_index("name"),
        lambda: old.rewrite("again"),
        old.build_indexes,
        old.drop,
        old.index("price").page,
    ):
        with pytest.raises(TableError, match="has version 2, but this program declares version 1"):
            call()
    assert list(db.scan()) == stored


@pytest.mark.parametrize("mode", MODES)
def test_an_older_write_that_began_before_the_upgrade_cannot_commit(db, old, mode):
    txn = db.transaction(**mode)
    old.within(txn).put(Euros(9, "z", 1))
    in_cents(db).put(Cents(1, "a", 5))
    with pytest.raises(ConflictError):
        txn.commit()


@pytest.mark.parametrize("mode", MODES)
def test_an_upgrade_does_not_undo_a_concurrent_change_of_the_definition(db, old, mode):
    txn = db.transaction(**mode)
    txn.get(b"begun")
    old.drop_index("name")
    with pytest.raises(ConflictError), txn:
        in_cents(db).within(txn).put(Cents(9, "z", 5))


def test_only_the_indexes_whose_fields_change_are_built_again(db, old):
    new = in_cents(db)
    new.update(1, lambda item: replace(item, price=item.price + 1))
    with pytest.raises(UniqueError):
        new.insert(Cents(9, "b", 1))
    assert new.check() == flaredb.TableCheck(3, {"name": 3}, [], [])
    new.build_indexes(batch=2)
    assert [item.id for item in new.index("price").scan(2000)] == [1, 2]
    assert new.check()
    assert db.count(prefix=pack(("table", "items", "index"))) == 3 + 3


def test_a_jump_over_a_version_resets_the_indexes_of_every_upgrade(db, old):
    new = db.table("items", Cents, key="id", indexes=INDEXES, version=3, upgrades={2: TO_CENTS, 3: {}})
    new.put(Cents(9, "z", 1999))
    with pytest.raises(IndexNotReadyError):
        new.index("price").count(1999)
    new.build_indexes()
    assert [item.id for item in new.index("price").scan(1999)] == [1, 9]


def test_an_interrupted_build_starts_anew_after_an_upgrade(db, old):
    old.drop_index("price")
    one_batch(old.build_indexes)
    new = in_cents(db)
    new.build_indexes()
    assert prices(new.index("price").scan()) == [1999, 2000, 200_000]


@pytest.mark.parametrize("indexes", [INDEXES, {}])
def test_a_unique_index_admits_no_duplicate_while_an_upgrade_rebuilds_it(db, old, indexes):
    new = in_cents(db, lambda row: row | {"name": chr(ord(row["name"]) + 1), "price": 1}, indexes)
    one_batch(new.build_indexes, batch=1)
    with pytest.raises(IndexNotReadyError, match="before rows are written"):
        new.insert(Cents(9, "d", 1))
    new.build_indexes()
    with pytest.raises(UniqueError):
        new.insert(Cents(9, "d", 1))
    assert new.check().entries == dict.fromkeys({"name", *indexes}, 3)


def test_an_upgrade_that_makes_duplicates_does_not_drop_the_index(db, old):
    faulty = in_cents(db, TO_CENTS | {"name": lambda _: "same"})
    in_cents(db, TO_CENTS | {"name": lambda row: row["name"]}).delete(9)  # raises the version
    with pytest.raises(UniqueError, match="correct the upgrade, or drop the index"):
        faulty.build_indexes()
    new = in_cents(db, TO_CENTS | {"name": lambda row: row["name"].upper()})
    new.build_indexes()
    assert new.index("name").get("B") == Cents(2, "B", 2000)


def test_a_rewrite_saves_the_results_so_that_the_function_can_go(db, old):
    new, later = in_cents(db), db.table("items", Cents, key="id", version=2)
    with pytest.raises(TableError, match="no upgrade to version 2"):
        later.get(1)
    new.put(Cents(3, "c", 7))
    new.expire(1, 1000)
    with pytest.raises(CodecError, match=r"row \(2\) .* has version 1, and this program has no upgrade"):
        later.get(2)
    assert new.rewrite("cents") == 3
    assert prices(later.scan()) == [1999, 2000, 7]
    assert 0 < later.ttl(1) <= 1000


@pytest.mark.parametrize(
    ("upgrade", "text"),
    [
        ({"price": lambda row: row["cost"]}, "upgraded to version 2: KeyError: 'cost'"),
        ({"price": lambda _: "text"}, "not a valid Cents"),
        ({"price": lambda _: float("nan")}, "JSON has no nan"),
        (lambda _: None, "must return the row"),
        (lambda row: row | {"id": 9}, "another key"),
    ],
)
def test_the_result_of_a_faulty_upgrade_is_never_saved_and_the_row_can_be_replaced(db, old, upgrade, text):
    old.drop_index("name")
    in_cents(db, (lambda row: row | {"price": 1}) if callable(upgrade) else TO_CENTS, {"price": "price"}).delete(9)
    new, stored = in_cents(db, upgrade, {"price": "price"}), db[ROW]
    for call in (lambda: new.get(1), lambda: new.expire(1, 9), lambda: new.rewrite("it"), new.build_indexes):
        with pytest.raises(CodecError, match=text):
            call()
    assert db[ROW] == stored
    new.put_many([Cents(1, "a", 5), Cents(2, "b", 4)])
    new.delete(3)
    new.build_indexes()
    assert prices(new.index("price").scan()) == [4, 5]


def test_each_function_of_an_upgrade_sees_the_previous_row_and_changes_only_its_field(db, old):
    kind = make_dataclass("Item", [("id", int), ("name", str), ("cost", Decimal), ("text", str)])
    upgrade = {
        "cost": lambda row: Decimal(str(row.pop("price"))),
        "text": lambda row: f"{row.pop('name')} {row['price']}",
        "price": None,
    }
    new = db.table("items", kind, key="id", version=2, upgrades={2: upgrade})
    new.rewrite("cost")
    assert msgspec.json.decode(db[ROW]) == [2, {"id": 1, "name": "a", "cost": "19.99", "text": "a 19.99"}]
    assert new.check() == flaredb.TableCheck(3, {"name": 3}, [], [])


@pytest.mark.parametrize(
    ("arguments", "kind", "text"),
    [
        ({"version": 0}, ValueError, "at least 1"),
        ({"upgrades": {2: TO_CENTS}}, ValueError, "to version=1"),
        ({"version": 4, "upgrades": {2: {}, 4: {}}}, ValueError, "must count from"),
        ({"version": 2, "upgrades": [TO_CENTS]}, TypeError, "must be a dict"),
        ({"version": 2, "upgrades": {2: {"price": 0}}}, TypeError, "must be a dict"),
        ({"version": 2, "upgrades": {2: {"id": len}}}, ValueError, "cannot change the key"),
    ],
)
def test_a_mistake_in_the_versions_is_named(db, arguments, kind, text):
    with pytest.raises(kind, match=text):
        db.table("items", Cents, key="id", **arguments)


def test_a_table_with_versions_takes_no_old_class(db):
    with pytest.raises(TypeError, match="declare an upgrade instead"):
        in_cents(db).rewrite("cents", lambda item: item, old=Euros)


def test_an_upgrade_with_changing_results_is_read_only_once_they_are_saved(db, old):
    numbers = count()
    new = in_cents(db, {"price": lambda _: next(numbers)})
    with pytest.raises(CodecError, match=r"other values at each upgrade .* call rewrite"):
        new.get(1)
    new.rewrite("numbers")
    assert new.get(1) == new.get(1)


def with_factory(library, kind, factory):
    if library == "msgspec":
        return msgspec.defstruct("Part", [("id", int), ("new", kind, msgspec.field(default_factory=factory))])
    if library == "dataclass":
        return make_dataclass("Part", [("id", int), ("new", kind, field(default_factory=factory))])
    pydantic = pytest.importorskip("pydantic")
    return pydantic.create_model("Part", id=(int, ...), new=(kind, pydantic.Field(default_factory=factory)))


def holding(part):
    if hasattr(part, "model_fields"):
        return pytest.importorskip("pydantic").create_model("Whole", id=(int, ...), parts=(list[part], ...))
    return make_dataclass("Whole", [("id", int), ("parts", list[part])])


@pytest.mark.thorough
@pytest.mark.parametrize("library", ["dataclass", "msgspec", "pydantic"])
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_default_that_changes_is_refused_until_it_is_saved(db, library, is_nested):
    def declared(name, kind, factory):
        part, first = with_factory(library, kind, factory), make_dataclass("Part", [("id", int)])
        before = holding(first)(1, [first(1)]) if is_nested else first(1)
        db.table(name, type(before), key="id").put(before)
        return db.table(name, holding(part) if is_nested else part, key="id")

    for name, kind, factory in [("a", UUID, uuid4), ("b", date, date.today), ("c", int, lambda: int(time.time()))]:
        table = declared(name, kind, factory)
        for read in (partial(table.get, 1), table.page):
            with pytest.raises(CodecError, match=f"lacks the field {'parts.' * is_nested}new, .* call rewrite"):
                read()
        assert "default_factory" in table.check().problems[0]
        table.rewrite("fill")
        assert table.get(1) == table.get(1)
    assert "1970" in repr(declared("epoch", date, lambda: date(1970, 1, 1)).get(1))
    assert "Decimal('1')" in repr(declared("constant", list[Decimal], lambda: [Decimal(1)]).get(1))


@dataclass
class User:
    id: int
    email: str


@dataclass
class Folded(User):
    folded: str = ""
    nick: str = ""

    def __post_init__(self):
        self.folded, self.nick = self.email.casefold(), self.nick or self.email[0]


@pytest.mark.parametrize("is_built", [False, True])
def test_a_class_cannot_write_that_lacks_an_indexed_field_which_a_newer_one_computes(db, is_built):
    old, new = db.table("users", User, key="id"), db.table("users", Folded, key="id", indexes={"it": "folded"})
    if is_built:
        db.table("users", Folded, key="id").put(Folded(1, "Stale"))
        old.put(User(1, "Ada"))
        new.build_indexes()
    else:
        new.put(Folded(1, "Ada"))
    for user in (User(1, "Bob"), User(2, "Bob")):
        with pytest.raises(TableError, match="computes the field folded"):
            old.put(user)
    assert [user.email for user in new.index("it").scan("ada")] == ["Ada"]
    assert old.delete(1)


def test_an_index_on_a_computed_field_follows_an_upgrade_of_other_fields(db):
    db.table("users", Folded, key="id", indexes={"it": "folded"}).put(Folded(1, "Ada"))
    upgrades = {2: {"email": lambda row: row["email"] + "@X"}}
    users = db.table("users", Folded, key="id", indexes={"it": "folded"}, version=2, upgrades=upgrades)
    users.build_indexes()
    assert list(users.index("it").scan("ada@x")) == [users.get(1)]


def test_a_field_that_a_class_only_fills_in_does_not_stop_older_ones(db):
    db.table("users", Folded, key="id", indexes={"it": "nick"}).put(Folded(1, "Ada"))
    db.table("users", User, key="id").put(User(1, "Bob"))


def test_a_query_can_leave_out_the_rows_that_no_longer_validate(db, old):
    whole, errors = db.table("items", Cents, key="id", indexes=INDEXES), []
    db.put(pack(("table", "items", "row", 2)), b'{"id": 2, "name": "b", "price": 20}')
    db.put(pack(("table", "items", "row", 3)), b'{"id": 3, "name": "c", "price": 2000}')
    with pytest.raises(CodecError, match=r"row \(1\) of table 'items' is not a valid Cents"):
        whole.page()
    page = whole.page(limit=2, on_invalid=errors.append)
    assert (prices(page.records), prices(whole.page(after=page.cursor).records)) == ([20], [2000])
    assert prices(whole.index("name").scan(on_invalid=errors.append)) == [20, 2000]
    assert [error.data for error in errors] == [db[ROW]] * 2


@pytest.mark.parametrize(
    "read", [lambda it: it.get(1), lambda it: it.get(5), lambda it: it.get_many([5]), lambda it: it.ttl(1)]
)
def test_a_reader_notices_that_its_table_was_created_again_with_another_key(db, read):
    reader = db.table("items", Cents, key="id")
    reader.put(Cents(1, "a", 5))
    reader.drop()
    db.table("items", Cents, key="price").put(Cents(1, "a", 5))
    for _ in range(2):
        with pytest.raises(TableError, match="has the key"):
            read(reader)


def test_reads_by_key_take_one_request_whether_they_find_a_row_or_not(db, old, monkeypatch):
    monkeypatch.setattr("flaredb.client.tables.declaration.CONFIRM_AGAIN_S", 10**6)
    asked, get = [], db.get
    monkeypatch.setattr(db, "get", lambda key, **more: asked.append(key) or get(key, **more))
    for key in [1, 9] * 10:
        old.get(key)
    assert len(asked) == 20 + 1


def test_a_factory_of_a_field_that_is_excluded_or_not_compared_does_not_stop_reads(db):
    pydantic = pytest.importorskip("pydantic")
    first = make_dataclass("First", [("id", int)])
    db.table("parts", first, key="id").put(first(1))
    excluded = pydantic.create_model(
        "Part", id=(int, ...), lock=(Any, pydantic.Field(default_factory=Lock, exclude=True))
    )
    uncompared = make_dataclass("Part", [("id", int), ("trace", UUID, field(default_factory=uuid4, compare=False))])
    for kind in (uncompared, excluded):
        parts = db.table("parts", kind, key="id")
        parts.put(kind(id=2))
        assert [part.id for part in parts.scan()] == [1, 2]
