"""The syncs that the store has asked for, and what waits for them. ready.py says what must wait."""

from collections import deque
from collections.abc import Iterable

from flaredb.model.ids import RegionId
from flaredb.store.messages import SnapshotFiles, Sync


class Syncs:
    """Syncs are numbered from 1. Each makes all earlier batches durable."""

    __slots__ = (
        "_discards",
        "_files",
        "_running",
        "done",
        "is_wanted",
        "sequence",
        "unsaved_changes",
        "unsynced_bytes",
        "waiting_regions",
    )

    def __init__(self, files: SnapshotFiles) -> None:
        self._files = files
        self.sequence = 0
        """The last sync that was asked for."""
        self.done: int | None = None
        """The last sync that the inputs of this step have reported."""
        self.is_wanted = False
        """Something was written outside of Raft's Readys and needs a sync soon."""
        self.unsynced_bytes = 0
        """Bytes written to the engine and not yet known to be durable."""
        self.waiting_regions: set[RegionId] = set()
        """Regions with Readys that are not durable."""
        self.unsaved_changes: dict[RegionId, int] = {}
        """Regions whose last membership change is written but not durable, with the sync that makes it so. It is not
        reported before that: PD would have the removed replica deleted, but if a crash undoes the change, the region
        needs that replica's vote again."""
        self._running: deque[tuple[int, int]] = deque()
        """(sequence, bytes) of the batches that are not durable yet."""
        self._discards: deque[tuple[int, str]] = deque()
        """(sequence, name) of snapshot files to delete once that sync is done."""

    @property
    def oldest_running(self) -> int:
        """The first sync that is not done; 0: all are."""
        return self._running[0][0] if self._running else 0

    @property
    def kept_files(self) -> set[str]:
        """Snapshot files that a crash would make necessary again."""
        return {name for _, name in self._discards}

    def want(self) -> None:
        """Ask for a sync at the end of this step, or of the next one."""
        self.is_wanted = True

    def await_readys(self, region_id: RegionId) -> None:
        """Have the region handled when the next sync is done."""
        self.waiting_regions.add(region_id)

    def await_change(self, region_id: RegionId, sequence: int) -> None:
        """Note a membership change that sync ``sequence`` will make durable, and ask for that."""
        self.unsaved_changes[region_id] = sequence
        self.is_wanted = True

    def begin(self, size_bytes: int, files: Iterable[str]) -> Sync:
        """The next sync, for a batch of this size. The snapshot ``files`` are deleted once it is done."""
        self.is_wanted = False
        self.sequence += 1
        self._running.append((self.sequence, size_bytes))
        self.unsynced_bytes += size_bytes
        for name in files:
            self._discards.append((self.sequence, name))
        return Sync(self.sequence)

    def note_done(self, sequence: int) -> None:
        """Note an input. It takes effect with ``finish``, when the step handles its Readys."""
        self.done = max(sequence, self.done or 0)

    def finish(self, done: int) -> list[RegionId]:
        """End the syncs up to ``done``. Returns the regions that waited, ascending."""
        self.done = None
        while self._running and self._running[0][0] <= done:
            self.unsynced_bytes -= self._running.popleft()[1]
        while self._discards and self._discards[0][0] <= done:
            self._files.discard(self._discards.popleft()[1])
        waited = sorted(self.waiting_regions)
        self.waiting_regions.clear()
        return waited

    def take_saved_changes(self, done: int) -> list[RegionId]:
        """Remove and return the regions whose membership change is durable with sync ``done``."""
        saved = [region_id for region_id, sequence in self.unsaved_changes.items() if sequence <= done]
        for region_id in saved:
            del self.unsaved_changes[region_id]
        return saved

    def forget(self, region_id: RegionId) -> None:
        """The replica is gone."""
        self.waiting_regions.discard(region_id)
        self.unsaved_changes.pop(region_id, None)
