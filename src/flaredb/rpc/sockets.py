"""A connection on a socket: dialling, TLS, reading and writing, and pings.

Of the event loop it needs only timers, ``getaddrinfo`` and callbacks for file descriptors. So it works on asyncio's
loops, on uvloop, and on the synchronous client's (client/runtime/poll_loop.py).
"""

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from flaredb.model.address import Address
from flaredb.model.outcomes import OUT_OF_MEMORY
from flaredb.rpc import tcp
from flaredb.rpc.connection import GREETING, Connection
from flaredb.rpc.descriptors import close_own, own
from flaredb.rpc.shielding import shielded
from flaredb.wire.http2 import ConnectionFault, Status

UNIX = "unix:"
CONNECT_S = 1.5
"""Time for one IP address to accept. Dialling again finds a server sooner than TCP's own, growing pauses."""

HANDSHAKE_S = 5.0
"""Time for TLS and the server's settings."""

PING_AFTER_S = 10.0
"""Silence after which the server is pinged. Only during calls: TiKV's PD closes connections that ping more."""

PING_TIMEOUT_S = 3.0
NO_SIGNAL = getattr(socket, "MSG_NOSIGNAL", 0)
READ_BYTES = 65_536
READS_MAX = 16
"""Reads in a row, before other connections get a turn."""


class HandshakeFailed(ConnectionError):
    """The server has accepted the connection, and closed it before it was ready."""


class _NoLoop:
    """Stands in for the event loop of a transport that has left it. What would wait for the loop is left undone."""

    def call_soon(self, *_arguments: object) -> None:
        pass

    add_writer = remove_reader = remove_writer = call_soon


