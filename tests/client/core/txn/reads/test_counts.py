"""The stores count and estimate, and a range is deleted in batches."""

import pytest

import flaredb
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.reads import tallies
from flaredb.errors import NotSupportedError, RequestRefusedError, TransactionTooLargeError
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase, MemoryStore
from flaredb.txn import reads
from flaredb.txn.answers import Abort, PrewriteAnswer
from flaredb.txn.commands import Commit, CountKeys, EstimateSize, KvGet, Mutation, Op, Prewrite
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.state.test_own_rows import Counting, key
from tests.client.test_database import conflicts


class Store(Counting):
    """It can be TiKV's, which tells no version and cannot count."""

    is_tikv = False
    questions = 0

    def _outcome(self, core, step):
        command = getattr(step, "command", None)
        if isinstance(command, KvGet) and command.asks_version:
            self.questions += 1
            if self.is_tikv:
                return None
        assert not (self.is_tikv and isinstance(command, CountKeys | EstimateSize))
        outcome = super()._outcome(core, step)
        if self.is_tikv and isinstance(outcome, PrewriteAnswer):
            outcome.cluster_version = ""
        return outcome


on_tikv = pytest.mark.parametrize("store", ["TiKV"], indirect=True)


@pytest.fixture
def store(request, monkeypatch):
    monkeypatch.setattr(reads, "CHUNK_ROWS", 8)
    monkeypatch.setattr(reads, "COUNT_ROWS", 16)
    monkeypatch.setattr(tallies, "LEFT_OUT_BYTES", 20)
    store = Store()
    store.is_tikv = getattr(request, "param", "") == "TiKV"
    return store


@pytest.fixture
def db(store):
    with MemoryDatabase(store) as db:
        db.put_many({key(number): b"value" for number in range(100)})
        yield db


def test_a_count_and_its_check_fetch_no_keys(db, store):
    with db.snapshot() as before:
        db.delete_many(map(key, range(10, 50)))
        assert (before.count(), db.count(), db.count(key(5), key(55)), db.view(b"k009").count()) == (100, 60, 10, 10)
    with db.transaction() as txn:
        txn.delete_many(map(key, range(45, 65)))
        txn.put_many({key(number): b"" for number in range(95, 110)})
        assert txn.count() == 55
    assert (db.count(), db.count(b"z", b"a"), store.rows, store.questions) == (55, 0, 0, 0)


@pytest.mark.parametrize("store", ["FlareDB", "TiKV"], indirect=True)
@pytest.mark.parametrize(
    ("change", "is_conflict"),
    [
        (lambda db: db.put(key(70) + b"new", b""), True),
        (lambda db: db.delete(key(70)), True),
        (lambda db: db.put(key(70), b"another value"), False),
        (lambda db: db.put(b"outside", b""), False),
    ],
)
def test_a_count_is_checked_at_the_commit(db, change, is_conflict):
    txn = db.transaction()
    txn.delete(key(3))
    assert txn.count(prefix=b"k") == 99
    txn.put(key(300), b"")
    change(db)
    assert conflicts(txn) == is_conflict


def test_a_counter_that_is_added_to_counts_whatever_others_do_with_it(db):
    with db.transaction() as txn:
        txn.add(b"k/counter", 1)
        txn.delete(key(1))
        assert txn.count() == 100
        db.add(b"k/counter", 1)
    with db.transaction() as txn:
        txn.put(b"new", b"")
        assert txn.unchecked.count() == 101
        db.delete(key(2))


def test_a_count_resolves_the_locks_that_it_meets(db, store):
    start_ts = store._txns.timestamp()
    mutations = [Mutation(Op.DELETE, key(0)), Mutation(Op.PUT, key(50) + b"new", b""), Mutation(Op.PUT, b"z", b"")]
    store._txns.answer(Prewrite(mutations, key(0), start_ts, 3_000, 3))
    store._txns.answer(Commit([key(0)], start_ts, store._txns.timestamp()))
    assert db.estimate_size().rows == 99
    assert db.count() == 101


def test_expired_values_do_not_count():
    clock = Clock()
    with MemoryDatabase(MemoryStore(clock)) as db:
        db.put_many({b"a": b"1", b"long": bytes(1_000)}, ttl=10)
        db.put(b"b", b"22")
        assert (db.count(), db.estimate_size()) == (3, flaredb.RangeSize(3, 1_009))
        clock.now += 11
        assert (db.count(), db.estimate_size()) == (1, flaredb.RangeSize(1, 3))


