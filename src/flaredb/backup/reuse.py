"""Finds what a new backup can use of earlier ones, and checks it: no damage passes from one backup to the next."""

import hashlib
from collections.abc import Callable

from flaredb.backup.manifest import (
    BackupDamaged,
    FileArchived,
    RegionBackup,
    backup_ids,
    chunk_name,
    known_chunks,
    pack_chunk,
    read_manifest,
    read_rows,
    spellings,
)
from flaredb.backup.storage import Ageing, FileMissing, Storage, StorageError
from flaredb.model.commands import DATA_CFS


class EarlierBackups:
    """The regions and chunks that a storage has already. Methods block; threads may share ``has`` and ``keep``.

    Errors of all methods: StorageError.
    """

    def __init__(self, storage: Storage, warn: Callable[[str], None], doomed: frozenset[str] = frozenset()) -> None:
        """``warn`` is told of each manifest that cannot be read. ``doomed``: digests that pruning may still delete."""
        self._storage = storage
        self._warn = warn
        self._doomed = doomed
        self._is_checked = dict.fromkeys(known_chunks(storage) - doomed, False)
        self.damaged: set[str] = set()
        """Digests of the chunks that were needed and found damaged."""
        self.written: set[str] = set()
        """Digests of those that ``keep`` has written, or has tried to."""
        self.branch = 0
        """That of the backup whose ``regions`` were returned."""

    def regions(self, cluster_id: int) -> dict[tuple[object, ...], RegionBackup]:
        """The regions of the newest readable backup of the cluster, by their state."""
        for backup_id in reversed(backup_ids(self._storage)):
            try:
                manifest = read_manifest(self._storage, backup_id)
            except FileMissing, FileArchived:
                continue  # pruned meanwhile, or old
            except StorageError as error:
                self._warn(f"{error}. This backup does not reuse it")
                continue
            except BackupDamaged as error:
                self._warn(f"{error}. This backup does not reuse it; delete that file, unless a newer version wrote it")
                continue
            if manifest.cluster_id == cluster_id and manifest.families == [*DATA_CFS]:
                self.branch = manifest.branch or 0
                return {region.state: region for region in manifest.regions if region.process}
        return {}

    def has(self, digest: str) -> bool:
        """True if the storage has the chunk, undamaged. The first call for a chunk reads it."""
        if self._is_checked.get(digest) is False:
            if self._is_usable(digest):
                self._is_checked[digest] = True
            else:
                self._is_checked.pop(digest, None)
        return digest in self._is_checked

    def _is_usable(self, digest: str) -> bool:
        try:
            if not isinstance(self._storage, Ageing) or self._storage.renew(chunk_name(digest)):
                read_rows(self._storage, digest)
                return True
        except StorageError:
            pass  # no sign of damage, but writing it again is safe
        except BackupDamaged:
            self.damaged.add(digest)
        return False

    def spell(self, data: bytes) -> tuple[str, bytes]:
        """Digest and content under which a chunk is safe from pruning."""
        for spelling in spellings(data):
            digest = hashlib.sha256(spelling).hexdigest()
            if digest not in self._doomed:
                return digest, spelling
        raise StorageError("pruning was interrupted too often: delete the files in running/ while no backup runs")

    def keep(self, digest: str, data: bytes) -> int:
        """Write a chunk unless the storage has it. Returns how many bytes were written."""
        if self.has(digest):
            return 0
        self.written.add(digest)
        packed = pack_chunk(data)
        self._storage.put(chunk_name(digest), packed)
        self._is_checked[digest] = True
        return len(packed)
