"""Transactions on rows in memory: the servers' own decisions (``flaredb.txn``), one after the other."""

import threading
import time
from collections.abc import Callable
from itertools import count
from typing import Any

from flaredb.model.pages import has_only_values
from flaredb.model.releases import STORE_VERSION
from flaredb.model.timestamps import first_timestamp
from flaredb.store.txn.single_gets import is_cut, refuse_read
from flaredb.store.watches.feeds import RegionFeeds
from flaredb.txn.answers import Deadlock, Locked, PairsAnswer, PessimisticLockAnswer, PrewriteAnswer, WaitForEntry
from flaredb.txn.change_index import rows_of_writes
from flaredb.txn.commands import (
    MAX_TS,
    CollectGarbage,
    ConditionalWrite,
    PessimisticLock,
    PessimisticRollback,
    ReadCommand,
    ResolveLock,
    VersionRead,
    is_single_read,
)
from flaredb.txn.commits import AwaitCommits, Commits, ReadCommits
from flaredb.txn.decide import decide, ts_read
from flaredb.txn.range_changes import after_operations, fragmenting
from flaredb.txn.range_records import NO_RANGE_RECORDS, RangeRecords
from flaredb.txn.range_view import for_readers, with_ranges
from flaredb.txn.ranges import next_slice
from flaredb.txn.reads import read
from flaredb.txn.rows import encode_key
from flaredb.txn.taking import with_first_entry
from flaredb.txn.times import physical_ms
from flaredb.txn.versions import lock_on
from flaredb.txn.view import INDEX_CF, MemoryRows

WAIT_MS = 1_000
"""A transaction that did not ask for a lock again within this time does not wait for it any more."""


class MemoryTransactions:
    """The transactional rows of a MemoryStore, and its timestamps. Thread-safe."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        """``clock`` returns the seconds that timestamps are made of."""
        self._clock = clock
        self._rows = MemoryRows()
        self._range_records: RangeRecords | None = None
        self._lock = threading.RLock()
        self._feeds = RegionFeeds(0, count(1))
        self._ticked_ms = 0
        self._max_ts = 0
        self._last_ts = 0
        self._waits: dict[int, tuple[int, bytes, int]] = {}
        """By start_ts of a transaction: which one it waits for, at which key, and since when."""

    def timestamp(self) -> int:
        """A new timestamp, above all earlier ones."""
        with self._lock:
            self._last_ts = max(self._last_ts + 1, first_timestamp(int(self._clock() * 1_000_000)))
            return self._last_ts

    def answer(self, command: Any) -> Any:
        """Carry out a command of the transactional protocol."""
        with self._lock:
            self._max_ts = max(self._max_ts, ts_read(command))
            if isinstance(command, VersionRead) and command.version == MAX_TS:
                command.present_ts = self._max_ts = self.timestamp()
            if isinstance(command, ReadCommits):
                return self._read_commits(command)
            if isinstance(command, ReadCommand):
                found = read(command, for_readers(self._rows, self._range_records, command))
                if isinstance(found, PairsAnswer) and is_single_read(command):
                    found.is_remembered = has_only_values(found.pairs)
                    found.limit_ts = self._max_ts
                    if found.is_remembered and is_cut(command, found):
                        return refuse_read()
                return found
            if isinstance(command, ResolveLock | PessimisticRollback | CollectGarbage) and not command.keys:
                return self._answer_range(command)
            answer = self._decide(command)
            if isinstance(command, PessimisticLock):
                self._find_deadlock(command, answer)
            elif isinstance(answer, PrewriteAnswer):
                answer.cluster_version = STORE_VERSION
            return answer

    def has_news(self, command: AwaitCommits) -> bool:
        """True if a watch need not wait."""
        with self._lock:
            return self._feeds.with_stamp(command.start_key, command.end_key, command.stamp) is None

    def _read_commits(self, command: ReadCommits) -> Commits:
        feeds, now_ms = self._feeds, time.monotonic_ns() // 1_000_000
        if now_ms - self._ticked_ms >= WAIT_MS:
            self._ticked_ms = now_ms
            feeds.tidy(now_ms)
        answer = feeds.read(command, with_ranges(self._rows, self._range_records), now_ms)
        while feeds.scanning:
            feeds.scan_slice()
        return answer

    def _answer_range(self, command: ResolveLock | PessimisticRollback | CollectGarbage) -> Any:
        answer: Any = None
        start: bytes | None = b""
        while start is not None:
            found = next_slice(command, with_ranges(self._rows, self._range_records), start, b"")
            if found.command is not None:
                answer = self._decide(found.command)
            start = found.next_start if found.command is None or self._range_records is None else start
        return answer if answer is not None else self._decide(command)

    def _decide(self, command: Any) -> Any:
        view = with_ranges(self._rows, self._range_records)
        if type(command) is ConditionalWrite and command.clauses.take:
            command = with_first_entry(command, view, self._last_ts + 1, ())
        decision = decide(command, view, self._max_ts)
        self._max_ts = max(self._max_ts, decision.reads_at)
        self._last_ts = max(self._last_ts, decision.required_ts)
        self._rows.apply(decision.operations)
        for key, value in rows_of_writes(decision.operations, 0):
            self._rows.set(INDEX_CF, key, value)
        before, self._range_records = (
            self._range_records,
            after_operations(self._range_records, fragmenting(self._range_records) + decision.operations),
        )
        if self._ticked_ms:
            self._feeds.note_range_records(before, self._range_records)
            self._feeds.note(decision.operations)
        return decision.answer

    def _holds(self, start_ts: int, key: bytes) -> bool:
        encoded = encode_key(key)
        held = [
            lock_on(self._rows, encoded),
            *(s for s in (self._range_records or NO_RANGE_RECORDS).locks() if s.start <= encoded < s.end),
        ]
        return any(each is not None and each.start_ts == start_ts for each in held)

    def _find_deadlock(self, command: PessimisticLock, answer: PessimisticLockAnswer) -> None:
        """Answer Deadlock if the lock's holder waits, maybe through others, for the one that asks."""
        waiting = command.start_ts
        self._waits.pop(waiting, None)
        if not answer.errors or not isinstance(answer.errors[0], Locked):
            return
        lock = answer.errors[0].lock
        now_ms = physical_ms(self.timestamp())
        chain = [WaitForEntry(waiting, lock.start_ts, lock.key)]
        while chain[-1].wait_for_txn != waiting:
            holder, key, since_ms = self._waits.get(chain[-1].wait_for_txn, (0, b"", 0))
            if not self._holds(holder, key) or now_ms - since_ms > WAIT_MS:
                self._waits[waiting] = lock.start_ts, lock.key, now_ms
                return
            chain.append(WaitForEntry(chain[-1].wait_for_txn, holder, key))
        answer.errors = [Deadlock(lock.start_ts, lock.key, 0, chain)]
