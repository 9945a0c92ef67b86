"""The disk of a simulated process: an engine in memory with slow or failing syncs, and crashes that lose data."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from flaredb.engine.base import ALL_CFS, EngineError, Pressure
from flaredb.engine.memory import Keep, MemoryDisk, MemoryEngine
from flaredb.sim.world import MS, World

NO_ROOM_US = 50 * MS
"""A sync waits for room, as in server/syncer.py."""

Rows = list[tuple[str, bytes, bytes]]
"""(column family, key, value)"""


@dataclass(slots=True)
class DiskSpeed:
    """Duration of syncs. With 0, a sync ends before the next event."""

    sync_us_min: int = 100
    sync_us_max: int = 1_000
    slow: float = 0.0
    """Probability of a slow sync, which takes up to ``slow_us_max``."""

    slow_us_max: int = 500 * MS


class Disk:
    """Runs one sync at a time. The next one covers all requests that came meanwhile, as in a real process.

    A sync makes everything durable that was written before it began.
    """

    def __init__(self, world: World, rng: Random, speed: DiskSpeed, name: str) -> None:
        self._world = world
        self._rng = rng
        self.speed = speed
        self._name = name
        self.engine = MemoryEngine(name)
        self.is_full = False
        self.has_overflowed = False
        """A sync has had to wait for room."""
        self.next_sync_fails = False
        """The next sync fails, unless the process ends before."""
        self._incarnation = 0
        self._wanted = 0
        self._is_busy = False
        self._hangs_until_us = 0
        self._hanging: Callable[[], None] | None = None
        """Finishes the sync that hangs."""

    def set_size(self, capacity_bytes: int, reserve_bytes: int) -> None:
        """Give the disk a size. Without one it never fills."""
        self.engine.disk = MemoryDisk(capacity_bytes, reserve_bytes)

    def fill_up_to(self, free_bytes: int | None) -> None:
        """Let another program take all but so much of the disk; None: it deletes what it has written."""
        disk = self.engine.disk
        left_bytes = disk.capacity_bytes - self.engine.used_bytes
        disk.foreign_bytes = 0 if free_bytes is None else max(left_bytes - free_bytes, 0)

    def open(self) -> MemoryEngine:
        """The engine for a process that starts."""
        if self.is_full:
            self.engine.fail_next_write()
        return self.engine

    def fill(self) -> None:
        """Make the disk full: the next write fails, also after a restart."""
        self.is_full = True
        self.engine.fail_next_write()

    def hang(self, duration_us: int) -> None:
        """Let no sync end for this long, also after a restart. A duration of 0 ends that."""
        self._hangs_until_us = self._world.now_us + duration_us
        self._world.at(self._hangs_until_us, self._go_on)

    def _go_on(self) -> None:
        finish, self._hanging = self._hanging, None
        if finish is not None:
            finish()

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
        self.speed = DiskSpeed()
        self.set_backlog(Pressure())

    def crash(self, keep: Keep) -> tuple[int, int]:
        """Simulate a killed process or a power cut. Returns how many unsynced batches were kept, and how many lost."""
        old = self.engine
        unsynced = old.last_sequence - old.synced_sequence
        synced = old.synced_sequence
        self.engine = old.crash(self._rng, keep)
        self.next_sync_fails = False
        self._incarnation += 1
        self._is_busy = False
        self._wanted = 0
        kept = self.engine.synced_sequence - synced
        return kept, unsynced - kept

    def copy(self) -> Rows:
        """A backup of all rows as they are now."""
        return [(cf, *row) for cf in ALL_CFS for row in self.engine.scan(cf, b"", None)]

    def restore(self, copy: Rows) -> None:
        """Replace the disk by one that holds only the backup. Pre: no process is running on it."""
        self.engine = MemoryEngine(self._name)
        batch = self.engine.batch()
        for row in copy:
            batch.put(*row)
        self.engine.write(batch)
        self.engine.sync()

    def sync(self, sequence: int, done: Callable[[int], None], failed: Callable[[EngineError], None]) -> None:
        """Make everything written so far durable, then call ``done(sequence)`` or ``failed``. A crash cancels both."""
        self._wanted = sequence
        if not self._is_busy:
            self._begin(done, failed)

    def _begin(self, done: Callable[[int], None], failed: Callable[[EngineError], None]) -> None:
        self._is_busy = True
        incarnation, sequence, written = self._incarnation, self._wanted, self.engine.last_sequence

        def finish() -> None:
            if incarnation != self._incarnation:
                return
            if self._world.now_us < self._hangs_until_us:
                self._hanging = finish
                return
            if not self.engine.make_room():
                self.has_overflowed = True
                self._world.after(NO_ROOM_US, finish)
                return
            self._is_busy = False
            if self.next_sync_fails:
                self.engine.fail_next_sync()
            try:
                self.engine.sync_through(written)
            except EngineError as error:
                failed(error)
                return
            done(sequence)
            if incarnation == self._incarnation and not self._is_busy and self._wanted > sequence:
                self._begin(done, failed)

        self._world.after(self._latency_us(), finish)

    def _latency_us(self) -> int:
        speed, rng = self.speed, self._rng
        if speed.slow and rng.random() < speed.slow:
            return int(rng.random() * speed.slow_us_max)
        return speed.sync_us_min + int(rng.random() * (speed.sync_us_max - speed.sync_us_min))
