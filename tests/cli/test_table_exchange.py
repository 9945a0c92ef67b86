"""Text files for other databases: pgcsv, and what csv and jsonl say when they cannot keep a value."""
# ruff: noqa: F811

from dataclasses import field, make_dataclass
from datetime import timedelta
from decimal import Decimal
from uuid import UUID, uuid4

import pytest

from tests.cli.rig import run
from tests.cli.test_table import Book, books, db, done, load  # noqa: F401
from tests.client.tables.test_load import Note, table_of
from tests.frames import duck

TEXTS = ["", None, " ", "=1", "NULL", "\\.", 'escaped:""', 'a,"b"\r\n\nc\r', "\x1b", "note"]


def test_pgcsv_keeps_every_text(rig, books):
    stored = [Book(str(n), str(n), note=text, more=text, cover=b"\xff" * n) for n, text in enumerate(TEXTS)]
    books.put_many(stored := [Book("", "", price=Decimal("1.250")), *stored])
    text = done("export", "books", "-", "--format", "pgcsv")
    assert text.splitlines()[1] == '"","",0,1.250,1.0,,,,false,new,[],\\x,,'
    books.delete_range(everything=True)
    ran = load(rig, text, "--format", "pgcsv")
    assert (ran.err, list(books.scan())) == ("", stored)


@pytest.mark.thorough
def test_duckdb_reads_and_writes_pgcsv(books, tmp_path):
    books.put_many(stored := [Book(str(n), str(n), note=text) for n, text in enumerate(TEXTS)])
    done("export", "books", tmp_path / "a.csv", "--format", "pgcsv")
    with duck() as sql:
        found = sql.sql(f"select isbn, title, note from read_csv('{tmp_path}/a.csv', allow_quoted_nulls = false)")
        assert [row[2] for row in found.fetchall()] == TEXTS
        found.write_csv(str(tmp_path / "b.csv"))
    books.delete_range(everything=True)
    done("import", "books", tmp_path / "b.csv", "--format", "pgcsv")
    assert list(books.scan()) == stored


@pytest.mark.parametrize(
    ("row", "cause"),
    [
        ("1,,00", "is null"),
        ('1,"a', "end of data"),
        ('1,"a"b,00', "expected after"),
        ("1", "not 3"),
        ("1,a,xy", "hexa"),
    ],
)
def test_a_bad_line_of_pgcsv_is_refused(rig, books, row, cause):
    text = f"isbn,title,cover\n{row}\n2,b,00FF\n"
    assert cause in load(rig, text, "--format", "pgcsv").err
    assert not books.count()


def test_pgcsv_has_bytes_without_a_prefix_and_keeps_a_quoted_null_mark(rig, books):
    assert "in quotes is text" in load(rig, 'isbn,title,note\n1,a,"NA"\n', "--format", "pgcsv", "--null", "NA").err
    load(rig, "isbn,title,cover,note\n2,b,00FF,NA\n", "--format", "pgcsv", "--null", "NA")
    assert list(books.scan()) == [Book("2", "b", cover=b"\x00\xff")]


@pytest.mark.parametrize(
    ("text", "is_refused"),
    [
        ('isbn,title,note\n1,a,""\n', True),
        ('"isbn","title","note"\n"1","a",""\n', False),
        ("isbn,title,cover\n1,a,00FF00FF\n", True),
        ("isbn,title,cover\n1,a,00FF00FF\n2,b,AP8=\n", False),
        ("isbn,title,cover\n1,a,AAAAAAAA\n", False),
    ],
)
def test_a_csv_of_a_database_is_refused(rig, books, text, is_refused):
    ran = load(rig, text)
    assert (ran.code, "--format pgcsv" in ran.err) == (is_refused, is_refused)


@pytest.mark.parametrize("note", ["", None])
def test_an_export_says_if_it_has_escapes(books, note):
    books.put(Book("1", "=a", note=note))
    ran = run("table", "export", "books", "-", "--format", "csv", "--keep-formulas")
    assert ("escaped" in ran.out) == ("--format pgcsv" in ran.err) == (note == "")


def test_an_export_has_new_defaults_or_names_the_field(db):
    db.table("notes", Note, key="id").put(Note(1))
    later = make_dataclass("Later", [("seen", bool, True), ("code", UUID, field(default_factory=uuid4))], bases=(Note,))
    db.table("notes", later, key="id").put(later(2))
    ran = run("table", "export", "notes", "-")
    assert (ran.out.count("true"), "some rows lack code," in ran.err) == (2, True)


@pytest.mark.parametrize("words", [("get", "notes", "1"), ("scan", "notes", "1"), ("scan", "notes", "--limit", "1")])
@pytest.mark.parametrize("form", ["table", "jsonl"])
def test_get_and_scan_do_so_too(db, words, form):
    db.table("notes", Note, key="id").put(Note(1))
    later = make_dataclass("Later", [("seen", bool, True), ("code", UUID, field(default_factory=uuid4))], bases=(Note,))
    db.table("notes", later, key="id").put(later(2))
    ran = run("table", *words, "-o", form)
    assert (ran.out.count("true"), "some rows lack code," in ran.err) == (1, True)


@pytest.mark.parametrize(
    ("cell", "hours"),
    [
        ("3 days", 72),
        ("-1 days +02:00:00", -22),
        ("-1 days -02:00:00", -26),
        ("-00:30:00", -0.5),
        ("P1DT-1H-30M", 22.5),
    ],
)
def test_pgcsv_has_the_intervals_of_postgresql(rig, db, cell, hours):
    (table := table_of(db, timedelta)).build_indexes()
    for text in (f"id,a\n1,{cell}\n", None):
        text = text or done("export", "it", "-", "--format", "pgcsv")
        assert ("-P" in text, load(rig, text, "--format", "pgcsv", name="it").code) == (False, 0)
        assert table.get(1).a == timedelta(hours=hours)
