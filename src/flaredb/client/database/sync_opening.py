"""Generated from database/aio_opening.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.isolation import Isolation
from flaredb.client.database.sync_database import Database
from flaredb.client.sync_client import Client


def open(
    location: str | None = None,
    *,
    isolation: Isolation = "serializable",
    timeout: float | None = None,
    options: ClientOptions | None = None,
    ca: str | None = None,
    cert: str | None = None,
    key: str | None = None,
) -> Database:
    """The database at ``location``; use it by ``with``, or close it.

    ``location``: a cluster's URL, "flaredb://pd1:2379,pd2:2379"; None: the environment's FLAREDB_URL, else
    127.0.0.1:2379. ``isolation``: of its transactions, "serializable" or "snapshot". The other arguments are Client's.

    Errors: ConfigError, ValueError.
    """
    return Database(Client(location, timeout=timeout, options=options, ca=ca, cert=cert, key=key), isolation)
