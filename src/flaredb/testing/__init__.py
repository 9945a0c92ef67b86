"""Helpers for testing programs that use FlareDB: clusters that start in about a second, clients without a server.

    with flaredb.testing.Cluster(stores=3) as cluster, cluster.connect() as db:
        db.put(b"k", b"v")
        cluster.kill(cluster.leader(b"k"))
        assert db.get(b"k") == b"v"

    db = flaredb.testing.MemoryDatabase()      # the same calls, checks and errors, in microseconds; raw: MemoryClient

pytest finds fixtures for both, such as ``flaredb_database`` and ``flaredb_memory_database``.
"""

from flaredb.testing.cluster import Cluster, ClusterError
from flaredb.testing.memory import AsyncMemoryClient, MemoryClient, MemoryStore
from flaredb.testing.memory_database import AsyncMemoryDatabase, MemoryDatabase

__all__ = [
    "AsyncMemoryClient",
    "AsyncMemoryDatabase",
    "Cluster",
    "ClusterError",
    "MemoryClient",
    "MemoryDatabase",
    "MemoryStore",
]
