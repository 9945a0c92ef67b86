"""Range records: the range locks, range tombstones and fences that a region keeps beside its rows.

All bounds here are encoded keys, or END. A region's RangeRecords never change: each change makes new ones, so a long
read keeps those of its moment. See docs/design/txn.md#ranges.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate, islice, pairwise

import msgspec
from msgspec.structs import replace

from flaredb.model.keys import plain_key_from, shared_bytes
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, Op, RangeMode
from flaredb.txn.range_tree import RangeTree, SortKey
from flaredb.txn.rows import Lock, decode_key, encode_key

END = b"\xff" * (1 << 15)
"""Stands for no upper bound, and is above every key. It is stored as an empty end."""

TOMBSTONE = 10
"""Kind of a record: a range delete has committed. A key is deleted by it if the key's newest version is older."""

FENCE = 11
"""Kind of a record: transactions that began before its ``commit_ts`` cannot write here. A tombstone is kept only where
it may hide a row; this is the whole range of the delete."""

WRITTEN_MAX = 32
"""Intervals in ``RangeRecord.written``. Beyond that the closest ones are joined."""

SKIPPED_FENCES_MAX = 32
"""Fences by which one look of a scan skips rows. Where there are more, it reads on, and the store learns the range."""

TXN_SIZE = 1 << 20
"""What a range lock shows as the size of its transaction, so that clients resolve the whole region at once."""

Interval = tuple[bytes, bytes]


class RangeRecord(msgspec.Struct, array_like=True, frozen=True):
    """The keys [start, end), and what one transaction does to them. New fields go to the end, with defaults."""

    start: bytes
    end: bytes
    kind: int
    """A RangeMode for a lock; TOMBSTONE or FENCE."""
    start_ts: int
    commit_ts: int = 0
    primary: bytes = b""
    """Of a lock: the user's key that tells the outcome. A range delete leaves this key out: it has a row of its own."""
    ttl: int = 0
    awaited: tuple[int, ...] = ()
    """Of a lock that protects: the transactions that held keys of the range before it. They may lock more there."""
    written: tuple[Interval, ...] = ()
    """Of a range delete's lock and of ``RangeRecords.trackers``: outside these ascending intervals no row was written
    since the prewrite. Other records leave it empty."""

    def as_lock(self) -> Lock:
        """The lock that others meet on a key of the range."""
        op = Op.DELETE if self.kind == RangeMode.DELETE else Op.PESSIMISTIC_LOCK
        # As with a forced lock, the primary's record counts: the request for it may have come after the commit.
        return Lock(op, self.start_ts, self.primary, self.ttl, TXN_SIZE, 0, MAX_TS, locked_with_conflict=True)

    def info(self) -> LockInfo:
        """The lock as clients see it: on its first key."""
        return self.as_lock().info(decode_key(self.start))

    def part(self, start: bytes, end: bytes) -> RangeRecord | None:
        """What it has of [start, end); None: nothing."""
        start, end = max(start, self.start), min(end, self.end)
        if self.kind == RangeMode.DELETE and start == encode_key(self.primary):
            start = next_key(start)  # a lock is found by its first key
        if start >= end:
            return None
        written = tuple((max(low, start), min(high, end)) for low, high in self.written if low < end and start < high)
        return replace(self, start=start, end=end, written=written)

    def without(self, holes: Iterable[Interval]) -> list[RangeRecord]:
        """Its parts outside the holes."""
        return [part for piece in outside(self.start, self.end, holes) if (part := self.part(*piece)) is not None]

    def unwritten(self) -> list[Interval]:
        """The parts of a range delete in which all rows are older than it."""
        return outside(self.start, self.end, self.written)

    def with_written(self, keys: Sequence[bytes]) -> RangeRecord:
        """The same, after rows of these ascending keys were written; itself if that changes nothing."""
        written = self.written
        starts = [low for low, _ in written]
        inside = keys[bisect_left(keys, self.start) : bisect_left(keys, self.end)]
        new = [key for key in inside if not (at := bisect_right(starts, key)) or key >= written[at - 1][1]]
        return replace(self, written=joined([*written, *((key, next_key(key)) for key in new)])) if new else self


def next_key(encoded: bytes) -> bytes:
    """The encoded key that follows another."""
    return encode_key(decode_key(encoded) + b"\x00")


def interval_of(start: bytes, end: bytes) -> Interval:
    """The interval of the users' keys [start, end). An empty end is no bound."""
    return encode_key(start), encode_key(end) if end else END


def rounded(start: bytes, end: bytes) -> Interval:
    """The interval of the keys whose rows lie between two bounds, such as a region's. An empty end is no bound."""
    return encode_key(plain_key_from(start)), encode_key(plain_key_from(end)) if end else END


def outside(start: bytes, end: bytes, holes: Iterable[Interval]) -> list[Interval]:
    """The parts of [start, end) that no hole covers, ascending."""
    parts = []
    for low, high in sorted(holes):
        if start < min(low, end):
            parts.append((start, min(low, end)))
        start = max(start, high)
    return [*parts, (start, end)] if start < end else parts


