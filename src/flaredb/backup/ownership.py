"""A backup location knows whose history it holds (docs/design/backups.md#branches).

owners/CLUSTER      JSON: the timeline of that cluster which may write here

Only backups look at this file, so a restore needs none. It is kept younger than every backup of its owner, so a
rule that deletes or archives files by their age takes it last.
"""

import math
import time
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from flaredb.backup.histories import ForkCheck
from flaredb.backup.manifest import MANIFESTS, BackupDamaged, FileArchived, backup_ids, read_manifest
from flaredb.backup.storage import OWNERS, DirectoryStorage, FileMissing, Location, StorageError
from flaredb.wire.pd_states import BackupWriter

OWNER_FORMAT = 1
BUCKET_CHECK_S = 60.0
"""How long a check of a bucket is valid. A directory is checked at every change: it may have been unmounted."""

RENEW_S = 3_600.0


class _Owner(msgspec.Struct, frozen=True):
    format: int
    timeline: str


class OwnedStorage:
    """A Storage that fails with StorageError if the location has vanished, or belongs to a copy of the writer."""

    def __init__(self, storage: Location, place: str, writer: BackupWriter) -> None:
        self._storage, self._place, self._writer = storage, place, writer
        self._name = f"{OWNERS}{writer.cluster_id}"
        self._valid_s = 0.0 if isinstance(storage, DirectoryStorage) else BUCKET_CHECK_S
        self._checked_s: float | None = None
        self._renewed_s = -math.inf
        self._content = msgspec.json.encode(_Owner(OWNER_FORMAT, writer.timeline)) + b"\n"

    def put(self, name: str, data: bytes) -> None:
        is_backup = name.startswith(MANIFESTS) and name.endswith(".json")
        self._check(0.0 if is_backup else self._valid_s)
        self._storage.put(name, data)
        if is_backup or time.monotonic() - self._renewed_s > RENEW_S:
            self._renewed_s = time.monotonic()
            with suppress(StorageError):  # a bucket may forbid overwriting
                self._renew_owner()

    def get(self, name: str) -> bytes:
        return self._storage.get(name)

    def names(self, prefix: str) -> Iterator[str]:
        found = [*self._storage.names(prefix)]
        self._check(self._valid_s if found else 0.0)
        return iter(found)

    def delete(self, name: str) -> None:
        self._check(self._valid_s)
        self._storage.delete(name)

    def renew(self, name: str) -> bool:
        return self._storage.renew(name)

    def _renew_owner(self) -> None:
        if isinstance(self._storage, DirectoryStorage):
            self._storage.renew(self._name)
        else:
            self._check(0.0)
            self._storage.put(self._name, self._content)

    def _check(self, valid_s: float) -> None:
        now_s = time.monotonic()
        if self._checked_s is not None and now_s - self._checked_s < valid_s:
            return
        try:
            data = self._storage.get(self._name)
        except (FileMissing, FileArchived) as error:
            self._adopt(isinstance(error, FileArchived))
            data = self._storage.get(self._name)  # a copy may have done the same
        file = f"{self._place.rstrip('/')}/{self._name}"
        try:
            owner = msgspec.json.decode(data, type=_Owner)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise StorageError(f"{file} is damaged: delete it, and the next backup writes it again") from error
        if owner.format != OWNER_FORMAT:
            raise StorageError(f"{file} has format {owner.format}, which only a later version reads")
        if owner.timeline != self._writer.timeline:
            raise self._of_a_copy(f"delete {file}")
        self._checked_s = now_s

    def _adopt(self, is_archived: bool) -> None:
        """The location is new, or 0.4 has written it, or an operator or a rule by age has taken the file."""
        writer, was_owner = self._writer, self._checked_s is not None
        if (was_owner or writer.has_used_place) and not self._storage.is_mounted():
            raise StorageError(
                f"the backups in {self._place} are gone: mount their volume, which all members of PD must share, or "
                "set backup-place again to begin anew"
            )
        if writer.timeline and not was_owner:
            is_handed_over = not is_archived and self._has_backups()  # a rule would have taken those first
            if (writer.is_copy and not is_handed_over) or ForkCheck(self._storage).is_behind(writer):
                raise self._of_a_copy("set backup-place again")
        (self._storage.put if is_archived else self._storage.put_if_absent)(self._name, self._content)

    def _has_backups(self) -> bool:
        cluster_id = self._writer.cluster_id
        for backup_id in reversed(backup_ids(self._storage)):
            with suppress(BackupDamaged, FileMissing):
                if read_manifest(self._storage, backup_id).cluster_id == cluster_id:
                    return True
        return False

    def _of_a_copy(self, cure: str) -> StorageError:
        return StorageError(
            f"{self._place} holds the backups of another copy of this database: choose another location, or, if this "
            f"copy replaces the other for good, {cure}"
        )
