"""The gRPC server: sockets and clocks around the pure connections.

All calls in one read of a socket reach the store as one input. All responses made in one round of the event loop leave
in one write per connection.
"""

import asyncio
import logging
import math
import os
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from flaredb.model.address import Address
from flaredb.rpc.tcp import limit_unsent, round_trip_us
from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route
from flaredb.server.grpc.connection import Connection
from flaredb.server.grpc.dispatch import Dispatcher
from flaredb.server.grpc.frames import ErrorCode
from flaredb.server.grpc.limits import Held, Limits
from flaredb.server.listener_access import NO_SECURITY, Security
from flaredb.server.listening import ANY_CONNECTIONS, ConnectionLimits, Listener

_ABORT_SECONDS = 5.0
"""Time for a client to read the last bytes of a closing connection."""

log = logging.getLogger(__name__)


class Http2Protocol(asyncio.Protocol):
    """One socket. An error ends this connection only."""

    def __init__(self, server: Http2Server, rights: Right = Right.ALL, security: Security = NO_SECURITY) -> None:
        """``rights`` are those of the client. ``security`` tells who it is."""
        self._security = security
        self._server = server
        self._loop = server.loop
        self._limits = server.limits
        self._is_dirty = True  # until there is a socket to write to
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        self._is_closing = False
        self._is_reading = True
        self._is_writing_paused = False
        self._asked_s = 0.0
        self.connection = Connection(server.routes_for(rights), server.limits, self._on_output, server.held)
        self._moved = (0, 0)
        self._moved_s = self._loop.time()
        self._dispatcher = Dispatcher(self.connection, server.limits.unsent_bytes_max)

    # ------------------------------------------------------------ asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport: asyncio.Transport = transport  # type: ignore[assignment]
        self._transport.set_write_buffer_limits(high=self._limits.write_buffer_bytes_max)
        self.connection.caller = self._security.caller_of(transport)
        self.connection.description = self.connection.caller.described()
        self._socket = transport.get_extra_info("socket")
        limit_unsent(self._socket)
        self.connection.round_trip_us = partial(round_trip_us, self._socket)
        self._server.protocols[self] = None
        self._handshake = self._loop.call_later(self._limits.handshake_seconds, self._on_handshake_time)
        self.flush()

    def data_received(self, data: bytes) -> None:
        connection = self.connection
        self._is_dirty = True
        try:
            connection.receive(data, self._loop.time())
            self._dispatcher.dispatch()
            self._server.submit_gathered()
        except Exception:
            self._on_error()
        self.flush()
        if connection.earliest_s < self._timer_s:
            self._set_timer()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        self._is_closing = True
        self._is_dirty = True
        self._handshake.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._server.protocols.pop(self, None)
        self.connection.lose()
        self._perform()
        self.connection.take_output()

    def pause_writing(self) -> None:
        self._is_writing_paused = True
        self.connection.pause_writing()

    def resume_writing(self) -> None:
        self._is_writing_paused = False
        self.connection.resume_writing()
        if not self._is_reading and not self._is_closing:
            self._is_reading = True
            self._transport.resume_reading()
        self._perform()

    # ------------------------------------------------------------ the server's side

    def flush(self) -> None:
        """Write pending output. If there is more to produce, others get a turn first."""
        self._is_dirty = True
        connection = self.connection
        if connection.has_output and not self._is_closing:
            self._transport.write(connection.take_output())
            if connection.unsent_bytes and not self._is_writing_paused:
                self._loop.call_soon(self._go_on)
        self._is_dirty = False
        if self._is_writing_paused and self._is_reading and not self._is_closing:
            if self._transport.get_write_buffer_size() > self._limits.unread_buffer_bytes_max:
                self._is_reading = False
                self._transport.pause_reading()
        if connection.is_closed or (connection.is_leaving and not connection.streams):
            self._close()

    def leave(self) -> None:
        """Send GOAWAY; close once all open calls are answered."""
        self.connection.leave()
        self.flush()

    def abort(self) -> None:
        """Close now."""
        self.connection.close(ErrorCode.NO_ERROR)
        self._perform()
        self.flush()

    def cut_off(self) -> None:
        """End the connection without the event loop, which later finds it closed."""
        with suppress(OSError), socket.socket(fileno=os.dup(self._socket.fileno())) as same:
            same.shutdown(socket.SHUT_RDWR)

    def check_alive(self, now_s: float) -> None:
        """Send a PING to a silent client; disconnect one that does not respond or keeps memory in use."""
        if not self.connection.is_greeted:
            return
        if self._is_stuck(now_s):
            log.warning("a client is cut off that takes no answers, or sends no more of its messages")
            self._transport.abort()
            return
        heard_s = self.connection.heard_s
        if now_s - heard_s < self._limits.silence_seconds:
            return
        if heard_s >= self._asked_s:
            self._asked_s = now_s
            self.connection.ping()
        elif now_s - self._asked_s > self._limits.ping_seconds:
            self._transport.abort()

    def _is_stuck(self, now_s: float) -> bool:
        """True if this client has made no progress for long while it holds memory that is scarce."""
        connection, held, limits = self.connection, self._server.held, self._limits
        moved = (connection.sent_frames, connection.part_bytes)
        if moved != self._moved or not (connection.unsent_bytes or connection.part_bytes):
            self._moved, self._moved_s = moved, now_s
        is_needed = (connection.unsent_bytes > 0 and held.unsent_bytes * 2 > limits.all_unsent_bytes_max) or (
            connection.part_bytes > 0 and held.part_bytes * 2 > limits.all_parts_bytes_max
        )
        return is_needed and now_s - self._moved_s > limits.stuck_seconds

    # ------------------------------------------------------------ inside

    def _go_on(self) -> None:
        """Continue long responses after other connections had a turn."""
        self.connection.pump()
        self._perform()

    def _on_output(self) -> None:
        if not self._is_dirty:
            self._is_dirty = True
            self._server.flush_soon(self)

    def _perform(self) -> None:
        try:
            self._dispatcher.dispatch()
            self._server.submit_gathered()
        except Exception:
            self._on_error()

    def _on_error(self) -> None:
        log.exception("a connection of the gRPC port ends by an error of the server")
        self.connection.close(ErrorCode.INTERNAL_ERROR)
        self.connection.events.clear()

    def _on_handshake_time(self) -> None:
        if not self.connection.is_greeted:
            self.abort()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = self.connection.earliest_s
        delay_s = max(self._timer_s - self._loop.time(), self._limits.deadline_check_seconds)
        self._timer = self._loop.call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_s = math.inf
        self.connection.expire(self._loop.time())
        self._perform()
        if self.connection.earliest_s < math.inf and not self._is_closing:
            self._set_timer()

    def _close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._transport.close()
            self._loop.call_later(_ABORT_SECONDS, self._transport.abort)


