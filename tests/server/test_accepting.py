"""Connections are refused where they would take what the process needs itself, and the others go on."""

import asyncio
import errno
import os
import resource
import select
import socket
import subprocess
import sys
from collections.abc import Callable

import pytest

from flaredb.model.address import Address
from flaredb.server.descriptors import Descriptors, share_descriptors
from flaredb.server.listening import ACCEPTS_PER_ROUND, ConnectionLimits, Listener
from flaredb.server.process import run_until_told
from tests.patience import HANG_S


class Echo(asyncio.Protocol):
    """Says everything back."""

    def __init__(self, opened: set[Echo]) -> None:
        self._opened = opened

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport: asyncio.Transport = transport  # type: ignore[assignment]
        self._opened.add(self)

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)

    def connection_lost(self, _error: Exception | None) -> None:
        self._opened.discard(self)


class Port:
    """An echo server on a port of its own."""

    def __init__(self) -> None:
        self.opened: set[Echo] = set()
        self.refused = 0

    async def start(self, connections_max: int = 1000, descriptors_below: int = 1 << 30) -> int:
        limits = ConnectionLimits(connections_max, "a.setting", descriptors_below, self._on_refused)
        self.listener = Listener(Address("127.0.0.1", 0), limits)
        self.listener.accept(lambda _rights: Echo(self.opened), lambda: len(self.opened))
        return self.listener.port

    def _on_refused(self) -> None:
        self.refused += 1

    def stop(self) -> None:
        self.listener.close()
        for protocol in list(self.opened):
            protocol.transport.abort()


async def says(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Whether the connection is served; False if it was closed."""
    async with asyncio.timeout(HANG_S):
        try:
            writer.write(b"word")
            return await reader.read(4) == b"word"
        except ConnectionError:
            return False


async def served(port: int, count: int) -> int:
    """How many of so many new connections at once are served."""
    ends = await asyncio.gather(*(asyncio.open_connection("127.0.0.1", port) for _ in range(count)))
    try:
        return sum(await asyncio.gather(*(says(*end) for end in ends)))
    finally:
        for _, writer in ends:
            writer.close()


async def more_connections_than_a_port_may_take(caplog: pytest.LogCaptureFixture) -> None:
    port = Port()
    number = await port.start(connections_max=20)
    first = await asyncio.open_connection("127.0.0.1", number)
    assert await says(*first)
    assert await served(number, 3 * ACCEPTS_PER_ROUND) == 19
    assert port.refused == 3 * ACCEPTS_PER_ROUND - 19
    assert await says(*first), "who was there before is still served"
    line = next(record for record in caplog.records if record.message == "a connection was refused")
    assert (line.fields["limit"], line.fields["setting"]) == (20, "a.setting")  # type: ignore[attr-defined]
    first[1].close()
    port.stop()


async def test_more_connections_than_a_port_may_take(caplog: pytest.LogCaptureFixture) -> None:
    await more_connections_than_a_port_may_take(caplog)


def test_the_same_under_uvloop(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> int:
        await more_connections_than_a_port_may_take(caplog)
        return 0

    assert run_until_told(main()) == 0


def open_descriptors() -> list[int]:
    """Without the one that lists them."""
    return [int(name) for name in os.listdir("/proc/self/fd") if os.path.exists(f"/proc/self/fd/{name}")]


async def test_descriptors_that_others_need_stay_free() -> None:
    """Whoever took the others: the number of a new descriptor says how many are in use."""
    port = Port()
    filling = [os.dup(0)]  # earlier tests may have left gaps in the numbers
    while filling[-1] < max(open_descriptors()):
        filling.append(os.dup(0))
    spare = filling[-1] + 1
    number = await port.start(descriptors_below=spare + 40)
    taken = [os.dup(0) for _ in range(40)]
    try:
        assert await served(number, 5) == 0
        assert port.refused == 5
    finally:
        for descriptor in taken:
            os.close(descriptor)
    assert await served(number, 5) == 5
    port.stop()
    for descriptor in filling:
        os.close(descriptor)


async def test_a_system_without_descriptors_is_asked_again_later(monkeypatch: pytest.MonkeyPatch) -> None:
    port = Port()
    number = await port.start()
    accept: Callable[[socket.socket], object] = socket.socket.accept
    failures = [OSError(errno.ENFILE, "Too many open files in system")]

    def fail_once(listening: socket.socket) -> object:
        if failures:
            raise failures.pop()
        return accept(listening)

    monkeypatch.setattr(socket.socket, "accept", fail_once)
    assert await served(number, 2) == 2
    assert not failures
    port.stop()


def test_how_descriptors_are_shared_out() -> None:
    assert share_descriptors(512, 20_000) == Descriptors(20_000, 512, 18_976, 19_232)
    assert share_descriptors(512, 1_024) == Descriptors(1_024, 512, 384, 448)
    assert share_descriptors(40_960, 20_000).engine == 10_000
    assert share_descriptors(-1, 20_000).engine == 10_000
    assert share_descriptors(512, 64).clients_below == 24


@pytest.mark.thorough
def test_a_server_may_open_as_many_files_as_the_hard_limit_says() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    program = (
        "import resource\nfrom flaredb.server.process import run_until_told\n"
        f"resource.setrlimit(resource.RLIMIT_NOFILE, (100, {hard}))\n"
        "async def main(): return 0\n"
        "run_until_told(main())\nprint(resource.getrlimit(resource.RLIMIT_NOFILE)[0])"
    )
    told = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=HANG_S)
    assert int(told.stdout) == min(hard, 1 << 20) if hard > 0 else int(told.stdout) >= soft


@pytest.mark.parametrize("connections_max", [0, 1], ids=["refused", "let in"])
async def test_a_port_that_closes_ends_the_connections_of_the_same_round(connections_max: int) -> None:
    """Their tasks are cancelled before they begin, and so cannot close them."""
    listener = Listener(Address("127.0.0.1", 0), ConnectionLimits(connections_max, "a.setting"))
    listener.accept(lambda _rights: Echo(set()), lambda: 0, is_http=True)
    with socket.create_connection(("127.0.0.1", listener.port), timeout=HANG_S) as client:
        select.select([listener.socket], [], [], HANG_S)
        listener._accept_some()
        listener.close()
        assert client.recv(1) == b""
