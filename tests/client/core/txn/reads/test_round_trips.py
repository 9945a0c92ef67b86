"""Counts and scans ask their regions together, and fetch little that their caller does not reach.

See docs/design/clients.md#scans.
"""

from dataclasses import dataclass
from itertools import islice, pairwise
from random import Random
from types import SimpleNamespace

import pytest

from flaredb._sync.calls.scan import SyncScan
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import AskPd, AskStore
from flaredb.client.core.txn.reads import cursors, snapshot_cursors, tallies
from flaredb.errors import RequestRefusedError, TimeoutError
from flaredb.model.outcomes import Cause, Refusal, Rejected, ResponseLost
from flaredb.model.pages import size_of_rows
from flaredb.txn.commands import KvScan, Mutation, Op, Prewrite, RangeQuery
from flaredb.txn.rows import encode_key
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_conditional_writes import open_database, requests_of
from tests.client.driving import region, route
from tests.client.stepping import Stepped

both_ways = pytest.mark.parametrize("reverse", [False, True])


def key(number):
    return b"k%06d" % number


class Far(Stepped):
    """All requests that are waiting get their responses together, after 80 ms."""

    def __init__(self, beside, bounds=(), is_cold=False, **options):
        super().__init__(beside, **options)
        self.version = self.waves = self.widest = 0
        self.scans, self.fetched = [], []
        self.disturb = lambda _command: None
        self.divide(bounds)
        if not is_cold:
            self.txns.learn([route(each) for each in self.regions])
            self.txns.features = beside.txns.features

    def divide(self, bounds):
        self.version += 1
        edges = enumerate(pairwise([b"", *(encode_key(key(each)) for each in sorted(bounds)), b""]), 1)
        self.regions = [region(number, *ends, version=self.version) for number, ends in edges]

    def apply(self, step):
        if isinstance(step, AskPd):
            at = encode_key(step.key)
            later = [
                it for it in self.regions if not it.end_key or it.end_key > at or (step.below and it.end_key == at)
            ]
            return self.txns.learn([route(each) for each in later[: step.count]])
        if isinstance(step, AskStore) and step.route.region.epoch.version != self.version:
            return Refusal(Cause.REGION_NOT_FOUND, "")
        if not isinstance(getattr(step, "command", None), KvScan | RangeQuery):
            return super().apply(step)
        self.scans.append(step.command)
        answer = self.disturb(step.command) or super().apply(step)
        self.fetched += getattr(answer, "pairs", ())
        return answer

    def result(self, answer, _outcome_of=None):
        while not answer.done():
            assert self.waves < 2_000, "it never ends"
            wave, self.asked = self.asked, []
            self.waves, self.widest = self.waves + 1, max(self.widest, len(wave))
            self.pass_time(80)
            for step, run in wave:
                run.answered(self.apply(step))
        return answer.result(0)

    def scan(self, reverse=False, limit=None, txn=None):
        cursor, page = (txn or self.calls).scan(ScanSpec(b"k", b"l", limit=limit, reverse=reverse), None, None)

        def fetch():
            answer = self.run(page())
            return SimpleNamespace(result=lambda: self.result(answer), has_failed=False)

        return SyncScan(fetch, cursor)

    def count(self, txn=None):
        return self.do((txn or self.calls).count(None, None, b"k", None, None))


def filled(rows, value=b"v"):
    client = Stepped()
    client.pairs = [(key(number), value) for number in range(rows)]
    client.write(client.pairs)
    client.do(client.calls.count(None, None, b"none", None, None))  # it learns the features
    return client


def lock(client, number):
    client.rows.answer(Prewrite([Mutation(Op.PUT, key(number), b"new")], key(number), client.rows.timestamp(), 1_000))


@pytest.fixture(scope="module")
def large():
    return filled(10_000, bytes(100))


@pytest.mark.parametrize(("is_cold", "waves"), [(False, 2), (True, 4)])
def test_a_count_asks_its_regions_together(is_cold, waves):
    client = Far(filled(20), range(1, 20), is_cold)
    assert (client.count(), client.waves, len(client.scans)) == (20, waves, 20)


def test_a_count_asks_the_pieces_of_a_split_together():
    client = Far(filled(20))
    client.divide(range(1, 20))
    assert client.count() == 20
    assert client.widest == 19


def test_a_count_has_few_requests_in_flight_and_stops_at_an_error():
    client = Far(filled(300), range(1, 300))
    assert (client.count(), client.widest) == (300, 32)
    client.scans, client.disturb = [], lambda scan: scan.start_key < key(1) and Rejected("no")
    with pytest.raises(RequestRefusedError):
        client.count()
    assert len(client.scans) == 32


@pytest.mark.thorough
@both_ways
@pytest.mark.parametrize("is_cold", [False, True])
@pytest.mark.parametrize("step", [10_000, 500])
def test_a_long_scan_takes_three_waves_after_its_timestamp(large, step, is_cold, reverse):
    client = Far(large, range(step, 10_000, step), is_cold)
    assert list(client.scan(reverse)) == sorted(large.pairs, reverse=reverse)
    assert (client.waves, len(client.fetched)) == (4 + is_cold, 10_000)


@both_ways
@pytest.mark.parametrize("rows", [0, 20])
def test_so_does_a_scan_of_nearly_empty_regions(rows, reverse):
    client = Far(filled(rows), range(1, 20))
    assert (len(list(client.scan(reverse))), client.waves) == (rows, 4)


