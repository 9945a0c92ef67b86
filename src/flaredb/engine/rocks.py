"""The engine on RocksDB.

What the library does that this file works around (rocksdict 0.3.29):

- Its `items()` and `keys()` end silently at a corrupt block, and reads by `ReadOptions` ignore the lower
  bound. So only a raw iterator, whose status is asked, can end a scan.
- Iterators of its `Snapshot` show the current state; only its gets show the snapshot's. But every iterator
  shows the state at its creation. So our snapshot creates one per column family, which its scans share.
- A write batch cannot be used again after it was written. Our batch makes a new one.
- After a range with start > end every later write fails. Our batch drops empty ranges.
- An upper bound is stored in `ReadOptions`, which iterators do not keep alive: without them a scan ends anywhere.
  So the owner of a bounded iterator keeps the options, too, and releases them last.
- `next()` on an iterator that is not valid crashes the process.
- Column family handles, iterators and snapshots keep the database open and its LOCK held after `close()`, and still
  work. So all of them are tracked, and released first.
- `close()` flushes, raises if that fails, and then holds the directory until the last reference is gone.
- `write` holds the interpreter lock, `flush_wal` releases it. Hence unsynced writes plus `flush_wal(True)`, and a log
  that is written to the file by `flush_wal` only.
- Releasing an iterator deletes the files that only it needed, with the interpreter lock held. Hence
  `avoid_unnecessary_blocking_io`.
- A compaction that meets a bad block fails all later writes, even if the block's rows are deleted, and no call removes
  a file. Hence `avoid_damage`.
- A `get` of one key holds that lock while it waits for the disk; one of a list releases it.
"""

import fcntl
import os
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import count, takewhile
from pathlib import Path
from types import TracebackType
from typing import Any, NoReturn, Self
from weakref import WeakSet, WeakValueDictionary

import rocksdict as rd

from flaredb.engine.ballast import file_system, make_room_to_start
from flaredb.engine.base import (
    ALL_CFS,
    CF_DEFAULT,
    KEY_SIZE_BYTES_MAX,
    STATS_KEYS,
    BadBlock,
    EngineClosed,
    EngineCorrupted,
    EngineError,
    EngineFailed,
    EngineLocked,
    Pressure,
    ScanPlace,
    TooManyDeleted,
    WriteBatch,
)
from flaredb.engine.rocks_deleted import DeletedRanges
from flaredb.engine.rocks_errors import (
    check_files,
    damage_in,
    file_size_bytes,
    make_private,
    raise_open_error,
    raise_read_error,
    wal_files,
)
from flaredb.engine.rocks_load import LOADING_DIRECTORY, RocksLoad, clear_loading
from flaredb.engine.rocks_mark import SyncMark
from flaredb.engine.rocks_memtables import Memtables
from flaredb.engine.rocks_options import RocksOptions
from flaredb.engine.rocks_range import RocksRangeReader
from flaredb.engine.rocks_recovery import recover_logs
from flaredb.engine.rocks_scan import ByName, Reader
from flaredb.engine.rocks_setup import library_options
from flaredb.engine.rocks_size import Extent, size_in_range, uncompressed_bytes
from flaredb.engine.rocks_space import RocksSpace
from flaredb.engine.rocks_tables import (
    Level0,
    Table,
    level0_files,
    likely_entries,
    range_ahead,
    room_to_compact,
    tables_of,
)
from flaredb.model.commands import DATA_CFS
from flaredb.model.space import DiskSpace

_ABOVE_EVERY_KEY = b"\xff" * (KEY_SIZE_BYTES_MAX + 1)
_EDGE_DELETED_MAX = 16_384
_COUNTED_ROWS_MAX = 1_000
_COUNTED_BYTES_MAX = 4 * 1024 * 1024
_COUNTED_ROWS_MIN = 16
"""A probe of a range ends at either maximum, but reads this many rows however large they are."""

_FLUSHED_ROWS_MIN = 20_000
"""Memtables with fewer rows are not flushed before a range is deleted: scans skip that many in some milliseconds."""

_RANGES_COUNTED_MAX = 16
_MEMTABLE_ROWS = ("rocksdb.num-entries-active-mem-table", "rocksdb.num-entries-imm-mem-tables")
_READ_AHEAD_BYTES = 256 * 1024
_SKIPPED_ROWS_MAX = 16_384
"""Most consecutive deleted rows that a new range reader skips: the engine's owner creates it, and must not block."""

