"""Serializable commits: between the two phases, check at the commit timestamp what the transaction has read.

If all is as it was, the transaction could as well have run at that one moment. Keys that it locks need no
check: their prewrite has failed if they changed. The client reads the rest again. See docs/design/txn.md#validation.
"""

from collections.abc import Container, Mapping

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ConflictError, shown
from flaredb.client.core.scans import BEYOND_ALL_KEYS
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.cluster.regions import run_together
from flaredb.client.core.txn.reads import cursors, gets
from flaredb.client.core.txn.reads.tallies import count_others
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_errors import AGAIN
from flaredb.client.core.txn.state.read_set import ReadRange, ReadSet
from flaredb.client.core.txn.state.read_view import ReadView, SeenTxns
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.txn.clauses import RowsDigest, ValueCondition, mark_of
from flaredb.txn.commands import Mutation, Op


def needs_validation(txn: TxnState, locked: Container[bytes], assured: Container[bytes] = ()) -> bool:
    """True if the transaction is serializable and has read more than the keys that its commit locks.

    ``assured``: keys whose values the commit makes sure of in another way.
    """
    if txn.reads is None:
        return False
    return bool(txn.reads.ranges) or any(key not in assured for key in keys_to_check(txn.reads, locked))


def keys_to_check(all_reads: ReadSet, locked: Container[bytes]) -> list[bytes]:
    """The keys whose values the commit must compare."""
    return [key for key in all_reads.keys if key not in locked or key in all_reads.required]


def inserted_keys(txn: TxnState) -> set[bytes]:
    """The keys that the transaction puts on the condition that they have no value, if Op.INSERT can check that."""
    all_reads, writes = txn.reads, txn.buffer.writes
    if all_reads is None or txn.attempt.for_update_ts or txn.buffer.deleted:
        return set()
    return {key for key in all_reads.required if all_reads.keys[key] is None and writes.get(key) is not None}


def validate(core: TxnCore, txn: TxnState, locked: Mapping[bytes, Mutation], ts: int, deadline: Deadline) -> Plan[None]:
    """Check that the transaction's reads hold at ``ts``. Errors: ConflictError; other ClientErrors.

    Pre: ``locked`` are prewritten. So an inserted key had no value, and its lock has kept other writers out since.
    """
    assert txn.reads is not None
    keys = [key for key in keys_to_check(txn.reads, locked) if key not in locked or locked[key].op != Op.INSERT]
    return _check(core, txn, txn.reads.conditions(keys), ts, deadline)


def validate_locked_reads(core: TxnCore, txn: TxnState, deadline: Deadline) -> Plan[None]:
    """Check that all reads of a pessimistic transaction without writes held when it took its last lock.

    Each lock has read the newest value of its own moment. Earlier ones may have lapsed since, and no prewrite finds
    that out. Errors: ConflictError; other ClientErrors.
    """
    ts = txn.attempt.for_update_ts
    if txn.reads is not None and txn.reads.required:  # a recipe's condition is about the present
        ts = yield from core.timestamp(deadline.ms)
    locks = txn.attempt.locks
    values = [
        ValueCondition(key, mark_of(lock.value), lock.expires_ms)
        for key, lock in locks.items()
        if lock.for_update_ts < ts
    ]
    if txn.reads is not None:
        values += txn.reads.conditions(keys_to_check(txn.reads, locks))
    yield from _check(core, txn, values, ts, deadline)


def confirm_guesses(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Read the values that the transaction has assumed, before its commit waits, retries or reports a refusal.

    After a wrong guess the call might not have written these keys at all. Errors: ConflictError; other ClientErrors.
    """
    guessed, attempt = txn.reads, txn.attempt
    if guessed is not None and guessed.has_guesses and (attempt.start_ts or attempt.max_commit_ts):
        if not attempt.start_ts:  # its conditional write had a spare timestamp, which is too old to read at
            attempt.begin((yield from core.timestamp(deadline_ms)), core.now_ms())
        start_ts = attempt.start_ts
        view = ReadView(start_ts, SeenTxns(resolved={start_ts}))
        yield from _check_keys(core, view, txn, guessed.conditions(sorted(guessed.required)), deadline_ms)
        guessed.has_guesses = False


def _check(core: TxnCore, txn: TxnState, values: list[ValueCondition], ts: int, deadline: Deadline) -> Plan[None]:
    """Check these values, and all ranges that the transaction has read."""
    start_ts, all_reads = txn.attempt.start_ts, txn.reads or ReadSet()
    view = ReadView(ts, SeenTxns(holder_ts=start_ts, resolved={start_ts}))
    plans = [_check_range(core, view, all_reads, each, deadline) for each in all_reads.ranges]
    if values:
        plans.append(_check_keys(core, view, txn, values, deadline))
    yield from (plans[0] if len(plans) == 1 else run_together(core, plans))


def _check_keys(
    core: TxnCore, view: ReadView, txn: TxnState, values: list[ValueCondition], deadline: Deadline | int
) -> Plan[None]:
    found = yield from gets.get_many(core, view, [each.key for each in values], deadline)
    for each in values:
        if not each.holds(found.get(each.key), view.expiries.get(each.key, 0)):
            raise _key_changed(txn, each.key)


def _key_changed(txn: TxnState, key: bytes) -> ConflictError:
    if txn.reads is not None and (key not in txn.attempt.locks or key in txn.reads.required):
        return value_changed(txn.reads, key)
    why = "because the lock or the value has expired"
    return ConflictError(f"key {shown(key)} has changed since this transaction locked it, {why}: {AGAIN}", key=key)


def _check_range(
    core: TxnCore, view: ReadView, all_reads: ReadSet, before: ReadRange, deadline: Deadline
) -> Plan[None]:
    low, high = before.passed()
    expected = before.digest.value()  # a page that was fetched ahead may still be added
    if before.counted_beside is not None:
        keys = yield from count_others(core, view, low, high, before.counted_beside, deadline)
        has_changed = keys != before.digest.rows
    else:
        only = before.only
        cursor = cursors.open_cursor(before.spec.over(low, high, None if only else before.digest.rows + 1), view)
        cursor.left_out, cursor.deleted = before.own_keys, before.deleted
        now = RowsDigest()
        while rows := (yield from cursors.next_page(core, cursor, deadline)):
            now.add([row for row in rows if only(row[1])] if only else rows, before.own_keys)
        has_changed = now.value() != expected
    if has_changed:
        raise range_changed(all_reads, low, high)


def value_changed(all_reads: ReadSet, key: bytes) -> ConflictError:
    """Note that a read no longer holds, and return the error."""
    all_reads.is_outdated = True
    return ConflictError(f"key {shown(key)} has changed since this transaction read it: {AGAIN}", key=key)


def range_changed(all_reads: ReadSet, low: bytes, high: bytes) -> ConflictError:
    """The same for a scan."""
    all_reads.is_outdated = True
    end = f"up to {shown(high)}" if high and high != BEYOND_ALL_KEYS else "on"
    text = f"the rows from {shown(low)} {end} have changed since this transaction scanned them: {AGAIN}"
    return ConflictError(text, key=low)
