"""The cluster that the client's tests share, and event loops."""

import asyncio
import inspect
from collections.abc import Iterator

import pytest

from flaredb import pytest_plugin
from flaredb.testing import Cluster
from tests.integration.cluster import CALM

LONG_TICKS = {
    "raft-base-tick-interval": "200ms",
    "raft-election-timeout-ticks": 25,
    "raft-min-election-timeout-ticks": 25,
    "raft-max-election-timeout-ticks": 40,
}
"""The timeouts of CALM in a quarter of the ticks, which are most of the work of an idle store."""


@pytest.fixture(scope="package")
def shared_cluster() -> Iterator[Cluster]:
    """Three stores, two regions, leaders that stay while a store stands still for seconds; tests leave it whole."""
    with Cluster(stores=3, split_keys=("L",), config={"raftstore": CALM["raftstore"] | LONG_TICKS}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def flaredb_session_cluster() -> Iterator[Cluster]:
    """The plugin's fixture with a shorter life: few tests use it, and an idle cluster takes a tenth of a core."""
    yield from inspect.unwrap(pytest_plugin.flaredb_session_cluster)()


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    """An event loop for the time of a test."""
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()
