"""Opens a directory for asyncio. Unlike its twin, it starts no servers."""

from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.aio_database import Database
from flaredb.client.database.isolation import Isolation
from flaredb.client.directory.aio_database import DirectoryDatabase


def open_directory(path: str, isolation: Isolation, options: ClientOptions | None) -> Database:
    """Errors: ConfigError."""
    return DirectoryDatabase(path, isolation, options or ClientOptions())
