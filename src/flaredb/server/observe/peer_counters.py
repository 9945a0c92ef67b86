"""Counters of the traffic between stores, and the socket options for it."""

import asyncio
import socket
from contextlib import suppress
from dataclasses import field
from typing import Any

from flaredb.server.observe.histogram import Histogram
from flaredb.support.lazy_dataclasses import dataclass

DEAD_PEER_TIMEOUT_MS = 10_000
"""The kernel closes a connection after about this long if the other machine has disappeared."""


@dataclass(slots=True)
class PeerCounters:
    """Raft messages to and from other stores since the start. Numbers only grow."""

    messages_sent: int = 0
    """Messages written to a connection. They may still be lost."""

    messages_dropped: int = 0
    messages_received: int = 0
    """These two count only Raft's messages."""

    bytes_sent: int = 0
    bytes_received: int = 0
    connects: int = 0
    """Outgoing connections that the other store accepted."""

    reconnects: int = 0
    """Outgoing connections that replaced an earlier one."""

    refused_inbound: int = 0
    """Incoming connections closed because they did not come from a store of this cluster, or were too many."""


@dataclass(slots=True)
class SnapshotCounters:
    """Snapshots between stores since the start. Numbers only grow; bytes are those of chunks as they are sent."""

    sent: int = 0
    """Snapshots that the receiver confirmed."""

    send_failed: int = 0
    received: int = 0
    receive_failed: int = 0
    """Snapshots that were interrupted, damaged or too slow."""

    refused: int = 0
    """Snapshots that this store refused, for example because there were too many."""

    bytes_sent: int = 0
    bytes_received: int = 0
    send_seconds: Histogram = field(default_factory=Histogram)
    receive_seconds: Histogram = field(default_factory=Histogram)


def tune_socket(transport: asyncio.BaseTransport) -> None:
    """Disable Nagle's algorithm and enable keepalive."""
    sock: Any = transport.get_extra_info("socket")
    if sock is None:
        return
    with suppress(OSError, AttributeError):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, DEAD_PEER_TIMEOUT_MS // 2000)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, DEAD_PEER_TIMEOUT_MS // 2000)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_PEER_TIMEOUT_MS)
