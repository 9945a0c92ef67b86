"""Asks a peer address which store listens there."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from flaredb.model.address import Address
from flaredb.security.tls import NO_TLS, Tls
from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.peer_stream import MAGIC, FrameKind, FrameReader, Identity, encode_frame

TIMEOUT_SECONDS = 1.0
_CHUNK_BYTES = 4_096


async def identify(address: str, timeout_seconds: float = TIMEOUT_SECONDS, tls: Tls = NO_TLS) -> Identity | None:
    """Return the identity of the store that listens at host:port; None if no store answers in time."""
    with suppress(OSError, ValueError, FrameError, TimeoutError):
        async with asyncio.timeout(timeout_seconds):
            host, port = Address.parse(address)
            reader, writer = await asyncio.open_connection(host, port, ssl=tls.client_context())
            try:
                writer.write(encode_frame(FrameKind.IDENTIFY, MAGIC))
                return await _read_identity(reader)
            finally:
                writer.close()
    return None


async def _read_identity(reader: asyncio.StreamReader) -> Identity | None:
    frames = FrameReader()
    while data := await reader.read(_CHUNK_BYTES):
        for kind, body in frames.feed(data):
            return Identity.decode(bytes(body)) if kind == FrameKind.IDENTITY else None
    return None
