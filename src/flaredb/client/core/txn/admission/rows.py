"""A line inside the client for each overloaded row, so that its store sees only a few of its waiters (ADR 109).

Each waiter at a store costs that store several requests if it fails. The other rows of the same transactions do not
wait here.
"""

from __future__ import annotations

from collections.abc import Callable

from flaredb.client.core.errors import LockTimeoutError, TimeoutError, shown
from flaredb.client.core.steps import Admit, GivenUp, Plan
from flaredb.client.core.txn.admission.line import Line, Permit
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.model.errors import TIMEOUT_CLAUSE
from flaredb.model.outcomes import OVERLOADED

ROW_WAITERS = 4
"""So many of a kind wait at the store, which is enough for the lock never to be free while others wait here."""

WAITS_AVERAGED = 24
"""A store serves its clients in spurts, so the time that it takes is an average over so many calls."""

EXCUSED_UNTIL = 0.8
"""A call that gets its lock later in its time limit is no sign that the line could have served older ones."""


class RowPermit(Permit):
    """The claim of a transaction to ask for a row's lock. It ends with the response."""

    skipped_ms = 0
    """How much younger it is than the oldest waiter that was passed over for it."""

    on_limit: Callable[[int], None]
    """Is told at its admission when its caller will probably leave."""


class RowLine(Line):
    """The line of one kind of call for one row."""

    def _admit(self, permit: Permit, now_ms: int, counts: bool = True) -> None:
        assert type(permit) is RowPermit
        permit.skipped_ms = max(permit.arrived_ms - self.waiting[0].arrived_ms, 0) if self.waiting else 0
        permit.on_limit(permit.arrived_ms + self.limit_ms(permit, now_ms))
        super()._admit(permit, now_ms, counts)

    def _learn(self, permit: Permit, busy_ms: int, _weight: float, now_ms: int) -> None:
        """A store serves older transactions first. That wait must not count, or passing over would cause itself."""
        assert type(permit) is RowPermit
        spare_ms = int(EXCUSED_UNTIL * self.limit_ms(permit, now_ms)) - (now_ms - permit.arrived_ms)
        excused_ms = max(min(permit.skipped_ms, busy_ms // 2, spare_ms), 0)
        super()._learn(permit, busy_ms - excused_ms, 1 / min(self._samples, WAITS_AVERAGED), now_ms - excused_ms)


def in_line(
    core: TxnCore, txn: TxnState, key: bytes, locking: Plan[None], due_ms: int, on_limit: Callable[[int], None]
) -> Plan[None]:
    """Run the plan that takes a transaction's first lock, behind the others that want it if the row is overloaded.

    A transaction that holds locks must not wait here, where the deadlock detector cannot see it.
    """
    now_ms = core.now_ms()
    if core.local.long_queues.first_among((key,), now_ms) is None or not core.overload.needs_admission(now_ms):
        return (yield from locking)
    permit = RowPermit((key, txn.kind_tag), now_ms)
    permit.on_limit = on_limit
    permit.key = key
    try:  # its caller may leave at the moment of its admission, and nothing else would free its place
        if callable(outcome := (yield Admit(permit, due_ms))):
            if isinstance(refusal := outcome(), LockTimeoutError):
                refusal._is_final = txn.limit is not None and txn.limit.ms <= due_ms
            raise refusal
        if permit.admitted_ms > now_ms:
            core.note_long_queue(key)
        yield from locking
    except (Exception, GivenUp) as error:  # not GeneratorExit, which the garbage collector can raise in any thread
        permit.is_late |= isinstance(error, TimeoutError)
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
