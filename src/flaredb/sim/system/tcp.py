"""Simulated TCP sockets, with the parts of Linux's behaviour that FlareDB depends on.

Bytes arrive in order. A sender stalls while the receiver's window or the link's queue is full. What a cut link loses is
sent again after growing pauses. A killed process closes its connections, and a machine without power stays silent.
"""

import errno
import os
import socket
from collections import deque
from collections.abc import Callable
from contextvars import Context
from struct import Struct
from typing import Any, Self

from flaredb.model.limits import KIB, MIB
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import MS, SECOND

WINDOW_BYTES = 4 * MIB
"""The most that is on its way or unread, and also the most that a socket holds unsent."""

SEGMENT_BYTES = 8 * KIB
"""What crosses a link with a rate in one piece."""

RETRANSMIT_US_MIN, RETRANSMIT_US_MAX = 200 * MS, 120 * SECOND
ALIAS = ".lan"
"""With this suffix, the name of a process is a second name of its machine."""

SYN_RETRANSMIT_US = SECOND
FIRST_EPHEMERAL_PORT = 32_768
NOTSENT_LOWAT, USER_TIMEOUT, TCP_INFO = 25, 18, 11
"""Linux's numbers of these options."""

_INFO = Struct("=148xII36xI")
"""tcpi_min_rtt, tcpi_data_segs_in and tcpi_delivered of struct tcp_info."""

_SYN, _ACCEPTED, _RESET, _END = object(), object(), object(), b""


