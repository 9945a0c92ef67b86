"""The changes of one range that a watch is about to read, in order and in memory, and the locks that hold it up.

A feed is filled part by part from the store's index (change_index.py), and from its creation on by every write. It
holds hints, of which none may be missing but any may be outdated: what a watch gets is read from the rows. So filling
it needs no snapshot.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Generator, Iterator
from itertools import islice

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.answers import LockInfo
from flaredb.txn.change_index import last_ts_of, next_period, parse_row_key, period_key
from flaredb.txn.commands import MAX_TS, Op
from flaredb.txn.commits import Change, Commits, Position, ReadCommits, behind
from flaredb.txn.range_records import END, RangeRecords, interval_of
from flaredb.txn.range_view import RangeView, deletion_of, range_records_in
from flaredb.txn.rows import (
    LOCK,
    Lock,
    decode_key,
    decode_lock,
    decode_version,
    encode_key,
    expiry_of,
    has_value,
)
from flaredb.txn.versions import lock_on, value_of, version_row
from flaredb.txn.view import INDEX_CF, View

ENTRIES_MAX = 1 << 16
"""Changes in one feed. Of more it keeps the earliest; the others are added again when their turn comes."""

FILL_ENTRIES = 4_096
"""Filling ends once so many changes were added, and their period is complete."""

AHEAD_MS = 60_000
"""How far ahead of a read the feed of a wide range knows the expiries."""

NARROW_ROWS = 1_000
"""A range with fewer keys is read itself. That tells all its expiries, and when it has changed last."""

PAGE_ROWS = 256
SEEK_ROWS = 16
"""Rows that are read at a time, and how many of them a seek counts for."""

READ_ENTRIES = 512
"""Changes that one read looks up."""

LOCK_PATIENCE_MS = 40
ASYNC_PATIENCE_MS = 300
"""Most locks go by themselves. Only those that hold a watch up for this long are reported to it. Those of an async
commit cannot be pushed, so asking helps only if their client is gone."""

REPORTED_LOCKS_MAX = 256
_FEW_LOCKS = 8
"""Of a large transaction a client is shown so many locks; it resolves all in the region then."""

_ENDLESS = behind(MAX_TS)

Backfill = Callable[[View, bytes, bytes], Iterator[int]]
"""Completes the index for a range of encoded keys. Yields how many rows it has read."""


class _Locked:
    """The keys that one transaction has locked for a change."""

    __slots__ = ("keys", "met_ms")

    def __init__(self) -> None:
        self.keys: dict[bytes, None] = {}
        self.met_ms: int | None = None
        """When it first held a read up."""


class Feed:
    """The changes and locks of [start, end). Invariant, once it is filled: ``entries`` has all in (since, until]."""

    __slots__ = (
        "_ended",
        "_has_read_locks",
        "_holders",
        "_is_wide",
        "_range_locks",
        "_txns",
        "end",
        "entries",
        "read_up_to",
        "since",
        "start",
        "until",
        "with_ranges",
    )

    def __init__(self, start: bytes, end: bytes, since: Position, with_ranges: bool = False) -> None:
        """``with_ranges``: as in ReadCommits, for all of its reads."""
        self.start, self.end, self.with_ranges = start, end, with_ranges
        self.since = self.until = self.read_up_to = since
        self._has_read_locks = self._is_wide = False
        self._ended: set[int] = set()
        """start_ts of the range deletes that have ended, and whose keys are not listed yet."""
        self.entries: list[Position] = []
        self._holders: dict[bytes, int] = {}
        """By key: the start_ts of its lock."""
        self._txns: dict[int, _Locked] = {}
        self._range_locks: dict[int, int] = {}
        """By start_ts: the range deletes that were undecided at the last read, and when one first met them."""

    @property
    def has_locks(self) -> bool:
        """True if a key may be locked for a change."""
        return bool(self._holders or self._range_locks)

    def covers(self, after: Position) -> bool:
        """True if it knows what follows this position, or can go on from there."""
        return self.since <= after <= self.until

    # ------------------------------------------------ filling it

    def needs_filling(self, command: ReadCommits) -> bool:
        """True if ``fill`` must run before this read."""
        return command.after == self.until or bool(self._ended)

    def fill(self, command: ReadCommits, view: View, backfill: Backfill) -> Iterator[int]:
        """Add the next changes. Yields how many rows it has read; they may change then."""
        records, rows = range_records_in(view), view.rows if isinstance(view, RangeView) else view
        ended, self._ended = self._ended, set()
        low, high = encode_key(self.start), encode_key(self.end) if self.end else b""
        if not self._has_read_locks:
            self._has_read_locks = True
            for page in _pages(rows, "txn-lock", low, high):
                for encoded, row in page:
                    self.note_lock(decode_key(encoded), decode_lock(row))
                yield SEEK_ROWS + len(page)
        if ended:
            yield from self._list_deleted(rows, records, max(self.since, (min(ended), 0, b"")), ended)
        if command.after == self.until:
            after = self.read_up_to = self.until
            last_ts = yield from self._look_ahead(rows, low, high, max(command.max_version, after[0]))
            if behind(last_ts) > after:
                yield from backfill(rows, low, high)
                yield from self._read_index(rows, low, high, after, last_ts)
            yield from self._list_deleted(rows, records, after, None)

    def _look_ahead(self, rows: View, low: bytes, high: bytes, ts: int) -> Generator[int, None, int]:
        """Raise ``until``. Returns up to which timestamp the index has to be read for that."""
        self.until, last_ts, count = _ENDLESS, 0, 0
        for page in () if self._is_wide else _pages(rows, "txn-latest", low, high):
            count += len(page)
            if count >= NARROW_ROWS:
                self._is_wide = True
                break
            for encoded, row in page:
                last_ts = max(last_ts, decode_version(row).commit_ts)
                if expires_ms := expiry_of(row):
                    self._add((expires_ms << LOGICAL_BITS, 0, decode_key(encoded)))
            yield SEEK_ROWS + len(page)
        if self._is_wide:
            last_ts = min(ts + (AHEAD_MS << LOGICAL_BITS), MAX_TS)
            self._cut(behind(last_ts))
        return last_ts

    def _read_index(self, rows: View, low: bytes, high: bytes, after: Position, last_ts: int) -> Iterator[int]:
        """Add the changes behind a position, period by period."""
        ts, start_ts, key = after
        count = 0
        if start_ts != MAX_TS:  # the rest of one transaction is in order, so its period is not read whole for each part
            for page in _index_pages(rows, period_key(ts), max(low, encode_key(key)), high):
                own = [position for position in page if position[:2] == (ts, start_ts)]
                count += sum(map(self._add, own))
                if count >= FILL_ENTRIES:
                    self._cut(own[-1])
                    return
                yield SEEK_ROWS + len(page)
        while period := next_period(rows, period_key(ts) + low, period_key(min(last_ts, self.until[0]), later=1)):
            for page in _index_pages(rows, period, low, high):
                count += sum(map(self._add, page))
                yield 2 * SEEK_ROWS + 2 * len(page)
            ts = last_ts_of(period) + 1
            if count >= FILL_ENTRIES:
                self._cut(behind(ts - 1))

    def _list_deleted(self, rows: View, records: RangeRecords, after: Position, only: set[int] | None) -> Iterator[int]:
        """Add the keys of the range deletes behind a position, or ``only`` of those transactions."""
        count = 0
        deleted = () if self.with_ranges else records.deleted_since(*interval_of(self.start, self.end), after[0])
        for ts, start_ts, low, high in deleted:
            if (ts, start_ts) < after[:2] or (only is not None and start_ts not in only):
                continue
            first = max(low, encode_key(after[2])) if (ts, start_ts) == after[:2] else low
            pages = _pages(rows, "txn-latest", first, b"" if high == END else high)
            while (ts, start_ts, decode_key(first)) <= self.until and (page := next(pages, None)):
                for encoded, row in page:
                    if (deletion := deletion_of(records, encoded, row)) and decode_version(deletion)[1:3] == (
                        ts,
                        start_ts,
                    ):
                        count += self._add((ts, start_ts, decode_key(encoded)))
                first = page[-1][0]
                if count >= FILL_ENTRIES:
                    self._cut((ts, start_ts, decode_key(first)))
                yield SEEK_ROWS + 3 * len(page)
                if count >= FILL_ENTRIES:
                    break

    def _cut(self, until: Position) -> None:
        """Leave the changes behind a position to a later filling."""
        self.until = min(self.until, until)
        del self.entries[bisect_right(self.entries, self.until) :]

    def note_ended(self, range_deletes: set[int]) -> None:
        """Take the start_ts of range deletes whose locks have gone."""
        if not self.with_ranges:
            self._ended |= range_deletes

    def note_version(self, key: bytes, row: bytes) -> bool:
        """Take a version that is written. True if that is news."""
        version = decode_version(row)
        if version.kind == LOCK or not version.commit_ts:
            return False
        expiry_ts = expiry_of(row) << LOGICAL_BITS
        expires = expiry_ts > version.commit_ts and self._add((expiry_ts, 0, key))
        return self._add((version.commit_ts, version.start_ts, key)) or expires or version.commit_ts > self.until[0]

    def _add(self, position: Position) -> bool:
        entries = self.entries
        if not self.since < position <= self.until:
            return False
        at = bisect_left(entries, position) if entries and position <= entries[-1] else len(entries)
        if at < len(entries) and entries[at] == position:
            return False
        entries.insert(at, position)
        if len(entries) > ENTRIES_MAX:
            self.make_room(ENTRIES_MAX // 4)
        return True

    def make_room(self, count: int) -> None:
        """Drop some of the entries, but not all: the oldest if they were read, or else the newest."""
        entries = self.entries
        if entries[count - 1] <= self.read_up_to:
            self.forget(entries[count - 1])
        else:
            del entries[-count:]
            self.until = entries[-1]

    def forget(self, up_to: Position) -> None:
        """Drop the entries up to a position."""
        if count := bisect_right(self.entries, up_to):
            self.since = self.entries[count - 1]
            del self.entries[:count]

    def note_lock(self, key: bytes, lock: Lock | None) -> bool:
        """Take a lock that is written, or with None removed. True if one has gone that may have held a read up."""
        start_ts = lock.start_ts if lock is not None and lock.op in (Op.PUT, Op.DELETE) else 0
        before = self._holders.get(key, 0)
        if before == start_ts:
            return False
        was_met = False
        if before:
            txn = self._txns[before]
            del self._holders[key], txn.keys[key]
            if not txn.keys:
                del self._txns[before]
                was_met = txn.met_ms is not None
        if start_ts:
            self._holders[key] = start_ts
            if start_ts not in self._txns:
                self._txns[start_ts] = _Locked()
            self._txns[start_ts].keys[key] = None
        return was_met

    # ------------------------------------------------ reading it

    def read(self, command: ReadCommits, view: View, now_ms: int) -> Commits:
        """Answer a command. Pre: the feed needs no filling, and covers the command's position."""
        answer = Commits()
        resolved_ts = self._resolved_ts(command, view, now_ms, answer.locks)
        answer.is_held = resolved_ts < command.max_version
        reached = min(behind(resolved_ts), self.until)
        entries = self.entries
        at, stop = bisect_right(entries, command.after), bisect_right(entries, reached)
        left_bytes = command.size_bytes_max
        for position in entries[at : min(stop, at + READ_ENTRIES)]:
            at += 1
            change = change_at(view, position, command.with_old)
            if change is not None:
                answer.changes.append(change)
                left_bytes -= len(position[2]) + len(change[1] or b"") + len(change[2] or b"")
                if left_bytes <= 0:
                    break
        if at < stop:
            reached, answer.is_held = entries[at - 1], False
        answer.reached = max(reached, command.after)
        answer.next_ts = entries[at][0] if at < len(entries) else 0 if self.until == _ENDLESS else self.until[0]
        self.read_up_to = max(self.read_up_to, answer.reached)
        if command.with_ranges:
            deleted = range_records_in(view).deleted_since(*interval_of(self.start, self.end), command.after[0])
            answer.deleted = [
                (commit_ts, start_ts, decode_key(low), b"" if high == END else decode_key(high))
                for commit_ts, start_ts, low, high in deleted
                if command.after < (commit_ts, start_ts, b"") <= answer.reached
            ]
        return answer

    def _resolved_ts(self, command: ReadCommits, view: View, now_ms: int, reported: list[LockInfo]) -> int:
        """The timestamp up to which no locked key can commit."""
        resolved_ts = self._below_range_locks(command, view, now_ms, reported)
        for start_ts, txn in list(self._txns.items()):
            lock = self._lock_of(view, start_ts, txn)
            if lock is None:
                continue
            above_ts = max(start_ts, lock.min_commit_ts - 1, command.pushed.get(start_ts, 0))
            if above_ts >= command.max_version:
                continue
            resolved_ts = min(resolved_ts, above_ts)
            if txn.met_ms is None:
                txn.met_ms = now_ms
            patience_ms = ASYNC_PATIENCE_MS if lock.use_async_commit else LOCK_PATIENCE_MS
            if now_ms - txn.met_ms >= patience_ms and len(reported) < REPORTED_LOCKS_MAX:
                keys = islice(txn.keys, _FEW_LOCKS if lock.txn_size > 2 * _FEW_LOCKS else REPORTED_LOCKS_MAX)
                reported += [LockInfo(key, lock.primary, start_ts, lock.ttl, lock.txn_size, Op.PUT) for key in keys]
        return resolved_ts

    def _below_range_locks(self, command: ReadCommits, view: View, now_ms: int, reported: list[LockInfo]) -> int:
        """The same for the range deletes."""
        resolved_ts, deleting = command.max_version, range_records_in(view).deleting
        records = deleting.overlapping(*interval_of(self.start, self.end)) if deleting else []
        self._range_locks = {record.start_ts: self._range_locks.get(record.start_ts, now_ms) for record in records}
        for record in records:
            above_ts = max(record.start_ts, command.pushed.get(record.start_ts, 0))
            if above_ts < command.max_version:
                resolved_ts = min(resolved_ts, above_ts)
                if now_ms - self._range_locks[record.start_ts] >= LOCK_PATIENCE_MS:
                    reported.append(record.info())
        return resolved_ts

    def _lock_of(self, view: View, start_ts: int, txn: _Locked) -> Lock | None:
        """Any lock that the transaction still has. All of its keys commit at one timestamp."""
        while txn.keys:
            key = next(reversed(txn.keys))
            lock = lock_on(view, encode_key(key))
            self.note_lock(key, lock)
            if self._holders.get(key) == start_ts:
                return lock
        return None