@pytest.mark.thorough
def test_the_rows_under_a_range_delete_do_not_count():
    with MemoryDatabase() as db:
        db.put_many({key(number): b"" for number in range(5_000)})
        with db.snapshot() as before:
            db.delete_range(key(10), key(4_990))
            db.put(key(2_000), b"")
            assert (before.count(), db.count(), db.estimate_size()) == (5_000, 21, flaredb.RangeSize(21, 105))


def test_an_estimate_goes_on_where_the_store_has_stopped(monkeypatch):
    monkeypatch.setattr("flaredb.txn.estimates.STOP_BYTES", 1_000)
    with MemoryDatabase() as db:
        db.put_many({b"%03d" % number: bytes(300) for number in range(50)})
        assert db.estimate_size() == flaredb.RangeSize(50, 50 * 303)


@on_tikv
def test_on_tikv_a_count_scans_and_there_is_no_estimate(db, store):
    assert (db.count(), db.count(), store.questions) == (100, 100, 1)
    with pytest.raises(NotSupportedError, match="not available on TiKV"):
        db.estimate_size()


def test_a_raw_view_has_no_estimate():
    with MemoryClient() as raw, pytest.raises(TypeError, match="raw data has no estimate"):
        raw.view(b"v/").estimate_size()


def test_a_cluster_counts_and_estimates_over_regions(shared_cluster):
    keys = [b"%b/counted/%04d" % (side, number) for side in (b"K~", b"L") for number in range(1_500)]
    low, high = keys[0], keys[-1] + b"\x00"
    with flaredb.open(shared_cluster.url, timeout=120) as db:
        before = db.count(low, high)
        db.put_many(dict.fromkeys(keys, bytes(300)), ttl=3_600)
        with db.transaction() as txn:
            txn.delete_many(keys[1_490:1_510])
            assert txn.count(low, high) == before + 2_980
        size = db.estimate_size(low, high)
        assert (size.rows, size.size_bytes) == pytest.approx((2_980, 2_980 * 315), rel=0.2)
        assert db.view(b"L/counted/").estimate_size(prefix=b"14") == flaredb.RangeSize(100, 100 * 314)
        with db.snapshot() as snapshot:
            assert all(expires_at for *_, expires_at in snapshot.scan_with_expiry(prefix=b"L/counted/"))
        for side in (b"K~", b"L"):
            db.delete_range(prefix=side + b"/counted/", in_batches=True)
        assert db.count(low, high) == before


# ---------------------------------------------------------------- in batches


@on_tikv
@pytest.mark.parametrize("in_view", [False, True])
def test_batches_delete_what_is_too_large_for_a_transaction(db, store, in_view):
    db.put(b"other", b"")
    with MemoryDatabase(store, options=flaredb.ClientOptions(transaction_bytes_max=1_000)) as small:
        calls, named = (small.view(b"k"), {"everything": True}) if in_view else (small, {"prefix": b"k"})
        with pytest.raises(TransactionTooLargeError, match="in_batches=True"):
            calls.delete_range(**named)
        with calls.transaction() as txn, pytest.raises(ValueError, match="cannot be used in one"):
            txn.delete_range(**named, in_batches=True)
        with pytest.raises(ValueError, match="prefix is empty"):
            calls.delete_range(prefix=b"", in_batches=True)
        calls.delete_range(**named, in_batches=True)
    assert list(db.scan(keys_only=True)) == [b"other"]


def test_an_error_says_how_far_the_batches_came(db, store, monkeypatch):
    monkeypatch.setattr(single_calls, "BATCH_KEYS", 10)

    def refuse_the_third(command):
        if isinstance(command, Prewrite) and command.mutations[0].key == key(20):
            return PrewriteAnswer([Abort("refused")])
        return None

    store.before = refuse_the_third
    with pytest.raises(RequestRefusedError, match="stopped after 20 keys"):
        db.delete_range(prefix=b"k", in_batches=True)
    assert db.count() == 80


async def test_batches_of_asyncio_and_of_raw_data():
    async with AsyncMemoryDatabase() as db:
        await db.put_many({b"a": b"", b"b": b""})
        await db.delete_range(end=b"b", in_batches=True)
        assert await db.count() == 1
    with MemoryClient() as raw:
        raw.put_many({b"a": b"", b"b": b""})
        raw.delete_range(end=b"b", in_batches=True)
        assert raw.count() == 1