_RECORD_HEADER_BYTES = 12
_PURGED_BYTES = 64 * 1024 * 1024
_UNLIMITED_SECONDS = 10.0

_engines: WeakValueDictionary[str, RocksEngine] = WeakValueDictionary()


def open_rocks(path: str | os.PathLike[str], options: RocksOptions | None = None) -> RocksEngine:
    """Open the engine in directory `path`, creating it where missing.

    Post:   what is found is durable: the log is replayed and flushed to table files before this returns.
    Errors: EngineLocked, EngineCorrupted, EngineError (the message names the path); ValueError for options
            that contradict each other.
    """
    options = options or RocksOptions()
    options.validate()
    directory = os.fspath(path)
    opened: list[SyncMark | rd.Rdict] = []
    try:
        make_room_to_start(directory)
        make_private(directory)
        disk = file_system(directory)
        is_short = disk.usable < options.kept_bytes(disk.capacity, disk.capacity)
        options = replace(
            options.for_disk(disk.capacity), is_compaction_paused=is_short or options.is_compaction_paused
        )
        with _locked(directory):
            clear_loading(directory)
            check_files(directory)
            mark = SyncMark(directory, options.mark_every_s)
            opened.append(mark)
            recover_logs(Path(directory), mark)
            common, families = library_options(options, directory)
        database = rd.Rdict(directory, common, families)
        opened.append(database)
        mark.check_sequence(database.latest_sequence_number())
    except Exception as error:
        for open_file in opened:
            open_file.close()
        raise_open_error(directory, error)
    engine = _engines[os.path.realpath(directory)] = RocksEngine(directory, database, families, options, mark)
    return engine


@contextmanager
def _locked(directory: str) -> Iterator[None]:
    """Hold the library's lock, which is one for the whole process. Errors: EngineLocked; OSError."""
    engine = _engines.get(os.path.realpath(directory))
    if engine is not None and engine._database is not None:
        raise EngineLocked
    with Path(directory, "LOCK").open("ab") as lock:
        try:
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            raise EngineLocked from None
        yield


class RocksBatch:
    """A `WriteBatch` that wraps one of the library."""

    __slots__ = ("_deleted", "_handles", "_saved", "native", "ranges")

    def __init__(self, handles: dict[str, Any]) -> None:
        self._handles = handles
        self.native = rd.WriteBatch(raw_mode=True)
        self.ranges: list[tuple[str, bytes, bytes]] = []
        """Ranges of users' data that this batch deletes, as (cf, start, end)."""
        self._deleted: dict[str, DeletedRanges] = {}
        self._saved = 0
        """Operations that were added, less those of ``native``."""

    def put(self, cf: str, key: bytes, value: bytes) -> None:
        if len(key) > KEY_SIZE_BYTES_MAX:
            raise ValueError(f"key of {len(key)} bytes; the engine takes at most {KEY_SIZE_BYTES_MAX}")
        self.native.put(key, value, self._handles[cf])
        if self._deleted and cf in self._deleted:
            self._deleted[cf].note_put(key)

    def delete(self, cf: str, key: bytes) -> None:
        self.native.delete(key, self._handles[cf])

    def delete_range(self, cf: str, start: bytes, end: bytes | None) -> None:
        handle = self._handles[cf]
        if end is None:
            end = _ABOVE_EVERY_KEY
        if start >= end:
            return
        ranges, keys = self._deleted.setdefault(cf, DeletedRanges()).add(start, end)
        self._saved += 1 - len(ranges) - len(keys)
        for key in keys:
            self.native.delete(key, handle)
        for low, high in ranges:
            self.native.delete_range(low, high, handle)
            if cf in DATA_CFS:
                self.ranges.append((cf, low, high))

    def __len__(self) -> int:
        return int(self.native.len()) + self._saved

    @property
    def size_bytes(self) -> int:
        return int(self.native.size_in_bytes()) - _RECORD_HEADER_BYTES

    def clear(self) -> None:
        self.native = rd.WriteBatch(raw_mode=True)
        if self._deleted:
            self.ranges, self._deleted, self._saved = [], {}, 0


