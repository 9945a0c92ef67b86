"""Keeps RocksDB from meeting a full disk, after which it could not go on (docs/design/disks.md#full-disks).

The disk must always have room for a flush of the memtables, and the ballast for another one at the next start. The
ballast has a further part to work with: it is given up piece by piece, right before it is needed, so that a program
that goes on filling the disk gets little of it. Use all of this on the engine's own thread.
"""

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from flaredb.engine.ballast import START_BYTES, Ballast, file_system, file_system_type, log_bytes, show_freed_space
from flaredb.engine.base import CF_DEFAULT
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.commands import DATA_CFS
from flaredb.model.limits import KIB
from flaredb.model.space import DiskSpace

WORK_BYTES_MIN = 512 * KIB
"""The ballast's part to work with is this, and an eighth of the table files."""

SYNC_BYTES = 32 * KIB
"""What a sync may need beyond its data: whole blocks, and lines of the MANIFEST."""

FILES_BYTES = 128 * KIB
"""What a flush or compaction may need beyond its rows."""

SHARED_BYTES = 2 * FILES_BYTES
"""A large ballast keeps so much free. A PD on the same disk needs that, because the store's writes also use what PD's
small ballast has given up."""

_HELD = "rocksdb.cur-size-all-mem-tables"
_FLUSHED_BYTES_MIN = 128 * KIB
_SHOW_SECONDS = 1.0

OVERSIZED_SECONDS = 30.0
"""A ballast that is far too large shrinks only after this time, because memtables fill again."""


