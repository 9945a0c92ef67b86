"""Under random writes, expiry, builds and rewrites, a table answers as sqlite3 does."""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from dataclasses import astuple, dataclass, field, replace

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

import flaredb
from flaredb.errors import IndexNotReadyError, KeyExistsError, UniqueError
from flaredb.testing import MemoryDatabase, MemoryStore
from tests.client.tables.test_changes import Killed, kill
from tests.client.tables.test_tables import MODES


@dataclass
class Old:
    shelf: str
    number: int
    slug: str | None


@dataclass
class Book(Old):
    score: float | None = None
    tags: list[str] = field(default_factory=list)


KEY = ("shelf", "number")
COLUMNS = {"slug": ("slug",), "by_score": ("shelf", "score"), "by_tag": ("tag", "score")}
INDEXES = {"slug": flaredb.Unique("slug"), "by_score": ("shelf", "score"), "by_tag": (flaredb.Each("tags"), "score")}
VALUES = {
    "shelf": st.sampled_from(["a", "a\0", "é"]),
    "number": st.sampled_from([-1, 0, 1, 9, 10, 256]),
    "slug": st.none() | st.sampled_from(["", "p", "pq", "q", "r", "s", "t", "u"]),
    "score": st.none() | st.sampled_from([-1.5, -0.0, 0, 2, 2.0, 10.25]),
    "tag": st.sampled_from("xyz"),
}
KEYS = st.tuples(VALUES["shelf"], VALUES["number"])
OLD = st.builds(Old, VALUES["shelf"], VALUES["number"], VALUES["slug"])
BOOKS = st.builds(Book, *(VALUES[name] for name in (*KEY, "slug", "score")), st.lists(VALUES["tag"], max_size=3))
TTLS = st.sampled_from([None, None, 150, 350])
WRITES = st.one_of(
    st.tuples(st.sampled_from(["put", "insert"]), BOOKS | OLD, TTLS),
    st.tuples(st.just("put"), BOOKS, TTLS),
    st.tuples(st.just("delete"), KEYS),
    st.tuples(st.just("expire"), KEYS, TTLS),
    st.tuples(st.just("update"), KEYS, VALUES["number"], VALUES["slug"]),
)
NAMES = st.sampled_from(list(INDEXES))
ROW = "shelf = ? AND number = ?"


