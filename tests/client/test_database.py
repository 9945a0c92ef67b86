"""One suite for databases: synchronous and asyncio, in memory and on a cluster."""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest

import flaredb
from flaredb import aio, codecs
from flaredb.client.core.limits import ClientOptions
from flaredb.client.txn.cores import txn_core
from flaredb.errors import ClosedError, ConflictError, RequestRefusedError, TransactionTooLargeError
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase, MemoryClient, MemoryDatabase
from tests.client.as_sync import AsSync
from tests.client.direct_rig import direct  # noqa: F401
from tests.patience import HANG_S


def conflicts(txn):
    try:
        txn.commit()
    except ConflictError:
        return True
    return False


class DatabaseBehaviour:
    def test_single_calls_and_transactions_see_the_same_rows(self, db):
        db.put(b"stock", b"5")
        with db.transaction() as txn:
            assert txn.increment(b"stock", -1) == 4
            txn.put(b"order", b"tea")
        assert db.get_many([b"stock", b"none", b"order"]) == [b"4", None, b"tea"]
        assert db.get_dict([b"none", b"order"]) == {b"order": b"tea"}
        db.delete(b"order")
        assert list(db.scan()) == [(b"stock", b"4")]
        assert db.ping() > 0

    def test_changes_of_one_value_answer_as_the_raw_ones(self, db):
        calls = [
            ("put_if_absent", b"1"),
            ("put_if_absent", b"2"),
            ("increment", 9),
            ("minimum", 3),
            ("maximum", 2),
            ("append", b"0"),
            ("compare_and_swap", b"3", b"x"),
            ("compare_and_swap", b"30", None),
            ("get_and_set", b""),
            ("get",),
            ("get_and_delete",),
            ("get_and_delete",),
            ("compare_and_swap", None, b"new"),
        ]
        raw = MemoryClient()
        expected = [getattr(raw, name)(b"k", *more) for name, *more in calls]
        assert [getattr(db, name)(b"k", *more) for name, *more in calls] == expected
        with db.transaction() as txn:
            assert [getattr(txn, name)(b"j", *more) for name, *more in calls] == expected
        with pytest.raises(RequestRefusedError, match="not an integer"):
            db.increment(b"k")
        assert db.get_many([b"j", b"k"]) == [b"new", b"new"]

    def test_ranges(self, db):
        rows = {b"%c/%03d" % (c, n): b"%d" % n for c in b"abc" for n in range(100)}
        raw = MemoryClient()
        for each in (db, raw):
            each.put_many(rows)
            each.delete_range(prefix=b"b/")
            each.delete_many([b"a/000", b"none"])
        assert db.checksum() == raw.checksum()
        assert (db.count(), db.count(prefix=b"a/")) == (199, 99)
        assert list(db.scan(reverse=True, keys_only=True, limit=2)) == [b"c/099", b"c/098"]
        with pytest.raises(ValueError, match="everything"):
            db.delete_range(prefix=b"")

    def test_a_scan_sees_one_moment(self, db):
        keys = [b"%04d" % n for n in range(600)]
        db.put_many(dict.fromkeys(keys, b"old"))
        rows = db.scan()
        next(rows)
        db.put_many(dict.fromkeys(keys, b"new"))
        assert [value for _, value in rows] == [b"old"] * 599

    @pytest.mark.parametrize("pessimistic", [False, True])
    @pytest.mark.parametrize("isolation", [None, "snapshot"])
    def test_write_skew(self, db, isolation, pessimistic):
        db.put_many({b"ada": b"on call" * 200, b"bob": b"on call"})
        first, second = (db.transaction(isolation=isolation, pessimistic=pessimistic) for _ in range(2))
        assert first.get(b"bob")
        assert second.get_many([b"ada"])
        first.put(b"ada", b"on call" * 199 + b"is away")
        second.put(b"bob", b"away")
        assert (conflicts(first), conflicts(second)) == (False, isolation is None)
        assert db.get(b"bob") == (b"away" if isolation else b"on call")

    @pytest.mark.parametrize(
        ("scan", "key", "value", "is_conflict"),
        [
            ({}, b"r/3", b"new", True),
            ({}, b"r/9", b"behind the last row", True),
            ({}, b"r/2", None, True),
            ({}, b"r/2", b"changed", True),
            ({}, b"s", b"outside", False),
            ({"keys_only": True}, b"r/2", b"changed", False),
            ({"keys_only": True}, b"r/3", b"new", True),
            ({"limit": 1}, b"r/1", b"before", True),
            ({"limit": 1}, b"r/2", None, True),
            ({"limit": 1}, b"r/3", b"not reached", False),
            ({"limit": 3}, b"r/9", b"would be the third", True),
            ({"limit": 1, "reverse": True}, b"r/5", b"before", True),
            ({"limit": 1, "reverse": True}, b"r/4", None, True),
            ({"limit": 1, "reverse": True}, b"r/3", b"not reached", False),
        ],
    )
    def test_a_scan_conflicts_with_what_would_change_its_result(self, db, scan, key, value, is_conflict):
        db.put_many({b"r/2": b"", b"r/4": b""})
        txn = db.transaction()
        txn.put(b"sum", b"%d" % len(list(txn.scan(prefix=b"r/", **scan))))
        if value is None:
            db.delete(key)
        else:
            db.put(key, value)
        assert conflicts(txn) == is_conflict
        assert (db.get(b"sum") is None) == is_conflict

    def test_two_cannot_both_find_a_range_empty_and_fill_it(self, db):
        both = db.transaction(), db.transaction()
        for number, txn in enumerate(both):
            assert txn.count(prefix=b"room/") == 0
            txn.put(b"room/%d" % number, b"booked")
        assert [conflicts(txn) for txn in both] == [False, True]

    def test_own_writes_in_a_scanned_range_are_no_conflict(self, db):
        db.put_many({b"r/%03d" % n: b"old" for n in range(300)})
        with db.transaction() as txn:
            txn.put(b"r/001", b"new")
            txn.delete(b"r/002")
            for key, _ in txn.scan(prefix=b"r/"):
                txn.put(key + b"/copy", b"")
            txn.delete(b"r/003")
        assert db.count() == 298 + 299

    def test_a_reader_never_conflicts(self, db):
        with db.transaction() as txn:
            assert (txn.get(b"k"), list(txn.scan())) == (None, [])
            db.put(b"k", b"v")
            assert txn.get(b"k") is None

    def test_a_lock_that_reads_a_newer_moment_is_checked_against_the_snapshot(self, db):
        txn = db.transaction(pessimistic=True)
        assert txn.get(b"a") is None
        db.put_many({b"a": b"1", b"b": b"1"})
        assert txn.get_for_update(b"b") == b"1"
        assert conflicts(txn)
        db.put(b"b", b"not locked any more")


