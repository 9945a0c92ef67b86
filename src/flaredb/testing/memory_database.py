"""Databases that need no server."""

from __future__ import annotations

from flaredb._sync.database import database as sync_database
from flaredb.client.core.limits import ClientOptions
from flaredb.client.database import aio_database
from flaredb.client.database.isolation import Isolation
from flaredb.testing.memory import AsyncMemoryClient, MemoryClient, MemoryStore


class MemoryDatabase(sync_database.Database):
    """A flaredb.Database without servers: the same calls, checks and errors. Its rows are lost with the process."""

    def __init__(
        self,
        store: MemoryStore | None = None,
        *,
        isolation: Isolation = "serializable",
        options: ClientOptions | None = None,
    ) -> None:
        """``store``: rows to share with other databases and clients in memory; its clock lets a test pass time."""
        self.store = store or MemoryStore()
        super().__init__(MemoryClient(self.store, options=options), isolation)


class AsyncMemoryDatabase(aio_database.Database):
    """A flaredb.aio.Database without servers; see MemoryDatabase."""

    def __init__(
        self,
        store: MemoryStore | None = None,
        *,
        isolation: Isolation = "serializable",
        options: ClientOptions | None = None,
    ) -> None:
        """``store``: rows to share with other databases and clients in memory; its clock lets a test pass time."""
        self.store = store or MemoryStore()
        super().__init__(AsyncMemoryClient(self.store, options=options), isolation)
