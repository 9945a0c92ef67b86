"""Locks and semaphores of a client that is far from its store, in virtual time."""

import asyncio

import pytest

from flaredb.recipes.aio import Lock, Semaphore
from flaredb.sim.world import MS
from tests.promises.rig import Rig

each_recipe = pytest.mark.parametrize(
    "make", [lambda db, ttl: Lock(db, b"l", ttl=ttl), lambda db, ttl: Semaphore(db, b"l", 3, ttl=ttl)]
)


@each_recipe
def test_a_long_round_trip_adds_no_request(make):
    async def test(rig):
        db, steps = await rig.open(), []
        async with make(db, 10):
            perform = db.link.perform
        db.link.perform = lambda step, run: steps.append(step) or perform(step, run)
        rig.cluster.network.slow_down(db.link.name, "s1", 300 * MS)
        async with make(db, 10):
            assert len(steps) == 3
        assert len(steps) == 4  # the leader takes the timestamp of the release

    Rig().run(test)


@pytest.mark.thorough
@each_recipe
@pytest.mark.parametrize("timeout_s", [0, 20])
def test_a_commit_with_an_unknown_outcome_is_taken_over_or_undone(make, timeout_s):
    async def test(rig):
        db = await rig.open(timeout=1)
        holder, db.link.prewrite_delay_s = make(db, 3_000), 30
        acquiring = asyncio.create_task(holder.acquire(timeout_s))
        await asyncio.sleep(0.9)
        db.link.prewrite_delay_s = 0
        assert bool(await acquiring) == bool(timeout_s)
        assert sum(expires for _, expires in (await rig.rows()).values()) == bool(timeout_s)
        await holder.release()

    Rig().run(test)


@pytest.mark.thorough
@each_recipe
def test_a_lease_that_has_expired_during_its_commit_is_not_reported(make):
    async def test(rig):
        db = await rig.open()
        db.link.prewrite_delay_s = 1.2
        assert not await make(db, 1).acquire(0)

    Rig().run(test)
