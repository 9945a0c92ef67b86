"""A small get_many or page within one region takes no timestamp, and one with a timestamp takes over where it must."""

from dataclasses import replace

import pytest

import flaredb
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import AskTimestamp
from flaredb.client.core.txn.reads import single_reads
from flaredb.client.core.txn.shared.leased_keys import KnownValue, ReadLease
from flaredb.testing import MemoryDatabase
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import Mutation, Op, Prewrite
from tests.client.stepping import Stepped
from tests.client.tables.issues import Issue, declare, issue, numbers
from tests.client.tables.test_page_requests import Recording

ROWS = {b"k%03d" % number: b"v" for number in range(200)}
READS = {
    "get_many": (lambda db: db.get_many([b"k002", b"none", b"k001", b"k002"]), [b"v", None, b"v", b"v"]),
    "get_dict": (lambda db: list(db.get_dict([b"k002", b"none", b"k001"])), [b"k002", b"k001"]),
    "page": (lambda db: db.page(b"k", limit=2).records, [(b"k000", b"v"), (b"k001", b"v")]),
    "reverse": (lambda db: db.page(limit=1, reverse=True).records, [(b"k199", b"v")]),
    "scan": (lambda db: list(db.scan(start=b"k1", limit=2, keys_only=True)), [b"k100", b"k101"]),
    "long get_many": (lambda db: db.get_many(ROWS), [b"v"] * 200),
    "view": (lambda db: db.view(b"k19").page(limit=1).records, [(b"0", b"v")]),
}
each_read = pytest.mark.parametrize(("read", "expected"), READS.values(), ids=READS)


class Store(Recording):
    forgets = has_definition_elsewhere = False

    def _outcome(self, core, step):
        outcome = super()._outcome(core, step)
        if isinstance(outcome, PairsAnswer):
            outcome.is_remembered &= not self.forgets
            outcome.extra_value = None if self.has_definition_elsewhere else outcome.extra_value
        return outcome

    def timestamps(self):
        return sum(isinstance(each, AskTimestamp) for each in self.requests)


@pytest.fixture
def db():
    with MemoryDatabase(Store()) as db:
        db.put_many(ROWS)
        db.get_many(ROWS)  # the first long one shows whether such rows fit
        db.store.requests.clear()
        yield db


@each_read
def test_it_takes_one_request(db, read, expected):
    assert read(db) == expected
    assert len(db.store.requests) == 1


@each_read
def test_a_store_that_does_not_remember_it_is_not_believed_and_seldom_asked(db, read, expected):
    db.store.forgets = True
    assert [read(db) for _ in range(18)] == [expected] * 18
    assert (db.store.timestamps(), len(db.store.requests)) == (18, 2 * 18 + 2)
    db.store.forgets = False
    db.store.requests.clear()
    assert (read(db), len(db.store.requests)) == (expected, 1)


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_continue_at_their_cursors(db, reverse):
    db.put(b"", b"first")
    found, page = [], None
    while page is None or page.cursor:
        page = db.page(limit=67, reverse=reverse, after=page and page.cursor)
        found += page.records
    assert found == sorted({b"": b"first", **ROWS}.items(), reverse=reverse)


def test_large_values_are_all_returned(db):
    large = {b"large %d" % number: bytes(single_reads.PAGE_BYTES // 2) for number in range(5)}
    db.put_many(large)
    for _ in range(10):
        assert db.get_dict(large) == dict(db.page(prefix=b"large").records) == large


def test_long_reads_that_fail_leave_the_short_ones_their_shortcut(db):
    db.put_many(dict.fromkeys(ROWS, bytes(1_000)))
    db.store.requests.clear()
    assert (len(db.get_dict(ROWS)), len(db.get_dict([b"k001", b"k002"])), db.store.timestamps()) == (200, 2, 1)


def test_long_batches_of_large_rows_waste_no_further_attempt(db):
    db.put_many(dict.fromkeys(ROWS, bytes(1_000)))
    db.get_many(ROWS)
    db.store.requests.clear()
    for _ in range(20):
        db.get_many(ROWS)
    assert len(db.store.requests) == 2 * 20


def test_a_read_across_regions_or_at_a_lock_takes_a_timestamp():
    client = Stepped()
    client.write({b"a": b"1", b"b": b"2", b"x": b"3"})

    def page(limit, reverse=False):
        client.txns.local.read_credit.credits = [0, 0]
        answer = client.do(client.calls.first_rows(ScanSpec(b"a", b"z", limit=limit, reverse=reverse), b"", None))
        return answer and [key for key, _ in answer.pairs]

    assert [page(2), page(3), page(1, True), page(2, True)] == [[b"a", b"b"], None, [b"x"], None]
    assert client.do(client.calls.get_many([b"a", b"x"], None, None)) == [b"1", b"3"]
    client.rows.answer(Prewrite([Mutation(Op.PUT, b"b", b"new")], b"b", client.rows.timestamp(), 1, 1))
    assert [page(1), page(2)] == [[b"a"], None]
    client.txns.local.read_credit.credits = [0, 0]
    assert client.do(client.calls.get_many([b"a", b"b"], None, None)) == [b"1", b"2"]


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_a_page_of_a_table_notices_another_key_at_once(db, is_elsewhere):
    db.store.has_definition_elsewhere = is_elsewhere
    issues = declare(db)
    issues.put_many(map(issue, range(30)))
    cursor = issues.page("web", limit=10).cursor
    db.store.requests.clear()
    assert numbers(issues.page("web", limit=10, after=cursor).records) == list(range(10, 20))
    assert len(db.store.requests) == (3 if is_elsewhere else 1)
    declare(db).drop()
    db.table("issues", Issue, key="slug").put(issue(1))
    for _ in range(10):
        with pytest.raises(flaredb.TableError, match="key"):
            issues.page("web")


def test_a_definition_in_another_region_comes_from_a_lease_only_while_that_lasts():
    client, definition = Stepped(), b"definition"
    client.write({definition: b"1", b"x": b"row"})

    def page(took_ms=0):
        def apply(step):
            client.script.now_ms += took_ms
            return replace(client.apply(step), extra_value=None)

        answer = client.result(
            client.run(client.calls.first_rows(ScanSpec(b"x", b"z", limit=5), definition, None)), apply
        )
        return answer and (answer.pairs, answer.extra_value)

    assert (page(), client.txns.local.read_credit.credits) == (None, [0, 0])
    now_ms = client.txns.now_ms()
    client.txns.local.leases.by_key[definition] = ReadLease(now_ms, known=KnownValue(b"1", 1, 2, now_ms + 500))
    assert page() == ([(b"x", b"row")], b"1")
    assert page(took_ms=500) is None


def test_a_lease_on_a_later_definition_does_not_vouch_for_rows_on_their_way():
    client, definition = Stepped(), b"definition"
    client.write({definition: b"1", b"x": b"row"})
    now_ms = client.txns.now_ms()
    client.txns.local.leases.by_key[definition] = ReadLease(now_ms, known=KnownValue(b"1", 1, 2, now_ms + 500))

    def apply(step):
        client.txns.local.leases.by_key[definition] = ReadLease(now_ms, known=KnownValue(b"2", 3, 4, now_ms + 900))
        return replace(client.apply(step), extra_value=None)

    assert (
        client.result(client.run(client.calls.first_rows(ScanSpec(b"x", b"z", limit=5), definition, None)), apply)
        is None
    )
