"""Reasons, cancelled jobs, dead letters and the counts of a queue."""

import contextlib
import random
from datetime import timedelta

import pytest

from flaredb.errors import CodecError, ConflictError
from flaredb.recipes import LeaseLostError, Lock, Queue, RateLimiter, Semaphore
from flaredb.testing import MemoryClient


@pytest.fixture
def queue(shop):
    return Queue(shop.db, b"q/", deadline=10, tries_max=2)


def left_over(db):
    return [key for key in db.keys(b"q/") if not key.startswith((b"q/head/", b"q/next", b"q/checked", b"q/tries-max"))]


def test_a_job_keeps_the_reason_of_its_last_failure(shop, queue):
    job_id = queue.put(b"a")
    queue.claim(0).retry(reason=KeyError("zoë"))
    assert queue.reason(job_id) == queue.claim(0).reason == "KeyError: 'zoë'"
    shop.now_s += 11
    assert queue.claim(0) is None
    assert list(queue.dead_letters()) == [(job_id, b"a")]
    assert "deadline" in queue.reason(job_id)
    queue.revive(job_id)
    assert queue.reason(job_id) is None
    queue.claim(0).retry(reason="first \udcff" + "x" * 10**6 + " last")
    job = queue.claim(0)
    assert (job.reason[:5], job.reason[-4:]) == ("first", "last")
    assert len(job.reason) < 4_100
    job.done()
    assert not left_over(shop.db)


def test_a_job_that_does_not_decode_says_so_as_a_dead_letter(shop, queue):
    job_id, typed = queue.put(b"{"), Queue(shop.db, b"q/", codec="json", deadline=10, tries_max=1)
    with pytest.raises(CodecError):
        typed.claim(0)
    shop.now_s += 11
    assert typed.claim(0) is None
    assert "CodecError" in typed.reason(job_id)
    assert [typed.cancel(job_id), typed.discard(job_id), typed.discard(job_id)] == [False, True, False]
    assert not left_over(shop.db)


@pytest.mark.parametrize("is_revived", [False, True])
def test_a_job_that_is_done_late_is_no_dead_letter(rig, is_revived):
    queue = Queue(rig.db, b"q/", deadline=10, tries_max=1)
    queue.put(b"a")
    job = queue.claim(0)
    rig.now_s += 11
    assert queue.claim(0) is None
    assert list(queue.dead_letters())
    if is_revived:
        queue.revive(job.id)
    job.done()
    assert not left_over(rig.db)


@pytest.mark.parametrize("options", [{}, {"isolation": "snapshot"}, {"pessimistic": True}])
def test_a_retry_commits_with_its_transaction_and_waits_from_then_on(shop, queue, options):
    queue.put(b"a")
    job = queue.claim(0)
    with contextlib.suppress(KeyError), shop.db.transaction(**options) as txn:
        job.retry(txn=txn, reason="never")
        raise KeyError
    assert (queue.stats().running, queue.reason(job.id)) == (1, None)
    with shop.db.transaction(**options) as txn:
        job.retry(5, txn=txn, reason="busy")
        with pytest.raises(LeaseLostError):
            job.done(txn=txn)
        shop.now_s += 2
    shop.now_s += 4
    assert queue.claim(0) is None
    shop.now_s += 2
    again = queue.claim(0)
    assert (again.tries, again.reason) == (2, "busy")
    with pytest.raises(LeaseLostError), shop.db.transaction(**options) as txn:
        job.retry(txn=txn)


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("is_claim_first", [False, True])
def test_a_job_is_either_cancelled_or_claimed(shop, queue, isolation, is_claim_first):
    job_id = queue.put(b"a")
    with shop.db.transaction(isolation=isolation) as txn:
        txn.get(b"order")
        job = is_claim_first and queue.claim(0)
        assert queue.cancel(job_id, txn=txn)
        job = job or queue.claim(0)
        with pytest.raises(ConflictError):
            txn.commit()
    assert not queue.cancel(job_id)
    job.done()
    assert not left_over(shop.db)


