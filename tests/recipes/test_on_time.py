"""A job reaches a waiting worker when it is due, whatever has become of the others. In virtual time."""

import asyncio

import pytest

from flaredb.recipes.aio import Queue
from tests.promises.rig import Rig


@pytest.mark.parametrize("delay", [3, 12])
def test_a_worker_that_hears_late_of_a_delayed_job_does_not_wait_for_it_again(delay):
    async def test(rig):
        claims = []
        for _ in range(2):
            claims.append(asyncio.create_task(Queue(await rig.open(), b"q/").claim()))
            await asyncio.sleep(0.2)
        await Queue(rig.other, b"q/").put(b"job", delay=delay)
        await asyncio.sleep(delay - 0.2)
        claims.pop().cancel()
        async with asyncio.timeout(1.5):
            assert (await claims[0]).data == b"job"

    Rig().run(test)
