"""The disk of a simulated process: an engine in memory with slow or failing syncs, and crashes that lose data.

The few small files beside the engine, such as those of snapshots, are real ones in a temporary directory.
"""

import os
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, Self

from flaredb.engine.base import ALL_CFS, CF_DEFAULT, BadBlock, Pressure
from flaredb.engine.memory import Keep, MemoryDisk, MemoryEngine
from flaredb.engine.memory_bulk import MemoryRangeReader
from flaredb.sim.system.process import Process
from flaredb.sim.world import MS

ENGINE_FILE = "CURRENT"
"""Stands for the engine's files in the data directory. Once a store has set it aside, the engine starts empty."""

_REAL_TIMES_FROM_S = 1_750_000_000
"""Later than every simulated Unix time."""

Rows = list[tuple[str, bytes, bytes]]
"""(column family, key, value)"""


@dataclass(slots=True)
class DiskSpeed:
    """Duration of syncs."""

    sync_us_min: int = 100
    sync_us_max: int = 1_000
    slow: float = 0.0
    """Probability of a slow sync, which takes up to ``slow_us_max``."""

    slow_us_max: int = 500 * MS


class _Engine:
    """The engine as a server opens it. It has no files to compact, and its syncs take time."""

    def __init__(self, disk: Disk) -> None:
        self._disk, self._memory = disk, disk.engine
        self._reader = disk.engine if disk.bad_keys is None else BadBlocks(disk.engine, CF_DEFAULT, disk.bad_keys)
        self.room = SimpleNamespace(damaged=(), is_paused=False, forget_damage=lambda: None)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._reader, name)
        if callable(value):
            setattr(self, name, value)
        return value

    def sync(self) -> None:
        self._disk.sync(self._memory)

    def make_room(self, size_bytes: int = 0) -> bool:
        has_room = self._memory.make_room(size_bytes)
        self._disk.has_overflowed |= not has_room and not size_bytes
        return has_room

    def tables(self, _cf: str) -> list[Any]:
        return []

    def avoid_damage(self, _reason: str) -> None:
        pass

    def close(self) -> None:
        pass