class RocksSnapshot(Reader):
    """For each column family, a snapshot of the library for gets, and an iterator for scans.

    All of them show the same state, because the thread that creates them is the only one that writes (contract, 5).
    """

    _SHARED_ITERATORS = True
    __slots__ = ("__weakref__", "_engine", "_iterators")

    def __init__(self, engine: RocksEngine, families: ByName, bounds: Any) -> None:
        super().__init__(engine.path, ByName((cf, family.snapshot()) for cf, family in families.items()))
        self._iterators = ByName((cf, family.iter(bounds)) for cf, family in families.items())
        self._engine: RocksEngine | None = engine

    def get(self, cf: str, key: bytes) -> bytes | None:
        self._check_usable()
        source = self._sources[cf]
        try:
            return source[key]  # type: ignore[no-any-return]
        except Exception as error:
            if error.args == ("key not found",):
                return None
            raise_read_error(self.path, error)

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        return [self.get(cf, key) for key in keys]

    def close(self) -> None:
        self._engine = None
        self._drop_scans()
        self._sources = ByName()
        self._iterators = ByName()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _check_usable(self) -> None:
        if self._engine is None:
            raise EngineClosed(f"{self.path}: the snapshot is closed")
        self._engine._check_usable()

    def _iterator(self, cf: str, end: bytes | None, deleted_max: int | None, ahead_bytes: int) -> tuple[Any, Any]:  # noqa: ARG002
        return self._iterators[cf], None


def _bounds(end: bytes | None, deleted_max: int | None) -> Any:
    options = rd.ReadOptions()
    if end is not None:
        options.set_iterate_upper_bound(end)
    if deleted_max is not None:
        options.set_max_skippable_internal_keys(deleted_max)
    return options


def _once(end: bytes | None, deleted_max: int | None = None) -> Any:
    """Options of a read that is not repeated, and therefore does not fill the block cache."""
    options = _bounds(end, deleted_max)
    options.fill_cache(False)
    options.set_readahead_size(_READ_AHEAD_BYTES)
    return options


