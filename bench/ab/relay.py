"""Delays TCP connections. Unlike the links of ``bench network``, this needs no root."""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

from bench.harness.demo import pause


def _forward(source: socket.socket, target: socket.socket, delay_s: float) -> None:
    travelling: SimpleQueue[tuple[float, bytes] | None] = SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                travelling.put((time.monotonic() + delay_s, data))
        travelling.put(None)

    Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while sent := travelling.get():
            pause(sent[0] - time.monotonic())
            target.sendall(sent[1])
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


@contextmanager
def relay(address: str, round_trip_ms: float) -> Iterator[str]:
    """An address that leads to this local one. Its clients must close before the block ends."""
    host, _, port = address.rpartition(":")

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((host, int(port))) as server:
                requests = Thread(target=_forward, args=(self.request, server, round_trip_ms / 2e3))
                requests.start()
                _forward(server, self.request, round_trip_ms / 2e3)
                requests.join()

    with ThreadingTCPServer((host, 0), Handler) as listener:
        Thread(target=listener.serve_forever, args=(0.1,)).start()
        try:
            yield f"{host}:{listener.server_address[1]}"
        finally:
            listener.shutdown()
