"""Tells a client that a port takes no more connections, in the protocol that the client speaks."""

from __future__ import annotations

import asyncio
from typing import cast

from flaredb.wire.http2 import PREFACE, ErrorCode, goaway, settings


class PortFull(asyncio.Protocol):
    """Answers the first bytes of a connection with the reason. ``closed`` is set when the client has closed it."""

    def __init__(self, reason: str) -> None:
        self._reason = reason
        self._has_answered = False
        self._transport: asyncio.Transport | None = None
        self.closed = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._has_answered or self._transport is None:
            return
        self._has_answered = True
        if PREFACE.startswith(data[: len(PREFACE)]):
            self._transport.write(settings({}) + goaway(0, ErrorCode.ENHANCE_YOUR_CALM, self._reason))
        else:
            body = self._reason.encode()
            head = b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(body)
            self._transport.write(head + body)

    def connection_lost(self, _error: Exception | None) -> None:
        self.closed.set()

    def abort(self) -> bool:
        """Close the connection now. False if it has not been made."""
        if self._transport is not None:
            self._transport.abort()
        return self._transport is not None
