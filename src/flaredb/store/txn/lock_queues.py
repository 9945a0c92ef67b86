"""Chooses who gets a lock next, among the transactions that wait for it (ADR 109).

That is the oldest one, as long as that serves all of them in time. Otherwise the kinds of call take turns, and each
passes over its oldest waiters (model/queue_order.py).
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple

from flaredb.model.load_control import AVERAGED, FEW, KINDS_MAX, LATE_SHARE, MARGIN
from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.model.queue_order import is_passed_over
from flaredb.store.txn.latches import Pending
from flaredb.txn.commands import PessimisticLock

SHORT_QUEUE = FEW
"""With no more waiters than this, all are woken together, and keep their order."""

LONG_QUEUE = 32
"""Up to this length, waiters that hold other locks are woken too, so that the deadlock detector learns the new holder.
In a longer queue, it does so only when their waits expire."""

TURN_AFTER_MS = 500
"""A kind gets its turn once a waiter has waited so long, or for half of its time. It would else wait as long as another
kind, whose flood may be hidden in its clients' lines."""

REMEMBERED_MAX = 8_192


def is_gone(pending: Pending) -> bool:
    """True if a request's connection is closed, so that nobody would release its locks."""
    return pending.request.client is not None and pending.request.client.is_closed


def takes_any_version(pending: Pending) -> bool:
    """True for a request for one lock that the commit of its holder does not make fail."""
    return type(pending.command) is PessimisticLock and pending.command.force_lock


class _Waiter(NamedTuple):
    """A transaction that waits for the lock of an encoded key, over all of its requests."""

    key: bytes
    tag: int
    since_ms: int
    limit_ms: float
    """How long it may wait in all, as its client has stated; inf: unknown."""


class _Row:
    """What is known of a lock that has a long queue."""

    __slots__ = ("cancellations", "granted_ms", "served_ms", "turn_ms")

    def __init__(self) -> None:
        self.turn_ms = 0.0
        """The average time from one waiter's grant to the next; 0: unknown."""
        self.granted_ms = 0
        self.served_ms: dict[int, int] = {}
        """When each kind has last got the lock, by tag."""
        self.cancellations: dict[int, ObservedTimeouts] = {}
        """After how long the waiters of each kind have lately left, before any deadline that they had stated."""

    def allowed_ms(self, waiter: _Waiter, now_ms: int) -> float:
        """How long a waiter can wait, and still have time for its own turn."""
        if now_ms - waiter.since_ms > MARGIN * waiter.limit_ms:  # its client had only guessed at a cancellation
            return math.inf
        cancellations = self.cancellations.get(waiter.tag)
        shortest_ms, patient_ms = (0, 0) if cancellations is None else cancellations.limits_ms(now_ms)
        limit_ms = min(waiter.limit_ms, shortest_ms) if now_ms - waiter.since_ms < patient_ms else waiter.limit_ms
        return limit_ms - self.turn_ms


def _make_room(by_tag: dict[int, Any], tag: int) -> None:
    if len(by_tag) >= KINDS_MAX and tag not in by_tag:
        by_tag.clear()


class LockQueues:
    """What one region knows of the waiters for pessimistic locks, beyond their present requests."""

    __slots__ = ("_rows", "_waiters")

    def __init__(self) -> None:
        self._waiters: dict[int, _Waiter] = {}
        """By start_ts."""
        self._rows: dict[bytes, _Row] = {}

    def join(self, command: PessimisticLock, key: bytes, now_ms: int) -> bool:
        """Note that a transaction waits for a lock. False if it has done so before, with an earlier request."""
        if (known := self._waiters.get(command.start_ts)) is not None and known.key == key:
            return False
        if len(self._waiters) >= REMEMBERED_MAX:
            del self._waiters[next(iter(self._waiters))]
        limit_ms = command.waited_ms + command.left_ms if command.left_ms else math.inf
        self._waiters[command.start_ts] = _Waiter(key, command.kind_tag, now_ms - command.waited_ms, limit_ms)
        return True

    def note_grant(self, start_ts: int, now_ms: int) -> None:
        """Note that a transaction has got its lock."""
        waiter = self._waiters.pop(start_ts, None)
        if waiter is None or (row := self._rows.get(waiter.key)) is None:
            return
        if waiter.since_ms <= row.granted_ms:
            row.turn_ms += (max(now_ms - row.granted_ms, 1) - row.turn_ms) / (AVERAGED if row.turn_ms else 1)
        _make_room(row.served_ms, waiter.tag)
        row.granted_ms = row.served_ms[waiter.tag] = now_ms

    def note_rollback(self, start_ts: int, now_ms: int) -> None:
        """Learn a time limit, if the transaction has left a long queue well before the one that it has stated."""
        waiter = self._waiters.pop(start_ts, None)
        if waiter is not None and (row := self._rows.get(waiter.key)) is not None:
            if (waited_ms := now_ms - waiter.since_ms) < LATE_SHARE * waiter.limit_ms:
                _make_room(row.cancellations, waiter.tag)
                row.cancellations.setdefault(waiter.tag, ObservedTimeouts()).note_limit(waited_ms, now_ms)

    def choose(self, key: bytes, queue: list[Pending], queues: dict[bytes, list[Pending]], now_ms: int) -> Pending:
        """The waiter that is to get the lock. Pre: the queue is not empty, and begins with the oldest transaction."""
        if (row := self._rows.get(key)) is None:
            self._rows = {each: kept for each, kept in self._rows.items() if each in queues}
            row = self._rows[key] = _Row()
        kinds: dict[int, list[tuple[Pending, int, float]]] = {}
        is_in_time = True
        for ahead, pending in enumerate(queue):
            waiter = self._waiters.get(pending.command.start_ts) or _Waiter(key, 0, now_ms, math.inf)
            waited_ms, allowed_ms = now_ms - waiter.since_ms, row.allowed_ms(waiter, now_ms)
            is_in_time = is_in_time and waited_ms + ahead * row.turn_ms <= allowed_ms
            kinds.setdefault(waiter.tag, []).append((pending, waited_ms, allowed_ms))
        row.served_ms = {tag: row.served_ms.get(tag, 0) for tag in kinds}
        kind = kinds[min(kinds, key=row.served_ms.__getitem__)]
        if is_in_time:
            oldest, waited_ms, allowed_ms = kind[0]
            return oldest if waited_ms > min(LATE_SHARE * allowed_ms, TURN_AFTER_MS) else queue[0]
        drain_ms = len(kind) * len(kinds) * row.turn_ms
        return next((each for each, *times in kind if not is_passed_over(times[0], times[1], drain_ms)), kind[-1][0])
