"""The attempts of a transaction that is repeated after conflicts.

The first ones follow each other at once. After that it *takes its turn*: before it reads anything it queues for the
locks of the keys that it has lost on, so that it cannot lose on them again. In an optimistic transaction these locks
last only about as long as an attempt needs. So one that hangs, or waits for another one that it has started, does not
hold up the others.
"""

from __future__ import annotations

from flaredb.client.core.deadlines import conflicts
from flaredb.client.core.errors import ClientError, ConflictError, DeadlockError, TransactionError
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn.key_errors import AGAIN
from flaredb.client.core.txn.locking import lock_keys
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.state import LOCK_TTL_MS, TxnState
from flaredb.client.core.txn.view import ReadView

CONFLICTS_BEFORE_TURN = 2
TURN_KEYS_MAX = 8
TURN_MS_MIN = 250

RETRY_MS_MIN = 2
RETRY_MS_MAX = 500


class Repeats:
    """The attempts of one run_transaction, or of a commit that depends on no read."""

    def __init__(self, core: TxnCore, until_ms: int) -> None:
        self._core = core
        self.until_ms = until_ms
        self._first_ms = self._began_ms = core.now_ms()
        """When the first and the present attempt began."""
        self._lost = 0
        self._turn_ms = 0
        self._conflicts = 0
        self._pauses = 0
        self._lost_on: list[bytes] = []

    @property
    def needs_turn(self) -> bool:
        """True if the next attempt is to begin with ``take_turn``."""
        return self._conflicts >= CONFLICTS_BEFORE_TURN

    def pause(self, error: Exception) -> Plan[None]:
        """Prepare the next attempt. It waits only if there is no reason to expect a better outcome at once.

        Errors: ``error`` if the deadline has passed or a repetition cannot help.
        """
        now_ms = self._core.now_ms()
        left_ms = self.until_ms - now_ms
        if not isinstance(error, TransactionError) or not error.retryable:
            raise error
        self._lost += 1
        if left_ms <= 0:
            if isinstance(error, ConflictError | DeadlockError):
                last = str(error).replace(AGAIN, "nothing was applied")
                error.args = (f"the deadline passed after conflicts (attempts lost: {self._lost:,}); last: {last}",)
            raise error
        self._turn_ms = min(TURN_MS_MIN + 2 * (now_ms - self._began_ms), LOCK_TTL_MS)
        if not self._learn(error):
            full_ms = min(RETRY_MS_MIN << min(self._pauses, 10), RETRY_MS_MAX)
            self._pauses += 1
            yield Wait(max(1, min(left_ms, int(full_ms * self._core.rng.random()))))
        self._began_ms = self._core.now_ms()

    def explain(self, error: ClientError) -> ClientError:
        """The error to raise for one that ends all attempts. The earlier ones may have used up the time."""
        return conflicts(error, self._lost, self._began_ms - self._first_ms)

    def _learn(self, error: TransactionError) -> bool:
        """Note the key of a conflict. True if the next attempt avoids that conflict."""
        if not isinstance(error, ConflictError | DeadlockError) or not error.key:
            return False
        self._conflicts += 1
        if error.key in self._lost_on:
            return self._conflicts <= CONFLICTS_BEFORE_TURN
        self._lost_on = [*self._lost_on, error.key][-TURN_KEYS_MAX:]
        return self._conflicts <= TURN_KEYS_MAX

    def take_turn(self, txn: TxnState) -> Plan[None]:
        """Lock the keys that earlier attempts have lost on. Pre: ``txn`` has not begun. Errors: those of lock_keys."""
        if not txn.is_pessimistic:  # else the work's own locks would lapse with the first of these
            txn.lock_ttl_ms = self._turn_ms
        for key in sorted(self._lost_on):  # one after the other, so that turns cannot deadlock
            deadline_ms = min(self.until_ms, txn.deadline_ms(self._core.now_ms()))
            yield from lock_keys(self._core, txn, [key], False, deadline_ms)
        if not txn.is_pessimistic:
            for lock in txn.locks.values():
                lock.has_value = False  # it reads its snapshot, which holds even if the turn ends too early
            txn.ordered = None


def lock_rest(core: TxnCore, txn: TxnState, has_read: bool, deadline_ms: int) -> Plan[None]:
    """Lock the other keys of an optimistic transaction that has taken its turn: it commits as a pessimistic one.

    Errors: ConflictError if ``has_read`` and one of them has changed since the snapshot; those of lock_keys.
    """
    if has_read:
        txn.view = txn.view or ReadView(max(txn.start_ts, txn.for_update_ts))
        txn.read_ranges = [(b"", b"")]
    yield from lock_keys(core, txn, [*txn.writes, *txn.checked], False, deadline_ms)
