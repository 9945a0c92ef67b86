"""Requests compressed with gzip. Responses are never compressed, which gRPC allows.

A message stays compressed until its handler takes it, so the client's window also bounds the memory of those that wait.
"""

import zlib
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from flaredb.server.grpc.call import Route, Status

if TYPE_CHECKING:
    from flaredb.server.grpc.stream import Stream

_GZIP_ONLY = 16 + zlib.MAX_WBITS


class Compressed(bytes):
    """A message that is still compressed. Others of the same call may not be."""


def inflating(route: Route) -> Route:
    """The route for a call that names gzip as its encoding."""
    assert route.serve is not None
    return replace(route, serve=partial(InflatingStream if route.kind == "stream" else _serve, route.serve))


def _serve(serve: Callable[..., Any], data: bytes, stream: Stream) -> None:
    message = _inflate(data, stream)
    if message is not None:
        serve(message, stream)


def _inflate(data: bytes, stream: Stream) -> bytes | None:
    """The message; None if it is damaged or too large, which fails the call."""
    if not isinstance(data, Compressed):
        return data
    bytes_max = stream.connection.limits.message_bytes_max
    size = int.from_bytes(data[-4:], "little")  # gzip ends with the inflated size
    if size > bytes_max:
        text = f"a gzip message says that it inflates to {size} bytes, more than {bytes_max}; send it in parts"
        stream.fail(Status.RESOURCE_EXHAUSTED, text)
        return None
    inflater = zlib.decompressobj(_GZIP_ONLY)
    try:
        message = inflater.decompress(data, size + 1)
        if inflater.eof and not inflater.unused_data:
            return message
        reason = "it does not have the size that it states"
    except zlib.error as error:
        reason = str(error)
    stream.fail(Status.INTERNAL, f"a message is not valid gzip: {reason}")
    return None


class InflatingStream:
    """The StreamHandler before that of a method: passes messages on while it has room."""

    def __init__(self, serve: Callable[..., Any], stream: Stream) -> None:
        self._stream = stream
        self._waiting: deque[bytes | None] = deque()
        """None is the end of the client's side."""
        self._is_passing = False
        self._handler = serve(stream)

    def on_message(self, data: bytes) -> None:
        self._waiting.append(data)
        self.pass_on()

    def on_end(self) -> None:
        self._waiting.append(None)
        self.pass_on()

    def on_cancel(self) -> None:
        self._waiting.clear()
        self._handler.on_cancel()

    def on_drain(self) -> None:
        self._handler.on_drain()

    def pass_on(self) -> None:
        """Inflate waiting messages until the handler pauses the stream."""
        if self._is_passing:
            return
        stream = self._stream
        self._is_passing = True
        try:
            while self._waiting and not stream.is_paused and not stream.is_over:
                data = self._waiting.popleft()
                if data is None:
                    self._handler.on_end()
                elif (message := _inflate(data, stream)) is None:
                    self.on_cancel()
                else:
                    self._handler.on_message(message)
        finally:
            self._is_passing = False