def test_a_job_is_cancelled_by_the_transaction_that_puts_it(shop, queue):
    with shop.db.transaction() as txn:
        assert queue.cancel(queue.put(b"a", txn=txn), txn=txn)
    assert not left_over(shop.db)


def test_the_age_is_that_of_the_oldest_ready_job_also_after_large_commits(shop, queue):
    for delay in (20, 100):
        with shop.db.transaction() as txn:
            queue.put(bytes(300_000), txn=txn, delay=delay)
    assert queue.stats() == (0, 2, 0, 0, 0)
    shop.now_s += 50
    assert queue.stats() == (1, 1, 0, 0, pytest.approx(30, abs=0.1))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4))
def test_the_counts_follow_random_calls_and_nothing_is_left(shop, seed):
    chance, queue = random.Random(seed), Queue(shop.db, b"q/", deadline=10, tries_max=99)
    due, claimed = {}, {}
    for _ in range(80):
        shop.now_s += chance.choice([0.013, 3.1])
        step, delay = chance.choice(["put", "put", "claim", "claim", "retry", "cancel"]), chance.choice([0, 7])
        job_id = chance.choice([*due, b"unknown"])
        if step == "claim" and (job := queue.claim(0)):
            assert due[job.id] <= shop.now_s
            due[job.id], claimed[job.id] = shop.now_s + 10, job
        with chance.choice([shop.db.transaction, contextlib.nullcontext])() as txn:
            if step == "put":
                due[queue.put(b"a", delay=delay, txn=txn)] = shop.now_s + delay
            elif step == "retry" and job_id in claimed:
                claimed.pop(job_id).retry(delay, reason="no", txn=txn)
                due[job_id] = shop.now_s + delay
            elif step == "cancel":
                waits = job_id in due and (job_id not in claimed or due[job_id] <= shop.now_s)
                assert queue.cancel(job_id, txn=txn) == waits
                if waits:
                    del due[job_id]
        later = {each for each in due if due[each] > shop.now_s}
        assert queue.stats()[:3] == (len(due) - len(later), len(later - {*claimed}), len(later & {*claimed}))
    shop.now_s += 11
    assert all(queue.cancel(job_id) for job_id in due)
    assert not left_over(shop.db)


def test_raw_data_refuses_these_calls_by_name():
    with MemoryClient() as db:
        queue = Queue(db, b"q/")
        job_id, job = queue.put(b"a"), queue.claim(0)
        for call in (
            queue.cancel,
            queue.discard,
            queue.reason,
            lambda _: queue.stats(),
            lambda _: job.retry(reason=""),
        ):
            with pytest.raises(TypeError, match="give it a database from open"):
                call(job_id)


def test_timeouts_can_be_timedeltas(rig):
    moment = timedelta(milliseconds=10)
    assert Queue(rig.db, b"q/").claim(moment) is None
    with Lock(rig.db, b"l"), Semaphore(rig.db, b"s", 1):
        assert not Lock(rig.db, b"l").acquire(moment)
        assert not Semaphore(rig.db, b"s", 1).acquire(moment)


def test_a_name_that_is_no_text_is_refused_with_the_remedy(rig):
    limiter = RateLimiter(rig.db, b"r/", 1, 60)
    for call in (limiter.allow, limiter.wait, lambda name: Lock(rig.db, b"l", name=name)):
        with pytest.raises(TypeError, match=r"not int: pass str\(name\)"):
            call(7)


def test_jobs_that_do_not_decode_hide_no_other_dead_letter(rig):
    plain = Queue(rig.db, b"q/", tries_max=1)
    ids = [plain.put(data) for data in (b"{", b"1", b"[", b"2")]
    while job := plain.claim(0):
        job.retry()
    letters = Queue(rig.db, b"q/", codec="json").dead_letters()
    assert {next(letters), next(letters)} == {(ids[1], 1), (ids[3], 2)}
    with pytest.raises(CodecError) as raised:
        next(letters)
    assert raised.value.key == b"q/dead/" + min(ids[0], ids[2])
