"""asyncio's transport on a simulated socket."""

import asyncio
from collections.abc import Iterable
from typing import Any

from flaredb.model.limits import KIB
from flaredb.sim.system.tcp import Socket

READ_BYTES = 256 * KIB


class Transport(asyncio.Transport):
    """Connects a protocol to a socket, buffers what the socket does not take, and tells the protocol to pause."""

    def __init__(self, sock: Socket, protocol: Any) -> None:
        super().__init__({"socket": sock, "peername": sock.getpeername(), "sockname": sock.getsockname()})
        self._socket, self._protocol = sock, protocol
        self._buffer = bytearray()
        self._high_bytes = 64 * KIB
        self._is_closing = self._is_lost = self._is_full = False
        self.resume_reading()
        protocol.connection_made(self)

    def __hash__(self) -> int:
        return hash(self._socket)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def pause_reading(self) -> None:
        self._socket.watch("reader", None)

    def resume_reading(self) -> None:
        if not self._is_closing:
            self._socket.watch("reader", self._read)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:  # noqa: ARG002
        self._high_bytes = 64 * KIB if high is None else high

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def write(self, data: Any) -> None:
        if self._is_lost or not data:
            return
        count = 0 if self._buffer else self._send(data)
        if count < len(data):
            self._buffer += memoryview(data)[count:]
            self._socket.watch("writer", self._write_on)
            if len(self._buffer) > self._high_bytes and not self._is_full:
                self._is_full = True
                self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self.pause_reading()
        if not self._buffer:
            self.abort()

    def abort(self, error: OSError | None = None) -> None:
        def lose() -> None:
            self._socket.close()
            self._protocol.connection_lost(error)

        if not self._is_lost:
            self._is_closing = self._is_lost = True
            self._buffer.clear()
            self._socket.reader = self._socket.writer = None
            self._socket.loop.call_soon(lose)

    def _send(self, data: Any) -> int:
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0
        except OSError as error:
            self.abort(error)
            return len(data)

    def _write_on(self) -> None:
        del self._buffer[: self._send(self._buffer)]
        if self._is_full and len(self._buffer) <= self._high_bytes // 4 and not self._is_lost:
            self._is_full = False
            self._protocol.resume_writing()
        if not self._buffer:
            self._socket.watch("writer", None)
            if self._is_closing:
                self.abort()

    def _read(self) -> None:
        protocol = self._protocol
        room: Any = protocol.get_buffer(-1) if isinstance(protocol, asyncio.BufferedProtocol) else None
        try:
            data = self._socket.recv(READ_BYTES if room is None else len(room))
        except OSError as error:
            self.abort(error)
            return
        if not data:
            self.pause_reading()
            if not protocol.eof_received():
                self.close()
        elif room is None:
            protocol.data_received(data)
        else:
            room[: len(data)], room = data, None
            protocol.buffer_updated(len(data))
