"""Keeps the files of logs few: joins small segments, and deletes those that the window does not need."""

from dataclasses import dataclass
from itertools import groupby

from flaredb.backup.histories import History, histories_of
from flaredb.backup.manifest import BackupDamaged
from flaredb.backup.markers import PRUNING, running_backups, unique_name
from flaredb.backup.segments import (
    CHANGE_BYTES,
    LOGS,
    Batch,
    Content,
    Segment,
    pieces_among,
    read_content,
    segments_among,
    size_of,
    write_segment,
)
from flaredb.backup.storage import FileMissing, Storage
from flaredb.backup.windows import Base, KnownBases, Window, windows_of
from flaredb.model.limits import MIB
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET, Offset

DELETES_PER_POLL = 100
FIRST_PERIODS = 12
"""Unless it is told otherwise, a new process joins the segments of so many periods before its start."""


@dataclass(frozen=True, slots=True)
class Pace:
    """Times and sizes of a continuous backup."""

    segment_ms: int = 3_000
    file_bytes: int = 8 * MIB
    """Of the changes in one file, as they count in memory. One round of the watch may add to it."""

    barrier_ms: int = 3_600_000
    """How long garbage collection waits for a log that fails or is behind."""

    upkeep_ms: int = 300_000
    """Small segments of one such period are joined."""

    window_ms: int = 7 * 86_400_000
    idle_ms: int = 0
    """The least time between two empty segments. A commit ends the wait."""

    @property
    def retry_ms(self) -> int:
        """The pause after a failure."""
        return self.segment_ms // 3 + 1


class LogUpkeep:
    """Methods block. It deletes a segment only if another one has all of it, or if it is older than the window."""

    def __init__(self, storage: Storage, pace: Pace) -> None:
        self._storage, self._pace = storage, pace
        self._bases = KnownBases(storage)
        self._joined_until = 0

    def run(self, log: str, until: int, offset: Offset = NO_OFFSET) -> bool:
        """Do it once, for a log that has a base and reaches ``until``. False if it is damaged. Errors: StorageError.

        ``offset``: the window is measured by the clock, so a leap of timestamps makes it neither shorter nor longer.
        """
        bases = self._bases.read()
        if not (own := [each.id for each in bases if each.log == log]):
            return False
        names = self._files_of(histories_of(bases)[own[-1]], bases)
        segments = segments_among(names)
        windows = windows_of(bases, segments)
        current = next((each for each in windows if each.log == log and each.until >= until), None)
        if current is None:
            return False
        # These were joined by an earlier run, so no listing that is under way has missed the joined one.
        for segment in _contained(segments):
            self._storage.delete(segment.name)
        oldest_ms = offset.physical_ms(offset.unix_ms(until >> LOGICAL_BITS) - self._pace.window_ms)
        self._prune(names, windows, oldest_ms << LOGICAL_BITS)
        try:
            self._join(current, until)
        except BackupDamaged:
            return False
        return True

    def resume(self, until: int) -> None:
        """Note that the last run of a directory has joined the periods before this timestamp."""
        self._joined_until = self._joined_until or until - until % (self._pace.upkeep_ms << LOGICAL_BITS)

    def prune(self, cluster_id: int, oldest_ts: int, branch: int = 0) -> None:
        """Prune logs that no longer grow. The end of the last window stays, however old. Errors: StorageError."""
        bases = self._bases.read()
        names = self._files_of(History(cluster_id, branch), bases)
        if windows := windows_of(bases, segments_among(names)):
            self._prune(names, windows, min(oldest_ts, windows[-1].until))

    def _files_of(self, history: History, bases: list[Base]) -> list[str]:
        """Those of the cluster's logs, but for the logs that only other branches have bases of, or may have."""
        histories = histories_of(bases)
        own = {each.log for each in bases if histories[each.id] == history}
        names = (name for name in self._storage.names(LOGS) if name.startswith(f"{LOGS}{history.cluster_id}-"))
        if not self._bases.is_complete:
            return [name for name in names if name.split("/")[1] in own]
        foreign = {each.log for each in bases} - own
        return [name for name in names if name.split("/")[1] not in foreign]

    def _join(self, window: Window, until: int) -> None:
        period = self._pace.upkeep_ms << LOGICAL_BITS
        since, end = self._joined_until or until - FIRST_PERIODS * period, until - until % period
        new = (each for each in window.segments if since <= each.until < end)
        for _, alike in groupby(new, key=lambda each: each.until // period):
            self._join_small([*alike])
        self._joined_until = end

    def _join_small(self, segments: list[Segment]) -> None:
        small: list[Content] = []
        small_bytes, limit = 0, self._pace.file_bytes
        for segment in segments if len(segments) > 1 else ():
            try:
                content = read_content(self._storage, segment) if segment.changes * CHANGE_BYTES < limit else None
            except FileMissing:
                content = None  # pruned, or joined by another follower; the next listing shows a hole
            size_bytes = limit + 1 if content is None or content.pieces else size_of(content.changes, content.ranges)
            if small_bytes + size_bytes > limit:
                self._write_joined(small)
                small, small_bytes = [], 0
            if content is not None and size_bytes <= limit:
                small.append(content)
                small_bytes += size_bytes
        self._write_joined(small)

    def _write_joined(self, contents: list[Content]) -> None:
        if len(contents) < 2:
            return
        first = contents[0].segment
        changes, ranges = Batch([], [])
        until = first.since
        for content in contents:
            new = Batch(content.changes, content.ranges).between(until, content.segment.until)
            changes += new.changes
            ranges += new.ranges
            until = content.segment.until
        joined = Segment(first.log, first.since, until, len(changes) + len(ranges))
        halves = [each for content in contents for each in content.half_restored]
        write_segment(self._storage, joined, changes, contents[-1].offset, ranges=ranges, halves=halves)

    def _prune(self, names: list[str], windows: list[Window], oldest_ts: int) -> None:
        """Delete what no moment from ``oldest_ts`` on needs, oldest first, unless a restore or a backup runs."""
        needed_from: dict[str, int] = {}
        for window in windows:
            if window.until >= oldest_ts:
                since = window.base_for(max(oldest_ts, window.since)).since
                needed_from[window.log] = min(since, oldest_ts, needed_from.get(window.log, since))
        segments = segments_among(names)
        old = {each for each in segments if each.until < needed_from.get(each.log, oldest_ts)}
        kept = {(each.log, each.since) for each in segments if each not in old}
        doomed = [each.name for each in sorted(old)] + [
            name
            for name, log, since in pieces_among(names)
            if since < needed_from.get(log, oldest_ts) and (log, since) not in kept
        ]
        if not doomed:
            return
        marker = unique_name(PRUNING)
        self._storage.put(marker, b"")
        try:
            for number, name in enumerate(doomed):
                if number % DELETES_PER_POLL == 0 and running_backups(self._storage, marker):
                    return
                self._storage.delete(name)
        finally:
            self._storage.delete(marker)


def _contained(segments: list[Segment]) -> list[Segment]:
    """Those that lie in one longer segment. Two followers therefore never delete each other's replacement."""
    found = []
    widest = None
    for segment in sorted(segments, key=lambda each: (each.log, each.since, -each.until)):
        if widest is None or widest.log != segment.log or widest.until < segment.until:
            widest = segment
        elif widest[:3] != segment[:3]:
            found.append(segment)
    return found
