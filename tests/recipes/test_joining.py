"""Queues, locks and counters as parts of a transaction."""

import contextlib

import pytest

from flaredb._sync.recipes import database_jobs
from flaredb.errors import ConflictError
from flaredb.recipes import Counter, LeaseLostError, Lock, Queue, Semaphore
from flaredb.testing import MemoryClient, MemoryDatabase
from tests.patience import HANG_S

KINDS = pytest.mark.parametrize("kind", [{}, {"isolation": "snapshot"}, {"pessimistic": True}], ids=str)


def drain(queue):
    found = []
    while job := queue.claim(0):
        found.append(job.data)
        job.done()
    return found


def before_commit(txn, then):
    """Call ``then`` when the recipes have prepared the commit."""
    commit = txn._operations.commit
    txn._operations.commit = lambda: (then(), commit())[1]


@KINDS
def test_jobs_exist_if_and_when_their_transaction_commits(shop, kind):
    queue, counter = Queue(shop.db, b"q/"), Counter(shop.db, b"n")
    with contextlib.suppress(KeyError), shop.db.transaction(**kind) as txn:
        queue.put(b"never", txn=txn)
        counter.add(txn=txn)
        raise KeyError
    with shop.db.view("v/").transaction(**kind) as slow, shop.db.transaction(**kind) as quick:
        for data in (b"c", b"d", b"e"):
            queue.put(data, txn=slow)
        queue.put(b"b", txn=quick)
        queue.put(b"a")
        counter.add(2, txn=slow)
        assert drain(queue) == [b"a"]
    assert (drain(queue), counter.value, len(queue)) == ([b"b", b"c", b"d", b"e"], 2, 0)


@KINDS
def test_the_job_of_a_long_transaction_is_found(shop, kind):
    with shop.db.transaction(**kind) as txn:
        txn.get(b"order")
        Queue(shop.db, b"q/").put(b"late", txn=txn)
        for _ in range(3):
            shop.now_s += 6
            Queue(shop.db, b"q/").put(b"other")
            txn.get(b"order")
            assert drain(Queue(shop.db, b"q/")) == [b"other"]
    assert drain(Queue(shop.db, b"q/")) == [b"late"]


@pytest.mark.parametrize("size", [1, database_jobs.SLOW_COMMIT_BYTES])
def test_a_stalled_commit_puts_no_job_where_workers_look_no_more(shop, size):
    def stall():
        shop.now_s += 20
        assert Queue(shop.db, b"q/").claim(0) is None

    txn = shop.db.transaction(isolation="snapshot")
    txn.get(b"order")
    Queue(shop.db, b"q/").put(b"x" * size, txn=txn)
    before_commit(txn, stall)
    with pytest.raises(ConflictError) if size == 1 else contextlib.nullcontext():
        txn.commit()
    assert drain(Queue(shop.db, b"q/")) == [b"x" * size] * (size > 1)
    assert not shop.db.count(prefix=b"q/job/") + shop.db.count(prefix=b"q/due/")


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_one_transaction_finishes_a_job(shop, isolation):
    queue = Queue(shop.db, b"q/", deadline=10)
    queue.put(b"pay")

    def pay(job, txn):
        job.done(txn=txn)
        txn.put(b"paid/%d" % job.tries, b"")

    first, slow = queue.claim(0), shop.db.transaction(isolation=isolation)
    pay(first, slow)
    shop.now_s += 10
    early = shop.db.transaction(isolation=isolation)
    early.get(b"anything")
    second = queue.claim(0)
    with pytest.raises(ConflictError):
        slow.commit()
    with pytest.raises(ConflictError, match="began before"):
        pay(second, early)
    with pytest.raises(LeaseLostError):
        shop.db.run_transaction(lambda txn: pay(first, txn))
    shop.db.run_transaction(lambda txn: pay(second, txn))
    with pytest.raises(LeaseLostError):
        shop.db.run_transaction(lambda txn: pay(second, txn))
    assert (list(shop.db.keys(b"paid/")), len(queue)) == ([b"paid/2"], 0)