class Http2Server:
    """Serves routes on one port; owns its connections."""

    def __init__(
        self,
        routes: Mapping[str, Route],
        submit_gathered: Callable[[], None] = lambda: None,
        limits: Limits | None = None,
        connections: ConnectionLimits = ANY_CONNECTIONS,
    ) -> None:
        """``routes`` is keyed by path. ``submit_gathered`` is called after each batch of calls."""
        self._routes = {path.encode(): route for path, route in routes.items()}
        self._routes_by_rights = {Right.ALL: self._routes}
        self.submit_gathered = submit_gathered
        self.limits = limits or Limits()
        self.held = Held()
        self.loop = asyncio.get_running_loop()
        self.protocols: dict[Http2Protocol, None] = {}
        self._dirty: list[Http2Protocol] = []
        self._is_flush_planned = False
        self._connection_limits = connections
        self._listener: Listener | None = None
        self._check_timer: asyncio.TimerHandle | None = None

    def start(self, host: str, port: int, setting: str = "the port") -> int:
        """Listen, and return the port. Errors: ConfigError that names ``setting`` if the address cannot be bound."""
        self._listener = listener = Listener(Address(host, port), self._connection_limits, setting)
        security = self._connection_limits.access.security
        listener.accept(lambda rights: Http2Protocol(self, rights, security), lambda: len(self.protocols), is_http=True)
        self.watch()
        return listener.port

    def routes_for(self, rights: Right) -> Mapping[bytes, Route]:
        """The routes as a client with these rights gets them."""
        routes = self._routes_by_rights.get(rights)
        if routes is None:
            routes = {path: route.for_rights(rights) for path, route in self._routes.items()}
            self._routes_by_rights[rights] = routes
        return routes

    def watch(self) -> None:
        """Start the periodic check for silent connections."""
        self._check_connections()

    async def stop(self, grace_s: float) -> None:
        """Refuse new calls, let open ones finish for up to ``grace_s``, then close all connections."""
        if self._listener is not None:
            self._listener.close()
        if self._check_timer is not None:
            self._check_timer.cancel()
        for protocol in list(self.protocols):
            protocol.leave()
        give_up_at = self.loop.time() + grace_s
        while self.protocols and self.loop.time() < give_up_at:
            await asyncio.sleep(0.01)
        for protocol in list(self.protocols):
            protocol.abort()
        for _ in range(100):
            if not self.protocols:
                return
            await asyncio.sleep(0.01)
        for protocol in list(self.protocols):
            protocol._transport.abort()

    def cut_off_clients(self) -> None:
        """End all connections from another thread, while the event loop is blocked. Clients see what they would if the
        process had died."""
        for protocol in list(self.protocols):
            protocol.cut_off()
        if self._listener is not None:
            self._listener.turn_away()

    def flush_soon(self, protocol: Http2Protocol) -> None:
        """Flush this connection at the end of this round of the event loop, unless ``flush`` is called first."""
        self._dirty.append(protocol)
        if not self._is_flush_planned:
            self._is_flush_planned = True
            self.loop.call_soon(self._on_round_over)

    def flush(self) -> None:
        """Flush all pending output now. Call this after the last response of a step; otherwise output waits until the
        event loop has polled its sockets."""
        dirty, self._dirty = self._dirty, []
        for protocol in dirty:
            protocol.flush()

    def _on_round_over(self) -> None:
        self._is_flush_planned = False
        self.flush()

    def _check_connections(self) -> None:
        self._check_timer = self.loop.call_later(self.limits.ping_seconds / 2, self._check_connections)
        now_s = self.loop.time()
        for protocol in list(self.protocols):
            protocol.check_alive(now_s)