class Socket:
    """A non-blocking socket of the process that creates it: a listener, or one end of a connection."""

    family = socket.AF_INET

    def __init__(self, *_kind: int, loop: Any = None) -> None:
        self.loop = loop or running_loop()
        self._network, self._world = self.loop.process.network, self.loop.world
        self._number = self._network.next_descriptor()
        self.loop.sockets[self._number] = self
        self._address = self.loop.process.name, FIRST_EPHEMERAL_PORT + self._number % 28_000
        self._peer_address = "", 0
        self._peer: Socket | None = None
        self.context = Context()
        self.reader: Callable[[], object] | None = None
        self.writer: Callable[[], object] | None = None
        self._options: dict[tuple[int, int], Any] = {}
        self._backlog: deque[Socket] | None = None
        self._is_connected = self._is_closed = self._has_ended = self._is_ending = self._is_pumping = False
        self._error = 0
        self._unsent_bytes_max = WINDOW_BYTES
        self._received, self._unsent = bytearray(), bytearray()
        self._flying: deque[tuple[int, Any]] = deque()
        """The segments that have left, each with the time at which it is due at the other end."""
        self._flying_bytes = self._crossed_us = self._segments_in = self._segments_out = self._trip_us = 0
        self._retransmit_us = self._stuck_us = 0

    def __hash__(self) -> int:
        return self._number

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass  # only a duplicate is used like this, and closing that leaves the socket open

    # ------------------------------------------------ readiness

    def watch(self, role: str, callback: Callable[[], object] | None) -> bool:
        """Set or remove the "reader" or the "writer", which the loop calls while the socket is ready."""
        setattr(self, role, callback)
        self._poll()
        return True

    def serve(self) -> None:
        """Call the reader and the writer, as far as the socket is ready for them."""
        if self.reader is not None and self.is_readable():
            self.reader()
        if self.writer is not None and self.is_writable():
            self.writer()
        self._poll()

    def is_readable(self) -> bool:
        """True if ``recv`` or ``accept`` would not block."""
        return bool(self._received or self._backlog or self._has_ended or self._error)

    def is_writable(self) -> bool:
        """True if ``send`` would take a good deal, or the attempt to connect has ended."""
        return bool(self._error) or (self._is_connected and len(self._unsent) < self._unsent_bytes_max // 2)

    def _poll(self) -> None:
        if (self.reader is not None and self.is_readable()) or (self.writer is not None and self.is_writable()):
            self.loop.polled[self] = None
            self.loop.wake()

    # ------------------------------------------------ the methods of a socket

    def bind(self, address: tuple[str, int]) -> None:
        self._address = self._address[0], address[1] or self._address[1]
        if self._address in self._network.listeners:
            raise _error(errno.EADDRINUSE)

    def listen(self, _backlog_max: int) -> None:
        self._backlog = deque()
        self._network.listeners[self._address] = self

    def accept(self) -> tuple[Socket, tuple[str, int]]:
        if not self._backlog:
            raise BlockingIOError
        accepted = self._backlog.popleft()
        return accepted, accepted._peer_address

    def connect_ex(self, address: tuple[str, int]) -> int:
        self._peer_address, self._trip_us = (address[0].removesuffix(ALIAS), address[1]), self.loop.now_us
        self._launch(_SYN, self.loop.now_us)
        return errno.EINPROGRESS

    def send(self, data: Any, _flags: int = 0) -> int:
        self.raise_error()
        if self._is_ending:
            raise _error(errno.EPIPE)
        count, costs = 0, self.loop.process.costs
        while count < len(data) and (room := self._unsent_bytes_max - len(self._unsent)) > 0:
            self._unsent += data if len(data) <= room and not count else memoryview(data)[count : count + room]
            count = min(count + room, len(data))
            self._pump(self.loop.now_us)
        self.loop.spend(costs.socket + costs.kib * count // KIB)
        if data and not count:
            raise BlockingIOError
        return count

    def recv(self, size: int, _flags: int = 0) -> bytes:
        received, peer, costs = self._received, self._peer, self.loop.process.costs
        if not received:
            self.raise_error()
            if not self._has_ended:
                raise BlockingIOError
        data = bytes(received if len(received) <= size else received[:size])
        del received[:size]
        self.loop.spend(costs.socket + costs.kib * len(data) // KIB)
        if peer is not None and peer._unsent:
            peer._pump_at(self.loop.now_us + self._trip_us // 2)  # the window has opened
        return data

    def raise_error(self) -> None:
        """Errors: the OSError that has broken the connection, if any."""
        if self._error or self._is_closed:
            raise _error(self._error or errno.EBADF)

    def shutdown(self, _how: int) -> None:
        self._is_ending = self._has_ended = True
        self._pump(self.loop.now_us)
        self._poll()

    def close(self, *, is_silent: bool = False) -> None:
        if self._is_closed:
            return
        self._is_closed, self.reader, self.writer = True, None, None
        del self.loop.sockets[self._number]
        if self._backlog is not None:
            del self._network.listeners[self._address]
            for waiting in self._backlog:
                waiting.close(is_silent=is_silent)
        elif is_silent or self._peer is None:
            self._unsent.clear()
        elif self._received or (socket.SOL_SOCKET, socket.SO_LINGER) in self._options:
            self._unsent.clear()
            self._launch(_RESET, self.loop.now_us)
        elif not self._is_ending:
            self._is_ending = True
            self._pump(self.loop.now_us)
        self._received.clear()

    def fileno(self) -> int:
        return -1 if self._is_closed else self._number

    def getsockname(self) -> tuple[str, int]:
        return self._address

    def getpeername(self) -> tuple[str, int]:
        if not self._is_connected:
            raise _error(errno.ENOTCONN)
        return self._peer_address

    def setblocking(self, _is_blocking: bool) -> None:
        pass

    def setsockopt(self, level: int, option: int, value: Any) -> None:
        self._options[level, option] = value
        if (level, option) == (socket.IPPROTO_TCP, NOTSENT_LOWAT):
            speed = self._network.speed_of(self._address[0], self._peer_address[0])
            self._unsent_bytes_max = min(value, 2 * speed.piece_bytes)

    def getsockopt(self, level: int, option: int, size: int = 0) -> Any:
        if (level, option) == (socket.IPPROTO_TCP, TCP_INFO):
            return _INFO.pack(self._trip_us, self._segments_in, self._segments_out)[:size]
        return self._error

    @property
    def unacknowledged_bytes(self) -> int:
        """What the socket has taken, and the other machine has not got."""
        return len(self._unsent) + self._flying_bytes

    # ------------------------------------------------ the kernel

    def _pump(self, now_us: int) -> None:
        """Put on the link as much as the window and its queue take."""
        peer, unsent, source, target = self._peer, self._unsent, self._address[0], self._peer_address[0]
        if peer is None or self._error:
            return
        speed = self._network.speed_of(source, target)
        while unsent and (size := WINDOW_BYTES - self._flying_bytes - len(peer._received)) > 0:
            if speed.bytes_per_s:
                if self._crossed_us - now_us > speed.queue_us:
                    self._pump_at(self._crossed_us - speed.queue_us)
                    return
                size = min(size, SEGMENT_BYTES)
            segment = bytes(unsent if len(unsent) <= size else unsent[:size])
            del unsent[:size]
            self._flying_bytes += len(segment)
            self._crossed_us = self._network.cross(source, target, len(segment), now_us)
            self._launch(segment, self._crossed_us)
        if self._is_ending and not unsent:
            self._launch(_END, now_us)

    def _pump_at(self, when_us: int) -> None:
        def pump() -> None:
            self._is_pumping = False
            self._pump(self._world.now_us)
            self._poll()

        if not self._is_pumping:
            self._is_pumping = True
            self._world.at(when_us, pump)

    def _launch(self, segment: Any, now_us: int) -> None:
        due_us = now_us + self._network.segment_delay_us(self._address[0], self._peer_address[0])
        self._flying.append((due_us, segment))
        if len(self._flying) == 1:
            self._world.at(due_us, self._land)

    def _land(self) -> None:
        """Deliver the segments that are due, or try again later if the link is cut."""
        flying, now_us, network = self._flying, self._world.now_us, self._network
        ends = self._address[0], self._peer_address[0]
        if flying and network.is_cut(*ends):
            self._retransmit(flying[0][1] is _SYN)
            return
        while flying and flying[0][0] <= now_us:
            segment = flying[0][1]
            if network.mtus and type(segment) is bytes and network.is_too_large(*ends, len(segment)):
                self._retransmit(False)
                return
            self._retransmit_us = self._stuck_us = 0
            if segment is _SYN:
                self._knock()
            elif self._peer is not None:
                self._peer._take(segment)
            if not flying:
                return  # the connection has broken
            flying.popleft()
        if flying:
            self._world.at(flying[0][0], self._land)
        if self._unsent:
            self._pump_at(now_us + self._trip_us // 2)  # when the acknowledgement is back

    def _retransmit(self, is_syn: bool) -> None:
        timeout_us = self._options.get((socket.IPPROTO_TCP, USER_TIMEOUT), 0) * MS
        if 0 < timeout_us <= self._stuck_us or (self._is_closed and (is_syn or self._stuck_us > 60 * SECOND)):
            self._break(errno.ETIMEDOUT)
            return
        first_us = SYN_RETRANSMIT_US if is_syn else RETRANSMIT_US_MIN + self._trip_us
        self._retransmit_us = min(2 * self._retransmit_us, RETRANSMIT_US_MAX) or first_us
        pause_us = min(self._retransmit_us, timeout_us - self._stuck_us) if timeout_us else self._retransmit_us
        self._stuck_us += pause_us
        self._world.after(pause_us, self._land)

    def _knock(self) -> None:
        """A request for a connection has arrived at the other machine."""
        listener = self._network.listeners.get(self._peer_address)
        is_rejected = (self._address[0], self._peer_address[0]) in self._network.rejected
        if listener is None or listener._backlog is None or is_rejected:
            self._answer(lambda: self._break(errno.ECONNREFUSED))
        elif not self._is_closed:
            other = self._peer = Socket(loop=listener.loop)
            other._address, other._peer_address, other._peer = self._peer_address, self._address, self
            other._is_connected = True
            other._trip_us = self._trip_us = 2 * self._network.least_delay_us(self._address[0], other._address[0])
            other._launch(_ACCEPTED, self._world.now_us)
            listener._backlog.append(other)
            listener._poll()

    def _take(self, segment: Any) -> None:
        peer = self._peer
        assert peer is not None
        if type(segment) is bytes:
            peer._flying_bytes -= len(segment)
            peer._segments_out += 1
        if segment is _RESET:
            self._break(errno.ECONNRESET)
        elif self._is_closed or self._error:
            if segment is not _END:
                peer._answer(lambda: peer._break(errno.ECONNRESET))
        elif segment is _ACCEPTED:
            self._is_connected = True
        elif not segment:
            self._has_ended = True
        elif self._network.breaks_connection(self._address[0]):
            self._break(errno.ECONNRESET)
            peer._break(errno.ECONNRESET)
        else:
            self._received += segment
            self._segments_in += 1
        self._poll()

    def _answer(self, arrive: Callable[[], None]) -> None:
        """The other machine's kernel refuses a segment of this socket."""
        source, target = self._peer_address[0], self._address[0]
        if not self._network.is_cut(source, target):
            self._world.after(self._network.segment_delay_us(source, target), arrive)

    def _break(self, code: int) -> None:
        self._error = self._error or code
        self._unsent.clear()
        self._flying.clear()
        self._flying_bytes = 0
        self._poll()


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))
