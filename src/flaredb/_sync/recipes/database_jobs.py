"""Generated from recipes/aio/database_jobs.py by scripts/gen_sync_calls.py: change that file instead."""

import hashlib
import math
import secrets
import time
from functools import partial

from flaredb import Database, Transaction
from flaredb._sync.recipes.tries_limit import TriesLimit
from flaredb.client.interface import prefix_end
from flaredb.client.interface.plans import Guess, repeatable
from flaredb.errors import ConflictError
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.recipes.claims import Claim
from flaredb.recipes.errors import LeaseLostError
from flaredb.recipes.job_states import (
    ID_AT,
    SECOND,
    TS_DIGITS,
    State,
    When,
    place_at,
    reason_in,
    state_in,
    ts_after,
    ts_of,
    versioned,
    without_version,
)
from flaredb.recipes.queue_stats import QueueStats

CLAIMED_MAX = 1_024
SLOW_COMMIT_BYTES = 256 * 1024
"""A larger commit may take longer than LAG_S. It holds the head back by a place without a job: a pin."""

ID_ERROR_S = 1
"""An id begins with the time at which its job should be due. The search for its place starts this much earlier."""

PIN_S = 120


def _new_id(when: When, key: bytes | None) -> bytes:
    job_id = b"%016x%b" % (time.time_ns() + int(when.delay * 10**9), secrets.token_hex(8).encode())
    return job_id if key is None else b"%b-%b" % (job_id, hashlib.sha256(key).hexdigest()[:32].encode())


class _Arrivals:
    """The jobs that a transaction puts or retries. They get their places at its commit, however long it was open."""

    def __init__(self, jobs: DatabaseJobs) -> None:
        self._jobs = jobs
        self.delays: dict[bytes, When] = {}
        """By the job's id."""
        self.tries: dict[bytes, int] = {}
        """Of those that are retried."""
        self.found: dict[bytes, bytes] = {}
        """The rows of the jobs because of which a put has added nothing."""

    def prepare(self, txn: Transaction) -> None:
        for key, data in self.found.items():
            if not txn.join().has_written(key):
                txn.join().require_value(key, data)
        if self.delays:
            self._jobs.line_up(txn, self.delays, self.tries)


