"""What recorded databases also hold from 0.4 on. ``write`` runs with the release, ``check`` with today's code."""

import contextlib
import math
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from uuid import UUID

import pytest

import flaredb
from flaredb import codecs
from flaredb.errors import IndexNotReadyError, UniqueError
from flaredb.recipes import Queue
from tests.patience import HANG_S
from tests.releases.database import LASTING_S


class State(Enum):
    OPEN = "open"
    CLOSED = "closed"


@dataclass
class Issue:
    project: str
    number: int
    slug: str | None
    state: State
    created: datetime
    cost: Decimal
    labels: list[str]


@dataclass
class Price:
    id: int
    cents: int


class Interrupted(Exception):
    pass


ISSUES = LOGO, LOGIN, SEARCH, EXPORT = [
    Issue("app", -1, None, State.OPEN, datetime(2025, 1, 4, tzinfo=UTC), Decimal("-0.5"), []),
    Issue("web", 9, "login", State.OPEN, datetime(2025, 1, 3, tzinfo=UTC), Decimal("10"), ["bug"]),
    Issue("web", 10, "search", State.CLOSED, datetime(2025, 1, 2, tzinfo=UTC), Decimal("9.99"), []),
    Issue("web", 11, "export", State.OPEN, datetime(2025, 1, 1, tzinfo=UTC), Decimal("0"), ["bug", "csv"]),
]
INDEXES = {
    "slug": flaredb.Unique("slug"),
    "by_state": ("project", "state", "created"),
    "by_cost": ("cost",),
    "by_label": ("project", flaredb.Each("labels")),
}
MOMENTS = [date(2025, 1, 1), datetime(2025, 1, 1), datetime(2025, 1, 1, tzinfo=UTC)]
ELEMENTS = [None, b"\x00\xff", "é", (None, 1), *MOMENTS, -(2**70), -1, 9, 2**64 - 1, -1.5, True, UUID(int=7)]
TUPLE_ROWS = [(("all", element), str(at)) for at, element in enumerate(ELEMENTS)]
"""In the order of their keys."""


def issues_in(db):
    return db.table("db-issues", Issue, key=("project", "number"), indexes=INDEXES)


def prices_in(db, **indexes):
    return db.view("db-shop/", "utf-8").table("prices", Price, key="id", indexes=indexes)


def tuples_in(db):
    return db.view("db-tuples/", codecs.tuple_keys("utf-8"))


def mails_in(db):
    return Queue(db, b"db-mails/", codec=codecs.json(dict[str, str]))


def pages(db, cursors=(None,) * 4):
    plain, of_tuples, of_table, of_index = cursors
    return [
        db.page(b"db-pages/", limit=1, after=plain),
        tuples_in(db).page(("all",), limit=2, reverse=True, after=of_tuples),
        issues_in(db).page(limit=2, after=of_table),
        issues_in(db).index("by_state").page(("web", State.OPEN), limit=1, after=of_index),
    ]


def double(price):
    return replace(price, cents=2 * price.cents)


def interrupt(_progress):
    raise Interrupted


def write(db):
    issues_in(db).put_many([LOGO, LOGIN, SEARCH])
    issues_in(db).insert(EXPORT, ttl=LASTING_S)
    prices_in(db).put_many([Price(number, number) for number in range(1, 6)])
    prices_in(db).rewrite("finished", double)
    with contextlib.suppress(Interrupted):
        prices_in(db).rewrite("interrupted", double, batch=2, progress=interrupt)
    with contextlib.suppress(Interrupted):
        prices_in(db, cents=("cents",)).build_indexes(batch=2, progress=interrupt)

    tuples_in(db).put_many(dict(TUPLE_ROWS))
    db.put_many({b"db-pages/1": b"1", b"db-pages/2": b"2"})
    db.put(b"db-cursors", " ".join(page.cursor for page in pages(db)).encode())

    mails_in(db).put({"to": "later"}, delay=1)
    mails_in(db).put({"to": "ada"})
    db.put(b"db-id", b"%d" % db.new_id())

    db.put_many({b"db-gone/%03d" % number: b"old" for number in range(300)})
    db.delete_range(b"db-gone/001", b"db-gone/299")  # so many keys get a tombstone
    db.put(b"db-gone/150", b"new")


def check(db):
    assert list(tuples_in(db).scan()) == TUPLE_ROWS
    assert all(tuples_in(db)[key] == value for key, value in TUPLE_ROWS)
    following = [page.records for page in pages(db, db[b"db-cursors"].decode().split())]
    assert following == [[(b"db-pages/2", b"2")], [TUPLE_ROWS[-3], TUPLE_ROWS[-4]], [SEARCH, EXPORT], [LOGIN]]
    check_indexes(issues_in(db))
    check_interrupted_jobs(prices_in(db, cents=("cents",)))

    mails = mails_in(db)
    assert sorted(mails.claim(HANG_S).data["to"] for _ in range(len(mails))) == ["ada", "later"]
    assert db.new_id() > int(db[b"db-id"])

    assert dict(db.scan(prefix=b"db-gone/")) == {b"db-gone/000": b"old", b"db-gone/150": b"new", b"db-gone/299": b"old"}
    assert db.get(b"db-gone/200") is None
    db.put(b"db-gone/200", b"today")
    assert db.count(prefix=b"db-gone/") == 4
    assert db.increment(b"db-locked/1") == 1, "record.py may have left a lock on this range"


def check_indexes(issues):
    assert list(issues.scan()) == ISSUES
    assert issues.index("slug").get("search") == SEARCH
    assert list(issues.index("by_cost").scan()) == [LOGO, EXPORT, SEARCH, LOGIN]
    assert list(issues.index("by_label").scan(("web", "bug"))) == [LOGIN, EXPORT]
    assert 0 < issues.ttl(("web", 11)) < LASTING_S < issues.ttl(("web", 9)) == math.inf
    with pytest.raises(UniqueError):
        issues.insert(replace(LOGIN, number=12))
    issues.update(("web", 9), lambda issue: replace(issue, state=State.CLOSED, labels=[]))
    assert list(issues.index("by_state").scan(("web", State.OPEN))) == [EXPORT]
    assert issues.check() == flaredb.TableCheck(4, {"slug": 4, "by_state": 4, "by_cost": 4, "by_label": 2}, [], [])


def check_interrupted_jobs(prices):
    assert [price.cents for price in prices.scan()] == [4, 8, 6, 8, 10]
    assert len(prices.check().unfinished) == 2
    with pytest.raises(IndexNotReadyError):
        prices.index("cents").count()
    prices.build_indexes()
    for name in ("finished", "interrupted"):
        prices.rewrite(name, double)
    assert [price.cents for price in prices.index("cents").scan()] == [4, 8, 12, 16, 20]
    assert prices.check() == flaredb.TableCheck(5, {"cents": 5}, [], [])
