"""Generated from recipes/aio/queue.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import contextlib
import math
import time
import traceback
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Generic, Literal, TypeVar, cast, overload

from flaredb import Database
from flaredb._sync.recipes.calls import DbOrView, Key, Txn, locate, transaction_of
from flaredb._sync.recipes.database_claims import DatabaseClaims
from flaredb._sync.recipes.database_jobs import DatabaseJobs
from flaredb._sync.recipes.raw_jobs import RawJobs
from flaredb._sync.recipes.tries_limit import TriesLimit
from flaredb._sync.views.view import View
from flaredb.client.interface import BegunWork, as_bytes, now_s
from flaredb.client.interface.plans import repeatable
from flaredb.client.views.coding import Coding
from flaredb.codecs import Codec, Name, codec_of
from flaredb.errors import ClientError, CodecError
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.claims import Claim
from flaredb.recipes.job_states import When
from flaredb.recipes.queue_stats import QueueStats
from flaredb.recipes.threads import Counted, Db, whole

V = TypeVar("V", default=bytes)


DELAY_S_MAX = 10 * 365 * 24 * 3600
REASON_CHARS_MAX = 4_000
STALL_SHARE = 0.25
"""So much of a deadline may have passed when ``claim`` or ``extend`` returns."""


def _reason_text(reason: str | BaseException) -> str:
    """A long one keeps both of its ends, because a traceback has the error last."""
    if isinstance(reason, BaseException):
        reason = "".join(traceback.format_exception_only(reason)).rstrip()
    if not isinstance(reason, str):
        raise TypeError(f"reason must be text or an exception, not {type(reason).__name__}")
    half = REASON_CHARS_MAX // 2
    return reason if len(reason) <= REASON_CHARS_MAX else f"{reason[: half - 5]} ... {reason[-half:]}"


def _when(delay: float, at: datetime | None) -> When:
    if at is None:
        if not 0 <= delay <= DELAY_S_MAX:
            raise ValueError(f"delay must be at least 0 seconds and at most 10 years, not {delay}")
        return When(delay)
    if not isinstance(at, datetime):
        raise TypeError(f"at must be a datetime, not {type(at).__name__}: pass seconds as delay")
    if at.utcoffset() is None:
        raise ValueError("at needs a time zone, as in datetime.now(UTC): machines may differ in their local time")
    if delay:
        raise ValueError("give a job either delay or at")
    if (delay := at.timestamp() - time.time()) > DELAY_S_MAX:
        raise ValueError(f"at must be at most 10 years ahead, not {at}")
    return When(max(0, delay), math.ceil(at.timestamp() * 1000))


@dataclass
class Job(Generic[V]):
    """A job that this worker has claimed."""

    id: bytes
    data: V
    tries: int
    """How often the job was claimed, this time included."""

    _queue: Queue[V] = field(repr=False)
    _owner: bytes = field(repr=False)
    reason: str | None = field(default=None, repr=False)
    """Why an earlier attempt failed, as for ``Queue.reason``."""

    def done(self, *, txn: Txn | None = None) -> None:
        """Remove the job, even if it has become a dead letter meanwhile: its work is done.

        With ``txn`` it is removed by that transaction's commit, and of all transactions that do so only one commits.
        Errors then: LeaseLostError if the job has gone to another worker, was given back, or is done.
        """
        with BegunWork():
            self._queue.finish(self.id, self._owner, txn=txn)

    def retry(
        self, after: float | timedelta = 0, *, reason: str | BaseException | None = None, txn: Txn | None = None
    ) -> None:
        """Give the job back. Another worker can claim it after ``after`` seconds.

        ``reason``: why it has failed; up to 4,000 characters are kept. With ``txn`` it is given back by that
        transaction's commit, with the errors of ``done``. Both need a database: TypeError on raw data.
        """
        with BegunWork():
            self._queue.give_back(self.id, self._owner, after, reason=reason, txn=txn)

    def extend(self, deadline: float | timedelta) -> bool:
        """Keep the job for ``deadline`` seconds from now. False if the claim has expired: another may work on it."""
        with BegunWork():
            return self._queue.extend(self.id, self._owner, deadline)


class Queue(Counted, Generic[V]):
    """A job queue under ``prefix``. Threads or tasks may share the object. Reuse it, because a new one scans more."""

    @overload
    def __init__(
        self: Queue[bytes],
        db: Db,
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: None = None,
    ) -> None: ...
    @overload
    def __init__(
        self,
        db: View[Any, V],
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: None = None,
    ) -> None: ...
    @overload
    def __init__(
        self: Queue[str],
        db: DbOrView,
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: Literal["utf-8"],
    ) -> None: ...
    @overload
    def __init__(
        self: Queue[Any],
        db: DbOrView,
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: Literal["json", "msgpack"],
    ) -> None: ...
    @overload
    def __init__(
        self,
        db: DbOrView,
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: Codec[Any, V],
    ) -> None: ...
    def __init__(
        self,
        db: DbOrView,
        prefix: Key,
        *,
        deadline: float | timedelta = 60,
        tries_max: int | None = None,
        codec: Name | Codec[Any, Any] | None = None,
    ) -> None:
        """Does no I/O.

        ``deadline``: the seconds until a claimed job goes to another worker. ``tries_max``: a job that was claimed this
        many times without being done becomes a dead letter. This object's first ``put`` or ``claim`` stores it for the
        whole queue; None keeps the stored limit, at first 5. ``codec``: how jobs become bytes; by default as the values
        of ``db``.
        """
        deadline = seconds_of(deadline)
        check_at_least(1, deadline=deadline, tries_max=1 if tries_max is None else tries_max)
        self._db, self._prefix = locate(db, prefix, "the prefix")
        if codec is None and isinstance(db, View):
            codec = db._coding.codec
        self._coding = None if codec is None else Coding(codec_of(codec))
        self._deadline, self._limit = deadline, TriesLimit(self._db, self._prefix, tries_max)
        self._jobs = (
            DatabaseClaims(self._db, self._prefix, deadline, self._limit)
            if isinstance(self._db, Database)
            else RawJobs(self._db, self._prefix, deadline, self._limit)
        )

    def put(
        self,
        data: V,
        *,
        txn: Txn | None = None,
        delay: float | timedelta = 0,
        at: datetime | None = None,
        key: bytes | str | None = None,
    ) -> bytes:
        """Add a job and return its id. With ``txn`` the job exists if and when that transaction commits.

        ``delay``: the seconds until a worker can get the job; with ``txn``, they count from the start of the commit.
        ``at``: that moment as a datetime with a time zone; one in the past means now. ``key``: while a job with this
        key waits or runs, nothing is added or changed, and the result is that job's id.

        Errors: ClientError; if it is undetermined, the job may have been added. TypeError for ``txn`` or ``key`` on raw
        data.
        """
        when = _when(seconds_of(delay), at)
        if key is not None:
            self._in_database("key")
            key = key.encode() if isinstance(key, str) else as_bytes(key, "the job's key")
        stored = (
            as_bytes(cast(bytes, data), "the job") if self._coding is None else self._coding.encoded(self._prefix, data)
        )
        if txn is None:
            self._limit.store()
            if isinstance(self._jobs, RawJobs):
                return self._jobs.put(stored, when.delay)
            return self._jobs.put(stored, when, key)
        joined = transaction_of(self._db, txn)
        assert isinstance(self._jobs, DatabaseJobs)
        return self._jobs.put_in(joined, stored, when, key)

    def claim(self, timeout: float | timedelta | None = None) -> Job[V] | None:
        """Wait for a job and claim it; None after ``timeout`` seconds. Jobs come roughly in the order they became due.

        Errors: CodecError for a job that does not decode. That counts as an attempt, and the next call gets the next
        job.
        """
        claims: list[Claim] = []
        try:
            due_s = None if timeout is None else now_s() + seconds_of(timeout)
            with BegunWork():  # a wait inside would use up the job's deadline
                self._limit.store()
                while True:
                    since_s = self._jobs.claim(claims, due_s)
                    if not claims or self._keep(claims[0].id, claims[0].owner, self._deadline, since_s):
                        break
                    claims.clear()
            for claim in claims:
                data = self._decoded(self._prefix + b"job/" + claim.id, claim.data)
                return Job(claim.id, data, claim.tries, self, claim.owner, claim.reason)
            return None
        except CodecError as error:
            if isinstance(self._jobs, DatabaseJobs):
                with contextlib.suppress(ClientError):
                    self._jobs.note_failure(claims[0], _reason_text(error))
            raise
        except BaseException:  # such as a cancellation: nobody will work on it
            for claim in claims:
                with contextlib.suppress(ClientError):
                    whole(self._jobs.unclaim, claim)
            raise

    def _keep(self, job_id: bytes, owner: bytes, deadline: float, since_s: float) -> bool:
        """Renew a deadline that began after ``since_s``, if a stall has used it up. False if the job is lost."""
        more_s, has_renewed = 0.0, False
        while (took_s := now_s() - since_s) > STALL_SHARE * deadline + more_s:
            since_s, more_s = now_s(), took_s if has_renewed else 0  # a renewal may be as slow as the last
            if not (has_renewed := whole(self._jobs.renew, job_id, owner, deadline + more_s)):
                return False
        return True

    def count(self) -> int:
        """The number of jobs that are not done, claimed ones included. Reads all their keys."""
        return self._db.count(prefix=self._prefix + b"job/")

    def dead_letters(self) -> Iterator[tuple[bytes, V]]:
        """The (id, data) of the jobs that have reached ``tries_max``.

        Errors: CodecError for the first job that does not decode, after all those that do.
        """
        prefix, failure = self._prefix + b"dead/", None
        for key, data in self._db.scan(prefix=prefix):
            try:
                decoded = self._decoded(key, data)
            except CodecError as error:
                failure = failure or error
            else:
                yield key.removeprefix(prefix), decoded
        if failure is not None:
            raise failure

    def _decoded(self, key: bytes, data: bytes) -> V:
        return cast(V, data if self._coding is None else self._coding.value(key, data))

    def revive(self, job_id: bytes) -> bool:
        """Put a dead letter back into the queue. False if there is none with this id, or another job has its key."""
        job_id = _checked_id(job_id)
        return whole(self._jobs.revive, job_id)

    def discard(self, job_id: bytes) -> bool:
        """Delete a dead letter. False if there is none with this id. Errors: TypeError on raw data."""
        jobs, job_id = self._in_database("discard"), _checked_id(job_id)
        return whole(jobs.discard, job_id)

    def cancel(self, job_id: bytes, *, txn: Txn | None = None) -> bool:
        """Remove a job that is ready or delayed. False if it is running, done or dead.

        With ``txn`` it is removed by that transaction's commit, which fails if a worker has claimed the job meanwhile.
        Errors: TypeError on raw data.
        """
        jobs, job_id = self._in_database("cancel"), _checked_id(job_id)
        if txn is None:
            return whole(jobs.cancel, job_id)
        return jobs.cancel_in(transaction_of(self._db, txn), job_id)

    def reason(self, job_id: bytes) -> str | None:
        """Why a job or dead letter last failed: what ``retry`` was given, a missed deadline, or a CodecError.

        None if no reason is known, or the job is gone. Errors: TypeError on raw data.
        """
        return self._in_database("reason").reason(_checked_id(job_id))

    def stats(self) -> QueueStats:
        """The numbers of jobs, and the age of the oldest. The stores read all keys. Errors: TypeError on raw data."""
        return self._in_database("stats").stats()

    def _in_database(self, what: str) -> DatabaseJobs:
        if not isinstance(self._jobs, DatabaseJobs):
            raise TypeError(f"a queue on raw data has no {what}: give it a database from open(), not connect()")
        return self._jobs

    # ------------------------------------------------ what jobs call

    def finish(self, job_id: bytes, owner: bytes, *, txn: Txn | None = None) -> None:
        """Internal: use ``Job.done`` instead."""
        if txn is None:
            whole(self._jobs.finish, job_id, owner)
            return
        joined = transaction_of(self._db, txn)
        assert isinstance(self._jobs, DatabaseJobs)
        self._jobs.finish_in(joined, job_id, owner)

    def give_back(
        self,
        job_id: bytes,
        owner: bytes,
        after: float | timedelta,
        *,
        reason: str | BaseException | None = None,
        txn: Txn | None = None,
    ) -> None:
        """Internal: use ``Job.retry`` instead."""
        after = seconds_of(after)
        check_at_least(0, after=after)
        after = min(after, DELAY_S_MAX)  # an exponential backoff would outgrow timestamps
        text = None if reason is None else _reason_text(reason)
        if txn is not None:
            self._in_database("txn").give_back_in(transaction_of(self._db, txn), job_id, owner, after, text)
        elif text is not None:
            jobs = self._in_database("reason")
            whole(jobs.give_back, job_id, owner, after, text)
        else:
            whole(self._jobs.give_back, job_id, owner, after)

    def extend(self, job_id: bytes, owner: bytes, deadline: float | timedelta) -> bool:
        """Internal: use ``Job.extend`` instead."""
        deadline = seconds_of(deadline)
        if not deadline > 0:
            raise ValueError(f"deadline must be above 0, not {deadline}")
        with repeatable():
            since_s = now_s()
            is_extended = self._jobs.extend(job_id, owner, deadline)
            return is_extended and self._keep(job_id, owner, deadline, since_s)


def _checked_id(given: object) -> bytes:
    try:
        return as_bytes(given, "the job's id")
    except TypeError:
        advice = "pass job.id or the result of put, and encode() an id that you have kept as text"
        raise TypeError(f"the job's id must be bytes, not {type(given).__name__}: {advice}") from None
