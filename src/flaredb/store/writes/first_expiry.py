"""Tells the process before a store writes its first transactional value that expires (ADR 56)."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from flaredb.model.commands import PUT, TXN_CFS, Operation
from flaredb.txn.rows import is_expiring_row


class FirstExpiry:
    """Rows are looked at only while somebody waits for the first."""

    __slots__ = ("_announce",)

    def __init__(self) -> None:
        self._announce: Callable[[], None] | None = None

    def announce_to(self, listener: Callable[[], None]) -> None:
        """Call ``listener`` once, before the first such row is staged. It may raise EngineError."""
        self._announce = listener

    def check_operations(self, operations: Iterable[Operation]) -> None:
        """Take the operations of a log entry that is about to be applied."""
        if self._announce is not None:
            for operation in operations:
                if operation[1] in TXN_CFS and operation[0] == PUT:
                    self._check(operation[1], operation[2], operation[3])

    def check_rows(self, cf: int, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Take rows of a snapshot that is being installed."""
        if self._announce is not None and cf in TXN_CFS:
            for key, value in rows:
                self._check(cf, key, value)

    def _check(self, cf: int, key: bytes, value: bytes) -> None:
        if self._announce is not None and is_expiring_row(cf, key, value):
            self._announce()
            self._announce = None
