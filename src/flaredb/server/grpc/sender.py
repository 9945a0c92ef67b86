"""The sending half of a connection: responses, within the windows that the client grants (RFC 9113, 5.2)."""

from collections import deque
from collections.abc import Callable, Iterable
from struct import Struct

from flaredb.model.limits import KIB
from flaredb.server.grpc import frames as f
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.deferred import Deferred
from flaredb.server.grpc.frames import ConnectionFault, ErrorCode
from flaredb.server.grpc.limits import Held
from flaredb.server.grpc.stream import Stream

_RESPONSE_FLAGS = f.END_HEADERS
_TRAILER_FLAGS = f.END_HEADERS | f.END_STREAM
_PIECE_BYTES = 64 * KIB
"""Small pieces of a message are joined up to about this size; large pieces are not copied."""
_MESSAGE_HEADS = Struct(">IBIBI")
"""The head of a DATA frame, and that of the message in it."""


class Sender:
    """Sends responses.

    Invariants: no DATA beyond the connection's or the stream's window, or while writing is paused; the bytes of a
    stream's ``unsent`` keep their order, and it is not empty while messages are deferred; ``unsent_bytes`` is the sum
    over all streams.
    """

    def __init__(self, output_bytes_max: int, on_output: Callable[[], None], held: Held) -> None:
        """``output_bytes_max``: about how much DATA is produced until the next ``take_output``."""
        self._held = held
        self.streams: dict[int, Stream] = {}
        self.send_window = f.DEFAULT_WINDOW_BYTES
        self.initial_window = f.DEFAULT_WINDOW_BYTES
        self.peer_frame_bytes_max = f.DEFAULT_FRAME_BYTES_MAX
        self.unsent_bytes = 0
        self.sent_frames = 0
        self.uncounted_bytes = 0
        """Output that is not yet in the client's account (server/fair_queue/)."""
        self._waiting: deque[Stream] = deque()
        """Streams with unsent bytes. They take turns, one frame each."""
        self._table_update = b""
        """What the next header block must begin with."""
        self._is_writing_paused = False
        self._output_bytes_max = output_bytes_max
        self._output_room = output_bytes_max
        self._out: list[bytes | memoryview] = []
        self._on_output = on_output

    def take_output(self) -> bytes:
        """Return the bytes to write now. If ``unsent_bytes`` remain, ``pump`` may produce more."""
        out, self._out = self._out, []
        self._output_room = self._output_bytes_max
        data = b"".join(out)
        self.uncounted_bytes += len(data)
        return data

    @property
    def has_output(self) -> bool:
        """True if ``take_output`` would return bytes."""
        return bool(self._out)

    def pause_writing(self) -> None:
        """The socket's buffer is full: produce no DATA."""
        self._is_writing_paused = True

    def resume_writing(self) -> None:
        """The socket takes bytes again."""
        self._is_writing_paused = False
        self.pump()

    # ------------------------------------------------------------ answers

    def answer(self, stream: Stream, data: bytes | list[bytes]) -> None:
        """Send the only message of a call and end the call."""
        if stream.is_over:
            return
        if isinstance(data, list):
            self.send(stream, data)
            self.finish(stream)
            return
        size = len(data) + f.MESSAGE_HEAD_BYTES
        if self._fits_now(stream, size) and not self._table_update:
            self.send_window -= size
            self._output_room -= size
            self.sent_frames += 1
            self._emit(f.unary_prefix(stream.id, len(data)))
            self._out.append(data)
            self._out.append(f.unary_suffix(stream.id))
            self._end_stream(stream)
        else:
            self.send(stream, data)
            self.finish(stream)

    def send(self, stream: Stream, data: bytes | list[bytes]) -> None:
        """Send one message, whole or in pieces."""
        if stream.is_over or stream.trailer is not None:
            return
        if not stream.has_head:
            stream.has_head = True
            self._emit_headers(stream, _RESPONSE_FLAGS, f.RESPONSE_BLOCK)
        pieces = data if isinstance(data, list) else [data]
        size = sum(map(len, pieces))
        framed = size + f.MESSAGE_HEAD_BYTES
        if self._fits_now(stream, framed):
            self.send_window -= framed
            stream.send_window -= framed
            self._output_room -= framed
            self.sent_frames += 1
            self._emit(_MESSAGE_HEADS.pack(framed << 8, 0, stream.id, 0, size))
            self._out += pieces
            return
        if not stream.unsent:
            self._waiting.append(stream)
        stream.unsent += map(memoryview, _joined([b"\0" + size.to_bytes(4, "big"), *pieces], size))
        self._count_unsent(stream, framed)
        self._pump()

    def defer(self, stream: Stream, key: int, messages: Iterable[list[bytes | memoryview]]) -> None:
        """Send messages in their order, but so that a later ``send`` waits for only one. Pre: at least one."""
        if stream.is_over or stream.trailer is not None:
            return
        assert stream.has_head, "the first message of a stream is not deferred"
        deferred = stream.deferred = stream.deferred or Deferred()
        if not stream.unsent:
            self._waiting.append(stream)
        self._count_unsent(stream, deferred.add(key, messages))
        _queue_deferred(stream, deferred)
        self._pump()

    def withdraw(self, stream: Stream, key: int) -> bool:
        """Drop the messages that are still deferred under ``key``. False if there are none."""
        size = stream.deferred.remove(key) if stream.deferred else 0
        self._count_unsent(stream, -size)
        return size > 0

    def _count_unsent(self, stream: Stream, size: int) -> None:
        stream.unsent_bytes += size
        self.unsent_bytes += size
        self._held.unsent_bytes += size

    def _fits_now(self, stream: Stream, size: int) -> bool:
        """Whether a message of ``size`` bytes can leave at once, in one frame."""
        return (
            size <= _PIECE_BYTES
            and size <= self.send_window
            and size <= stream.send_window
            and size <= self.peer_frame_bytes_max
            and not self._waiting
            and not self._is_writing_paused
            and self._output_room > 0
        )

    def finish(self, stream: Stream) -> None:
        """End the call with status OK once its messages are sent."""
        if stream.is_over or stream.trailer is not None:
            return
        if stream.has_head:
            self._trail(stream, f.OK_TRAILERS)
        else:
            self._trail(stream, f.RESPONSE_BLOCK + f.OK_TRAILERS)

    def fail(self, stream: Stream, status: Status, text: str) -> None:
        """End the call with this status at once. Unsent messages are dropped."""
        if stream.is_over:
            return
        self._forget(stream)
        block = f.trailers(status, text)
        self.refuse(stream, block if stream.has_head else f.RESPONSE_BLOCK + block)

    def refuse(self, stream: Stream, block: bytes) -> None:
        """End the call with this header block."""
        self._emit_headers(stream, _TRAILER_FLAGS, block)
        self._end_stream(stream)

    def _emit_headers(self, stream: Stream, flags: int, block: bytes) -> None:
        self._emit(f.frame(f.HEADERS, flags, stream.id, self._table_update + block))
        self._table_update = b""

    def _trail(self, stream: Stream, block: bytes) -> None:
        if stream.unsent:
            stream.trailer = block
        else:
            self.refuse(stream, block)

    def _end_stream(self, stream: Stream) -> None:
        if not stream.is_half_closed:
            self._emit(f.reset(stream.id, ErrorCode.NO_ERROR))
        self._drop(stream)

    def _drop(self, stream: Stream) -> None:
        """Close the stream: nothing more is sent or received on it."""
        stream.is_over = True
        if stream.unsent:
            self._forget(stream)
        self.streams.pop(stream.id, None)

    def _forget(self, stream: Stream) -> None:
        if stream.unsent:
            self._count_unsent(stream, -stream.unsent_bytes)
            stream.unsent.clear()
            stream.deferred = None
            self._waiting.remove(stream)

    # ------------------------------------------------------------ the server's windows

    def _set_initial_window(self, size: int) -> None:
        if size > f.WINDOW_MAX:
            raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE is too large")
        change = size - self.initial_window
        self.initial_window = size
        for stream in self.streams.values():
            stream.send_window += change
            if stream.send_window > f.WINDOW_MAX:
                raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE is too large")
        self.pump()

    def pump(self) -> None:
        """Send what the windows allow, one frame per stream in turn, and notify the streams that sent something."""
        for stream in self._pump():
            if not stream.is_over:
                self._on_drain(stream)

    def _on_drain(self, stream: Stream) -> None:
        """Called when unsent bytes of the stream have been sent."""

    def _pump(self) -> list[Stream]:
        if self._is_writing_paused:
            return []
        sent: dict[int, Stream] = {}
        stuck = 0
        while stuck < len(self._waiting) and self.send_window > 0 and self._output_room > 0:
            stream = self._waiting.popleft()
            if stream.send_window <= 0:
                self._waiting.append(stream)
                stuck += 1
                continue
            stuck = 0
            self._send_frame(stream)
            if stream.unsent:
                self._waiting.append(stream)
            elif stream.trailer is not None:
                self.refuse(stream, stream.trailer)
            sent[stream.id] = stream
        return list(sent.values())

    def _send_frame(self, stream: Stream) -> None:
        room = min(self.send_window, stream.send_window, self.peer_frame_bytes_max, self._output_room)
        pieces: list[memoryview] = []
        size = 0
        while stream.unsent and size < room:
            piece = stream.unsent.popleft()
            if len(piece) > room - size:
                stream.unsent.appendleft(piece[room - size :])
                piece = piece[: room - size]
            pieces.append(piece)
            size += len(piece)
        self._emit(f.HEAD.pack(size >> 8, size & 0xFF, f.DATA, 0, stream.id))
        self._out += pieces
        self.send_window -= size
        self._output_room -= size
        stream.send_window -= size
        self._count_unsent(stream, -size)
        self.sent_frames += 1
        if stream.deferred is not None:
            stream.deferred.ahead_bytes -= size
            _queue_deferred(stream, stream.deferred)

    def _emit(self, data: bytes) -> None:
        if not self._out:
            self._on_output()
        self._out.append(data)


def _queue_deferred(stream: Stream, deferred: Deferred) -> None:
    """Queue the next deferred message, once the one before it has been sent."""
    if deferred.size_bytes and deferred.ahead_bytes <= 0:
        stream.unsent += deferred.take()
        deferred.ahead_bytes = stream.unsent_bytes - deferred.size_bytes


def _joined(pieces: list[bytes], size_bytes: int) -> list[bytes]:
    """Join small pieces. Large ones are not copied."""
    if size_bytes < _PIECE_BYTES:
        return [b"".join(pieces)]
    joined: list[bytes] = []
    small: list[bytes] = []
    small_bytes = 0
    for piece in pieces:
        if len(piece) < _PIECE_BYTES // 4 and small_bytes < _PIECE_BYTES:
            small.append(piece)
            small_bytes += len(piece)
            continue
        if small:
            joined.append(b"".join(small))
            small, small_bytes = [], 0
        joined.append(piece)
    if small:
        joined.append(b"".join(small))
    return joined