class TestMemory(DatabaseBehaviour):
    @pytest.fixture
    def db(self):
        with MemoryDatabase() as db:
            yield db


class TestMemoryAio(DatabaseBehaviour):
    @pytest.fixture
    def db(self, loop):
        return AsSync(AsyncMemoryDatabase(), loop)


@pytest.mark.process
class TestDirect(DatabaseBehaviour):
    """The same with calls that their own thread sends (docs/design/clients.md#direct-calls)."""

    @pytest.fixture
    def db(self, shared_cluster, direct):  # noqa: F811
        with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
            for key in (b"A", b"z"):
                direct.warm(db, key)
            db.delete_range(everything=True)
            yield db


@pytest.mark.process
class TestCluster(DatabaseBehaviour):
    @pytest.fixture
    def db(self, shared_cluster):
        with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
            db.delete_range(everything=True)
            yield db

    def test_threads_count_on_one_key(self, db):
        with ThreadPoolExecutor(8) as pool:
            assert sorted(pool.map(lambda _: db.increment(b"n"), range(40))) == list(range(1, 41))

    async def test_transactions_that_validate_each_other_all_get_through(self, db, shared_cluster):
        async def book(txn):
            if await txn.count(prefix=b"seat/") < 5:
                await txn.put(b"seat/%d" % txn.start_ts, b"")

        async with flaredb.aio.open(shared_cluster.url) as shared:
            await asyncio.gather(*(shared.run_transaction(book, timeout=HANG_S) for _ in range(12)))
        assert db.count(prefix=b"seat/") == 5


