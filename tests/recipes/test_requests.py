"""How many requests the recipes take on a database, alone and beside others."""

import itertools
import math
from collections import Counter as Tally
from copy import deepcopy
from random import Random

import pytest

from flaredb._sync.recipes import database_claims
from flaredb._sync.recipes.lease import Lease
from flaredb.recipes import Cache, Counter, Lock, Queue, RateLimiter, Semaphore
from flaredb.txn import taking
from flaredb.txn.clauses import TAKEN_BYTES_MAX
from flaredb.txn.commands import ConditionalWrite, KvScan
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_conditional_writes import (
    LOST,
    ONE_WRITE,
    at_next_write,
    open_database,
    requests_of,
)

LOOK = ["timestamp", "KvScan"]


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    for module in ("calls", "database_claims", "queue"):
        monkeypatch.setattr(f"flaredb._sync.recipes.{module}.now_s", lambda: clock.now)
    monkeypatch.setattr(database_claims.random, "SystemRandom", lambda seeds=itertools.count(): Random(next(seeds)))
    return clock


@pytest.fixture
def db(clock):
    with open_database(clock) as opened:
        yield opened


def backlog(db, jobs, padding=0):
    producer = Queue(db, b"q/")
    return [producer.put(b"%d" % number + b" " * padding) for number in range(jobs)]


def numbers(worker, jobs):
    return [int(worker.claim(0).data) for _ in range(jobs)]


def busy_worker(db):
    """It has claimed the jobs before 9, and lets the store choose the next one."""
    worker = Queue(db, b"q/")
    assert numbers(worker, 9) == list(range(9))
    return worker


def lose_a_race(db, worker):
    answer = db.store.before

    def claim_first(_write):
        with open_other(db) as other:
            Queue(other, b"q/").claim(0)

    at_next_write(db, claim_first)
    worker.claim(0)
    db.store.before = answer


def open_other(db):
    return type(db)(db.store)


def test_a_busy_worker_claims_a_job_by_one_write(db):
    backlog(db, 29)
    worker, got = busy_worker(db), []
    assert requests_of(db, lambda: got.extend(numbers(worker, 20))) == 20 * ONE_WRITE
    assert got == list(range(9, 29))


def test_a_store_that_chooses_no_job_is_asked_ever_more_rarely_until_it_does(db):
    backlog(db, 18, TAKEN_BYTES_MAX)
    worker, got = Queue(db, b"q/"), []
    sent = Tally(requests_of(db, lambda: got.extend(numbers(worker, 18))))
    assert got == list(range(18))
    assert sent["ConditionalWrite"] <= 18 + 6
    backlog(db, 20)
    numbers(worker, 19)
    assert requests_of(db, lambda: worker.claim(0)) == ONE_WRITE


def test_the_store_chooses_no_job_before_it_is_due_and_passes_none_that_was_tried(db, clock):
    backlog(db, 10)
    worker = busy_worker(db)
    worker.claim(0).retry()
    clock.now += 0.01
    worker.put(b"10")
    worker.put(b"11", delay=5)
    jobs = [worker.claim(0) for _ in range(3)]
    assert [job and (job.data, job.tries) for job in jobs] == [(b"9", 2), (b"10", 1), None]


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("jobs", [10, 11])
def test_a_chosen_job_is_claimed_once_if_a_request_or_its_response_is_lost(db, is_applied, jobs):
    def lose(command):
        lost.append(deepcopy(command))
        if is_applied:
            db.store._txns.answer(command)
        return LOST

    backlog(db, jobs)
    worker, lost = busy_worker(db), []
    at_next_write(db, lose)
    job = worker.claim(0)
    db.store._txns.answer(*lost)
    assert (job.data, job.tries, worker.stats().running) == (b"9", 1, 10)
    assert requests_of(db, job.done) == ONE_WRITE
    assert worker.count() == jobs - 1


def test_a_busy_worker_cannot_claim_inside_a_transaction(db):
    def work(txn):
        txn.get(b"a")
        if job := worker.claim(0):
            job.done(txn=txn)

    backlog(db, 12)
    worker = busy_worker(db)
    before = worker.stats().running
    with pytest.raises(RuntimeError, match="outside its transaction"):
        db.run_transaction(work)
    assert worker.stats().running == before


def test_a_claim_that_has_found_no_job_cannot_take_one_late(db):
    backlog(db, 10)
    worker, delayed = busy_worker(db), []
    with open_other(db) as other, other.transaction() as txn:
        entry = next(txn.scan(prefix=b"q/due/", keys_only=True))
        txn.delete(entry)
    at_next_write(db, lambda command: delayed.append(command) or LOST)
    assert worker.claim(0) is None
    db.put(entry, b"job")
    assert db.store._txns.answer(*delayed).is_cancelled


