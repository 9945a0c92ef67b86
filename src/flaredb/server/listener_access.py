"""Decides about each new connection of a port: with TLS or without, and what the client may do.

The first byte tells TLS from plain text, so both can share a port while a cluster changes to TLS.
"""

import asyncio
import ipaddress
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import field
from functools import lru_cache
from hmac import compare_digest
from typing import Any, NamedTuple, cast

from flaredb.rpc.local_socket import LOOPBACK, PASSWORD_BYTES, LocalSocket, is_same_user
from flaredb.security.rights import AllowLists, Caller, Owner, Right
from flaredb.security.tls import HANDSHAKE_SECONDS, NO_TLS, Tls
from flaredb.server.handshakes import Handshakes
from flaredb.support.lazy_dataclasses import dataclass

MakeProtocol = Callable[[Right], asyncio.BaseProtocol]
"""Makes the protocol of a connection whose client has these rights."""

Networks = Sequence[ipaddress.IPv4Network | ipaddress.IPv6Network]
TLS_HANDSHAKE = 0x16
"""First byte of a TLS connection. Neither HTTP nor the stores' protocol begins with it."""

_RECORD_HEAD_BYTES = 5
_RECORD_BYTES_MAX = _RECORD_HEAD_BYTES + 16 * 1024
"""The longest record that TLS allows in plain text."""

_ALERTS = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it presents no certificate",
    "CERTIFICATE_VERIFY_FAILED": "its certificate is refused",
    "TLSV1_ALERT_UNKNOWN_CA": "it does not accept this process's certificate: it trusts a different CA",
    "TLSV1_ALERT_CERTIFICATE_EXPIRED": "it finds this process's certificate expired",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it finds this process's certificate expired",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it refuses this process's certificate",
}


class Refused(Exception):
    """The connection is refused. The text says why, for the log: the client sees only a closed connection."""


class LocalClient(NamedTuple):
    """The client that may connect by a Unix socket, without TLS (rpc/local_socket.py)."""

    key: bytes
    """The content of its key file."""

    owner: Owner
    """Whom its certificate names."""


@dataclass(frozen=True, slots=True)
class Security:
    """How a process recognises others. Without certificates, every connection has every right."""

    tls: Tls = NO_TLS
    """For accepting connections."""

    outgoing: Tls = NO_TLS
    """For connecting to other processes."""

    lists: AllowLists = AllowLists()
    plain_networks: Networks = ()
    """Connections from there need no TLS, and have every right."""

    plain_client_networks: Networks = ()
    """Connections from there need no TLS, and have a client's rights."""

    handshakes: Handshakes = field(default_factory=Handshakes)
    local_client: LocalClient | None = None

    def listener_access(self, needed: Right) -> ListenerAccess:
        """The access rule of a listener that is for clients with any of the rights ``needed``."""
        return ListenerAccess(self, needed)

    def rights_of(self, transport: asyncio.BaseTransport) -> Right:
        """The rights of the client of an accepted connection."""
        if not self.tls:
            return Right.ALL
        if (owner := self._owner_of(transport)) is not None:
            return self.lists.rights_of(owner)
        return self.rights_without_tls(transport.get_extra_info("peername"))

    def caller_of(self, transport: asyncio.BaseTransport) -> Caller:
        """Who the client of an accepted connection is."""
        owner, peername = self._owner_of(transport), transport.get_extra_info("peername")
        host = LOOPBACK if self._is_local(transport) else str(peername[0]) if peername else ""
        is_gone = owner is None and not peername
        is_client = bool(self.tls) and (is_gone or self.rights_of(transport) in Right.CLIENT)
        return Caller("" if owner is None else owner.name or next(iter(owner.alternative_names), ""), host, is_client)

    def _owner_of(self, transport: asyncio.BaseTransport) -> Owner | None:
        """None if the client has not shown who it is."""
        if self.local_client is not None and self._is_local(transport):
            return self.local_client.owner
        connection = transport.get_extra_info("ssl_object")
        return None if connection is None else _owner(connection)

    def _is_local(self, transport: asyncio.BaseTransport) -> bool:
        sock = None if self.local_client is None else transport.get_extra_info("socket")
        return sock is not None and sock.family == socket.AF_UNIX

    def rights_without_tls(self, peername: Any) -> Right:
        """The rights of a connection without TLS from this socket address."""
        if not self.tls:
            return Right.ALL
        host = ipaddress.ip_address(str(peername[0]).partition("%")[0])
        if isinstance(host, ipaddress.IPv6Address) and host.ipv4_mapped:
            host = host.ipv4_mapped
        if any(host in network for network in self.plain_networks):
            return Right.ALL
        return Right.CLIENT if any(host in network for network in self.plain_client_networks) else Right.NONE


