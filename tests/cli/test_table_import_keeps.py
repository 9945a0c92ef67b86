"""table import keeps the expiry of a stored row, and the fields that its file does not name."""
# ruff: noqa: F811

import math
from dataclasses import make_dataclass

import pytest

from tests.cli.test_table import Book, books, db, done, load  # noqa: F401
from tests.frames import pa, pq

LATER = "2999-01-01T00:00:00Z"


@pytest.mark.parametrize(
    ("text", "options", "expiry"),
    [
        ("isbn,copies\n1,7\n", (), "kept"),
        ("isbn,copies\n1,7\n", ("--format", "pgcsv"), "kept"),
        ('{"isbn": "1", "copies": 7}\n', (), "kept"),
        (f"isbn,copies,flaredb_expires\n1,7,{LATER}\n", ("--ignore-column", "flaredb_expires"), "kept"),
        (f"isbn,copies,flaredb_expires\n1,7,{LATER}\n", (), "later"),
        (f'{{"isbn": "1", "flaredb_expires": "{LATER}"}}\n{{"isbn": "1", "copies": 7}}\n', ("--last-wins",), "later"),
        ("isbn,copies,flaredb_expires\n1,7,\n", (), "never"),
        ('{"isbn": "1", "copies": 7, "flaredb_expires": null}\n', (), "never"),
        ("isbn,copies\n1,7\n", ("--no-expiry",), "never"),
    ],
)
def test_the_expiry_changes_only_if_it_is_named(rig, books, text, options, expiry):
    books.put(Book("1", "A", note="stays"), ttl=900)
    assert load(rig, text, *options).code == 0
    found = "kept" if books.ttl("1") <= 900 else "never" if books.ttl("1") == math.inf else "later"
    assert (found, books.get("1"), bool(books.check())) == (expiry, Book("1", "A", 7, note="stays"), True)


@pytest.mark.thorough
def test_each_parquet_file_of_a_folder_names_the_expiry_or_not(books, tmp_path):
    books.put_many([Book("1", "A"), Book("2", "B")], ttl=900)
    (folder := tmp_path / "books").mkdir()
    never = pa.array([None], pa.timestamp("ms", "UTC"))
    pq.write_table(pa.table({"isbn": ["1"], "copies": [7]}), folder / "a.parquet")
    pq.write_table(pa.table({"isbn": ["2"], "flaredb_expires": never}), folder / "b.parquet")
    done("import", "books", folder)
    assert (books.get("1"), books.ttl("1") <= 900, books.ttl("2")) == (Book("1", "A", 7), True, math.inf)


def test_a_row_of_an_older_version_keeps_the_fields_that_no_upgrade_changes(rig, db):
    kind = make_dataclass("Item", [("name", str), ("price", int), ("stock", int, 0)])
    items = db.table("items", kind, key="name", version=2, upgrades={2: {"price": lambda row: row["price"] * 100}})
    items.put(kind("tea", 250, 9))
    assert load(rig, '{"name": "tea", "price": 3, "flaredb_version": 1}\n', name="items").code == 0
    assert items.get("tea") == kind("tea", 300, 9)
