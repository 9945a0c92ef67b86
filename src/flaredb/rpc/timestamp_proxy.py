"""A client's connection to the store that a crowded PD has named as its proxy for timestamps (ADR 79)."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Callable
from contextlib import suppress

from flaredb.model.errors import ConfigError
from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.connection import Stream
from flaredb.security.tls import Tls

TAKE_TIMESTAMPS = "/flaredb.Timestamps/Take"
"""A store's stream with the messages of pdpb.PD/Tso, one request at a time. The store begins with an empty message."""

TAKES_PROXY = ("flaredb-takes-proxy", "1")
"""Metadata of a Tso stream whose client can use a proxy."""

USE_S_MIN = 10.0
USE_S_MAX = 30.0
"""After a random time between these, the client returns to PD, which may name another proxy."""

GRACE_S, GRACE_TRIPS = 0.1, 4
"""After a response of PD, a suspended proxy has this time left, and so many times as long as PD took."""


class ProxyLink:
    """Has at most one proxy. No call waits for it to connect."""

    def __init__(self, tls: Tls, on_response: Callable[[bytes], None], on_left: Callable[[bool], None]) -> None:
        """``on_left`` gets whether the proxy has failed. After it, no response of that proxy arrives any more."""
        self._tls, self._on_response, self._on_left = tls, on_response, on_left
        self._loop = asyncio.get_running_loop()
        self._channel: Channel | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._address = ""
        self._avoided_until_s = 0.0
        self._failures = 0
        """In a row. After one, that address is avoided for a while; after more all are, as stores may be overloaded."""

        self._due_s: float | None = None
        """When a suspended proxy must have responded; infinite until PD has."""

        self.stream: Stream | None = None
        """Set while the proxy takes requests."""

    def offer(self, address: str) -> None:
        """Connect to the proxy that PD has named, unless there is one already."""
        is_avoided = self._loop.time() < self._avoided_until_s and (address == self._address or self._failures > 1)
        if self._channel is None and not is_avoided:
            with suppress(ConfigError):  # the certificates are being replaced
                self._connect(address)

    def suspend(self) -> None:
        """Stop waiting for the request under way. Its response is discarded, and makes the proxy usable again."""
        assert self.stream is not None
        self._due_s = math.inf
        self._await_message(self.stream)

    def note_pd_response(self, took_s: float) -> None:
        """A suspended proxy may only have waited for PD. It has failed if it does not respond soon after PD has."""
        if self._due_s == math.inf:
            self._due_s = self._loop.time() + GRACE_S + GRACE_TRIPS * took_s
        elif self._due_s is not None and self._loop.time() > self._due_s:
            self.leave(has_failed=True)

    def leave(self, has_failed: bool = False) -> None:
        """End the connection, if there is one."""
        channel, self._channel, self.stream = self._channel, None, None
        self._due_s = None
        if channel is not None and self._timer is not None:
            self._timer.cancel()
            self._avoided_until_s = self._loop.time() + USE_S_MIN if has_failed else 0.0
            self._failures = self._failures + 1 if has_failed else 0
            self._on_left(has_failed)
            channel.abort()

    def _await_message(self, stream: Stream) -> None:
        def resume(_data: bytes) -> None:
            self.stream, stream.on_message, self._due_s = stream, self._on_response, None

        self.stream, stream.on_message = None, resume

    def _connect(self, address: str) -> None:
        channel = open_channel(address, self._tls)

        def on_end(_error: object) -> None:
            if self._channel is channel:
                self.leave(has_failed=True)

        self._await_message(channel.begin(TAKE_TIMESTAMPS, self._on_response, on_end))
        self._channel, self._address = channel, address
        self._timer = self._loop.call_later(USE_S_MIN + (USE_S_MAX - USE_S_MIN) * os.urandom(1)[0] / 255, self.leave)
