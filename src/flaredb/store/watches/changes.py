"""What a watch gets of the recorded changes, or why it cannot get them. Clients in memory run this too."""

from collections.abc import Sequence

from flaredb.model.region import ranges_overlap
from flaredb.model.watch import NOT_RECORDED, Changes, Entry, Item, Position, Watch, is_after_recovery
from flaredb.store.watches.history import History

TOO_OLD = "the changes since then are not kept any more"
NO_OLD_VALUES = "no old values were recorded then, because no watch had asked for them"
LOG_LOST = "the region has lost writes since: it went on from one replica, or its data were replaced by an older copy"
TOO_MANY_DELETED = "more keys of the range were deleted at once than a watch can name"


def why_lost(history: History, watch: Watch, after: Position, now: Position) -> str:
    """Why the changes from ``after`` on cannot be given; empty if they can."""
    if not history.has(watch.start, watch.end, after, watch.with_old):
        return NO_OLD_VALUES if history.has(watch.start, watch.end, after, False) else TOO_OLD
    return LOG_LOST if after > now or is_after_recovery(after, now) else ""


class Collector:
    """Collects the changes in a watch's range, up to its size."""

    __slots__ = ("_end", "_lost", "_next", "_size_bytes_max", "_start", "entries", "size_bytes")

    def __init__(self, watch: Watch) -> None:
        self._start, self._end = watch.start, watch.end
        self._size_bytes_max = watch.size_bytes_max
        self._next: Position = (0, 0, 0)
        self._lost = ""
        self.entries: list[Entry] = []
        self.size_bytes = 0

    def add(self, version: int, index: int, items: Sequence[Item]) -> bool:
        """Add the changes of an entry. True if the result is complete."""
        start, end = self._start, self._end
        found: list[Item] = []
        is_complete = False
        for item in items:
            number, kind, key, value, old = item
            if is_complete and number >= self._next[2]:
                break  # no earlier: after a merge several items can have one number
            if kind == NOT_RECORDED:
                if not ranges_overlap(start, end, key, value or b""):
                    continue
                is_complete = True
                if found or self.entries:
                    self._next = (version, index, number)  # the next request gets the error
                else:
                    self._next, self._lost = (version, index, number + 1), TOO_MANY_DELETED
                break
            if key < start or (end and key >= end):
                continue
            found.append(item)
            self.size_bytes += len(key) + len(value or b"") + len(old or b"")
            if self.size_bytes >= self._size_bytes_max:
                is_complete = True
                self._next = (version, index, number + 1)
        if found:
            self.entries.append((version, index, found))
        return is_complete

    def reach(self, position: Position) -> None:
        """Note that there is nothing more before ``position``."""
        self._next = position

    def result(self) -> Changes:
        """The changes found, and where they end."""
        return Changes(self.entries, self._next, self._lost)
