"""The feeds of one region (txn/feed.py), kept up to date by what is applied. Clients in memory use this too."""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import accumulate

from flaredb.model.commands import DELETE, PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation, Request
from flaredb.store.watches.range_index import RangeIndex
from flaredb.store.watches.turns import Turn, Turns
from flaredb.txn.commits import AwaitCommits, Commits, ReadCommits
from flaredb.txn.feed import Backfill, Feed
from flaredb.txn.range_records import NO_RANGE_RECORDS, RangeRecords, interval_of
from flaredb.txn.rows import SUFFIX_BYTES, decode_key, decode_lock, has_value
from flaredb.txn.view import View

UNUSED_MS = 30_000
"""A feed for which nobody waits is dropped when it was not read for this long."""

KEPT_MS = 30_000
"""Changes that one watch has read stay at least this long, for others of the same range."""

SLICE_ROWS = 500
"""Rows after which a slice of filling ends."""

FEEDS_PER_RANGE_MAX = 8
"""Watches of one range need several only while they are far apart."""


class KeptFeed:
    """A feed, and those who wait for it."""

    __slots__ = ("asked_ms", "feed", "mark", "marked_ms", "scan", "stamp", "turns", "waiting")

    def __init__(self, feed: Feed, stamp: int, now_ms: int) -> None:
        self.feed = feed
        self.scan: Iterator[int] | None = None
        """What is filling the feed, which cannot be read meanwhile."""
        self.stamp = stamp
        """Changes whenever a read may find more."""
        self.waiting: list[tuple[Request, int]] = []
        """Requests, and when they are answered in any case."""
        self.turns = Turns()
        self.asked_ms = self.marked_ms = now_ms
        self.mark = feed.since
        """How far it had been read at ``marked_ms``."""


