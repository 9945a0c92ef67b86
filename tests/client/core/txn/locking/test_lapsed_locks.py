"""Pessimistic transactions whose locks expire while they run commit only what could have happened at one moment."""

from contextlib import suppress

import pytest

from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.scans import FIRST_PAGE_ROWS
from flaredb.client.core.steps import AskTimestamp, AskTxnStore
from flaredb.errors import ConflictError, LockTimeoutError, RequestRefusedError
from flaredb.testing import MemoryDatabase, MemoryStore
from flaredb.txn.answers import Abort, PessimisticLockAnswer
from flaredb.txn.commands import KvScan, PessimisticLock
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.test_plans import Interrupted
from tests.client.test_database import conflicts
from tests.rivals import as_rival

any_isolation = pytest.mark.parametrize("isolation", ["serializable", "snapshot"])


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def db(clock):
    with MemoryDatabase(MemoryStore(clock)) as db:
        db.put_many({b"a": b"50", b"b": b"50"})
        yield db


def transfer(db):
    with db.transaction(pessimistic=True, timeout=0.01) as txn:
        txn.increment(b"a", -10)
        txn.increment(b"b", 10)


SECOND_READS = {
    "by a lock": lambda txn: txn.get_for_update(b"b"),
    "by get, after another lock": lambda txn: txn.lock(b"c") or txn.get(b"b"),
    "by a scan, after another lock": lambda txn: txn.lock(b"c") or dict(txn.scan())[b"b"],
}


@any_isolation
@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.parametrize("read", SECOND_READS)
def test_half_of_a_transfer_is_never_committed(db, clock, isolation, writes, read):
    audit = db.transaction(pessimistic=True, isolation=isolation)
    first = audit.get_for_update(b"a")
    clock.now += 60
    transfer(db)
    assert int(first) + int(SECOND_READS[read](audit)) == 110
    if writes:
        audit.put(b"sum", b"110")
    assert conflicts(audit)
    transfer(db)


@any_isolation
@pytest.mark.parametrize("change", ["none", "after the last lock"])
def test_a_reader_commits_if_its_reads_held_at_one_moment(db, clock, isolation, change):
    with db.transaction(pessimistic=True, isolation=isolation) as audit:
        audit.get_for_update(b"a")
        clock.now += 60
        audit.get_for_update(b"b")
        clock.now += 60
        if change != "none":
            transfer(db)


def test_a_later_attempt_holds_its_locks_as_long_as_the_first(db, clock):
    attempts = []

    def audit(txn):
        attempts.append(txn)
        if len(attempts) <= 2:
            raise ConflictError("lost", key=b"setting")
        first = txn.get_for_update(b"a")
        clock.now += 15
        with suppress(LockTimeoutError), as_rival():
            transfer(db)
        return int(first), int(txn.get_for_update(b"b"))

    assert db.run_transaction(audit, pessimistic=True) == (50, 50)
    assert len(attempts) == 3


def test_work_that_has_committed_by_itself_is_not_repeated(db):
    def work(txn):
        txn.increment(b"a")
        txn.commit()
        raise ConflictError("of another transaction", key=b"b")

    with pytest.raises(ConflictError):
        db.run_transaction(work, timeout=1)
    assert db.get(b"a") == b"51"


@any_isolation
@pytest.mark.parametrize("before", [None, 3_600])
@pytest.mark.parametrize("is_changed", [False, True])
def test_a_change_of_the_expiry_alone_counts(db, clock, isolation, before, is_changed):
    db.put(b"a", b"50", ttl=before)
    audit = db.transaction(pessimistic=True, isolation=isolation)
    audit.lock(b"a")
    audit.ttl(b"a")
    clock.now += 60
    with db.transaction() as txn:
        if is_changed:
            txn.expire(b"a", 7_200)
        txn.put(b"b", b"renewed")
    assert audit.get_for_update(b"b") == b"renewed"
    assert conflicts(audit) == is_changed


def test_a_page_that_was_fetched_ahead_is_no_conflict():
    store = Interrupted()
    db = MemoryDatabase(store)
    db.put_many({b"row/%04d" % number: b"" for number in range(FIRST_PAGE_ROWS + 1)})
    txn = db.transaction(pessimistic=True)
    txn.lock(b"a")
    cursor = txn._operations.cursor(ScanSpec(b"row/", b"row0"))
    db._client._run(txn._operations.page(cursor))

    def let_the_next_page_arrive(command):
        if isinstance(command, KvScan):
            store.before = lambda _command: None
            assert db._client._run(txn._operations.page(cursor))

    store.before = let_the_next_page_arrive
    txn.commit()
    assert cursor.finished


@any_isolation
@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.parametrize("scanned", [b"a", b"c"])
def test_a_scan_may_have_seen_a_lock_that_a_failed_call_gave_up(isolation, writes, scanned):
    store = Interrupted()
    db = MemoryDatabase(store)
    db.put_many({b"a": b"50", b"b": b"50"})
    audit, rows = db.transaction(pessimistic=True, isolation=isolation), {}
    audit.get(b"b")
    transfer(db)

    def scan_and_refuse(command):
        if isinstance(command, PessimisticLock) and command.mutations[0].key == b"z":
            rows.update(audit.scan(prefix=scanned))
            return PessimisticLockAnswer([Abort("refused")])
        return None

    store.before = scan_and_refuse
    with pytest.raises(RequestRefusedError):
        audit.lock(b"a", b"z")
    if writes:
        audit.put(b"sum", b"90")
    assert rows == ({b"a": b"40"} if scanned == b"a" else {})
    assert conflicts(audit) == (bool(rows) or (writes and isolation == "serializable"))


def cancel_once_locked(db, store, plan, txn):
    """Give a call up at its first request after it has got a lock."""
    outcome = None
    while (
        not isinstance(step := plan.send(outcome), AskTxnStore | AskTimestamp) or not txn._operations.txn.attempt.locks
    ):
        outcome = store._outcome(db._client._core, step)
    plan.close()


@pytest.mark.parametrize("read", ["get", "get_many", "scan"])
def test_a_value_that_a_cancelled_call_has_locked_must_not_expire_after_it_was_read(clock, read):
    store = MemoryStore(clock)
    db = MemoryDatabase(store)
    db.put(b"a", b"50", ttl=5)
    txn = db.transaction(pessimistic=True)
    cancel_once_locked(db, store, txn._operations.lock([b"a", b"b"]), txn)
    reads = {"get": lambda: [txn.get(b"a")], "get_many": lambda: txn.get_many([b"a"])}
    assert reads.get(read, lambda: [value for _, value in txn.scan()])() == [b"50"]
    clock.now += 6
    txn.put(b"copy", b"50")
    assert conflicts(txn)


def test_a_lock_that_a_cancelled_call_has_waited_for_gets_heartbeats():
    store = Interrupted()
    db = MemoryDatabase(store)
    txn = db.transaction(pessimistic=True)
    store.before = lambda command: db.put(b"a", b"1") if isinstance(command, PessimisticLock) else None
    cancel_once_locked(db, store, txn._operations.lock([b"a"]), txn)
    assert txn._operations.txn in txn._operations.core.kept.values()
