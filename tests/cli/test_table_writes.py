"""``flaredb table put``, ``delete`` and ``drop``."""
# ruff: noqa: F811

import pytest

import flaredb
from flaredb.client.tables.stored import Layout
from tests.cli.rig import run
from tests.cli.test_table import Book, books, db, done  # noqa: F401
from tests.cli.test_table_versions import Item, in_cents, in_dollars


def test_put_changes_only_the_given_fields(books):
    books.put(Book("1", "A", copies=5, note="n"), ttl=3600)
    assert done("put", "books", "isbn=1", "title=a=b", "note=", 'tags=["x"]') == "changed 1 row\n"
    assert done("put", "books", '{"isbn": "2", "title": "A"}') == "added 1 row\n"
    assert list(books.index("title").scan()) == [Book("2", "A"), Book("1", "a=b", copies=5, tags=["x"])]
    assert (books.ttl("1") <= 3600, books.check().problems) == (True, [])


@pytest.mark.parametrize(
    ("words", "code", "reason"),
    [
        ("isbn=2 title=A", 1, "is unique"),
        ("isbn=2", 1, "needs a value for title"),
        ("title=B", 1, 'no column "isbn" for the key'),
        ("isbn=1 copies=1,5", 1, '"1,5" is not a number, because the decimal mark is "."'),
        ("isbn=1 copies=many", 1, 'field copies: "many" is not a number; nothing'),
        ("isbn=1 titel=B", 2, "did you mean 'title'?"),
        ("1 title=B", 2, "write FIELD=VALUE"),
        ("{isbn", 2, "not valid JSON"),
        ("isbn=1 title=B --if-absent", 3, "already"),
    ],
)
def test_a_refused_put_changes_nothing(books, words, code, reason):
    books.put(Book("1", "A"))
    ran = run("table", "put", "books", *words.split())
    assert (ran.code, reason in ran.err, list(books.scan())) == (code, True, [Book("1", "A")]), ran


def test_put_does_not_guess_the_version_for_an_older_row(db):
    db.table("items", Item, key="name").put(Item("old", 3))
    in_cents(db).put(Item("new", 1))
    assert "flaredb_version" in run("table", "put", "items", "name=old", "price=4").err
    done("put", "items", '{"name": "old", "price": 4, "flaredb_version": 1}')
    assert in_cents(db).get("old").price == 400
    done("put", "items", "name=old", "price=4", "flaredb_version=2")
    assert in_cents(db).get("old").price == 4


@pytest.mark.parametrize("is_damaged", [False, True])
def test_delete_takes_the_entries_of_a_row(db, books, is_damaged):
    books.put_many([Book("-1", "A", tags=["x"]), Book("2", "B", tags=["x"])])
    if is_damaged:
        db.put(Layout(b"", "books").below("row", "-1"), b"oops")
    assert [run("table", "delete", "books", "-1").code for _ in range(2)] == [0, 3]
    assert (books.count(), books.check().problems) == (1, [])


def test_a_row_can_be_deleted_while_a_unique_index_waits_for_its_build(db):
    in_dollars(db).put_many([Item("a", 1), Item("b", 2), Item("c", 3)])
    items = in_cents(db, {"price": flaredb.Unique("price")})
    items.delete("c")
    done("delete", "items", "a")
    items.build_indexes()
    assert (list(items.scan()), items.check().problems) == ([Item("b", 200)], [])


@pytest.mark.parametrize("is_damaged", [False, True])
def test_drop_asks_first(rig, db, books, is_damaged):
    books.put(Book("1", "A"))
    db.table("books2", Book, key="isbn").put(Book("1", "A"))
    if is_damaged:
        db.put(Layout(b"", "books").definition, b"oops")
    rig.stdin(b"y\n")
    assert "table 'books' with 1 row: confirm it with --yes" in run("table", "drop", "books").err
    for answer, is_left in ((b"n\n", True), (b"y\n", False)):
        rig.stdin(answer, is_terminal=True)
        assert (
            bool(run("table", "drop", "books").code)
            == bool(db.count(prefix=Layout(b"", "books").table_prefix))
            == is_left
        )
    assert (db.tables(), run("table", "drop", "books", "--yes").code) == (["books2"], 1)


def test_put_advises_no_options_of_an_import_and_quotes_a_cell_whole(books):
    for cell in ("NA", "a: add --b"):
        ran = run("table", "put", "books", "isbn=1", "title=A", f"copies={cell}")
        assert f'"{cell}" is not a number; nothing' in ran.err
