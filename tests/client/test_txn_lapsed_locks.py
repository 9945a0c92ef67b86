"""Pessimistic transactions whose locks expire while they run commit only what could have happened at one moment."""

from contextlib import suppress

import pytest

from flaredb.errors import ConflictError, LockTimeoutError
from flaredb.testing import MemoryDatabase, MemoryStore
from tests.client.test_database import conflicts
from tests.client.test_txn_expiry import Clock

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
        with suppress(LockTimeoutError):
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