class Disk:
    """A sync makes everything durable that was written before it began."""

    def __init__(self, process: Process, directory: Path, speed: DiskSpeed, snapshot_job_us: int = 0) -> None:
        self._process, self._world = process, process.world
        self._rng: Random = self._world.rng(f"{process.name}/disk")
        self.directory = directory
        self.speed = speed
        self._snapshot_job_us = snapshot_job_us
        self.engine = MemoryEngine(process.name)
        self.is_full = False
        self.has_overflowed = False
        """A sync has had to wait for room."""
        self.next_sync_fails = False
        """The next sync fails, unless the process ends before."""
        self.bad_keys: set[bytes] | None = None
        """Raw keys whose blocks cannot be read. It takes effect at the next start."""
        self.has_bad_log = False
        """The engine does not open."""
        self.on_set_aside: Callable[[], None] = self.wipe
        """Called when a store starts anew, after it has given up its files."""
        self._has_files = False
        self._hangs_until_us = 0

    def set_size(self, capacity_bytes: int, reserve_bytes: int) -> None:
        """Give the disk a size. Without one it never fills."""
        self.engine.disk = MemoryDisk(capacity_bytes, reserve_bytes)

    def fill_up_to(self, free_bytes: int | None) -> None:
        """Let another program take all but so much of the disk; None: it deletes what it has written."""
        disk = self.engine.disk
        left_bytes = disk.capacity_bytes - self.engine.used_bytes
        disk.foreign_bytes = 0 if free_bytes is None else max(left_bytes - free_bytes, 0)

    def open(self) -> Any:
        """The engine for a process that starts. Errors: BadBlock."""
        if self._has_files and not (self.directory / ENGINE_FILE).exists():
            self.on_set_aside()
        if self.has_bad_log:
            raise BadBlock("the log is damaged")
        (self.directory / ENGINE_FILE).touch()
        self._has_files = True
        self._date_snapshots()
        if self.is_full:
            self.engine.fail_next_write()
        return _Engine(self)

    def wipe(self) -> None:
        """Begin with an empty, sound engine. Pre: no process has the old one open."""
        size, self.engine = self.engine.disk, MemoryEngine(self._process.name)
        self.engine.disk, self.has_bad_log, self._has_files = size, False, False
        self.bad_keys = None if self.bad_keys is None else set()

    def fill(self) -> None:
        """Make the disk full: the next write fails, also after a restart."""
        self.is_full = True
        self.engine.fail_next_write()

    def hang(self, duration_us: int) -> None:
        """Let no sync end for this long, also after a restart. A duration of 0 ends that for later syncs."""
        self._hangs_until_us = self._world.now_us + duration_us

    def make_room(self) -> None:
        """Let writes succeed again after the next restart."""
        self.is_full = False

    def set_backlog(self, pressure: Pressure) -> None:
        """Set the backlog that the engine reports, until the next call or the end of the process."""
        self.engine.backlog = pressure

    def mend(self) -> None:
        """Repair the disk: remove all faults that have not occurred yet."""
        self.make_room()
        self.fill_up_to(None)
        self.hang(0)
        self.next_sync_fails = False
        self.speed, self._snapshot_job_us = DiskSpeed(), 0
        self.set_backlog(Pressure())

    def crash(self, keep: Keep) -> tuple[int, int]:
        """Simulate a killed process or a power cut. Returns how many unsynced batches were kept, and how many lost."""
        old = self.engine
        unsynced = old.last_sequence - old.synced_sequence
        synced = old.synced_sequence
        self.engine = old.crash(self._rng, keep)
        self.next_sync_fails = False
        kept = self.engine.synced_sequence - synced
        return kept, unsynced - kept

    def copy(self) -> Rows:
        """A backup of all rows as they are now."""
        return [(cf, *row) for cf in ALL_CFS for row in self.engine.scan(cf, b"", None)]

    def restore(self, copy: Rows) -> None:
        """Replace the disk by one that holds only the backup. Pre: no process is running on it."""
        self.engine = MemoryEngine(self._process.name)
        batch = self.engine.batch()
        for row in copy:
            batch.put(*row)
        self.engine.write(batch)
        self.engine.sync()

    def sync(self, engine: MemoryEngine) -> None:
        """Wait for a sync. That of a thread takes effect when it ends, because the process may be killed meanwhile."""
        loop, written = self._process.loop, engine.last_sequence
        end_us = max(loop.now_us + self._latency_us(), self._hangs_until_us)
        if self.next_sync_fails:
            engine.fail_next_sync()
        if loop.is_in_thread and not self.next_sync_fails:
            engine.sync_through(0)  # it raises if the engine has failed
            self._world.at(end_us, lambda: self._end_sync(engine, written))
        else:
            engine.sync_through(written)
        loop.block(end_us)

    def _end_sync(self, engine: MemoryEngine, written: int) -> None:
        if engine is self.engine:
            engine.mark_durable(written)

    def job_us(self, pool: str) -> int:
        """How long the next job of a pool of threads takes."""
        if "snapshot" not in pool:
            return 0
        self._date_snapshots()
        return int(self._rng.random() * self._snapshot_job_us)

    def snapshot_files(self, pattern: str = "*") -> list[Path]:
        """The files of the snapshots that the process has received, or is receiving."""
        return sorted(self.directory.glob(f"snap/{pattern}"))

    def _date_snapshots(self) -> None:
        """Give the files that were written meanwhile the simulated time, by which their store judges their age."""
        for path in self.snapshot_files():
            if path.stat().st_mtime > _REAL_TIMES_FROM_S:
                os.utime(path, ns=(self._process.wall_ns() - 1_000_000,) * 2)

    def _latency_us(self) -> int:
        speed, rng = self.speed, self._rng
        if speed.slow and rng.random() < speed.slow:
            return int(rng.random() * speed.slow_us_max)
        return speed.sync_us_min + int(rng.random() * (speed.sync_us_max - speed.sync_us_min))


class BadBlocks:
    """Wraps an engine or its snapshot. A read fails if it meets one of the ``bad`` keys, even after a new write."""

    def __init__(self, sound: Any, cf: str, bad: Container[bytes]) -> None:
        self._sound = sound
        self._cf = cf
        self._bad = bad

    def __getattr__(self, name: str) -> Any:
        return getattr(self._sound, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._sound.close()

    def get(self, cf: str, key: bytes) -> Any:
        return self._sound.get(cf, self._checked(cf, key))

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> Any:
        return self._sound.multi_get(cf, [self._checked(cf, key) for key in keys])

    def scan(self, cf: str, start: bytes, end: bytes | None, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        return ((self._checked(cf, key), value) for key, value in self._sound.scan(cf, start, end, **options))

    def scan_each(
        self, cf: str, ranges: Sequence[tuple[bytes, bytes]], reverse: bool, limit: int, deleted_max: int
    ) -> list[list[tuple[bytes, bytes]]]:
        return [list(self.scan(cf, *each, reverse=reverse, limit=limit, deleted_max=deleted_max)) for each in ranges]

    def snapshot(self, *args: Any, **options: Any) -> Any:
        return BadBlocks(self._sound.snapshot(*args, **options), self._cf, self._bad)

    def range_reader(self, start: bytes, end: bytes | None) -> MemoryRangeReader:
        return MemoryRangeReader(self.snapshot(), start, end)

    def _checked(self, cf: str, key: bytes) -> bytes:
        if cf == self._cf and key in self._bad:
            raise BadBlock(f"the block of {key!r} is damaged")
        return key
