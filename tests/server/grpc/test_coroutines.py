"""Handlers written as coroutines, called by the gRPC library's client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import pytest

from flaredb.server.grpc.call import Status
from flaredb.server.grpc.coroutines import REQUESTS_WAITING_MAX, CallFailed, Coroutines
from flaredb.server.grpc.server import Http2Server
from flaredb.server.grpc.stream import Stream
from flaredb.wire.pb import pdpb_pb2 as pdpb
from tests.patience import HANG_S


class Service:
    """Counts what it is asked; its streams wait for ``goes_on`` before each response."""

    def __init__(self) -> None:
        self.taken = 0
        self.cancelled = asyncio.Event()
        self.goes_on = asyncio.Event()
        self.goes_on.set()

    async def unary(self, request: pdpb.AllocIDRequest, call: Stream) -> pdpb.AllocIDResponse:
        if request.count == 0:
            raise CallFailed(Status.NOT_FOUND, "nothing to do")
        if request.count == 1:
            raise RuntimeError("a mistake")
        if request.count == 2:
            self.taken += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.cancelled.set()
        assert call.remaining_s is not None
        return pdpb.AllocIDResponse(id=int(call.remaining_s), count=request.count)

    async def stream(self, requests: AsyncIterator[Any], _call: Stream) -> AsyncIterator[Any]:
        try:
            async for request in requests:
                self.taken += 1
                await self.goes_on.wait()
                if not request.count:
                    raise CallFailed(Status.INVALID_ARGUMENT, "count is 0")
                yield pdpb.AllocIDResponse(count=request.count)
        finally:
            self.cancelled.set()


@asynccontextmanager
async def serving() -> AsyncIterator[tuple[Service, Any, Any]]:
    """The service, and its two methods as a client calls them."""
    service, coroutines = Service(), Coroutines()
    routes = {
        "/t/Unary": coroutines.unary(service.unary, pdpb.AllocIDRequest),
        "/t/Stream": coroutines.stream(service.stream, pdpb.AllocIDRequest),
    }
    server = Http2Server(routes)
    port = server.start("127.0.0.1", 0)
    encode, decode = pdpb.AllocIDRequest.SerializeToString, pdpb.AllocIDResponse.FromString
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield (
            service,
            channel.unary_unary("/t/Unary", encode, decode),
            channel.stream_stream("/t/Stream", encode, decode),
        )
    await coroutines.stop()
    await server.stop(0)


async def test_a_call_gets_its_answer_or_the_status_of_its_failure(caplog: pytest.LogCaptureFixture) -> None:
    async with serving() as (_, unary, _stream):
        answer = await unary(pdpb.AllocIDRequest(count=7), timeout=HANG_S)
        assert answer.count == 7
        # The library rounds a timeout up twice: to a millisecond, and then to three digits. So 300 s can become 301 s.
        assert 0 < answer.id <= HANG_S + 1
        for count, code in ((0, grpc.StatusCode.NOT_FOUND), (1, grpc.StatusCode.UNKNOWN)):
            with pytest.raises(grpc.aio.AioRpcError) as failure:
                await unary(pdpb.AllocIDRequest(count=count), timeout=HANG_S)
            assert failure.value.code() is code
    assert "a mistake" in caplog.text


async def test_the_coroutine_of_a_client_that_gave_up_is_cancelled() -> None:
    async with serving() as (service, unary, stream):
        while not service.taken:  # on a slow machine, a call can expire before it is sent
            call = unary(pdpb.AllocIDRequest(count=2), timeout=0.2)
            assert await call.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await asyncio.wait_for(service.cancelled.wait(), HANG_S)
        service.cancelled.clear()
        call = stream()
        await call.write(pdpb.AllocIDRequest(count=1))
        await call.read()
        call.cancel()
        await asyncio.wait_for(service.cancelled.wait(), HANG_S)


async def test_a_stream_answers_in_order_and_ends_with_its_client_or_a_failure() -> None:
    async with serving() as (_, _unary, stream):
        call = stream()
        for count in (1, 2, 3):
            await call.write(pdpb.AllocIDRequest(count=count))
        assert [(await call.read()).count for _ in range(3)] == [1, 2, 3]
        await call.done_writing()
        assert await call.read() is grpc.aio.EOF
        assert await call.code() is grpc.StatusCode.OK
        call = stream()
        await call.write(pdpb.AllocIDRequest())
        assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.thorough
async def test_a_slow_coroutine_slows_its_client_and_loses_nothing() -> None:
    async with serving() as (service, _unary, stream):
        service.goes_on.clear()
        call = stream()
        count = 20 * REQUESTS_WAITING_MAX

        async def write() -> None:
            for number in range(1, count + 1):
                await call.write(pdpb.AllocIDRequest(count=number))
            await call.done_writing()

        writing = asyncio.ensure_future(write())
        while not service.taken:
            await asyncio.sleep(0)
        service.goes_on.set()
        assert [(await call.read()).count for _ in range(count)] == list(range(1, count + 1))
        await writing
