"""Ranges that a transaction protects, when it takes retry locks or is pessimistic. The rows are in memory."""

import asyncio
import gc

import pytest

from flaredb.client.core.txn.commit import retries, retry_locks
from flaredb.client.core.txn.locking.keepalive import TICK_MS
from flaredb.client.core.txn.state.key_ranges import NO_RANGES
from flaredb.client.runtime.clock import now_ms
from flaredb.errors import ConflictError, LockTimeoutError
from flaredb.model.errors import DENIED
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.answers import Abort, PessimisticLockAnswer
from flaredb.txn.commands import LockRange, Mutation, Op, PessimisticLock, Prewrite
from tests.client.core.txn.commit.test_contention import locks_in
from tests.client.core.txn.resolving.test_dead_clients import Clock
from tests.client.core.txn.test_plans import Interrupted
from tests.patience import HANG_S
from tests.rivals import as_rival

KEYS = [b"r/%03d" % number for number in range(100)]


@pytest.fixture
def db(monkeypatch):
    monkeypatch.setattr(retries, "RETRY_LOCK_MS_MIN", 20_000)
    db = MemoryDatabase(Interrupted())
    db.put_many(dict.fromkeys(KEYS, b"0"))
    yield db
    db.store.before = lambda _command: None
    assert not locks_in(db.store)


def write(db, key, deletes=False):
    """Another client changes the key, unless it is locked."""
    txns = db.store._txns
    ts = txns.timestamp()
    mutation = Mutation(Op.DELETE, key) if deletes else Mutation(Op.PUT, key, b"%d" % ts)
    return not txns.answer(Prewrite([mutation], key, ts, 3_000, try_one_pc=True)).errors


READS = {
    "scan": lambda txn: list(txn.scan(prefix=b"r/")),
    "reverse": lambda txn: list(txn.scan(start=b"r/", reverse=True)),
    "count": lambda txn: txn.count(prefix=b"r/"),
    "all": lambda txn: txn.count(),
    "get_many": lambda txn: txn.get_many(KEYS),
    "many ranges": lambda txn: [list(txn.scan(prefix=key)) for key in KEYS],
}


@pytest.mark.parametrize("read", READS)
def test_it_protects_what_it_loses_on(db, read):
    overtaken = []

    def work(txn):
        READS[read](txn)
        overtaken.append(write(db, KEYS[7 * len(overtaken) + 30], deletes=True))
        assert read == "all" or write(db, b"a")
        txn.put(b"best", b"1")

    db.run_transaction(work)
    assert overtaken == [True] * (3 if read in ("get_many", "many ranges") else 2) + [False]


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("reverse", [False, True])
def test_retry_locks_follow_the_head_of_a_queue(db, isolation, reverse):
    overtaken = []

    def take(txn):
        ((key, _),) = txn.scan(prefix=b"r/", limit=1, reverse=reverse)
        overtaken.append(write(db, key, deletes=True))
        txn.delete(key)

    db.run_transaction(take, isolation=isolation)
    assert overtaken == [True, True, False]
    assert db.count() == 97


def test_retry_locks_leave_a_range_alone_that_it_has_not_lost_on(db):
    overtaken = []

    def work(txn):
        txn.count(prefix=b"r/")
        txn.get(b"hot")
        overtaken.append((write(db, b"hot"), write(db, KEYS[0])))
        txn.put(b"hot", b"1")

    db.run_transaction(work)
    assert overtaken == [(True, True), (True, True), (False, True)]


def test_the_delete_of_a_small_range_takes_retry_locks(db):
    overtaken = []

    def insert(command):
        if isinstance(command, Prewrite):
            overtaken.append(write(db, b"r/new%d" % len(overtaken)))
            db.store._txns._max_ts = db.store._txns.timestamp()  # or the delete could commit before that write

    db.store.before = insert
    db.delete_range(prefix=b"r/")
    assert overtaken == [True, True, False]
    assert db.count() == 0


def test_a_slow_transaction_takes_retry_locks_while_it_has_time_and_keeps_them(monkeypatch):
    clock = Clock()
    monkeypatch.setattr("flaredb.client.runtime.driver.now_ms", lambda: int(clock() * 1000))
    db = MemoryDatabase(MemoryStore(clock))
    overtaken = []

    def work(txn):
        txn.get_many(KEYS)
        clock.ahead_s += 100
        overtaken.append(write(db, KEYS[len(overtaken)]))
        txn.put(b"best", b"1")

    db.run_transaction(work, timeout=290)
    assert overtaken == [True, False]


def test_the_locks_of_a_retry_that_hangs_lapse_and_its_reads_are_still_checked():
    clock = Clock()
    db = MemoryDatabase(MemoryStore(clock))
    counts = []

    def work(txn):
        counts.append(txn.count(prefix=b"r/"))
        if len(counts) <= 3:
            clock.ahead_s += 21
            db.store._kept.clear()
            with as_rival():
                db.put(KEYS[len(counts)], b"")
        txn.put(b"count", b"%d" % counts[-1])

    db.run_transaction(work)
    assert (counts, db.get(b"count")) == ([0, 1, 2, 3], b"3")


