"""The sums of replicas that stores ask each other for."""

import asyncio
from typing import Any

import pytest

from flaredb.engine.base import BadBlock
from flaredb.model.errors import RegionError
from flaredb.model.ids import RegionId
from flaredb.server.store.replica_checks import ReplicaChecks
from flaredb.store.messages import ReadFailed, RowsChecked
from flaredb.store.replicas.comparison import StartComparison
from flaredb.wire.admin import ReadReplica
from tests.store.harness import Cluster, region
from tests.store.replicas.test_recovery import ask


async def _nobody(_store_id: Any) -> Any:
    raise AssertionError("no store is asked here")


async def test_a_sum_that_was_lost_with_a_restart_is_refused_and_not_awaited() -> None:
    """The comparison of all other regions waited for it, for ten minutes."""
    made = Cluster([region(1)])
    made.put(region(1), b"a", b"1")
    leader = made.await_leader(1)
    follower = next(node for node in made.nodes.values() if node is not leader)
    told = []
    checks = ReplicaChecks(follower.store, told.append, _nobody, 0, {})
    made.drop = lambda envelope: True
    index = ask(made, leader, StartComparison(RegionId(1)))
    assert checks.sum_of(1, index) is None, "the entry is still to come"
    made.drop = lambda envelope: False
    made.run_until(lambda: follower.store.peers[RegionId(1)].applied_index >= index)
    assert checks.sum_of(1, index) is None, "the view waits to be summed"
    checks.start()
    async with asyncio.timeout(60):
        while checks.sum_of(1, index) is None:
            await asyncio.sleep(0.01)
    await checks.stop()
    assert told == [RowsChecked(region(1))]
    after_restart = ReplicaChecks(follower.store, lambda _input: None, _nobody, 0, {})
    with pytest.raises(RegionError, match="without a sum"):
        after_restart.sum_of(1, index)
    with pytest.raises(RegionError, match="region 9"):
        after_restart.sum_of(9, index)
    await after_restart.stop()


async def test_a_replica_is_read_again_after_its_store_has_found_damage() -> None:
    """The check of files names no region."""
    made = Cluster([region(1)])
    node, question = made.await_leader(1), ReadReplica(1, region(1).epoch.version, 9)
    checks = ReplicaChecks(node.store, lambda _input: None, _nobody, 0, {})
    try:
        while not checks.is_readable(question):
            await asyncio.sleep(0.01)
        made.step_node(node, [ReadFailed(BadBlock("000007.sst: block checksum mismatch"))])
        assert checks.is_readable(question) is None
    finally:
        await checks.stop()
