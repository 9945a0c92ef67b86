"""Connections as servers and name services see them."""

import asyncio
import contextlib
import socket
from typing import Any

import pytest

from flaredb.rpc import channels, sockets
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd import PdAbsent, PdClient, PdClientTimes
from tests.patience import HANG_S
from tests.server.fake_pd import FakePd, eventually

PREFACE_BYTES = 24
SETTINGS, PING = 4, 6
ACK = 1


class PingCounter:
    """A server of HTTP/2 without any calls, which counts the pings of each connection."""

    def __init__(self) -> None:
        self.pings: list[int] = []
        self.answers = True
        self.left = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        number = len(self.pings)
        self.pings.append(0)
        self.left += 1
        writer.write(bytes((0, 0, 0, SETTINGS, 0, 0, 0, 0, 0)))
        try:
            await reader.readexactly(PREFACE_BYTES)
            while True:
                head = await reader.readexactly(9)
                payload = await reader.readexactly(int.from_bytes(head[:3], "big"))
                if self.answers and head[3] in (SETTINGS, PING) and not head[4] & ACK:
                    self.pings[number] += head[3] == PING
                    answer = payload if head[3] == PING else b""
                    writer.write(bytes((0, 0, len(answer), head[3], ACK, 0, 0, 0, 0)) + answer)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()
            self.left -= 1


@pytest.mark.thorough
async def test_only_a_connection_with_calls_pings(monkeypatch: pytest.MonkeyPatch) -> None:
    """PD of TiKV answers other pings with GOAWAY (too_many_pings)."""
    monkeypatch.setattr(sockets, "PING_AFTER_S", 0.02)
    monkeypatch.setattr(sockets, "PING_TIMEOUT_S", 0.2)
    counter = PingCounter()
    server = await asyncio.start_server(counter.serve, "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with channels.open_channel(address) as idle, channels.open_channel(address) as busy:
        await idle.connect()
        call = busy.unary_unary("/never/Answered")(b"")
        await eventually(lambda: len(counter.pings) == 2 and counter.pings[1] >= 2)
        assert counter.pings[0] == 0
        counter.answers = False
        with pytest.raises(RpcError, match="does not answer pings"):
            await call
    await eventually(lambda: not counter.left)
    server.close()


async def test_a_server_that_moved_is_found_by_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """As a pod does that comes back with another address. Nothing listens at the name's first address."""
    hosts = ["127.0.0.3", "127.0.0.1"]

    async def look_up(name: bytes, port: int, **_options: Any) -> Any:
        assert name == b"pd.test"
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port)) for host in hosts]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", look_up)
    pd = await FakePd().start()
    async with channels.open_channel(f"pd.test:{pd.port}") as channel:
        await channel.connect()
        await pd.stop()
        hosts[1] = "127.0.0.2"
        counter = PingCounter()
        moved = await asyncio.start_server(counter.serve, "127.0.0.2", pd.port)
        async with asyncio.timeout(HANG_S):
            while not counter.pings:
                await channel.connect(wait_for_ready=True)
                await asyncio.sleep(0.01)
    await eventually(lambda: not counter.left)
    moved.close()


@pytest.mark.parametrize(
    ("address", "words"),
    [
        ("127.0.0.1:1", "127.0.0.1:1 refuses connections"),
        ("nobody.invalid:1", "nobody.invalid:1: the host name is unknown"),
    ],
)
async def test_nobody_there_is_told_from_no_answer(address: str, words: str) -> None:
    client = PdClient([address], PdClientTimes(retry_window_ms=0))
    with pytest.raises(PdAbsent, match=words):
        await client.leader()
    await client.close()


class Proxy:
    """Passes connections on to a port; ``freeze`` makes those that stand as silent as a machine without power."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._frozen = asyncio.Event()
        self.accepted = 0
        self.left = 0

    def freeze(self) -> None:
        self._frozen.set()
        self._frozen = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.accepted += 1
        self.left += 1
        inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", self._port)
        tasks = [
            asyncio.ensure_future(work)
            for work in (self._frozen.wait(), copy(reader, inner_writer), copy(inner_reader, writer))
        ]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        inner_writer.close()
        # The client's side stays open, and silent, until the client closes it.
        await copy(reader, None)
        writer.close()
        self.left -= 1


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter | None) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            if writer is not None:
                writer.write(data)


@pytest.mark.thorough
async def test_a_pd_that_falls_silent_is_dialled_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its machine is gone, but nothing closes the connection. Pings would notice only after 10 s or more."""
    monkeypatch.setattr(sockets, "PING_AFTER_S", 3_600)
    pd = await FakePd().start()
    proxy = Proxy(pd.port)
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    pd.advertised = [address]
    client = PdClient([address], PdClientTimes(call_timeout_ms=500, retry_window_ms=30_000))
    await client.alloc_id()
    proxy.freeze()
    before = proxy.accepted
    await client.alloc_id()
    assert proxy.accepted > before
    await client.close()
    await eventually(lambda: not proxy.left)
    server.close()
    await pd.stop()