def _pages(view: View, cf: str, low: bytes, high: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
    while True:
        rows = list(view.scan(cf, low, high or None, limit=PAGE_ROWS))
        yield rows
        if len(rows) < PAGE_ROWS:
            return
        low = rows[-1][0] + b"\0"


def _index_pages(view: View, period: bytes, low: bytes, high: bytes) -> Iterator[list[Position]]:
    """The changes and expiries of a range of encoded keys in one period, in key order."""
    for page in _pages(
        view, INDEX_CF, period + low, period + high if high else period_key(last_ts_of(period), later=1)
    ):
        found = (parse_row_key(row_key) for row_key, _ in page)
        yield [(ts, start_ts, decode_key(encoded)) for encoded, ts, start_ts in found if start_ts != MAX_TS]


def change_at(view: View, position: Position, with_old: bool) -> Change | None:
    """What happened at a position; None if no read can tell, as after the deletion of a key without a value."""
    ts, start_ts, key = position
    encoded = encode_key(key)
    if start_ts and isinstance(view, RangeView):  # the keys of a range delete, which may be millions, need no seek
        hidden = view.rows.get("txn-latest", encoded)
        deletion = deletion_of(view.range_records, encoded, hidden)
        if deletion is not None and decode_version(deletion)[1:3] == (ts, start_ts):
            old = value_of(view, encoded, hidden) if with_old and has_value(hidden, ts) else None
            return (position, None, old, False, 0) if has_value(hidden, ts) else None
    latest = view.get("txn-latest", encoded)
    if not start_ts:
        row = version_row(view, encoded, latest, ts - 1)
        if expiry_of(row) << LOGICAL_BITS != ts or not has_value(row, ts - 1):
            return None
        return position, None, value_of(view, encoded, row) if with_old else None, True, 0
    row = version_row(view, encoded, latest, ts)
    if row is None or decode_version(row)[1:3] != (ts, start_ts):
        return None
    is_put = has_value(row, ts)
    before = version_row(view, encoded, latest, ts - 1) if with_old or not is_put else None
    had_value = has_value(before, ts)
    old = value_of(view, encoded, before) if with_old and had_value else None
    if is_put:
        return position, value_of(view, encoded, row), old, False, expiry_of(row)
    return (position, None, old, expiry_of(row) > 0, 0) if had_value else None  # a put may be too late to be seen
