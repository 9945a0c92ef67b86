"""The database of a directory, for asyncio. Unlike its twin, it cannot wait for the servers when it is made."""

from typing import Self

from flaredb.client.core.limits import ClientOptions, Timeout
from flaredb.client.core.steps import Plan
from flaredb.client.database.aio_database import Database
from flaredb.client.database.isolation import Isolation
from flaredb.client.directory.use import Directory, wait_async
from flaredb.client.raw.aio_client import Client
from flaredb.client.runtime.pending import AsyncPending


class _Client(Client):
    """Makes no call once its directory was set aside."""

    def __init__(self, directory: Directory, options: ClientOptions) -> None:
        super().__init__(options=directory.client_options(options))
        self._check_in_place = directory.check_in_place

    async def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        self._check_in_place()
        return await super()._run(plan, timeout)

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> AsyncPending[T]:
        self._check_in_place()
        return super()._begin(plan, timeout)


class DirectoryDatabase(Database):
    """``async with`` starts the servers, or else the first call does."""

    def __init__(self, path: str, isolation: Isolation, options: ClientOptions) -> None:
        """Errors: ConfigError."""
        self._directory = Directory(path)
        super().__init__(_Client(self._directory, options), isolation)

    async def __aenter__(self) -> Self:
        try:
            await wait_async(self._directory.starting())
        except BaseException:
            self._directory.abandon()
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Close as every database does. If no other process has it open, wait until its servers have ended."""
        try:
            await super().close()
        finally:
            await wait_async(self._directory.closing())
