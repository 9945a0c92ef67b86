"""``flaredb table``: tables without the code of their application."""

import json
import math
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, Literal
from uuid import UUID

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import flaredb
from flaredb.cli.files import importing
from flaredb.client.tables.stored import Layout
from flaredb.testing import MemoryDatabase
from tests.cli.rig import run
from tests.client.tables.issues import declare, issue


@dataclass
class Book:
    isbn: str
    title: str
    copies: int = 0
    price: Decimal | None = None
    weight: float = 1.0
    note: str | None = None
    published: date | None = None
    added: datetime | None = None
    lent: bool = False
    state: Literal["new", "used"] = "new"
    tags: list[str] = field(default_factory=list)
    cover: bytes = b""
    code: UUID | None = None
    more: Any = None


@pytest.fixture
def db(rig):
    with MemoryDatabase(rig.store) as db:
        yield db


@pytest.fixture
def books(db):
    table = db.table(
        "books", Book, key="isbn", indexes={"title": flaredb.Unique("title"), "tags": flaredb.Each("tags")}
    )
    table.build_indexes()
    return table


def done(*words):
    ran = run("table", *map(str, words))
    assert ran.code == 0, ran
    return ran.out


def load(rig, text, *options, name="books"):
    rig.stdin(text.encode())
    return run("table", "import", name, "-", "--format", "jsonl" if text.startswith("{") else "csv", *options)


def test_a_scan_cuts_long_cells_only_for_people(books, monkeypatch):
    books.put(Book("1" * 100, "x" * 2000))
    assert "x" * 2000 in done("scan", "books", "-o", "table")
    monkeypatch.setattr("flaredb.cli.table.read.sys", SimpleNamespace(stdout=SimpleNamespace(isatty=lambda: True)))
    ran = run("table", "scan", "books", "-o", "table")
    assert ("1" * 100 in ran.out, "x" * 77 + "..." in ran.out, "x" * 78 in ran.out) == (True, True, False)
    assert "values of title are cut" in ran.err
    assert all("x" * 2000 in done("scan", "books", *form) for form in ((), ("-o", "json")))


def test_tables_are_listed_shown_and_read(db):
    declare(db.view("app/")).put_many([issue(1, labels=["a", "b"]), issue(2, slug="x\ty\x1b"), issue(3, state="done")])
    view = ("--view", "app/")
    assert done("list").splitlines()[1:] == ["issues\t1\tproject, number\tslug, by_state, by_label\tapp/"]
    assert done("list", *view).splitlines()[1:] == ["issues\t1\tproject, number\tslug, by_state, by_label"]
    shown = done("show", "issues", *view).splitlines()
    assert shown[:2] == ["table 'issues': 3 rows, version 1", "key (project: str, number: int)"]
    assert {"field labels: list of str, default []", "index 'slug': unique (slug: str)"} < set(shown)
    assert json.loads(done("show", "issues", *view, "-o", "jsonl"))["rows"] == 3
    assert done("check", "issues", *view).endswith("rows and indexes agree\n")
    assert json.loads(done("get", "issues", "web", 1, *view, "-o", "jsonl"))["labels"] == ["a", "b"]
    assert "slug\tx\\ty\\u001b\n" in done("get", "issues", "web", 2, *view)

    def numbers(*words):
        return [line.split("\t")[1] for line in done("scan", "issues", *view, *words).splitlines()[1:]]

    assert numbers() == ["1", "2", "3"]
    assert numbers("web", "--start", 2, "--reverse", "--limit", 1) == ["3"]
    assert numbers("web", "open", "--index", "by_state", "--end", "2026-01-05T02:00Z") == ["1"]
    assert numbers("web", "--index", "by_label") == numbers("--index", "slug", "--startswith", "s1") == ["1"]
    states = ("web", "--index", "by_state", "--in", "open", "--in", "done")
    assert numbers(*states, "--start", "2026-01-05T02:00Z") == numbers(*states, "--offset", 1) == ["2", "3"]
    assert done("scan", "issues", *view, "--keys-only", "--offset", 2) == "project\tnumber\nweb\t3\n"
    for words, code, text in [
        (("get", "issues", "web", "9"), 3, "has no row (web, 9)"),
        (("get", "issues", "web"), 2, "one value for each field"),
        (("get", "issues", "web", "one"), 2, "not a number"),
        (("scan", "issue"), 1, "did you mean 'issues'?"),
        (("scan", "issues", "--index", "slugs"), 2, "did you mean 'slug'?"),
        (("scan", "issues", "web", "open", "--index", "by_state", "--end", "2026-01-06"), 2, "naive bound"),
    ]:
        ran = run("table", *words, *view)
        assert (ran.code, text in ran.err) == (code, True), ran


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("column", "cell", "options", "expected"),
    [
        ("copies", " 1 234 ", [], 1234),
        ("copies", "1.234.567", [], 1234567),
        ("copies", "12.0", [], 12),
        ("copies", "", [], 0),
        ("copies", "1.000", ["--decimal-mark", ","], 1000),
        ("price", "1.234,50", [], Decimal("1234.50")),
        ("price", "0,125", [], Decimal("0.125")),
        ("price", "1,234", ["--decimal-mark", "."], 1234),
        ("weight", "\u22122.5e3", [], -2500),
        ("note", "", [], None),
        ("note", "007", [], "007"),
        ("published", "31.1.2024", [], date(2024, 1, 31)),
        ("published", "Jan 2, 2024", [], date(2024, 1, 2)),
        ("published", "2024-01-02 00:00:00", [], date(2024, 1, 2)),
        ("published", "01/02/2024", ["--date-order", "dmy"], date(2024, 2, 1)),
        ("added", "1/31/2024 12:05 AM", [], datetime(2024, 1, 31, 0, 5)),
        ("added", "2024-01-31 13:00+01", [], datetime(2024, 1, 31, 12, tzinfo=UTC)),
        ("added", "2024-01-31", ["--zone", "UTC"], datetime(2024, 1, 31, tzinfo=UTC)),
        ("lent", "YES", [], True),
        ("tags", '["a"]', [], ["a"]),
        ("more", '{"a": 1}', [], {"a": 1}),
    ],
)
def test_cells_are_converted_by_the_type_of_their_field(rig, books, column, cell, options, expected):
    assert load(rig, f"ISBN;title;{column}\n1;T;{cell}\n", *options).code == 0
    assert books.index("title").get("T") == Book("1", "T", **{column: expected})


