"""Adds the rows of a snapshot to the index while they are installed, so that nothing reads them again.

See docs/design/mvcc.md#index.
"""

from flaredb.engine.base import WriteBatch
from flaredb.model.commands import EXPIRY, TXN_HISTORY, TXN_LATEST
from flaredb.model.region import Region
from flaredb.store.index.change_index import ChangeIndex
from flaredb.txn.change_index import CopiedVersions
from flaredb.txn.garbage import Rows
from flaredb.txn.range_records import END


class IndexedCopy:
    """Writes the index rows of one snapshot. They are in the engine before the rows that they lead to."""

    __slots__ = ("_first_floor_ts", "_index", "_is_open", "_is_protected", "_range", "_versions", "lists_garbage")

    def __init__(self, index: ChangeIndex, region: Region) -> None:
        self._index = index
        self._range = region.start_key, region.end_key or END
        self._versions = CopiedVersions()
        self._first_floor_ts = index.collected_ts
        self._is_open = True
        self._is_protected = False
        self.lists_garbage = False
        """True once it has finished, unless a collection may have dropped rows that lead to garbage meanwhile."""

    def add(self, cf: int, rows: Rows) -> None:
        """Index the next chunk."""
        if not self._is_open or cf not in (EXPIRY, TXN_LATEST, TXN_HISTORY):
            return
        changes = [] if cf == EXPIRY else self._versions.rows_of(cf, rows, self._index.collected_ts)
        if (cf == EXPIRY or self._versions.has_expiries) and not self._is_protected:
            self._is_protected = True
            self._index.protect(self._range)
        self._index.write_copied(changes, rows if cf == EXPIRY else [])

    def finish(self, batch: WriteBatch) -> None:
        """Stage that the range needs no backfill, unless this was abandoned. Pre: the batch completes its rows."""
        if self._is_open:
            self._index.remove_missing(self._range, batch)
            self.lists_garbage = self._index.collected_ts == self._first_floor_ts or not self._versions.has_garbage
            self._close(batch)

    def abandon(self) -> None:
        """Index no more, and leave what was written to the cleanup."""
        self._close(None)

    def _close(self, batch: WriteBatch | None) -> None:
        if self._is_protected:
            self._index.end_protection(self._range, batch)
        self._is_open = self._is_protected = False
