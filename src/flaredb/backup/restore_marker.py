"""The marker by which a restore keeps pruning from the files that it reads (markers.py).

Pruning of every release ignores a marker whose name is RUNNING_S_MAX old. So this one is dated back, and is written
anew while the restore runs: that of a killed restore lasts only for LEASE_S.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Iterable
from contextlib import suppress

from flaredb.backup.manifest import RUNNING, new_id
from flaredb.backup.markers import RUNNING_S_MAX
from flaredb.backup.storage import Storage, StorageError
from flaredb.model.restores import Restore

LEASE_S = 3_600
RENEW_S = 300


class RestoreMarker:
    """An async context manager. It ignores failures, because the location may be read-only."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self.id = secrets.token_hex(4)
        self._ids = {self.id}
        self._is_over = asyncio.Event()

    def replaces(self, restores: Iterable[Restore]) -> None:
        """Remove the markers of these restores together with its own."""
        self._ids.update(each.marker for each in restores if each.marker)

    async def __aenter__(self) -> RestoreMarker:
        await asyncio.to_thread(self._renew)
        self._renewals = asyncio.create_task(self._keep())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_over.set()
        await asyncio.wait([self._renewals])
        await asyncio.to_thread(self._remove)

    async def _keep(self) -> None:
        while not self._is_over.is_set():
            try:
                await asyncio.wait_for(self._is_over.wait(), RENEW_S)
            except TimeoutError:
                await asyncio.to_thread(self._renew)

    def _renew(self) -> None:
        with suppress(StorageError):
            self._storage.put(f"{RUNNING}{new_id(time.time() + LEASE_S - RUNNING_S_MAX)}-restore-{self.id}", b"")

    def _remove(self) -> None:
        with suppress(StorageError):
            for name in list(self._storage.names(RUNNING)):
                if name.partition("-restore-")[2] in self._ids:
                    self._storage.delete(name)
