"""Serializable commits: between the two phases, read again at the commit timestamp what the transaction has read.

If all is as it was, the transaction could as well have run at that one moment (ADR 53). Keys that it locks need no
second read: their prewrite has failed if they changed.
"""

from __future__ import annotations

from collections.abc import Container

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ConflictError, shown
from flaredb.client.core.scans import BEYOND_ALL_KEYS
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn import reads
from flaredb.client.core.txn.key_errors import AGAIN
from flaredb.client.core.txn.read_set import ReadRange, ReadSet
from flaredb.client.core.txn.regions import TxnCore, run_together
from flaredb.client.core.txn.state import TxnState
from flaredb.client.core.txn.tallies import count_others
from flaredb.client.core.txn.view import ReadView, SeenTxns
from flaredb.txn.terms import RowsDigest, mark_of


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


def validate(core: TxnCore, txn: TxnState, locked: Container[bytes], ts: int, deadline: Deadline) -> Plan[None]:
    """Check that the transaction's reads hold at ``ts``. Errors: ConflictError; other ClientErrors."""
    assert txn.reads is not None
    view = _view_at(txn, ts)
    plans = [_check_range(core, view, txn.reads, each, deadline) for each in txn.reads.ranges]
    keys = keys_to_check(txn.reads, locked)
    if keys:
        plans.append(_check_keys(core, view, txn.reads, keys, deadline))
    if len(plans) == 1:
        yield from plans[0]
    else:
        yield from run_together(core, plans)


def validate_locked_reads(core: TxnCore, txn: TxnState, deadline: Deadline) -> Plan[None]:
    """Check that all reads of a pessimistic transaction without writes held when it took its last lock.

    Each lock has read the newest value of its own moment. Earlier ones may have lapsed since, and no prewrite finds
    that out. Errors: ConflictError; other ClientErrors.
    """
    ts = txn.attempt.for_update_ts
    if txn.reads is not None and txn.reads.required:  # a recipe's condition is about the present
        ts = yield from core.timestamp(deadline.ms)
    earlier = [key for key, lock in txn.attempt.locks.items() if lock.for_update_ts < ts]
    view = _view_at(txn, ts)
    found = yield from reads.get_many(core, view, earlier, deadline)
    for key in earlier:
        if (found.get(key), view.expiries.get(key, 0)) != (
            txn.attempt.locks[key].value,
            txn.attempt.locks[key].expires_ms,
        ):
            raise ConflictError(
                f"key {shown(key)} has changed since this transaction locked it, because the lock or the value has "
                f"expired: {AGAIN}",
                key=key,
            )
    if needs_validation(txn, txn.attempt.locks):
        yield from validate(core, txn, txn.attempt.locks, ts, deadline)


def confirm_guesses(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Read the values that the transaction has assumed, before its commit waits, retries or reports a refusal.

    After a wrong guess the call might not have written these keys at all. Errors: ConflictError; other ClientErrors.
    """
    guessed, start_ts = txn.reads, txn.attempt.start_ts
    if guessed is not None and guessed.has_guesses and start_ts:
        view = ReadView(start_ts, SeenTxns(resolved={start_ts}))
        yield from _check_keys(core, view, guessed, sorted(guessed.required), deadline_ms)
        guessed.has_guesses = False


def _view_at(txn: TxnState, ts: int) -> ReadView:
    return ReadView(ts, SeenTxns(holder_ts=txn.attempt.start_ts, resolved={txn.attempt.start_ts}))


def _check_keys(
    core: TxnCore, view: ReadView, before: ReadSet, keys: list[bytes], deadline: Deadline | int
) -> Plan[None]:
    found = yield from reads.get_many(core, view, keys, deadline)
    for key in keys:
        expires_ms = view.expiries.get(key, 0)
        if mark_of(found.get(key)) != before.keys[key] or expires_ms != before.expiries.get(key, expires_ms):
            raise value_changed(before, key)


def _check_range(
    core: TxnCore, view: ReadView, all_reads: ReadSet, before: ReadRange, deadline: Deadline
) -> Plan[None]:
    low, high = before.passed()
    expected = before.digest.value()  # a page that was fetched ahead may still be added
    if before.counted_beside is not None:
        keys = yield from count_others(core, view, low, high, before.counted_beside, deadline)
        has_changed = keys != before.digest.rows
    else:
        cursor = reads.open_cursor(low, high, before.digest.rows + 1, before.reverse, before.keys_only)
        cursor.view, cursor.left_out, cursor.deleted = view, before.own_keys, before.deleted
        now = RowsDigest()
        while rows := (yield from reads.next_page(core, cursor, deadline)):
            now.add(rows, before.own_keys)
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
