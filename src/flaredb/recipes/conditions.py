"""Adds to what a commit checks at its timestamp, whatever the transaction's isolation (ADR 53, ADR 59)."""

from __future__ import annotations

from flaredb.client.core.errors import ConflictError, shown
from flaredb.client.core.txn.key_errors import AGAIN
from flaredb.client.core.txn.read_set import ReadRange, ReadSet, mark_of
from flaredb.client.core.txn.state import TxnState


def require_value(txn: TxnState, key: bytes, value: bytes) -> None:
    """Let the commit fail unless the key has this value then. Errors: ConflictError if it has read another."""
    reads = _reads_of(txn)
    reads.note(key, value)
    reads.required.add(key)
    if reads.keys[key] != mark_of(value):
        raise ConflictError(f"key {shown(key)} has changed since this transaction read it: {AGAIN}", key=key)


def require_empty(txn: TxnState, low: bytes, high: bytes) -> None:
    """Let the commit fail if [low, high) has a key then."""
    _reads_of(txn).note_page(ReadRange(low, high, False, True, frozenset()), [], is_last=True)


def _reads_of(txn: TxnState) -> ReadSet:
    """Pre: the transaction reads no more, or with snapshot isolation those reads are checked too."""
    if txn.reads is None:
        txn.reads = ReadSet()
    return txn.reads
