"""An index by time of the changes in one range, in memory. It lets a watch read them without scanning the range.

A feed is filled by one scan, and from its creation on by every write. It holds hints, of which none may be missing but
any may be outdated: what a watch gets is read from the rows. So the scan needs no snapshot.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import islice

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, Op
from flaredb.txn.commits import Change, Commits, Position, ReadCommits, behind
from flaredb.txn.rows import (
    LOCK,
    PUT_EXPIRING,
    Lock,
    decode_key,
    decode_lock,
    decode_version,
    encode_key,
    expiry_of,
    has_value,
    version_key,
    versions_end,
)
from flaredb.txn.span_view import SpanView, deletion_of, spans_in
from flaredb.txn.spans import interval_of
from flaredb.txn.versions import lock_on, value_of, version_row
from flaredb.txn.view import View

ENTRIES_MAX = 1 << 16
"""Changes in one feed. Of more it keeps the earliest; the others are found by another scan when their turn comes."""

SCAN_ROWS = 1_000
SEEK_ROWS = 16
"""Rows in a slice of the scan, and how many of them a seek counts for."""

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


class _Locked:
    """The keys that one transaction has locked for a change."""

    __slots__ = ("keys", "met_ms")

    def __init__(self) -> None:
        self.keys: dict[bytes, None] = {}
        self.met_ms: int | None = None
        """When it first held a read up."""


class Feed:
    """The changes and locks of [start, end). Invariant, after the scan: ``entries`` has all in (since, until]."""

    __slots__ = ("_holders", "_range_locks", "_txns", "end", "entries", "read_up_to", "since", "start", "until")

    def __init__(self, start: bytes, end: bytes, since: Position) -> None:
        self.start, self.end = start, end
        self.since = self.read_up_to = since
        self.until = _ENDLESS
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
        """True if it knows what follows this position."""
        return self.since <= after < self.until

    # ------------------------------------------------ filling it

    def scan(self, view: View) -> Iterator[None]:
        """Find what was written before the feed began. Yields after each slice; the rows may change then."""
        low, high = encode_key(self.start), encode_key(self.end) if self.end else None
        for rows in _pages(view, "txn-lock", low, high):
            for encoded, row in rows:
                self.note_lock(decode_key(encoded), decode_lock(row))
            if len(rows) == SCAN_ROWS:
                yield
        left, spans = SCAN_ROWS, spans_in(view)
        if isinstance(view, SpanView):
            view = view.rows  # so that only keys with newer real rows cost a seek
        for rows in _pages(view, "txn-latest", low, high):
            since = self.since[0].to_bytes(8, "big")
            for encoded, row in rows if spans.tombstones else ():
                if (deletion := deletion_of(spans, encoded, row)) is not None and deletion[1:9] >= since:
                    self.note_version(decode_key(encoded), deletion)
            for encoded, row in [each for each in rows if each[1][1:9] >= since or each[1][0] >= PUT_EXPIRING]:
                key = decode_key(encoded)
                self.note_version(key, row)
                for count in self._scan_older(view, key, encoded) if row[1:9] >= since else ():
                    left -= count
                    if left <= 0:
                        left = SCAN_ROWS
                        yield
            if len(rows) == SCAN_ROWS:
                yield

    def _scan_older(self, view: View, key: bytes, encoded: bytes) -> Iterator[int]:
        """Note the versions of a key down to the last one before ``since``. Yields how many rows it has read."""
        first, end, limit = version_key(encoded, MAX_TS), versions_end(encoded), 2
        while True:
            rows = list(view.scan("txn-history", first, end, limit=limit))
            for _, row in rows:
                self.note_version(key, row)
            yield SEEK_ROWS + 2 * len(rows)
            if len(rows) < limit:
                return
            oldest = decode_version(rows[-1][1])
            if oldest.kind != LOCK and oldest.commit_ts < self.since[0]:
                return
            first, limit = rows[-1][0] + b"\0", min(4 * limit, SCAN_ROWS // 2)

    def note_version(self, key: bytes, row: bytes) -> bool:
        """Take a version that is written. True if that is news."""
        version = decode_version(row)
        if version.kind == LOCK or not version.commit_ts:
            return False
        expiry_ts = expiry_of(row) << LOGICAL_BITS
        expires = expiry_ts > version.commit_ts and self._add((expiry_ts, 0, key))
        return self._add((version.commit_ts, version.start_ts, key)) or expires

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
        """Answer a command. Pre: the scan is over, and the feed covers the command's position."""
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
        resolved_ts, deleting = command.max_version, spans_in(view).deleting
        spans = deleting.overlapping(*interval_of(self.start, self.end)) if deleting else []
        self._range_locks = {span.start_ts: self._range_locks.get(span.start_ts, now_ms) for span in spans}
        for span in spans:
            above_ts = max(span.start_ts, command.pushed.get(span.start_ts, 0))
            if above_ts < command.max_version:
                resolved_ts = min(resolved_ts, above_ts)
                if now_ms - self._range_locks[span.start_ts] >= LOCK_PATIENCE_MS:
                    reported.append(span.info())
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


def _pages(view: View, cf: str, low: bytes, high: bytes | None) -> Iterator[list[tuple[bytes, bytes]]]:
    while True:
        rows = list(view.scan(cf, low, high, limit=SCAN_ROWS))
        yield rows
        if len(rows) < SCAN_ROWS:
            return
        low = rows[-1][0] + b"\0"


def change_at(view: View, position: Position, with_old: bool) -> Change | None:
    """What happened at a position; None if no read can tell, as after the deletion of a key without a value."""
    ts, start_ts, key = position
    encoded = encode_key(key)
    if start_ts and isinstance(view, SpanView):  # the keys of a range delete, which may be millions, need no seek
        hidden = view.rows.get("txn-latest", encoded)
        deletion = deletion_of(view.spans, encoded, hidden)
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
