"""A TCP relay whose connections can be slow, or go silent and deliver later what was sent meanwhile."""

import asyncio
import socket
from contextlib import suppress


class SilentRelay:
    def __init__(self, target):
        self.target = target
        self.connections = 0
        self.carried_bytes = 0
        self._piece_bytes, self._pause_s = 1 << 18, 0
        self._sockets = []
        self._gates = []
        self._is_frozen = False
        self._tasks = []
        self._writers = []

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for writer in self._writers:  # a task that is cancelled before its first step closes nothing
            writer.transport.abort()

    @property
    def has_first_ended(self):
        return self._tasks[0].done()

    def throttle(self, piece_bytes, pause_s):
        """Pause after each piece. The connections that are open now get small buffers, like those of a real link."""
        self._piece_bytes, self._pause_s = piece_bytes, pause_s
        for sock in self._sockets:
            with suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)

    def silence(self):
        """The connections that are open now carry nothing any more; new ones work."""
        for gate in self._gates:
            gate.clear()

    def freeze(self):
        """New connections are silent, too, like those to a frozen process."""
        self._is_frozen = True
        self.silence()

    def heal(self):
        self._is_frozen = False
        for gate in self._gates:
            gate.set()

    def _accept(self, reader, writer):
        if not self._server.is_serving():
            writer.transport.abort()
            return
        self._writers.append(writer)
        self.connections += 1
        gate = asyncio.Event()
        self._gates.append(gate)
        if not self._is_frozen:
            gate.set()
        self._tasks.append(asyncio.create_task(self._relay(gate, reader, writer)))

    async def _relay(self, gate, reader, writer):
        try:
            far_reader, far_writer = await asyncio.open_connection(*self.target.split(":"))
            self._writers.append(far_writer)
            self._sockets += [each.get_extra_info("socket") for each in (writer, far_writer)]
            await asyncio.gather(self._pass(gate, reader, far_writer), self._pass(gate, far_reader, writer))
        finally:
            writer.close()

    async def _pass(self, gate, reader, writer):
        try:
            with suppress(OSError):
                while data := await reader.read(self._piece_bytes):
                    self.carried_bytes += len(data)
                    if self._pause_s:
                        await asyncio.sleep(self._pause_s)
                    if not gate.is_set():
                        await gate.wait()
                        writer.write(data)
                        await asyncio.sleep(0.05)  # what was held up arrives before the news that the sender has left
                    else:
                        writer.write(data)
                    await writer.drain()
            await gate.wait()
        finally:
            writer.close()
