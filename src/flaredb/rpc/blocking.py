"""Unary gRPC calls on a blocking socket, for code that may have neither an event loop nor threads."""

import socket
import ssl
import time
from contextlib import suppress
from typing import Any

from flaredb.model.address import Address
from flaredb.rpc.connection import GREETING, Connection, Stream
from flaredb.rpc.errors import RpcError
from flaredb.rpc.heads import request_head
from flaredb.security.tls import Tls
from flaredb.wire.http2 import ConnectionFault, Status
from flaredb.wire.services import Method


class BlockingChannel:
    """Calls to host:port, one at a time."""

    def __init__(self, address: str, tls: Tls) -> None:
        self._address = address
        self._tls = tls
        self._dialled: tuple[socket.socket, Connection] | None = None

    def close(self) -> None:
        """End the connection. The next call makes another."""
        dialled, self._dialled = self._dialled, None
        if dialled is not None:
            dialled[0].close()

    def call(self, method: Method, request: Any, timeout_s: float) -> Any:
        """Send a request, and return the response. Errors: RpcError."""
        due_s = time.monotonic() + timeout_s
        responses: list[bytes] = []
        errors: list[RpcError | None] = []
        stream = Stream(
            request_head(self._address, bool(self._tls), method.path, (), timeout_s), responses.append, errors.append
        )
        stream.send(request.SerializeToString(), is_last=True)
        try:
            sock, connection = self._connected(due_s)
            sock.settimeout(timeout_s)
            connection.open(stream)
            while not errors:
                _receive(sock, connection, due_s)
        except (OSError, ValueError, ConnectionFault) as error:
            code = Status.DEADLINE_EXCEEDED if isinstance(error, TimeoutError) else Status.UNAVAILABLE
            raise RpcError(code, str(error)) from error
        finally:
            if not errors:
                self.close()
        if errors[0] is not None or len(responses) != 1:
            raise errors[0] or RpcError(Status.INTERNAL, "the call has not exactly one response")
        return method.response.FromString(responses[0])

    def _connected(self, due_s: float) -> tuple[socket.socket, Connection]:
        if self._dialled is not None:
            sock, connection = self._dialled
            sock.settimeout(0)
            with suppress(OSError, ConnectionFault):  # the server may have closed it since the last call
                try:
                    while data := sock.recv(65_536):
                        connection.receive(data)
                except BlockingIOError, ssl.SSLWantReadError:
                    if not connection.is_draining:
                        return self._dialled
            self.close()
        address, context = Address.parse(self._address), self._tls.grpc_context()
        sock = socket.create_connection(address, max(due_s - time.monotonic(), 0.001))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context is not None:
            sock = context.wrap_socket(sock, server_hostname=address.host)
        connection = Connection(sock.sendall, lambda: None)
        self._dialled = sock, connection
        sock.sendall(GREETING)
        while not connection.is_ready:
            _receive(sock, connection, due_s)
        return self._dialled


def _receive(sock: socket.socket, connection: Connection, due_s: float) -> None:
    sock.settimeout(max(due_s - time.monotonic(), 0.001))
    if not (data := sock.recv(65_536)):
        raise ConnectionResetError("the server closed the connection")
    connection.receive(data)
