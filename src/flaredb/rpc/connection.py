"""The client's side of one HTTP/2 connection that carries gRPC calls (RFC 9113). Bytes in; bytes and callbacks out."""

from collections import deque
from collections.abc import Callable
from struct import Struct

from flaredb.model.limits import KIB, MIB
from flaredb.rpc.errors import RpcError, received_text, sent_text
from flaredb.rpc.heads import HEADER_BYTES_MAX, ResponseHeads
from flaredb.wire import http2 as h
from flaredb.wire.http2 import ConnectionFault, ErrorCode, Status

STREAM_WINDOW_BYTES = 8 * MIB
"""How much a server may send on a stream whose reader has paused."""

CONNECTION_WINDOW_BYTES = 256 * MIB
FRAME_BYTES_MAX = 128 * KIB
WRITE_BYTES = 128 * KIB
"""About how much is handed to the socket at a time. A small call waits behind no more of a large one."""

_FRAME_HEAD = Struct(">IBI")
"""Length and kind, flags, stream id."""
_MESSAGE_HEAD = Struct(">BI")
_BOTH_HEADS = Struct(">IBIBI")
_SETTING = Struct(">HI")
_OF_RESET: dict[int, Status] = {
    ErrorCode.REFUSED_STREAM: Status.UNAVAILABLE,
    ErrorCode.CANCEL: Status.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
}
_BODY_BYTES = {h.RST_STREAM: 4, h.WINDOW_UPDATE: 4, h.PING: 8}

GREETING = (
    h.PREFACE
    + h.settings({h.ENABLE_PUSH: 0, h.INITIAL_WINDOW_SIZE: STREAM_WINDOW_BYTES, h.MAX_FRAME_SIZE: FRAME_BYTES_MAX})
    + h.window_update(0, CONNECTION_WINDOW_BYTES - h.DEFAULT_WINDOW_BYTES)
)
"""What a client sends first."""


