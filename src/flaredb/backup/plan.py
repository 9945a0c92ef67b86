"""What a location offers, and which backups each offer needs. ``list``, ``verify`` and ``restore`` all go by it."""

from typing import NamedTuple

from flaredb.backup.histories import History, histories_of
from flaredb.backup.manifest import BackupDamaged, FileArchived, Manifest, backup_ids, read_manifest
from flaredb.backup.segments import Segment, list_segments
from flaredb.backup.storage import FileMissing, Storage, StorageError
from flaredb.backup.windows import Window, base_of, windows_of


class RestorePlan(NamedTuple):
    """Its ends are those that PD is told, and ``status`` shows: of the last window, and of the newest backup."""

    backups: dict[str, Manifest]
    damaged: dict[str, str]
    """Why the other manifests cannot be read. Both are in the order of their ids."""

    windows: list[Window]
    segments: list[Segment]
    histories: dict[str, History]
    """That of each backup."""

    archived: set[str]
    """Those of ``damaged`` that are only archived."""

    def of(self, history: History) -> RestorePlan:
        """What one history offers."""
        own = {backup_id: each for backup_id, each in self.histories.items() if each == history}
        windows = [each._replace(bases=[base for base in each.bases if base.id in own]) for each in self.windows]
        backups = {each: self.backups[each] for each in own}
        return self._replace(backups=backups, windows=[each for each in windows if each.bases], histories=own)

    def newest(self) -> Manifest:
        """Of the history that has the last id, by PD's timestamps: ids show the clocks of several machines.

        Errors: StorageError if there is none; BackupDamaged if it may be one that cannot be read.
        """
        last = max(self.backups | self.damaged, default="")
        if not last:
            raise StorageError("there is no backup here")
        if last in self.damaged:
            raise BackupDamaged(self.damaged[last])
        return max(self.of(self.histories[last]).backups.values(), key=lambda each: (each.timestamp, each.id))

    def newest_with(self, start: bytes = b"", end: bytes = b"") -> dict[History, Manifest]:
        """For each history, its newest backup that has all of the users' keys [start, end).

        "latest" takes raw data from it, and the database if no window is later.
        """
        whole = (each for each in self.backups.values() if each.covers(start, end))
        return {self.histories[each.id]: each for each in sorted(whole, key=lambda each: each.timestamp)}

    def needed(self) -> list[Manifest]:
        """The backups that a restore may take unless it is given an id."""
        ids = {base.id for window in self.windows for base in window.bases}
        ids.update(each.id for each in self.newest_with().values())
        ids.update(self._replace(damaged={}).of(each).newest().id for each in set(self.histories.values()))
        return [self.backups[each] for each in sorted(ids)]


def read_plan(storage: Storage) -> RestorePlan:
    """Reads manifests, but no chunk or segment. Errors: StorageError."""
    segments = list_segments(storage)
    backups, damaged, archived = {}, {}, set()
    for backup_id in backup_ids(storage):
        try:
            backups[backup_id] = read_manifest(storage, backup_id)
        except BackupDamaged as error:
            damaged[backup_id] = str(error)
            if isinstance(error, FileArchived):
                archived.add(backup_id)
        except FileMissing as error:
            if backup_id in backup_ids(storage):  # otherwise it was pruned meanwhile
                damaged[backup_id] = str(error)
    bases = [*map(base_of, backups.values())]
    return RestorePlan(backups, damaged, windows_of(bases, segments), segments, histories_of(bases), archived)
