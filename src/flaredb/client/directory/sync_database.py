"""The database of a directory."""

from __future__ import annotations

from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.isolation import Isolation
from flaredb.client.database.sync_database import Database
from flaredb.client.directory.use import Directory, wait
from flaredb.client.sync_client import Client


class DirectoryDatabase(Database):
    """Its servers serve when it is made."""

    def __init__(self, path: str, isolation: Isolation, options: ClientOptions) -> None:
        """Errors: ConfigError; ConnectionError if the servers cannot be started."""
        self._directory = Directory(path)
        super().__init__(Client(options=self._directory.client_options(options)), isolation)
        try:
            wait(self._directory.starting())
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close as every database does. If no other process has it open, wait until its servers have ended."""
        try:
            super().close()
        finally:
            wait(self._directory.closing())
