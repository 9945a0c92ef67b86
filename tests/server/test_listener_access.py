"""A port with TLS: who gets in, with which rights, and what the log says of the others."""

import asyncio
import contextlib
import ipaddress
import logging
import ssl

import pytest

from flaredb.model.address import Address
from flaredb.security.dialling import connect
from flaredb.security.rights import AllowLists, Right
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.listener_access import TLS_HANDSHAKE, Networks, Security
from flaredb.server.listening import ConnectionLimits, Listener
from tests.patience import HANG_S
from tests.server.tls_rig import foreign, tls_of

LOCAL: Networks = (ipaddress.ip_network("127.0.0.0/8"),)


class Greeter(asyncio.Protocol):
    """Tells each client its rights."""

    def __init__(self, rights: Right) -> None:
        self._rights = rights

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.write(str(self._rights.value).encode())  # type: ignore[attr-defined]
        transport.close()


class Heard(asyncio.Protocol):
    """Everything that the server says until the connection ends."""

    def __init__(self) -> None:
        self.data = b""
        self.ended = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.write(b"hello")  # type: ignore[attr-defined]

    def data_received(self, data: bytes) -> None:
        self.data += data

    def connection_lost(self, _error: Exception | None) -> None:
        self.ended.set()


async def knock(security: Security, needed: Right, tls: Tls) -> Right | None:
    """The rights of a client with these certificates at a port that needs ``needed``; None: it does not get in."""
    limits = ConnectionLimits(100, "a test", access=security.listener_access(needed))
    listener = Listener(Address("127.0.0.1", 0), limits)
    listener.accept(Greeter, lambda: 0)
    heard = Heard()
    try:
        async with asyncio.timeout(HANG_S):
            try:
                await connect(lambda: heard, Address("127.0.0.1", listener.port), tls)
                await heard.ended.wait()
            except OSError:
                return None
    finally:
        listener.close()
    return Right(int(heard.data)) if heard.data else None


CASES = [
    ("a client", Right.CLIENT, "client.app", Right.CLIENT, ""),
    ("an operator", Right.CLIENT, "client.operator", Right.CLIENT | Right.OPERATOR, ""),
    ("a server", Right.STORE, "node", Right.ALL, ""),
    ("a client at a store's port", Right.STORE, "client.app", None, "does not have the right that this port requires"),
    ("an expired certificate", Right.CLIENT, "client.expired", None, "certificate has expired"),
    ("no certificate", Right.CLIENT, "", None, "it presents no certificate"),
]


@pytest.mark.thorough
@pytest.mark.parametrize(("case", "needed", "name", "rights", "line"), CASES, ids=[row[0] for row in CASES])
async def test_who_gets_in(
    case: str, needed: Right, name: str, rights: Right | None, line: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert await knock(Security(tls_of("node")), needed, tls_of(name)) == rights
    said = " ".join(str(getattr(record, "fields", "")) for record in caplog.records)
    assert line in said
    assert bool(caplog.records) == bool(line)


async def test_a_certificate_of_another_ca(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    assert await knock(Security(tls_of("node")), Right.CLIENT, tls_of("client.app", foreign())) is None


async def test_a_name_that_is_not_listed() -> None:
    security = Security(tls_of("node"), lists=AllowLists(client_common_names=["other"]))
    assert await knock(security, Right.CLIENT, tls_of("client.app")) is None


async def test_plain_connections_are_let_in_by_their_network() -> None:
    tls = tls_of("node")
    elsewhere: Networks = (ipaddress.ip_network("10.0.0.0/8"),)
    assert await knock(Security(tls), Right.CLIENT, NO_TLS) is None
    assert await knock(Security(tls, plain_networks=elsewhere), Right.CLIENT, NO_TLS) is None
    assert await knock(Security(tls, plain_networks=LOCAL), Right.STORE, NO_TLS) == Right.ALL
    assert await knock(Security(tls, plain_client_networks=LOCAL), Right.CLIENT, NO_TLS) == Right.CLIENT
    assert await knock(Security(tls, plain_client_networks=LOCAL), Right.STORE, NO_TLS) is None
    assert await knock(Security(tls, plain_networks=LOCAL), Right.CLIENT, tls_of("client.app")) == Right.CLIENT
    assert await knock(Security(), Right.STORE, NO_TLS) == Right.ALL


async def test_slow_senders_are_let_in_and_half_messages_are_not(caplog: pytest.LogCaptureFixture) -> None:
    security = Security(tls_of("node"))
    listener = Listener(
        Address("127.0.0.1", 0), ConnectionLimits(100, "a test", access=security.listener_access(Right.CLIENT))
    )
    listener.accept(Greeter, lambda: 0)
    context = tls_of("client.app").client_context()
    assert context is not None
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    hello = outgoing.read()
    async with asyncio.timeout(HANG_S):
        reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
        for part in (hello[:3], hello[3:100], hello[100:]):
            writer.write(part)
            await asyncio.sleep(0.01)
        assert (await reader.read(1))[0] == TLS_HANDSHAKE
        writer.close()
        reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
        writer.write(b"\x16\x03\x01\xff\xff")
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read(1) == b""
        writer.close()
    listener.close()
    assert "longer than TLS allows" in str([getattr(record, "fields", "") for record in caplog.records])
