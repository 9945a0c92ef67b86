"""A line inside the client for each overloaded row, so that its store sees only a few of its waiters (ADR 109).

Each waiter at a store costs that store several requests if it fails. The other rows of the same transactions do not
wait here.
"""

from __future__ import annotations

from collections.abc import Callable

from flaredb.client.core.errors import LockTimeoutError, TimeoutError, shown
from flaredb.client.core.steps import Admit, GivenUp, Plan
from flaredb.client.core.txn.admission.line import Permit
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.model.errors import TIMEOUT_CLAUSE
from flaredb.model.outcomes import OVERLOADED


class RowPermit(Permit):
    """The claim of a transaction to ask for a row's lock. It ends with the response."""

    key: bytes

    def __init__(self, key: bytes, tag: int, arrived_ms: int) -> None:
        super().__init__(key, arrived_ms)
        self.key, self.tag = key, tag


def in_line(
    core: TxnCore, txn: TxnState, key: bytes, locking: Plan[None], due_ms: int, on_limit: Callable[[int], None]
) -> Plan[None]:
    """Run the plan that takes a transaction's first lock, behind the others that want it if the row is overloaded.

    A transaction that holds locks must not wait here, where the deadlock detector cannot see it. ``on_limit`` is told
    when the caller will probably leave.
    """
    now_ms = core.now_ms()
    if core.local.long_queues.first_among((key,), now_ms) is None or not core.overload.needs_admission(now_ms):
        return (yield from locking)
    permit = RowPermit(key, txn.kind_tag, now_ms)
    try:  # its caller may leave at the moment of its admission, and nothing else would free its place
        if callable(outcome := (yield Admit(permit, due_ms))):
            if isinstance(refusal := outcome(), LockTimeoutError):
                refusal._is_final = txn.limit is not None and txn.limit.ms <= due_ms
            raise refusal
        on_limit(permit.arrived_ms + permit.limit_ms(permit.admitted_ms))
        if permit.admitted_ms > now_ms:
            core.note_long_queue(key)
        yield from locking
    except (Exception, GivenUp) as error:  # not GeneratorExit, which the garbage collector can raise in any thread
        permit.has_failed |= isinstance(error, TimeoutError)
        permit.end_plan(True)
        raise
    permit.end_plan(True)
    return None


def overloaded_row(key: bytes) -> LockTimeoutError:
    """The error for a transaction that has waited in the line of a row in vain."""
    why = "more transactions want its lock than can get it in time, so this one was refused"
    return LockTimeoutError(
        f"{OVERLOADED} at key {shown(key)}: {why}, and nothing was applied. Retry later{TIMEOUT_CLAUSE}", key=key
    )
