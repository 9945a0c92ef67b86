"""How much was read and written in which keys, minute by minute: the history behind the console's heat map.

Leaders report the traffic of their regions once a minute. The history keeps it by ranges of keys, which follow the
regions: a range is cut where a region with traffic begins or ends, and inside a region where the report's samples
show much of its traffic. If there are too many ranges, the two neighbours with the least traffic become one.

Bounds: RANGES_MAX ranges of MINUTES minutes and four numbers of 4 bytes, so 11.3 MiB at most. The history is in memory
only, and begins anew when another member of PD leads.
"""

from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Sequence
from itertools import groupby
from operator import add
from typing import NamedTuple

from flaredb.model.cluster import KeySample
from flaredb.model.keys import decode_memcomparable
from flaredb.support.lazy_dataclasses import dataclass

MINUTES = 24 * 60
RANGES_MAX = 512
MERGE_EVERY_MS = 1_000
"""Ranges are merged at most this often, which bounds the work if many more regions than ranges are hot."""

PARTS_MAX = 16
ALL_PARTS_MAX = RANGES_MAX // 2
PART_SAMPLES_MIN = 4
"""Samples divide a region's reads, and its writes, into about PARTS_MAX parts; into fewer if there are many regions."""

REPORT_SECONDS = 60
"""The period of a report that names none, or one that is too long, as a leader's first report may."""

REPORT_MINUTES_MAX = 5
"""The longest period that a report may name."""


class Traffic(NamedTuple):
    """What was read and written in some keys."""

    bytes_read: float
    keys_read: float
    bytes_written: float
    keys_written: float


@dataclass(slots=True)
class _Range:
    """The keys from ``start`` to the next range."""

    start: bytes
    minutes: tuple[array[float], ...]
    """A ring of MINUTES numbers for each field of Traffic."""

    keys: float = 0.0
    """All keys read and written in these minutes."""


