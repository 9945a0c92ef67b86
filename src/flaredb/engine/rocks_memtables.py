"""Decides when memtables are flushed, so that they grow with the data (docs/design/load.md#memory).

Compactions merge flushed files into all that was there before. The larger these files are beside the rest, the less
often a row is written again. But large memtables take memory, and time after a crash, and gain nothing while there is
little data. So they are flushed when they are as large as the table files, within the limits of the options.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.commands import DATA_CFS

_POLLS = 32
"""How often sizes are looked up while the smallest memtables fill."""

_LOGS_MAX = 32
"""Each flush for range deletions begins a log file. After about so many, all families are flushed to delete them."""

_FILLING = "rocksdb.cur-size-active-mem-table"


class Memtables:
    """Watches the memtables of all column families."""

    __slots__ = (
        "_counted_bytes",
        "_poll_bytes",
        "_ranges",
        "_ranges_max",
        "_size_bytes_max",
        "_size_bytes_min",
        "_unpolled_bytes",
    )

    def __init__(self, options: RocksOptions) -> None:
        self._size_bytes_min = options.first_write_buffers_size_bytes
        # From seven eighths on RocksDB flushes one column family at a time.
        self._size_bytes_max = options.write_buffers_size_bytes * 3 // 4
        self._counted_bytes = max(self._size_bytes_min // 2, self._size_bytes_max // 4)
        self._poll_bytes = self._size_bytes_min // _POLLS
        self._unpolled_bytes = 0
        self._ranges = 0
        self._ranges_max = _LOGS_MAX * options.memtable_ranges_max

    def note_ranges(self, count: int, families: Mapping[str, Any]) -> None:
        """Note the range deletions of a batch. Errors: those of the library."""
        self._ranges += count
        if self._ranges >= self._ranges_max:
            self._ranges = 0
            for family in families.values():
                family.flush(False)

    def before_write(self, size_bytes: int, families: Mapping[str, Any]) -> None:
        """Note a batch, and begin a flush if one is due. All families go together, so the log can be deleted.

        Errors: those of the library.
        """
        self._unpolled_bytes += size_bytes
        if self._unpolled_bytes < self._poll_bytes or self._size_bytes_max <= self._size_bytes_min:
            return
        self._unpolled_bytes = 0
        filled_bytes = _total(families.values(), _FILLING)
        if filled_bytes < self._size_bytes_min:
            return
        tables_bytes = _total((families[cf] for cf in DATA_CFS), "rocksdb.live-sst-files-size")
        if filled_bytes >= min(tables_bytes, self._size_bytes_max):
            for family in families.values():
                family.flush(False)

    def unflushed(self, families: Mapping[str, Any]) -> int:
        """Full memtables that wait for their flush, in the family that has most. Large ones count as several, so that
        flow control bounds their memory.
        """
        every = families.values()
        count = max(_total([family], "rocksdb.num-immutable-mem-table") for family in every)
        if not count or self._size_bytes_max <= self._size_bytes_min:
            return count
        waiting_bytes = _total(every, "rocksdb.cur-size-all-mem-tables") - _total(every, _FILLING)
        return max(count, waiting_bytes // self._counted_bytes)


def _total(families: Iterable[Any], name: str) -> int:
    return sum(family.property_int_value(name) or 0 for family in families)
