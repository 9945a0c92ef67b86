"""PD members as processes, and streams to them that cost the load next to nothing: frames are encoded once."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

import flaredb
from flaredb.local.ports import HOST, PortPicker
from flaredb.server.grpc import frames
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.services import PD_METHODS

READY_SECONDS = 60.0
SOURCES = Path(flaredb.__file__).parents[1]


def call(address: str, name: str, request: Any) -> Any:
    """Call a method of a member, again and again while it knows no leader."""
    method = PD_METHODS[name]
    with grpc.insecure_channel(address) as channel:
        unary = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        deadline_s = time.monotonic() + READY_SECONDS
        while True:
            try:
                return unary(request, timeout=READY_SECONDS, wait_for_ready=True)
            except grpc.RpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE or time.monotonic() > deadline_s:
                    raise


@dataclass(slots=True)
class Members:
    """Running members of PD by address."""

    processes: dict[str, subprocess.Popen[bytes]]
    cluster_id: int = 0

    @property
    def header(self) -> pdpb_pb2.RequestHeader:
        """The header of a request to them."""
        return pdpb_pb2.RequestHeader(cluster_id=self.cluster_id)

    def leader(self) -> str:
        """The address of the member that leads; waits until there is one."""
        found = call(next(iter(self.processes)), "GetMembers", pdpb_pb2.GetMembersRequest())
        self.cluster_id = found.header.cluster_id
        return str(found.leader.client_urls[0]).removeprefix("http://")

    def kill(self, address: str) -> None:
        """Kill a member for good."""
        process = self.processes.pop(address)
        process.kill()
        process.wait()


@contextmanager
def running_members(count: int, source: Path = SOURCES, *options: str) -> Iterator[Members]:
    """Start that many members, of the version in ``source``."""
    picker = PortPicker()
    ports = {picker.pick(): picker.pick() for _ in range(count)}
    group = ",".join(f"pd{port}=http://{HOST}:{peer_port}" for port, peer_port in ports.items())
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        members = Members({})
        for port, peer_port in ports.items():
            command = [sys.executable, "-m", "flaredb", "pd", "--client-urls", f"http://{HOST}:{port}"]
            command += ["--data-dir", f"{scratch}/{port}", *options]
            if count > 1:
                command += [
                    "--name",
                    f"pd{port}",
                    "--initial-cluster",
                    group,
                    "--peer-urls",
                    f"http://{HOST}:{peer_port}",
                ]
            log = stack.enter_context(open(f"{scratch}/{port}.log", "wb"))
            process = subprocess.Popen(command, stderr=log, env={**os.environ, "PYTHONPATH": str(source)})
            stack.callback(process.wait)
            stack.callback(process.kill)
            members.processes[f"{HOST}:{port}"] = process
        members.leader()
        yield members


class PdStream(asyncio.Protocol):
    """A stream of PD's. Responses are ignored."""

    def __init__(self, name: str) -> None:
        head = {
            b":method": b"POST",
            b":scheme": b"http",
            b":path": PD_METHODS[name].path.encode(),
            b":authority": b"pd",
        }
        head |= {b"content-type": b"application/grpc", b"te": b"trailers"}
        self._opening = (
            frames.PREFACE
            + frames.settings({frames.INITIAL_WINDOW_SIZE: frames.WINDOW_MAX})
            + frames.window_update(0, frames.WINDOW_MAX - frames.DEFAULT_WINDOW_BYTES)
            + frames.frame(
                frames.HEADERS, frames.END_HEADERS, 1, b"".join(frames.literal(*pair) for pair in head.items())
            )
        )
        self._received = b""
        self._windows = [frames.DEFAULT_WINDOW_BYTES, frames.DEFAULT_WINDOW_BYTES]
        """What may be sent on the connection, and on the stream."""
        self._unsent: list[bytes] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        transport.write(self._opening)

    @staticmethod
    def encode(request: Any) -> bytes:
        """The frame of a message."""
        data = request.SerializeToString()
        return frames.frame(frames.DATA, 0, 1, b"\0" + len(data).to_bytes(4, "big") + data)

    def send(self, encoded: list[bytes]) -> None:
        """Send frames as soon as the server's windows allow."""
        self._unsent += encoded
        self._flush()

    def _flush(self) -> None:
        count = 0
        for data in self._unsent:
            size = len(data) - frames.HEAD_BYTES
            if min(self._windows) < size:
                break
            self._windows = [window - size for window in self._windows]
            count += 1
        self.transport.write(b"".join(self._unsent[:count]))
        del self._unsent[:count]

    def data_received(self, data: bytes) -> None:
        data = self._received + data
        while len(data) >= frames.HEAD_BYTES:
            high, low, kind, flags, stream_id = frames.HEAD.unpack_from(data)
            size = frames.HEAD_BYTES + (high << 8) + low
            if len(data) < size:
                break
            self._take(kind, flags, stream_id, data[frames.HEAD_BYTES : size])
            data = data[size:]
        self._received = data

    def _take(self, kind: int, flags: int, stream_id: int, body: bytes) -> None:
        if kind == frames.WINDOW_UPDATE:
            self._windows[stream_id] += int.from_bytes(body, "big")
            self._flush()
        elif kind in (frames.SETTINGS, frames.PING) and not flags & frames.ACK:
            for at in range(0, len(body) if kind == frames.SETTINGS else 0, 6):
                if int.from_bytes(body[at : at + 2], "big") == frames.INITIAL_WINDOW_SIZE:
                    self._windows[1] += int.from_bytes(body[at + 2 : at + 6], "big") - frames.DEFAULT_WINDOW_BYTES
            self.transport.write(frames.frame(kind, frames.ACK, 0, body if kind == frames.PING else b""))


async def open_stream(address: str, name: str) -> PdStream:
    """Connect to a member and open a stream."""
    host, port = address.split(":")
    return (await asyncio.get_running_loop().create_connection(lambda: PdStream(name), host, int(port)))[1]
