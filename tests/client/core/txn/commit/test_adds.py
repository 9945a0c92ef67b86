"""Adds to counters whose result is not read."""

import asyncio
import contextlib
import math
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

import flaredb
from flaredb import codecs
from flaredb.client.core.limits import ClientOptions
from flaredb.errors import (
    ClosedError,
    DeadlockError,
    KeyExistsError,
    LockTimeoutError,
    RequestRefusedError,
    TransactionTooLargeError,
)
from flaredb.model.outcomes import ResponseLost
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase, MemoryStore
from flaredb.txn.commands import PessimisticLock, Prewrite
from tests.client.behaviour import eventually
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_contention import APART, locks_in
from tests.client.core.txn.test_plans import Interrupted
from tests.client.test_database import conflicts
from tests.patience import HANG_S

both_kinds = pytest.mark.parametrize("pessimistic", [False, True])
LARGEST = 2**63 - 1
READS = {
    "get": lambda txn: txn.get(b"n"),
    "get_many": lambda txn: txn.get_many([b"m", b"n", b"n"])[1],
    "get_dict": lambda txn: txn.get_dict([b"n"])[b"n"],
    "scan": lambda txn: dict(txn.scan(prefix=b"n"))[b"n"],
}


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        yield db
        assert not locks_in(db.store)


@both_kinds
@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_transactions_that_count_do_not_conflict(db, pessimistic, isolation):
    db.put_many({b"setting": b"1", b"a": b"10"})
    txns = [db.transaction(pessimistic=pessimistic, isolation=isolation) for _ in range(3)]
    for number, txn in enumerate(txns):
        txn.put(b"row/%d" % number, txn[b"setting"])
        txn.add(b"b", -2)
        txn.add(b"a")
        txn.add(b"a", 2)
    for txn in txns:
        txn.commit()
        assert txn.commit_ts
    assert db.get_many([b"a", b"b"]) == [b"19", b"-6"]
    assert db.count(prefix=b"row/") == 3


@pytest.mark.thorough
@both_kinds
@pytest.mark.parametrize("reads_first", [False, True])
@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_a_read_sees_the_add_and_is_checked(db, pessimistic, reads_first, read):
    db.put(b"n", b"5")
    txn = db.transaction(pessimistic=pessimistic)
    assert not reads_first or read(txn) == b"5"
    txn.add(b"n", 2)
    assert reads_first or read(txn) == b"7"
    with contextlib.suppress(LockTimeoutError):  # a pessimistic scan may keep others out instead
        db.add(b"n", 10, timeout=0.2)
        assert conflicts(txn)
    txn.rollback()
    db.put(b"n", b"15")
    with db.transaction(pessimistic=pessimistic) as txn:
        txn.add(b"n", 2)
        assert read(txn) == read(txn) == b"17"
    assert db[b"n"] == b"17"


@both_kinds
def test_other_keys_of_a_counting_transaction_conflict_as_ever(db, pessimistic):
    for is_written in (False, True):
        txn = db.transaction(pessimistic=pessimistic and not is_written)
        txn.get(b"k")
        txn.add(b"n")
        txn.put(b"k" if is_written else b"other", b"0")
        db.increment(b"k")
        assert conflicts(txn)
    assert dict(db.items()) == {b"k": b"2"}


@pytest.mark.thorough
@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("limit", [None, 0, 1, 2, 150, 399, 400, 401])
def test_scans_have_new_counters_in_their_places(db, reverse, limit):
    rows = {b"k%03d" % number: b"1" for number in range(1, 400, 2)}
    db.put_many(rows)
    with db.transaction() as txn:
        txn.add(b"outside")
        txn.put(b"k001", b"4")
        rows[b"k001"] = b"4"
        for key in (b"k%03d" % number for number in range(401) if number % 2 == 0 or number % 7 == 0):
            txn.add(key, 2)
            rows[key] = b"%d" % (int(rows.get(key, 0)) + 2)
        txn.delete(b"k002")
        del rows[b"k002"]
        wanted = sorted(rows.items(), reverse=reverse)[:limit]
        scan = txn.scan(prefix=b"k", reverse=reverse, limit=limit)
        keys = list(txn.scan(prefix=b"k", reverse=reverse, limit=limit, keys_only=True))
        assert txn.count(prefix=b"k") == len(rows)
        txn.add(b"k000")
        assert (list(scan), keys) == (wanted, [key for key, _ in wanted])
    assert dict(db.items(b"k")) == rows | {b"k000": b"3"}


