"""Opens a directory for asyncio. Unlike its twin, it starts no servers."""

from flaredb.client.directory.aio_database import DirectoryDatabase as open_directory  # noqa: N813

__all__ = ["open_directory"]
