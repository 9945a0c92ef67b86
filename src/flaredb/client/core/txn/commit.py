"""The end of a transaction: commit in one or two phases, or roll back.

1. Prewrite locks every key, with its new value, in all regions at once. One key is the *primary*.
2. The transaction is committed as soon as the primary's lock has become a value. The other keys follow in the
   background; a client that meets one of their locks before that asks the primary.

Two forms save round trips. If one request has all keys, the server commits them at once (one-phase commit). A small
transaction is committed as soon as all of its keys are locked (asynchronous commit): the primary's lock lists the
others, and the servers have chosen the commit timestamp.

A serializable transaction that has read keys which it does not lock takes both phases, and validates its reads between.

So does one that deletes whole ranges: it prewrites them in each of their regions (range_locks.py).

A ttl counts from the commit, but the prewrite has to name a time. A commit that comes much later than that time assumed
also takes both phases, and between them prewrites those keys again, with times that count from its timestamp.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import field
from functools import partial

from flaredb.client.core.batches import cut
from flaredb.client.core.errors import ClientError, ConflictError, DeadlockError, TimeoutError, UndeterminedError, shown
from flaredb.client.core.history import History
from flaredb.client.core.limits import value_too_large
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.steps import AnyOf, Background, Group, Plan
from flaredb.client.core.txn.expiry import check_unexpired, last_commit_ts, set_expiries, tolerance_ms
from flaredb.client.core.txn.keeping import SHORT_MS, keep_alive, prolong
from flaredb.client.core.txn.key_errors import AGAIN, changed_since_start, error_of, is_passed_by_gc, rolled_back
from flaredb.client.core.txn.key_ranges import NO_RANGES
from flaredb.client.core.txn.local_latches import KEYS_MAX, LocalLatches
from flaredb.client.core.txn.locking import lock_keys
from flaredb.client.core.txn.locks import CLEANUP_MS, LockWait, clear_way
from flaredb.client.core.txn.range_locks import finish_deletes, prewrite_deletes
from flaredb.client.core.txn.regions import Items, TxnCore, ask_region, run_by_region, run_together
from flaredb.client.core.txn.releasing import release, release_all, release_ranges
from flaredb.client.core.txn.repeats import Repeats, lock_rest
from flaredb.client.core.txn.state import LOCK_TTL_MS, Phase, TxnState
from flaredb.client.core.txn.sums import forget_sums, write_sums
from flaredb.client.core.txn.validation import needs_validation, validate, validate_locked_reads
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.errors import DENIED
from flaredb.model.limits import MIB
from flaredb.model.outcomes import Cause
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.answers import (
    Abort,
    CommitTsExpired,
    Locked,
    LockInfo,
    LockNotFound,
    RollbackAnswer,
    TxnKeyError,
    WriteConflict,
)
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckTxnStatus,
    Commit,
    Mutation,
    Op,
    PessimisticAction,
    Prewrite,
)
from flaredb.txn.times import is_expired

TTL_MS_MIN = 3_000
"""How long the locks of a small optimistic transaction outlive its client. They exist for the commit only."""

LARGE_BYTES = MIB
"""From this size on the commit may take long, so that its locks get heartbeats."""

AWAITED_DELETES = 64
"""A commit waits until the locks of so many deletes are gone, because the next scan would have to pass them all."""

ASYNC_KEYS_MAX = 256
ASYNC_KEY_BYTES_MAX = 4_096
"""Of an asynchronous commit, whose primary lock lists all other keys."""

WINDOW_MS = 2_000
"""Servers may choose a commit timestamp so far ahead of the present; otherwise the client asks PD for one."""

NO_CHOICE_TS = 1
"""As a limit of that choice, it makes servers decline."""

WAITING_LEFT_MS = 400
"""With less time left a store may not let a prewrite wait for a lock: the outcome would be unknown at the deadline."""

MAYBE_DONE = (Cause.ANSWER_LOST, Cause.UNDETERMINED_RESULT, Cause.STALE_COMMAND)
"""Failures after which a request may have been carried out, or may still be."""


@dataclass(slots=True)
class _Job:
    """One commit. ``mutations`` are those of all keys, in ascending order."""

    txn: TxnState
    mutations: dict[bytes, Mutation]
    primary: bytes
    deadline_ms: int
    is_async: bool
    min_commit_ts: int
    max_commit_ts: int = 0
    """For the servers' choice; 0: they choose none."""

    validates: bool = False
    """Its reads are checked at the commit timestamp."""

    timely_ts: int = MAX_TS
    """The last commit timestamp for which the mutations' times of expiry are good."""

    timely_ms: float = math.inf
    """The same moment by this machine's clock. A store's idea of the present may be old."""

    chosen_ts: int = 0
    """The largest timestamp that a server has chosen."""

    is_declined: bool = False
    """A server has chosen no timestamp, so the commit needs two phases."""

    committed_ts: int = 0
    """Other than 0: the transaction is known to be committed."""

    prewritten: set[bytes] = field(default_factory=set)
    """Keys that are locked, or may be."""

    is_unknown: bool = False
    """A request that commits the transaction by itself has no answer."""

    is_refused: bool = False
    """A server has answered that the transaction is not committed and never can be."""

    def may_be_committed(self) -> bool:
        """False only if it is certain that nobody will ever find the transaction committed (txn/fate.py)."""
        if self.is_refused:
            return False
        return self.is_unknown or (
            self.is_async and not self.is_declined and len(self.prewritten) == len(self.mutations)
        )

    def items(self) -> Items:
        """The keys with their values, which count for the size of a request."""
        return [(key, mutation.value) for key, mutation in self.mutations.items()]


