"""Chooses who gets a lock next, among the transactions that wait for it (ADR 109).

That is the oldest one, unless waiters give up before their turn: then see model/observed_timeouts.py.
"""

from __future__ import annotations

from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.store.txn.latches import Pending
from flaredb.txn.commands import PessimisticLock

SHORT_QUEUE = 4
"""With no more waiters than this, all are woken together, and keep their order."""

LONG_QUEUE = 32
"""Up to this length, waiters that hold other locks are woken too, so that the deadlock detector learns the new holder.
In a longer queue, it does so only when their waits expire."""

REMEMBERED_MAX = 8_192


def is_gone(pending: Pending) -> bool:
    """True if a request's connection is closed, so that nobody would release its locks."""
    return pending.request.client is not None and pending.request.client.is_closed


def takes_any_version(pending: Pending) -> bool:
    """True for a request for one lock that the commit of its holder does not make fail."""
    return type(pending.command) is PessimisticLock and pending.command.force_lock


class LockQueues:
    """What one region knows of the waiters for pessimistic locks, beyond their present requests."""

    __slots__ = ("_timeouts", "_waiters")

    def __init__(self) -> None:
        self._waiters: dict[int, tuple[bytes, int]] = {}
        """By start_ts: the encoded key at which a transaction waits, and since when."""
        self._timeouts: dict[bytes, ObservedTimeouts] = {}

    def join(self, start_ts: int, key: bytes, now_ms: int) -> bool:
        """Note that a transaction waits for a lock. False if it has done so before, with an earlier request."""
        if start_ts in self._waiters and self._waiters[start_ts][0] == key:
            return False
        if len(self._waiters) >= REMEMBERED_MAX:
            del self._waiters[next(iter(self._waiters))]
        self._waiters[start_ts] = key, now_ms
        return True

    def note_grant(self, start_ts: int) -> None:
        """Note that a transaction has got its lock."""
        self._waiters.pop(start_ts, None)

    def note_rollback(self, start_ts: int, queues: dict[bytes, list[Pending]], now_ms: int) -> None:
        """Learn a time limit, if the transaction has given up in a long queue."""
        key, since_ms = self._waiters.pop(start_ts, (b"", 0))
        if len(queues.get(key, ())) > SHORT_QUEUE:
            if key not in self._timeouts:
                self._timeouts = {each: kept for each, kept in self._timeouts.items() if each in queues}
            self._timeouts.setdefault(key, ObservedTimeouts()).note_limit(now_ms - since_ms, now_ms)

    def choose(self, key: bytes, queue: list[Pending], now_ms: int) -> Pending:
        """The waiter that is to get the lock. Pre: the queue is not empty, and begins with the oldest transaction."""
        shortest_ms, patient_ms = self._timeouts[key].limits_ms(now_ms) if key in self._timeouts else (0, 0)
        for pending in queue:
            _, since_ms = self._waiters.get(pending.command.start_ts, (key, now_ms))
            if not shortest_ms // 3 < now_ms - since_ms < patient_ms:
                return pending
        return queue[-1]