class Heat:
    """The traffic of the last 24 hours.

    Invariants: _ranges is sorted by start, and the first begins at the lowest key. Rings hold nothing older than
    MINUTES before _minute.
    """

    def __init__(self) -> None:
        self._ranges = [_Range(b"", _empty())]
        self._minute = 0
        """The newest minute that has a place in the rings, since 1970."""

        self._merged_at_ms = -MERGE_EVERY_MS
        self.since_minute = 0
        """When the first report came; 0: none did."""

    def report(
        self,
        start: bytes,
        end: bytes,
        traffic: Traffic,
        seconds: int,
        wall_ms: int,
        samples: Sequence[KeySample] = (),
        regions: int = 1,
    ) -> None:
        """Add a leader's report about the last ``seconds`` of the region [start, end), one of so many ``regions``.

        It counts for as many seconds from now on. So each minute is complete when it ends, because every leader has
        reported by then; traffic is shown up to a minute late.
        """
        self._advance((wall_ms + REPORT_MINUTES_MAX * 60_000) // 60_000)
        self.since_minute = self.since_minute or wall_ms // 60_000
        if not any(traffic):
            return
        self._cut(start, wall_ms)
        if end:
            self._cut(end, wall_ms)
        inside = sorted(each for each in samples if each.weight and start <= each.key and (not end or each.key < end))
        kinds = [[each for each in inside if each.is_write == is_write] for is_write in (False, True)]
        parts = min(PARTS_MAX, ALL_PARTS_MAX // max(regions, 1))
        self._divide({key for kind in kinds for key in self._bounds_for(kind, parts)}, wall_ms)
        low = bisect_right(self._ranges, start, key=_start) - 1
        high = bisect_left(self._ranges, end, key=_start) if end else len(self._ranges)
        touched = self._ranges[low:high]
        if not 0 < seconds <= REPORT_MINUTES_MAX * 60:
            seconds = REPORT_SECONDS
        reads, writes = (_shares(touched, kind) for kind in kinds)
        for minute, share in _spread(wall_ms / 60_000, seconds / 60):
            for found, read, written in zip(touched, reads, writes, strict=True):
                found.keys += share * (read * traffic.keys_read + written * traffic.keys_written)
                for ring, amount, part in zip(found.minutes, traffic, (read, read, written, written), strict=True):
                    ring[minute % MINUTES] += amount * share * part

    def history(self, measure: int, start: bytes, end: bytes, wall_ms: int) -> list[tuple[bytes, array[float]]]:
        """Copy one field of Traffic for the ranges that overlap [start, end): where each begins, and its minutes.

        The last number is that of the last complete minute.
        """
        self._advance((wall_ms + REPORT_MINUTES_MAX * 60_000) // 60_000)
        low = bisect_right(self._ranges, start, key=_start) - 1
        high = bisect_left(self._ranges, end, key=_start) if end else len(self._ranges)
        first = self._minute + 1
        newest = wall_ms // 60_000 - first
        found = []
        for item in self._ranges[low:high]:
            ring = item.minutes[measure]
            at = first % MINUTES
            found.append((item.start, (ring[at:] + ring[:at])[: newest + MINUTES]))
        return found

    def is_transactional(self, key: bytes) -> bool:
        """True if the range with this key begins at an encoded key."""
        try:
            decode_memcomparable(self._ranges[bisect_right(self._ranges, key, key=_start) - 1].start)
        except ValueError:
            return False
        return True

    def _advance(self, minute: int) -> None:
        """Make place for the minutes up to ``minute``. A clock that goes back changes nothing."""
        for new in range(max(self._minute + 1, minute - MINUTES + 1), minute + 1):
            at = new % MINUTES
            for item in self._ranges:
                item.keys = max(0.0, item.keys - item.minutes[1][at] - item.minutes[3][at])
                for ring in item.minutes:
                    ring[at] = 0.0
        self._minute = max(self._minute, minute)

    def _cut(self, key: bytes, now_ms: int) -> None:
        """Let a range begin at ``key``, if there is room. Its past traffic is divided equally."""
        at = bisect_right(self._ranges, key, key=_start) - 1
        old = self._ranges[at]
        if old.start == key:
            return
        if len(self._ranges) >= RANGES_MAX:
            if now_ms - self._merged_at_ms < MERGE_EVERY_MS:
                return
            self._merged_at_ms = now_ms
            self._merge_coldest()
            at = bisect_right(self._ranges, key, key=_start) - 1
            old = self._ranges[at]
        halves = tuple(array("f", [amount / 2 for amount in ring]) for ring in old.minutes)
        self._ranges[at] = _Range(old.start, halves, old.keys / 2)
        self._ranges.insert(at + 1, _Range(key, tuple(array("f", ring) for ring in halves), old.keys / 2))

    def _bounds_for(self, ordered: list[KeySample], parts: int) -> list[bytes]:
        """Keys that divide the ranges with more than two parts of these samples. A hot key begins a range."""
        parts = min(parts, len(ordered) // PART_SAMPLES_MIN)
        if parts <= 2:
            return []
        step, bounds = sum(each.weight for each in ordered) / parts, []
        for at, within in groupby(ordered, lambda each: bisect_right(self._ranges, each.key, key=_start) - 1):
            weights = {key: sum(each.weight for each in same) for key, same in groupby(within, lambda each: each.key)}
            if sum(weights.values()) > 2 * step:
                filled = step
                for key, weight in weights.items():
                    if max(filled, weight) >= step:
                        bounds += [key] * (key != self._ranges[at].start)
                        filled = 0.0
                    filled += weight
        return bounds

    def _divide(self, bounds: set[bytes], now_ms: int) -> None:
        """Let ranges begin at these keys. They have no past, which stays with the first part of a divided range."""
        if (excess := len(self._ranges) + len(bounds) - RANGES_MAX) > 0:
            if now_ms - self._merged_at_ms < MERGE_EVERY_MS:
                return
            self._merged_at_ms = now_ms
            for _ in range(min(excess, PARTS_MAX // 2)):
                self._merge_coldest()
        room = RANGES_MAX - len(self._ranges)
        for key in sorted(bounds)[:: -(-len(bounds) // room)] if bounds else ():
            insort(self._ranges, _Range(key, _empty()), key=_start)

    def _merge_coldest(self) -> None:
        ranges = self._ranges
        at = min(range(len(ranges) - 1), key=lambda index: ranges[index].keys + ranges[index + 1].keys)
        left, right = ranges[at : at + 2]
        rings = tuple(
            array("f", map(add, one, other, strict=False))
            for one, other in zip(left.minutes, right.minutes, strict=True)
        )
        ranges[at : at + 2] = [_Range(left.start, rings, left.keys + right.keys)]


def _start(item: _Range) -> bytes:
    return item.start


def _shares(ranges: list[_Range], samples: list[KeySample]) -> list[float]:
    """The share of each range in the samples; equal shares without samples."""
    weights = [0.0 if samples else 1.0] * len(ranges)
    for sample in samples:
        weights[bisect_right(ranges, sample.key, key=_start) - 1] += sample.weight
    total = sum(weights)
    return [weight / total for weight in weights]


def _empty() -> tuple[array[float], ...]:
    return tuple(array("f", bytes(4 * MINUTES)) for _ in Traffic._fields)


def _spread(from_minute: float, minutes: float) -> list[tuple[int, float]]:
    """The minutes that a period touches, and the share of the period in each."""
    until = from_minute + minutes
    return [
        (minute, (min(until, minute + 1) - max(from_minute, minute)) / minutes)
        for minute in range(int(from_minute), int(until) + 1)
        if until > minute
    ]