@pytest.mark.parametrize("change", ["claimed", "done", "given back", "data removed"])
def test_a_job_that_has_changed_since_the_last_claim_is_passed(db, change):
    ids = backlog(db, 11)
    worker = busy_worker(db)
    if change == "data removed":
        db.delete(b"q/job/" + ids[9])
    else:
        job = Queue(db, b"q/").claim(0)
        {"claimed": lambda: None, "done": job.done, "given back": job.retry}[change]()
    assert numbers(worker, 1) == [10]
    last = worker.claim(0)
    assert (last and (last.id, last.tries)) == ((ids[9], 2) if change == "given back" else None)


def test_a_job_that_the_store_has_chosen_has_its_whole_deadline(db, clock):
    backlog(db, 10)
    worker = busy_worker(db)
    clock.now += 0.5
    assert requests_of(db, lambda: worker.claim(0)) == ONE_WRITE
    clock.now += 59.75
    other = Queue(db, b"q/")
    assert (sorted(numbers(other, 9)), other.claim(0)) == (list(range(9)), None)


@pytest.mark.thorough
def test_workers_that_never_race_keep_the_order(db):
    backlog(db, 100)
    workers = [Queue(db, b"q/") for _ in range(2)]
    assert [number for _ in range(50) for worker in workers for number in numbers(worker, 1)] == list(range(100))


@pytest.mark.thorough
def test_eight_workers_that_have_to_poll_spread_over_a_backlog(db, monkeypatch):
    monkeypatch.setattr(taking, "TAKEN_BYTES_MAX", 0)
    backlog(db, 600)
    workers, got = [Queue(db, b"q/") for _ in range(8)], []
    for worker in workers:
        worker._jobs._crowded_until_s = math.inf

    def work():
        got.extend(number for _ in range(40) for worker in workers for number in numbers(worker, 1))

    assert requests_of(db, work).count("KvScan") < 8 * 40 / 2
    assert len(set(got)) == 8 * 40


@pytest.mark.parametrize("bytes_max", [0, TAKEN_BYTES_MAX], ids=["polled", "chosen"])
def test_the_oldest_job_comes_next_after_a_second_of_races(db, clock, monkeypatch, bytes_max):
    monkeypatch.setattr(taking, "TAKEN_BYTES_MAX", bytes_max)
    backlog(db, 100)
    worker = Queue(db, b"q/")
    numbers(worker, 3)
    clock.now += 0.75 * database_claims.SWEEP_S
    lose_a_race(db, worker)
    worker.claim(0)
    clock.now += 0.25 * database_claims.SWEEP_S
    oldest = next(db.scan(prefix=b"q/due/", keys_only=True))
    assert oldest.endswith(worker.claim(0).id)


def meanwhile(db, kind, happen):
    """Let it happen while the next request of that kind is under way."""

    def before(command):
        if isinstance(command, kind):
            db.store.before = lambda _command: None
            happen()

    db.store.before = before


def test_the_store_chooses_for_the_other_tasks_of_a_worker_while_one_sweeps(db, clock):
    backlog(db, 20)
    worker, sent = busy_worker(db), []
    clock.now += database_claims.SWEEP_S
    meanwhile(db, KvScan, lambda: sent.extend(requests_of(db, lambda: numbers(worker, 3))))
    assert numbers(worker, 1) == [12]
    assert sent == 3 * ONE_WRITE


