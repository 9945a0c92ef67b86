"""No read gets its rows twice, and one estimate of their size saves the attempts that would fail."""

import sys
from dataclasses import dataclass
from random import Random

import pytest

from flaredb.client.core.txn.shared.row_sizes import PLACES_MAX, RowSizes
from flaredb.model.pages import size_of_rows
from flaredb.testing import MemoryDatabase
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import MAX_TS
from tests.client.tables.test_page_requests import Recording

ROW_BYTES, ROWS = 5_000, 60
LARGE, SMALL = ([b"app/%b/%03d" % (name, number) for number in range(ROWS)] for name in (b"large", b"small"))


@dataclass
class Page:
    id: int
    text: str
    site: int = 0


class Store(Recording):
    sent_bytes = 0

    def _outcome(self, core, step):
        if isinstance(outcome := super()._outcome(core, step), PairsAnswer):
            self.sent_bytes += size_of_rows(outcome.pairs)
        return outcome

    def cost(self, read):
        """The rows of a read, the bytes that it has got, and its attempts without a timestamp."""
        self.requests, self.sent_bytes = [], 0
        rows = len(read())
        return rows, self.sent_bytes, sum(getattr(each, "version", 0) == MAX_TS for each in self.requests)


@pytest.fixture
def db():
    with MemoryDatabase(Store()) as db:
        db.put_many(dict.fromkeys(LARGE, bytes(ROW_BYTES)) | dict.fromkeys(SMALL, b"v"))
        for _ in range(9):  # these earn the credit for attempts that fail
            db.get_many([b"some", b"keys"])
        yield db


READS = {
    "scan": lambda db, keys: list(db.scan(prefix=keys[0][:-3], limit=ROWS)),
    "reverse scan": lambda db, keys: list(db.scan(prefix=keys[0][:-3], limit=ROWS, reverse=True)),
    "page": lambda db, keys: db.page(prefix=keys[0][:-3], limit=ROWS).records,
    "get_many": lambda db, keys: db.get_many(keys),
}


@pytest.mark.parametrize("name", READS)
def test_large_rows_arrive_once_and_small_ones_keep_their_shortcut(db, name):
    for turn in range(4):
        rows, size_bytes, attempts = db.store.cost(lambda: READS[name](db, LARGE))
        assert (rows, size_bytes // ROW_BYTES, attempts) == (ROWS, ROWS, int(not turn))
        db.store.cost(lambda: READS[name](db, SMALL))
        assert len(db.store.requests) == 1 or not turn


@pytest.mark.parametrize("first", ["scan", "page", "get_many"])
def test_each_kind_of_read_learns_from_the_others(db, first):
    READS[first](db, LARGE)
    assert [db.store.cost(lambda read=read: read(db, LARGE))[2] for read in READS.values()] == [0] * len(READS)


@pytest.mark.parametrize("index", [None, "by_site"])
def test_a_page_of_a_table_gets_large_rows_once(db, index):
    table = db.table("pages", Page, key="id", indexes={"by_site": "site"})
    table.put_many(Page(number, "x" * ROW_BYTES) for number in range(ROWS))
    query = table.index(index) if index else table
    table.get(0)
    costs = [db.store.cost(lambda: query.page(limit=ROWS).records) for _ in range(3)]
    assert [(rows, size_bytes // ROW_BYTES <= ROWS + 2) for rows, size_bytes, _ in costs] == [(ROWS, True)] * 3
    assert [attempts for _, _, attempts in costs] == [1, 0, 0]


def test_a_response_that_its_last_row_fills_counts(db):
    db.put(b"x", bytes(200_000))
    assert db.store.cost(lambda: list(db.scan(prefix=b"x", limit=1))) == (1, 200_001, 1)
    assert len(db.store.requests) == 1


def test_a_high_limit_on_few_rows_keeps_the_shortcut(db):
    for _ in range(3):
        assert db.store.cost(lambda: list(db.scan(LARGE[0], LARGE[5], limit=ROWS)))[::2] == (5, 1)
        assert len(db.store.requests) == 1


def test_a_repeated_read_has_its_own_size_and_memory_is_bounded():
    sizes, rng = RowSizes(), Random(1)
    for _ in range(4 * PLACES_MAX):
        key, rows, row_bytes = rng.randbytes(rng.choice((0, 1, 2, 300))), rng.randint(1, 99), rng.randrange(9_999)
        sizes.note(key, rows, rows * row_bytes)
        assert sizes.estimate(key, rows) == rows * row_bytes
    by_key, keys = sizes._noted
    assert keys == sorted(by_key)
    assert len(keys) == PLACES_MAX


def test_another_thread_may_use_the_estimate_between_any_two_lines():
    sizes, rng = RowSizes(), Random(1)

    def meanwhile(frame, _event, _argument):
        if frame.f_locals.get("self") is sizes:
            sizes.note(rng.randbytes(2), 1, 7)
            assert sizes.estimate(rng.randbytes(2), 1) in (0, 7)
        return meanwhile

    former = sys.gettrace()
    sys.settrace(meanwhile)
    try:
        for _ in range(PLACES_MAX):
            sizes.note(rng.randbytes(2), 1, 7)
            assert sizes.estimate(rng.randbytes(2), 1) in (0, 7)
    finally:
        sys.settrace(former)
    by_key, keys = sizes._noted
    assert keys == sorted(by_key)
