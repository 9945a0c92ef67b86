"""Since when the history of a region is whole, key by key. So what some keys lose does not concern the others."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush

from flaredb.model.keys import shared_bytes
from flaredb.model.watch import Position

SEGMENTS_MAX = 128
"""Beyond that the narrowest segments are joined with their neighbours."""

GROUPS_MAX = 32
BOUND_BYTES_MAX = 128


class PositionMap:
    """A position for each key: that of the last segment that starts at or below it. The first starts at b""."""

    __slots__ = ("positions", "starts")

    def __init__(self, segments: Sequence[tuple[bytes, Position]]) -> None:
        self.starts = [start for start, _ in segments]
        self.positions = [position for _, position in segments]

    def all(self) -> list[tuple[bytes, Position]]:
        """The segments, as the constructor takes them."""
        return list(zip(self.starts, self.positions, strict=True))

    def latest(self, start: bytes = b"", end: bytes = b"") -> Position:
        """The largest position in [start, end). An empty end is no bound."""
        stop = bisect_left(self.starts, end) if end else len(self.starts)
        return max(self.positions[bisect_right(self.starts, start) - 1 : stop])

    def take_range(self, other: PositionMap, start: bytes, end: bytes) -> None:
        """Let [start, end) have the positions that it has in ``other``."""
        first, stop = self._cut(start), self._cut(end) if end else len(self.starts)
        other_first, other_stop = other._cut(start), other._cut(end) if end else len(other.starts)
        self.starts[first:stop] = other.starts[other_first:other_stop]
        self.positions[first:stop] = other.positions[other_first:other_stop]
        self._tidy()

    def raise_to(self, position: Position, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        """Let these ranges have at least this position."""
        for start, end in ranges:
            first = self._cut(start[:BOUND_BYTES_MAX])
            end = _short_end(end)
            for at in range(first, self._cut(end) if end else len(self.starts)):
                self.positions[at] = max(self.positions[at], position)
        self._tidy()

    def _cut(self, key: bytes) -> int:
        """Let a segment start at this key. Returns its number."""
        at = bisect_left(self.starts, key)
        if self.starts[at : at + 1] != [key]:
            self.starts.insert(at, key)
            self.positions.insert(at, self.positions[at - 1])
        return at

    def _tidy(self) -> None:
        starts, positions = self.starts, self.positions
        self._join({at for at in range(1, len(starts)) if positions[at] == positions[at - 1]})
        if len(self.starts) > SEGMENTS_MAX:
            starts = [*self.starts, b""]
            by_width = sorted(range(1, len(self.starts)), key=lambda at: -shared_bytes(starts[at - 1], starts[at + 1]))
            self._join(set(by_width[: len(self.starts) - SEGMENTS_MAX]))

    def _join(self, with_left: set[int]) -> None:
        segments = self.all()
        self.starts, self.positions = [], []
        for at, (start, position) in enumerate(segments):
            if at in with_left:
                self.positions[-1] = max(self.positions[-1], position)
            else:
                self.starts.append(start)
                self.positions.append(position)


def _short_end(end: bytes) -> bytes:
    """An end that is not below this one, and not long."""
    if len(end) <= BOUND_BYTES_MAX:
        return end
    prefix = end[:BOUND_BYTES_MAX].rstrip(b"\xff")
    return prefix and prefix[:-1] + bytes([prefix[-1] + 1])


def covering(keys: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
    """A few ranges that hold all of these keys. They are cut where neighbours share the shortest prefix."""
    ordered = sorted(set(keys))
    groups: list[tuple[float, int, int]] = []

    def add(first: int, stop: int) -> None:
        shared = shared_bytes(ordered[first], ordered[stop - 1]) if stop - first > 1 else float("inf")
        heappush(groups, (shared, first, stop))

    if ordered:
        add(0, len(ordered))
    while groups and len(groups) < GROUPS_MAX and groups[0][2] - groups[0][1] > 1:
        shared, first, stop = heappop(groups)
        middle = bisect_left(ordered, ordered[stop - 1][: int(shared) + 1], first, stop)
        add(first, middle)
        add(middle, stop)
    return [(ordered[first], ordered[stop - 1] + b"\0") for _, first, stop in groups]