@pytest.mark.thorough
@both_kinds
@pytest.mark.parametrize("before", [None, b"5"])
def test_an_add_among_other_calls_has_the_effect_of_an_increment(db, pessimistic, before):
    calls = [
        lambda on: on.put(b"n", b"70"),
        lambda on: on.delete(b"n"),
        lambda on: on.delete_range(prefix=b"n"),
        lambda on: on.increment(b"n", 100),
        lambda on: on.maximum(b"n", 1),
        lambda on: on.put_if_absent(b"n", b"9"),
        lambda on: on.compare_and_swap(b"n", b"7", b"8"),
        lambda on: on.get_and_delete(b"n"),
        lambda on: on.get_for_update(b"n"),
        lambda on: on.lock(b"n"),
        lambda on: on.count(prefix=b"n"),
    ]

    def outcome(count, call, is_before, is_after):
        db.put(b"n", before) if before else db.delete(b"n")
        with db.transaction(pessimistic=pessimistic) as txn:
            is_before and count(txn, b"n", 2)
            answer = call(txn)
            is_after and count(txn, b"n", 3)
        return answer, db.get(b"n")

    for call in calls:
        for places in ((True, False), (False, True), (True, True)):
            expected = outcome(flaredb.Transaction.increment, call, *places)
            assert outcome(flaredb.Transaction.add, call, *places) == expected


@both_kinds
def test_a_counter_exists_for_an_insert(db, pessimistic):
    with db.transaction(pessimistic=pessimistic, isolation="snapshot") as txn:
        txn.add(b"n")
        with pytest.raises(KeyExistsError):
            txn.insert(b"n", b"9")
    assert db[b"n"] == b"1"


@both_kinds
@pytest.mark.parametrize(("value", "told"), [(b"five", "not an integer in decimal"), (b"%d" % LARGEST, "of 64 bits")])
def test_a_commit_that_cannot_add_writes_nothing(db, pessimistic, value, told):
    db.put(b"n", value)
    txn = db.transaction(pessimistic=pessimistic)
    txn.put(b"row", b"")
    txn.add(b"a")
    txn.add(b"n")
    with pytest.raises(RequestRefusedError, match=f"cannot add 1 to key n.*{told}") as raised:
        txn.commit()
    assert raised.value.key == b"n"
    assert dict(db.items()) == {b"n": value}


def test_bad_calls_are_refused_at_once():
    with MemoryDatabase(options=ClientOptions(transaction_bytes_max=200)) as db:
        with db.transaction() as txn:
            for amount, kind in ((1.0, TypeError), (True, TypeError), (LARGEST + 1, ValueError)):
                with pytest.raises(kind, match="counters take integers"):
                    txn.add(b"n", amount)
            txn.add(b"n", LARGEST)
            txn.put(b"text", b"five")
            for key in (b"n", b"text"):
                with pytest.raises(RequestRefusedError, match="cannot add"):
                    txn.add(key)
            with pytest.raises(TransactionTooLargeError):
                txn.add(b"third")
        with pytest.raises(ClosedError):
            txn.add(b"n")
        assert dict(db.items()) == {b"n": b"%d" % LARGEST, b"text": b"five"}


def test_a_counter_keeps_its_expiry_and_a_new_one_gets_the_ttl():
    clock = Clock()
    with MemoryDatabase(MemoryStore(clock)) as db:
        db.add(b"n", ttl=10)
        db.add(b"stays")
        clock.now += 4
        with db.transaction() as txn:
            for key in (b"n", b"stays", b"new", b"read"):
                txn.add(key, ttl=60)
            assert txn.increment(b"read") == 2
            assert [txn.ttl(key) for key in (b"n", b"stays", b"new", b"read")] == [6, math.inf, 60, 60]
        assert [db.ttl(key) for key in (b"n", b"stays", b"new", b"read")] == [6, math.inf, 60, 60]
        clock.now += 7
        db.add(b"n", 5)
        assert (db[b"n"], db.ttl(b"n")) == (b"5", math.inf)


