"""Markers in ``running/`` by which backups and pruning share a place without a lock (ADR 48).

Each side writes its marker first and then lists the others, so at least one of two sees the other. Pruning that sees a
backup deletes no chunk. A backup that sees pruning uses none of the chunks which that marker names.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from contextlib import suppress

from flaredb.backup.manifest import RUNNING, backup_ids, new_id
from flaredb.backup.storage import FileMissing, Storage, StorageError

PRUNING = f"{RUNNING}0-prune-"
"""Sorts below all ids, so that version 0.2 does not take it for a backup."""

RUNNING_S_MAX = 7 * 86_400
"""A backup or pruning that began longer ago counts as interrupted."""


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
    running = []
    for name in listing_with(storage, own):
        if name.removeprefix(PRUNING).removeprefix(RUNNING) <= oldest:
            storage.delete(name)
        elif not name.startswith(PRUNING):
            running.append(name)
    return running


class BackupMarker:
    """Protects all chunks while a backup is written. Methods block."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._name = unique_name(RUNNING)

    @property
    def backup_id(self) -> str:
        """An id that no other backup of the place has, once the marker is set."""
        return self._name.removeprefix(RUNNING).partition("-")[0]

    def set(self) -> frozenset[str]:
        """Write the marker. Returns the digests of chunks that may still be deleted. Errors: StorageError."""
        while True:
            self._storage.put(self._name, b"")
            others = listing_with(self._storage, self._name)
            has_twin = any(name.startswith(RUNNING + self.backup_id) for name in others)
            if not has_twin and self.backup_id not in backup_ids(self._storage):
                break
            self._storage.delete(self._name)
            self._name = unique_name(RUNNING)
        doomed: list[str] = []
        for name in others:
            if name.startswith(PRUNING):
                with suppress(FileMissing):  # it has finished
                    doomed += self._storage.get(name).decode(errors="replace").split()
        return frozenset(doomed)

    def is_set(self) -> bool:
        """False if somebody has deleted the marker. Errors: StorageError."""
        return self._name in self._storage.names(RUNNING)

    def remove(self, warn: Callable[[str], None]) -> None:
        """Delete the marker. A failure changes nothing about the backup, so it is only a warning."""
        try:
            self._storage.delete(self._name)
        except StorageError as error:
            warn(str(error))
