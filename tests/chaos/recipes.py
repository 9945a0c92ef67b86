"""A Lock has one holder and fences the former ones; a Queue's jobs are finished once; a Counter counts once."""

import random
import time
from functools import partial
from typing import Any

from flaredb.local.waiting import wait_until
from flaredb.recipes import Counter, Lock, Queue
from tests.chaos.history import Outcome
from tests.chaos.workload import Setting, Workload
from tests.patience import HANG_S

LOCK, FENCED = b"c-lock", b"t-fenced/"
QUEUE, ORDERED, FINISHED = b"k-queue/", b"c-ordered/", b"t-finished/"
COUNTER = b"k-counter"
TTL_S = 2.0
"""Shorter than the longest faults, so that leases and claims are lost."""
POLL_S = 0.05


class Locking(Workload):
    KINDS = ("fenced write",)

    def __init__(self, setting: Setting) -> None:
        self.taken_s: dict[int, float] = {}
        """When each token was received."""
        super().__init__(setting, [(f"holder-{number}", self._run_holder) for number in range(2)])

    def _check_end(self, now: Any) -> None:
        notes = [note for _, note in now.items(FENCED)]
        self._check_notes(notes)
        tokens = [int(note.split(b"/")[0]) for note in notes]
        assert tokens == sorted(tokens), f"a former holder has written after a later one: {tokens}"

    def _run_holder(self, name: str, chance: random.Random) -> None:
        lock = Lock(self.db, LOCK, ttl=TTL_S, name=name)
        while self._goes_on():
            _, token = self._attempt("wait for the lock", lock.acquire, 2 * TTL_S)
            if token is None:
                continue
            try:
                assert token not in self.taken_s, f"two holders got the token {token}"
                self.taken_s[token] = time.monotonic()
                for number in range(chance.randint(1, 3)):
                    note = b"%d/%d" % (token, number)
                    self._attempt("fenced write", self._transact, partial(_write, lock, note), chance, note=note)
                    self._hold(lock, token, chance.uniform(0, TTL_S / 4))
            finally:
                lock.release()

    def _hold(self, lock: Lock, token: int, duration_s: float) -> None:
        end_s = time.monotonic() + duration_s
        while True:
            sure_s = time.monotonic() - self.setting.clock_error_s
            later = [other for other, taken_s in self.taken_s.copy().items() if other > token and taken_s <= sure_s]
            assert not (later and lock.is_held), f"two holders: {token} and {later}"
            if self._stop.wait(POLL_S) or time.monotonic() > end_s:
                return


def _write(lock: Lock, note: bytes, txn: Any) -> None:
    lock.require(txn)
    txn.put(b"%b%08d" % (FENCED, txn.increment(b"t-fence")), note)


class Jobs(Workload):
    KINDS = ("job put", "job done")

    def __init__(self, setting: Setting) -> None:
        workers = [(f"worker-{number}", self._run_worker) for number in range(2)]
        super().__init__(setting, [("producer", self._run_producer), *workers])

    def _queue(self) -> Queue:
        return Queue(self.db, QUEUE, deadline=TTL_S, tries_max=1_000_000)

    def _check_end(self, now: Any) -> None:
        ordered = [key.removeprefix(ORDERED) for key in now.keys(ORDERED)]
        self._check_notes(ordered)
        queue, chance = self._queue(), random.Random(self.setting.seed)
        assert wait_until(lambda: self._work(queue, chance) or not len(queue), HANG_S), "jobs are never given out"
        times = self.db.get_many([FINISHED + note for note in ordered], timeout=HANG_S)
        wrong = {note: count for note, count in zip(ordered, times, strict=True) if count != b"1"}
        assert not wrong, f"jobs that were not finished once: {wrong}"

    def _run_producer(self, _name: str, chance: random.Random) -> None:
        queue, number = self._queue(), 0
        while self._goes_on() and self._goes_on():
            number += 1
            note = b"%06d" % number
            self._attempt("job put", self._transact, partial(_order, queue, note), chance, note=note)

    def _run_worker(self, _name: str, chance: random.Random) -> None:
        queue = self._queue()
        while self._goes_on():
            self._work(queue, chance)

    def _work(self, queue: Queue, chance: random.Random) -> None:
        _, job = self._attempt("wait for a job", queue.claim, 0.5)
        if job is not None:
            assert self._notes.get(job.data) is not Outcome.REFUSED, f"the put of the job {job.data!r} has failed"
            self._attempt("job done", self._transact, partial(_finish, job), chance)


def _order(queue: Queue, note: bytes, txn: Any) -> None:
    txn.put(ORDERED + note, b"")
    queue.put(note, txn=txn)


def _finish(job: Any, txn: Any) -> None:
    job.done(txn=txn)
    txn.increment(FINISHED + job.data)


class Counting(Workload):
    KINDS = ("count",)

    def __init__(self, setting: Setting) -> None:
        self._sums: list[int] = []
        super().__init__(setting, [(f"counter-{number}", self._run_counter) for number in range(2)])

    def _check_end(self, now: Any) -> None:
        assert len(set(self._sums)) == len(self._sums), "two additions returned the same sum"
        done, unknown = len(self._sums), self.outcomes["count", Outcome.UNKNOWN]
        value = int(now.get(COUNTER) or 0)
        assert done <= value <= done + unknown, f"the counter is {value} after {done} additions and {unknown} unknown"

    def _run_counter(self, _name: str, _chance: random.Random) -> None:
        counter = Counter(self.db, COUNTER)
        while self._goes_on():
            outcome, total = self._attempt("count", counter.add)
            if outcome is Outcome.DONE:
                self._sums.append(total)
