"""The rows that a recipe makes the stores read do not grow with what is waiting or finished."""

import pytest

from flaredb._sync.recipes.wait_queue import QueueWait
from flaredb.recipes import Lock, Queue
from tests.marks import nightly_after

pytestmark = pytest.mark.thorough

FEW, MANY = 200, 700
ROUNDS = 10


class Meter:
    """Counts the rows that a memory store reads, old and deleted versions included."""

    def __init__(self, rig):
        self.rows = 0
        owner, name = (rig.store._raw, "_engine") if rig.is_raw else (rig.store._txns, "_rows")
        self._inner = getattr(owner, name)
        setattr(owner, name, self)

    def __getattr__(self, name):
        return getattr(self._inner, name)

    def get(self, *given):
        self.rows += 1
        return self._inner.get(*given)

    def multi_get(self, cf, keys):
        self.rows += len(keys)
        return self._inner.multi_get(cf, keys)

    def scan(self, *given, **named):
        for row in self._inner.scan(*given, **named):
            self.rows += 1
            yield row


def pile_up(queue, state, count):
    for _ in range(count):
        queue.put(b"old")
        if state != "waiting":
            job = queue.claim(0)
            if state == "done":
                job.done()
            elif state != "taken":
                job.retry(after=100_000 if state == "delayed" else 0)
            if state == "dead":
                assert queue.claim(0) is None


@pytest.mark.parametrize("state", nightly_after(2, ["waiting", "taken", "delayed", "dead", "done"]))
def test_a_claim_reads_the_same_whatever_the_backlog(rig, state, monkeypatch):
    monkeypatch.setattr("flaredb._sync.recipes.raw_jobs.SWEEP_JOBS", 20)

    def new_queue():
        return Queue(rig.db, b"q/", deadline=100_000, tries_max=1)

    meter, costs = Meter(rig), []
    for count in (FEW, MANY - FEW):
        pile_up(new_queue(), state, count)
        for _ in range(2):  # the first time, the head moves over all that
            rig.now_s += 20
            meter.rows = 0
            for _ in range(ROUNDS):
                new_queue().put(b"new")
                new_queue().claim(0).done()
                if state != "waiting":
                    assert new_queue().claim(0) is None
        costs.append(meter.rows // ROUNDS)
    assert 0 < costs[1] < 1.5 * costs[0]


@pytest.mark.parametrize("has_hints", [True, False])
def test_jobs_come_back_from_behind_many_taken_ones(rig, has_hints):
    queue = Queue(rig.db, b"q/", deadline=1000)
    for number in range(400):
        queue.put(b"%d" % number)
    jobs = [queue.claim(0) for _ in range(400)]
    assert [int(job.data) for job in jobs] == list(range(400))
    jobs[399].retry()
    jobs[40].retry()
    if not has_hints:  # as 0.2 stored jobs that were given back
        rig.db.delete_range(prefix=b"q/wake/")
    assert {queue.claim(0 if has_hints else 60).data for _ in range(2)} == {b"399", b"40"}


def test_a_lock_reads_the_same_after_many_waiters(rig):
    meter, costs = Meter(rig), []
    for count in (50, 250):
        for _ in range(count):
            line = QueueWait(rig.db, b"l", [b"l"], 10)
            line._stand()
            line._leave()
        meter.rows = 0
        with Lock(rig.db, b"l"):
            assert Lock(rig.db, b"l").acquire(0) is None
            line = QueueWait(
                rig.db, b"l", [b"l"], 10
            )  # as a waiter does, without its number of looks depending on time
            assert line._stand() is None
            line._leave()
        costs.append(meter.rows)
    assert 0 < costs[1] < 1.5 * costs[0]