def test_on_tikv_retry_locks_are_on_keys(db, monkeypatch):
    monkeypatch.setattr("flaredb.testing.memory_txn.STORE_VERSION", "")
    monkeypatch.setattr("flaredb.txn.reads.STORE_VERSION", "")
    db = MemoryDatabase(db.store)
    db.store.before = lambda command: PessimisticLockAnswer([Abort("no")]) if isinstance(command, LockRange) else None
    overtaken = []

    def work(txn):
        list(txn.scan(prefix=b"r/"))
        txn.put(KEYS[0], b"1")
        overtaken.append(write(db, KEYS[0]))

    db.run_transaction(work)
    assert overtaken == [True, True, False]


@pytest.mark.thorough
@pytest.mark.parametrize("scans", [0, 1, 25, 50])
@pytest.mark.parametrize("escalates", [False, True])
def test_retry_locks_leave_the_keys_between_them_alone(db, scans, escalates, monkeypatch):
    monkeypatch.setattr(retry_locks, "EXACT_KEYS_MAX", 50 if escalates else 51)
    used, attempts, sent = KEYS[::2], [], []
    db.store.before = sent.append

    def work(txn):
        for key in used[:scans]:
            txn.count(prefix=key)
        txn.get_many(used[scans:])
        attempts.append(write(db, used[len(attempts)], deletes=True))
        if not attempts[-1]:
            assert not any(write(db, key) for key in used)
            assert all(write(db, key) for key in KEYS[1::2]) != escalates
        txn.put(b"best", b"1")

    db.run_transaction(work)
    assert attempts == [True, True, True, False]
    assert escalates or [type(each) for each in sent].count(PessimisticLock) <= 6


def test_a_retry_on_many_keys_locks_those_that_it_may_write(db):
    attempts = []

    def deny(command):
        if type(command) is PessimisticLock and any(each.key.startswith(b"q/") for each in command.mutations):
            return PessimisticLockAnswer([Abort(f"{DENIED} it may only read")])
        return None

    def work(txn):
        txn.get_many([*KEYS, *(b"q/" + key for key in KEYS)])
        attempts.append(write(db, KEYS[len(attempts)]))
        txn.put(b"best", b"1")

    db.store.before = deny
    db.run_transaction(work)
    assert attempts == [True, True, True, False]


def test_many_keys_are_covered_by_few_ranges_that_leave_the_widest_gaps():
    keys = [b"%b/%03d" % (table, number) for table in (b"a", b"m", b"z") for number in range(100)]
    ranges = retry_locks._fewer(NO_RANGES.plus((key, key + b"\x00") for key in keys))
    assert len(ranges) == retry_locks.ONE_BY_ONE_MAX
    assert all(key in ranges for key in keys)
    assert not any(key in ranges for key in (b"a", b"b", b"n", b"zz"))


# ---------------------------------------------------------------- pessimistic transactions


@pytest.mark.parametrize("read", ["scan", "reverse", "count", "all"])
def test_pessimistic_readers_share_a_range_and_keep_writers_out(db, read):
    with db.transaction(pessimistic=True) as one, db.transaction(pessimistic=True) as two:
        assert READS[read](one) == READS[read](two) == READS[read](db)
        assert not write(db, KEYS[50])
        with pytest.raises(LockTimeoutError):
            db.put(b"r/new", b"", timeout=0.05)
    assert write(db, KEYS[50])


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("moves", [0, 1, 5])
def test_a_scan_with_a_limit_locks_as_far_as_it_gets(db, reverse, moves):
    keys = KEYS[::-1] if reverse else KEYS[:]
    heads = keys[2 : 2 + moves]

    def take_one(command):
        if isinstance(command, LockRange) and heads:
            write(db, heads.pop(0), deletes=True)

    db.store.before = take_one
    with db.transaction(pessimistic=True) as txn:
        found = [key for key, _ in txn.scan(prefix=b"r/", limit=3, reverse=reverse)]
        assert found == [key for key, _ in db.scan(prefix=b"r/", limit=3, reverse=reverse)]
        assert not any(write(db, key) for key in found)
        assert write(db, keys[10]) == (moves < 2)
        txn.delete(found[2])


def test_scans_that_nothing_checks_lock_nothing(db):
    with db.transaction(pessimistic=True, isolation="snapshot") as txn:
        READS["scan"](txn)
        assert write(db, KEYS[0])
    with db.transaction(pessimistic=True) as txn:
        list(txn.unchecked.scan(prefix=b"r/"))
        assert write(db, KEYS[0])


def test_a_change_between_the_snapshot_and_the_lock_is_a_conflict(db):
    txn = db.transaction(pessimistic=True)
    txn.get(b"a")
    assert write(db, KEYS[0])
    READS["scan"](txn)
    txn.put(b"best", b"1")
    with pytest.raises(ConflictError):
        txn.commit()


@pytest.mark.thorough
def test_a_dropped_transaction_releases_its_ranges(db):
    txn = db.transaction(pessimistic=True)
    txn.count(prefix=b"r/")
    assert not write(db, KEYS[0])
    del txn
    gc.collect()
    for ticks in (1, 2):
        db.store._go_on(now_ms() + ticks * TICK_MS)
    assert write(db, KEYS[0])


def test_a_cancelled_waiter_releases_the_range_that_it_has_placed(db):
    async def main():
        waiting = AsyncMemoryDatabase(db.store)
        task = asyncio.create_task(waiting.run_transaction(lambda txn: txn.count(prefix=b"r/"), pessimistic=True))
        async with asyncio.timeout(HANG_S):
            while write(db, KEYS[1]):
                await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])

    with db.transaction(pessimistic=True) as holder:
        holder.lock(KEYS[0])
        asyncio.run(main())
        assert write(db, KEYS[1])
