"""Time limits that start again with progress."""

import asyncio

import pytest

from flaredb.model.limits import KIB, MIB
from flaredb.rpc import channels
from flaredb.rpc.errors import RpcError
from flaredb.server.grpc.call import Route
from flaredb.server.grpc.server import Http2Server
from tests.server.fake_pd import eventually
from tests.silent_relay import SilentRelay

RESPONSE = bytes(6 * MIB)


@pytest.fixture
async def skip(monkeypatch):
    """A function that moves the clock of the event loop on by so many seconds."""
    loop = asyncio.get_running_loop()
    time, skipped = loop.time, []
    monkeypatch.setattr(loop, "time", lambda: time() + sum(skipped))
    monkeypatch.setattr("flaredb.rpc.sockets.PING_AFTER_S", 1e6)
    return skipped.append


@pytest.fixture
async def relay():
    server = Http2Server({"/large": Route("unary", lambda _request, reply: reply.answer(RESPONSE))})
    async with SilentRelay(f"127.0.0.1:{server.start('127.0.0.1', 0)}") as made:
        yield made
    await server.stop(0)


@pytest.mark.thorough
@pytest.mark.parametrize("stalls", [False, True])
async def test_an_extended_call_lasts_while_its_response_arrives(relay, skip, stalls):
    async with channels.open_channel(relay.address) as channel:
        await channel.connect()
        relay.throttle(64 * KIB, 0.002)
        call = channel.unary_unary("/large")(b"", timeout=20, is_extended=True)
        await eventually(call.stream.arriving)
        skip(21)
        if not stalls:
            assert await call == RESPONSE
            return
        relay.silence()
        while not call.stream.has_ended:
            skip(21)
            await asyncio.sleep(0)
        with pytest.raises(RpcError) as caught:
            await call
        assert "of 6,291,456 bytes of the response" in caught.value.progress


async def test_each_step_of_connecting_has_the_whole_timeout(relay, skip, monkeypatch):
    dial = channels.dial

    async def dial_slowly(address, context, on_progress):
        for _ in range(3):
            skip(15)
            await asyncio.sleep(0.001)
            on_progress()
        return await dial(address, context, on_progress)

    monkeypatch.setattr(channels, "dial", dial_slowly)
    async with channels.open_channel(relay.address) as channel:
        await channel.connect(step_timeout=25)
