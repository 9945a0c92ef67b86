"""The database of a directory, for asyncio. Unlike its twin, it cannot wait for the servers when it is made."""

from __future__ import annotations

from typing import Self

from flaredb.client.aio_client import Client
from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.aio_database import Database
from flaredb.client.database.isolation import Isolation
from flaredb.client.directory.use import Directory, wait_async


class DirectoryDatabase(Database):
    """``async with`` starts the servers, or else the first call does."""

    def __init__(self, path: str, isolation: Isolation, options: ClientOptions) -> None:
        """Errors: ConfigError."""
        self._directory = Directory(path)
        super().__init__(Client(options=self._directory.client_options(options)), isolation)

    async def __aenter__(self) -> Self:
        try:
            await wait_async(self._directory.starting())
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Close as every database does. If no other process has it open, wait until its servers have ended."""
        try:
            await super().close()
        finally:
            await wait_async(self._directory.closing())
