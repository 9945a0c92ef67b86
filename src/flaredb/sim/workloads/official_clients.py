"""What TiKV's clients send when they meet expired locks, wrong conclusions included. Stores must put those right."""

from flaredb.client.core.steps import Plan, Query
from flaredb.client.core.txn.cluster.regions import ask_region
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.region import Region
from flaredb.sim.world import Violation
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, BatchRollback, CheckTxnStatus, Cleanup, Op, ResolveLock, ScanLock


def by_cleanup(core: TxnCore, locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
    """Python and older Rust: KvCleanup at the first lock's primary decides for whole regions."""
    lock = locks[0]
    answer = yield from ask(core, lock.primary, Cleanup(lock.primary, lock.start_ts), deadline_ms)
    if answer.error is not None:
        raise Violation(f"a reader that uses KvCleanup stays blocked by {lock}: {answer.error}")
    yield from _resolve_regions(core, locks, answer.commit_version, deadline_ms)


def by_status(core: TxnCore, locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
    """Rust and Java: the same by CheckTxnStatus. Their reads never look at the secondaries of an async commit."""
    lock = locks[0]
    answer = yield from ask(core, lock.primary, _final_status(lock), deadline_ms)
    if answer.error is not None or answer.lock_ttl:
        raise Violation(f"a reader that knows no async commit stays blocked by {lock}: {answer}")
    yield from _resolve_regions(core, locks, answer.commit_version, deadline_ms)


def by_rollback(core: TxnCore, locks: list[LockInfo], deadline_ms: int) -> Plan[None]:
    """Rust: rollback() after a commit without a response goes to all regions, whatever the primary's answers."""
    for lock in reversed(locks):
        yield from ask(core, lock.key, BatchRollback([lock.key], lock.start_ts), deadline_ms)


def resolve_old_locks(core: TxnCore, max_ts: int, limit: int, by_keys: bool, deadline_ms: int) -> Plan[None]:
    """Their garbage collection, which goes on behind what it has listed. After a split it misses part of a range."""
    low = end = b""

    def make(region: Region) -> ScanLock:
        nonlocal end
        end = region.end_key
        return ScanLock(max_ts, low, end, limit)

    while True:
        locks = (yield from core.call_with_retry(low, make, deadline_ms)).locks
        for lock in locks:
            status = yield from ask(core, lock.primary, _final_status(lock), deadline_ms)
            if status.error is None and not status.lock_ttl:
                command = ResolveLock({lock.start_ts: status.commit_version}, [lock.key] if by_keys else [])
                yield from ask(core, lock.key, command, deadline_ms)
        if not (low := locks[-1].key + b"\x00" if len(locks) == limit else end):
            return


def _final_status(lock: LockInfo) -> CheckTxnStatus:
    is_pessimistic = lock.op == Op.PESSIMISTIC_LOCK
    return CheckTxnStatus(lock.primary, lock.start_ts, 0, MAX_TS, True, resolving_pessimistic_lock=is_pessimistic)


def _resolve_regions(core: TxnCore, locks: list[LockInfo], commit_ts: int, deadline_ms: int) -> Plan[None]:
    for lock in locks:
        yield from ask(core, lock.key, ResolveLock({lock.start_ts: commit_ts}), deadline_ms)


def ask[T](core: TxnCore, key: bytes, command: Query[T], deadline_ms: int) -> Plan[T]:
    """Send a command to the region of ``key``."""
    return ask_region(core, [(key,)], lambda: command, deadline_ms)
