"""Markers in ``running/`` by which backups and pruning share a place without a lock (docs/design/backups.md#pruning).

Each side writes its marker first and then lists the others, so at least one of two sees the other. Pruning that sees a
backup deletes no chunk. A backup that sees pruning uses none of the chunks which that marker names.

Pruning deletes a marker whose name is RUNNING_S_MAX old. So that of a backup or restore is dated back,
and is written anew while its process lives: it outlasts that by LEASE_S at most.
"""

import asyncio
import secrets
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from flaredb.backup.manifest import RUNNING, FileArchived, backup_ids, new_id
from flaredb.backup.storage import FileMissing, Storage, StorageError
from flaredb.model.restores import Restore

PRUNING = f"{RUNNING}0-prune-"

RUNNING_S_MAX = 7 * 86_400
LEASE_S = 3_600
RENEW_S = 300


def listing_with(storage: Storage, own: str) -> list[str]:
    """The other names in the folder of a file that the caller has written. Errors: StorageError unless it is listed."""
    folder = f"{own.partition('/')[0]}/"
    names = list(storage.names(folder))
    if own not in names:
        raise StorageError(f"the listing of {folder} is incomplete or out of date: it lacks {own}")
    return [name for name in names if name != own]


def unique_name(prefix: str) -> str:
    """A name with the time, which no other process chooses."""
    return f"{prefix}{new_id()}-{secrets.token_hex(4)}"


def running_backups(storage: Storage, own: str) -> list[str]:
    """The markers of backups under way. Deletes those of interrupted processes. Errors: StorageError.

    A backup that only seems interrupted, because a clock is wrong, finds its marker gone and does not report success.
    """
    oldest = new_id(time.time() - RUNNING_S_MAX)
    names = listing_with(storage, own)
    if expired := {name for name in names if name.removeprefix(PRUNING).removeprefix(RUNNING) <= oldest}:
        for name in sorted(expired):
            storage.delete(name)
        names = listing_with(storage, own)  # one may have been renewed meanwhile
    return [name for name in names if name not in expired and not name.startswith(PRUNING)]


class _Marker:
    """Keeps pruning from all chunks and segments. Methods block."""

    def __init__(self, storage: Storage, holder: str) -> None:
        self._storage, self._holder = storage, holder
        self._names: list[str] = []
        """The last two that were written. With only one, a listing during a renewal could miss both."""
        self._has_lapsed = False
        self._lock = threading.RLock()
        self._is_over = threading.Event()

    def is_set(self) -> bool:
        """False if somebody has ever deleted the marker. Errors: StorageError."""
        with self._lock:
            self._has_lapsed |= not set(self._names) <= set(self._storage.names(RUNNING))
            return not self._has_lapsed

    def renew(self) -> None:
        """Extend the lease. After a failure, there is time for many more attempts."""
        with self._lock, suppress(StorageError):
            if not self._is_over.is_set():
                self._write()
                self.is_set()
                while len(self._names) > 2:
                    self._storage.delete(self._names.pop(0))

    def remove(self, warn: Callable[[str], None] = lambda _text: None) -> None:
        """Delete the marker. A failure changes nothing about the work, so it is only a warning."""
        self._is_over.set()
        try:
            with self._lock:
                self._delete(self._holder)
        except StorageError as error:
            warn(str(error))

    def _write(self) -> str:
        name = f"{RUNNING}{new_id(time.time() + LEASE_S - RUNNING_S_MAX)}-{self._holder}"
        self._storage.put(name, b"")
        if name not in self._names:
            self._names.append(name)
        return name

    def _delete(self, holder: str) -> None:
        for name in sorted({*self._names, *self._storage.names(RUNNING)}):
            if name.partition("-")[2] == holder:
                self._storage.delete(name)

    def _keep_renewing(self) -> None:
        def run() -> None:
            while not self._is_over.wait(RENEW_S):
                self.renew()

        threading.Thread(target=run, name="flaredb-marker", daemon=True).start()


class BackupMarker(_Marker):
    """That of a backup which is being written."""

    def __init__(self, storage: Storage) -> None:
        super().__init__(storage, unique_name("backup-"))

    @property
    def backup_id(self) -> str:
        """An id that no other backup of the place has, once the marker is set."""
        return self._holder.split("-")[1]

    def set(self) -> frozenset[str]:
        """Write the marker. Returns the digests of chunks that may still be deleted. Errors: StorageError."""
        while True:
            others = listing_with(self._storage, self._write())
            has_twin = any(f"{self.backup_id}-" in name for name in others)
            if not has_twin and self.backup_id not in backup_ids(self._storage):
                break
            self._storage.delete(self._names.pop())
            self._holder = unique_name("backup-")
        self._keep_renewing()
        doomed: list[str] = []
        for name in others:
            if name.startswith(PRUNING):
                with suppress(FileMissing, FileArchived):  # it has ended
                    doomed += self._storage.get(name).decode(errors="replace").split()
        return frozenset(doomed)


class RestoreMarker(_Marker):
    """An async context manager. It ignores failures, because the location may be read-only."""

    def __init__(self, storage: Storage) -> None:
        self.id = secrets.token_hex(4)
        self._replaced: list[str] = []
        super().__init__(storage, f"restore-{self.id}")

    def replaces(self, restores: Iterable[Restore]) -> None:
        """Remove the markers of these restores together with its own."""
        self._replaced += [each.marker for each in restores if each.marker not in ("", self.id)]

    async def __aenter__(self) -> RestoreMarker:
        await asyncio.to_thread(self.renew)
        self._keep_renewing()
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.remove)
        with suppress(StorageError):
            for each in self._replaced:
                await asyncio.to_thread(self._delete, f"restore-{each}")