class RocksEngine(Reader):
    """An `Engine` in a directory. Made by `open_rocks`."""

    __slots__ = (
        "__weakref__",
        "_database",
        "_failure",
        "_failure_kind",
        "_family_options",
        "_handles",
        "_level0",
        "_loading_paths",
        "_mark",
        "_memtables",
        "_purge_lock",
        "_snapshots",
        "_sync_lock",
        "_synced_sequence",
        "_table_size_bytes",
        "_unlimited_until_s",
        "marking_thread",
        "room",
    )

    def __init__(
        self, path: str, database: Any, family_options: dict[str, Any], options: RocksOptions, mark: SyncMark
    ) -> None:
        super().__init__(path, ByName((cf, database.get_column_family(cf)) for cf in ALL_CFS))
        self._database: Any | None = database
        self._mark = mark
        self._synced_sequence = database.latest_sequence_number()
        self.marking_thread: int | None = None
        """The id of a thread that calls ``mark_synced`` itself after each of its syncs."""
        self._family_options = ByName(family_options)
        self._table_size_bytes = options.sst_file_size_bytes
        self._loading_paths = (os.path.join(path, LOADING_DIRECTORY, f"load-{number}.sst") for number in count())
        self._memtables = Memtables(options)
        self._level0 = Level0()
        self.room = RocksSpace(path, options, self._sources)
        self._unlimited_until_s = 0.0
        self._handles = ByName((cf, database.get_column_family_handle(cf)) for cf in ALL_CFS)
        self._snapshots: WeakSet[RocksSnapshot | RocksRangeReader] = WeakSet()
        self._failure = ""
        self._failure_kind: type[EngineError] = EngineFailed
        self._sync_lock = threading.Lock()  # held by a running sync; close waits for it
        self._purge_lock = threading.Lock()  # the same for a purge

    def get(self, cf: str, key: bytes) -> bytes | None:
        if self._failure:
            self._check_usable()
        source = self._sources[cf]
        try:
            return source.get(key)  # type: ignore[no-any-return]
        except Exception as error:
            raise_read_error(self.path, error)

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        self._check_usable()
        source = self._sources[cf]
        try:
            return source.get(list(keys)) if keys else []
        except Exception as error:
            raise_read_error(self.path, error)

    def batch(self) -> RocksBatch:
        self._check_usable()
        return RocksBatch(self._handles)

    def write(self, batch: WriteBatch) -> None:
        database = self._check_usable()
        if not isinstance(batch, RocksBatch):
            raise TypeError(f"a {type(batch).__name__} belongs to another engine")
        native, ranges = batch.native, batch.ranges
        batch.clear()
        try:
            if ranges:
                self._flush_before_deletion(ranges)
                self._memtables.note_ranges(len(ranges), self._sources)
            size_bytes = native.size_in_bytes()
            self._memtables.before_write(size_bytes, self._sources)
            database.write(native)
            self.room.written_bytes += size_bytes
        except Exception as error:
            self._fail("write", error)

    def _flush_before_deletion(self, ranges: list[tuple[str, bytes, bytes]]) -> None:
        """Flush the memtable if it may hold many rows of ranges that are about to be deleted.

        Scans skip deleted rows one by one if the range deletion is in the same memtable, and all at once otherwise.
        """
        for cf in DATA_CFS:
            bounds = [(start, end) for at, start, end in ranges if at == cf]
            if bounds and _property(self._sources[cf], _MEMTABLE_ROWS[0]) >= _FLUSHED_ROWS_MIN:
                is_worth = len(bounds) > _RANGES_COUNTED_MAX or self._hold_many(cf, bounds)
                if is_worth and self.room.make_room_to_compact(0):
                    self._sources[cf].flush(False)

    def _hold_many(self, cf: str, bounds: list[tuple[bytes, bytes]]) -> bool:
        left = _COUNTED_ROWS_MAX
        try:
            for start, end in bounds:
                rows, _, is_all = _count(self.scan(cf, start, end, limit=left, deleted_max=4096))
                left -= rows
                if not left or not is_all:
                    return True
        except TooManyDeleted, BadBlock:
            return True
        return False

    def bulk_load(self) -> RocksLoad:
        self._check_usable()
        return RocksLoad(
            self._loading_paths, self._table_size_bytes, self._table_writer, self._begin_flush, self._take_tables
        )

    def _table_writer(self, cf: str, path: str) -> Any:
        """Open a writer for one table file."""
        self._check_usable()
        writer = rd.SstFileWriter(self._family_options[cf])
        try:
            writer.open(path)
        except Exception as error:
            self._fail("bulk load", error)
        return writer

    def _begin_flush(self, cf: str) -> None:
        self._check_usable()
        try:
            self._sources[cf].flush(False)
        except Exception as error:
            self._fail("bulk load", error)

    def _take_tables(self, tables: dict[str, list[str]], error: Exception | None) -> None:
        """Add table files to the database. With ``error``, which occurred while they were written, fail the engine."""
        if error is not None:
            self._fail("bulk load", error)
        self.sync()  # the tables are durable at once, so every earlier write must be durable, too
        how = rd.IngestExternalFileOptions()
        how.set_move_files(True)
        try:
            for cf, paths in tables.items():
                self._sources[cf].ingest_external_file(paths, how)
        except Exception as trouble:
            self._fail("bulk load", trouble)

    def sync(self) -> None:
        with self._sync_lock:
            database = self._check_usable()
            sequence, written_bytes = database.latest_sequence_number(), self.room.written_bytes
            try:
                database.flush_wal(True)
                self._synced_sequence, self.room.synced_bytes = sequence, written_bytes
            except Exception as error:
                self._fail("sync", error)
        if threading.get_ident() != self.marking_thread:
            self.mark_synced()

    def mark_synced(self) -> None:
        """Record how far the last sync has reached, so that no start takes damage before that for a torn write."""
        with self._sync_lock:
            try:
                if not self._failure:
                    self._mark.note(self._synced_sequence)
            except Exception as error:
                self._fail("sync", error)

    def snapshot(self, deleted_max: int | None = None, *, fills_cache: bool = True) -> RocksSnapshot:
        self._check_usable()
        bounds = (_bounds if fills_cache else _once)(None, self._limit(deleted_max))
        snapshot = RocksSnapshot(self, self._sources, bounds)
        self._snapshots.add(snapshot)
        return snapshot

    def range_reader(self, start: bytes, end: bytes | None) -> RocksRangeReader:
        self._check_usable()
        options, quick, families = _once(end), _once(end, _SKIPPED_ROWS_MAX), self._sources
        rows = {cf: family.items(from_key=start, read_opt=quick) for cf, family in families.items()}
        raw = {cf: family.iter(options) for cf, family in families.items()}
        reader = RocksRangeReader(self.path, self._check_usable, start, rows, raw, (options, quick))
        self._snapshots.add(reader)
        return reader

    def purge(self, cf: str, start: bytes, end: bytes | None) -> None:
        with self._purge_lock:
            self._check_usable()
            family = self._sources[cf]
            how = rd.CompactOptions()
            how.set_exclusive_manual_compaction(False)
            how.set_bottommost_level_compaction(rd.BottommostLevelCompaction.force_optimized())
            try:
                family.flush(True)
                if cf not in self.room.damaged:
                    family.compact_range(start, end, how)
            except Exception as error:
                self._fail("purge", error)

    def avoid_damage(self, reason: str) -> None:
        """Stop compacting the column family of the file that an error names: that would fail the engine."""
        for cf in ALL_CFS:
            if any(table.name.lstrip("/") in reason for table in self.tables(cf)):
                self.room.stop_compacting(cf)

    def approximate_size_bytes(self, cf: str, start: bytes, end: bytes | None) -> int:
        """Exact bytes of a range of up to 1,000 rows (0.3 ms) and 4 MiB, else the estimate of `rocks_size`."""
        self._check_usable()
        rows, counted_bytes, is_all = _count(self.scan(cf, start, end, limit=_COUNTED_ROWS_MAX))
        if is_all:
            return counted_bytes
        row_size_bytes = counted_bytes // rows
        extents = [*self._file_extents(cf, row_size_bytes), *self._memtable_extents(cf, row_size_bytes)]
        return max(counted_bytes, size_in_range(extents, start, end))

    def stats(self) -> dict[str, int]:
        self._check_usable()
        sizes = {
            "wal_bytes": sum(file_size_bytes(entry) for entry in wal_files(self.path)),
            "sst_bytes": self._family_sum("rocksdb.live-sst-files-size"),
            "memtable_bytes": self._family_sum("rocksdb.size-all-mem-tables"),
            "pending_compaction_bytes": self._family_sum("rocksdb.estimate-pending-compaction-bytes"),
            "level0_files_max": max(level0_files(family) for family in self._sources.values()),
            "running_compactions": _property(self._sources[CF_DEFAULT], "rocksdb.num-running-compactions"),
        }
        assert tuple(sizes) == STATS_KEYS
        return sizes

    def pressure(self) -> Pressure:
        self._check_usable()
        return Pressure(
            self._memtables.unflushed(self._sources),
            max(self._level0.depth(cf, family, cf in self.room.damaged) for cf, family in self._sources.items()),
            self._family_sum("rocksdb.estimate-pending-compaction-bytes"),
        )

    def space(self) -> DiskSpace:
        self._check_usable()
        try:
            return self.room.poll()
        except Exception as error:
            self._fail("flush", error)

    def make_room(self, size_bytes: int = 0) -> bool:
        return self.room.make_room_to_sync(size_bytes)

    def flush(self) -> None:
        """Write all memtables to table files. For tests and tools; the engine flushes by itself."""
        self._check_usable()
        for family in self._sources.values():
            family.flush(True)

    def close(self) -> None:
        with self._purge_lock, self._sync_lock:
            if self._database is None:
                return
            for snapshot in list(self._snapshots):
                snapshot.close()
            self.room.make_room_to_compact(0)
            self._drop_scans()
            self._handles.clear()
            self._sources.clear()
            database, self._database = self._database, None
            failed_before, self._failure = bool(self._failure), "closed"
            problem = ""
            kind: type[EngineError] = EngineFailed
            try:
                sequence = database.latest_sequence_number()
                database.close()  # flushes the memtables, so it fails where the disk does
                self._mark.note(sequence, at_once=True)
            except Exception as error:
                damage = damage_in(str(error))
                problem, kind = damage or str(error), EngineCorrupted if damage else EngineFailed
            self._mark.close()
            del database  # the last reference: releases the directory even if close() failed
            self.room.after_close()
            if problem and not failed_before:
                raise kind(f"{self.path}: closed, but the last flush failed: {problem}")

    def _iterator(self, cf: str, end: bytes | None, deleted_max: int | None, ahead_bytes: int) -> tuple[Any, Any]:
        bounds = _bounds(end, self._limit(deleted_max))
        if ahead_bytes:
            bounds.set_readahead_size(ahead_bytes)
        return self._sources[cf].iter(bounds), bounds

    def _quick_rows(
        self, cf: str, start: bytes, end: bytes | None, reverse: bool, deleted_max: int | None, bounds: Any, /
    ) -> Iterator[tuple[bytes, bytes]] | None:
        if self._limit(deleted_max) is None:  # it steps beyond each row that it returns, which could then take long
            return None
        rows = self._sources[cf].items(reverse, end if reverse else start, bounds)
        return takewhile((start,).__le__, rows) if reverse else rows

    def range_to_purge(self, cf: str, start: bytes, end: bytes | None, place: ScanPlace) -> tuple[bytes, bytes | None]:
        return range_ahead(self.tables(cf), start, end, place, _PURGED_BYTES)

    def make_room_to_purge(self, cf: str, start: bytes, end: bytes | None) -> bool:
        has_room = cf not in self.room.damaged and self.room.make_room_to_compact(
            room_to_compact(self.tables(cf), start, end)
        )
        if not has_room:
            self._unlimited_until_s = time.monotonic() + _UNLIMITED_SECONDS
        return has_room

    def _limit(self, deleted_max: int | None) -> int | None:
        return None if self._unlimited_until_s and time.monotonic() < self._unlimited_until_s else deleted_max

    def _family_sum(self, name: str) -> int:
        return sum(_property(family, name) for family in self._sources.values())

    def has_snapshots(self) -> bool:
        """True if an open snapshot may keep deleted rows in the files."""
        return _property(self._sources[CF_DEFAULT], "rocksdb.num-snapshots") > 0

    def tables(self, cf: str) -> list[Table]:
        """The table files of a column family."""
        self._check_usable()
        return tables_of(cf, self._sources[cf])

    def _file_extents(self, cf: str, row_size_bytes: int) -> list[Extent]:
        """Users' rows count uncompressed, as they do when they are written. Most entries of logs are deleted ones."""
        sampled_bytes = row_size_bytes if cf in DATA_CFS else 0
        tables = self.tables(cf)
        return [
            Extent(table.first_key, table.last_key, uncompressed_bytes(table.size_bytes, entries * sampled_bytes))
            for table, entries in zip(tables, likely_entries(tables), strict=True)
        ]

    def _memtable_extents(self, cf: str, row_size_bytes: int) -> list[Extent]:
        deleted_max = _EDGE_DELETED_MAX if cf in DATA_CFS else None
        edge = partial(self.scan, cf, b"", None, limit=1, keys_only=True, deleted_max=deleted_max)
        try:
            first, last = next(edge(), None), next(edge(reverse=True), None)
        except TooManyDeleted:
            return []
        if first is None or last is None:
            return []
        family = self._sources[cf]
        rows = sum(_property(family, name) for name in _MEMTABLE_ROWS)
        return [Extent(first[0], last[0], rows * row_size_bytes)]

    def _fail(self, action: str, error: Exception) -> NoReturn:
        """Fail the engine for good. If a compaction meets damaged data, the library reports that at the next write."""
        damage = damage_in(str(error))
        self._failure = f"{action} failed: {damage or error}"
        self._failure_kind = EngineCorrupted if damage else EngineFailed
        raise self._failure_kind(f"{self.path}: {self._failure}; the process must stop") from error

    def _check_usable(self) -> Any:
        if self._failure == "closed":
            raise EngineClosed(f"{self.path}: the engine is closed")
        if self._failure:
            raise self._failure_kind(f"{self.path}: an earlier {self._failure}; the process must stop")
        return self._database


def _count(scan: Iterator[tuple[bytes, bytes]]) -> tuple[int, int, bool]:
    """The number and bytes of the first rows, and whether these are all."""
    rows = size_bytes = 0
    for key, value in scan:
        rows += 1
        size_bytes += len(key) + len(value)
        if rows == _COUNTED_ROWS_MAX or (rows > _COUNTED_ROWS_MIN and size_bytes > _COUNTED_BYTES_MAX):
            return rows, size_bytes, False
    return rows, size_bytes, True


def _property(family: Any, name: str) -> int:
    return family.property_int_value(name) or 0
