"""A peer address tells which store listens there, and refuses a second process that runs as the same store."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from flaredb.model.cluster import StoreProcess
from flaredb.model.ids import ClusterId, StoreId
from flaredb.server.peers.identify import identify
from flaredb.server.peers.known_processes import SILENCE_SECONDS, KnownProcesses
from flaredb.server.peers.server import PeerServer
from flaredb.wire.peers.peer_stream import FrameKind, FrameReader, Hello, Identity
from tests.patience import HANG_S

CLUSTER, ONE, TWO = ClusterId(7_000), StoreId(1), StoreId(2)


@pytest.fixture
async def heard() -> list[tuple[StoreId, str]]:
    return []


@pytest.fixture
async def server(heard: list[tuple[StoreId, str]]) -> AsyncIterator[PeerServer]:
    server = PeerServer(
        "127.0.0.1",
        0,
        CLUSTER,
        TWO,
        lambda _store_id, _envelopes: None,
        on_address=lambda store_id, address: heard.append((store_id, address)),
        process=StoreProcess(3, 33),
    )
    server.start()
    yield server
    await server.stop()


async def greet(server: PeerServer, process: StoreProcess) -> tuple[str, asyncio.StreamWriter]:
    """What store 1 is answered: "" for a welcome, or the refusal."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(Hello(CLUSTER, ONE, TWO, process=process, peer_address="10.0.0.1:20170").encode())
    async with asyncio.timeout(HANG_S):
        [(kind, body)] = FrameReader().feed(await reader.read(4_096))
    return ("" if kind == FrameKind.WELCOME else bytes(body).decode()), writer


async def test_an_address_tells_which_store_listens(server: PeerServer) -> None:
    assert await identify(f"127.0.0.1:{server.port}", HANG_S) == Identity(CLUSTER, TWO, 33)


async def test_an_address_without_a_store_tells_nothing() -> None:
    async def answer(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    stranger = await asyncio.start_server(answer, "127.0.0.1", 0)
    port = stranger.sockets[0].getsockname()[1]
    assert await identify(f"127.0.0.1:{port}", HANG_S) is None
    stranger.close()
    await stranger.wait_closed()
    assert await identify(f"127.0.0.1:{port}", HANG_S) is None
    assert await identify("no address") is None


async def test_a_second_process_of_a_connected_store_is_refused(
    server: PeerServer, heard: list[tuple[StoreId, str]]
) -> None:
    refusal, first = await greet(server, StoreProcess(4, 11))
    assert refusal == ""
    assert heard == [(ONE, "10.0.0.1:20170")]
    refusal, second = await greet(server, StoreProcess(5, 22))
    assert "another process runs as store 1" in refusal
    assert len(heard) == 1
    first.close()
    second.close()


@pytest.mark.parametrize(("missed_ms", "is_refused"), [(0, True), (5_000, False), (None, False)])
async def test_a_quiet_process_keeps_its_place_until_it_is_missed(monkeypatch, missed_ms, is_refused) -> None:
    monkeypatch.setattr("flaredb.server.peers.server._Inbound.silent_seconds", lambda _self: 60)
    server = PeerServer("127.0.0.1", 0, CLUSTER, TWO, lambda *_: None, missed_ms=lambda _store_id: missed_ms)
    server.start()
    _, first = await greet(server, StoreProcess(4, 11))
    refusal, second = await greet(server, StoreProcess(5, 22))
    first.close()
    second.close()
    await server.stop()
    assert bool(refusal) is is_refused


def hello(generation: int, token: int) -> Hello:
    return Hello(CLUSTER, ONE, TWO, process=StoreProcess(generation, token))


def test_which_processes_are_refused() -> None:
    known = KnownProcesses()
    assert known.refusal(hello(4, 11), None) is None
    assert known.refusal(hello(4, 11), 0.0) is None, "the same process connects again"
    assert "another process" in (known.refusal(hello(5, 22), 0.0) or "")
    assert known.refusal(hello(5, 22), SILENCE_SECONDS) is None, "the machine of the first one is gone"
    assert "older copy" in (known.refusal(hello(5, 33), None) or "")
    assert known.refusal(hello(6, 44), None) is None
    assert known.refusal(hello(0, 0), 0.0) is None, "it does not tell"


@pytest.mark.parametrize(("generation", "silent_s", "is_copy"), [(5, 1.0, False), (5, 0.1, True), (4, 1.0, True)])
async def test_a_quick_restart_after_a_power_loss_is_not_called_a_copy(
    monkeypatch, server, generation, silent_s, is_copy
):
    monkeypatch.setattr("flaredb.server.peers.server._Inbound.silent_seconds", lambda _self: silent_s)
    _, first = await greet(server, StoreProcess(4, 11))
    refusal, second = await greet(server, StoreProcess(generation, 22))
    first.close()
    second.close()
    assert refusal
    assert ("copy" in refusal) is is_copy