@pytest.mark.parametrize(
    ("column", "before", "cell", "reason"),
    [
        ("copies", "1", "1.000", "may mean 1.000 or 1000"),
        ("copies", "1", "1,5", "not a whole number"),
        ("copies", "1", "9.78E+12", "rounded"),
        ("price", "1", "1,234", "--decimal-mark"),
        ("price", "1.5", "1,5", '"1.5" in this column has a decimal point'),
        ("price", "1", "$5", "not a number"),
        ("weight", "1", "1e999", "too large"),
        ("published", "", "01/02/2024", "may mean 2024-02-01 or 2024-01-02"),
        ("published", "", "31/01/24", "year of four digits"),
        ("published", "", "2024-02-30", "not a day"),
        ("published", "31/01/2024", "01/31/2024", "the day first"),
        ("published", "", "2024-01-02 10:00", "only a date"),
        ("added", "", "2024-01-01 24:00:00", "no valid time"),
        ("added", "2024-01-01T00:00Z", "2024-01-02 10:00", "--zone"),
        ("state", "new", "old", "none of new, used"),
        ("tags", "", "a, b", "not a list"),
        ("more", "", "[1", "not valid JSON"),
        ("code", "", "12", "not a UUID"),
    ],
)
def test_a_bad_cell_is_named_and_nothing_is_written(rig, books, column, before, cell, reason):
    ran = load(rig, f"isbn;title;{column}\n1;A;{before}\n2;B;{cell}\n3;C;\n")
    assert (ran.code, [book.isbn for book in books.scan()]) == (1, [])
    assert all(text in ran.err for text in (f'line 3, column "{column}": "{cell}"', reason, "nothing was written")), (
        ran.err
    )


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("isbn,titel\n1,A\n", "did you mean 'title'?"),
        ("number,title\n1,A\n", 'no "isbn", only number, title; check the header row'),
        ("isbn,copies\n1,2\n", "needs a value for title"),
        ("isbn,title\n,A\n", "a part of the key"),
        ("isbn,title,title:json\n1,A,B\n", "both the field title"),
        ('{"title": "A"}\n', "has no key"),
        ('{"isbn": "1", "title": null}\n', "not of the type str"),
        (f"isbn,title\n1,{'x' * 9000}\n", "at most 8,192"),
    ],
    ids=lambda text: text[:20],
)
def test_a_file_that_does_not_fit_writes_nothing(rig, books, text, reason):
    ran = load(rig, text)
    assert (ran.code, reason in ran.err, "nothing was written" in ran.err, books.count()) == (1, True, True, 0), ran


