"""Passes the events of a connection to the handlers of its calls."""

import logging
from collections import deque
from typing import Protocol

from flaredb.server.grpc.call import Status
from flaredb.server.grpc.connection import CALLED, CANCELLED, ENDED, MESSAGE, OPENED, Connection
from flaredb.server.grpc.stream import Stream

log = logging.getLogger(__name__)


class StreamHandler(Protocol):
    """Receives the events of one stream. A route of kind "stream" returns one per call."""

    def on_message(self, data: bytes) -> None: ...
    def on_end(self) -> None: ...
    def on_cancel(self) -> None: ...
    def on_drain(self) -> None: ...


class Dispatcher:
    """Dispatcher of one connection.

    New unary calls wait while too many responses are unsent. The connection's window and its number of streams bound
    the waiting calls.
    """

    def __init__(self, connection: Connection, unsent_bytes_max: int) -> None:
        self._connection = connection
        self._unsent_bytes_max = unsent_bytes_max
        self._held: deque[tuple[Stream, bytes]] = deque()

    def dispatch(self) -> None:
        """Handle all pending events, including those that handlers cause."""
        connection = self._connection
        self._release()
        while connection.events:
            events, connection.events = connection.events, []
            for kind, stream, message in events:
                if kind is CALLED:
                    if self._held or connection.unsent_bytes >= self._unsent_bytes_max:
                        self._held.append((stream, message))
                    else:
                        _serve(stream, message)
                elif kind is OPENED:
                    stream.handler = stream.head.route.serve(stream)  # type: ignore[union-attr, misc]
                elif (handler := stream.handler) is None:
                    continue
                elif kind is MESSAGE:
                    handler.on_message(message)
                elif kind is ENDED:
                    handler.on_end()
                elif kind is CANCELLED:
                    handler.on_cancel()
                else:
                    handler.on_drain()
            self._release()

    def _release(self) -> None:
        connection = self._connection
        if self._held:
            while self._held and connection.unsent_bytes < self._unsent_bytes_max:
                _serve(*self._held.popleft())
            connection.withhold(bool(self._held))


def _serve(stream: Stream, message: bytes) -> None:
    if stream.is_over:
        return
    try:
        stream.head.route.serve(message, stream)  # type: ignore[union-attr, misc]
    except Exception:
        log.exception("a call fails by an error of the server")
        stream.fail(Status.UNKNOWN, "an error of the server, which its log tells")
