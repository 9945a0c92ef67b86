"""Lets many large requests of one connection arrive a few at a time.

Clients send a frame of each call in turn, so none of their messages is complete before nearly all bytes of all have
arrived. Before those reach their limit, the server shrinks the window of all streams (RFC 9113, 6.9.2), and opens it
again for the oldest few.
"""

from collections.abc import Callable, Iterable

from flaredb.model.limits import KIB
from flaredb.server.grpc import frames as f
from flaredb.server.grpc.stream import Stream

UPLOADS_AT_ONCE = 4
SMALL_WINDOW_BYTES = 16 * KIB
"""Smaller requests never wait."""


class UploadQueue:
    """Streams keep counting with the full window, because data may be under way when the client learns of less."""

    def __init__(self, window_bytes: int, emit: Callable[[bytes], None]) -> None:
        self._window_bytes = window_bytes
        self._cut_bytes = window_bytes - min(SMALL_WINDOW_BYTES, window_bytes // 2)
        self._emit = emit
        self._opened: dict[Stream, None] = {}
        self.is_on = False

    def review(self, streams: Iterable[Stream]) -> None:
        """Begin or end queueing, or open the next calls' windows. ``streams``: the open calls, oldest first."""
        uploads: list[Stream] = []
        endless: list[Stream] = []
        for stream in streams:
            if not stream.is_half_closed and stream.head.route is not None:
                (endless if stream.head.route.kind == "stream" else uploads).append(stream)
        if len(uploads) <= UPLOADS_AT_ONCE:
            if self.is_on:
                self._end()
            return
        if not self.is_on:
            self.is_on = True
            self._emit(f.settings({f.INITIAL_WINDOW_SIZE: self._window_bytes - self._cut_bytes}))
        opened = [*endless, *uploads[:UPLOADS_AT_ONCE]]
        for stream in opened:
            if stream not in self._opened:
                self._open(stream)
        self._opened = dict.fromkeys(opened)

    def _open(self, stream: Stream) -> None:
        """Make up for the cut, less what the stream has left over from an earlier time."""
        left_over = min(max(-stream.uncredited_bytes, 0), self._cut_bytes)
        stream.uncredited_bytes += left_over
        if more := self._cut_bytes - left_over:
            stream.receive_window += more
            self._emit(f.window_update(stream.id, more))

    def _end(self) -> None:
        self.is_on = False
        self._emit(f.settings({f.INITIAL_WINDOW_SIZE: self._window_bytes}))
        for stream in self._opened:
            stream.uncredited_bytes -= self._cut_bytes  # it has got these twice now
        self._opened = {}
