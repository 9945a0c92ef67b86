"""Finishing every transaction that began before some time, as garbage collection needs it.

A lock may stand for a version that is not written yet. So versions can only be removed up to a time that has no locks.
"""

from collections.abc import Callable
from dataclasses import replace

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.resolving.locks import by_txn, finish, lock_timeout, status_of
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_errors import error_of
from flaredb.model.region import Region
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, ScanLock
from flaredb.txn.status_rule import deciding_keys

PAGE_LOCKS = 1_024


def finish_old_locks(core: TxnCore, max_ts: int, region_ms: int) -> Plan[int]:
    """Commit or roll back all transactions with start_ts up to ``max_ts``, even if they are alive.

    ``region_ms``: what each page of locks may take. Result: number of locks removed. Errors: ClientError.
    """
    return walk_locks(core, max_ts, region_ms, lambda locks, deadline_ms: finish_all(core, locks, deadline_ms))


def finish_dependent_locks(core: TxnCore, start: bytes, end: bytes, region_ms: int) -> Plan[None]:
    """Commit or roll back every lock whose outcome depends on a key in [start, end). Errors: ClientError."""

    def finish_some(locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
        meant = [lock for lock in locks if any(start <= key and (not end or key < end) for key in deciding_keys(lock))]
        return finish_all(core, meant, deadline_ms)

    now_ts = yield from core.timestamp(core.now_ms() + region_ms)
    yield from walk_locks(core, now_ts, region_ms, finish_some)


def finish_locks_of(core: TxnCore, start_ts: int, region_ms: int) -> Plan[int | None]:
    """Commit or roll back the locks of one transaction, even if it is alive.

    Result: its commit timestamp, or 0; None if it holds no locks. Errors: ClientError.
    """
    outcomes: list[int] = []

    def finish_some(locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
        own = [lock for lock in locks if lock.start_ts == start_ts]
        for alike in by_txn(own):
            outcomes.append((yield from _force_outcome(core, alike, deadline_ms)))

    now_ts = yield from core.timestamp(core.now_ms() + region_ms)
    yield from walk_locks(core, min(start_ts, now_ts), region_ms, finish_some)
    return max(outcomes, default=None)


def walk_locks(
    core: TxnCore, max_ts: int, region_ms: int, take: Callable[[list[LockInfo], int], Plan[None] | None]
) -> Plan[int]:
    """Pass each page of the cluster's locks up to ``max_ts`` and a deadline to ``take``, and run the plan it returns.

    Result: number of locks. Errors: ClientError.
    """
    count = 0
    low = b""
    while True:
        deadline_ms = core.now_ms() + region_ms
        end = b""

        def make(region: Region, low: bytes = low) -> ScanLock:
            nonlocal end
            end = region.end_key
            return ScanLock(max_ts, low, end, PAGE_LOCKS)

        answer = yield from core.call_with_retry(low, make, deadline_ms)
        if answer.error is not None:
            raise error_of(answer.error, low)
        yield from take(answer.locks, deadline_ms) or ()
        count += len(answer.locks)
        of_range = next((lock for lock in answer.locks if lock.for_update_ts == MAX_TS), None)
        if of_range is not None:  # it is named by its first key, and a split may have taken the rest elsewhere since
            low = of_range.key + b"\x00"
        elif len(answer.locks) == PAGE_LOCKS:
            low = answer.locks[-1].key + b"\x00"
        elif end:
            low = end
        else:
            return count


def finish_all(core: TxnCore, locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
    """Replace locks by the outcome of their transactions. Those that are undecided are rolled back."""
    for alike in by_txn(locks):
        yield from _force_outcome(core, alike, deadline_ms)


def _force_outcome(core: TxnCore, alike: list[LockInfo], deadline_ms: int) -> Plan[int]:
    """Result: the commit timestamp of the locks' transaction, or 0."""
    # Without a TTL the transaction counts as expired.
    status = yield from status_of(core, replace(alike[0], ttl=0), 0, deadline_ms)
    if status.ttl_ms:
        raise lock_timeout(alike[0])
    yield from finish(core, alike, status.commit_ts, deadline_ms)
    return status.commit_ts
