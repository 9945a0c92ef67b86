"""gRPC calls for coroutines, on top of the callbacks of a Stream."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any

from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.wire.http2 import Status

UNREAD_BYTES_MAX = 1 << 20
"""Unread messages from which on the server gets no new window."""


class Call:
    """A call under way. Await it for its only response, or read its responses one by one. Errors: RpcError."""

    stream: Stream

    def __init__(self, encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]) -> None:
        self._encode = encode
        self._decode = decode
        self._unread: deque[bytes] = deque()
        self._unread_bytes = 0
        self._error: RpcError | None = None
        self._changed = asyncio.Event()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._only_response().__await__()

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (response := await self.read()) is not None:
            yield response

    async def read(self) -> Any:
        """The next response; None after the last."""
        await self._until(lambda: bool(self._unread))
        if not self._unread:
            if self._error is not None:
                raise self._error
            return None
        data = self._unread.popleft()
        self._unread_bytes -= len(data)
        if self.stream.is_paused and self._unread_bytes < UNREAD_BYTES_MAX:
            self.stream.resume()
        try:
            return self._decode(data)
        except Exception as error:
            raise RpcError(Status.INTERNAL, f"the response cannot be read: {error}") from error

    async def write(self, request: Any) -> None:
        """Send a request, and wait until flow control has let it go."""
        self.stream.on_drained = self._changed.set
        self.stream.send(self._encode(request))
        await asyncio.sleep(0)  # a writer with much to say must not hold up the event loop
        await self._until(lambda: not self.stream.unsent)
        if self.stream.has_ended and (self._error or not self._unread):
            raise self._error or RpcError(Status.UNAVAILABLE, "the server has ended the call")

    async def done_writing(self) -> None:
        """Tell the server that no more requests follow."""
        self.stream.finish()

    def cancel(self) -> None:
        """End the call, unless it has ended."""
        self.stream.cancel()

    def on_message(self, data: bytes) -> None:
        """Take a response from the stream."""
        self._unread.append(data)
        self._unread_bytes += len(data)
        self.stream.is_paused = self._unread_bytes >= UNREAD_BYTES_MAX
        self._changed.set()

    def on_end(self, error: RpcError | None) -> None:
        """Take the stream's end."""
        self._error = error
        self._changed.set()

    async def _only_response(self) -> Any:
        await self._until(lambda: len(self._unread) > 1)
        self.cancel()
        if len(self._unread) > 1 or not (self._unread or self._error):
            raise RpcError(Status.INTERNAL, "the call has not exactly one response")
        if self._error is not None:
            raise self._error
        return await self.read()

    async def _until(self, condition: Callable[[], bool]) -> None:
        """Wait for the condition or the end. Cancelling the task cancels the call."""
        try:
            while not (self.stream.has_ended or condition()):
                self._changed.clear()
                await self._changed.wait()
        except asyncio.CancelledError:
            self.cancel()
            raise
