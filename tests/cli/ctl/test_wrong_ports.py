"""What is said where something else than PD listens, and that options may stand before the command."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from flaredb.model.address import Address
from flaredb.status.not_pd import describe_stranger
from tests.cli.ctl.ctl_rig import CtlRig
from tests.cli.rig import run
from tests.server.store.test_status import Server
from tests.server.store.test_status import server as server


@asynccontextmanager
async def answering(data: bytes) -> AsyncIterator[Address]:
    """A port that says one thing to everybody, and hangs up."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        writer.write(data)
        writer.close()

    listener = await asyncio.start_server(answer, "127.0.0.1", 0)
    async with listener:
        yield Address("127.0.0.1", listener.sockets[0].getsockname()[1])


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"\x00\x00\x18\x04\x00\x00\x00\x00\x00" + bytes(24), "such as a store's port for clients"),
        (b"SSH-2.0-OpenSSH_9\r\n", "does not speak HTTP"),
        (b"", "closes the connection without an answer"),
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 6\r\n\r\n<html>", "another web server's"),
    ],
)
async def test_strangers(data: bytes, words: str) -> None:
    async with answering(data) as place:
        ran = await asyncio.to_thread(run, "status", "--pd", str(place))
        assert ran.code == 2
        assert words in ran.out
        assert "give PD's address with --pd" in ran.out
        assert ran.out.isascii()


async def test_a_status_port_tells_where_pd_is(server: Server) -> None:
    said = await asyncio.to_thread(describe_stranger, Address("127.0.0.1", server.port))
    assert said.endswith("is not PD's address but a store's status port, whose PD is at 127.0.0.1:2379")


@pytest.mark.thorough
@pytest.mark.parametrize(
    "line", ["kv get a", "bench put --seconds 0.1 --timeout 0.3", "shell -e stores", "ctl store", "doctor"]
)
async def test_every_command_tells_where_pd_is(server: Server, line: str) -> None:
    ran = await asyncio.to_thread(run, *line.split(), "--pd", f"127.0.0.1:{server.port}")
    assert ran.code
    assert "a store's status port, whose PD is at 127.0.0.1:2379" in ran.out + ran.err


async def test_pd_is_no_stranger(ctl: CtlRig) -> None:
    assert await asyncio.to_thread(describe_stranger, Address("127.0.0.1", ctl.pd.port)) == ""


async def test_another_address_may_be_right(server: Server, ctl: CtlRig) -> None:
    addresses = f"127.0.0.1:{server.port},127.0.0.1:{ctl.pd.port}"
    ran = await asyncio.to_thread(run, "ctl", "store", "--pd", addresses)
    assert (ran.code, ran.err) == (0, "")


async def test_whether_a_store_is_ready(server: Server) -> None:
    address = f"127.0.0.1:{server.port}"
    ran = await asyncio.to_thread(run, "ctl", "ready", address)
    assert (ran.code, ran.out) == (0, f"{address}: ready\n")
    ran = await asyncio.to_thread(run, "ctl", "ready", "127.0.0.1:1", address, "127.0.0.1:1")
    assert (ran.code, ran.out) == (0, f"{address}: ready\n")
    server.store.conditions["every region has a leader"] = False
    ran = await asyncio.to_thread(run, "ctl", "ready", address)
    assert (ran.code, ran.out) == (1, f"{address}: not ready: some region here has no leader\n")
    ran = run("ctl", "ready", "127.0.0.1:1")
    assert (ran.code, ran.out.partition(" [")[0]) == (1, "127.0.0.1:1: no answer:")


async def test_options_before_the_command(ctl: CtlRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLAREDB_URL", "127.0.0.1:1")
    address = f"127.0.0.1:{ctl.pd.port}"
    for line in ("ctl store", "ctl -o json store"):
        ran = await asyncio.to_thread(run, "--pd", address, *line.split())
        assert (ran.code, ran.err) == (0, ""), line
    assert (await asyncio.to_thread(run, "-o", "json", "--pd", address, "ctl", "ping")).out.startswith("{")
    for command in ("server", "pd", "demo"):
        ran = run("--pd", address, command)
        assert (ran.code, ran.err.partition(";")[0]) == (
            2,
            f"flaredb: {command} takes no --pd before it: leave that out",
        )
