"""HTTP for a simulated program without an event loop, such as ``flaredb status``. The world runs while it waits."""

from __future__ import annotations

import http.client
import io
from collections.abc import Callable
from typing import Any

from flaredb.sim.system.tcp import Socket
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import SECOND


class _BlockingSocket(io.RawIOBase):
    """Has what http.client needs of a socket. Pre: the world is not running."""

    def __init__(self, address: tuple[str, int], timeout_s: float, _source: object = None) -> None:
        self._socket, self._timeout_us = Socket(), int(timeout_s * SECOND)
        self._socket.connect_ex(address)
        self._wait(self._socket.is_writable)
        self._socket.raise_error()

    def _wait(self, is_ready: Callable[[], bool]) -> None:
        loop = self._socket.loop
        loop.world.run_until(loop.world.now_us + self._timeout_us, is_ready)
        loop.now_us = loop.world.now_us
        if not is_ready():
            raise TimeoutError("timed out")

    def setsockopt(self, *_: object) -> None:
        pass

    def sendall(self, data: bytes) -> None:
        self._socket.send(data)

    def makefile(self, _mode: str) -> io.BufferedReader[Any]:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._wait(self._socket.is_readable)
        data = self._socket.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        """A response may still be read afterwards, so the socket ends with its process."""


def sleep(seconds: float) -> None:
    """As time.sleep. Pre: the world is not running."""
    loop = running_loop()
    loop.world.run_until(loop.world.now_us + int(seconds * SECOND))
    loop.now_us = loop.world.now_us


def http_connection(address: tuple[str, int], timeout_s: float, _tls: object) -> http.client.HTTPConnection:
    """As security.dialling.http_connection."""
    connection = http.client.HTTPConnection(*address, timeout=timeout_s)
    connection._create_connection = _BlockingSocket  # type: ignore[attr-defined]
    return connection
