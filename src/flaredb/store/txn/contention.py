"""Counts a store's conflicts and lock waits, and remembers which clients hold locks. No decision uses it.

See docs/design/deploy.md#traces.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable
from typing import Any

from flaredb.model.contention import KEY_BYTES_MAX, OTHER_KEYS, KeyContention, TopKeys, ranked
from flaredb.txn.answers import ConflictReason, Locked, LockInfo, TxnStatusAnswer, WriteConflict
from flaredb.txn.commands import MAX_TS, ConditionalWrite

MINUTES = 5
WAITS_MAX = 4_096
"""Lock waits that are timed. A wait that is forgotten counts twice."""
RETURN_MS = 3_000
"""A transaction that meets a lock on the same key again within this time has been waiting all along."""

LOCKERS_MAX = 16_381
"""A prime, so that timestamps spread over all slots."""

HOLDERS_MAX = 256
"""Lasting transactions whose client is known. One that is forgotten is unknown until its next heartbeat."""


class Contention:
    """Totals since the start, and the most contended keys of the last MINUTES."""

    def __init__(self) -> None:
        self.total = KeyContention(OTHER_KEYS)
        self._minutes: deque[tuple[int, TopKeys]] = deque(maxlen=MINUTES)
        self._waits: OrderedDict[tuple[int, bytes], int] = OrderedDict()
        """Up to when each wait is counted, by the waiter's timestamp and the key."""
        self._last_keys: OrderedDict[int, bytes] = OrderedDict()
        self._lockers: dict[int, tuple[int, str]] = {}
        """The start_ts and client of recent transactions, by start_ts % LOCKERS_MAX."""
        self.holders: OrderedDict[int, tuple[bytes, str]] = OrderedDict()
        """A locked key and the client, by start_ts, of transactions that were waited for or have sent a heartbeat."""

    def add(self, counts: Iterable[KeyContention], now_ms: int) -> None:
        """Count what has happened here, or what a client reports."""
        minute = now_ms // 60_000
        if not self._minutes or self._minutes[-1][0] != minute:
            self._minutes.append((minute, TopKeys()))
        for each in counts:
            self.total.add(each)
            self._minutes[-1][1].add(each)

    def recent(self, now_ms: int) -> list[KeyContention]:
        """The most contended keys first."""
        kept = [keys for minute, keys in self._minutes if minute > now_ms // 60_000 - MINUTES]
        return ranked(each for keys in kept for each in keys.counts.values())

    def note_conflict(self, key: bytes, now_ms: int) -> None:
        """Count a conflict or deadlock."""
        self.add([KeyContention(key, conflicts=1)], now_ms)

    def note_refusal(self, command: Any, answer: Any, now_ms: int) -> None:
        """Take the answer to a prewrite or lock request that writes nothing."""
        for error in answer.errors:
            if type(error) is WriteConflict:
                # Only the client knows whether a failed check was that of a read, or of a mere guess.
                if error.reason != ConflictReason.RC_CHECK_TS:
                    self.note_conflict(error.key, now_ms)
                return
        if answer.errors and (locks := [error.lock for error in answer.errors if type(error) is Locked]):
            self.note_wait(command.start_ts, locks[0], now_ms)
            for lock in {lock.start_ts: lock for lock in locks[:0:-1]}.values():
                self._name_holder(lock)
        elif type(command) is ConditionalWrite and answer.is_unchanged and 0 in command.clauses.changes:
            # A compare-and-swap has not found the value that its caller had read. A put_if_absent has read none.
            expected = command.clauses.changes[0].expected
            if expected is not None and expected[0] not in (None, answer.result):
                self.note_conflict(command.primary, now_ms)

    def note_wait(self, waiter_ts: int, lock: LockInfo, now_ms: int) -> None:
        """Count that a request has met a lock, whether it waits here or in its client. The lock gets its ``holder``."""
        self._name_holder(lock)
        if waiter_ts == MAX_TS:  # a single get comes back with a timestamp if the lock stays
            return
        key = lock.key[:KEY_BYTES_MAX]
        _remember(self._last_keys, waiter_ts, key, WAITS_MAX)
        if not self.note_waited(waiter_ts, now_ms):
            _remember(self._waits, (waiter_ts, key), now_ms, WAITS_MAX)
            self.add([KeyContention(key, lock_waits=1)], now_ms)

    def note_waited(self, waiter_ts: int, now_ms: int) -> bool:
        """Count a transaction's latest wait up to now. False if it has none."""
        key = self._last_keys.get(waiter_ts, OTHER_KEYS)
        since_ms = self._waits.get((waiter_ts, key))
        if since_ms is None or now_ms - since_ms > RETURN_MS:
            return False
        if now_ms > since_ms:
            _remember(self._waits, (waiter_ts, key), now_ms, WAITS_MAX)
            self.add([KeyContention(key, waited_ms=now_ms - since_ms)], now_ms)
        return True

    def note_locker(self, start_ts: int, client: str) -> None:
        """Remember who asks for a lock."""
        self._lockers[start_ts % LOCKERS_MAX] = start_ts, client

    def note_holder(self, start_ts: int, key: bytes, client: str) -> None:
        """Remember a transaction whose locks matter to others, or last long."""
        _remember(self.holders, start_ts, (key, client), HOLDERS_MAX)

    def note_status(self, answer: TxnStatusAnswer) -> None:
        """Name the holder of a primary lock. Heartbeats come here, so this also works after a change of leader."""
        if answer.lock is not None:
            answer.lock.holder = self._client_of(answer.lock.start_ts)

    def _name_holder(self, lock: LockInfo) -> None:
        lock.holder = self._client_of(lock.start_ts)
        self.note_holder(lock.start_ts, lock.key, lock.holder)

    def _client_of(self, start_ts: int) -> str:
        locker_ts, client = self._lockers.get(start_ts % LOCKERS_MAX, (0, ""))
        return client if locker_ts == start_ts else self.holders.get(start_ts, (b"", ""))[1]


def _remember[K, V](recent: OrderedDict[K, V], key: K, value: V, most: int) -> None:
    recent[key] = value
    recent.move_to_end(key)
    if len(recent) > most:
        recent.popitem(last=False)
