"""Estimates the work of a command before it runs. The unit is the work of writing one byte."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from flaredb.model.commands import BatchGet, BatchScan, Get, Scan, TxnRead, TxnWrite
from flaredb.model.limits import KIB, MIB
from flaredb.model.watch import Watch
from flaredb.store.footprints import GET, SCAN, TALLY, WRITE, Footprint
from flaredb.txn import commands as txn

REQUEST_WORK = 512
ROW_WORK = KIB
READ_WORK_MAX = MIB
"""A read counts as no more than this, because long ones run in slices, and most end before their limit."""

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


def work_of(footprint: Footprint) -> int:
    """The work that a command is sure to cause, without that of sending its answer."""
    access, rows = footprint.access, footprint.rows
    if access is WRITE:
        return (REQUEST_WORK + ROW_WORK * rows if footprint.is_txn else REQUEST_WORK * rows) + footprint.size_bytes
    if access is GET and rows > 1:
        return min(ROW_WORK * rows, READ_WORK_MAX)
    return READ_WORK_MAX if access is TALLY else REQUEST_WORK


def scan_work(footprint: Footprint) -> int:
    """The further work of a scan if it finds as many rows as it asks for; 0 for other commands."""
    return min(ROW_WORK * footprint.rows, READ_WORK_MAX) if footprint.access is SCAN else 0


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