def test_a_worker_sweeps_again_after_a_sweep_has_failed(db, clock):
    backlog(db, 20)
    worker = busy_worker(db)
    clock.now += database_claims.SWEEP_S
    meanwhile(db, KvScan, lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        worker.claim(0)
    clock.now += database_claims.SWEEP_S
    assert "KvScan" in requests_of(db, lambda: worker.claim(0))


def test_the_misses_of_simultaneous_claims_count_as_one(db, monkeypatch):
    backlog(db, 40)
    worker = busy_worker(db)

    def claim_with_others(others):
        if others:
            meanwhile(db, ConditionalWrite, lambda: claim_with_others(others - 1))
        worker.claim(0)

    with monkeypatch.context() as patch:
        patch.setattr(taking, "TAKEN_BYTES_MAX", 0)
        claim_with_others(6)
    assert requests_of(db, lambda: worker.claim(0)) == ONE_WRITE


def test_the_store_chooses_again_after_a_lull(db):
    worker = Queue(db, b"q/")
    for _ in range(70):
        assert worker.claim(0) is None
    backlog(db, 5)
    worker.claim(0)
    assert requests_of(db, lambda: numbers(worker, 4)) == 4 * ONE_WRITE


def stall(db, clock, seconds, writes=1):
    """Each of the next writes takes so long."""

    def delay(_write):
        clock.now += seconds
        if writes > 1:
            stall(db, clock, seconds, writes - 1)

    at_next_write(db, delay)


@pytest.mark.parametrize("writes", [1, 1_000], ids=["once", "always"])
@pytest.mark.parametrize("way", ["first", "chosen", "again", "extend"])
def test_a_stall_does_not_use_up_a_deadline(db, clock, way, writes):
    worker, other = Queue(db, b"q/", deadline=4), Queue(db, b"q/")
    backlog(db, 1)
    if way != "first":
        job = worker.claim(0)
    if way == "chosen":
        job.done()
        backlog(db, 1)
    elif way == "again":
        job.retry()
    stall(db, clock, 4.5, writes)
    assert job.extend(4) if way == "extend" else worker.claim(0).tries == 1 + (way == "again")
    clock.now += 3
    assert other.stats()[:3] == (0, 0, 1)


def test_a_long_stall_does_not_lengthen_a_deadline(db, clock):
    backlog(db, 1)
    stall(db, clock, 600)
    assert Queue(db, b"q/", deadline=4).claim(0).tries == 1
    clock.now += 5
    assert Queue(db, b"q/").stats()[:3] == (1, 0, 0)


def test_a_stalled_claim_does_not_return_a_job_that_another_worker_has_taken(db, clock):
    def overtake(command):
        answer = db.store._txns.answer(command)
        clock.now += 5
        with open_other(db) as other:
            assert Queue(other, b"q/").claim(0).tries == 2
        return answer

    worker = Queue(db, b"q/", deadline=4)
    backlog(db, 2)
    worker.claim(0).done()
    at_next_write(db, overtake)
    assert worker.claim(0) is None


def test_an_own_job_that_another_worker_has_given_back_is_claimed(db):
    worker = Queue(db, b"q/")
    worker.put(b"own")
    Queue(db, b"q/").claim(0).retry()
    assert worker.claim(0).tries == 2


def test_a_lease_is_taken_renewed_and_released_by_one_write_each(db):
    lease = Lease(db, b"lease", 10)
    assert [requests_of(db, call) for call in (lease.take, lease.renew, lease.release)] == [ONE_WRITE] * 3


@pytest.mark.parametrize("make", [lambda db: Lock(db, b"l", ttl=3_000), lambda db: Semaphore(db, b"l", 2, ttl=3_000)])
def test_a_free_lock_or_slot_takes_one_commit_and_its_release_one(db, make):
    """An election is a lock. The first holder after waiters also checks that they have left."""
    holder = make(db)
    db.put(b"l/line/last", b"7")
    for scans in (["KvScan"], []):
        assert requests_of(db, holder.acquire) == ["timestamp", "KvBatchGet", *scans, "ConditionalWrite"]
        assert requests_of(db, holder.release) == ONE_WRITE


@pytest.mark.parametrize("step", ["takes the lease", "draws a token after its lease has expired"])
def test_a_lock_notices_what_another_client_does_before_its_commit(db, step):
    def interfere(_write):
        with open_other(db) as other:
            assert (
                Lease(other, b"l", 3_000).take() if step == "takes the lease" else other.add(b"l/token", 2**62) is None
            )

    lock = Lock(db, b"l", ttl=3_000)
    at_next_write(db, interfere)
    assert lock.acquire(0) == (None if step == "takes the lease" else 2**62 + 1)
    lock.release()
    assert bool(db.get(b"l")) == (step == "takes the lease")


def test_counting_is_one_write(db):
    assert requests_of(db, Counter(db, b"n").add) == ONE_WRITE
    assert requests_of(db, lambda: RateLimiter(db, b"r/", 5, 60).allow("ada")) == ONE_WRITE


def test_a_hit_of_a_cache_is_one_read(db):
    @Cache(db, b"c/", ttl=60)
    def cached():
        return 7

    db.get(b"a")
    read = ["KvBatchGet", "timestamp"]
    assert [requests_of(db, call) for call in (cached, cached, cached.forget)] == [
        read + 2 * ONE_WRITE,
        read,
        ONE_WRITE,
    ]


def test_a_default_costs_a_hit_no_further_read_and_forget_no_search(db):
    cached = Cache(db, b"c/", ttl=60)(lambda user, site=1: 7)
    cached("ada")
    assert requests_of(db, lambda: cached("ada")) == ["KvBatchGet", "timestamp"]
    assert requests_of(db, lambda: cached.forget("ada")) == ONE_WRITE
