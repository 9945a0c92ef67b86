"""Notices when the function of run_transaction makes its own transaction fail, by a write outside that transaction.

Such a write commits alone, and each retry repeats it. It may be deliberate, so it is reported, and not prevented.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Collection
from contextvars import ContextVar
from typing import Any, NamedTuple

from flaredb.client.core.errors import ClientError, ConflictError, SelfConflictWarning, TransactionError, shown
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_ranges import KeyRanges, holds
from flaredb.client.core.txn.state.transaction import TxnState

KEYS_MAX = 100_000
"""The commits of one run of the function are remembered until they have so many keys."""

CAUSE = (
    "the function of run_transaction has made a write outside its transaction, which conflicts with that transaction. "
    "Such a write is not rolled back, and every retry repeats it. If it belongs to the transaction, call txn instead "
    "of the database, add .within(txn) to the table or view, or pass txn= to the recipe; otherwise move it out of the "
    "function"
)

_enclosing: ContextVar[OutsideWrites | None] = ContextVar("flaredb_outside_writes", default=None)
"""Set while such a function runs."""


class OutsideCall(NamedTuple):
    """A call or transaction that such a function has begun, and its place in the program."""

    enclosing: OutsideWrites
    file: str
    line: int
    module_globals: dict[str, Any]

    def note_commit(self, core: TxnCore, keys: Collection[bytes], deleted: KeyRanges, commit_ts: int) -> None:
        """Tell the function's run_transaction, and those around it."""
        self.enclosing.note(core, _Commit(self, keys, deleted, commit_ts))


class _Commit(NamedTuple):
    call: OutsideCall
    keys: Collection[bytes]
    deleted: KeyRanges
    ts: int


def outside_call() -> OutsideCall | None:
    """None unless such a function is the caller. Not for plans, which may run in another context."""
    enclosing = _enclosing.get()
    if enclosing is None:
        return None
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(("flaredb.", "asyncio.")):
        frame = frame.f_back
    enclosing.last_call = OutsideCall(enclosing, frame.f_code.co_filename, frame.f_lineno, frame.f_globals)
    return enclosing.last_call


class OutsideWrites:
    """The commits that the function of one run_transaction makes by itself. Each run is a ``with`` block of this."""

    last_call: OutsideCall | None = None
    _outer: OutsideWrites | None = None
    _keys_left = _conflicts = 0
    _first = ""
    """Where the first conflict was."""

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self._commits: list[_Commit] = []

    def __enter__(self) -> None:
        self._outer, self._keys_left, self._commits = _enclosing.get(), KEYS_MAX, []
        _enclosing.set(self)

    def __exit__(self, *_error: object) -> None:
        if _enclosing.get() is self:  # a coroutine that was dropped ends in any context
            _enclosing.set(self._outer)
        self._outer, self._keys_left = None, 0  # a task that the function has started may write for ever

    def note(self, core: TxnCore, commit: _Commit) -> None:
        """Take a commit that the function has made, through any client."""
        own, outer = self._core, self._outer
        if self._keys_left > 0 and (core is own or 0 != core.cluster_id == own.cluster_id):
            self._keys_left -= len(commit.keys)
            self._commits.append(commit)
        if outer is not None:
            outer.note(core, commit)

    def warn_if_cause(self, txn: TxnState, error: TransactionError) -> None:
        """Warn once if the function has caused ``error``: its write has changed the key, or met the lock of ``txn``."""
        if (key := error.key) is None:
            return
        call = self.last_call if 0 != error._holder_ts == txn.start_ts else None
        if call is None and isinstance(error, ConflictError):
            call = next((each.call for each in self._commits if _has_changed(each, txn, key)), None)
        if call is not None:
            self._conflicts += 1
            if not self._first:
                self._first, names = f"{call.file}, line {call.line}; key {shown(key)}", call.module_globals
                module, registry = names.get("__name__", ""), names.setdefault("__warningregistry__", {})
                warnings.warn_explicit(CAUSE, SelfConflictWarning, call.file, call.line, module, registry)

    def explain(self, error: Exception) -> None:
        """Let the error that ends run_transaction name the cause, if its function has made attempts fail."""
        if not self._conflicts or isinstance(error, SelfConflictWarning):
            return
        text = f"{CAUSE} ({self._first}; attempts lost to it: {self._conflicts:,})"
        if isinstance(error, ClientError):
            error.args = (f"{text}; in the end, {str(error).partition('nothing was applied')[0].rstrip(':; ')}",)
        else:
            error.add_note(text)


def _has_changed(commit: _Commit, txn: TxnState, key: bytes) -> bool:
    """The conflict of a scan names the start of its range, and that of a lapsed lock any key of its request."""
    locks = txn.attempt.locks
    if any(each in locks and commit.ts > locks[each].for_update_ts for each in commit.keys):
        return True
    scans = () if txn.reads is None else (each.passed() for each in list(txn.reads.ranges))
    ranges = [(key, key + b"\x00"), *(each for each in scans if each[0] == key)]
    return commit.ts > txn.start_ts and any(
        commit.deleted.outside(*each) != [each] or any(holds(each, written) for written in commit.keys)
        for each in ranges
    )