@pytest.mark.parametrize(("late_s", "has_read"), [(0, True), (5, False)])
def test_an_add_is_not_lost_with_a_counter_that_expires_during_the_commit(late_s, has_read):
    clock, store = Clock(), Interrupted()
    MemoryStore.__init__(store, clock)
    with MemoryDatabase(store) as db, db.transaction() as txn:
        db._operations.core().has_conditional_writes = False  # they read and commit at one timestamp
        db.put(b"n", b"5", ttl=10)
        clock.now += 9.99 - late_s
        has_read and txn.get(b"setting")
        txn.add(b"n")

        def pass_time(command):
            if isinstance(command, Prewrite if late_s else PessimisticLock):
                store.before = lambda _command: None
                store._txns._clock = lambda: (setattr(clock, "now", clock.now + 0.004 + late_s), clock.now)[1]
                store._txns._max_ts = store._txns.timestamp()

        store.before = pass_time
        txn.commit()
        assert db.get(b"n") == b"1"


@pytest.mark.parametrize("options", [None, APART])
def test_requests_that_come_twice_or_late_add_once(options):
    store, sent = Interrupted(), []

    def lose_each_first_answer(command):
        is_first = not sent or type(sent[-1]) is not type(command)
        sent.append(command)
        if is_first and isinstance(command, PessimisticLock | Prewrite):
            store._txns.answer(command)
            return ResponseLost("lost")
        return None

    with MemoryDatabase(store, options=options) as db:
        store.before = lose_each_first_answer
        for _ in range(2):
            with db.transaction() as txn:
                txn.add(b"a")
                txn.add(b"b", 10)
        for command in sent:
            store._txns.answer(command)
        assert db.get_many([b"a", b"b"]) == [b"2", b"20"]


def test_a_commit_that_lost_its_lock_computes_the_sum_again():
    clock, store = Clock(), Interrupted()
    MemoryStore.__init__(store, clock)

    def overtake(command):
        if isinstance(command, Prewrite):
            store.before = lambda _command: None
            clock.now += 60
            MemoryDatabase(store).add(b"n", 10)

    with MemoryDatabase(store) as db:
        store.before = overtake
        db.add(b"n")
        assert db[b"n"] == b"11"


@pytest.mark.parametrize("is_own_key", [False, True])
def test_a_commit_gives_its_counters_up_to_end_a_deadlock(is_own_key):
    store, is_waiting = Interrupted(), Event()
    with MemoryDatabase(store) as db, ThreadPoolExecutor(1) as pool:
        holder, counting = db.transaction(pessimistic=True, timeout=HANG_S), db.transaction(timeout=HANG_S)
        holder.put(b"b", b"10")
        counting.get(b"setting")
        counting.put(b"a" if is_own_key else b"row", b"1")
        counting.add(b"a")
        counting.add(b"b")

        def close_the_cycle(command):
            if isinstance(command, PessimisticLock) and command.mutations[0].key == b"b" and not is_waiting.is_set():
                is_waiting.set()
                pool.submit(lambda: (holder.put(b"a", b"20"), holder.commit()))
                eventually(lambda: holder.start_ts in store._txns._waits)

        store.before = close_the_cycle
        if is_own_key:
            with pytest.raises(DeadlockError):
                counting.commit()
        else:
            counting.commit()
        pool.shutdown()
        assert db.get_many([b"a", b"b"]) == ([b"20", b"10"] if is_own_key else [b"21", b"11"])


@pytest.mark.parametrize(
    "codec", ["json", "msgpack", codecs.Codec(str.encode, bytes.decode, lambda n: bytes([n]), ord)]
)
def test_views_add_in_the_form_of_their_codec(db, codec):
    view = db.view("v/", codec)
    view.add("n", 2)
    with view.transaction() as txn:
        txn.add("n", 3)
        view.add("n")
    assert view.increment("n") == view["n"] == 7


def test_views_say_what_cannot_be_added(db):
    db.view("v/", "msgpack").put("n", "five")
    with pytest.raises(RequestRefusedError, match="its value is str"):
        db.view("v/", "msgpack").add("n")
    with pytest.raises(RequestRefusedError, match="cannot store 256"):
        db.view(b"w/", codecs.Codec(bytes, bytes, lambda n: bytes([n]), ord)).add(b"n", 256)
    with pytest.raises(TypeError, match="add needs a database"):
        MemoryClient().view(b"v/").add(b"n")


async def test_tasks_count():
    async def count(db):
        async with db.transaction() as txn:
            await asyncio.gather(txn.add(b"n"), txn.get(b"setting"), db.view(b"").within(txn).add(b"n"))

    async with AsyncMemoryDatabase() as db:
        await asyncio.gather(db.add(b"n"), *(count(db) for _ in range(5)))
        assert await db.get(b"n") == b"11"