@dataclass(frozen=True, slots=True)
class ListenerAccess:
    """Decides which connections a listener accepts."""

    security: Security
    needed: Right

    async def let_in(
        self, connection: socket.socket, peername: Any, make_protocol: MakeProtocol, local: LocalSocket | None = None
    ) -> None:
        """Connect an accepted socket to its protocol. ``local``: the Unix socket at which it was accepted.

        Errors: Refused, after which the connection is closed; OSError if the client is gone.
        """
        loop = asyncio.get_running_loop()
        security = self.security
        if not security.tls:
            await loop.connect_accepted_socket(lambda: make_protocol(Right.ALL), connection)
            return
        address = str(peername[0])
        try:
            with security.handshakes.entered(address):
                async with asyncio.timeout(HANDSHAKE_SECONDS):
                    if local is not None:
                        await _check_password(connection, local)
                    has_tls = local is None and await _speaks_tls(connection)
                    if has_tls:
                        await security.handshakes.wait_for_budget(address)
                if has_tls:
                    entering = _Entering(self, make_protocol)
                    await loop.connect_accepted_socket(
                        lambda: entering,
                        connection,
                        ssl=security.tls.server_context(),
                        ssl_handshake_timeout=HANDSHAKE_SECONDS,
                    )
                    if entering.refused is not None:
                        raise entering.refused
                    return
            if local is not None and security.local_client is not None:
                rights = security.lists.rights_of(security.local_client.owner)
            else:
                rights = security.rights_without_tls(peername)
            if not rights:
                raise Refused("it does not use TLS, which this port requires")
            self.check(rights)
            await loop.connect_accepted_socket(lambda: make_protocol(rights), connection)
        except BaseException as error:  # also when the port is closed meanwhile
            connection.close()
            if isinstance(error, ssl.SSLError):
                raise Refused(_explain(error)) from error
            if isinstance(error, TimeoutError):
                raise Refused(f"its handshake was not finished within {HANDSHAKE_SECONDS:g} s") from error
            if isinstance(error, asyncio.CancelledError) and security.handshakes.was_evicted():
                raise Refused("too many handshakes are in progress") from error
            raise

    def check(self, rights: Right) -> None:
        """Errors: Refused if these rights do not open this port."""
        if not rights & self.needed:
            needed = " or ".join(right.name or "" for right in self.needed).lower()
            raise Refused(f"its certificate does not have the right that this port requires: {needed}")


NO_SECURITY = Security()
OPEN = ListenerAccess(NO_SECURITY, Right.ALL)
"""The access rule of the listeners of a process without TLS."""


class _Entering(asyncio.Protocol):
    """A connection whose handshake has just ended. It gets its real protocol if its certificate has the right names."""

    def __init__(self, access: ListenerAccess, make_protocol: MakeProtocol) -> None:
        self.refused: Refused | None = None
        self._access = access
        self._make_protocol = make_protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        rights = self._access.security.rights_of(transport)
        try:
            self._access.check(rights)
        except Refused as refused:
            self.refused = refused
            # No isinstance: uvloop's transports do not inherit asyncio's.
            cast(asyncio.Transport, transport).abort()
            return
        protocol = self._make_protocol(rights)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


def _explain(error: ssl.SSLError) -> str:
    detail = getattr(error, "verify_message", "") or error.reason or str(error)
    return f"{_ALERTS.get(error.reason or '', 'the handshake failed')} ({detail})"


_known_owners: dict[bytes, Owner] = {}


def know_owner(certificate: bytes, owner: Owner) -> None:
    """Say whom a certificate names that this process has had made, so that it need not be read."""
    _known_owners[certificate] = owner


def _owner(connection: Any) -> Owner:
    certificate = connection.getpeercert(True)
    return _known_owners.get(certificate) or _read_owner(certificate)


@lru_cache(maxsize=256)
def _read_owner(certificate: bytes) -> Owner:
    from flaredb.security.certificates import facts_of_der  # loads slowly, and plain processes do not need it

    facts = facts_of_der(certificate)
    return Owner(facts.name, facts.alternative_names, facts.may_serve)


async def _check_password(connection: socket.socket, local: LocalSocket) -> None:
    """Errors: Refused; ConnectionResetError if the client has closed the connection."""
    if not is_same_user(connection):
        raise Refused("it comes from another user")
    given = b""
    while len(given) < PASSWORD_BYTES:
        try:
            if not (data := connection.recv(PASSWORD_BYTES - len(given))):
                raise ConnectionResetError
            given += data
        except BlockingIOError:
            await _until_readable(connection)
    if not compare_digest(given, local.password):
        raise Refused("it does not have the key of the directory's clients")


async def _speaks_tls(connection: socket.socket) -> bool:
    """True if the client speaks TLS. Waits for the first byte, and with TLS for the client's whole first message.

    So a client that sends nothing, or half a message, costs no more than a socket. The bytes stay in the socket.
    Errors: ConnectionResetError if the client has closed the connection; Refused.
    """
    wait_s = 0.002
    while True:
        try:
            data = connection.recv(_RECORD_BYTES_MAX, socket.MSG_PEEK)
        except BlockingIOError:
            await _until_readable(connection)
            continue
        if not data:
            raise ConnectionResetError
        if data[0] != TLS_HANDSHAKE:
            return False
        if len(data) >= _RECORD_HEAD_BYTES:
            size = _RECORD_HEAD_BYTES + int.from_bytes(data[3:_RECORD_HEAD_BYTES])
            if size > _RECORD_BYTES_MAX:
                raise Refused("its first message is longer than TLS allows")
            if size <= len(data):
                return True
        # The socket is readable all the time now.
        await asyncio.sleep(wait_s)
        wait_s = min(wait_s * 2, 0.5)


async def _until_readable(connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    readable = loop.create_future()
    loop.add_reader(connection, _wake, readable)
    try:
        await readable
    finally:
        loop.remove_reader(connection)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
