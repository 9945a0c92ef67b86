"""A port that has all its connections tells further clients the limit."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from flaredb.rpc.channels import open_channel
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd_errors import error_of_status
from flaredb.security.rights import Right
from flaredb.server.grpc.server import Http2Server
from flaredb.server.listener_access import Security
from flaredb.server.listening import ConnectionLimits
from tests.rpc.test_foreign_servers import NO_TLS, certificates
from tests.server.fake_pd import eventually

REASON = "it has 1 connections, the most that max-connections allows"


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr("flaredb.server.listening.TELL_SECONDS", 300)


async def full_port(stack, tls):
    server = Http2Server(
        {}, connections=ConnectionLimits(1, "max-connections", access=Security(tls).listener_access(Right.ALL))
    )
    port = server.start("127.0.0.1", 0)
    stack.push_async_callback(server.stop, 0)
    await (await stack.enter_async_context(open_channel(f"127.0.0.1:{port}", tls))).connect()
    return server, port


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_grpc_client_is_told(has_tls, tmp_path):
    tls = certificates(tmp_path) if has_tls else NO_TLS
    async with AsyncExitStack() as stack:
        server, port = await full_port(stack, tls)
        async with open_channel(f"127.0.0.1:{port}", tls) as channel:
            with pytest.raises(RpcError, match=REASON) as caught:
                await channel.unary_unary("/t/any")(b"")
        assert caught.value.is_unsent
        assert REASON in str(error_of_status("GetMembers", "pd", caught.value))
        await eventually(lambda: not server._listener._telling)


async def test_an_http_client_is_told():
    async with AsyncExitStack() as stack:
        _, port = await full_port(stack, NO_TLS)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        stack.callback(writer.close)
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        assert (await reader.readuntil(REASON.encode())).startswith(b"HTTP/1.1 503")