class Stream:
    """One call. Messages may be sent before it has a connection. ``on_end`` is called once, with None for status OK."""

    def __init__(
        self, head: bytes, on_message: Callable[[bytes], None], on_end: Callable[[RpcError | None], None]
    ) -> None:
        self.head = head
        self.on_message = on_message
        self.on_end = on_end
        self.on_drained: Callable[[], None] | None = None
        """Called when ``unsent`` has become empty."""

        self.unsent: deque[memoryview] = deque()
        """Waits for the connection, for a window or for room in the socket."""

        self.has_ended = False
        self.connection: Connection | None = None
        self.id = 0
        self.window = 0
        self.is_finished = False
        """No further message will be sent."""

        self.is_half_closed = False
        """The server has been told so."""

        self.has_data = False
        """The server has sent a message, or a part of one."""

        self.is_paused = False
        self.owed_bytes = 0
        """Received, and not yet given back to the server's window."""

        self.part = bytearray()
        """The beginning of a message."""

        self.request_bytes = 0
        """Size of the only request of a unary call."""

        self.written_until = 0
        """The connection's ``written_bytes`` when ``unsent`` last became empty."""

    @property
    def is_request_incomplete(self) -> bool:
        """True while the server cannot have the whole request of a unary call. Cancelled now, it has no effect."""
        return bool(self.request_bytes and self.unsent)

    def undelivered_bytes(self) -> int:
        """How much has to reach the server's machine until it has the request, including what is ahead of that."""
        connection, unsent_bytes = self.connection, sum(map(len, self.unsent))
        if connection is None:
            return unsent_bytes
        behind_bytes = 0 if self.unsent else connection.written_bytes - self.written_until
        return unsent_bytes + max(0, connection.backlog_bytes() - behind_bytes)

    def arriving(self) -> tuple[int, int] | None:
        """The received bytes and the size of a message that has arrived in part."""
        more = self.connection.partial_data(self.id) if self.connection is not None else b""
        if len(self.part) + len(more) < 5:
            return None
        size = _MESSAGE_HEAD.unpack_from(self.part[:5] + more[:5])[1]
        return min(len(self.part) + len(more) - 5, size), size

    def progress(self) -> str:
        """How far a transfer has got, for an error; "" if none is under way."""
        if arriving := self.arriving():
            return received_text(*arriving)
        if self.request_bytes > h.DEFAULT_FRAME_BYTES_MAX and not self.has_data:
            return sent_text(max(0, self.request_bytes - self.undelivered_bytes()), self.request_bytes)
        return ""

    def send(self, message: bytes, *, is_last: bool = False) -> None:
        """Send a message, as soon as flow control allows. Does nothing after the end."""
        connection, size = self.connection, len(message) + 5
        if connection is not None and not (self.unsent or is_last or connection.is_blocked):
            if size <= self.window and size <= connection.window and size <= connection.frame_bytes_max:
                self.window -= size
                connection.window -= size
                connection.write(_BOTH_HEADS.pack(size << 8, 0, self.id, 0, size - 5) + message)
                return
        if not self.has_ended:
            self.unsent.append(memoryview(_MESSAGE_HEAD.pack(0, size - 5) + message))
            self.is_finished = is_last
            if connection is not None:
                connection.send_from(self)

    def finish(self) -> None:
        """Tell the server that no more messages follow."""
        if not self.is_finished and not self.has_ended:
            self.is_finished = True
            self.unsent.append(memoryview(b""))
            if self.connection is not None:
                self.connection.send_from(self)

    def resume(self) -> None:
        """Let the server send again, after ``is_paused`` was set."""
        self.is_paused = False
        if self.connection is not None:
            self.connection.give_back(self)

    def cancel(self, error: RpcError | None = None) -> None:
        """End the call, unless it has ended."""
        if not self.has_ended:
            self.end(error or RpcError(Status.CANCELLED, "the call was cancelled"), reset=True)

    def end(self, error: RpcError | None, *, reset: bool = False) -> None:
        """Note the end. ``reset``: the server has to be told."""
        if self.has_ended:
            return
        if error is not None and error.code is Status.DEADLINE_EXCEEDED:
            error.progress = self.progress()
            error.is_unsent |= self.is_request_incomplete
        self.has_ended = True
        self.unsent.clear()
        self.part = bytearray()
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.remove(self, reset)
        on_end = self.on_end
        self.on_message = self.on_end = _ignore  # their owner refers to this stream
        self.on_drained = None
        on_end(error)


def _ignore(_anything: object) -> None:
    pass


