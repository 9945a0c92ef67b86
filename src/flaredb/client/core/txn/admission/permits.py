"""Makes a call or transaction ask for admission before it begins, while its client sees signs of overload (ADR 109).

Without such signs there are no permits, and plans run as they are.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextvars import ContextVar

from flaredb.client.core.errors import ConflictError, DeadlockError, TimeoutError
from flaredb.client.core.steps import Admit, GivenUp, Plan
from flaredb.client.core.txn.admission.kinds import callers, functions_in
from flaredb.client.core.txn.admission.line import Permit
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import Phase, TxnState
from flaredb.model.outcomes import OVERLOADED

_enclosing: ContextVar[BegunWork | None] = ContextVar("flaredb_begun_work", default=None)


class BegunWork:
    """A ``with`` block whose calls need no admission, because they continue work: a transaction, or a lease."""

    is_open = False
    """A task that the block has started keeps its context after the end."""

    _outer: BegunWork | None = None

    def __init__(self, permit: Permit | None = None) -> None:
        self.permit = permit
        """That of the work. Stores count the block's calls towards its kind."""

    def __enter__(self) -> None:
        self._outer, self.is_open = _enclosing.get(), True
        _enclosing.set(self)

    def __exit__(self, *_error: object) -> None:
        if _enclosing.get() is self:  # a coroutine that was dropped ends in any context
            _enclosing.set(self._outer)
        self._outer, self.is_open = None, False


def new_permit(core: TxnCore, kind: Hashable) -> Permit | None:
    """The permit for new work; None if it needs none. Not for plans, which may run in another context."""
    if not (core.overload.admits_until_ms and core.overload.needs_admission(now_ms := core.now_ms())):
        return None
    permit = Permit(kind, now_ms)
    if (outer := _enclosing.get()) is None or not outer.is_open:
        return permit
    permit.is_exempt, permit.call, permit.tag = True, outer.permit, 0 if outer.permit is None else outer.permit.tag
    return permit if permit.tag else None


def permit_for_block(core: TxnCore, ends_early: bool = False) -> Permit | None:
    """The same for a transaction, snapshot or scan that has no function. Its first call gives it a kind."""
    if (permit := new_permit(core, "block")) is not None:
        permit.ends_early = ends_early
    return permit


def permit_for_runs(core: TxnCore, work: Callable[..., object]) -> Permit | None:
    """The same for all attempts of one run_transaction."""
    permit = new_permit(core, f"{functions_in(work)} {callers()}") if core.overload.admits_until_ms else None
    if permit is not None:
        permit.has_reruns = True
    return permit


def runs_again(permit: Permit | None, txn: TxnState, error: Exception) -> bool:
    """True if an attempt of run_transaction was refused before it began, and there is time for another."""
    if permit is None or not permit.is_deferred:
        return False
    permit.is_deferred = False
    return txn.phase is Phase.ROLLED_BACK and str(error).startswith(OVERLOADED)


def note_interruption(permit: Permit | None, raised: type[BaseException]) -> None:
    """Let the rollback tell the line of a caller who was cancelled in its own code, where no plan could see that."""
    if permit is not None and not issubclass(raised, Exception):
        permit.is_given_up = lambda: True


def admit_call[T](core: TxnCore, kind: Hashable, plan: Plan[T], due_ms: int, key: bytes | None = None) -> Plan[T]:
    """The plan of a single call, behind its admission. Its refusal names the ``key``."""
    if not core.overload.admits_until_ms or (permit := new_permit(core, kind)) is None:
        return plan
    permit.is_single, permit.key = True, key
    return admit_part(core, permit, plan, due_ms)


def await_admission(permit: Permit, due_ms: int) -> Plan[Callable[[], Exception] | None]:
    """Wait for the admission of a transaction before any of its code runs. Result: what makes its error, if any.

    The caller raises that itself: an error that passes through the driver leaves work for the garbage collector.
    """
    outcome = yield Admit(permit, due_ms)
    permit.end_plan(False)
    return outcome if callable(outcome) else None


def admit_part[T](core: TxnCore, permit: Permit, plan: Plan[T], due_ms: int, txn: TxnState | None = None) -> Plan[T]:
    """Run a call's only plan, or one of a transaction's. The first one waits. Errors: also TimeoutError, BusyError."""
    since_ms = core.now_ms()
    if callable(outcome := (yield Admit(permit, due_ms))):
        raise outcome()
    if txn is not None:
        txn.kind_tag = permit.tag
    if not outcome:
        return (yield from plan)
    if txn is not None and txn.limit is None:
        permit.waited_ms = core.now_ms() - since_ms
    try:
        result = yield from plan
    except (Exception, GivenUp) as error:  # not GeneratorExit, which the garbage collector can raise in any thread
        permit.has_failed |= isinstance(error, TimeoutError)
        permit.may_rerun = permit.is_deferred or (
            permit.has_reruns and isinstance(error, ConflictError | DeadlockError)
        )
        permit.end_plan(txn is None or _is_over(core, permit, txn))
        raise
    finally:
        permit.waited_ms = 0
    if txn is not None and txn.phase is not Phase.ROLLED_BACK:
        permit.may_rerun = False
    permit.end_plan(txn is None or _is_over(core, permit, txn))
    return result


def _is_over(core: TxnCore, permit: Permit, txn: TxnState) -> bool:
    if txn.phase is Phase.OPEN:
        return permit.ends_early and bool(permit.stores)
    return not permit.may_rerun or permit.has_left or core.now_ms() >= permit.due_ms