def test_a_conflict_with_a_stored_row_is_named_by_its_line_and_the_import_can_go_on(rig, books, monkeypatch):
    monkeypatch.setattr(importing, "BATCH_PAIRS", 8)
    books.put(Book("stored", "t13"))
    text = "isbn,title,tags\n" + "".join(f"{number},t{number},\n" for number in range(40))
    assert (load(rig, text, "--dry-run").code, books.count()) == (1, 1)
    ran = load(rig, text)
    assert ("line 15: index 'title'" in ran.err, "line 15 with --skip 15" in ran.err, books.count()) == (True, True, 14)
    assert load(rig, text, "--skip", "15").out.startswith("imported 26 rows")
    assert (books.count(), bool(books.check())) == (40, True)


def test_fields_that_the_file_lacks_stay(rig, books):
    books.put(Book("1", "A", copies=5, tags=["x"]))
    assert "1 had a value already" in load(rig, "isbn,title\n1,Z\n2,B\n", "--if-absent").out
    assert (
        "2 had the key" in load(rig, "isbn,tags,shelf\n1,[1],7\n1,,7\n", "--ignore-column", "shelf", "--last-wins").out
    )
    assert (list(books.scan()), bool(books.check())) == ([Book("1", "A", copies=5), Book("2", "B")], True)


@pytest.mark.parametrize("batch", [1, 8])
def test_lines_with_one_key_give_the_same_row_in_any_batches(rig, books, monkeypatch, batch):
    monkeypatch.setattr(importing, "BATCH_PAIRS", batch)
    ran = load(
        rig, '{"isbn": "1", "title": "A", "copies": 1}\n{"isbn": "1", "copies": 2, "note": "n"}\n', "--last-wins"
    )
    assert (ran.code, list(books.scan())) == (0, [Book("1", "A", copies=2, note="n")]), ran


@pytest.mark.parametrize("text", ['{"id": 1, "sizes": null}\n', "id,sizes\n1,null\n"])
def test_null_is_refused_for_a_nested_field_that_cannot_be_none(rig, db, text):
    @dataclass
    class Shelf:
        id: int
        sizes: dict[str, int] = field(default_factory=dict)

    shelves = db.table("shelves", Shelf, key="id")
    shelves.put(Shelf(1, {"a": 1}))
    ran = load(rig, text, name="shelves")
    assert (ran.code, 'column "sizes"' in ran.err, shelves.get(1)) == (1, True, Shelf(1, {"a": 1})), ran


def test_a_json_column_that_is_no_field_is_reported(rig, books):
    assert '"cost" is no field' in load(rig, "isbn,title,cost:json\n1,A,2\n").err
    assert not load(rig, "isbn,title,copies:json\n1,A,2\n").err


def test_negative_numbers_are_values_and_not_options(rig):
    assert load(rig, "x,y\n-1,-2.5\n", "--key-column=x", "--key-column=y", "--type=x=int", name="map").code == 0
    assert done("get", "map", -1, -2.5, "-o", "jsonl") == done("scan", "map", -1, "--limit=1", "-o", "jsonl") != ""
    assert run("table", "scan", "map", "-1", "--revers").code == 2


def test_times_must_be_of_the_kind_that_the_table_has(rig, books):
    books.put(Book("1", "A", added=datetime(2024, 1, 1, tzinfo=UTC)))
    assert "has no time zone" in load(rig, "isbn,title,added\n2,B,2024-01-02\n").err


def test_a_missing_table_is_created_only_with_a_key(rig, db):
    @dataclass
    class Person:
        id: int
        zip: str
        born: date

    text = "id,zip,born\n1,01234,1815-12-10\n"
    assert "--key-column" in load(rig, text, name="people").err
    options = ("--key-column", "id", "--type", "id=int", "--type", "born=date")
    assert (load(rig, text + "x,,\n", *options, "--dry-run", name="people").code, db.tables()) == (1, [])
    assert "created table 'people' (id: int, zip: str, born: date)" in load(rig, text, *options, name="people").out
    assert load(rig, text, *options, name="people").code == 0
    assert load(rig, text, "--key-column", "zip", name="people").code == 2
    people = db.table("people", Person, key="id", indexes={"zip": "zip"})
    people.build_indexes()
    assert list(people.index("zip").scan("01234")) == [Person(1, "01234", date(1815, 12, 10))]