@pytest.mark.process
def test_threads_count_in_two_regions_in_any_order(shared_cluster):
    counters = [b"A/adds", b"x/adds/1", b"x/adds/2"]

    def count(number):
        with db.transaction(pessimistic=number % 3 == 0) as txn:
            if number % 2:
                txn.put(b"x/adds/row/%d" % number, txn.get(b"x/adds/setting") or b"")
            for key in counters[:: 1 if number % 4 < 2 else -1]:
                txn.add(key)

    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db, ThreadPoolExecutor(8) as pool:
        db.delete_many(counters)
        with db.watch(prefix=counters[0]) as watch:
            list(pool.map(count, range(48)))
            assert [int(watch.next(timeout=HANG_S).value) for _ in range(48)] == list(range(1, 49))
        assert db.get_many(counters) == [b"48"] * 3


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_with_a_limit_takes_only_the_adds_that_it_can_reach(db, reverse):
    keys = [b"c/%03d" % number for number in range(200)]
    with db.transaction() as txn:
        for key in keys[1:-1]:
            txn.add(key)
        assert txn.count(prefix=b"c/") == 198
        first, second, third, *_ = reversed(keys) if reverse else keys
        txn.add(first, 5)
        txn.delete(second)
        assert list(txn.scan(prefix=b"c/", limit=2, reverse=reverse)) == [(first, b"5"), (third, b"1")]
        assert list(txn._operations.txn.buffer.adds_between(b"c/", b"", reverse, 2)) == [first, third]


@both_kinds
@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("reads_first", [True, False])
def test_a_counter_that_was_read_is_checked_in_every_isolation(db, pessimistic, isolation, read, reads_first):
    db.put(b"n", b"1")
    txn = db.transaction(pessimistic=pessimistic, isolation=isolation)
    txn.get(b"fixes the snapshot")
    db.add(b"n", -1)
    assert not reads_first or READS[read](txn) == b"1"
    txn.add(b"n", -1)
    assert reads_first or READS[read](txn) == b"0"
    assert conflicts(txn)
    assert db[b"n"] == b"0"


@both_kinds
@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("read", ["get", "get_for_update"])
def test_a_counter_that_was_read_and_has_expired_does_not_begin_again(pessimistic, isolation, read):
    with MemoryDatabase(MemoryStore(clock := Clock())) as db:
        db.put(b"n", b"1", ttl=2)
        txn = db.transaction(pessimistic=pessimistic, isolation=isolation)
        assert getattr(txn, read)(b"n") == b"1"
        txn.add(b"n", -1)
        clock.now += 3
        assert conflicts(txn)
        assert db.get(b"n") is None


def test_a_counter_is_checked_after_more_reads_than_are_remembered(db, monkeypatch):
    monkeypatch.setattr("flaredb.client.core.txn.state.transaction.READ_KEYS_MAX", 2)
    txn = db.transaction(isolation="snapshot")
    txn.get_many([b"n", b"o", b"p"])
    txn.add(b"n")
    db.add(b"n")
    assert conflicts(txn)


@both_kinds
@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_that_stops_before_a_counter_has_not_read_it(db, pessimistic, reverse):
    db.put_many({b"a": b"", b"n": b"1", b"z": b""})
    txn = db.transaction(pessimistic=pessimistic, isolation="snapshot")
    assert len(list(txn.scan(limit=1, reverse=reverse))) == 1
    assert len(list(txn.unchecked.scan())) == 3
    txn.add(b"n")
    db.add(b"n")
    txn.commit()
    assert db[b"n"] == b"3"


def test_a_scan_raises_the_error_of_a_page_that_it_has_fetched_ahead(shared_cluster):
    with flaredb.open(shared_cluster.url) as db:
        db.put_many({b"ahead/%04d" % at: b"text" if at == 3_000 else b"1" for at in range(6_000)})
        with pytest.raises(RequestRefusedError), db.transaction() as txn:  # noqa: PT012
            txn.add(b"ahead/3000", 1)
            for _ in (rows := txn.scan(prefix=b"ahead/")):
                if not rows._rows and rows._pending:
                    with contextlib.suppress(RequestRefusedError):
                        rows._pending.result()  # as if the loop were slower than the store
            txn.put(b"ahead/3000", b"0")