def test_what_is_too_large_changes_nothing():
    db = MemoryDatabase(options=ClientOptions(transaction_bytes_max=1_000))
    for n in range(20):
        db.put(b"%d" % n, b"v")
    with pytest.raises(TransactionTooLargeError):
        db.put_many({b"0": b"changed", b"large": bytes(1_000)})
    with pytest.raises(TransactionTooLargeError):
        db.delete_range(everything=True)
    assert [value for _, value in db.scan()] == [b"v"] * 20


@pytest.mark.thorough
def test_scans_and_reads_keep_no_versions_once_they_are_over():
    db = MemoryDatabase()
    db.put_many({b"%04d" % n: b"" for n in range(2_000)})
    kept = txn_core(db._client._core).kept
    finished, dropped = db.scan(), db.scan()
    list(finished), next(dropped), db.count()
    assert sum(not txn.is_abandoned for txn in kept.values()) == 1
    del dropped
    gc.collect()
    assert all(txn.is_abandoned for txn in kept.values())


def test_the_isolation_of_a_database_is_that_of_its_transactions():
    db = MemoryDatabase(isolation="snapshot")
    for isolation in (None, "serializable"):
        txn = db.transaction(isolation=isolation)
        txn.put(b"copy", txn.get(b"n") or b"")
        db.increment(b"n")
        assert conflicts(txn) == (isolation is not None)
    with pytest.raises(ValueError, match="'serializable' or 'snapshot'"):
        db.transaction(isolation="read committed")
    db.close()
    with pytest.raises(ClosedError):
        db.get(b"n")


def test_importing_everything_leaves_the_built_in_open():
    assert flaredb.open is not flaredb.aio.open
    names = {}
    exec("from flaredb import *\nfrom flaredb.aio import *", names)
    assert "open" not in names


@pytest.mark.parametrize("name", ["transaction", "run_transaction", "snapshot"])
def test_clients_of_raw_data_have_no_transactions(name):
    assert not any(hasattr(kind, name) for kind in (flaredb.Client, aio.Client, MemoryClient, AsyncMemoryClient))
    with MemoryClient() as raw:
        for view in (raw.view("v/"), flaredb.TypedClient(raw, codecs.text())):
            with pytest.raises(TypeError, match=r"raw data has no .*flaredb\.open"):
                getattr(view, name)(*[print] * (name == "run_transaction"))


def test_a_view_of_raw_data_cannot_join_a_transaction():
    with MemoryDatabase() as db, db.transaction() as txn, pytest.raises(TypeError, match="raw data has no trans"):
        MemoryClient(db.store).view("v/").within(txn)


def test_work_that_would_never_run_is_refused():
    async def work(txn):
        txn.put(b"k", b"v")

    with MemoryDatabase() as db:
        for runner in (db, db.view(b"view/")):
            with pytest.raises(TypeError, match="not awaited"):
                runner.run_transaction(work)


def test_asyncio_refuses_work_that_returns_a_call_which_it_has_not_awaited():
    async def work(txn):
        await txn.put(b"a", b"v")
        return txn.put(b"b", b"v")

    async def main():
        async with AsyncMemoryDatabase() as db:
            with pytest.raises(TypeError, match="not awaited"):
                await db.run_transaction(work)
            assert await db.count() == 0

    asyncio.run(main())


def test_errors_lead_to_the_same_kind_of_data():
    with MemoryDatabase() as db:
        pass
    with pytest.raises(ClosedError, match=r"flaredb\.open"):
        db.get(b"k")
    with pytest.raises(flaredb.ConfigError, match=r"flaredb\.open"):
        flaredb.connect("./shop")


@pytest.mark.parametrize("location", [b"./shop", 5])
def test_open_says_what_a_location_is(location):
    with pytest.raises(TypeError, match="a path or a URL"):
        flaredb.open(location)


def test_a_snapshot_that_has_ended_says_so():
    with MemoryDatabase() as db:
        with db.snapshot() as snapshot:
            pass
        with pytest.raises(ClosedError, match="this snapshot has ended"):
            snapshot.get(b"k")
