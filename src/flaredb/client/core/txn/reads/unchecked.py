"""Reads that a transaction does not remember, so that nothing checks or protects them."""

from typing import Any

from flaredb.client.core.txn.state.transaction import TxnState


class UncheckedState:
    """Stands for a TxnState in such reads. They share all else with the others: the snapshot, the writes, the end."""

    reads = None
    is_pessimistic = protects_scans = False

    def __init__(self, txn: TxnState) -> None:
        vars(self)["_txn"] = txn

    def __getattr__(self, name: str) -> Any:
        return getattr(self._txn, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._txn, name, value)

    def note_read(self, _keys: object) -> None:
        """Remember nothing."""

    def note_scan(self, _low: bytes, _high: bytes) -> None:
        """Remember nothing."""

    note_passed = note_scan

    def note_scanned_locks(self, _locks: object) -> None:
        """Remember nothing."""