@both_ways
@pytest.mark.parametrize(("limit", "step", "requests"), [(1, 1, 1), (5, 1, 5), (20, 500, 1), (2_000, 5_000, 3)])
def test_a_scan_with_a_limit_fetches_no_more(large, limit, step, requests, reverse):
    bounds = range(step, 10_000, step)
    client = Far(large, {*bounds[:20], *bounds[-20:]})
    assert len(list(client.scan(reverse, limit))) == len(client.fetched) == limit
    assert len(client.scans) == requests


@pytest.mark.parametrize(("used", "fetched", "checked"), [(3, 64, 64), (320, 320, 320), (321, 10_000, 1_000)])
def test_rows_that_are_fetched_ahead_are_no_reads_of_the_transaction(large, used, fetched, checked):
    client = Far(large, range(500, 10_000, 500))
    txn = client.transaction()
    list(islice(client.scan(txn=txn), used))
    client.serve(lambda: not client.asked)
    assert len(client.fetched) == fetched
    assert [each.passed() for each in txn.txn.reads.ranges] == [(b"k", key(checked - 1) + b"\x00")]


@pytest.mark.thorough
@pytest.mark.parametrize("counts_bytes", [True, False])
def test_a_scan_holds_about_a_window_of_bytes(monkeypatch, counts_bytes):
    monkeypatch.setattr("flaredb.client.core.read_window.BYTES_MAX", window := 128 * 1024)
    client = Far(filled(400, bytes(3_000)), range(8, 400, 8))
    client.disturb = lambda scan: setattr(scan, "page_bytes", scan.page_bytes * counts_bytes)
    assert max(size_of_rows(client.fetched[at:]) for at, _ in enumerate(client.scan())) < 2.5 * window
    assert len(client.fetched) == 400
    assert 1 < client.widest <= 32


@pytest.mark.parametrize(("failure", "error"), [(Rejected, RequestRefusedError), (ResponseLost, TimeoutError)])
def test_a_region_that_fails_matters_only_when_the_scan_reaches_it(failure, error):
    client = Far(filled(20), range(1, 20))
    client.disturb = lambda scan: scan.start_key == key(10) and failure("out of order")
    scan = client.scan()
    assert (len(list(islice(scan, 10))), client.waves) == (10, 4)
    with pytest.raises(error, match="out of order"):
        next(scan)


def test_a_scan_that_moves_to_another_driver_does_not_wait_for_the_old_one():
    client = Far(stored := filled(20), range(1, 20))
    client.disturb = lambda scan: scan.start_key == key(10) and ResponseLost("late")
    scan = client.scan()
    assert list(islice(scan, 5)) == stored.pairs[:5]
    client.asked, client.timers = [], []
    client.disturb = client.core.on_drop_store = lambda _: None
    assert list(scan) == stored.pairs[5:]


def test_a_lock_matters_only_when_the_scan_reaches_it():
    client = Far(stored := filled(60), range(3, 60, 3))
    lock(client, 40)
    scan = client.scan()
    assert (list(islice(scan, 40)), client.waves) == (stored.pairs[:40], 4)
    assert list(scan) == stored.pairs[40:]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(40))
def test_results_are_right_while_regions_split_and_merge(monkeypatch, seed):
    for module in (cursors, snapshot_cursors):
        monkeypatch.setattr(module, "FIRST_PAGE_ROWS", 2)
    monkeypatch.setattr(tallies, "ROUND_REGIONS", 5)
    monkeypatch.setattr("flaredb.txn.reads.COUNT_ROWS", 8)
    monkeypatch.setattr("flaredb.txn.reads.CHUNK_ROWS", 4)
    rng, stored = Random(seed), filled(200)

    def some(most):
        return rng.sample(range(200), rng.randrange(most))

    gone = [key(number) for number in some(200)]
    stored.do(stored.calls.delete_many(gone, None, None, None))
    client = Far(
        stored, some(40), rng.random() < 0.5, page_rows_max=rng.choice([2, 50]), page_bytes=rng.choice([20, 999])
    )
    client.disturb = lambda _scan: rng.random() < 0.05 and client.divide(some(40))
    for number in some(4):
        lock(client, number)
    txn, own = client.transaction(), {key(number): rng.choice([b"own", None]) for number in some(6)}
    for name, value in own.items():
        client.do(txn.put(name, value) if value else txn.delete(name))
    rows = [row for row in (dict(stored.pairs) | dict.fromkeys(gone) | own).items() if row[1]]
    for reverse in rng.sample([False, True], 2):
        limit = rng.choice([None, rng.randrange(200)])
        assert list(client.scan(reverse, limit, txn)) == sorted(rows, reverse=reverse)[:limit]
    assert client.count(txn) == len(rows)


@dataclass
class Book:
    id: int
    shelf: int


def test_a_long_scan_of_an_index_reads_ever_more_rows_at_a_time(monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.reads.ROWS_AT_ONCE", 4)
    with open_database(Clock()) as db:
        books = db.table("books", Book, key="id", indexes={"shelf": "shelf"})
        books.put_many([Book(number, 1) for number in range(128)])
        assert requests_of(db, lambda: list(books.index("shelf").scan())).count("KvBatchGet") == 5