def commit(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Commit. ``txn.commit_ts`` is set if it wrote anything.

    It goes on if the caller gives up, because others would have to wait until its locks expire.
    Errors: ConflictError, LockTimeoutError and others: nothing was applied. UndeterminedError: all or nothing was.
    """
    txn.check_open()
    if not txn.writes:
        core.unlatch(txn)
    if (key := txn.unprotected) is not None:
        yield from _end(core, txn, Phase.ROLLED_BACK)
        raise ConflictError(f"a scan has read key {shown(key)} under a lock that was then given up: {AGAIN}", key=key)
    if txn.adds:
        txn.adds = txn.adds_between(b"", b"")
    if not txn.writes and not txn.adds:
        try:
            check_unexpired(txn, txn.for_update_ts)
            if txn.is_pessimistic and txn.locks:
                yield from validate_locked_reads(core, txn, deadline_ms)
        except ClientError:
            yield from _end(core, txn, Phase.ROLLED_BACK)
            raise
        yield from _end(core, txn, Phase.COMMITTED)
        return
    group = Group()
    yield AnyOf(group, (_commit(core, txn, deadline_ms),))
    error = group.ended[0]
    if error is not None:
        raise error


def _commit(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    core.commits += 1
    try:
        if txn.asked:  # but not those that the commit will lock
            unused = [key for key in txn.asked if key not in txn.adds and key not in txn.writes]
            yield Background(release(core, txn, unused, is_final=True))
        yield from _repeat_commit(core, txn, deadline_ms)
    except Exception as error:
        if not (txn.is_repeated and isinstance(error, ConflictError)):
            core.unlatch(txn)
        raise
    finally:
        core.commits -= 1
    if core.latches is not None:
        core.latches.note_commit(txn.writes, txn.commit_ts)
        core.latches.leave(txn.place)


def _latch(latches: LocalLatches, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Wait for the client's earlier commits of the same keys. Errors: ConflictError if one of them has won."""
    txn.place = place = latches.join(txn.writes, txn.place)
    if place.blocked_at:
        yield from latches.wait(place, deadline_ms)
    if (key := latches.changed_since(txn.writes, txn.start_ts)) is not None:
        raise changed_since_start(key)


def _repeat_commit(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    has_read = bool(txn.start_ts)
    repeats = None if has_read else Repeats(core, deadline_ms)
    while True:
        began_ms = core.now_ms()
        try:
            yield from _commit_once(core, txn, deadline_ms, repeats)
            return
        except (ConflictError, DeadlockError) as error:
            if repeats is None or (txn.reads is not None and txn.reads.is_outdated):  # a recipe's condition
                raise
            if txn.deleted and core.now_ms() < core.ranges_refused_until_ms:  # only the call can find their keys
                raise
            yield from repeats.pause(error, txn)
        except ClientError as error:
            if repeats is None:
                raise
            # No barrier protects it while it waits for a store. One that is too old at once would be so again.
            if not is_passed_by_gc(error) or core.now_ms() - began_ms < SHORT_MS:
                raise repeats.explain(error) from error.__cause__
        # Its writes depend on nothing that it has read, so they may as well come after those of the other transaction.
        txn.start_ts = txn.for_update_ts = 0
        txn.locks, txn.asked, txn.primary = {}, set(), None
        txn.shared = txn.exclusive = txn.asked_ranges = NO_RANGES
        txn.range_primary = None
        forget_sums(txn)


def _commit_once(core: TxnCore, txn: TxnState, deadline_ms: int, repeats: Repeats | None) -> Plan[None]:
    """``repeats``: the earlier attempts of a transaction that has read nothing."""
    txn.phase, held = Phase.COMMITTING, len(txn.locks)
    try:
        # One that has locks must not wait here: the holder of a latch may be waiting for them.
        is_plain = repeats is None and not (txn.is_pessimistic or txn.for_update_ts or txn.asked_ranges)
        if is_plain and core.latches is not None and 0 < len(txn.writes) <= KEYS_MAX:
            yield from _latch(core.latches, txn, deadline_ms)
        if repeats is not None and txn.deleted and txn.size_bytes < LARGE_BYTES:
            yield from repeats.expect_writers(txn, TTL_MS_MIN)
        if repeats is not None and repeats.needs_turn:
            yield from repeats.take_turn(txn)
        if (txn.locks or txn.adds or txn.for_update_ts) and not txn.is_pessimistic:
            if txn.shared:
                yield prolong(core, txn, txn.lock_ttl_ms, lambda: txn.phase is Phase.COMMITTING)
            elif not txn.locks:
                txn.lock_ttl_ms = _ttl_ms(txn.commit_bytes)
            yield from lock_rest(core, txn, repeats is None, deadline_ms)
        elif txn.deleted and txn.is_pessimistic:  # an add to a key in a deleted range is a write without a lock
            yield from lock_keys(core, txn, list(txn.writes), False, deadline_ms)
        if txn.adds:
            yield from write_sums(core, txn, deadline_ms)
        job = yield from _prepare(core, txn, len(txn.locks) > held, deadline_ms)
    except ClientError:
        yield from _end(core, txn, Phase.ROLLED_BACK)
        raise
    if txn.commit_bytes >= LARGE_BYTES and txn.primary is None:
        txn.primary = job.primary
        yield from keep_alive(core, txn)
    try:
        keys = run_by_region(core, job.items(), lambda items: _prewrite(core, job, items), deadline_ms)
        yield from (_with_deletes(core, job, keys) if txn.deleted else keys)
        if not job.committed_ts and job.is_async and not job.is_declined:
            job.committed_ts = job.chosen_ts
            yield Background(_commit_rest(core, txn, job.committed_ts, job.items()))
        elif not job.committed_ts:
            yield from _second_phase(core, job)
    except ClientError as error:
        if not job.committed_ts:
            if job.may_be_committed():
                txn.phase = Phase.UNKNOWN
                yield from _end_ranges(core, txn, None)
                raise undetermined(txn.start_ts, job.primary, error) from error
            txn.phase = Phase.ROLLED_BACK
            if job.prewritten or txn.locks or txn.deleted:
                # Also the primary if it was never locked: client-go waits until it tells the outcome.
                yield Background(_roll_back(core, txn.start_ts, {job.primary, *job.prewritten, *txn.locks}))
            yield from _end_ranges(core, txn, 0)
            raise
    txn.commit_ts, txn.phase = job.committed_ts, Phase.COMMITTED
    if txn.asked_ranges or txn.deleted:
        yield from _end_ranges(core, txn, txn.commit_ts)


def _end_ranges(core: TxnCore, txn: TxnState, commit_ts: int | None) -> Plan[None]:
    """Remove the range locks after a commit. ``commit_ts``: 0 if it has failed; None if that is not known."""
    if txn.deleted and commit_ts is not None:
        core.note_outcome(txn.start_ts, commit_ts)
        yield Background(finish_deletes(core, txn, commit_ts))
    if txn.asked_ranges:  # the commit of a range delete ends the other range locks in its regions
        yield Background(release_ranges(core, txn, txn.deleted if commit_ts else NO_RANGES))


def roll_back(core: TxnCore, txn: TxnState) -> Plan[None]:
    """Give the transaction up. Its locks are removed in the background."""
    if txn.phase is Phase.OPEN:
        core.unlatch(txn)
        yield from _end(core, txn, Phase.ROLLED_BACK)


def _end(core: TxnCore, txn: TxnState, phase: Phase) -> Plan[None]:
    """End a transaction of which no key was prewritten."""
    txn.phase = phase
    yield from release_all(core, txn)


# ---------------------------------------------------------------- first phase


def _prepare(core: TxnCore, txn: TxnState, has_locked: bool, deadline_ms: int) -> Plan[_Job]:
    """Choose the kind of commit. ``has_locked``: it has taken locks, and a timestamp for them, since it began."""
    is_fresh = not txn.start_ts
    if is_fresh:
        txn.start_ts = txn.tried_ts or (yield from core.timestamp(deadline_ms))
        txn.began_ms = core.now_ms()
    mutations = {
        key: Mutation(Op.DELETE, key) if value is None else Mutation(Op.PUT, key, value)
        for key, value in txn.writes.items()
    }
    for key in (*txn.checked, *txn.locks):
        mutations.setdefault(key, Mutation(Op.DELETE if txn.deleted and key in txn.deleted else Op.LOCK, key))
    mutations = dict(sorted(mutations.items()))
    is_async = (
        core.options.async_commit
        and not txn.deleted
        and len(mutations) <= ASYNC_KEYS_MAX
        and sum(map(len, mutations)) <= ASYNC_KEY_BYTES_MAX
    )
    job = _Job(
        txn,
        mutations,
        next(iter(mutations)) if txn.primary is None else txn.primary,
        deadline_ms,
        is_async,
        max(txn.start_ts, txn.for_update_ts) + 1,
    )
    if txn.tried_ts:
        job.prewritten, job.is_unknown, txn.tried_ts = set(mutations), True, 0
    now_ts = txn.start_ts if is_fresh else 0
    if txn.expiries:
        late_ms = tolerance_ms(txn)
        if late_ms and not now_ts:
            now_ts = yield from core.timestamp(deadline_ms)
        set_expiries(txn, mutations, now_ts)
        if late_ms:
            job.timely_ts, job.timely_ms = now_ts + (late_ms << LOGICAL_BITS), core.now_ms() + late_ms
    if needs_validation(txn, mutations):
        # Readers wait for its locks. If they could push its timestamp, each would undo the validation.
        job.validates, job.is_async, job.min_commit_ts = True, False, 0
    elif is_async or (core.options.one_phase_commit and not txn.deleted):
        if not is_fresh and (now_ts or not has_locked):
            # The servers may choose a timestamp just above the last read of these keys. It must not be below that of a
            # transaction that has ended before this commit began, nor below the one from which ttls count.
            job.min_commit_ts = (now_ts or (yield from core.timestamp(deadline_ms))) + 1
        job.max_commit_ts = min(job.min_commit_ts + (WINDOW_MS << LOGICAL_BITS), job.timely_ts)
        if txn.relies_on:
            job.max_commit_ts = min(job.max_commit_ts, last_commit_ts(txn))
    return job


def _with_deletes(core: TxnCore, job: _Job, keys: Plan[object]) -> Plan[None]:
    """Prewrite the range deletes together with the keys."""
    txn = job.txn
    txn.primary = job.primary
    yield prolong(core, txn, TTL_MS_MIN, lambda: txn.phase is Phase.COMMITTING)
    ranges = prewrite_deletes(core, txn, job.primary, TTL_MS_MIN, partial(_give_way, core, txn), job.deadline_ms)
    yield from run_together(core, [keys, ranges])
    # A store may have chosen PD's next timestamp for a one-phase commit in a range. The delete must come after that.
    yield from core.timestamp(job.deadline_ms)


def _prewrite(core: TxnCore, job: _Job, items: Items) -> Plan[None]:
    """Lock the keys of one region, or commit them if they are all. Errors: ClientError; Moved."""
    txn = job.txn
    mutations = [job.mutations[item[0]] for item in items]
    has_all = len(mutations) == len(job.mutations) and not txn.deleted
    has_primary = any(mutation.key == job.primary for mutation in mutations)
    is_one_phase = has_all and core.options.one_phase_commit and not job.validates and not job.is_declined
    # A lock that was lost can come back by a late request, which is forced past other commits: then its time differs.
    locked_at = {at: txn.locks[each.key].for_update_ts for at, each in enumerate(mutations)} if txn.locks else {}
    tries = 0

    def make() -> Prewrite:
        nonlocal tries
        tries += 1
        now_ms = core.now_ms()
        return Prewrite(
            mutations,
            job.primary,
            txn.start_ts,
            (LOCK_TTL_MS if txn.is_pessimistic else _ttl_ms(txn.commit_bytes)) + now_ms - txn.began_ms,
            txn_size=len(mutations),
            min_commit_ts=job.min_commit_ts,
            for_update_ts=txn.for_update_ts,
            pessimistic_actions=[PessimisticAction.DO_PESSIMISTIC_CHECK] * len(mutations) if txn.locks else [],
            for_update_ts_constraints=locked_at,
            use_async_commit=job.is_async,
            secondaries=[key for key in job.mutations if key != job.primary] if job.is_async and has_primary else [],
            try_one_pc=is_one_phase,
            max_commit_ts=job.max_commit_ts if now_ms <= job.timely_ms else NO_CHOICE_TS,
            is_retry_request=tries > 1,
            may_wait=job.deadline_ms - now_ms >= WAITING_LEFT_MS,
        )

    waits = LockWait()
    history = History(core.now_ms())
    while True:
        try:
            answer = yield from ask_region(core, items, make, job.deadline_ms, history)
        except TimeoutError as error:
            if not history.has(*MAYBE_DONE):
                waits.blame(error)
            raise waits.explain(error) from error.__cause__
        except AnswerTooLarge as error:
            if len(items) > 1:
                raise
            raise value_too_large(items[0][0], error.size_bytes, max(error.size_bytes - 1, 0)) from error
        finally:
            if history.has(*MAYBE_DONE):
                job.prewritten.update(mutation.key for mutation in mutations)
                job.is_unknown |= is_one_phase
        if not answer.errors:
            job.prewritten.update(mutation.key for mutation in mutations)
            job.committed_ts = job.committed_ts or answer.one_pc_commit_ts
            if job.is_unknown and not job.is_async:
                # After a split, this is how a part reports the one-phase commit whose answer was lost.
                job.committed_ts = job.committed_ts or answer.min_commit_ts
            job.chosen_ts = max(job.chosen_ts, answer.min_commit_ts)
            job.is_declined |= not answer.min_commit_ts
            return
        locks = [error.lock for error in answer.errors if isinstance(error, Locked)]
        if len(locks) < len(answer.errors):
            refusal = next(error for error in answer.errors if not isinstance(error, Locked))
            job.is_refused |= isinstance(refusal, WriteConflict)  # other refusals say nothing about earlier attempts
            if txn.locks and isinstance(refusal, Abort) and not refusal.text.startswith(DENIED):
                raise rolled_back(items[0][0])  # a pessimistic lock has expired and was removed
            raise error_of(refusal, items[0][0])
        if (job.validates or not has_all) and mutations[0].key not in job.prewritten:
            _give_way(core, txn, locks)
        yield from clear_way(core, locks, waits, job.deadline_ms)


def _give_way(core: TxnCore, txn: TxnState, locks: list[LockInfo]) -> None:
    """Raise ConflictError unless the locks are prewritten ones of older transactions, or are left over.

    A transaction that has prewritten keys waits for no others, so that no waits form a circle. The commit of the holder
    would be a conflict anyway.
    """
    now_ts = txn.start_ts + ((core.now_ms() - txn.began_ms) << LOGICAL_BITS)
    for lock in locks:
        is_over = is_expired(lock.start_ts, lock.ttl, now_ts) or core.outcome_of(lock.start_ts) is not None
        if not is_over and (lock.start_ts > txn.start_ts or lock.op == Op.PESSIMISTIC_LOCK):
            raise ConflictError(f"another transaction is changing key {shown(lock.key)}: {AGAIN}", key=lock.key)


def _ttl_ms(size_bytes: int) -> int:
    """How long locks outlive their client, so that the commit of so many bytes can end."""
    return int(min(max(TTL_MS_MIN, 6_000 * (size_bytes / MIB) ** 0.5), LOCK_TTL_MS))


# ---------------------------------------------------------------- second phase


def _second_phase(core: TxnCore, job: _Job) -> Plan[None]:
    """Commit the primary, together with the other keys of its region, then the rest in the background."""
    txn = job.txn
    parts = yield from cut(core, job.items(), job.deadline_ms)
    first = next(part for part in parts if part[0][0] <= job.primary <= part[-1][0])
    history = History(core.now_ms())
    commit_ts = yield from _commit_timestamp(core, job)
    while True:
        try:
            error = yield from _commit_part(core, txn, commit_ts, first, job.deadline_ms, history)
        except Moved:
            # The timestamp stays: the request may have been carried out although its answer was lost.
            first = [(job.primary,)]
            continue
        finally:
            job.is_unknown |= history.has(*MAYBE_DONE)
        if error is None:
            job.committed_ts = commit_ts
            break
        if job.is_unknown and isinstance(error, LockNotFound):
            yield from _look_for_record(core, job)
        if not isinstance(error, CommitTsExpired) or core.now_ms() >= job.deadline_ms:
            raise rolled_back(job.primary) if isinstance(error, LockNotFound) else error_of(error, job.primary)
        commit_ts = yield from _commit_timestamp(core, job)
    done = {item[0] for item in first}
    rest = [item for item in job.items() if item[0] not in done]
    if len(rest) >= AWAITED_DELETES and sum(job.mutations[item[0]].op == Op.DELETE for item in rest) >= AWAITED_DELETES:
        due_ms = (core.now_ms() + job.deadline_ms) // 2  # the transaction is committed, whatever becomes of these
        yield AnyOf(Group(), (_commit_rest(core, txn, commit_ts, rest),), due_ms)
    elif rest:
        yield Background(_commit_rest(core, txn, commit_ts, rest))


def _commit_timestamp(core: TxnCore, job: _Job) -> Plan[int]:
    """Result: a new timestamp, at which the reads of a serializable transaction hold. Errors: ConflictError."""
    commit_ts = yield from core.timestamp(job.deadline_ms)
    check_unexpired(job.txn, commit_ts)
    if job.validates:
        yield from validate(core, job.txn, job.mutations, commit_ts, job.deadline_ms)
    if commit_ts > job.timely_ts:
        yield from _prolong(core, job, commit_ts)
    return commit_ts


def _prolong(core: TxnCore, job: _Job, commit_ts: int) -> Plan[None]:
    """Let the ttls count from ``commit_ts``. Pre: all keys are prewritten, and only the primary's commit decides."""
    txn, began_ms = job.txn, core.now_ms()
    set_expiries(txn, job.mutations, commit_ts)
    job.timely_ms = -math.inf
    items = [(key, job.mutations[key].value) for key in sorted(txn.expiries) if txn.expiries[key].is_from_commit]
    yield from run_by_region(core, items, lambda part: _prewrite(core, job, part), job.deadline_ms)
    # Readers may push the commit meanwhile. Its next timestamp must not need all this again, or it would never end.
    job.timely_ts = commit_ts + ((tolerance_ms(txn) + 2 * (core.now_ms() - began_ms)) << LOGICAL_BITS)


def _look_for_record(core: TxnCore, job: _Job) -> Plan[None]:
    """Note what the primary has recorded. A missing lock proves nothing: GC may have removed the commit record."""
    question = CheckTxnStatus(job.primary, job.txn.start_ts, 0, 0)
    answer = yield from ask_region(core, [(job.primary,)], lambda: question, job.deadline_ms)
    job.committed_ts = answer.commit_version
    job.is_refused = answer.error is None and not answer.lock_ttl and not answer.commit_version


def _commit_part(
    core: TxnCore, txn: TxnState, commit_ts: int, items: Items, deadline_ms: int, history: History | None = None
) -> Plan[TxnKeyError | None]:
    command = Commit([item[0] for item in items], txn.start_ts, commit_ts)
    answer = yield from ask_region(core, items, lambda: command, deadline_ms, history)
    return answer.error


def _commit_rest(core: TxnCore, txn: TxnState, commit_ts: int, items: Items) -> Plan[None]:
    """Commit keys of a transaction that is committed. For the background."""
    deadline_ms = core.now_ms() + CLEANUP_MS
    yield from run_by_region(
        core, items, lambda part: _commit_part(core, txn, commit_ts, part, deadline_ms), deadline_ms
    )


def _roll_back(core: TxnCore, start_ts: int, keys: Iterable[bytes]) -> Plan[None]:
    """Remove the locks of a failed commit, and prevent late ones. For the background."""
    deadline_ms = core.now_ms() + CLEANUP_MS

    def ask(items: Items) -> Plan[RollbackAnswer]:
        command = BatchRollback([key for (key,) in items], start_ts)
        return ask_region(core, items, lambda: command, deadline_ms)

    yield from run_by_region(core, [(key,) for key in sorted(keys)], ask, deadline_ms)


def undetermined(start_ts: int, primary: bytes, error: ClientError) -> UndeterminedError:
    """The error for a commit that may have been applied."""
    return UndeterminedError(
        f"the outcome of the transaction that began at {start_ts} is unknown, because its commit got no "
        f"response: either all of its writes are applied or none. Read one of its keys, such as {shown(primary)}, to "
        f"find out ({error})",
        key=primary,
        region_id=error.region_id,
        history=error.history,
    )
