"""pytest fixtures, available wherever FlareDB is installed.

``flaredb_cluster``: one cluster of three stores for the whole test run. It starts when a test first needs it, and is
healed before each test. ``flaredb_client``: a synchronous client of it that starts with an empty key space.
``flaredb_database``: an empty database on it. ``flaredb_memory_database``: one without servers.
``flaredb_aio_database`` and ``flaredb_aio_memory_database``: the same data for asyncio.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING

import pytest

try:
    from pytest_asyncio import fixture as _asyncio_fixture
except ImportError:
    _asyncio_fixture = pytest.fixture  # type: ignore[assignment]

if TYPE_CHECKING:
    from flaredb._sync.database.database import Database
    from flaredb.client.database.aio_database import Database as AsyncDatabase
    from flaredb.client.raw.sync_client import Client
    from flaredb.testing.cluster import Cluster
    from flaredb.testing.memory_database import AsyncMemoryDatabase, MemoryDatabase


@pytest.fixture(scope="session")
def flaredb_session_cluster() -> Iterator[Cluster]:
    """One cluster of three stores for the test run; tests use ``flaredb_cluster``."""
    from flaredb.testing.cluster import Cluster

    with Cluster(stores=3) as cluster:
        yield cluster


@pytest.fixture
def flaredb_cluster(flaredb_session_cluster: Cluster) -> Cluster:
    """A running cluster of three stores that tests may kill, restart, pause and resume. Data stays between tests."""
    flaredb_session_cluster.heal()
    return flaredb_session_cluster


@pytest.fixture
def flaredb_client(flaredb_cluster: Cluster) -> Iterator[Client]:
    """A synchronous client of ``flaredb_cluster``; all keys are removed first."""
    from flaredb._sync.database.database import Database

    with flaredb_cluster.connect() as client:
        for cf in ("default", "lock", "write"):
            client.delete_range(everything=True, cf=cf, idempotent=True, timeout=30)
        Database(client).delete_range(everything=True, timeout=30)
        yield client


@pytest.fixture
def flaredb_database(flaredb_cluster: Cluster) -> Iterator[Database]:
    """The database of ``flaredb_cluster``, as ``flaredb.open`` gives it; all its keys are removed first."""
    from flaredb._sync.database.opening import open

    with open(flaredb_cluster.url) as database:
        database.delete_range(everything=True, timeout=30)
        yield database


@pytest.fixture
def flaredb_aio_database(request: pytest.FixtureRequest, flaredb_database: Database) -> AsyncDatabase:  # noqa: ARG001
    """The data of ``flaredb_database``, as ``flaredb.aio.open`` gives it. For tests under pytest-asyncio or AnyIO."""
    # The plugin that runs the test must close the database, because only it has the test's event loop.
    name = "_flaredb_under_anyio" if "anyio_backend" in request.fixturenames else "_flaredb_under_asyncio"
    database: AsyncDatabase = request.getfixturevalue(name)
    return database


@_asyncio_fixture
async def _flaredb_under_asyncio(flaredb_cluster: Cluster) -> AsyncIterator[AsyncDatabase]:
    from flaredb.client.database.aio_opening import open

    async with open(flaredb_cluster.url) as database:
        yield database


@pytest.fixture
async def _flaredb_under_anyio(flaredb_cluster: Cluster) -> AsyncIterator[AsyncDatabase]:
    from flaredb.client.database.aio_opening import open

    async with open(flaredb_cluster.url) as database:
        yield database


@pytest.fixture
def flaredb_memory_database() -> Iterator[MemoryDatabase]:
    """An empty database without servers. Its ``store.advance`` lets time pass."""
    from flaredb.testing.memory_database import MemoryDatabase

    with MemoryDatabase() as database:
        yield database


@pytest.fixture
def flaredb_aio_memory_database(flaredb_memory_database: MemoryDatabase) -> AsyncMemoryDatabase:
    """The data of ``flaredb_memory_database``, for asyncio."""
    from flaredb.testing.memory_database import AsyncMemoryDatabase

    return AsyncMemoryDatabase(flaredb_memory_database.store)
