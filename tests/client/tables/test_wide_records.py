"""The entries of ``Each`` are counted before they are built."""

import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from flaredb import ClientOptions, Each, Unique
from flaredb.errors import TransactionTooLargeError, UniqueError
from flaredb.testing import MemoryDatabase

LIMIT_BYTES = 200_000
INDEXES = {"links": ("url", Each("links"))}


@dataclass
class Page:
    id: int
    url: str
    links: list[int | None]


def page(number, links):
    return Page(number, "u" * 4000, list(links))


@pytest.fixture
def db():
    with MemoryDatabase(options=ClientOptions(transaction_bytes_max=LIMIT_BYTES)) as db:
        yield db


@contextmanager
def refused_in_little_memory():
    tracemalloc.start()
    try:
        with pytest.raises(TransactionTooLargeError, match="index entries for the field links of row"):
            yield
        assert tracemalloc.get_traced_memory()[1] < 10 * LIMIT_BYTES
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    "write",
    [
        lambda pages: pages.insert(page(2, range(3000))),
        lambda pages: pages.put(page(1, range(3000))),
        lambda pages: pages.update(1, lambda _old: page(1, range(3000))),
        lambda pages: pages.put_many(page(number, range(40)) for number in range(40)),
    ],
)
def test_too_many_entries_are_refused(db, write):
    pages = db.table("pages", Page, key="id", indexes=INDEXES)
    pages.insert(first := page(1, [1]))
    with refused_in_little_memory():
        write(pages)
    assert list(pages.scan()) == [first]


def test_a_row_cannot_grow_beyond_what_one_delete_removes(db):
    pages = db.table("pages", Page, key="id", indexes=INDEXES)
    pages.put(page(1, range(30)))
    with refused_in_little_memory():
        pages.put(page(1, range(60)))
    assert pages.delete(1)


def test_repeated_items_and_stored_entries_take_no_room(db):
    pages = db.table("pages", Page, key="id", indexes=INDEXES)
    for number in range(5):
        pages.put(page(number, [*range(40)] * 50))
    pages.put_many(page(number, range(41)) for number in range(5))
    assert pages.check().problems == []


def test_a_row_that_stops_a_build_can_be_deleted(db):
    db.table("pages", Page, key="id").put(page(1, range(3000)))
    pages = db.table("pages", Page, key="id", indexes=INDEXES)
    with pytest.raises(TransactionTooLargeError, match="field links"):
        pages.build_indexes()
    assert pages.delete(1)
    pages.build_indexes()


def test_none_among_the_items_is_not_unique(db):
    pages = db.table("pages", Page, key="id", indexes={"links": Unique(Each("links"), "url")})
    pages.put_many(both := [Page(1, "u", [None, 1]), Page(2, "u", [None, 2])])
    assert list(pages.index("links").scan((None, "u"))) == both
    with pytest.raises(UniqueError):
        pages.put(Page(3, "u", [2]))