TEXTS = st.sampled_from(["", " ", "=1+1", "-1", "null", "[", 'escaped:"a"', "isbn", "title", "a;b", "\r"]) | st.text()
BOOKS = st.builds(
    Book,
    isbn=TEXTS,
    title=TEXTS,
    copies=st.integers(),
    price=st.none() | st.decimals(allow_nan=False, allow_infinity=False),
    weight=st.floats(allow_nan=False, allow_infinity=False),
    note=st.none() | TEXTS,
    published=st.none() | st.dates(),
    added=st.none() | st.datetimes(timezones=st.just(UTC)),
    tags=st.lists(TEXTS, max_size=2),
    cover=st.binary(max_size=4),
    code=st.none() | st.uuids(),
    more=st.none() | TEXTS | st.integers() | st.dictionaries(TEXTS, st.booleans(), max_size=1),
)


@pytest.mark.thorough
@settings(max_examples=30, suppress_health_check=list(HealthCheck))
@given(st.lists(BOOKS, max_size=4, unique_by=(lambda book: book.isbn, lambda book: book.title)))
def test_export_and_import_round_trip(rig, db, books, tmp_path, records):
    for form in ("csv", "jsonl"):
        books.drop()
        books.build_indexes()
        books.put_many(records)
        before = list(books.scan())
        done("export", "books", tmp_path / f"books.{form}", "--force")
        books.drop()
        books.build_indexes()
        done("import", "books", tmp_path / f"books.{form}")
        assert (list(books.scan()), bool(books.check())) == (before, True)


def test_none_is_not_guessed_for_a_table_without_field_types(rig, db):
    columns = [{"name": "id", "type": "str"}, {"name": "due", "type": "date"}]
    index = {"name": "due", "columns": columns[1:], "unique": False}
    db.put(Layout(b"", "old").definition, msgspec.json.encode({"format": 1, "key": columns[:1], "indexes": [index]}))
    assert "needs a value" in load(rig, "id,due\na,\n", name="old").err
    assert "only FlareDB 0.4" in load(rig, '{"id": "a", "due": null}\n', name="old").err
    assert "None in the key field id" in load(rig, '{"id": null, "due": null}\n', name="old").err
    done("delete", "old", "a")
    db.put(Layout(b"", "old").below("row", None), b'{"id":null,"due":null}')
    assert "cannot hold None in the key" in run("table", "export", "old", "-", "--format", "csv").err
    assert done("export", "old", "-") == '{"id": null, "due": null}\n'


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_a_table_without_field_types_keeps_its_values_and_expiry_times(db, books, tmp_path, form):
    def rows():
        with db.snapshot() as moment:
            found = moment.scan_with_expiry(prefix=layout.rows)
            return [(json.loads(value), expires_at) for _, value, expires_at in found]

    def forget_types():
        stored = json.loads(db.get(layout.definition))
        db.put(layout.definition, msgspec.json.encode({name: stored[name] for name in ("format", "key", "indexes")}))

    layout, file, book = Layout(b"", "books"), tmp_path / f"books.{form}", Book("1", "=A1", 3, note="12")
    books.put(book, ttl=3600)
    books.put(replace(book, isbn="2", title="B", note=""))
    forget_types()
    before = rows()
    done("export", "books", file)
    assert form != "csv" or (",=A1" not in file.read_text() and "copies:json" in file.read_text())
    books.drop()
    books.build_indexes()
    forget_types()
    done("import", "books", file)
    assert (rows(), books.ttl("2"), bool(books.check())) == (before, math.inf, True)


def test_an_unreadable_definition_hides_no_other_table(db, books):
    db.put(Layout(b"", "authors").definition, b"{")
    ran = run("table", "list")
    assert [line.split("\t")[0] for line in ran.out.splitlines()[1:]] == ["books"]
    assert (ran.code, "the definition of table 'authors' cannot be read" in ran.err) == (1, True)
