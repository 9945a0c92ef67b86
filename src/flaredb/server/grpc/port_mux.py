"""Serves gRPC and HTTP/1.1 on one port, as PD's clients and tools expect (wire facts 3.10 and 5).

The first bytes of a connection decide: HTTP/2 goes to the gRPC server, HTTP/1.1 to an application that is loaded on the
first request. Connections that begin with anything else, or stay silent, are closed.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from flaredb.model.address import Address
from flaredb.rpc.background import Background
from flaredb.rpc.shielding import shielded
from flaredb.security.rights import Right
from flaredb.server.grpc.server import Http2Protocol, Http2Server
from flaredb.server.listening import ANY_CONNECTIONS, ConnectionLimits, Listener
from flaredb.server.observe.logs import log_event

if TYPE_CHECKING:
    from aiohttp import web

HTTP2_START = b"PRI * HTTP/2.0\r\n"
HTTP_METHODS = (b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS", b"PATCH")
SILENCE_SECONDS_MAX = 10.0
"""How long a connection may take to send its first bytes."""

HTTP_IDLE_SECONDS = 75.0
"""Time that an HTTP connection stays open between requests. aiohttp's default is an hour."""

STOP_SECONDS_MAX = 1.0

log = logging.getLogger(__name__)


class PortMux:
    """Accepts connections and passes each to the server of its protocol. Use it on the event loop's thread only."""

    def __init__(
        self,
        load_http: Callable[[], web.Application],
        *,
        silence_seconds_max: float = SILENCE_SECONDS_MAX,
        connections: ConnectionLimits = ANY_CONNECTIONS,
    ) -> None:
        """``load_http`` is called in a thread, on the first HTTP request."""
        self._grpc: Http2Server | None = None
        self.silence_seconds_max = silence_seconds_max
        self._load_http = load_http
        self._connection_limits = connections
        self._transports: set[asyncio.Transport] = set()
        self._background = Background(log)
        self._http: asyncio.Task[web.Server] | None = None
        self._runner: web.AppRunner | None = None
        self._listener: Listener | None = None

    @property
    def connections(self) -> int:
        """Open connections."""
        http = self._runner.server.connections if self._runner and self._runner.server else ()
        return len(self._transports) + len(http) + (len(self._grpc.protocols) if self._grpc else 0)

    @property
    def port(self) -> int:
        """The port bound. Pre: bound."""
        assert self._listener is not None, "bind() first"
        return self._listener.port

    def bind(self, address: Address, setting: str) -> None:
        """Bind the port. Errors: ConfigError that names address and ``setting`` if that is not possible."""
        self._listener = Listener(address, self._connection_limits, setting)

    def serve(self, grpc: Http2Server | None = None) -> None:
        """Start accepting. HTTP/2 connections go to ``grpc``; without it they are closed. Pre: bound."""
        assert self._listener is not None
        self._grpc = grpc
        self._listener.accept(lambda rights: _NewConnection(self, rights), lambda: self.connections, is_http=True)
        if grpc is not None:
            grpc.watch()

    def stop_accepting(self) -> None:
        """Close the port; open connections continue."""
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    async def stop(self) -> None:
        """Close the port and its connections, except those of gRPC."""
        self.stop_accepting()
        for transport in list(self._transports):
            transport.abort()
        await self._background.stop()
        if self._http is not None:
            self._http.cancel()
            await asyncio.gather(self._http, return_exceptions=True)
        if self._runner is not None:
            await self._runner.cleanup()

    def admit(self, transport: asyncio.Transport) -> None:
        """Count a connection."""
        self._transports.add(transport)

    def forget(self, transport: asyncio.Transport) -> None:
        """Stop counting a connection that is closed or was passed on."""
        self._transports.discard(transport)

    def pass_on(self, start: bytes, transport: asyncio.Transport, connection: _NewConnection) -> None:
        """Pass a connection to the server of its protocol; ``start`` is what was received so far."""
        if not start.startswith(HTTP2_START):
            transport.pause_reading()
            self._background.run("passing on a connection", self._serve_http(start, transport, connection))
            return
        if self._grpc is None:
            transport.abort()
            return
        self.forget(transport)
        _adopt(transport, Http2Protocol(self._grpc, connection.rights, self._connection_limits.access.security), start)

    async def _serve_http(self, start: bytes, transport: asyncio.Transport, connection: _NewConnection) -> None:
        if self._http is None:
            self._http = asyncio.ensure_future(self._load())
        try:
            make = await shielded(self._http)
        except Exception as error:
            log_event(log, logging.ERROR, "the HTTP pages cannot be loaded", error=repr(error))
            self._http = None  # the next request tries again
            transport.abort()
            return
        if connection.is_lost:
            return
        self.forget(transport)
        _adopt(transport, make(), start + connection.take_rest())
        transport.resume_reading()

    async def _load(self) -> web.Server:
        """Load the HTTP library, which takes 0.2 s, and the application."""
        self._runner = runner = await asyncio.get_running_loop().run_in_executor(None, self._make_runner)
        await runner.setup()
        assert runner.server is not None, "set up"
        return runner.server

    def _make_runner(self) -> web.AppRunner:
        from aiohttp import web

        return web.AppRunner(
            self._load_http(),
            access_log=None,
            handle_signals=False,
            shutdown_timeout=STOP_SECONDS_MAX,
            keepalive_timeout=HTTP_IDLE_SECONDS,
        )


def _adopt(transport: asyncio.Transport, protocol: asyncio.Protocol, start: bytes) -> None:
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    protocol.data_received(start)


class _NewConnection(asyncio.Protocol):
    """A connection whose protocol is not known yet."""

    def __init__(self, mux: PortMux, rights: Right) -> None:
        self._mux = mux
        self.rights = rights
        self._start = b""
        self._is_decided = False
        self.is_lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have asyncio's interface without its classes.
        self._transport = cast(asyncio.Transport, transport)
        self._mux.admit(self._transport)
        loop = asyncio.get_running_loop()
        self._first_bytes_timer = loop.call_later(self._mux.silence_seconds_max, self._transport.abort)

    def data_received(self, data: bytes) -> None:
        self._start += data
        if self._is_decided:
            return
        speaks = speaks_http(self._start)
        if speaks is None:
            return
        self._is_decided = True
        self._first_bytes_timer.cancel()
        if not speaks:
            self._transport.abort()
            return
        start, self._start = self._start, b""
        self._mux.pass_on(start, self._transport, self)

    def take_rest(self) -> bytes:
        """Return the bytes that arrived although reading was paused."""
        rest, self._start = self._start, b""
        return rest

    def connection_lost(self, _error: Exception | None) -> None:
        self.is_lost = True
        self._mux.forget(self._transport)
        if not self._is_decided:
            self._first_bytes_timer.cancel()


def speaks_http(start: bytes) -> bool | None:
    """Whether a connection that begins with ``start`` speaks HTTP/1.1 or HTTP/2; None if more bytes are needed."""
    if start[: len(HTTP2_START)] == HTTP2_START[: len(start)]:
        return True if len(start) >= len(HTTP2_START) else None
    for method in HTTP_METHODS:
        wanted = method + b" /"
        if start[: len(wanted)] == wanted[: len(start)]:
            return True if len(start) >= len(wanted) else None
    return False
