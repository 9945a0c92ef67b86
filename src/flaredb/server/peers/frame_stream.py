"""An awaitable stream of frames over one connection, with flow control both ways. Used for snapshots."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import cast

from flaredb.model.limits import MIB
from flaredb.server.observe.peer_counters import tune_socket
from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.peer_stream import FRAME_HEAD_BYTES, GREETING_SIZE_BYTES_MAX, FrameKind, frame_end

BUFFER_BYTES = 4 * MIB
"""Size of one of two buffers: one is filled while the frames in the other are processed. If it is full, the sender has
to wait."""

FIRST_BUFFER_BYTES = 16 * 1024
UNSENT_BYTES_MAX = 2 * MIB

Frame = tuple[int, memoryview]


class Refused(FrameError):
    """The other store does not take the connection."""


class Broken(FrameError):
    """The connection has ended or stalled, or could not be made."""


@asynccontextmanager
async def broken_after(timeout_ms: int) -> AsyncIterator[None]:
    """Raise Broken if the block takes longer."""
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            yield
    except TimeoutError:
        raise Broken("it took too long") from None


class FrameStream(asyncio.BufferedProtocol):
    """Reads and writes frames of the peer protocol. One reader and one writer at a time.

    Invariant: received data is held in two buffers of ``BUFFER_BYTES``, or of the longest frame allowed if that is
    more; at most about ``UNSENT_BYTES_MAX`` wait to be sent.
    """

    def __init__(
        self,
        on_closed: Callable[[], None] = lambda: None,
        on_received: Callable[[int], None] = lambda _size_bytes: None,
        skipped: FrameKind | None = None,
    ) -> None:
        """Frames of the kind ``skipped`` count as received bytes, but are not returned."""
        self._skipped = skipped
        self.received_at_s = 0.0
        """The loop's time at which the last bytes came."""

        self._on_closed = on_closed
        self._on_received = on_received
        self._transport: asyncio.Transport | None = None
        self._frame_bytes_max = GREETING_SIZE_BYTES_MAX
        self._buffer_bytes = FIRST_BUFFER_BYTES
        self._buffer = bytearray(FIRST_BUFFER_BYTES)
        """The buffer being filled."""

        self._other = bytearray()
        """The buffer with the frames that ``read`` returned last."""

        self._filled = 0
        self._ends: list[int] = []
        """End offsets of the complete frames in the buffer."""

        self._is_paused = False
        self._frames_came = asyncio.Event()
        self._writable = asyncio.Event()
        self._writable.set()
        self._closed = asyncio.Event()
        self.end: FrameError | None = None
        """Why the stream ended."""

    def allow(self, frame_bytes_max: int) -> None:
        """Accept frames of up to this size, and use the full buffer size."""
        self._frame_bytes_max = frame_bytes_max
        self._buffer_bytes = BUFFER_BYTES

    @asynccontextmanager
    async def broken_if_silent(self, timeout_ms: int) -> AsyncIterator[None]:
        """Raise Broken if no byte comes for this long during the block."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            due_s = self.received_at_s + timeout_ms / 1000
            if due_s > loop.time():
                timer = loop.call_at(due_s, check)
            else:
                limit.reschedule(due_s)

        timer = loop.call_later(timeout_ms / 1000, check)
        try:
            async with asyncio.timeout(None) as limit:
                yield
        except TimeoutError:
            raise Broken(f"it made no progress for {timeout_ms / 1000:g} s") from None
        finally:
            timer.cancel()

    async def read(self) -> list[Frame]:
        """Return the frames received, at least one. Their bodies are valid until the next call.

        Errors: FrameError at the end of the stream, or for invalid bytes.
        """
        while not self._ends:
            if self.end is not None:
                raise self.end
            self._frames_came.clear()
            await self._frames_came.wait()
        frames = []
        view = memoryview(self._buffer)
        start = 0
        for end in self._ends:
            frames.append((view[start + FRAME_HEAD_BYTES - 1], view[start + FRAME_HEAD_BYTES : end]))
            start = end
        self._ends.clear()
        self._swap(start)
        if self._is_paused and self._transport is not None and not self._transport.is_closing():
            self._is_paused = False
            self._transport.resume_reading()
        return frames

    async def expect(self, wanted: FrameKind) -> bytes:
        """Wait for this answer, and return its body. Errors: FrameError for any other one; Refused with the reason."""
        (kind, body), *more = await self.read()
        if kind == FrameKind.REFUSAL:
            raise Refused(f"refused: {bytes(body).decode(errors='replace')}")
        if kind != wanted or more:
            raise FrameError(f"a frame of kind {kind} where the answer {wanted.name} was expected")
        return bytes(body)

    async def write(self, parts: Iterable[bytes | memoryview]) -> None:
        """Send, then wait while too much is unsent. Errors: FrameError if the connection is closed."""
        if self._transport is None or self._transport.is_closing():
            raise self.end or Broken("the connection is closed")
        self._transport.writelines(parts)
        await self._writable.wait()

    def abort(self) -> None:
        """Close at once; what is unsent is lost."""
        if self._transport is not None:
            self._transport.abort()

    def reset(self) -> None:
        """Like ``abort``, but the kernel drops its unsent megabytes too, so the other end notices at once."""
        if self._transport is not None and not self._transport.is_closing():
            with suppress(OSError, AttributeError):
                sock = self._transport.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.abort()

    def allow_slow_reader(self) -> None:
        """Keep the connection while the other end does not read: Linux counts that against TCP_USER_TIMEOUT."""
        if self._transport is not None and not self._transport.is_closing():
            with suppress(OSError, AttributeError):
                self._transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)

    async def close(self, flush_ms: int) -> None:
        """Close after sending what is unsent, or after ``flush_ms``."""
        if self._transport is None:
            return
        self._transport.close()
        try:
            async with asyncio.timeout(flush_ms / 1000):
                await self._closed.wait()
        except TimeoutError:
            self.abort()
            await self._closed.wait()

    # ------------------------------------------------ asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # No isinstance: uvloop's transports do not inherit asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=UNSENT_BYTES_MAX)
        tune_socket(transport)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002
        return memoryview(self._buffer)[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self._on_received(nbytes)
        self.received_at_s = asyncio.get_running_loop().time()
        if self.end is not None:
            return
        self._filled += nbytes
        try:
            needed = self._find_frames()
        except FrameError as error:
            self._finish(error)
            return
        if self._ends:
            self._frames_came.set()
        elif needed > len(self._buffer):
            self._grow(needed)
        if self._filled == len(self._buffer) and self._transport is not None:
            self._is_paused = True
            self._transport.pause_reading()

    def _find_frames(self) -> int:
        """Record the ends of complete frames. Returns the end of the next, incomplete one, or 0 if it is not known."""
        start = self._ends[-1] if self._ends else 0
        while True:
            end = frame_end(self._buffer, start, self._filled, self._frame_bytes_max)
            if not 0 < end <= self._filled:
                return end
            if self._buffer[start + FRAME_HEAD_BYTES - 1] == self._skipped:
                rest = self._buffer[end : self._filled]
                self._filled = start + len(rest)
                self._buffer[start : self._filled] = rest
            else:
                self._ends.append(end)
                start = end

    def _swap(self, start: int) -> None:
        """Switch to the other buffer. Copy the incomplete frame at ``start`` there, and make room for all of it."""
        end = 0 if self.end else frame_end(self._buffer, start, self._filled, self._frame_bytes_max)
        rest = memoryview(self._buffer)[start : self._filled]
        wanted_bytes = max(self._buffer_bytes, end - start)
        self._buffer, self._other = self._other, self._buffer
        if len(self._buffer) != wanted_bytes:
            self._buffer = bytearray(wanted_bytes)
        self._buffer[: len(rest)] = rest
        self._filled = len(rest)

    def _grow(self, needed: int) -> None:
        grown = bytearray(max(self._buffer_bytes, needed))
        grown[: self._filled] = memoryview(self._buffer)[: self._filled]
        self._buffer = grown

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._finish(Broken(f"the connection broke: {exc}" if exc else "the other store closed the connection"))
        self._writable.set()
        self._closed.set()
        self._on_closed()

    def _finish(self, reason: FrameError) -> None:
        self.end = self.end or reason
        self._frames_came.set()
