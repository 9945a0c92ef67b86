"""With ``replica_read``, followers can serve every kind of read, and one that fails costs a single short wait.

Most tests choose followers eagerly, because their reads make no queue. tests/sim/test_sick_replicas.py has the rates.
"""

import asyncio
from collections import Counter
from dataclasses import dataclass, replace

import pytest

from flaredb import aio
from flaredb.client.core.txn.reads.replica_reads import SPARE_MS, ReplicaReads
from flaredb.client.txn.cores import txn_core
from flaredb.pd.cluster.schedule_messages import AddOperator, TransferPeerOp
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines.eager_choice import EagerChoice
from flaredb.sim.world import MS, SECOND

from .rig import Rig

pytestmark = [pytest.mark.thorough, pytest.mark.simulated]

KEY = b"hot"
SHORT_WAIT_S = (SPARE_MS + 100) / 1000


@dataclass
class Row:
    id: int
    tag: str


async def opened(rig, is_eager=False, **options):
    db = aio.open(f"flaredb://{rig.cluster.pd.addresses[0]}", **options)
    if is_eager:
        ReplicaReads(EagerChoice(lambda: rig.now_s)).turn_on(db._client._core)
    rig._opened.append(db)
    db._client._core.rng.seed(1)
    await rig.other.put(KEY, b"0")
    for _ in range(4):
        await db.get_many([KEY, b"a"])
        await asyncio.sleep(0.1)
    return db


def replicas(rig):
    """The stores of the key's leader and of its followers."""
    core = rig.other.link.core
    route = core.cache.find(KEY, core.now_ms())
    followers = (peer.store_id for peer in route.region.peers if peer.store_id != route.store_id)
    return list(map(rig.cluster.find, (route.store_id, *followers)))


async def readers(rig, read, times=30):
    """The stores that serve such reads."""

    def counts():
        return Counter({node: node.store.traffic().keys_read for node in rig.cluster.stores if node.store})

    before = counts()
    for _ in range(times):
        await read()
    return set(counts() - before)


async def waits(rig, db, seconds):
    """Write and read for so long. Returns the durations of the slow reads."""
    until_s, slow = rig.now_s + seconds, []
    while (value := b"%f" % rig.now_s) and rig.now_s < until_s:
        await rig.other.put(KEY, value)
        began_s = rig.now_s
        assert await db.get(KEY) == value
        slow += [rig.now_s - began_s] * (rig.now_s - began_s > 0.1)
        await asyncio.sleep(0.05)
    return slow


def test_each_kind_of_read_goes_to_all_replicas_and_by_default_to_the_leader():
    async def test(rig):
        db, plain = await opened(rig, is_eager=True), await opened(rig)
        table = db.view(b"a/").table("rows", Row, key="id", indexes={"by_tag": "tag"})
        await table.put_many(Row(number, "x") for number in range(3))

        async def in_transaction():
            async with db.transaction() as txn:
                await txn.get(KEY)

        async def scan():
            assert [key async for key, _ in db.scan(prefix=KEY, limit=5)] == [KEY]

        async def count():
            assert await db.count(prefix=KEY) == 1

        async def page():
            assert len((await table.index("by_tag").page("x", limit=5)).records) == 3

        for read in lambda: db.get(KEY), lambda: db.get_many([KEY, b"a"]), in_transaction, scan, page:
            assert len(await readers(rig, read, 20)) == 3, read
        before = {node: node.store.read_counts.by_round for node in replicas(rig)[1:]}
        for _ in range(20):
            await count()
        assert all(node.store.read_counts.by_round > reads for node, reads in before.items())
        assert await readers(rig, lambda: plain.get(KEY), 10) == {replicas(rig)[0]}

    Rig(stores=3).run(test)


FAULTS = {
    "hangs": lambda rig, node: node.pause(3 * SECOND),
    "lags": lambda rig, node: node.disk.hang(3 * SECOND),
    "is cut off from the leader": lambda rig, node: rig.cluster.network.cut(replicas(rig)[0].name, node.name),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_follower_that_fails_costs_one_short_wait_and_is_used_again_later(fault):
    async def test(rig):
        db = await opened(rig, is_eager=True)
        leader, sick, sound = replicas(rig)
        FAULTS[fault](rig, sick)
        slow = await waits(rig, db, 2.2)
        assert len(slow) <= 1
        assert sum(slow) < SHORT_WAIT_S
        assert await readers(rig, lambda: db.get(KEY), 20) == {leader, sound}
        rig.cluster.network.heal_all()
        await asyncio.sleep(4)
        assert await readers(rig, lambda: db.get(KEY)) == {leader, sick, sound}

    Rig(stores=3).run(test)


def test_followers_stay_in_use_while_all_stores_are_slow():
    async def test(rig):
        db = await opened(rig, is_eager=True)
        for node in rig.cluster.stores:
            rig.cluster.network.slow_down(node.name, "test", 3 * SPARE_MS * MS)
        await readers(rig, lambda: db.get(KEY), 40)
        assert len(await readers(rig, lambda: db.get(KEY), 30)) == 3

    Rig(stores=3).run(test)


def test_reads_follow_a_replica_that_moves():
    async def test(rig):
        db = await opened(rig, is_eager=True)
        leader, leaving, staying = replicas(rig)
        rig.cluster.add_store()
        await asyncio.sleep(2)
        new, core = rig.cluster.stores[-1], txn_core(db._client._core)
        region_id = core.cache.find(KEY, core.now_ms()).region.id
        rig.cluster.admin._call(AddOperator(TransferPeerOp(region_id, leaving.store_id, new.store_id)))
        assert sum(await waits(rig, db, 3)) < SHORT_WAIT_S
        assert await readers(rig, lambda: db.get(KEY)) == {leader, staying, new}

    Rig(stores=3).run(test)


@pytest.mark.parametrize("is_eager", [False, True])
def test_a_client_that_only_reads_learns_of_a_new_leader(is_eager):
    async def test(rig):
        db = await opened(rig, is_eager, replica_read=True)
        former, core = replicas(rig)[0], txn_core(db._client._core)
        await rig.replace_leader(KEY)
        await asyncio.sleep(1)
        assert not await waits(rig, db, 1.5)
        assert core.cache.find(KEY, core.now_ms()).store_id == replicas(rig)[0].store_id != former.store_id
        former.pause(3 * SECOND)
        assert len(await waits(rig, db, 2)) == is_eager

    rig = Rig(stores=3)
    rig.cluster.options.pd = replace(rig.cluster.options.pd, schedule=ScheduleConfig(leader_schedule_limit=0))
    rig.run(test)


@pytest.mark.parametrize("stores", [1, 3])
def test_a_lone_caller_reads_from_the_leader_and_needs_no_timestamp(stores):
    async def test(rig):
        db = await opened(rig, replica_read=True)
        for node in rig.cluster.pd.nodes:
            rig.cluster.network.cut("test", node.name)
        assert await readers(rig, lambda: db.get_many([KEY, b"a"], timeout=1), 20) == {replicas(rig)[0]}

    Rig(stores=stores).run(test)
