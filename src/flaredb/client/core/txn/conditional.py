"""Commits by one request that the leader decides (ADR 87). Whatever it declines takes the general way (protocol.py).

A request that got no response may still arrive. So unless its retry commits, it is cancelled before anything else is
done or reported.
"""

from __future__ import annotations

from dataclasses import replace

from flaredb.client.core.errors import ConflictError, RequestRefusedError, TimeoutError, shown
from flaredb.client.core.history import History
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.adds import decimal_sum
from flaredb.client.core.txn.attempt import Attempt
from flaredb.client.core.txn.expiry import TOLERANCE_MS_MIN, last_commit_ts
from flaredb.client.core.txn.features import probe_features
from flaredb.client.core.txn.key_errors import AGAIN, changed_since_start, error_of
from flaredb.client.core.txn.locks import LockWait, clear_way
from flaredb.client.core.txn.protocol import LARGE_BYTES, MAYBE_DONE, WAITING_LEFT_MS
from flaredb.client.core.txn.read_set import ReadSet
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.state import TxnState
from flaredb.client.core.txn.sums import read_among
from flaredb.client.core.txn.validation import keys_to_check, range_changed, value_changed
from flaredb.client.core.txn.view import Expiry
from flaredb.model.features import Feature
from flaredb.model.modify import Action
from flaredb.model.region import Region
from flaredb.txn.answers import Abort, ConflictReason, Locked, PrewriteAnswer, WriteConflict
from flaredb.txn.commands import ConditionalWrite, Mutation, Op
from flaredb.txn.terms import CHECKED_ROWS_MAX, RANGES_MAX, Change, RangeCondition, Terms, ValueCondition

_ADD = Change(Action.INCREMENT)


def is_possible(core: TxnCore, size_bytes: int) -> bool:
    """True if the stores are known to take a conditional write of this size."""
    options = core.options
    is_small = size_bytes < min(LARGE_BYTES, options.batch_bytes_max, options.transaction_bytes_max)
    is_wanted = options.one_phase_commit and core.has_conditional_writes
    return is_small and is_wanted and core.features.has(Feature.CONDITIONAL_WRITES)


def write_of(mutations: list[Mutation], expiries: dict[bytes, Expiry], terms: Terms) -> ConditionalWrite:
    """The command, without its timestamps."""
    for at, mutation in enumerate(mutations) if expiries else ():
        if (expiry := expiries.get(mutation.key)) is None or mutation.op != Op.PUT:
            continue
        if expiry.is_from_commit:
            terms.ttls_ms[at] = expiry.ms
        else:
            mutation.expires_ms = expiry.ms
    return ConditionalWrite(mutations, mutations[0].key, 0, 0, try_one_pc=True, terms=terms)


# ---------------------------------------------------------------- transactions


