"""What a location offers, and which backups each offer needs. ``list``, ``verify`` and ``restore`` all go by it."""

from __future__ import annotations

from typing import NamedTuple

from flaredb.backup.manifest import BackupDamaged, Manifest, backup_ids, read_manifest
from flaredb.backup.segments import list_segments
from flaredb.backup.storage import FileMissing, Storage
from flaredb.backup.windows import Window, base_of, windows_of


class RestorePlan(NamedTuple):
    """Its ends are those that PD is told, and ``status`` shows: of the last window, and of the newest backup."""

    backups: dict[str, Manifest]
    damaged: dict[str, str]
    """Why the other manifests cannot be read. Both are in the order of their ids."""

    windows: list[Window]
    has_log: bool

    def newest_of_all_data(self) -> dict[int, Manifest]:
        """For each cluster, the backup from which "latest" takes raw data, and the database if no window is later."""
        whole = (each for each in self.backups.values() if not each.start_key + each.end_key)
        return {each.cluster_id: each for each in sorted(whole, key=lambda each: each.timestamp)}

    def needed(self) -> list[Manifest]:
        """The backups that "latest", or a moment in a window, is restored from."""
        ids = {base.id for window in self.windows for base in window.bases}
        ids.update(each.id for each in self.newest_of_all_data().values())
        return [self.backups[each] for each in sorted(ids)]


def read_plan(storage: Storage) -> RestorePlan:
    """Reads manifests, but no chunk or segment. Errors: StorageError."""
    segments = list_segments(storage)
    backups, damaged = {}, {}
    for backup_id in backup_ids(storage):
        try:
            backups[backup_id] = read_manifest(storage, backup_id)
        except BackupDamaged as error:
            damaged[backup_id] = str(error)
        except FileMissing:
            continue  # pruned meanwhile
    return RestorePlan(backups, damaged, windows_of(map(base_of, backups.values()), segments), bool(segments))
