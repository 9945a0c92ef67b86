"""What FlareDB's modules get in place of the operating system's clocks, sockets, threads and randomness.

Only names inside FlareDB's own modules and aiohttp's date and resolver are replaced, and only while a world runs.
The standard library stays as it is.
"""

import gc
import http.client
import importlib
import io
import os
import pkgutil
import random
import secrets
import socket
import sys
import threading
import time
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from email.utils import formatdate
from functools import cache, partial
from queue import SimpleQueue
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any
from zlib import crc32

from aiohttp import ThreadedResolver, connector, web_response

from flaredb.engine import ballast, rocks
from flaredb.rpc import descriptors, tcp, this_process
from flaredb.rpc.descriptors import close_own
from flaredb.security import dialling
from flaredb.server import descriptors as shares
from flaredb.server import machine
from flaredb.server.observe import prometheus
from flaredb.server.store import cpu_meter, disk_waits
from flaredb.sim.system.loop import resolve
from flaredb.sim.system.tcp import Socket
from flaredb.sim.system.threads import Pool, Queue, Thread, running_loop
from flaredb.sim.world import SECOND, Patch, Patched
from flaredb.wire.peers import snapshot_stream

PACKAGES = ("server", "rpc", "client", "recipes", "status", "support")
"""The code that calls the operating system, and may run in a simulated process."""

_NOT_RUN = ("flaredb.server.pd.console.", "flaredb.client.directory.", "flaredb.client.tables.arrow")


class _BlockingSocket(io.RawIOBase):
    """HTTP for a simulated program without an event loop, such as ``flaredb status``. The world runs while it waits.

    It has what http.client needs of a socket. Pre: the world is not running.
    """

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


def _in_the_run(real: Any, stand_in: Any) -> Any:
    """A function that other threads, such as that of a real client, do not notice. Anything else stays as it is."""
    if isinstance(stand_in, type) or not callable(stand_in):
        return stand_in
    return lambda *args, **kwargs: (stand_in if threading.get_ident() == Patched.thread_id else real)(*args, **kwargs)


def _like(module: ModuleType, **changes: Any) -> SimpleNamespace:
    own = {name: _in_the_run(getattr(module, name, None), each) for name, each in changes.items()}
    return SimpleNamespace(**vars(module) | own)


def _clock_ns(clock: int) -> int:
    loop = running_loop()
    if clock == time.CLOCK_PROCESS_CPUTIME_ID:
        return loop.used_us * 1_000
    is_wall = clock in (time.CLOCK_REALTIME, getattr(time, "CLOCK_TAI", None))
    return loop.process.wall_ns() if is_wall else int(loop.time() * 1e9)


def _now_s() -> float:
    return running_loop().time()


def _cpu_s() -> float:
    return running_loop().used_us / SECOND


def _random(seed: Any = None) -> random.Random:
    return random.Random(running_loop().rng.random() if seed is None else seed)


def _random_bytes(size: int) -> bytes:
    return running_loop().rng.randbytes(size)


def _socket(*kind: int, fileno: int | None = None) -> Socket:
    return Socket(*kind) if fileno is None else running_loop().sockets[fileno]


def _close(sock: Socket | socket.socket) -> None:
    """The collector may finalize a real client during a run."""
    if isinstance(sock, Socket):
        sock.close()
    else:
        close_own(sock)


def _host() -> str:
    return running_loop().process.name


def _job_us(pool: str) -> int:
    disk = getattr(running_loop().process, "disk", None)
    return 0 if disk is None else int(disk.job_us(pool))


def _nothing(*_arguments: object) -> None:
    pass


_TIME: dict[str, Callable[..., float]] = {
    "monotonic": _now_s,
    "perf_counter": _now_s,
    "monotonic_ns": lambda: int(_now_s() * 1e9),
    "time": lambda: running_loop().process.wall_ns() / 1e9,
    "time_ns": lambda: running_loop().process.wall_ns(),
    "clock_gettime": lambda clock: _clock_ns(clock) / 1e9,
    "clock_gettime_ns": _clock_ns,
    "thread_time": _cpu_s,
    "process_time": _cpu_s,
}

