"""load keeps the expiry of a stored row, and the fields that its source does not name."""

import math
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import date
from decimal import Decimal
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

import flaredb
from flaredb.errors import CodecError
from flaredb.testing import AsyncMemoryDatabase


@dataclass
class User:
    id: int
    email: str
    credit: int = 0
    token: UUID = field(default_factory=uuid4)


ADA = User(1, "ada@example.com", 500)


@pytest.fixture
def users(db):
    users = db.table("users", User, key="id", indexes={"email": flaredb.Unique("email"), "credit": "credit"})
    users.put(ADA, ttl=900)
    return users


@pytest.mark.parametrize("named", [{}, {"email": "new@example.com"}, {"credit": 7}])
def test_other_fields_and_the_expiry_stay(users, named):
    assert users.load([{"id": 1} | named]) == 1
    assert (users.get(1), users.ttl(1) <= 900, bool(users.check())) == (replace(ADA, **named), True, True)


async def test_the_asyncio_client_keeps_them_too():
    async with AsyncMemoryDatabase() as db:
        await (users := db.table("users", User, key="id")).put(ADA, ttl=900)
        await users.load([{"id": 1, "credit": 7}])
        assert (await users.get(1), await users.ttl(1) <= 900) == (replace(ADA, credit=7), True)


def test_only_a_ttl_changes_the_expiry(users):
    users.load([replace(ADA, credit=1), User(2, "bob@example.com")])
    assert (users.ttl(1) <= 900, users.ttl(2)) == (True, math.inf)
    users.load([{"id": 1}, {"id": 2}], ttl=9000)
    assert 900 < users.ttl(1) <= 9000
    assert 900 < users.ttl(2) <= 9000


def test_a_new_row_gets_defaults_and_needs_the_required_fields(users):
    with pytest.raises(CodecError, match=r"^table 'users' cannot load row 1 .*column 'email'.*after 0 rows"):
        users.load([{"id": 1, "credit": 1}, {"id": 2, "credit": 2}])
    assert list(users.scan()) == [ADA]
    users.load([{"id": 1, "credit": 1}, {"id": 2, "email": "bob@example.com"}])
    assert [each.credit for each in users.scan()] == [1, 0]


