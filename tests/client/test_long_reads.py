"""A default timeout limits the time without progress. A call's own timeout limits the whole call."""

import gc
import itertools

import pytest

from flaredb.client.calls.aio_scan import AsyncScan
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import AskStore, KeepVersions
from flaredb.client.core.txn.commit.retries import PROLONGED_ATTEMPTS
from flaredb.errors import ClosedError, ConflictError, TimeoutError
from flaredb.model.outcomes import Cause, Refusal
from flaredb.testing import MemoryClient, MemoryDatabase
from flaredb.txn import reads
from flaredb.txn.commands import CountKeys, KvScan, RangeQuery, TxnHeartBeat
from tests.client.stepping import Stepped
from tests.client.test_deadlines import Timed, failure_of

KEYS = [b"k%03d" % number for number in range(800)]
ENDS = [KEYS[0], KEYS[-1]]


class Slow(Timed):
    """Each scan takes a second. After ``scans_left`` of them the store answers no more."""

    scans_left = 10_000
    is_tikv = False

    def _outcome(self, core, step):
        command = getattr(step, "command", None)
        if isinstance(command, KvScan):
            command.may_stop &= not self.is_tikv
        is_scan = type(command).__name__ in ("KvScan", "CountKeys", "Scan", "Checksum")
        self.answer_ms = 1_000 * is_scan
        self.scans_left -= is_scan
        self.is_frozen = is_scan and self.scans_left < 0
        return super()._outcome(core, step)


@pytest.fixture(autouse=True)
def short_requests(monkeypatch):
    monkeypatch.setattr(reads, "CHUNK_ROWS", 8)
    monkeypatch.setattr(reads, "COUNT_ROWS", 16)


@pytest.fixture
def store():
    return Slow()


@pytest.fixture
def db(store):
    """All keys but the first and the last are deleted. To pass them takes 50 seconds."""
    with store.open(MemoryDatabase) as db:
        db.put_many(dict.fromkeys(KEYS, b"v"))
        db.delete_many(KEYS[1:-1])
        yield db


def in_snapshot(db, **options):
    with db.snapshot(timeout=2) as snapshot:
        return snapshot.count(**options)


def in_transaction(db, pessimistic=False, **options):
    with db.transaction(pessimistic=pessimistic) as txn:
        found = txn.count(prefix=b"k", **options), len(list(txn.scan(prefix=b"k", limit=2)))
        txn.put(b"sum", b"")
    return min(found)


def count_and_put(txn):
    txn.put(b"sum", b"")
    return txn.count(prefix=b"k")


def deleted(db, **options):
    before = len(db.get_dict(ENDS))
    db.delete_range(prefix=b"k", **options)
    return before - len(db.get_dict(ENDS))


CALLS = {
    "count": lambda db, **options: db.count(**options),
    "view": lambda db, **options: db.view(b"k").count(**options),
    "scan": lambda db, **options: len(list(db.scan(**options))),
    "reverse": lambda db, **options: len(list(db.scan(reverse=True, **options))),
    "page": lambda db, **options: len(db.page(b"k", **options).records),
    "checksum": lambda db, **options: db.checksum(**options).rows,
    "snapshot": in_snapshot,
    "transaction": in_transaction,
    "pessimistic": lambda db, **options: in_transaction(db, True, **options),
    "run_transaction": lambda db, **options: db.run_transaction(count_and_put, **options),
    "delete_range": deleted,
    "in batches": lambda db, **options: deleted(db, in_batches=True, **options),
}
each_call = pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)


@pytest.mark.thorough
@each_call
def test_it_goes_on_while_it_makes_progress(store, db, call):
    began_ms = store.now_ms
    assert call(db) == 2
    assert store.now_ms - began_ms > 40_000


@pytest.mark.thorough
@each_call
def test_its_own_timeout_ends_it(store, db, call):
    began_ms = store.now_ms
    error = failure_of(lambda: call(db, timeout=10.5))
    assert isinstance(error, TimeoutError)
    assert "range is too large for this timeout" in str(error)
    assert 10_500 <= store.now_ms - began_ms <= 11_500  # a scan's first page has a row


@pytest.mark.thorough
@each_call
def test_a_store_that_falls_silent_ends_it(store, db, call):
    began_ms, store.scans_left = store.now_ms, 20
    assert "no answer from store 1" in str(failure_of(lambda: call(db)))
    assert 20_000 < store.now_ms - began_ms <= 25_000


def test_stores_that_do_not_stop_early_serve_scans(store, db):
    store.is_tikv = True
    assert list(db.scan(keys_only=True)) == ENDS


@pytest.mark.thorough
@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("gap", [15, 16, 17, 24, 25, 33])
def test_a_scan_that_stops_early_loses_no_row(db, reverse, gap):
    db.put_many(dict.fromkeys(KEYS[::gap], b"v"))
    with db.transaction() as txn:
        txn.put_many(dict.fromkeys(KEYS[::37], b"own"))
        txn.delete(KEYS[gap])
        expected = sorted({*ENDS, *KEYS[::gap], *KEYS[::37]} - {KEYS[gap]}, reverse=reverse)
        assert list(txn.scan(keys_only=True, reverse=reverse)) == expected
        assert list(txn.scan(keys_only=True, reverse=reverse, limit=7)) == expected[:7]