def commit_at_once(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Commit a transaction that lies in one region. If it then has no ``commit_ts``, its attempt can go on.

    Errors: ClientError. The attempt says whether it may be committed nevertheless.
    """
    command = _write_for(core, txn)
    if command is None:
        return
    answer = yield from send(core, txn.attempt, command, deadline_ms, txn.is_one_call)
    if answer.errors and isinstance(conflict := answer.errors[0], WriteConflict):
        if conflict.reason != ConflictReason.RC_CHECK_TS or txn.reads is None:
            raise changed_since_start(conflict.key)
        scan = next((each for each in command.terms.ranges if each.low == conflict.key), None)
        raise value_changed(txn.reads, conflict.key) if scan is None else range_changed(txn.reads, scan.low, scan.high)
    if answer.is_cancelled:
        why = f"the commit of key {shown(command.primary)} got no response, and was cancelled"
        raise ConflictError(f"{why}: {AGAIN}", key=command.primary)


def _write_for(core: TxnCore, txn: TxnState) -> ConditionalWrite | None:
    """None if the transaction holds locks, is large, or does what only its client can check or compute."""
    attempt, buffer = txn.attempt, txn.buffer
    if txn.is_pessimistic or attempt.for_update_ts or attempt.asked or attempt.asked_ranges or buffer.deleted:
        return None
    if not is_possible(core, txn.commit_bytes):
        return None
    keys, counters = {*buffer.writes, *buffer.checked, *buffer.adds}, buffer.counters() if buffer.adds else []
    if len(keys) > core.options.batch_keys_max or (counters and read_among(txn, counters)):
        return None
    terms = Terms() if txn.reads is None else _conditions(txn.reads, keys, attempt.leased)
    if terms is None:
        return None
    mutations, expiries = [], dict(buffer.expiries)
    for at, key in enumerate(sorted(keys)):
        if key in buffer.writes:
            value = buffer.writes[key]
            mutations.append(Mutation(Op.DELETE, key) if value is None else Mutation(Op.PUT, key, value))
        elif (add := buffer.adds.get(key)) is None:
            mutations.append(Mutation(Op.LOCK, key))
        elif add.summing is not decimal_sum or key in buffer.checked:
            return None
        else:
            mutations.append(Mutation(Op.PUT, key, b"%d" % add.amount))
            terms.changes[at] = _ADD
            if add.expiry is not None:
                expiries[key] = add.expiry
    command = write_of(mutations, expiries, terms)
    command.max_commit_ts = min(last_commit_ts(txn), attempt.leased_until_ts)
    command.may_use_reserve = txn.may_use_reserve
    return command


def _conditions(reads: ReadSet, written: set[bytes], leased: tuple[bytes, ...]) -> Terms | None:
    keys, scans = [key for key in keys_to_check(reads, written) if key not in leased], list(reads.ranges)
    if len(scans) > RANGES_MAX or len(keys) + sum(scan.digest.rows for scan in scans) > CHECKED_ROWS_MAX:
        return None
    terms = Terms(values=[ValueCondition(key, reads.keys[key], reads.expiries.get(key)) for key in keys])
    for scan in scans:
        low, high = scan.passed()
        has_own_rows = any(low <= key and (not high or key < high) for key in list(scan.own_keys.since))
        if has_own_rows or scan.counted_beside is not None:
            return None
        rows = scan.digest
        terms.ranges.append(RangeCondition(low, high, scan.reverse, scan.keys_only, rows.rows, rows.value()))
    return terms


# ---------------------------------------------------------------- requests


def send(
    core: TxnCore, attempt: Attempt, command: ConditionalWrite, deadline_ms: int, is_one_call: bool = False
) -> Plan[PrewriteAnswer]:
    """Get the final response. If that ``is_cancelled``, the attempt's ``start_ts`` can no longer commit.

    ``is_one_call``: see TxnState. Errors: ClientError. The attempt says whether it may be committed nevertheless.
    """
    history = History(core.now_ms())
    try:
        answer = yield from _ask(core, attempt, command, history, deadline_ms, is_one_call)
        if answer.errors:
            answer = yield from _await_locks(core, attempt, command, answer, history, deadline_ms)
        if not answer.one_pc_commit_ts and history.has(*MAYBE_DONE):
            final = yield from _cancel(core, command, deadline_ms)
            answer = final if final.one_pc_commit_ts else replace(answer, is_cancelled=True)
    except Exception:
        if history.has(*MAYBE_DONE):
            attempt.note_conditional_write([command.primary], 0)
        raise
    if answer.one_pc_commit_ts:
        attempt.note_conditional_write([each.key for each in command.mutations], answer.one_pc_commit_ts)
    elif answer.errors and isinstance(answer.errors[0], Abort):  # a store may have gone back to an older release
        yield from probe_features(core, command.primary, deadline_ms)
    return answer


def _ask(
    core: TxnCore, attempt: Attempt, command: ConditionalWrite, history: History, deadline_ms: int, is_one_call: bool
) -> Plan[PrewriteAnswer]:
    """A store's idea of the present may be old. So where expiry matters, a late retry takes a new timestamp."""
    low, high = command.bounds()
    now_ts, taken_ms = attempt.start_ts if is_one_call else 0, attempt.began_ms

    def holds_all(region: Region) -> bool:
        return not region.end_key or b"" < high <= region.end_key

    def is_timely() -> bool:
        return not (command.terms.ttls_ms or command.terms.values) or core.now_ms() - taken_ms <= TOLERANCE_MS_MIN

    def make(_region: Region) -> ConditionalWrite:
        command.start_ts, command.min_commit_ts = attempt.start_ts, now_ts + 1
        command.may_wait = deadline_ms - core.now_ms() >= WAITING_LEFT_MS
        return command

    while True:
        route = core.cache.find(low, core.now_ms()) or (yield from core.locate(low, deadline_ms, history))
        if not holds_all(route.region):
            return PrewriteAnswer()
        if not now_ts or not is_timely():
            now_ts, taken_ms = (yield from core.timestamp(deadline_ms)), core.now_ms()
            attempt.begin(now_ts, taken_ms)
        try:
            return (
                yield from core.call_with_retry(
                    low, make, deadline_ms, fits=lambda region: holds_all(region) and is_timely(), history=history
                )
            )
        except AnswerTooLarge:
            return PrewriteAnswer()
        except Moved:
            continue


def _await_locks(
    core: TxnCore,
    attempt: Attempt,
    command: ConditionalWrite,
    answer: PrewriteAnswer,
    history: History,
    deadline_ms: int,
) -> Plan[PrewriteAnswer]:
    """Ask again until the keys are free. The general way would lock a hot key, and send later callers there too."""
    waits = LockWait()
    while locks := [error.lock for error in answer.errors if isinstance(error, Locked)]:
        yield from clear_way(core, locks, waits, deadline_ms)
        try:
            answer = yield from _ask(core, attempt, command, history, deadline_ms, is_one_call=False)
        except TimeoutError as error:
            if not history.has(*MAYBE_DONE):
                waits.blame(error)
            raise waits.explain(error) from error.__cause__
    return answer


def _cancel(core: TxnCore, command: ConditionalWrite, deadline_ms: int) -> Plan[PrewriteAnswer]:
    """Result: the response of its commit, or that there will never be one. Errors: ClientError if that is unknown."""
    key, terms = command.primary, command.terms
    if terms.wants_result:
        last = replace(command, terms=Terms(terms.changes, wants_result=True, cancels=True))
    else:
        last = replace(command, mutations=[Mutation(Op.LOCK, key)], terms=Terms(cancels=True))
    answer = yield from core.call_with_retry(key, lambda _region: last, deadline_ms)
    if answer.one_pc_commit_ts or answer.is_cancelled:
        return answer
    raise error_of(answer.errors[0], key) if answer.errors else RequestRefusedError("it cannot be cancelled", key=key)