def test_a_stored_row_is_kept_after_many_batches_of_new_ones(users, monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", 50)
    users.load({"id": n, "email": str(n)} for n in range(200, 0, -1))
    assert (users.get(1), users.ttl(1) <= 900) == (replace(ADA, email="1"), True)


@pytest.mark.parametrize("batch_rows", [1, 2, 100])
def test_a_log_of_changes_has_one_result_wherever_batches_end(users, monkeypatch, batch_rows):
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", batch_rows)
    users.load([{"id": n, "email": str(n)} for n in range(10, 20)])
    log = [{"id": 2, "email": "a", "credit": 1}, {"id": 2, "email": "b"}, {"id": 1, "credit": 3}, {"id": 1}]
    assert users.load(log, last_wins=True) == 4
    assert [(each.email, each.credit) for each in users.scan(limit=2)] == [(ADA.email, 3), ("b", 1)]


def test_fields_of_a_newer_class_stay(db, users):
    older = db.table("users", make_dataclass("User", [("id", int), ("email", str), ("credit", int, 0)]), key="id")
    older.load([{"id": 1, "credit": 7}])
    assert users.get(1) == replace(ADA, credit=7)


@dataclass
class Span:
    id: str
    low: int = 0
    high: int = 10
    width: int = 0

    def __post_init__(self):
        self.id, self.width = self.id.lower(), self.high - self.low
        if self.width < 0:
            raise ValueError("it ends before it begins")


def test_the_class_judges_and_completes_the_merged_row(db):
    (spans := db.table("spans", Span, key="id", indexes={"width": "width"})).put(Span("a", 20, 50))
    spans.load([{"id": "a", "low": 30}])  # the default of high would not allow that
    spans.load([{"id": "A", "high": 60}])
    with pytest.raises(CodecError, match=r"row 0 .*ends before it begins"):
        spans.load([{"id": "a", "high": 25}])
    assert list(spans.index("width").scan(30)) == list(spans.scan()) == [Span("a", 30, 60)]


def test_a_row_cannot_move_to_another_key(db):
    def number(self):
        self.id = self.id if self.kind else abs(self.id)

    kind = make_dataclass("It", [("id", int), ("kind", int), ("a", int)], namespace={"__post_init__": number})
    (table := db.table("it", kind, key="id")).put(kind(-1, 1, 0))
    with pytest.raises(CodecError, match="another key"):
        table.load([{"id": -1, "kind": 0}])
    assert list(table.scan()) == [kind(-1, 1, 0)]


def test_extra_fields_stay(db):
    kind = pydantic.create_model("It", id=int, a=(int, 0), __config__={"extra": "allow"})
    (table := db.table("it", kind, key="id")).put(kind(id=1, colour="red"))
    table.load([{"id": 1, "a": 1}])
    table.load([kind(id=1, a=2, size=3)])
    assert table.get(1) == kind(id=1, a=2, colour="red", size=3)


def test_null_unsets_a_field_although_the_row_has_it(db):
    kind = msgspec.defstruct("It", [("id", int), ("b", int), ("a", int | msgspec.UnsetType, msgspec.UNSET)])
    (table := db.table("it", kind, key="id")).put(kind(1, 2, 3))
    table.load([{"id": 1, "a": None}])
    assert table.get(1) == kind(1, 2)


def test_an_older_row_is_upgraded_first(db, users):
    kind = make_dataclass("User", [("id", int), ("email", str), ("credit", int, 0), ("token", UUID | None, None)])
    upgrades = {2: lambda row: row | {"credit": row["credit"] * 100}}
    users.drop_index("email")
    newer = db.table("users", kind, key="id", version=2, upgrades=upgrades)
    newer.load([{"id": 1, "email": "new@example.com"}])
    assert (newer.get(1), newer.ttl(1) <= 900) == (kind(1, "new@example.com", 50_000, ADA.token), True)


def test_a_row_that_cannot_be_upgraded_is_only_replaced_as_a_whole(db):
    kind = make_dataclass("It", [("id", int), ("a", int, 0), ("b", int, 0)])
    db.table("it", kind, key="id").put(kind(1, 7, 5))
    numbers = {7: 70}
    newer = db.table("it", kind, key="id", version=2, upgrades={2: {"a": lambda row: numbers[row["a"]]}})
    newer.build_indexes()
    numbers.clear()
    with pytest.raises(CodecError, match="row 0"):
        newer.load([{"id": 1, "b": 6}])
    assert (newer.load([kind(1, 2, 3)]), newer.get(1)) == (1, kind(1, 2, 3))


def test_a_forgotten_rename_is_found_in_the_rows_that_a_load_changes(db):
    older = db.table("it", kind := make_dataclass("It", [("id", int), ("a", int, 0), ("old", str, "")]), key="id")
    older.put(kind(1, 1, "value"))
    renamed = make_dataclass("It", [("id", int), ("a", int, 0), ("new", str, "")])
    newer = db.table("it", renamed, key="id", version=2, upgrades={2: {"a": lambda row: row["a"] * 100}})
    with pytest.raises(flaredb.errors.FlareDBError, match="old"):
        newer.load([{"id": 1, "a": 2}])
    assert older.get(1) == kind(1, 1, "value")


def test_a_stored_field_that_a_validator_renames_does_not_undo_the_load(db):
    class Book(pydantic.BaseModel):
        id: int
        title: str = ""
        copies: int = 0

        @pydantic.model_validator(mode="before")
        @classmethod
        def renamed(cls, row):
            return row | {"title": row["name"]} if isinstance(row, dict) and "name" in row else row

    older = make_dataclass("Book", [("id", int), ("name", str, ""), ("copies", int, 0)])
    db.table("books", older, key="id").put(older(1, "old", 3))
    (books := db.table("books", Book, key="id")).load([{"id": 1, "title": "new"}])
    assert books.get(1) == Book(id=1, title="new", copies=3)


def test_a_log_of_new_rows_is_merged_too(users):
    for n in range(10, 20):  # now the table expects new rows
        users.load([{"id": n, "email": str(n)}])
    users.load([{"id": 2, "email": "a", "credit": 1}, {"id": 2, "email": "b"}], last_wins=True)
    assert (users.get(2).email, users.get(2).credit) == ("b", 1)


@pytest.mark.parametrize("value", [date(2030, 1, 2), UUID(int=1), Decimal("19.99"), {1: "a"}, {"a"}])
def test_a_dict_is_refused_like_a_record_for_a_value_without_a_type(db, value):
    inner = make_dataclass("Inner", [("notes", dict)])
    table = db.table("it", make_dataclass("Kind", [("id", int), ("inner", inner)]), key="id")
    for given in (inner({"a": [value]}), {"notes": {"a": [value]}}):
        with pytest.raises(CodecError, match=r"column 'inner'.*declare its type"):
            table.load([{"id": 1, "inner": given}])
    assert table.count() == 0
