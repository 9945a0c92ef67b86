"""Watches of memory clients: what has changed in a MemoryStore since the first watch began."""

from collections import deque
from itertools import islice

from flaredb.model.watch import Changes, Entry, Item, Position, Watch
from flaredb.store.watches.changes import Collector, why_lost
from flaredb.store.watches.history import History

ENTRIES_MAX = 100_000
"""Writes that are kept. A watch that is further behind has lost some, as with servers."""


class MemoryHistory:
    """The changes of family default. Nothing is kept before the first watch."""

    def __init__(self) -> None:
        self._entries: deque[Entry] = deque(maxlen=ENTRIES_MAX)
        self._next = 1
        """Index of the next entry."""
        self._old_since: Position | None = None
        self.is_watched = False

    @property
    def with_old(self) -> bool:
        """True once a watch has asked for old values."""
        return self._old_since is not None

    def add(self, items: list[Item]) -> None:
        """Keep what one write has changed."""
        if items:
            self._entries.append((1, self._next, items))
            self._next += 1

    def read(self, watch: Watch) -> Changes | None:
        """What a watch gets. None: nothing has changed yet."""
        self.is_watched = True
        first = self._next - len(self._entries)
        since, now, after = (1, first, 0), (1, self._next, 0), watch.after
        if watch.with_old:
            self._old_since = max(self._old_since or now, since)
        if after is None:
            return Changes([], now)
        history = History.begun(since, False, 0)
        if self._old_since is not None:
            history.record_old(self._old_since)
        if lost := why_lost(history, watch, after, now):
            return Changes([], now, lost)
        collector = Collector(watch)
        for version, index, items in islice(self._entries, after[1] - first, None):
            if collector.add(version, index, [item for item in items if (version, index, item[0]) >= after]):
                return collector.result()
        collector.reach(now)
        return collector.result() if collector.entries else None
