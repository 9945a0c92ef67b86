"""Notices when the function of run_transaction makes its own transaction fail, by a write outside that transaction.

Such a write commits alone, and each retry repeats it. It may be deliberate, so it is reported, and not prevented.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Collection
from contextvars import ContextVar

from flaredb.client.core.errors import ClientError, ConflictError, SelfConflictWarning, TransactionError, shown
from flaredb.client.core.txn.key_ranges import KeyRanges, holds
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.state import TxnState

KEYS_MAX = 100_000
"""The commits of one run of the function are remembered until they have so many keys."""

CAUSE = (
    "the function of run_transaction has made a write outside its transaction, which conflicts with that transaction. "
    "Such a write is not rolled back, and every retry repeats it. If it belongs to the transaction, call txn instead "
    "of the database, or add .within(txn) to the table or view"
)

enclosing: ContextVar[OutsideWrites | None] = ContextVar("flaredb_outside_writes", default=None)
"""Set while such a function runs. A call reads it before it makes its plan, which may run in another context."""


class OutsideWrites:
    """The commits that the function of one run_transaction makes by itself. Each run is a ``with`` block of this."""

    _outer: OutsideWrites | None = None
    _keys_left = _conflicts = 0
    _key = b""

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self._commits: list[tuple[Collection[bytes], KeyRanges, int]] = []

    def __enter__(self) -> None:
        self._outer, self._keys_left, self._commits = enclosing.get(), KEYS_MAX, []
        enclosing.set(self)

    def __exit__(self, *_error: object) -> None:
        if enclosing.get() is self:  # a coroutine that was dropped ends in any context
            enclosing.set(self._outer)
        self._outer, self._keys_left = None, 0  # a task that the function has started may write for ever

    def note(self, core: TxnCore, keys: Collection[bytes], deleted: KeyRanges, commit_ts: int) -> None:
        """Take a commit that the function has made, through any client."""
        own, outer = self._core, self._outer
        if self._keys_left > 0 and (core.options is own.options or 0 != core.cluster_id == own.cluster_id):
            self._keys_left -= len(keys)
            self._commits.append((keys, deleted, commit_ts))
        if outer is not None:
            outer.note(core, keys, deleted, commit_ts)

    def warn_if_cause(self, txn: TxnState, error: TransactionError) -> None:
        """Warn once if the function has caused ``error``: its write has changed the key, or met the lock of ``txn``."""
        if (key := error.key) is None:
            return
        is_blocked = 0 != error._holder_ts == txn.start_ts
        if is_blocked or (isinstance(error, ConflictError) and self._has_changed(txn, key)):
            self._conflicts, self._key = self._conflicts + 1, key
            if self._conflicts == 1:
                warnings.warn(CAUSE, SelfConflictWarning, stacklevel=_callers_level())

    def _has_changed(self, txn: TxnState, key: bytes) -> bool:
        """The conflict of a scan names the start of its range, and that of a lapsed lock any key of its request."""
        locks = txn.attempt.locks
        for keys, _, commit_ts in self._commits if locks else ():
            if any(each in locks and commit_ts > locks[each].for_update_ts for each in keys):
                return True
        scans = () if txn.reads is None else (each.passed() for each in list(txn.reads.ranges))
        ranges = [(key, key + b"\x00"), *(each for each in scans if each[0] == key)]
        return any(
            deleted.outside(*each) != [each] or any(holds(each, written) for written in keys)
            for keys, deleted, commit_ts in self._commits
            if commit_ts > txn.start_ts
            for each in ranges
        )

    def explain(self, error: Exception) -> None:
        """Let the error that ends run_transaction name the cause, if its function has made attempts fail."""
        if not self._conflicts or isinstance(error, SelfConflictWarning):
            return
        text = f"{CAUSE} (key {shown(self._key)}; attempts lost to it: {self._conflicts:,})"
        if isinstance(error, ClientError):
            last = str(error).replace("nothing was applied", "that transaction was not applied")
            error.args = (f"{text}; {last}",)
        else:
            error.add_note(text)


def _callers_level() -> int:
    """The ``stacklevel`` by which a warning of this function's caller points at the program's own code."""
    frame, level = sys._getframe(1), 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("flaredb."):
        frame, level = frame.f_back, level + 1
    return level