class SocketTransport:
    """One socket and the HTTP/2 connection on it."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext | None, host: str) -> None:
        """``sock`` is connected and non-blocking."""
        self.connection = Connection(self._write if context is None else self._encrypt, self._on_change)
        self.ready: asyncio.Future[OSError | None] = asyncio.get_running_loop().create_future()
        """Gets None when calls can begin, or the reason why they cannot."""

        self.on_closed: Callable[[SocketTransport], None] = lambda _transport: None
        self.on_handshake: Callable[[], None] = lambda: None
        """Called when TLS is established."""

        self.connection.backlog_bytes = lambda: len(self._unsent) + tcp.unacknowledged_bytes(sock)
        self._reads = 0
        self._loop: Any = asyncio.get_running_loop()
        self.socket = sock
        self._fd = sock.fileno()
        self._unsent = bytearray()
        self._is_closed = False
        self._has_heard = False
        self._has_pinged = False
        self._quiet_checks = 0
        self._timer = self._loop.call_later(HANDSHAKE_S, self._check)
        self._tls: ssl.SSLObject | None = None
        self._is_shaking = context is not None
        self._loop.add_reader(self._fd, self.read)
        if context is None:
            self._write(GREETING)
        else:
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
            self._decrypt(b"")

    def close(self, why: str, code: Status = Status.UNAVAILABLE, error: OSError | None = None) -> None:
        """Close the socket at once. Calls under way end with ``code``."""
        if self._is_closed:
            return
        self._is_closed = True
        self._timer.cancel()
        if self.socket.fileno() >= 0:  # else it is the parent's (descriptors.py)
            self._loop.remove_reader(self._fd)
            self._loop.remove_writer(self._fd)
            close_own(self.socket)
        if not self.ready.done():
            self.ready.set_result(error or HandshakeFailed(why))
        self.on_closed(self)
        farewell = self.connection.farewell
        self.connection.end(code, f"{why} ({farewell})" if farewell else why)

    def leave_loop(self) -> None:
        """From now on its user calls ``read``, notices silence, and sends only what fits into the socket."""
        self._timer.cancel()
        self._loop.remove_reader(self._fd)
        self._loop.remove_writer(self._fd)
        self._loop, self.on_closed = _NoLoop(), lambda _transport: None

    def traffic(self) -> tuple[int, int]:
        """Two counts: one changes when bytes arrive, the other when bytes reach the server's machine."""
        received, delivered = tcp.segments(self.socket)
        return received + self._reads, delivered + self.connection.written_bytes - self.connection.backlog_bytes()

    def _on_change(self) -> None:
        if self.connection.is_spent:
            self.close("the connection has ended")
        elif not self.ready.done():
            self._timer.cancel()
            self._timer = self._loop.call_later(PING_AFTER_S / 4, self._check)
            self.ready.set_result(None)

    def read(self) -> None:
        """Take what has arrived, without waiting."""
        reads = READS_MAX
        while reads and not self._is_closed:
            try:
                data = self.socket.recv(READ_BYTES)
            except BlockingIOError:
                return
            except MemoryError:
                self.close(OUT_OF_MEMORY)
                return
            except OSError as error:
                if error.errno is None:
                    raise  # a signal handler's TimeoutError
                self.close(f"the connection broke: {error.strerror}")
                return
            if not data:
                self.close("the server closed the connection")
                return
            self._has_heard = True
            self._reads += 1
            try:
                if self._tls is None:
                    self.connection.receive(data)
                else:
                    self._decrypt(data)
            except ConnectionFault as fault:
                self.close(f"the server breaks the protocol: {fault.text}")
            except MemoryError:
                self.close(OUT_OF_MEMORY)
            except BaseException:
                # What was read is lost, so the connection cannot go on.
                self._loop.call_soon(self.close, "a response could not be processed")
                self._loop.remove_reader(self._fd)
                raise
            reads = reads - 1 if len(data) == READ_BYTES else 0

    def _decrypt(self, data: bytes) -> None:
        tls = self._tls
        assert tls is not None
        self._incoming.write(data)
        plain, failure, has_ended = [], None, False
        try:
            if self._is_shaking:
                tls.do_handshake()
                self._is_shaking = False
                tls.write(GREETING)
                self.on_handshake()
            while not has_ended and (self._incoming.pending or tls.pending()):
                plain.append(tls.read(READ_BYTES))
                has_ended = not plain[-1]
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            failure = error
        if self._outgoing.pending:
            self._write(self._outgoing.read())
        if plain:
            self.connection.receive(b"".join(plain))
        if isinstance(failure, ssl.SSLCertVerificationError):
            self.close(str(failure), error=failure)
        elif failure is not None or has_ended:
            self.close(f"TLS failed: {failure.reason}" if failure else "the server closed the connection")

    def _encrypt(self, data: bytes) -> None:
        assert self._tls is not None
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self._loop.call_soon(self.close, f"TLS failed: {error.reason}")
        else:
            self._write(self._outgoing.read())

    def _write(self, data: bytes) -> None:
        self.connection.written_bytes += len(data)
        if self._unsent:
            self._unsent += data
        elif (count := self._send(data)) < len(data):
            self._unsent += memoryview(data)[count:]
            self.connection.is_blocked = True
            self._loop.add_writer(self._fd, self._write_on)

    def _write_on(self) -> None:
        count = self._send(self._unsent)
        self._has_heard |= count > 0  # the server takes bytes, and a ping may wait behind them
        del self._unsent[:count]
        if not self._unsent and not self._is_closed:
            self._loop.remove_writer(self._fd)
            try:
                self.connection.unblock()
            except MemoryError:  # frames may be lost
                self.close(OUT_OF_MEMORY)

    def _send(self, data: bytes | bytearray) -> int:
        """How many bytes are done with. A broken connection is closed later, after its last responses were read."""
        try:
            return self.socket.send(data, NO_SIGNAL)
        except BlockingIOError:
            return 0
        except OSError as error:
            if error.errno is None:
                raise
            self._loop.call_soon(self._break, f"the connection broke: {error.strerror}")
            return len(data)

    def _break(self, why: str) -> None:
        self.read()
        self.close(why)

    def _check(self) -> None:
        """Close a connection that stays silent during calls."""
        self.read()  # the event loop may have been blocked
        if self._is_closed:
            return
        has_heard, self._has_heard = self._has_heard, False
        if not has_heard and not self.connection.is_ready:
            self.close("", error=TimeoutError(errno.ETIMEDOUT, "no response to a new connection"))
        elif not has_heard and self._has_pinged:
            self.close("the server does not answer pings")
        else:
            self._quiet_checks = 0 if has_heard or not self.connection.streams else self._quiet_checks + 1
            self._has_pinged = self._quiet_checks >= 4
            if self._has_pinged:
                self.connection.ping()
            self._timer = self._loop.call_later(PING_TIMEOUT_S if self._has_pinged else PING_AFTER_S / 4, self._check)


