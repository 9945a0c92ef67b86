"""Generated from database/aio_opening.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

import os
from dataclasses import replace

from flaredb.client.core.limits import ClientOptions, check_timeout
from flaredb.client.database.isolation import Isolation, is_serializable
from flaredb.client.database.sync_database import Database
from flaredb.client.directory.naming import path_of
from flaredb.client.sync_client import Client
from flaredb.model.errors import ConfigError


def open(
    location: str | os.PathLike[str] | None = None,
    *,
    isolation: Isolation = "serializable",
    timeout: float | None = None,
    options: ClientOptions | None = None,
    ca: str | None = None,
    cert: str | None = None,
    key: str | None = None,
) -> Database:
    """The database at ``location``; use it by ``with``, or close it.

    ``location``: a directory, "./shop", which is made if it is missing; or a cluster's URL, "flaredb://pd1,pd2,pd3";
    None: the environment's FLAREDB_URL, else 127.0.0.1:2379. The servers of a directory run for as long as any process
    has it open. ``isolation``: of its transactions, "serializable" or "snapshot". The other arguments are Client's.

    Errors: ConfigError, ValueError; ConnectionError if the servers of a directory cannot be started.
    """
    path = path_of(location, options)
    if path is None:
        assert not isinstance(location, os.PathLike)
        return Database(Client(location, timeout=timeout, options=options, ca=ca, cert=cert, key=key), isolation)
    from flaredb.client.directory.sync_database import DirectoryDatabase

    is_serializable(isolation)  # wrong arguments make no directory
    options = options or ClientOptions()
    if ca or cert or key:
        raise ConfigError(f"the directory {path} has certificates of its own: leave out ca, cert and key")
    return DirectoryDatabase(path, isolation, replace(options, timeout_ms=check_timeout(timeout, options)))
