"""The Unix socket of a directory's port admits exactly the client that TLS would admit with the same key."""

import asyncio
import contextlib
import os
import socket

import pytest

from flaredb.model.address import Address
from flaredb.rpc.descriptors import close_own
from flaredb.rpc.local_socket import IS_SUPPORTED, LocalSocket, connect_locally
from flaredb.security.rights import Caller, Owner, Right
from flaredb.security.tls import NO_TLS
from flaredb.server.listener_access import LocalClient, Security
from flaredb.server.listening import ConnectionLimits, Listener
from tests.patience import HANG_S
from tests.server.tls_rig import foreign, tls_of

pytestmark = pytest.mark.skipif(not IS_SUPPORTED, reason="only Linux has abstract sockets")


class Port:
    """Greets each client, and notes who it was."""

    def __init__(self, connections_max=10, has_local_socket=True):
        key = tls_of("client.operator").pem()[2]
        self.security = Security(tls_of("node"), local_client=LocalClient(key, Owner("operator")))
        self.seen, self.refused = [], []
        access, refused = self.security.listener_access(Right.CLIENT), lambda: self.refused.append(1)
        limits = ConnectionLimits(connections_max, "a test", 1 << 30, refused, access, has_local_socket)
        self.listener = Listener(Address("127.0.0.1", 0), limits)
        self.listener.accept(lambda rights: Greeter(self, rights), lambda: 0)
        self.address = f"127.0.0.1:{self.listener.port}"
        self.local = LocalSocket.of(key, self.listener.port)

    def close(self):
        self.listener.close()

    def connected(self):
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(self.local.name)
        sock.setblocking(False)
        return sock


class Greeter(asyncio.Protocol):
    def __init__(self, port, rights):
        self._port, self._rights = port, rights

    def connection_made(self, transport):
        security = self._port.security
        self._port.seen.append((self._rights, security.rights_of(transport), security.caller_of(transport)))
        transport.write(b"hello")
        transport.close()


async def heard(sock):
    with sock, contextlib.suppress(ConnectionResetError):
        return await asyncio.wait_for(asyncio.get_running_loop().sock_recv(sock, 100), HANG_S)
    return b""


async def test_the_client_has_the_name_and_the_rights_of_its_certificate():
    with contextlib.closing(Port()) as port:
        assert await heard(connect_locally(port.address, tls_of("client.operator"))) == b"hello"
    rights = Right.CLIENT | Right.OPERATOR
    assert port.seen == [(rights, rights, Caller("operator", "127.0.0.1", False))]
    assert connect_locally(port.address, tls_of("client.operator")) is None


async def test_other_keys_and_other_ports_find_no_socket():
    with contextlib.closing(Port()) as port, contextlib.closing(Port(has_local_socket=False)) as other:
        for tls in (tls_of("client.app"), tls_of("client.app", foreign()), tls_of(""), NO_TLS):
            assert connect_locally(port.address, tls) is None
        assert connect_locally(other.address, tls_of("client.operator")) is None


async def test_the_name_alone_does_not_admit_and_a_password_may_come_in_pieces():
    with contextlib.closing(Port()) as port:
        wrong, slow = port.connected(), port.connected()
        slow.send(port.local.password[:5])
        wrong.send(port.local.name[-32:])
        assert await heard(wrong) == b""
        assert (port.seen, port.refused) == ([], [1])
        slow.send(port.local.password[5:])
        assert await heard(slow) == b"hello"


async def test_neither_side_talks_to_another_user(monkeypatch):
    with contextlib.closing(Port()) as port:
        sock, other_user = connect_locally(port.address, tls_of("client.operator")), os.geteuid() + 1
        monkeypatch.setattr(os, "geteuid", lambda: other_user)
        assert await heard(sock) == b""
        assert connect_locally(port.address, tls_of("client.operator")) is None
        assert not port.seen


async def test_the_limit_of_the_port_counts_its_connections():
    with contextlib.closing(Port(connections_max=1)) as port, port.connected():
        sock = connect_locally(port.address, tls_of("client.operator"))
        assert await heard(sock) == b""
        close_own(sock)
        assert (port.seen, port.refused) == ([], [1])
