"""Remembers the few keys that matter in ranges of ``txn-latest`` and ``txn-lock`` that are mostly deleted.

A key that was deleted, by name or by a range tombstone, or that has expired keeps its row until garbage collection, and
the engine keeps a trace of every removed row and lock for longer. Scans that meet many of them note the range here
(skipping.py). Later scans look up its keys. See docs/design/mvcc.md#counts.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace
from operator import itemgetter

from flaredb.model.commands import TXN_LATEST, TXN_LOCK
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.rows import expiry_of, gone_since

LIVE_MAX = 512
"""Keys with a value or lock in one range. If there are more, only its two ends are kept; or its two halves, if
tombstones hide even more rows there."""

LOCKS_FACTOR = 16
"""A range takes so many times more locks, because they soon go again."""

END_KEYS = 64
"""Keys that each of these ends keeps."""

GONE_MAX = 4_096
"""Recently deleted keys of one range, which older readers still see."""

RANGES_MAX = 1_024
SIZE_BYTES_MAX = 16 * 1024 * 1024
KEY_OVERHEAD_BYTES = 128
"""Limits of one column family. The ranges that were not read for the longest time are forgotten."""

_ts_of = itemgetter(0)


@dataclass(slots=True, eq=False)
class SparseRange:
    """Invariant: a read at ``floor_ts`` or later finds nothing in [start, end) but at the keys of :meth:`keys`."""

    start: bytes
    end: bytes
    floor_ts: int = 0
    live: list[bytes] = field(default_factory=list)
    """In order."""
    gone: list[tuple[int, bytes]] = field(default_factory=list)
    """Timestamp from which on a key has no value, and the key; in order."""
    used: int = 0
    """Number of the last scan that has read it; 0: none since it was cut from a larger one."""
    hidden: int = 0
    """About so many of its rows are under range tombstones."""
    expired_ts: int = 0
    """The latest time at which a key that is not in ``live`` has expired. What has gone since then was deleted."""

    @classmethod
    def of(cls, start: bytes, end: bytes, rows: Iterable[tuple[bytes, bytes]], ts: int) -> SparseRange:
        """From all of its rows of ``txn-latest``, in order. ``ts`` tells which count as expired."""
        new = cls(start, end)
        for key, row in rows:
            since_ts = gone_since(row, ts)
            if since_ts is None:
                new.live.append(key)
            else:
                new.gone.append((since_ts, key))
                new.note_expiry(row, since_ts)
        new.gone.sort()
        return new

    def note_expiry(self, row: bytes, since_ts: int) -> None:
        """Call it for each row that counts as gone by a reader's time."""
        if expiry_of(row):
            self.expired_ts = max(self.expired_ts, since_ts)

    def keys(self, start: bytes, end: bytes, ts: int) -> list[bytes]:
        """The keys of [start, end) at which a read at ``ts`` may find something, in order."""
        found = self.live[bisect_left(self.live, start) : bisect_left(self.live, end)]
        if self.gone and self.gone[-1][0] > ts:
            later = self.gone[bisect_right(self.gone, ts, key=_ts_of) :]
            return sorted({*found, *(key for _, key in later if start <= key < end)})
        return found

    def add(self, key: bytes) -> None:
        """Note that a key has a value or lock."""
        at = bisect_left(self.live, key)
        if self.live[at : at + 1] != [key]:
            self.live.insert(at, key)

    def remove(self, key: bytes, since_ts: int) -> None:
        """Note that no read at ``since_ts`` or later finds the key."""
        at = bisect_left(self.live, key)
        if self.live[at : at + 1] == [key]:
            del self.live[at]
        if since_ts > self.floor_ts:
            insort(self.gone, (since_ts, key))
            self.trim()

    def trim(self) -> None:
        """Give up the oldest readers if too many keys are kept for them."""
        if len(self.gone) > GONE_MAX:
            self.floor_ts = max(self.floor_ts, self.gone[-GONE_MAX // 2][0])
            del self.gone[: bisect_right(self.gone, self.floor_ts, key=_ts_of)]

    def part(self, start: bytes, end: bytes) -> SparseRange:
        """A copy of what is known of [start, end)."""
        live = self.live[bisect_left(self.live, start) : bisect_left(self.live, end)]
        gone = [each for each in self.gone if start <= each[1] < end]
        return SparseRange(start, end, self.floor_ts, live, gone, expired_ts=self.expired_ts)


class SparseFamily:
    """The sparse ranges of one column family, in order and without overlap."""

    __slots__ = ("_added_bytes", "_live_factor", "_scans", "_starts", "ranges")

    def __init__(self, ranges: list[SparseRange] | None = None, live_factor: int = 1) -> None:
        self.ranges = ranges or []
        self._live_factor = live_factor
        self._starts = [each.start for each in self.ranges]
        self._scans = 0
        self._added_bytes = 0
        """Since the size was last checked."""

    def pieces(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes, SparseRange | None]]:
        """Cut [start, end) into pieces that are in one range or in none. Ranges may change between two pieces."""
        self._scans += 1
        while start < end:
            at = bisect_left(self._starts, end) if reverse else bisect_right(self._starts, start)
            below = self.ranges[at - 1] if at else None
            if below is not None and (end <= below.end if reverse else start < below.end):
                below.used = self._scans
                low, high, known = max(start, below.start), min(end, below.end), below
            elif reverse:
                low, high, known = start if below is None else max(start, below.end), end, None
            else:
                low, high, known = start, min([end, *self._starts[at : at + 1]]), None
            yield low, high, known
            start, end = (start, low) if reverse else (high, end)

    def adjoins(self, start: bytes, end: bytes) -> bool:
        """Whether a range ends at ``start`` or begins at ``end``. Pre: none overlaps [start, end)."""
        at = bisect_left(self._starts, start)
        return (at > 0 and self.ranges[at - 1].end == start) or self._starts[at : at + 1] == [end]

    def insert(self, new: SparseRange) -> None:
        """Add a range, and join it with its neighbours. Pre: it overlaps none."""
        self._added_bytes += _size_bytes(new)
        first = last = bisect_left(self._starts, new.start)
        if first and _join(self.ranges[first - 1], new):
            first -= 1
            new = self.ranges[first]
        if last < len(self.ranges) and _join(new, self.ranges[last]):
            last += 1
        new.used = self._scans
        self._replace(first, last, [new])

    def note(self, key: bytes, since_ts: int | None) -> None:
        """Take a row that was written. ``since_ts``: from when on reads find nothing there; None: they may."""
        at = bisect_right(self._starts, key) - 1
        if at < 0 or key >= (known := self.ranges[at]).end:
            return
        if since_ts is None:
            known.add(key)
        else:
            known.remove(key, since_ts)
        self._added_bytes += len(key) + KEY_OVERHEAD_BYTES
        if len(known.live) > LIVE_MAX * self._live_factor:
            live = known.live
            ends = [known.part(known.start, live[END_KEYS]), known.part(live[-END_KEYS], known.end)]
            if known.hidden > len(live):
                middle = live[len(live) // 2]
                ends = [known.part(known.start, middle), known.part(middle, known.end)]
                for half in ends:
                    half.used, half.hidden = known.used, known.hidden // 2
            self._replace(at, at + 1, ends if known.used else [])
        elif self._added_bytes > SIZE_BYTES_MAX // 4:
            self._forget_some()

    def copy(self, start: bytes, end: bytes) -> SparseFamily:
        """What is known of [start, end) now, for a scan that goes on in a snapshot."""
        found = self.ranges[max(bisect_right(self._starts, start) - 1, 0) : bisect_left(self._starts, end)]
        return SparseFamily([replace(each, live=each.live[:], gone=each.gone[:]) for each in found])

    def _replace(self, first: int, last: int, ranges: list[SparseRange]) -> None:
        self.ranges[first:last] = ranges
        self._starts[first:last] = [each.start for each in ranges]
        if len(self.ranges) > RANGES_MAX or self._added_bytes > SIZE_BYTES_MAX // 4:
            self._forget_some()

    def _forget_some(self) -> None:
        kept, size_bytes = [], 0
        for each in sorted(self.ranges, key=lambda each: -each.used)[: RANGES_MAX * 7 // 8]:
            if size_bytes > SIZE_BYTES_MAX // 2 and each.gone:  # give up older readers first
                each.floor_ts, each.gone = max(each.floor_ts, each.gone[-1][0]), []
            size_bytes += _size_bytes(each)
            if size_bytes > SIZE_BYTES_MAX:
                break
            kept.append(each)
        self.ranges = sorted(kept, key=lambda each: each.start)
        self._starts, self._added_bytes = [each.start for each in self.ranges], 0


def _join(lower: SparseRange, upper: SparseRange) -> bool:
    """Extend ``lower`` by ``upper``, if they adjoin and fit."""
    if lower.end != upper.start or len(lower.live) + len(upper.live) > LIVE_MAX:
        return False
    lower.end, lower.floor_ts = upper.end, max(lower.floor_ts, upper.floor_ts)
    lower.live += upper.live
    lower.hidden += upper.hidden
    lower.expired_ts = max(lower.expired_ts, upper.expired_ts)
    if upper.gone:
        is_in_order = not lower.gone or lower.gone[-1] <= upper.gone[0]
        lower.gone += upper.gone
        if not is_in_order:
            lower.gone.sort()
        lower.trim()
    return True


def _size_bytes(known: SparseRange) -> int:
    keys = [known.start, known.end, *known.live, *map(itemgetter(1), known.gone)]
    return sum(map(len, keys)) + len(keys) * KEY_OVERHEAD_BYTES


class SparseRanges:
    """Those of a store. ``written`` must be called for all rows, in the step that writes them."""

    __slots__ = ("latest", "locks")

    def __init__(self) -> None:
        self.clear()

    def __bool__(self) -> bool:
        return bool(self.latest.ranges or self.locks.ranges)

    def clear(self) -> None:
        """Forget all ranges, because rows were written without a call of ``written``."""
        self.latest, self.locks = SparseFamily(), SparseFamily(live_factor=LOCKS_FACTOR)

    def written(self, rows: Mapping[tuple[int, bytes], bytes | None]) -> None:
        """Take the rows that a step has written, by column family and key. None: deleted."""
        for (cf, key), row in rows.items():
            if cf == TXN_LATEST and self.latest.ranges:
                self.latest.note(key, gone_since(row, 0))
            elif cf == TXN_LOCK:
                self.locks.note(key, 0 if row is None else None)