class DatabaseJobs:
    """All calls of Queue but ``claim``."""

    def __init__(self, db: Database, prefix: bytes, deadline: float, limit: TriesLimit) -> None:
        self._db = db
        self._job, self._due, self._state, self._dead, self._head = (
            prefix + name for name in (b"job/", b"due/", b"state/", b"dead/", b"head/")
        )
        self._reason, self._key = prefix + b"reason/", prefix + b"key/"
        self._deadline = deadline
        self._limit = limit
        self._claimed: dict[bytes, State] = {}
        """By owner: the states that recent claims have written, which ``finish`` need not read again."""

    # ------------------------------------------------ adding

    def put(self, data: bytes, when: When, key: bytes | None) -> bytes:
        """See Queue."""
        job_id = _new_id(when, key)

        def guess(ts: int) -> Guess:
            place = place_at(self._due_ts(ts, when), job_id)
            return Guess({self._job + job_id: data, self._due + place: b"job"}, empty=[self._heads_after(place)])

        add = partial(self._add, job_id=job_id, data=data, when=when)
        if key is not None or len(data) >= SLOW_COMMIT_BYTES // 2:
            return self._db.run_transaction(add, timeout=self._timeout)
        self._db._write_if(guess, add, self._timeout)
        return job_id

    def put_in(self, txn: Transaction, data: bytes, when: When, key: bytes | None) -> bytes:
        """See Queue."""
        with txn.join().order.alone():
            self._limit.store_with(txn)
            return self._add(txn, _new_id(when, key), data, when)

    def revive(self, job_id: bytes) -> bool:
        """See Queue."""

        def work(txn: Transaction) -> bool:
            data = txn.get_for_update(self._dead + job_id)
            if data is None or self._add(txn, job_id, data, When()) != job_id:
                return False
            txn.delete_many([self._dead + job_id, self._state + job_id, self._reason + job_id])
            return True

        return self._db.run_transaction(work, timeout=self._timeout)

    def _add(self, txn: Transaction, job_id: bytes, data: bytes, when: When) -> bytes:
        """Returns ``job_id``, or the id of the job that has its key."""
        if row := self._key_row(job_id):
            if stored := txn.get(row):  # not for update: puts that add nothing do not conflict
                holder = without_version(row, stored)
                if (found := txn.get(self._job + holder)) is not None:
                    self._arrivals(txn).found[self._job + holder] = found
                    return holder
            txn.put(row, versioned(job_id))
        txn.put(self._job + job_id, data)
        self._arrivals(txn).delays[job_id] = when
        return job_id

    def _key_row(self, job_id: bytes) -> bytes | None:
        _, _, digest = job_id.partition(b"-")
        return self._key + digest if digest else None

    def _due_ts(self, now_ts: int, when: When) -> int:
        """A datetime counts by the cluster's clock, not by this machine's."""
        if when.at_ms is None:
            return now_ts + math.ceil(when.delay * SECOND)
        offset = self._db._operations.core().local.pd_news.offset
        return max(now_ts, offset.physical_ms(when.at_ms) << LOGICAL_BITS)

    def _arrivals(self, txn: Transaction) -> _Arrivals:
        return txn.join().add(self._due, _Arrivals(self))

    def line_up(self, txn: Transaction, delays: dict[bytes, When], tries: dict[bytes, int]) -> None:
        """Give new and retried jobs their places. Pre: the commit follows."""
        now_ts = self._db.new_id()
        due = {job_id: self._due_ts(now_ts, when) for job_id, when in delays.items()}
        first = place_at(min(due.values()))
        if txn.join().commit_bytes > SLOW_COMMIT_BYTES:
            with repeatable():
                self._db.put(self._due + first, b"pin", ttl=PIN_S)
        places = [place_at(ts, job_id, number) for number, (job_id, ts) in enumerate(due.items())]
        states = {
            self._state + job_id: State(place, tries[job_id], b"").encoded()
            for job_id, place in zip(due, places, strict=True)
            if job_id in tries
        }
        txn.put_many({self._due + place: b"job" for place in places} | states)
        txn.join().require_empty(*self._heads_after(first))

    def _heads_after(self, place: bytes) -> tuple[bytes, bytes]:
        return self._head + place + b"\x00", prefix_end(self._head)

    @property
    def _timeout(self) -> float:
        timeout_ms: int = self._db._client._core.options.timeout_ms
        return timeout_ms / 1000

    # ------------------------------------------------ claimed jobs

    def finish(self, job_id: bytes, owner: bytes) -> None:
        """Its work is done, so it goes even if another worker has it now, or if it has become a dead letter."""

        def work(txn: Transaction) -> None:
            txn.join().make_one_call()
            state = state_in(txn.get(self._state + job_id))
            if not state.place:
                txn.delete(self._dead + job_id)
                if txn.get(self._job + job_id) is not None:  # it was revived
                    state = state._replace(place=self._find_place(job_id))
            self._remove(txn, job_id, state.place, with_reason=state.tries > 1 or state.owner != owner)

        if (known := self._claimed.pop(owner, None)) is None or self._key_row(job_id):
            self._db.run_transaction(work, timeout=self._timeout)
        else:
            gone = dict.fromkeys(self._keys_to_remove(job_id, known.place, with_reason=known.tries > 1))
            guess = Guess(gone, {self._state + job_id: known.encoded()})
            # It takes its own timestamp: too few of a queue's writes could share the leader's request.
            # See docs/design/tables.md#recipes.
            self._db._write_if(lambda _ts: guess, work, self._timeout)

    def finish_in(self, txn: Transaction, job_id: bytes, owner: bytes) -> None:
        """Whoever else claims or finishes the job writes its state too, so only one of them commits."""
        with txn.join().order.alone():
            state = self._own_state(txn, job_id, owner)
            self._remove(txn, job_id, state.place, with_reason=state.tries > 1)

    def _own_state(self, txn: Transaction, job_id: bytes, owner: bytes) -> State:
        key = self._state + job_id
        if (state := state_in(txn.get_for_update(key))).owner == owner:
            return state
        if not txn.join().has_written(key) and state_in(self._db.get(key)).owner == owner:
            raise ConflictError("this transaction began before the job was claimed: run it again", key=key)
        raise LeaseLostError(f"the job {job_id.decode()} is done, was given back, or has gone to another worker")

    def give_back(self, job_id: bytes, owner: bytes, after: float, reason: str | None = None) -> None:
        """See Queue."""
        self._reschedule(job_id, owner, after, b"", reason=reason)

    def give_back_in(self, txn: Transaction, job_id: bytes, owner: bytes, after: float, reason: str | None) -> None:
        """See Queue."""
        with txn.join().order.alone():
            state = self._own_state(txn, job_id, owner)
            self._note(txn, job_id, state.tries, reason)
            txn.delete_many([self._due + state.place, self._state + job_id])
            arrivals = self._arrivals(txn)
            arrivals.delays[job_id], arrivals.tries[job_id] = When(after), state.tries

    def note_failure(self, claim: Claim, reason: str) -> None:
        """Keep the reason, and leave the job claimed for another deadline."""
        self._reschedule(claim.id, claim.owner, self._deadline, claim.owner, reason=reason)

    def _note(self, txn: Transaction, job_id: bytes, tries: int, reason: str | None) -> None:
        if reason is not None:
            txn.put(self._reason + job_id, b"%d %b" % (tries, reason.encode(errors="backslashreplace")))

    def extend(self, job_id: bytes, owner: bytes, deadline: float) -> bool:
        """See Queue."""
        return self._reschedule(job_id, owner, deadline, owner)

    def renew(self, job_id: bytes, owner: bytes, deadline: float) -> bool:
        """Like ``extend``, but also after the deadline, unless another worker has taken the job."""
        return self._reschedule(job_id, owner, deadline, owner, may_be_late=True)

    def unclaim(self, claim: Claim) -> None:
        """Give a job back that no worker has seen: the try does not count."""
        self._reschedule(claim.id, claim.owner, 0, b"", more_tries=-1)

    def _reschedule(
        self,
        job_id: bytes,
        owner: bytes,
        after: float,
        new_owner: bytes,
        more_tries: int = 0,
        reason: str | None = None,
        may_be_late: bool = False,
    ) -> bool:
        self._claimed.pop(owner, None)

        def work(txn: Transaction) -> bool:
            txn.join().make_one_call()
            state = state_in(txn.get(self._state + job_id))
            if state.owner != owner or (new_owner and not may_be_late and not state.is_running(txn.start_ts)):
                return False
            self._note(txn, job_id, state.tries, reason)
            place = place_at(ts_after(txn.start_ts, after), job_id)
            self._move(txn, state.place, State(place, state.tries + more_tries, new_owner))
            if place < state.place:
                txn.join().require_empty(*self._heads_after(place))
            return True

        return self._db.run_transaction(work, timeout=self._timeout)

    def _move(self, txn: Transaction, place: bytes, state: State) -> None:
        txn.delete(self._due + place)
        txn.put_many(self._rows_of(state))

    def _rows_of(self, state: State) -> dict[bytes, bytes]:
        return {self._due + state.place: b"job", self._state + state.place[ID_AT:]: state.encoded()}

    def _remove(self, txn: Transaction, job_id: bytes, place: bytes, with_reason: bool = True) -> None:
        txn.delete_many(self._keys_to_remove(job_id, place, with_reason))
        if (row := self._key_row(job_id)) and txn.get_for_update(row) == versioned(job_id):
            txn.delete(row)

    def _keys_to_remove(self, job_id: bytes, place: bytes, with_reason: bool) -> list[bytes]:
        keys = [self._job + job_id, self._state + job_id, *([self._due + place] if place else [])]
        return [*keys, self._reason + job_id] if with_reason else keys

    # ------------------------------------------------ operating

    def cancel(self, job_id: bytes) -> bool:
        """See Queue."""

        def work(txn: Transaction) -> bool:
            return self.cancel_in(txn, job_id)

        return self._db.run_transaction(work, timeout=self._timeout)

    def cancel_in(self, txn: Transaction, job_id: bytes) -> bool:
        """See Queue."""
        with txn.join().order.alone():
            state = state_in(txn.get_for_update(self._state + job_id))
            if state.is_running(txn.start_ts) or txn.get_for_update(self._job + job_id) is None:
                return False
            arriving = self._arrivals(txn).delays
            self._remove(txn, job_id, b"" if job_id in arriving else state.place or self._find_place(job_id))
            arriving.pop(job_id, None)
            return True

    def _find_place(self, job_id: bytes) -> bytes:
        """The place of a job without a state; b"" if it has none. Only a write of its state can change that."""
        with self._db.snapshot() as now:
            due_in_s = (int(job_id[:TS_DIGITS], 16) - time.time_ns()) / 10**9
            likely = self._due + place_at(max(0, ts_after(now.ts, due_in_s - ID_ERROR_S)))
            for low, high, reverse in (likely, prefix_end(self._due), False), (self._due, likely, True):
                for key in now.scan(low, high, reverse=reverse, keys_only=True):
                    if key.endswith(job_id):
                        return key.removeprefix(self._due)
        return b""

    def discard(self, job_id: bytes) -> bool:
        """See Queue."""

        def work(txn: Transaction) -> bool:
            if is_dead := txn.get(self._dead + job_id) is not None:
                txn.delete_many([self._dead + job_id, self._reason + job_id])
            return is_dead

        return self._db.run_transaction(work, timeout=self._timeout)

    def reason(self, job_id: bytes) -> str | None:
        """Release 0.5 left the reasons of finished jobs behind; those do not count."""
        reason, *others = self._db.get_many([prefix + job_id for prefix in (self._reason, self._state, self._dead)])
        return None if others == [None, None] else reason_in(reason)[1]

    def stats(self) -> QueueStats:
        """See Queue."""
        with self._db.snapshot() as now:
            low, middle, high = self._due, self._due + place_at(now.ts + 1), prefix_end(self._due)
            jobs, later = now.count(prefix=self._job), now.count(middle, high)
            if later and later + now.count(low, middle) != jobs:  # there are pins, or places without a job
                later = sum([listed == b"job" for _, listed in now.scan(middle, high)])
            running = sum([state_in(state).is_running(now.ts) for _, state in now.scan(prefix=self._state)])
            age_s = 0.0
            if ready := max(0, jobs - later):
                for key, listed in now.scan(low, middle):
                    if listed != b"pin":
                        age_s = round((now.ts - ts_of(key.removeprefix(self._due))) / SECOND, 3)
                        break
            return QueueStats(ready, max(0, later - running), running, now.count(prefix=self._dead), age_s)
