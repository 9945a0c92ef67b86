"""The moments that a place can restore: those which a base and an unbroken series of segments lead to.

See docs/design/backups.md#continuous.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from flaredb.backup.manifest import BackupDamaged, Manifest, backup_ids, read_manifest
from flaredb.backup.segments import Batch, Segment, list_segments, read_content, read_segment
from flaredb.backup.storage import FileMissing, Storage
from flaredb.model.timestamps import Offset


class Base(NamedTuple):
    """A backup of all data that was made while a log ran."""

    since: int
    """It has all commits up to this timestamp, and the log must have the later ones."""

    timestamp: int
    """The log must reach this, which proves that no rows were destroyed before the backup's moment."""

    id: str
    log: str
    cluster_id: int
    branch: int | None = None

    def lies_in(self, since: int, until: int) -> bool:
        """True if segments of its log that cover (since, until] make a window with it."""
        return since <= self.since and self.timestamp <= until


class Window(NamedTuple):
    """The database can be restored as of every timestamp from ``since`` to ``until``, both included."""

    bases: list[Base]
    """Oldest first; at least one."""

    segments: list[Segment]
    """In order, without a hole. Neighbours may overlap."""

    @property
    def log(self) -> str:
        """The id of its log."""
        return self.bases[0].log

    @property
    def cluster_id(self) -> int:
        """The cluster that it is of."""
        return self.bases[0].cluster_id

    @property
    def since(self) -> int:
        """Its first timestamp."""
        return self.bases[0].since

    @property
    def until(self) -> int:
        """Its last timestamp."""
        return self.segments[-1].until

    def base_for(self, ts: int) -> Base:
        """The newest base from which the log leads to ``ts``. Pre: the window has that timestamp."""
        return max(base for base in self.bases if base.since <= ts)


def base_of(manifest: Manifest) -> Base:
    """What windows need to know of a backup. Its ``log`` is "" if it is the base of none."""
    since = manifest.log_since or manifest.versions_until
    return Base(since, manifest.timestamp, manifest.id, manifest.log, manifest.cluster_id, manifest.branch)


def end_of_log(storage: Storage, log: str) -> int:
    """The ``log_since`` of a backup whose moment is still to come; 0 if there is no such log. Errors: StorageError."""
    return max((each.until for each in list_segments(storage, log)), default=0) if log else 0


def read_bases(storage: Storage, ids: Iterable[str]) -> list[Base]:
    """Those of the backups that can be read. Errors: StorageError."""
    bases = []
    for backup_id in ids:
        with suppress(BackupDamaged, FileMissing):
            bases.append(base_of(read_manifest(storage, backup_id)))
    return bases


class KnownBases:
    """Lists the backups of a place again and again, and reads each manifest once. For one thread at a time."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._by_id: dict[str, list[Base]] = {}

    @property
    def is_complete(self) -> bool:
        """False if the last ``read`` has left out a damaged or archived manifest."""
        return all(self._by_id.values())

    def read(self) -> list[Base]:
        """Errors: StorageError."""
        known, storage = self._by_id, self._storage
        self._by_id = {
            each: known[each] if each in known else read_bases(storage, [each]) for each in backup_ids(storage)
        }
        return [base for bases in self._by_id.values() for base in bases]


def unbroken(segments: Iterable[Segment]) -> list[list[Segment]]:
    """The fewest of the segments that cover as much as all, as series without a hole, by log and time."""
    found: list[list[Segment]] = []
    for segment in sorted(segments, key=lambda each: (each.log, each.since, -each.until)):
        series = found[-1] if found else []
        if not series or series[-1].log != segment.log or series[-1].until < segment.since:
            found.append([segment])
        elif segment.until > series[-1].until:
            if len(series) > 1 and segment.since <= series[-2].until:
                series.pop()
            series.append(segment)
    return found


def windows_of(bases: Iterable[Base], segments: Iterable[Segment]) -> list[Window]:
    """The windows that these files make, the one that ends last at the end."""
    by_log = {log: sorted(alike) for log, alike in groupby(sorted(bases, key=_log_of), key=_log_of)}
    windows = []
    for series in unbroken(segments):
        since, until = series[0].since, series[-1].until
        if inside := [each for each in by_log.get(series[0].log, ()) if each.lies_in(since, until)]:
            windows.append(Window(inside, [each for each in series if each.until >= inside[0].since]))
    return sorted(windows, key=lambda window: window.until)


def _log_of(base: Base) -> str:
    return base.log


def find_windows(storage: Storage) -> list[Window]:
    """The windows of a place, of all clusters. Reads manifests, but no segment. Errors: StorageError."""
    segments = list_segments(storage)
    return windows_of(read_bases(storage, backup_ids(storage)), segments) if segments else []


def read_changes(storage: Storage, window: Window, since: int, until: int) -> Iterator[Batch]:
    """The changes of (since, until] in commit order, in batches of some MiB at most.

    If a segment is replaced while its pieces are read, their timestamp begins again: the other segment may have a range
    where this one has keys.

    Errors: StorageError; BackupDamaged if one of them cannot be read.
    """
    segments: Sequence[Segment] = window.segments
    while since < until:
        try:
            for segment in segments:
                if segment.since <= since < min(segment.until, until):
                    for batch in read_segment(storage, segment):
                        yield batch.between(since, until)
                    since = segment.until
            if since < until:
                raise BackupDamaged(f"log/{window.log} lacks the changes after timestamp {since}")
        except FileMissing as error:  # small segments are joined meanwhile
            segments = [each for series in unbroken(list_segments(storage, window.log)) for each in series]
            if segment in segments:
                raise BackupDamaged(str(error)) from error


def offset_of(storage: Storage, window: Window) -> Offset:
    """How far timestamps were ahead of the clock at the window's end. Errors: StorageError, BackupDamaged."""
    try:
        return read_content(storage, window.segments[-1]).offset
    except FileMissing:  # a longer one has taken its place
        newest = max(list_segments(storage, window.log), key=lambda each: each.until, default=window.segments[-1])
        return read_content(storage, newest).offset
