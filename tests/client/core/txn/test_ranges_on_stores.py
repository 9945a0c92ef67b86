"""Range deletes and retry locks on real processes: over many regions, beside writers, and in the stores' queues."""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

import flaredb
from flaredb.client.core.txn.commit import protocol
from flaredb.client.core.txn.reads import read_ahead, snapshot_cursors
from flaredb.client.core.txn.resolving.locks import status_of
from flaredb.model.keys import encode_memcomparable
from flaredb.testing import Cluster
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import Op
from flaredb.txn.reads import COUNT_ROWS
from tests.client.raw.test_journey import split
from tests.patience import HANG_S
from tests.rivals import as_rival

pytestmark = pytest.mark.thorough

KEYS = [b"%d/%03d" % (region, number) for region in range(1, 5) for number in range(250)]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(stores=1) as cluster:
        asyncio.run(split(cluster.address, *(encode_memcomparable(b"%d" % region) for region in range(1, 6))))
        yield cluster


@pytest.fixture
def db(cluster):
    with flaredb.open(cluster.url, timeout=HANG_S) as db:
        db.delete_range(everything=True)
        db.put_many(dict.fromkeys(KEYS, b"0"))
        yield db


@contextmanager
def beside(*calls):
    """Each call is repeated by a thread, with a growing number. None may fail."""
    stop, begun = threading.Event(), threading.Semaphore(0)

    def repeat(call):
        for number in count():
            call(number)
            if not number:
                begun.release()
            if stop.is_set():
                return

    with ThreadPoolExecutor(len(calls)) as pool:
        running = [pool.submit(repeat, call) for call in calls]
        try:
            assert all(begun.acquire(timeout=HANG_S) for _ in calls)
            yield
        finally:
            stop.set()
        for each in running:
            each.result()


@pytest.mark.parametrize("regions_before_locking", [2, 16])
def test_a_range_delete_is_atomic_beside_writers_over_several_regions(db, monkeypatch, regions_before_locking):
    monkeypatch.setattr("flaredb.client.core.txn.commit.retries.REGIONS_BEFORE_LOCKING", regions_before_locking)

    def write_pair(number):
        db.put_many({b"1/pair/%06d" % number: b"", b"4/pair/%06d" % number: b""})

    with beside(write_pair, lambda number: db.put(b"2/one/%d" % number, b"")):
        for _ in range(5):
            db.put_many(dict.fromkeys(KEYS, b"0"))
            db.delete_range(b"1", b"5")
            with db.snapshot() as now:
                assert not now.get_dict(KEYS)
                assert now.count(prefix=b"1/pair/") == now.count(prefix=b"4/pair/")


@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_range_delete_follows_a_split_that_its_client_has_not_seen(cluster, db, pessimistic):
    with db.transaction(pessimistic=pessimistic) as txn:
        txn.delete_range(b"1/100", b"4/100")
        txn.put(b"3/007", b"new")
        asyncio.run(split(cluster.address, encode_memcomparable(b"2/1%d0" % pessimistic)))
    assert list(db.keys()) == [*KEYS[:100], b"3/007", *KEYS[850:]]
    db.put_many(dict.fromkeys(KEYS, b"1"))


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("read", ["scan", "get_many"])
def test_readers_of_many_rows_and_their_writers_all_commit(db, read, pessimistic):
    def total(txn):
        values = txn.get_many(KEYS) if read == "get_many" else [value for _, value in txn.scan(b"1", b"5")]
        txn.put(b"total", b"%d" % sum(map(int, values)))

    def transfer(number):
        def work(txn):
            txn.increment(KEYS[-1 - number % 200], 1)
            txn.increment(KEYS[number % 200], -1)

        db.run_transaction(work, timeout=HANG_S)

    def sum_up(_number):
        db.run_transaction(total, pessimistic=pessimistic, timeout=HANG_S)

    with beside(transfer, lambda number: db.increment(KEYS[300 + number % 300]), sum_up):
        for number in range(3):
            sum_up(number)


@pytest.mark.parametrize("pessimistic", [False, True])
def test_no_worker_of_a_queue_starves(db, pessimistic):
    taken = []

    def take(txn):
        for key, _ in txn.scan(b"1", b"5", limit=1):
            txn.delete(key)
            return key
        return None

    def work(worker):
        while min(map(Counter(each for each, _ in taken).__getitem__, range(8))) < 5 and len(taken) < 900:
            taken.append((worker, db.run_transaction(take, pessimistic=pessimistic, timeout=HANG_S)))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    assert len(taken) < 900
    assert sorted(key for _, key in taken) == KEYS[: len(taken)]


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_retry_locks_on_the_head_of_a_range_leave_later_regions_alone(db, isolation):
    attempts = []

    def take(txn):
        ((key, _),) = txn.scan(limit=1)
        attempts.append(key)
        if len(attempts) < 3:
            with as_rival():
                db.delete(key)
        else:
            assert [high for _, high in txn._operations.txn.attempt.exclusive] == [b"2"]
        txn.delete(key)

    db.run_transaction(take, isolation=isolation, timeout=HANG_S)
    assert attempts == KEYS[:3]


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_writers_and_deleters_wait_for_a_stream_of_shared_locks(db, cluster, isolation):
    def report(_number):
        other.run_transaction(lambda txn: txn.count(b"1", b"5"), pessimistic=True, timeout=HANG_S)

    with flaredb.open(cluster.url, timeout=HANG_S) as other, beside(report, report, report):
        for number in range(10):
            with db.transaction(isolation=isolation) as txn:
                txn.get(b"5/price")
                txn.put_many({b"%d/order/%d" % (region, number): b"" for region in (0, 2, 4)})
        with db.transaction(isolation=isolation) as txn:
            txn.get(b"5/price")
            txn.delete_range(b"1", b"5")
    assert db.count() == 10


@pytest.mark.parametrize("delete", [lambda db: db.delete_range(b"1", b"5"), lambda db: db.delete_many(KEYS)])
def test_a_reader_before_each_try_of_a_commit_does_not_starve_it(db, monkeypatch, delete):
    true, tries = protocol._commit_timestamp, []

    def read_meanwhile(core, job):
        tries.append((yield from true(core, job)))
        assert len(tries) < 10
        lock = LockInfo(job.primary, job.primary, job.attempt.start_ts, 1, 1, Op.DELETE)
        yield from status_of(core, lock, (yield from core.timestamp(job.deadline.ms)), job.deadline.ms)
        return tries[-1]

    monkeypatch.setattr(protocol, "_commit_timestamp", read_meanwhile)
    delete(db)
    assert len(tries) >= 2
    assert not db.count()


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_goes_on_where_the_store_has_stopped(db, reverse, monkeypatch):
    stops, advance = [], snapshot_cursors.advance
    for module in (snapshot_cursors, read_ahead):
        monkeypatch.setattr(module, "advance", lambda *given: stops.append(given[3]) or advance(*given))
    with db.snapshot() as before:
        db.put_many({b"2/100/%05d" % number: b"" for number in range(COUNT_ROWS + 2_000)})
        assert list(before.scan(keys_only=True, reverse=reverse)) == sorted(KEYS, reverse=reverse)
    assert any(stops)


def test_a_scan_also_goes_on_if_the_store_has_stopped_after_many_rows(db):
    with db.snapshot() as before:
        db.put_many({b"2/240/%05d" % number: b"" for number in range(COUNT_ROWS + 2_000)})
        assert list(before.scan(keys_only=True)) == KEYS
