"""The watches of a store that wait for a change (watches/watching.py), found by the keys that change."""

from collections.abc import Iterable, Sequence
from dataclasses import field

from flaredb.model.commands import Request
from flaredb.model.ids import RegionId
from flaredb.model.region import ranges_overlap
from flaredb.model.watch import NOT_RECORDED, Entry, Item, Position, Watch
from flaredb.store.watches.range_index import RangeIndex
from flaredb.support.lazy_dataclasses import dataclass

DUE_MS = 100


@dataclass(slots=True, eq=False)
class Waiting:
    """A watch that waits. It has seen everything that is applied."""

    request: Request
    watch: Watch
    due: int
    """When to answer in any case, in units of DUE_MS."""


@dataclass(slots=True, eq=False)
class WatchedRange:
    """The watches of one range."""

    start: bytes
    end: bytes
    waiting: dict[Waiting, None] = field(default_factory=dict)


class RegionWatches:
    """The watches that wait for changes of one region."""

    __slots__ = ("_index", "_mark", "ranges", "version")

    def __init__(self, version: int) -> None:
        self.version = version
        """Version of the region's epoch when they began to wait."""
        self._index: RangeIndex[WatchedRange] = RangeIndex()
        self.ranges = self._index.ranges
        self._mark: Position = (0, 0, 0)

    def pass_mark(self, position: Position) -> bool:
        """True the first time that it is called with so late a position."""
        is_new, self._mark = position > self._mark, max(position, self._mark)
        return is_new

    def add(self, waiting: Waiting) -> None:
        """Add a watch."""
        start, end = waiting.watch.start, waiting.watch.end
        if (start, end) not in self.ranges:
            self._index.add(start, end, WatchedRange(start, end))
        self.ranges[start, end].waiting[waiting] = None

    def remove(self, waiting: Waiting) -> None:
        """Remove a watch that was added."""
        start, end = waiting.watch.start, waiting.watch.end
        found = self.ranges[start, end]
        del found.waiting[waiting]
        if not found.waiting:
            self._index.remove(start, end)

    def all(self) -> list[Waiting]:
        """Every watch."""
        return [waiting for found in self.ranges.values() for waiting in found.waiting]

    def touched(self, entries: Sequence[Entry]) -> dict[WatchedRange, list[Entry]]:
        """The ranges in which something has changed, with the changes."""
        touched: dict[WatchedRange, list[Entry]] = {}
        for version, index, items in entries:
            found: dict[WatchedRange, list[Item]] = {}
            for item in items:
                for watched in self._touched_by(item):
                    found.setdefault(watched, []).append(item)
            for watched, chosen in found.items():
                touched.setdefault(watched, []).append((version, index, chosen))
        return touched

    def _touched_by(self, item: Item) -> Iterable[WatchedRange]:
        _, kind, key, value, _ = item
        if kind == NOT_RECORDED:
            return [each for each in self.ranges.values() if ranges_overlap(each.start, each.end, key, value or b"")]
        return self._index.holding(key)


class Watches:
    """All watches that wait in a store. They do not count as waiting requests, which are owed an answer soon."""

    __slots__ = ("_due", "count", "regions")

    def __init__(self) -> None:
        self.regions: dict[RegionId, RegionWatches] = {}
        self._due: dict[int, dict[Waiting, None]] = {}
        """The watches by the time at which they are answered in any case."""
        self.count = 0

    def add(self, request: Request, watch: Watch, deadline_ms: int) -> None:
        """Let a watch wait."""
        region = self.regions.get(request.region_id)
        if region is None:
            region = self.regions[request.region_id] = RegionWatches(request.version)
        waiting = Waiting(request, watch, deadline_ms // DUE_MS)
        region.add(waiting)
        self._due.setdefault(waiting.due, {})[waiting] = None
        self.count += 1

    def end(self, waiting: Waiting) -> None:
        """Forget a watch that is being answered."""
        region_id = waiting.request.region_id
        region = self.regions[region_id]
        region.remove(waiting)
        if not region.ranges:
            del self.regions[region_id]
        due = self._due[waiting.due]
        del due[waiting]
        if not due:
            del self._due[waiting.due]
        self.count -= 1

    def due(self, now_ms: int) -> list[Waiting]:
        """The watches whose time is up."""
        return [waiting for due, group in self._due.items() if due <= now_ms // DUE_MS for waiting in group]
