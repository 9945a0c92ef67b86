"""Handlers written as coroutines, for services such as PD's whose calls are few or wait long.

A coroutine takes the decoded request, or an iterator over the requests of a stream, and the call itself. It returns the
response, or yields several. Raising ``CallFailed`` ends the call with a status.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError, Message

from flaredb.rpc.background import Background
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.stream import Stream

UnaryCoroutine = Callable[[Any, Stream], Awaitable[Any]]
StreamCoroutine = Callable[[AsyncIterator[Any], Stream], AsyncGenerator[Any]]

REQUESTS_WAITING_MAX = 64
"""Requests of a stream that may wait for its coroutine; beyond it the client gets no more window."""

LARGE_REQUEST_BYTES = 1 << 18
"""The same after one request of this size."""

UNSENT_BYTES_MAX = 1 << 20
"""Unsent responses of a stream; beyond it the coroutine waits."""

log = logging.getLogger(__name__)


class CallFailed(Exception):
    """Ends a call with a status other than OK."""

    def __init__(self, status: Status, text: str) -> None:
        super().__init__(text)
        self.status = status


class Coroutines:
    """Turns coroutines into routes and owns the tasks of their calls. Use it on the event loop's thread only."""

    def __init__(self) -> None:
        self._background = Background(log)

    def unary(self, handle: UnaryCoroutine, request: type[Message] | None) -> Route:
        """Make the route of a method with one request and one response. None: both are bytes."""
        return Route("unary", partial(self._serve, handle, request))

    def stream(self, handle: StreamCoroutine, request: type[Message] | None) -> Route:
        """Make the route of a method with a stream in each direction. None: requests and responses are bytes."""
        return Route("stream", lambda stream: _StreamTask(self._background, handle, request, stream))

    async def stop(self) -> None:
        """Cancel all open calls."""
        await self._background.stop()

    def _serve(self, handle: UnaryCoroutine, request: type[Message] | None, data: bytes, stream: Stream) -> None:
        stream.handler = UnaryHandler(self._background.run("a call", _answer(handle, request, data, stream)))


async def _answer(handle: UnaryCoroutine, request: type[Message] | None, data: bytes, stream: Stream) -> None:
    with _Ending(stream):
        response: Any = await handle(data if request is None else read_request(request, data), stream)
        stream.answer(response if request is None else response.SerializeToString())


class UnaryHandler:
    """Cancels the task of a unary call when its client no longer waits."""

    def __init__(self, task: asyncio.Task[None]) -> None:
        self.on_cancel = task.cancel

    def on_drain(self) -> None:
        """Nothing to do: the call has one response."""


class _Ending:
    """Context manager: if its body raises, ends the call of ``stream`` with the status for that error."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: Any, error: BaseException | None, _trace: Any) -> bool:
        if isinstance(error, CallFailed):
            self._stream.fail(error.status, str(error))
            return True
        if isinstance(error, Exception):
            self._stream.fail(Status.UNKNOWN, "an error of the server, which its log tells")
        elif error is not None:
            self._stream.fail(Status.UNAVAILABLE, "the server is going down")
        return False


def read_request(request: type[Message], data: bytes) -> Any:
    """Decode a request. Errors: CallFailed."""
    try:
        return request.FromString(data)
    except DecodeError as error:
        text = f"the request is not a valid {request.DESCRIPTOR.full_name}: {error}"
        raise CallFailed(Status.INVALID_ARGUMENT, text) from error


class _StreamTask:
    """The StreamHandler that runs a coroutine and queues requests for it."""

    def __init__(
        self, background: Background, handle: StreamCoroutine, request: type[Message] | None, stream: Stream
    ) -> None:
        self._stream = stream
        self._request = request
        self._waiting: deque[bytes] = deque()
        self._has_ended = False
        self._changed = asyncio.Event()
        self._task = background.run("a stream", self._run(handle))

    def on_message(self, data: bytes) -> None:
        """Queue a request."""
        self._waiting.append(data)
        if (
            len(self._waiting) >= REQUESTS_WAITING_MAX or len(data) > LARGE_REQUEST_BYTES
        ) and not self._stream.is_paused:
            self._stream.connection.pause_reading(self._stream)
        self._changed.set()

    def on_end(self) -> None:
        """The client sends no more requests."""
        self._has_ended = True
        self._changed.set()

    def on_cancel(self) -> None:
        """The client no longer waits for responses."""
        self._task.cancel()

    def on_drain(self) -> None:
        """Responses have been sent."""
        self._changed.set()

    async def _run(self, handle: StreamCoroutine) -> None:
        stream = self._stream
        with _Ending(stream):
            async with aclosing(handle(self._requests(), stream)) as responses:
                async for response in responses:
                    stream.send(response if self._request is None else response.SerializeToString())
                    while stream.unsent_bytes > UNSENT_BYTES_MAX:
                        await self._change()
            stream.finish()

    async def _requests(self) -> AsyncIterator[Any]:
        while True:
            while self._waiting:
                data = self._waiting.popleft()
                if self._stream.is_paused and len(self._waiting) < REQUESTS_WAITING_MAX // 2:
                    self._stream.connection.resume_reading(self._stream)
                yield data if self._request is None else read_request(self._request, data)
            if self._has_ended:
                return
            await self._change()

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()