@pytest.mark.parametrize("conflicts", [1, 1_000])
def test_long_attempts_are_repeated_but_not_for_ever(db, conflicts):
    attempts = itertools.count(1)

    def work(txn):
        txn.count()
        if next(attempts) <= conflicts:
            raise ConflictError("lost")

    if conflicts == 1:
        db.run_transaction(work)
    else:
        assert isinstance(failure_of(lambda: db.run_transaction(work)), TimeoutError | ConflictError)
    assert next(attempts) - 1 == min(conflicts + 1, PROLONGED_ATTEMPTS)


@pytest.mark.thorough
def test_raw_counts_and_checksums(store):
    with store.open(MemoryClient) as raw:
        raw.put_many({b"%05d" % number: b"v" for number in range(20_000)})
        for call in (raw.count, raw.checksum):
            began_ms = store.now_ms
            call()
            assert store.now_ms - began_ms > 5_000
        assert raw.count() == raw.checksum().rows == 20_000
        for bounds in ((), (b"00100", b"00164"), (b"1", b"0")):
            assert raw.checksum(*bounds) == raw.checksum(*bounds, timeout=2)
        assert "too large" in str(failure_of(lambda: raw.count(timeout=3.5)))


class Watched(Stepped):
    """Each scan takes a second, in which the client's timers run."""

    def __init__(self):
        super().__init__()
        self.seen = []
        self.write(dict.fromkeys(KEYS, b"v"))
        self.do(self.calls.delete_many(KEYS[1:-1], None, None, None))

    def apply(self, step):
        self.seen.append(step.command if isinstance(step, AskStore) else step)
        if isinstance(self.seen[-1], KvScan | RangeQuery):
            self.pass_time(1_000)
        return super().apply(step)

    def all(self, kind):
        return [each for each in self.seen if isinstance(each, kind)]


def test_a_count_keeps_its_versions_and_repeats_nothing_after_a_change_of_leader():
    client, numbers = Watched(), itertools.count()

    def outcome_of(step):
        if isinstance(step, AskStore) and next(numbers) % 10 == 9:
            return Refusal(Cause.NOT_LEADER, "")
        return client.apply(step)

    assert client.result(client.run(client.calls.count(None, None, b"k", None, None)), outcome_of) == 2
    scans = client.all(CountKeys)
    assert len({scan.start_key for scan in scans}) == len(scans)
    assert [barrier for barrier in client.all(KeepVersions) if 0 < barrier.ts <= scans[0].version]


def test_locks_outlast_a_long_check_of_few_rows():
    client = Watched()
    txn = client.transaction()
    assert client.do(txn.count(None, None, b"k")) == 2
    client.do(txn.put(b"sum", b""))
    began_ms = client.script.now_ms
    client.do(txn.commit())
    assert max(beat.advise_lock_ttl for beat in client.all(TxnHeartBeat)) >= client.script.now_ms - began_ms


def test_a_scan_that_is_dropped_stops():
    client = Watched()
    cursor, page = client.calls.scan(ScanSpec(KEYS[1], b""), None, None)
    scan, fetching = AsyncScan(None, cursor), client.run(page())
    client.serve(lambda: len(client.all(KvScan)) == 3)
    del scan
    with pytest.raises(ClosedError):
        client.result(fetching)
    assert len(client.all(KvScan)) == 4


def test_the_error_of_a_page_does_not_keep_the_snapshot_of_a_dropped_scan():
    client = Watched()
    cursor, page = client.calls.scan(ScanSpec(KEYS[1], b""), None, None)
    scan, fetching = AsyncScan(page, cursor), client.run(page())
    client.serve(lambda: len(client.all(KvScan)) == 3)
    assert client.txns.kept
    del scan, page
    with pytest.raises(ClosedError) as failure:
        client.result(fetching)
    client.serve_for(10_000)
    assert failure.tb is not None
    assert not client.txns.kept


def test_a_count_that_is_cancelled_stops():
    client = Watched()
    counting = client.run(client.calls.count(None, None, None, None, None))
    client.serve(lambda: len(client.all(CountKeys)) == 3)
    counting.cancel()
    client.serve_for(10_000)
    assert len(client.all(CountKeys)) == 4
    assert not client.txns.kept


@pytest.mark.thorough
def test_reads_leave_nothing_for_the_garbage_collector():
    with MemoryDatabase() as db, db.transaction() as txn:
        txn.get_many(ENDS)
        gc.collect()
        gc.disable()
        try:
            for key in KEYS:
                txn.get_many([key, key + b"+"])
            assert gc.collect() < len(KEYS)  # other threads may leave some
        finally:
            gc.enable()