class RocksSpace:
    """The space of one engine."""

    def __init__(self, path: str, options: RocksOptions, families: Mapping[str, Any]) -> None:
        self._path = path
        self._shown_path = os.path.abspath(path)
        self._options = options
        self._families = families
        self._ballast = Ballast(path)
        self._filters_bytes = int(options.memtable_filter_share * options.write_buffer_size_bytes)
        self.is_paused = options.is_compaction_paused
        """True while RocksDB may begin no compactions."""
        self.damaged: set[str] = set()
        """The column families that are never compacted, because they have a damaged file."""
        self._fitting_s = 0.0
        """When the ballast was last found to be not far too large."""
        self._shown_s = 0.0
        """When the file system was last asked to show what is freed."""
        self._memtable_bytes = 0
        self._work_bytes = 0
        """As of the last poll; 0 before the first."""
        self._flushed_bytes = 0
        self.written_bytes = 0
        self.synced_bytes = 0
        """These three count the bytes of all batches."""

    def poll(self) -> DiskSpace:
        """Measure, and adapt ballast, log and compactions to what is found. Errors: those of the library."""
        disk = file_system(self._path)
        if not disk.capacity:
            return DiskSpace()
        is_first = not self._work_bytes
        if disk.usable < 2 * self._work_bytes and time.monotonic() >= self._shown_s + _SHOW_SECONDS:
            show_freed_space(self._path)
            disk, self._shown_s = file_system(self._path), time.monotonic()
        memtable_bytes = self._memtable_bytes = self._unflushed_bytes()
        table_bytes = self._total("rocksdb.live-sst-files-size")
        kept_bytes = self._options.kept_bytes(disk.capacity, table_bytes)
        work_bytes = self._work_bytes = WORK_BYTES_MIN + min(table_bytes // 8, kept_bytes // 2)
        owed_bytes = START_BYTES + 2 * memtable_bytes
        space = DiskSpace(
            capacity_bytes=disk.capacity,
            available_bytes=disk.free + self._ballast.size_bytes,
            reserve_bytes=kept_bytes + work_bytes + owed_bytes + disk.margin,
            room_bytes=disk.usable + self._ballast.size_bytes - owed_bytes,
            floor_bytes=kept_bytes // 2 + work_bytes,
            last_bytes=work_bytes // 2,
            path=self._shown_path,
        )
        compaction_bytes = min(kept_bytes * 3 // 4, table_bytes) + FILES_BYTES
        wanted_bytes = owed_bytes + work_bytes + disk.margin
        if is_first and not space.is_short and file_system_type(self._path) == "btrfs":
            self._ballast.shrink(0)  # a copy may share its extents, and those of release 0.4 are too large
        self._fit_ballast(space, wanted_bytes, disk.usable, compaction_bytes)
        if disk.usable < SHARED_BYTES:
            left_bytes = self._ballast.size_bytes + file_system(self._path).usable - SHARED_BYTES
            self._ballast.shrink(max(left_bytes, owed_bytes + max(work_bytes * 3 // 4, WORK_BYTES_MIN)))
        self._drop_log(space)
        self._pace_compactions(disk.usable - memtable_bytes, compaction_bytes)
        surplus_bytes = self._ballast.size_bytes - wanted_bytes
        if space.is_short or surplus_bytes <= 0:
            return space
        return replace(space, surplus_bytes=min(surplus_bytes, space.reserve_bytes))

    def make_room(self, size_bytes: int, kept_bytes: int | None = None) -> bool:
        """Let so much be free, with the help of the ballast. False if that would leave too little for a start."""
        kept_bytes = START_BYTES + self._memtable_bytes if kept_bytes is None else kept_bytes
        return self._ballast.make_room(size_bytes, kept_bytes)

    def make_room_to_sync(self, more_bytes: int) -> bool:
        """As ``make_room``, for what was written since the last sync and so much more."""
        needed_bytes = self.written_bytes - self.synced_bytes + more_bytes + SYNC_BYTES
        # A large ballast gives a little more, which PD needs if it shares the disk.
        return self.make_room(needed_bytes + min(self._work_bytes // 64, FILES_BYTES)) or self.make_room(needed_bytes)

    def make_room_to_compact(self, size_bytes: int) -> bool:
        """As ``make_room``, for a flush and then a compaction that writes so much."""
        self._memtable_bytes = self._unflushed_bytes()
        unsynced_bytes = self.written_bytes - self.synced_bytes
        needed_bytes = unsynced_bytes + self._memtable_bytes + size_bytes + FILES_BYTES
        return self.make_room(needed_bytes, START_BYTES - FILES_BYTES)  # a start needs less after that

    def after_close(self) -> None:
        """Leave the ballast that the next start needs, unless this process has never looked at the disk."""
        if self._work_bytes:
            disk = file_system(self._path)
            wanted_bytes = START_BYTES + self._work_bytes + min(self._memtable_bytes, log_bytes(self._path))
            wanted_bytes += disk.margin
            self._ballast.shrink(wanted_bytes)
            self._ballast.grow(min(wanted_bytes, self._ballast.size_bytes + disk.usable))

    def _fit_ballast(self, space: DiskSpace, wanted_bytes: int, free_bytes: int, compaction_bytes: int) -> None:
        ballast, now_s = self._ballast, time.monotonic()
        if ballast.size_bytes <= 2 * wanted_bytes:
            self._fitting_s = now_s
        if not space.is_short:
            if ballast.size_bytes < wanted_bytes:
                ballast.grow(wanted_bytes + wanted_bytes // 8)
            elif now_s >= self._fitting_s + OVERSIZED_SECONDS:
                ballast.shrink(wanted_bytes)
            if free_bytes >= space.reserve_bytes:
                return
        # What RocksDB's threads are writing must find free space: they cannot ask for the ballast.
        busy_bytes, least_bytes = SYNC_BYTES, START_BYTES + self._memtable_bytes
        if self._families[CF_DEFAULT].property_int_value("rocksdb.num-running-compactions"):
            busy_bytes += compaction_bytes
        if self._is_flushing():
            busy_bytes += self._memtable_bytes + FILES_BYTES
            least_bytes = START_BYTES
        most_bytes = file_system(self._path).usable + ballast.size_bytes - busy_bytes
        if busy_bytes > SYNC_BYTES and most_bytes < ballast.size_bytes:
            ballast.shrink(max(most_bytes, least_bytes))
        elif space.spare_bytes >= 0:
            ballast.grow(min(wanted_bytes, most_bytes))
        else:
            ballast.grow(min(START_BYTES + self._memtable_bytes, most_bytes))
        ballast.shrink(wanted_bytes + wanted_bytes // 8)

    def _drop_log(self, space: DiskSpace) -> None:
        """Flush all families, so that the write-ahead log is deleted, if they take more than is left for data."""
        logged_bytes = self.written_bytes - self._flushed_bytes
        taken_bytes = logged_bytes + 2 * self._memtable_bytes
        if taken_bytes <= space.spare_bytes or taken_bytes < max(
            min(self._work_bytes, space.room_bytes) // 4, _FLUSHED_BYTES_MIN
        ):
            return
        if not self._is_flushing() and self.make_room_to_compact(0):
            self._flushed_bytes = self.written_bytes
            for family in self._families.values():
                family.flush(False)

    def _pace_compactions(self, free_bytes: int, needed_bytes: int) -> None:
        """RocksDB begins compactions without looking at the disk. So it must not while the largest would not fit.

        Each change writes files of options, so what the ballast gives up must not be enough to end the pause.
        """
        resuming_bytes = needed_bytes * 5 // 4 + 2 * (START_BYTES + self._work_bytes)
        is_paused = free_bytes < (resuming_bytes if self.is_paused else needed_bytes)
        if is_paused == self.is_paused:
            return
        self.is_paused = is_paused
        self._set_compactions()

    def stop_compacting(self, cf: str) -> None:
        """Begin no more compactions in a column family."""
        if cf not in self.damaged:
            self.damaged.add(cf)
            self._set_compactions()

    def forget_damage(self) -> None:
        """Compact all column families again."""
        if self.damaged:
            self.damaged.clear()
            self._set_compactions()

    def _set_compactions(self) -> None:
        self.make_room_to_sync(FILES_BYTES)
        for cf, family in self._families.items():
            is_paused = self.is_paused or cf in self.damaged
            with suppress(Exception):  # it is in force even if the library cannot write its file of options
                family.set_options({"disable_auto_compactions": "true" if is_paused else "false"})

    def _unflushed_bytes(self) -> int:
        """What a flush would write, at most. RocksDB counts whole blocks of memory: too much while there is little."""
        held_bytes = sum(
            max((family.property_int_value(_HELD) or 0) - (self._filters_bytes if cf in DATA_CFS else 0), 0)
            for cf, family in self._families.items()
        )
        logged_bytes = 2 * (self.written_bytes - self._flushed_bytes)  # tables add 8 bytes to the smallest row
        return held_bytes if logged_bytes >= held_bytes or self._is_flushing() else logged_bytes

    def _is_flushing(self) -> bool:
        return self._total("rocksdb.num-immutable-mem-table") > 0

    def _total(self, name: str) -> int:
        return sum(family.property_int_value(name) or 0 for family in self._families.values())
