"""Floods of handshakes are held to their share, and nobody else waits long."""

import asyncio
from contextlib import suppress

from flaredb.server.handshakes import Handshakes
from tests.patience import HANG_S


async def test_addresses_take_turns() -> None:
    clock_s, done = 0.0, list[str]()
    handshakes = Handshakes(per_second=200, burst=2, now_s=lambda: clock_s)

    async def shake(address: str) -> None:
        await handshakes.wait_for_budget(address)
        done.append(address)

    async with asyncio.timeout(HANG_S), asyncio.TaskGroup() as group:
        for address in ["flood"] * 20 + ["a", "b"]:
            group.create_task(shake(address))
        while len(done) < 22:
            await asyncio.sleep(0.001)
            clock_s += 1 / 200
    assert done[:2] == ["flood", "flood"]
    assert {"a", "b"} < set(done[2:6])


async def test_the_oldest_of_the_busiest_address_gives_way() -> None:
    handshakes = Handshakes(unfinished_max=3)
    ends: dict[str, bool] = {}

    async def stall(name: str) -> None:
        with suppress(asyncio.CancelledError), handshakes.entered(name.partition("/")[0]):
            await asyncio.Event().wait()
        ends[name] = handshakes.was_evicted()

    tasks = []
    for name in ("client/1", "flood/1", "flood/2", "flood/3", "flood/4"):
        tasks.append(asyncio.create_task(stall(name)))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
    assert ends == {"flood/1": True, "flood/2": True}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks)
    assert not ends["client/1"]