class RegionFeeds:
    """The feeds of a region, for as long as its range and its leader stay the same."""

    __slots__ = ("_backfill", "_index", "_locked", "_stamps", "_with_turns", "scanning", "version", "woken")

    def __init__(self, version: int, stamps: Iterator[int], backfill: Backfill = lambda *_: iter(())) -> None:
        """``stamps``: numbers that no other feed has, here or elsewhere."""
        self.version = version
        self._stamps, self._backfill = stamps, backfill
        self._index: RangeIndex[list[KeptFeed]] = RangeIndex()
        self._locked: dict[KeptFeed, None] = {}
        """The feeds that may have locks."""
        self._with_turns: dict[KeptFeed, None] = {}
        """Those that may have watches which take turns."""
        self.scanning: deque[KeptFeed] = deque()
        self.woken: list[Request] = []
        """Requests that wait no longer. They are to be answered."""

    def all(self) -> list[KeptFeed]:
        """Every feed."""
        return [kept for feeds in self._index.ranges.values() for kept in feeds]

    def find(self, command: ReadCommits) -> KeptFeed | None:
        """The feed for a read; None if it needs a new one."""
        feeds = self._index.ranges.get((command.start_key, command.end_key), ())
        covering = (
            kept for kept in feeds if kept.feed.covers(command.after) and kept.feed.with_ranges == command.with_ranges
        )
        return min(covering, key=lambda kept: kept.scan is not None, default=None)

    def read(self, command: ReadCommits, view: View, now_ms: int) -> Commits:
        """Answer a read; with nothing while its feed is being filled. Errors: those of the view."""
        kept = self.find(command) or self._begin(command, now_ms)
        kept.asked_ms = now_ms
        if kept.scan is None and kept.feed.needs_filling(command):
            kept.scan = kept.feed.fill(command, view, self._backfill)
            self.scanning.appendleft(kept)
            self.scan_slice()
        answer = kept.feed.read(command, view, now_ms) if kept.scan is None else Commits(reached=command.after)
        answer.stamp = kept.stamp
        if kept.feed.has_locks:
            self._locked[kept] = None
        return answer

    def _begin(self, command: ReadCommits, now_ms: int) -> KeptFeed:
        start, end = command.start_key, command.end_key
        others = self._index.ranges.get((start, end), [])
        complete = [kept for kept in others if kept.scan is None]
        if complete and len(others) >= FEEDS_PER_RANGE_MAX:
            self.drop(min(complete, key=lambda each: each.asked_ms))
        kept = KeptFeed(Feed(start, end, command.after, command.with_ranges), next(self._stamps), now_ms)
        if (start, end) not in self._index.ranges:
            self._index.add(start, end, [])
        self._index.ranges[start, end].append(kept)
        return kept

    def scan_slice(self) -> None:
        """Go on with one of the scans. Errors: those of the view; the feed is dropped then."""
        kept = self.scanning[0]
        assert kept.scan is not None
        try:
            is_over = all(rows < SLICE_ROWS for rows in accumulate(kept.scan))
        except Exception:
            self.drop(kept)
            raise
        self.scanning.rotate(-1)
        if is_over:
            self.scanning.pop()
            kept.scan = None
            self._locked[kept] = None
            self.wake(kept)

    def with_stamp(self, start: bytes, end: bytes, stamp: int) -> KeptFeed | None:
        """The feed that gave this stamp, if it has not changed since."""
        return next((kept for kept in self._index.ranges.get((start, end), ()) if kept.stamp == stamp), None)

    def add(self, kept: KeptFeed, request: Request, command: AwaitCommits, now_ms: int) -> None:
        """Let a request wait until the feed's stamp changes, or until its time is up."""
        if command.turn_ms:
            kept.turns.add(Turn(request, kept.stamp, now_ms + command.wait_ms, now_ms + command.turn_ms))
            self._with_turns[kept] = None
        else:
            kept.waiting.append((request, now_ms + command.wait_ms))

    def note(self, operations: Iterable[Operation]) -> None:
        """Take operations that are being applied."""
        holding = self._index.holding
        for operation in operations:
            cf = operation[1]
            if cf == TXN_LOCK and operation[0] in (PUT, DELETE):
                key = decode_key(operation[2])
                for feeds in holding(key):
                    lock = decode_lock(operation[3]) if operation[0] == PUT else None
                    for kept in feeds:
                        self._locked[kept] = None
                        if kept.feed.note_lock(key, lock):
                            self.wake(kept)
            elif operation[0] == PUT and (cf == TXN_LATEST or (cf == TXN_HISTORY and not operation[2][-SUFFIX_BYTES])):
                key = decode_key(operation[2] if cf == TXN_LATEST else operation[2][:-SUFFIX_BYTES])
                for feeds in holding(key):
                    for kept in feeds:
                        if kept.feed.note_version(key, operation[3]) and kept.scan is None:
                            self.wake(kept, turns=int(has_value(operation[3], 0)))

    def note_range_records(self, before: RangeRecords | None, after: RangeRecords | None) -> None:
        """Take a change of the region's range records."""
        old, new = (before or NO_RANGE_RECORDS).deleting, (after or NO_RANGE_RECORDS).deleting
        for kept in self.all() if old or new else ():
            bounds = interval_of(kept.feed.start, kept.feed.end)
            had, has = ({record.start_ts for record in each.overlapping(*bounds)} for each in (old, new))
            if had != has:
                kept.feed.note_ended(had - has)
                self.wake(kept)

    def wake(self, kept: KeptFeed, turns: int = 1) -> None:
        """Let the watches of a feed read again; of those that take turns, only so many."""
        kept.stamp = next(self._stamps)
        if kept.turns.waiting:
            self.woken += kept.turns.wake(turns)
        if kept.waiting:
            self.woken += [request for request, _ in kept.waiting]
            kept.waiting = []

    def drop(self, kept: KeptFeed) -> None:
        """Forget a feed. Its watches begin another."""
        self.wake(kept, turns=len(kept.turns.waiting))
        self._locked.pop(kept, None)
        if kept.scan is not None:
            self.scanning.remove(kept)
        start, end = kept.feed.start, kept.feed.end
        feeds = self._index.ranges[start, end]
        feeds.remove(kept)
        if not feeds:
            self._index.remove(start, end)

    def wake_locked(self) -> None:
        """Let the watches of ranges with locks read again: the client of a lock may be dead."""
        self._locked = {kept: None for kept in self._locked if kept.feed.has_locks}
        for kept in self._locked:
            if kept.scan is None:
                self.wake(kept, turns=0)

    def give_turns(self, now_ms: int) -> None:
        """Wake the watches whose turn has come by the clock."""
        self._with_turns = {kept: None for kept in self._with_turns if kept.turns.waiting}
        for kept in self._with_turns:
            kept.asked_ms = now_ms
            self.woken += kept.turns.tick(kept.stamp, now_ms)

    def tidy(self, now_ms: int) -> None:
        """End waits whose time is up, and free memory."""
        for kept in self.all():
            if kept.waiting:
                kept.asked_ms = now_ms
            if any(due_ms <= now_ms for _, due_ms in kept.waiting):
                self.woken += [request for request, due_ms in kept.waiting if due_ms <= now_ms]
                kept.waiting = [each for each in kept.waiting if each[1] > now_ms]
            if now_ms - kept.asked_ms >= UNUSED_MS:
                self.drop(kept)
            elif now_ms - kept.marked_ms >= KEPT_MS and kept.mark < kept.feed.read_up_to:
                kept.feed.forget(kept.mark)
                kept.mark, kept.marked_ms = kept.feed.read_up_to, now_ms
