"""Which timestamps of a command PD must have issued before a store runs it, and the response if it has not.

A commit timestamp may be one above an issued one, because PD's next timestamp still sees that commit. A field does not
count if it only selects existing locks, or is an upper limit. Nor does MAX_TS where it has a meaning of its own.
See docs/design/pd.md#signatures.
"""

from collections.abc import Callable
from typing import Any

from flaredb.txn import answers as a
from flaredb.txn import commands as c
from flaredb.txn.commands import MAX_TS
from flaredb.txn.commits import AwaitCommits, ReadCommits
from flaredb.txn.decide import ts_read


def _of_locking(command: c.Prewrite | c.PessimisticLock) -> int:
    return max(command.start_ts, command.for_update_ts, command.min_commit_ts - 1)


def _of_unlocking(command: c.PessimisticRollback) -> int:
    """It only selects locks, but must not overtake the request for one while that waits for PD."""
    return max(command.start_ts, command.for_update_ts if command.for_update_ts != MAX_TS else 0)


def _of_cleanup(command: c.Cleanup) -> int:
    return max(command.start_ts, command.current_ts if command.current_ts != MAX_TS else 0)


def _of_resolving(command: c.ResolveLock) -> int:
    """Only keys that are named get a rollback record without having a lock."""
    return max(max(start_ts if command.keys else 0, commit_ts - 1) for start_ts, commit_ts in command.txns.items())


_SCANS = (c.KvScan, c.CountKeys, c.EstimateSize, c.KvLookup)

REQUIRED_TS: dict[type, Callable[[Any], int]] = {
    **dict.fromkeys((c.KvGet, c.KvBatchGet, *_SCANS, c.ScanLock, ReadCommits, AwaitCommits), ts_read),
    **dict.fromkeys((c.Prewrite, c.ConditionalWrite, c.PessimisticLock, c.LockRange), _of_locking),
    **dict.fromkeys((c.BatchRollback, c.CheckSecondaryLocks), lambda command: command.start_ts),
    c.Commit: lambda command: command.commit_ts - 1,
    c.Cleanup: _of_cleanup,
    c.CheckTxnStatus: lambda command: max(command.lock_ts, ts_read(command)),
    c.ResolveLock: _of_resolving,
    c.TxnHeartBeat: lambda command: command.min_commit_ts - 1,
    c.PessimisticRollback: _of_unlocking,
    # Only the store makes these, from PD's safe point.
    **dict.fromkeys((c.CollectGarbage, c.CollectScattered, c.CollectRange), lambda _: 0),
}
"""By the type of a command: the timestamp that PD must have reached."""

_REFUSALS: dict[type, Callable[..., a.ReadAnswer | a.WriteAnswer]] = {
    c.KvGet: a.GetAnswer,
    **dict.fromkeys((c.KvBatchGet, *_SCANS), lambda error: a.PairsAnswer([], error=error)),
    **dict.fromkeys((c.ScanLock, ReadCommits), lambda error: a.ScanLockAnswer([], error)),
    **dict.fromkeys((c.PessimisticLock, c.LockRange), lambda error: a.PessimisticLockAnswer([error])),
    **dict.fromkeys((c.Prewrite, c.ConditionalWrite), lambda error: a.PrewriteAnswer([error])),
    c.PessimisticRollback: lambda error: a.PessimisticRollbackAnswer([error]),
    c.Commit: a.CommitAnswer,
    c.BatchRollback: a.RollbackAnswer,
    c.Cleanup: a.CleanupAnswer,
    c.CheckTxnStatus: a.TxnStatusAnswer,
    c.CheckSecondaryLocks: a.SecondaryLocksAnswer,
    c.ResolveLock: a.ResolveLockAnswer,
    c.TxnHeartBeat: a.HeartBeatAnswer,
}


def refuse_ahead(
    command: c.ReadCommand | c.WriteCommand, newest_ts: int, chosen_ts: int = 0
) -> a.ReadAnswer | a.WriteAnswer:
    """The response to a command that is ahead of a timestamp which PD issued after the command had arrived."""
    ts = chosen_ts or REQUIRED_TS[type(command)](command)
    text = f"timestamp {ts} is ahead of PD's newest, {newest_ts}. Take timestamps from PD, not from a clock"
    return _REFUSALS[type(command)](error=a.Abort(text))