class Library(RuleBasedStateMachine):
    """Records of ``Old`` are written by a program that declares no index."""

    def __init__(self):
        super().__init__()
        self.now = 1_800_000_000
        self.db = MemoryDatabase(MemoryStore(lambda: self.now))
        self.old = self.db.table("books", Old, key=KEY)
        self.books = self.db.table("books", Book, key=KEY, indexes=INDEXES)
        self.books.build_indexes()
        self.ready, self.building, self.rewrites = set(INDEXES), set(), 0
        self.sql = sqlite3.connect(":memory:", isolation_level=None)
        self.sql.executescript(
            """CREATE TABLE books (shelf TEXT, number INTEGER, slug TEXT, score REAL, tags TEXT DEFAULT '', expires,
                                   PRIMARY KEY (shelf, number));
            CREATE UNIQUE INDEX slug ON books (slug);
            CREATE VIEW tagged AS SELECT * FROM books, (SELECT 'x' AS tag UNION SELECT 'y' UNION SELECT 'z')
                                  WHERE instr(tags, tag);"""
        )

    def teardown(self):
        self.db.close()
        self.sql.close()

    # ------------------------------------------------------------ writes

    @rule(writes=st.lists(WRITES, min_size=1, max_size=6), mode=st.sampled_from(MODES), commits=st.integers(0, 5))
    def transaction(self, writes, mode, commits):
        txn = self.db.transaction(**mode)
        self.sql.execute("BEGIN")
        for write in writes:
            self._write(self.old.within(txn), self.books.within(txn), *write)
        assert list(self.books.within(txn).scan()) == self._select("books ORDER BY shelf, number")
        txn.commit() if commits < 5 else txn.rollback()
        self.sql.execute("COMMIT" if commits < 5 else "ROLLBACK")

    @rule(write=WRITES)
    def single_call(self, write):
        self._write(self.old, self.books, *write)

    def _write(self, old, books, call, first, *rest):
        try:
            if call in ("put", "insert"):
                result = getattr(old if type(first) is Old else books, call)(first, ttl=rest[0])
            elif call == "update":
                result = old.update(first, lambda found: replace(found, number=rest[0], slug=rest[1])) is not None
            else:
                result = getattr(books, call)(first, *rest)
        except IndexNotReadyError:
            assert "slug" not in self.ready
            return
        except KeyExistsError as error:
            if isinstance(error, UniqueError) and "slug" not in self.ready:
                return  # only some duplicates are refused without a complete index
            result = "refused"
        try:
            expected = self._write_sql(call, first, *rest)
        except sqlite3.IntegrityError:
            expected = "refused"
        assert result == expected

    def _write_sql(self, call, first, *rest):
        expires = self.now + rest[0] if call != "update" and rest and rest[0] else None
        if call in ("put", "insert"):
            row = vars(first) | {"expires": expires} | ({"tags": "".join(first.tags)} if type(first) is Book else {})
            statement = f"INSERT INTO books ({', '.join(row)}) VALUES ({', '.join(f':{name}' for name in row)})"
            upsert = f" ON CONFLICT (shelf, number) DO UPDATE SET {', '.join(f'{name} = :{name}' for name in row)}"
            self.sql.execute(statement + upsert * (call == "put"), row)
            return None
        statement, values = {
            "delete": ("DELETE FROM books", ()),
            "expire": ("UPDATE books SET expires = ?", (expires,)),
            "update": ("UPDATE books SET number = ?, slug = ?", rest),
        }[call]
        return self.sql.execute(f"{statement} WHERE {ROW}", (*values, *first)).rowcount == 1

    @rule()
    def time_passes(self):
        self.now += 100
        self.sql.execute("DELETE FROM books WHERE expires <= ?", (self.now,))

    # ------------------------------------------------------------ changes of the table

    @rule(name=NAMES)
    def drop_index(self, name):
        assert self.old.drop_index(name) == (name in self.ready | self.building)
        self.ready.discard(name)
        self.building.discard(name)
        self.sql.execute(f"DROP INDEX IF EXISTS {name}")

    @precondition(lambda self: len(self.ready) < len(INDEXES))
    @rule(data=st.data(), is_killed=st.booleans())
    def build(self, data, is_killed):
        name = data.draw(st.sampled_from(sorted(INDEXES.keys() - self.ready)))
        builder = self.db.table("books", Book, key=KEY, indexes={name: INDEXES[name]})
        self.building.discard(name)
        try:
            with suppress(Killed):
                builder.build_indexes(batch=2, progress=kill if is_killed else None)
        except UniqueError:
            with pytest.raises(sqlite3.IntegrityError):
                self.sql.execute("CREATE UNIQUE INDEX slug ON books (slug)")
            return
        is_complete = name in builder.check().entries
        assert is_complete or is_killed
        (self.ready if is_complete else self.building).add(name)
        if is_complete and name == "slug":
            self.sql.execute("CREATE UNIQUE INDEX slug ON books (slug)")

    @rule(batch=st.integers(1, 4))
    def rewrite_with_kills(self, batch):
        def change(book):
            return replace(book, score=None if book.score is None else 1 - book.score, tags=book.tags[1:])

        self.rewrites += 1
        rows = self.books.count()
        for _ in range(3):
            with suppress(Killed):
                self.books.rewrite(str(self.rewrites), change, batch=batch, progress=kill)
        assert self.books.rewrite(str(self.rewrites), change, batch=batch) == (rows if rows > 3 * batch else 0)
        self.sql.execute("UPDATE books SET score = 1 - score, tags = substr(tags, 2)")

    # ------------------------------------------------------------ reads

    @rule(name=st.none() | NAMES, data=st.data(), reverse=st.booleans(), limit=st.integers(1, 4))
    def query(self, name, data, reverse, limit):
        columns, query = (KEY, self.books) if name is None else (COLUMNS[name], self.books.index(name))
        if name is not None and name not in self.ready:
            with pytest.raises(IndexNotReadyError):
                query.page()
            return
        prefix = tuple(data.draw(VALUES[column]) for column in columns[: data.draw(st.integers(0, len(columns)))])
        terms = [(f"{column} IS ?", value) for column, value in zip(columns, prefix, strict=False)]
        bounds = {}
        for column in columns[len(prefix) :][:1]:
            for bound, term in (("start", f"{column} >= ?"), ("end", f"{column} < ?")):
                bounds[bound] = data.draw(st.none() | VALUES[column])
                terms += [(term, bounds[bound])] * (bounds[bound] is not None)
        expected = self._matching(name, terms, reverse)
        assert list(query.scan(prefix, **bounds, reverse=reverse, limit=limit)) == expected[:limit]
        assert query.count(prefix, **bounds) == len(expected)
        cursor = None
        for at in range(0, len(expected) or 1, limit):
            page = query.page(prefix, **bounds, reverse=reverse, limit=limit, after=cursor)
            assert page.records == expected[at : at + limit]
            cursor = page.cursor
        assert cursor is None

    @invariant()
    def rows_and_indexes_agree(self):
        assert list(self.books.scan()) == self._matching(None, [], False)
        for name in self.ready:
            assert list(self.books.index(name).scan()) == self._matching(name, [], False)
        assert self.old.check()

    def _matching(self, name, terms, reverse):
        order = ", ".join(column + " DESC" * reverse for column in (*COLUMNS.get(name, ()), *KEY))
        where = " AND ".join(["1", *(term for term, _ in terms)])
        source = "tagged" if name == "by_tag" else "books"
        found = self._select(f"{source} WHERE {where} ORDER BY {order}", [value for _, value in terms])
        return list({astuple(book)[:2]: book for book in found}.values())

    def _select(self, rest, values=()):
        rows = self.sql.execute(f"SELECT shelf, number, slug, score, tags FROM {rest}", values)
        return [Book(*row[:4], list(row[4])) for row in rows]


@pytest.mark.thorough
@pytest.mark.parametrize(
    "examples", [12, pytest.param(100, marks=pytest.mark.nightly), pytest.param(1000, marks=pytest.mark.soak)]
)
def test_a_table_answers_as_sqlite_does(examples):
    run_state_machine_as_test(Library, settings=settings(max_examples=examples, stateful_step_count=40, deadline=None))
