"""Commands that would end a lock against status_rule.py, unless rows of other regions agree (docs/design/txn.md).

TiKV's clients draw conclusions of their own. Some know no async commit; some take a stale pessimistic lock for proof
that the whole transaction is rolled back; some roll back after a commit whose response was lost.
"""

from collections.abc import Container

from flaredb.model.commands import Request
from flaredb.model.errors import StaleCommand
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, BatchRollback, CheckTxnStatus, Cleanup, ResolveLock, WriteCommand
from flaredb.txn.range_view import PrewrittenView, RangeView
from flaredb.txn.rows import decode_lock, encode_key
from flaredb.txn.status_rule import RowsOf, State, stored_status
from flaredb.txn.times import is_expired
from flaredb.txn.view import View


class InDoubt(StaleCommand):
    """A store's answer to its own server: have the lock resolver finish ``locks``, then submit ``request`` again."""

    def __init__(self, request: Request, locks: list[LockInfo], *, is_foreign: bool = False) -> None:
        super().__init__("the command depends on transactions in other regions")
        self.request = request
        self.locks = locks
        self.is_foreign = is_foreign
        """The sender has no right to end these locks (confined.py)."""


def doubted_locks(command: WriteCommand, view: View, rows_of: RowsOf) -> list[LockInfo]:
    """The locks that must be finished by the rule before ``command`` is decided. ``rows_of``: the region's rows."""
    if isinstance(command, Cleanup):
        locks = _prewritten(view, [command.key], [command.start_ts])
        return [lock for lock in locks if not _decides(lock) and (not command.current_ts or _is_over(lock, command))]
    if isinstance(command, CheckTxnStatus):
        if command.verify_is_primary and not command.caller_start_ts and command.current_ts != MAX_TS:
            return []  # only client-go asks so. It expects the lock, and checks the secondaries itself
        return [
            lock
            for lock in _prewritten(view, [command.primary_key], [command.lock_ts])
            if _is_over(lock, command)
            and not _decides(lock)
            and not (command.force_sync_commit if lock.key == lock.primary else command.verify_is_primary)
        ]
    if isinstance(command, BatchRollback):
        # Only a transaction's own client sends it. It may give up for as long as the primary is not committed.
        named = set(command.keys)
        locks = [lock for lock in _prewritten(view, command.keys, [command.start_ts]) if lock.primary not in named]
    elif isinstance(command, ResolveLock) and not all(command.txns.values()):
        locks = _prewritten(view, command.keys, {ts for ts, commit_ts in command.txns.items() if not commit_ts})
        ending = {lock.start_ts for lock in locks if _decides(lock)}
        locks = [lock for lock in locks if lock.start_ts not in ending]
    else:
        return []
    samples = {lock.start_ts: lock for lock in locks}
    proven = {ts for ts, lock in samples.items() if stored_status(lock, rows_of).state is State.ROLLED_BACK}
    return [lock for lock in locks if lock.start_ts not in proven]


def _prewritten(view: View, keys: list[bytes], txns: Container[int]) -> list[LockInfo]:
    if isinstance(view, RangeView):
        view = PrewrittenView(view.rows, view.range_records)
    rows = view.multi_get("txn-lock", [encode_key(key) for key in keys])
    locks = ((key, decode_lock(row)) for key, row in zip(keys, rows, strict=True) if row is not None)
    return [lock.info(key) for key, lock in locks if lock.start_ts in txns and not lock.is_pessimistic]


def _decides(lock: LockInfo) -> bool:
    """Whether rolling this lock back ends its transaction."""
    return lock.key == lock.primary and not lock.use_async_commit


def _is_over(lock: LockInfo, command: Cleanup | CheckTxnStatus) -> bool:
    return is_expired(lock.start_ts, max(lock.ttl, command.heartbeat_ttl), command.current_ts)
