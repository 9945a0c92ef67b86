"""``open``. ``sync_opening.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from flaredb.client.aio_client import Client
from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.aio_database import Database
from flaredb.client.database.isolation import Isolation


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
