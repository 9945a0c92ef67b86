"""One suite for transactions with snapshot isolation: synchronous and asyncio, in memory and on a real cluster."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

import flaredb
from flaredb import aio
from flaredb.client.core.txn.state.transaction import Phase
from flaredb.testing import AsyncMemoryDatabase, Cluster, MemoryDatabase
from tests.client.as_sync import AsSync
from tests.client.txn_behaviour import TxnBehaviour
from tests.server.kv_rig import until


def emptied(db: Any) -> Any:
    with db.transaction(timeout=60) as txn:
        txn.delete_many(list(txn.scan(keys_only=True)))
    return db


class TestMemory(TxnBehaviour):
    """MemoryDatabase."""

    @pytest.fixture
    def db(self) -> Iterator[Any]:
        with MemoryDatabase(isolation="snapshot") as db:
            yield db


class TestMemoryAio(TxnBehaviour):
    """AsyncMemoryDatabase."""

    @pytest.fixture
    def db(self, loop: asyncio.AbstractEventLoop) -> Any:
        return AsSync(AsyncMemoryDatabase(isolation="snapshot"), loop)


@pytest.mark.process
class TestCluster(TxnBehaviour):
    """flaredb.Database."""

    @pytest.fixture
    def db(self, shared_cluster: Cluster) -> Iterator[Any]:
        with flaredb.open(shared_cluster.url, isolation="snapshot") as db:
            yield emptied(db)


@pytest.mark.process
@pytest.mark.thorough
class TestClusterAio(TxnBehaviour):
    """flaredb.aio.Database."""

    @pytest.fixture
    def db(self, shared_cluster: Cluster, loop: asyncio.AbstractEventLoop) -> Iterator[Any]:
        client = aio.open(shared_cluster.url, isolation="snapshot")
        yield emptied(AsSync(client, loop))
        loop.run_until_complete(client.close())


@pytest.mark.process
async def test_a_cancelled_commit_goes_on(shared_cluster: Cluster) -> None:
    """Otherwise its locks would be in everybody's way until they expire."""
    async with aio.open(shared_cluster.url, isolation="snapshot") as db:
        await db.ping()
        for delay_ms in range(5):
            txn = db.transaction()
            await txn.put_many({b"A/cancelled": b"%d" % delay_ms, b"Z/cancelled": b"%d" % delay_ms})
            commit = asyncio.create_task(txn.commit())
            await asyncio.sleep(delay_ms / 1000)
            commit.cancel()
            await asyncio.wait((commit,))
            state = txn._operations.txn
            await until(lambda state=state: state.phase is not Phase.COMMITTING, "the end of the commit")  # type: ignore[misc]
            async with db.snapshot() as snap:
                assert len(set(await snap.get_many([b"A/cancelled", b"Z/cancelled"]))) == 1