async def dial(
    address: str, context: ssl.SSLContext | None, on_progress: Callable[[], None] = lambda: None
) -> SocketTransport:
    """A connection to host:port or unix:PATH that is ready for calls. A name is resolved anew. Errors: OSError.

    ``on_progress`` is called after the handshake of TCP, and after that of TLS.
    """
    host, targets = await _resolve(address)
    errors: list[OSError] = []
    for family, target in targets:
        try:
            sock = await _connect(family, target)
        except OSError as error:
            errors.append(error)
            continue
        transport = SocketTransport(sock, context, host)
        transport.on_handshake = on_progress
        on_progress()
        if (failure := await _failure_of(transport)) is None:
            return transport
        errors.insert(0, failure)
    # A name may also have addresses of a family that this machine lacks: their errors say least.
    raise min(errors, key=lambda error: error.errno in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH))


async def greet(sock: socket.socket) -> SocketTransport:
    """Like ``dial``, on a socket that is connected, and needs no TLS."""
    transport = SocketTransport(sock, None, "")
    if (failure := await _failure_of(transport)) is not None:
        raise failure
    return transport


async def _failure_of(transport: SocketTransport) -> OSError | None:
    try:
        return await transport.ready
    except BaseException:
        transport.close("dialling was given up")
        raise


async def _resolve(address: str) -> tuple[str, list[tuple[int, Any]]]:
    """The name that the server's certificate must have, and the socket addresses with their families."""
    if address.startswith(UNIX):
        return "localhost", [(socket.AF_UNIX, address.removeprefix(UNIX))]
    try:
        host, port = Address.parse(address)
        for family in (socket.AF_INET, socket.AF_INET6):
            with suppress(OSError):
                socket.inet_pton(family, host)
                return host, [(family, (host, port))]
        name = host.encode()
    except ValueError as error:
        raise socket.gaierror(socket.EAI_NONAME, str(error)) from error
    lookup = asyncio.ensure_future(asyncio.get_running_loop().getaddrinfo(name, port, type=socket.SOCK_STREAM))
    found = await shielded(lookup)  # uvloop logs the failure of a lookup that was cancelled
    return host, [(family, target) for family, _, _, _, target in found]


async def _connect(family: int, target: Any) -> socket.socket:
    loop = asyncio.get_running_loop()
    sock = own(socket.socket(family, socket.SOCK_STREAM))
    try:
        if family in (socket.AF_INET, socket.AF_INET6):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            tcp.limit_unsent(sock)
        code = sock.connect_ex(target)
        if code in (errno.EINPROGRESS, errno.EINTR, errno.EWOULDBLOCK):
            await _until_writable(loop, sock)
            code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if not code:
            try:
                is_itself = sock.getpeername() == sock.getsockname()  # TCP allows that on a free local port
                code = errno.ECONNREFUSED if is_itself else 0
            except OSError:
                code = errno.ETIMEDOUT
        if code:
            raise OSError(code, os.strerror(code))
    except BaseException:
        close_own(sock)
        raise
    return sock


async def _until_writable(loop: asyncio.AbstractEventLoop, sock: socket.socket) -> None:
    """Wait for that, at most CONNECT_S."""
    woken = loop.create_future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    timer = loop.call_later(CONNECT_S, wake)
    loop.add_writer(sock.fileno(), wake)
    try:
        await woken
    finally:
        timer.cancel()
        if sock.fileno() >= 0:
            loop.remove_writer(sock.fileno())