_OS = {"urandom": _random_bytes, "getcwd": lambda: "/", "dup": int, "fsync": _nothing, "fdatasync": _nothing}

STAND_INS: list[tuple[Any, Any]] = [
    (time, _like(time, **_TIME, sleep=sleep)),
    *((getattr(time, name), function) for name, function in _TIME.items()),
    (os, _like(os, **_OS)),
    (gc, _like(gc, collect=_nothing)),
    (random, _like(random, Random=_random, SystemRandom=_random)),
    (random.SystemRandom, _random),
    (secrets, _like(secrets, token_bytes=_random_bytes, token_hex=lambda size: _random_bytes(size).hex())),
    (socket, _like(socket, socket=_socket, getaddrinfo=resolve, gethostname=_host)),
    (descriptors.own, lambda sock: sock),
    (close_own, _close),
    (tcp.unacknowledged_bytes, lambda sock: sock.unacknowledged_bytes),
    (dialling.http_connection, http_connection),
    (threading.Thread, Thread),
    (SimpleQueue, Queue),
    (ThreadPoolExecutor, partial(Pool, job_us=_job_us)),
    (rocks.open_rocks, lambda *_: running_loop().process.disk.open()),  # type: ignore[attr-defined]
    (ballast.make_room_to_start, _nothing),
    (this_process.machine_id, lambda: crc32(running_loop().process.machine.encode()) + 1),
    (machine.disk_id, lambda _directory: crc32(_host().encode()) + 1),
    (this_process.this_process, _host),
    (shares.share_descriptors, partial(shares.share_descriptors, limit=1 << 30)),
    (cpu_meter.cores_quota, lambda: 1),
    (prometheus.process_metrics, lambda *_: []),
    (disk_waits.pages_read, lambda: 0),
]
"""What the modules have imported, and what they get instead."""


@cache
def patches() -> list[Patch]:
    """Every place in ``PACKAGES`` that has something with a stand-in: as a global, or as the default of an argument."""
    for package in PACKAGES:
        for found in pkgutil.walk_packages(
            importlib.import_module(f"flaredb.{package}").__path__, f"flaredb.{package}."
        ):
            if not found.name.startswith(_NOT_RUN):
                importlib.import_module(found.name)
    by_id = {id(real): _in_the_run(real, stand_in) for real, stand_in in STAND_INS}
    prefixes = tuple(f"flaredb.{package}." for package in PACKAGES)
    own_core: Patch = (cpu_meter.CpuMeter, "_pools", lambda _meter: {"cpu": cpu_meter._Pool(1, _cpu_s())})
    result = [own_core, (web_response, "rfc822_formatted_time", lambda: formatdate(_TIME["time"](), usegmt=True))]
    result.append((connector, "DefaultResolver", ThreadedResolver))
    result.append((snapshot_stream, "isal_zlib", zlib))  # the bytes of ISA-L can differ with the processor
    for module in [module for name, module in sys.modules.items() if name.startswith(prefixes)]:
        result += [(module, name, by_id[id(value)]) for name, value in vars(module).items() if id(value) in by_id]
        for function in _functions(module):
            if any(id(value) in by_id for value in function.__defaults__ or ()):
                defaults = tuple(by_id.get(id(value), value) for value in function.__defaults__ or ())
                result.append((function, "__defaults__", defaults))
    return result


def _functions(module: ModuleType) -> Iterator[FunctionType]:
    for value in vars(module).values():
        if isinstance(value, type | FunctionType) and value.__module__ == module.__name__:
            members = vars(value).values() if isinstance(value, type) else (value,)
            yield from (member for member in members if isinstance(member, FunctionType))
