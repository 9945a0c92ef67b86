"""One region's rows in memory, and short names for the commands that the cases use.

Timestamps in cases are small numbers, so every lock expires at ``LATER`` and none does before.
"""

from collections.abc import Iterable
from typing import Any

from flaredb.txn.answers import CommitAnswer, GetAnswer, PairsAnswer, PessimisticLockAnswer, PrewriteAnswer
from flaredb.txn.change_index import rows_of_writes
from flaredb.txn.commands import (
    MAX_TS,
    Commit,
    KvGet,
    KvScan,
    LockRange,
    Mutation,
    Op,
    PessimisticAction,
    PessimisticLock,
    Prewrite,
    RangeCommand,
    RangeMode,
    ReadCommand,
    WriteCommand,
)
from flaredb.txn.decide import decide, ts_read
from flaredb.txn.range_changes import after_operations, fragmenting
from flaredb.txn.range_view import for_readers, with_ranges
from flaredb.txn.ranges import next_slice
from flaredb.txn.reads import read, refuse_old
from flaredb.txn.view import INDEX_CF, MemoryRows

TTL = 3000
LATER = (TTL + 1) << 18
"""A timestamp at which locks of small timestamps have expired."""

DO = PessimisticAction.DO_PESSIMISTIC_CHECK
SKIP = PessimisticAction.SKIP_PESSIMISTIC_CHECK
CONSTRAINT = PessimisticAction.DO_CONSTRAINT_CHECK


def mutations(given: dict[bytes, Any] | Iterable[bytes]) -> list[Mutation]:
    """Mutations of {key: value}; None deletes, an Op stands for itself. Keys alone are locked."""
    if not isinstance(given, dict):
        return [Mutation(Op.LOCK, key) for key in given]
    found = []
    for key, value in given.items():
        if isinstance(value, Mutation):
            found.append(value)
        elif isinstance(value, Op):
            found.append(Mutation(value, key))
        elif value is None:
            found.append(Mutation(Op.DELETE, key))
        else:
            found.append(Mutation(Op.PUT, key, value))
    return found


class Rows(MemoryRows):
    """Rows on which commands are decided and applied at once, as a store does under latches."""

    def __init__(self) -> None:
        super().__init__()
        self.max_ts = 0
        self.safe_point = 0
        self.range_records = self.feeds = None
        self.has_fragments = True

    def run(self, command: WriteCommand) -> Any:
        """Decide and apply; returns the answer."""
        self.max_ts = max(self.max_ts, ts_read(command))
        decision = decide(command, with_ranges(self, self.range_records), self.max_ts, self.safe_point)
        self.apply(decision.operations)
        first = fragmenting(self.range_records) if self.has_fragments and decision.operations else []
        for key, value in rows_of_writes(decision.operations, 0):
            self.set(INDEX_CF, key, value)
        before, self.range_records = (
            self.range_records,
            after_operations(self.range_records, first + decision.operations),
        )
        if self.feeds is not None:
            self.feeds.note_range_records(before, self.range_records)
            self.feeds.note(decision.operations)
        return decision.answer

    def read(self, command: ReadCommand) -> Any:
        """Answer a read."""
        self.max_ts = max(self.max_ts, ts_read(command))
        return refuse_old(command, self.safe_point) or read(command, for_readers(self, self.range_records, command))

    def value(self, key: bytes, ts: int = MAX_TS, **context: Any) -> Any:
        """The value at a timestamp, or the error."""
        answer = self.read_get(key, ts, **context)
        return answer.error if isinstance(answer, GetAnswer) else answer

    def read_get(self, key: bytes, ts: int = MAX_TS, **context: Any) -> Any:
        """The whole answer of KvGet."""
        return self.read(KvGet(key, ts, **context))

    def scan_pairs(self, start: bytes = b"", end: bytes = b"", limit: int = 100, ts: int = MAX_TS, **more: Any) -> Any:
        """Pairs of a scan."""
        answer: PairsAnswer = self.read(KvScan(start, end, limit, ts, **more))
        return answer.error or answer.pairs

    def prewrite(self, start_ts: int, given: Any, primary: bytes = b"", **fields: Any) -> PrewriteAnswer:
        """Prewrite {key: value}. The first key is the primary unless another is named."""
        found = mutations(given)
        answer: PrewriteAnswer = self.run(Prewrite(found, primary or found[0].key, start_ts, TTL, **fields))
        return answer

    def commit(self, start_ts: int, commit_ts: int, *keys: bytes) -> CommitAnswer:
        """Commit keys."""
        answer: CommitAnswer = self.run(Commit(list(keys), start_ts, commit_ts))
        return answer

    def write(self, start_ts: int, commit_ts: int, given: Any, **fields: Any) -> None:
        """A whole transaction that must succeed."""
        assert self.prewrite(start_ts, given, **fields) == PrewriteAnswer()
        assert self.commit(start_ts, commit_ts, *given) == CommitAnswer(commit_ts)

    def lock(self, start_ts: int, for_update_ts: int, *keys: Any, **fields: Any) -> PessimisticLockAnswer:
        """Take pessimistic locks."""
        wanted = [key if isinstance(key, Mutation) else Mutation(Op.PESSIMISTIC_LOCK, key) for key in keys]
        primary = fields.pop("primary", wanted[0].key)
        answer: PessimisticLockAnswer = self.run(
            PessimisticLock(wanted, primary, start_ts, TTL, for_update_ts, **fields)
        )
        return answer

    def lock_range(self, start_ts, start, end, mode=RangeMode.EXCLUSIVE, primary=None, for_update_ts=0, **fields):
        """Lock a range. Returns the errors."""
        first = [Mutation(Op.PESSIMISTIC_LOCK, start)]
        primary, for_update_ts = start if primary is None else primary, for_update_ts or start_ts
        return self.run(
            LockRange(first, primary, start_ts, TTL, for_update_ts, end_key=end, mode=mode, **fields)
        ).errors

    def walk(self, command: RangeCommand) -> int:
        """Carry out a command on the whole region. Returns the number of its parts."""
        start, parts = b"", 0
        while start is not None:
            found = next_slice(command, with_ranges(self, self.range_records), start, b"")
            if found.command is not None:
                self.run(found.command)
                parts += 1
            start = found.next_start
        return parts
