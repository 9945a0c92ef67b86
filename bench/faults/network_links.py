"""Hosts on this machine, joined by links with a rate, a delay and loss, over which the kernel's own TCP runs.

A host is a network namespace whose only route leads to a TUN device. A child process forwards the packets between these
devices, so the kernel needs no netem. The namespaces have no names, and vanish with their processes.
"""

import ctypes
import fcntl
import heapq
import multiprocessing
import os
import select
import socket
import struct
import subprocess
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count, product
from random import Random
from typing import NamedTuple

SERVERS = (1, 2, 3, 4)
CLIENT = 5
HOSTS = (*SERVERS, CLIENT)
QUEUE_S_MIN = 0.05
"""A link queues packets for one round trip, but at least for so long, and drops the rest."""
UNAVAILABLE = "this measurement needs Linux, root, /dev/net/tun and iproute2"
_LOSSES = Random(1)
_CLONE_NEWNET, _TUNSETIFF, _TUN_WITHOUT_HEADER = 0x40000000, 0x400454CA, 0x1001


class Shape(NamedTuple):
    """The properties of a link, in each direction. The default is a link without limits."""

    mbit: float = 0.0
    round_trip_ms: float = 0.0
    loss_percent: float = 0.0


class _Link(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_double) for name in (*Shape._fields, "busy_until_s", "carried_bytes"))


def ip(host: int) -> str:
    """The address of a host."""
    return f"192.0.2.{host}"


def _call_libc(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(f"{name}: {os.strerror(ctypes.get_errno())}")


class Network:
    """Moves this process to the host CLIENT for the rest of its life. Pre: it has no other thread."""

    def __init__(self, congestion_control: str) -> None:
        """Errors: SystemExit if this machine or user cannot make the hosts."""
        context = multiprocessing.get_context("fork")
        self._links = {ends: context.RawValue(_Link) for ends in product(HOSTS, HOSTS)}
        self._namespaces: dict[int, int] = {}
        try:
            self._devices = {host: self._add_host(host, congestion_control) for host in HOSTS}
        except (OSError, AttributeError, subprocess.CalledProcessError) as error:
            raise SystemExit(f"{UNAVAILABLE}: {error}") from error
        context.Process(target=self._forward, args=(os.getpid(),), daemon=True).start()

    def _add_host(self, host: int, congestion_control: str) -> int:
        _call_libc("unshare", _CLONE_NEWNET)
        self._namespaces[host] = os.open("/proc/self/ns/net", os.O_RDONLY)
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", b"tun0", _TUN_WITHOUT_HEADER).ljust(40, b"\0"))
        for command in (
            "link set lo up",
            "link set tun0 up txqueuelen 10000",
            f"address add {ip(host)} dev tun0",
            f"route add {ip(0)}/24 dev tun0 congctl {congestion_control}",
        ):
            subprocess.run(["ip", *command.split()], check=True)
        return device

    @contextmanager
    def on(self, host: int) -> Iterator[None]:
        """The sockets and processes that this thread makes meanwhile belong to that host."""
        _call_libc("setns", self._namespaces[host], _CLONE_NEWNET)
        try:
            yield
        finally:
            _call_libc("setns", self._namespaces[CLIENT], _CLONE_NEWNET)

    @contextmanager
    def shaped(self, shape: Shape, hosts: Iterable[int]) -> Iterator[None]:
        """Meanwhile every link between two of these hosts has the shape."""
        links = [self._links[source, target] for source, target in product(hosts, repeat=2)]
        before = [Shape(link.mbit, link.round_trip_ms, link.loss_percent) for link in links]
        for link in links:
            link.mbit, link.round_trip_ms, link.loss_percent = shape
        try:
            yield
        finally:
            for link, former in zip(links, before, strict=True):
                link.mbit, link.round_trip_ms, link.loss_percent = former

    def carried_bytes(self, links: Iterable[tuple[int, int]]) -> int:
        """All that these links, each a source and a target, have carried so far, with the headers of IP and TCP."""
        return int(sum(self._links[ends].carried_bytes for ends in links))

    def plain_tcp_s(self, shape: Shape, size_bytes: int) -> float:
        """The time from asking for so many bytes on a fresh connection until the last has arrived."""
        with self.on(SERVERS[0]):
            listener = socket.create_server((ip(SERVERS[0]), 0))

        def respond() -> None:
            with listener.accept()[0] as accepted:
                accepted.recv(1)
                accepted.sendall(bytes(size_bytes))

        with listener, self.shaped(shape, HOSTS), ThreadPoolExecutor(1) as pool:
            with socket.create_connection(listener.getsockname(), timeout=120) as connection:
                sender, began_s = pool.submit(respond), time.monotonic()
                connection.sendall(b"?")
                while connection.recv(1 << 20):
                    pass
            sender.result()
            return time.monotonic() - began_s

    def _forward(self, parent_pid: int) -> None:
        os.setsid()  # Linux shares the CPUs among sessions, and the links must not wait for the clients
        sources = {device: host for host, device in self._devices.items()}
        targets = {socket.inet_aton(ip(host)): host for host in HOSTS}
        travelling: list[tuple[float, int, int, bytes]] = []
        numbers = count()
        while os.getppid() == parent_pid:
            wait_s = max(travelling[0][0] - time.monotonic(), 0) if travelling else 0.5
            for device in select.select(sources, [], [], wait_s)[0]:
                with suppress(BlockingIOError):
                    for _ in range(32):
                        packet = os.read(device, 2048)
                        target = targets.get(packet[16:20])
                        if target and (arrival_s := _arrival_s(self._links[sources[device], target], len(packet))):
                            heapq.heappush(travelling, (arrival_s, next(numbers), target, packet))
            while travelling and travelling[0][0] <= time.monotonic():
                _, _, target, packet = heapq.heappop(travelling)
                os.write(self._devices[target], packet)


def _arrival_s(link: _Link, size_bytes: int) -> float | None:
    """Put a packet on the link. None if it is lost, or the queue is full."""
    now_s = time.monotonic()
    queued_s = max(link.busy_until_s - now_s, 0)
    if queued_s > max(link.round_trip_ms / 1e3, QUEUE_S_MIN) or 100 * _LOSSES.random() < link.loss_percent:
        return None
    link.busy_until_s = now_s + queued_s + (8 * size_bytes / (link.mbit * 1e6) if link.mbit else 0)
    link.carried_bytes += size_bytes
    return float(link.busy_until_s + link.round_trip_ms / 2e3)