@KINDS
@pytest.mark.parametrize("make", [lambda db: Lock(db, b"l", ttl=100), lambda db: Semaphore(db, b"l", 2, ttl=100)])
def test_renewals_and_other_transactions_of_the_holder_do_not_conflict(shop, kind, make):
    lock = make(shop.db)
    with pytest.raises(LeaseLostError):
        lock.require(shop.db.transaction())
    with lock, shop.db.transaction(**kind) as one, shop.db.transaction(**kind) as two:
        for key, txn in ((b"1", one), (b"2", two)):
            lock.require(txn)
            txn.put(key, txn.get(key) or b"x")
            before_commit(txn, lock._lease.renew)
        assert lock._lease.renew()
    assert shop.db.get_many([b"1", b"2"]) == [b"x", b"x"]


@KINDS
@pytest.mark.parametrize("is_during_commit", [False, True])
@pytest.mark.parametrize("ending", ["expired", "taken", "released", "again"])
def test_a_transaction_does_not_commit_without_its_lock(shop, kind, ending, is_during_commit):
    lock, other = Lock(shop.db, b"l", ttl=100), Lock(shop.db, b"l", ttl=100)
    lock.acquire()
    shop.now_s += 99

    def end():
        if ending in ("released", "again"):
            lock.release()
        else:
            shop.now_s += 2
        if ending in ("taken", "again"):
            assert (other if ending == "taken" else lock).acquire(0)

    txn = shop.db.transaction(**kind)
    lock.require(txn)
    txn.put(b"k", b"v")
    before_commit(txn, end) if is_during_commit else end()
    with pytest.raises(ConflictError if is_during_commit else LeaseLostError):
        txn.commit()
    assert shop.db.put_if_absent(b"k", b"free")
    lock.release()
    other.release()


def test_a_reader_may_require_a_lock_that_it_got_after_its_own(shop):
    lock = Lock(shop.db, b"l")
    with shop.db.transaction(pessimistic=True) as txn:
        txn.lock(b"k")
        with lock:
            lock.require(txn)
            txn.commit()
    assert shop.db.put_if_absent(b"k", b"free")


def test_only_transactions_on_the_same_data_are_joined(shop):
    raw = MemoryClient(shop.store)
    with pytest.raises(TypeError, match="raw data cannot join"):
        Queue(raw, b"q/").put(b"", txn=shop.db.transaction())
    with pytest.raises(ValueError, match="of another database"):
        Queue(shop.db, b"q/").put(b"", txn=MemoryDatabase().transaction())
    with pytest.raises(TypeError, match="not Snapshot"):
        Lock(shop.db, b"l").require(shop.db.snapshot())


def test_a_put_that_the_head_has_passed_takes_a_new_place(shop):
    def work(txn):
        Queue(shop.db, b"q/").put(b"late", txn=txn)
        if not attempts:
            before_commit(txn, stall)
        attempts.append(txn)

    def stall():
        shop.now_s += 20
        assert Queue(shop.db, b"q/").claim(0) is None

    attempts = []
    shop.db.run_transaction(work, timeout=HANG_S)
    assert (len(attempts), drain(Queue(shop.db, b"q/"))) == (2, [b"late"])


@KINDS
def test_a_lock_on_its_key_does_not_keep_a_lease(shop, kind):
    lock = Lock(shop.db, b"l", ttl=100)
    lock.acquire()
    txn = shop.db.transaction(**kind)
    txn.lock(b"l")  # as a transaction does that takes retry locks
    lock.require(txn)
    txn.put(b"k", b"v")
    before_commit(txn, lambda: setattr(shop, "now_s", shop.now_s + 101))
    with pytest.raises(ConflictError):
        txn.commit()
    lock.release()
