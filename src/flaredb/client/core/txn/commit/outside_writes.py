"""Refuses a write that the function of run_transaction makes outside its transaction: each retry would repeat it."""

import sys
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType

from flaredb.client.core.retry import Core
from flaredb.client.core.txn.state.transaction import Phase, TxnState

REFUSAL = (
    "the function of run_transaction, or of a table's update, writes outside its transaction. That is refused, because "
    "every retry would repeat the write. Call txn instead of the database, add .within(txn) to the table or view, or "
    "pass txn= to the recipe; otherwise move the write out of the function"
)

_runs: ContextVar[tuple[FunctionRun, ...]] = ContextVar("flaredb_function_runs", default=())
"""The functions that have called this code, or have started its task."""


class FunctionRun:
    """One run of the function of run_transaction, as a ``with`` block."""

    __slots__ = ("_outer", "caller", "core", "txn")

    def __init__(self, core: Core, txn: TxnState) -> None:
        self.core = core
        self.txn: TxnState | None = txn
        """None once the function has ended, which tasks that it has started may outlive."""
        self.caller: FrameType | None = None

    def __enter__(self) -> None:
        self.caller, self._outer = sys._getframe(1), tuple(run for run in _runs.get() if run.txn is not None)
        _runs.set((*self._outer, self))

    def __exit__(self, *_error: object) -> None:
        self.end()
        if self in _runs.get():  # a coroutine that was dropped ends in any context
            _runs.set(self._outer)

    def end(self) -> None:
        """Refuse nothing any more."""
        self.txn = self.caller = None


def check_write(client: Core, txn: TxnState | None = None) -> None:
    """Call it before a write of ``txn``, or one that commits alone. Not from a plan, which may run in another context.

    Errors: RuntimeError.
    """
    for run in _runs.get():
        own = run.txn
        is_outside = own is not None and own is not txn and own.phase is not Phase.COMMITTED
        if is_outside and run.core in (client, client.txn) and not _is_interruption(run):
            raise RuntimeError(REFUSAL)


@contextmanager
def repeatable() -> Iterator[None]:
    """Allow the writes of the block, and of the tasks that it starts. It does no harm to repeat them."""
    runs = _runs.get()
    try:
        _runs.set(())
        yield
    finally:
        if runs:
            _runs.set(runs)


def _is_interruption(run: FunctionRun) -> bool:
    """True in a finalizer or a signal handler that has interrupted the function, and so is no part of it."""
    frame = sys._getframe()
    while frame is not run.caller and (below := frame.f_back) is not None:
        code, names = frame.f_code, frame.f_locals
        if code.co_name == "__del__" or code is weakref.finalize.__call__.__code__:
            return True
        for name in code.co_varnames[: code.co_argcount + 1]:  # a handler is given the frame that it interrupts
            given = names.get(name)
            if given is below or (type(given) is tuple and given and given[-1] is below):
                return True
        frame = below
    return False
