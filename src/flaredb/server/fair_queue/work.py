"""What the fair queue needs to know of a command. It weighs requests in bytes, at the prices of store/costs.py."""

from collections.abc import Container
from typing import Any

from flaredb.model.commands import BatchGet, BatchScan, Get, Scan, TxnRead, TxnWrite
from flaredb.model.watch import Watch
from flaredb.txn import commands as txn

WEIGHT_PER_WORK = 512
"""The bytes that weigh as much as one unit of work."""

_ENDINGS = frozenset(
    (
        *(txn.Commit, txn.BatchRollback, txn.PessimisticRollback, txn.TxnHeartBeat),
        *(txn.Cleanup, txn.CheckTxnStatus, txn.CheckSecondaryLocks, txn.ResolveLock),
    )
)
_READS = frozenset((Get, BatchGet, Scan, BatchScan, TxnRead, Watch))
_DATA_FIELDS = ("value", "previous", "result", "values", "pairs", "results", "changes", "entries", "extra_value")


def is_read(command: Any) -> bool:
    """True for a command that returns data and changes none."""
    return type(command) in _READS


def answer_bytes(result: Any) -> int:
    """The size of the keys and values in a result."""
    if isinstance(result, bytes):
        return len(result)
    if isinstance(result, list | tuple):
        return sum(map(answer_bytes, result))
    if result is None or isinstance(result, int):
        return 0
    return sum(answer_bytes(getattr(result, name, None)) for name in _DATA_FIELDS)


def weight_of(work: float, size_bytes: int = 0) -> int:
    """The weight of a request: its work, or the bytes that it writes if they are more, because those fill the disk."""
    return max(int(WEIGHT_PER_WORK * work), size_bytes)


def ends_locks(command: Any) -> bool:
    """True for the commands by which locks are committed, released, kept alive or examined."""
    return type(command) in (TxnWrite, TxnRead) and type(command.command) in _ENDINGS


def rolls_back(command: Any) -> bool:
    """True for the commands by which a transaction removes its own locks."""
    return type(command) is TxnWrite and type(command.command) in (txn.BatchRollback, txn.PessimisticRollback)


def reads_for(command: Any, locking: Container[int]) -> bool:
    """True for a read that passes over the locks of one of these transactions, as the check of its commit does."""
    return type(command) is TxnRead and any(ts in locking for ts in getattr(command.command, "resolved_locks", ()))


def transaction_of(command: Any) -> int:
    """The start_ts of the transaction whose locks a command changes; 0 if there is none."""
    return getattr(command.command, "start_ts", 0) if type(command) is TxnWrite else 0
