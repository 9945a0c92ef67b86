"""How many requests the recipes take on a database, alone and beside others."""

import itertools
from collections import Counter as Tally
from random import Random

import pytest

from flaredb.recipes import Cache, Counter, Lock, Queue, RateLimiter, Semaphore, database_jobs
from flaredb.recipes.lease import Lease
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_conditional_writes import (
    ONE_READ,
    ONE_WRITE,
    at_next_write,
    open_database,
    requests_of,
)

LOOK = ["timestamp", "KvScan"]


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(database_jobs, "now_s", lambda: clock.now)
    monkeypatch.setattr(database_jobs.random, "SystemRandom", lambda seeds=itertools.count(): Random(next(seeds)))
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
    """It has claimed the jobs before 9, and has read the next one ahead."""
    worker = Queue(db, b"q/")
    assert numbers(worker, 9) == list(range(9))
    return worker


def lose_a_race(db, worker, rival):
    answer = db.store.before

    def claim_first(_write):
        with open_other(db) as other:
            rival.append(Queue(other, b"q/").claim(0))

    at_next_write(db, claim_first)
    job = worker.claim(0)
    db.store.before = answer
    return job


def open_other(db):
    return type(db)(db.store)


@pytest.mark.thorough
def test_a_busy_worker_claims_most_jobs_by_one_write(db):
    backlog(db, 200)
    worker = Queue(db, b"q/")
    assert numbers(worker, 40) == list(range(40))
    got = []
    sent = Tally(requests_of(db, lambda: got.extend(numbers(worker, 160))))
    assert got == list(range(40, 200))
    assert sent == {"timestamp": 160, "ConditionalWrite": 160, "KvScan": 20, "KvBatchGet": 20}


@pytest.mark.thorough
@pytest.mark.parametrize(("padding", "pause_s"), [(database_jobs.AHEAD_BYTES_MAX, 0), (0, 1)], ids=["large", "slow"])
def test_large_or_slow_jobs_are_not_read_ahead(db, clock, padding, pause_s):
    backlog(db, 20, padding)
    worker, read = Queue(db, b"q/"), []
    db.store.before = lambda command: read.extend(getattr(command, "keys", ()))
    for _ in range(20):
        worker.claim(0)
        clock.now += pause_s
    assert sum(key.startswith(b"q/job/") for key in read) == 20


@pytest.mark.parametrize("change", ["claimed", "done", "given back", "data removed"])
def test_a_job_that_has_changed_since_it_was_read_ahead_is_passed(db, change):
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


def test_a_claim_that_was_read_ahead_has_its_whole_deadline(db, clock):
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
def test_eight_workers_spread_over_a_backlog(db):
    backlog(db, 800)
    workers, rivals = [Queue(db, b"q/") for _ in range(8)], []
    got = [int(lose_a_race(db, worker, rivals).data) for worker in workers] + [int(job.data) for job in rivals]

    def work(rounds):
        got.extend(number for _ in range(rounds) for worker in workers for number in numbers(worker, 1))

    work(30)
    assert len(requests_of(db, lambda: work(40))) < 3 * 8 * 40
    assert len(got) == len(set(got))


def test_the_oldest_job_comes_next_after_a_second_of_races(db, clock):
    backlog(db, 100)
    worker = Queue(db, b"q/")
    worker.claim(0)
    clock.now += 0.75 * database_jobs.SWEEP_S
    lose_a_race(db, worker, [])
    clock.now += 0.25 * database_jobs.SWEEP_S
    oldest = next(db.scan(prefix=b"q/due/", keys_only=True))
    assert oldest.endswith(worker.claim(0).id)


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
def test_a_lock_notices_what_a_client_of_an_earlier_release_does_before_its_commit(db, step):
    def interfere(_write):
        with open_other(db) as other:
            assert Lease(other, b"l", 3_000).take() if step == "takes the lease" else other.increment(b"l/token")

    lock = Lock(db, b"l", ttl=3_000)
    at_next_write(db, interfere)
    assert lock.acquire(0) == (None if step == "takes the lease" else 2)
    lock.release()
    assert bool(db.get(b"l")) == (step == "takes the lease")


def test_counting_is_one_write(db):
    assert requests_of(db, Counter(db, b"n").add) == ONE_WRITE
    assert requests_of(db, lambda: RateLimiter(db, b"r/", 5, 60).allow("ada")) == ONE_WRITE


def test_a_hit_of_a_cache_needs_no_timestamp(db):
    @Cache(db, b"c/", ttl=60)
    def cached():
        return 7

    db.get(b"a")
    read = 2 * ONE_READ
    assert [requests_of(db, call) for call in (cached, cached, cached.forget)] == [
        read + 2 * ONE_WRITE,
        read,
        ONE_WRITE,
    ]


def test_a_default_costs_a_hit_one_more_get_and_forget_no_search(db):
    cached = Cache(db, b"c/", ttl=60)(lambda user, site=1: 7)
    cached("ada")
    assert requests_of(db, lambda: cached("ada")) == 3 * ONE_READ
    assert requests_of(db, lambda: cached.forget("ada")) == ONE_WRITE