def joined(intervals: list[Interval], count: int = 0) -> tuple[Interval, ...]:
    """At most ``count``, or WRITTEN_MAX, ascending intervals that cover the given ones. The widest gaps stay."""
    if not intervals:
        return ()
    intervals = sorted(intervals)
    ends = list(accumulate((high for _, high in intervals), max))
    gaps = [
        (shared_bytes(ends[at - 1], intervals[at][0]), at)
        for at in range(1, len(intervals))
        if ends[at - 1] < intervals[at][0]
    ]
    cuts = [0, *sorted(at for _, at in sorted(gaps)[: (count or WRITTEN_MAX) - 1]), len(intervals)]
    return tuple((intervals[first][0], ends[stop - 1]) for first, stop in pairwise(cuts))


def _by_prefix(record: RangeRecord) -> SortKey:
    """Tombstones with a key begin with a prefix of it. So this order keeps those of one place together, by age."""
    return (
        record.start[: shared_bytes(record.start, record.end)],
        record.commit_ts,
        record.start_ts,
        record.start,
        record.end,
    )


_NONE, _NO_TOMBSTONES = RangeTree(), RangeTree(_by_prefix)
_INDEX_OF = {RangeMode.DELETE: 0, RangeMode.SHARED: 1, RangeMode.EXCLUSIVE: 1, TOMBSTONE: 2, FENCE: 3}


class RangeRecords:
    """All records of a region, by their kind."""

    __slots__ = ("deleting", "fences", "is_fragmented", "protecting", "tombstones")

    def __init__(self, records: Sequence[RangeRecord] = (), is_fragmented: bool = False) -> None:
        self.is_fragmented = is_fragmented
        """Its fences do not overlap, and note the writes. Otherwise it follows the rules of 0.4 (range_lists.py)."""
        self.deleting = self.protecting = self.fences = _NONE
        self.tombstones = _NO_TOMBSTONES
        if records:
            self.deleting, self.protecting, self.tombstones, self.fences = self.changed((), records).indexes

    @property
    def indexes(self) -> tuple[RangeTree, ...]:
        """One for each kind."""
        return self.deleting, self.protecting, self.tombstones, self.fences

    @property
    def trackers(self) -> RangeTree:
        """The committed records that note where rows are written."""
        return self.fences if self.is_fragmented else self.tombstones

    def __bool__(self) -> bool:
        return any(self.indexes)

    def changed(self, removed: Sequence[RangeRecord], added: Sequence[RangeRecord]) -> RangeRecords:
        """The same without some records, and then with others; itself if there are none."""
        if not removed and not added:
            return self
        changes: list[tuple[list[RangeRecord], list[RangeRecord]]] = [([], []) for _ in self.indexes]
        for side, records in enumerate((removed, added)):
            for record in records:
                changes[_INDEX_OF[record.kind]][side].append(record)
        new = RangeRecords((), self.is_fragmented)
        indexes = (index.changed(*change) for index, change in zip(self.indexes, changes, strict=True))
        new.deleting, new.protecting, new.tombstones, new.fences = indexes
        return new

    def all(self) -> list[RangeRecord]:
        """Every record."""
        return [record for index in self.indexes for record in index]

    def locks(self) -> list[RangeRecord]:
        """The locks; first those of range deletes."""
        return [*self.deleting, *self.protecting]

    def deleted_since(self, start: bytes, end: bytes, ts: int) -> list[tuple[int, int, bytes, bytes]]:
        """(commit_ts, start_ts, start, end), ascending, of the parts of [start, end) in which a range delete that has
        committed at ``ts`` or later may have deleted a key."""
        later = self.tombstones.find(start, end, ts - 1)
        return sorted(
            (record.commit_ts, record.start_ts, max(record.start, start), min(record.end, end)) for record in later
        )

    def to_read(self, start: bytes, end: bytes, ts: int, reverse: bool) -> list[Interval]:
        """The parts of [start, end) that a scan at ``ts`` must read, ascending. In the others all rows are hidden."""
        trackers = islice(self.trackers.find(start, end, reverse=reverse), SKIPPED_FENCES_MAX)
        pieces = outside(start, end, (part for record in trackers for part in record.unwritten()))
        if pieces == [(start, end)] or not (later := list(self.tombstones.find(start, end, ts))):
            return pieces
        return outside(start, end, outside(start, end, pieces + [(record.start, record.end) for record in later]))

    def part(self, start: bytes, end: bytes) -> RangeRecords | None:
        """What a region with these bounds keeps of them; None: nothing. So regions without records need a single
        test."""
        bounds = rounded(start, end)
        parts = [part for record in self.all() if (part := record.part(*bounds)) is not None]
        return RangeRecords(parts, self.is_fragmented) or None


NO_RANGE_RECORDS = RangeRecords()


def to_stored(record: RangeRecord) -> RangeRecord:
    """The record as logs and disks have it."""
    return replace(record, end=b"") if record.end == END else record


def from_stored(record: RangeRecord) -> RangeRecord:
    """Inverse of :func:`to_stored`."""
    return record if record.end else replace(record, end=END)
