"""The database of a directory."""

from flaredb._sync.database.database import Database
from flaredb.client.core.limits import ClientOptions, Timeout
from flaredb.client.core.steps import Plan
from flaredb.client.database.isolation import Isolation
from flaredb.client.directory.use import Directory, wait
from flaredb.client.raw.sync_client import Client
from flaredb.client.runtime.pending import SyncPending


class _Client(Client):
    """Makes no call once its directory was set aside."""

    def __init__(self, directory: Directory, options: ClientOptions) -> None:
        super().__init__(options=directory.client_options(options))
        self._check_in_place = directory.check_in_place

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        self._check_in_place()
        return super()._run(plan, timeout)

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> SyncPending[T]:
        self._check_in_place()
        return super()._begin(plan, timeout)

    def _fetch_events(self, plan: Plan[None], timeout: Timeout) -> None:
        self._check_in_place()
        super()._fetch_events(plan, timeout)


class DirectoryDatabase(Database):
    """Made by ``open_directory``."""

    def __init__(self, directory: Directory, isolation: Isolation, options: ClientOptions) -> None:
        self._directory = directory
        super().__init__(_Client(self._directory, options), isolation)

    def close(self) -> None:
        """Close as every database does. If no other process has it open, wait until its servers have ended."""
        try:
            super().close()
        finally:
            wait(self._directory.closing())
