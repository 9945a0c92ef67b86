"""Opens a directory. Its servers are launched before the client is imported, so that both load side by side."""

import contextlib
import importlib
from typing import TYPE_CHECKING

from flaredb.client.directory.use import Directory, wait

if TYPE_CHECKING:
    from flaredb._sync.database.database import Database
    from flaredb.client.core.limits import ClientOptions
    from flaredb.client.database.isolation import Isolation

_FOR_FIRST_CALL = ("flaredb.client.txn.performer", "encodings.idna")
"""They would be imported then, and now there is time."""


def open_directory(path: str, isolation: Isolation, options: ClientOptions | None) -> Database:
    """The database, once its servers serve. Errors: ConfigError; ConnectionError if they cannot be started."""
    directory, db = Directory(path), None
    try:
        with contextlib.closing(directory.starting()) as starting:
            next(starting, None)
            from flaredb.client.core.limits import ClientOptions
            from flaredb.client.directory.sync_database import DirectoryDatabase

            db = DirectoryDatabase(directory, isolation, options or ClientOptions())
            for name in _FOR_FIRST_CALL:
                importlib.import_module(name)
            wait(starting)
    except BaseException:
        directory.abandon()
        if db is not None:
            db.close()
        raise
    return db