class Connection:
    """The streams of one connection, after GREETING has been sent."""

    def __init__(self, write: Callable[[bytes], None], on_change: Callable[[], None]) -> None:
        """``write`` takes bytes for the server; of this object it may only set ``is_blocked`` and ``written_bytes``.

        ``on_change`` is called when the connection gets ready, and when it is spent.
        """
        self.write = write
        self.is_blocked = False
        """The socket is full. Call ``unblock`` when it has room."""

        self.written_bytes = 0
        self.backlog_bytes: Callable[[], int] = int
        """Kept by the socket's owner: all bytes for the socket, and those that the server's machine lacks so far."""

        self.is_ready = False
        """The server's settings have come."""

        self.is_draining = False
        """It takes no new streams."""

        self.window = h.DEFAULT_WINDOW_BYTES
        self.frame_bytes_max = h.DEFAULT_FRAME_BYTES_MAX
        self.streams: dict[int, Stream] = {}
        self.streams_max = h.STREAM_MASK
        self.farewell = ""
        """The reason in the server's GOAWAY."""

        self.is_refused = False
        """That GOAWAY says that the server is at a limit."""

        self._on_change = on_change
        self._stream_window = h.DEFAULT_WINDOW_BYTES
        self._next_id = 1
        self._queued: deque[Stream] = deque()
        """Streams beyond the server's limit."""

        self._sending: dict[int, Stream] = {}
        self._is_pumping = False
        self._out: list[bytes | memoryview] = []
        self._owed_bytes = 0
        self._rest = b""
        self._heads = ResponseHeads()
        self._table_update = b""
        self._continued: tuple[int, int, bytes] | None = None
        """Stream id, flags and beginning of a header block that goes on in the next frame."""

    @property
    def is_spent(self) -> bool:
        """True if it has no streams and will get none."""
        return self.is_draining and not self.streams

    # ------------------------------------------------------------ sending

    def open(self, stream: Stream) -> None:
        """Begin a call. Pre: ready."""
        self._queued.append(stream)
        if self.is_draining:
            self.drain()
        self._open_queued()

    def _open_queued(self) -> None:
        while self._queued and len(self.streams) < self.streams_max and not self.is_draining:
            stream = self._queued.popleft()
            if stream.has_ended:
                continue
            stream.connection, stream.id, stream.window = self, self._next_id, self._stream_window
            self.streams[stream.id] = stream
            self._next_id += 2
            block, self._table_update = self._table_update + stream.head, b""
            for at in range(0, len(block), self.frame_bytes_max):
                end = at + self.frame_bytes_max
                flags = h.END_HEADERS if end >= len(block) else 0
                self._out.append(h.frame(h.CONTINUATION if at else h.HEADERS, flags, stream.id, block[at:end]))
            if stream.unsent:
                self._sending[stream.id] = stream
            if self._next_id > h.STREAM_MASK:
                self.drain()
        self._pump()

    def send_from(self, stream: Stream) -> None:
        """Send what the stream has queued."""
        self._sending[stream.id] = stream
        self._pump()

    def unblock(self) -> None:
        """Go on sending: the socket has room."""
        self.is_blocked = False
        self._pump()

    def _pump(self) -> None:
        """Send what the windows allow. Streams take turns, frame by frame."""
        if self._is_pumping:
            return
        self._is_pumping = True
        try:
            while True:
                drained = self._fill()
                if not self._out:
                    return
                out, self._out = self._out, []
                self.write(b"".join(out))
                for stream in drained:
                    stream.written_until = self.written_bytes
                    if stream.on_drained is not None:
                        stream.on_drained()
        finally:
            self._is_pumping = False

    def _fill(self) -> list[Stream]:
        """Put about WRITE_BYTES of DATA frames out. Returns the streams that have nothing left."""
        drained = []
        sending, room = self._sending, WRITE_BYTES
        while sending and room > 0 and self.window > 0 and not self.is_blocked:
            stream = sending.pop(next(iter(sending)))
            data = stream.unsent[0]
            size = min(len(data), max(0, stream.window), self.window, self.frame_bytes_max, WRITE_BYTES)
            if size == len(data):
                stream.unsent.popleft()
            elif size:
                stream.unsent[0] = data[size:]
            else:
                continue  # its next WINDOW_UPDATE brings it back
            stream.is_half_closed = stream.is_finished and not stream.unsent
            self._out += _FRAME_HEAD.pack(size << 8, h.END_STREAM * stream.is_half_closed, stream.id), data[:size]
            stream.window -= size
            self.window -= size
            room -= size
            if stream.unsent:
                sending[stream.id] = stream
            else:
                drained.append(stream)
        return drained

    def _say(self, frame: bytes) -> None:
        self._out.append(frame)
        self._pump()

    def ping(self) -> None:
        """Ask the server for a sign of life."""
        self._say(h.frame(h.PING, 0, 0, bytes(8)))

    def give_back(self, stream: Stream) -> None:
        """Renew the stream's window if half of it is used."""
        if stream.owed_bytes >= STREAM_WINDOW_BYTES // 2 and not stream.is_paused:
            owed_bytes, stream.owed_bytes = stream.owed_bytes, 0
            self._say(h.window_update(stream.id, owed_bytes))

    # ------------------------------------------------------------ ending

    def remove(self, stream: Stream, reset: bool) -> None:
        """Forget a stream that has ended."""
        del self.streams[stream.id]
        self._sending.pop(stream.id, None)
        if reset:
            self._say(h.reset(stream.id, ErrorCode.CANCEL))
        if self._queued:
            self._open_queued()
        if self.is_spent:
            self._on_change()

    def drain(self) -> None:
        """Take no more streams. Those that have not begun fail."""
        self.is_draining = True
        while self._queued:
            self._queued.popleft().end(RpcError(Status.UNAVAILABLE, "the connection is ending", is_unsent=True))
        if self.is_spent:
            self._on_change()

    def end(self, code: Status, why: str) -> None:
        """End all streams, because the connection has ended."""
        self.write, self.backlog_bytes = _ignore, int
        self.drain()
        for stream in list(self.streams.values()):
            stream.end(RpcError(code, why))

    # ------------------------------------------------------------ receiving

    @property
    def is_receiving(self) -> bool:
        """True while a frame or a message has arrived in part."""
        return bool(self._rest) or any(stream.part for stream in self.streams.values())

    def partial_data(self, stream_id: int) -> bytes:
        """The stream's bytes in a frame that has arrived in part."""
        if len(self._rest) <= 9:
            return b""
        head, flags, of_stream = _FRAME_HEAD.unpack_from(self._rest)
        return self._rest[9:] if (head & 0xFF, flags & h.PADDED, of_stream) == (h.DATA, 0, stream_id) else b""

    def receive(self, data: bytes) -> None:
        """Take bytes from the server. Errors: ConnectionFault; those of the streams' callbacks."""
        if self._rest:
            data = self._rest + data
        at, end = 0, len(data)
        while end - at >= 9:
            head, flags, stream_id = _FRAME_HEAD.unpack_from(data, at)
            size, kind = head >> 8, head & 0xFF
            if size > FRAME_BYTES_MAX or not (self.is_ready or kind == h.SETTINGS):
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "it does not speak HTTP/2")
            start = at + 9
            if start + size > end:
                break
            at = start + size
            if kind or self._continued:
                self._take_frame(kind, flags, stream_id & h.STREAM_MASK, data[start:at])
                continue
            self._owed_bytes += size
            if self._owed_bytes >= CONNECTION_WINDOW_BYTES // 2:
                owed_bytes, self._owed_bytes = self._owed_bytes, 0
                self._say(h.window_update(0, owed_bytes))
            stream = self.streams.get(stream_id & h.STREAM_MASK)
            if stream is None:
                continue
            stream.has_data = True
            stream.owed_bytes += size
            if stream.owed_bytes >= STREAM_WINDOW_BYTES // 2:
                self.give_back(stream)
            if size >= 5 and not (flags or stream.part) and _MESSAGE_HEAD.unpack_from(data, start) == (0, size - 5):
                stream.on_message(data[start + 5 : at])  # the usual frame: one whole message
            else:
                self._take_data(stream, flags, data[start:at])
        self._rest = data[at:]

    def _take_data(self, stream: Stream, flags: int, body: bytes) -> None:
        part = stream.part
        part += _unpadded(flags, body)
        while len(part) >= 5 and not stream.has_ended:
            is_compressed, size = _MESSAGE_HEAD.unpack_from(part)
            if is_compressed:
                stream.cancel(RpcError(Status.INTERNAL, "the response is compressed, which was not asked for"))
            elif len(part) < size + 5:
                break
            else:
                with memoryview(part) as view:
                    message = bytes(view[5 : size + 5])
                del part[: size + 5]
                stream.on_message(message)
        if flags & h.END_STREAM:
            stream.cancel(RpcError(Status.INTERNAL, "the response ends without a status"))

    def _take_frame(self, kind: int, flags: int, stream_id: int, body: bytes) -> None:
        if len(body) != _BODY_BYTES.get(kind, len(body)) or (kind == h.GOAWAY and len(body) < 8):
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, f"a frame of kind {kind} has {len(body)} bytes")
        if self._continued is not None:
            (first_id, first_flags, begun), self._continued = self._continued, None
            if kind != h.CONTINUATION or stream_id != first_id or len(begun) > HEADER_BYTES_MAX:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "its headers do not end")
            self._take_headers(first_flags | flags & h.END_HEADERS, stream_id, begun + body)
        elif kind == h.HEADERS:
            self._take_headers(flags, stream_id, _unpadded(flags, body)[5 if flags & h.HAS_PRIORITY else 0 :])
        elif kind == h.WINDOW_UPDATE:
            self._take_window(stream_id, int.from_bytes(body) & h.WINDOW_MAX)
        elif kind == h.PING and not flags & h.ACK:
            self._say(h.frame(h.PING, h.ACK, 0, body))
        elif kind == h.SETTINGS and not flags & h.ACK:
            self._take_settings(body)
        elif kind == h.RST_STREAM and (stream := self.streams.get(stream_id)) is not None:
            code = int.from_bytes(body)
            text = f"the server reset the call with HTTP/2 error {code}"
            # Against RFC 9113, 8.7, HAProxy sends REFUSED_STREAM also for calls that it has passed on.
            stream.end(RpcError(_OF_RESET.get(code, Status.INTERNAL), text))
        elif kind == h.GOAWAY:
            code = int.from_bytes(body[4:8])
            is_orderly, self.is_refused = code == ErrorCode.NO_ERROR, code == ErrorCode.ENHANCE_YOUR_CALM
            self._take_goaway(int.from_bytes(body[:4]) & h.STREAM_MASK, is_orderly, body[8:].decode(errors="replace"))
        elif kind in (h.PUSH_PROMISE, h.CONTINUATION):
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, f"a frame of kind {kind} is out of place")

    def _take_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        if not flags & h.END_HEADERS:
            self._continued = stream_id, flags, block
            return
        status, details, is_grpc = self._heads.read(block)
        stream, is_last = self.streams.get(stream_id), flags & h.END_STREAM
        if stream is None or (status is None and not is_last):
            return
        if status is None or (status is Status.OK and stream.part):
            status, details = Status.INTERNAL, "the response is incomplete"
        is_only_response = is_grpc and not stream.has_data
        error = None if status is Status.OK else RpcError(status, details, is_only_response=is_only_response)
        stream.end(error, reset=not (is_last and stream.is_half_closed))

    def _take_window(self, stream_id: int, increment: int) -> None:
        if not stream_id:
            self.window += increment
        elif (stream := self.streams.get(stream_id)) is not None:
            stream.window += increment
            if stream.unsent:
                self._sending[stream_id] = stream
        self._pump()

    def _take_settings(self, body: bytes) -> None:
        if len(body) % _SETTING.size:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "its settings are cut off")
        for name, value in _SETTING.iter_unpack(body):
            if name == h.INITIAL_WINDOW_SIZE:
                for stream in self.streams.values():
                    stream.window += value - self._stream_window
                    if stream.unsent:
                        self._sending[stream.id] = stream
                self._stream_window = value
            elif name == h.MAX_FRAME_SIZE:
                self.frame_bytes_max = min(max(value, h.DEFAULT_FRAME_BYTES_MAX), WRITE_BYTES)
            elif name == h.MAX_CONCURRENT_STREAMS:
                self.streams_max = value
            elif name == h.HEADER_TABLE_SIZE and value < h.DEFAULT_TABLE_BYTES:
                self._table_update = h.NO_TABLE
        self._out.append(h.SETTINGS_ACK)
        self._open_queued()
        if not self.is_ready:
            self.is_ready = True
            self._on_change()

    def _take_goaway(self, last_id: int, is_orderly: bool, text: str) -> None:
        """Calls above ``last_id`` have not begun, unless the server has failed or has already answered one of them."""
        self.farewell = text
        later = [stream for stream in self.streams.values() if stream.id > last_id]
        is_unsent = is_orderly and not any(stream.has_data for stream in later)
        self.drain()
        for stream in reversed(later):  # the end of a link's first stream ends the link and its other calls
            stream.end(RpcError(Status.UNAVAILABLE, f"the server takes no more calls: {text}", is_unsent=is_unsent))


def _unpadded(flags: int, body: bytes) -> bytes:
    if not flags & h.PADDED:
        return body
    if not body or body[0] >= len(body):
        raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a frame has more padding than bytes")
    return body[1 : len(body) - body[0]]
