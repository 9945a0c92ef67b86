"""The connections of one caller to PD's members, and the calls under way on them."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from flaredb.rpc.calls import Call
from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls
from flaredb.wire.http2 import Status


class PdChannels:
    """One connection for each address."""

    def __init__(self, tls: Tls, grace_s: float) -> None:
        """``grace_s``: how long calls may go on after their connection was replaced because of new certificates."""
        self._tls = tls
        self._grace_s = grace_s
        self._pem = (b"", b"", b"")
        """The certificates with which the channels were opened."""
        self._channels: dict[str, Channel] = {}
        self._calls: dict[Stream, str] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def to(self, address: str) -> Channel:
        """The connection to a member."""
        if self._tls and self._tls.pem() != self._pem:
            self._pem = self._tls.pem()
            for old in list(self._channels):
                self._close(old)
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = open_channel(address, self._tls)
        return channel

    def track(self, address: str, stream: Stream) -> None:
        """Have a call end with UNAVAILABLE if the connection is dropped."""
        on_end = stream.on_end

        def end(error: RpcError | None) -> None:
            del self._calls[stream]
            on_end(error)

        if not stream.has_ended:
            self._calls[stream] = address
            stream.on_end = end

    @contextmanager
    def using(self, address: str, call: Call) -> Iterator[None]:
        """The block in which a tracked call is awaited; the call ends with it."""
        self.track(address, call.stream)
        try:
            yield
        finally:
            call.cancel()

    def drop(self, address: str) -> None:
        """End a connection and its calls. The next call connects again, and resolves the host name again."""
        if address in self._channels:
            self._close(address)
        for stream in [stream for stream, to in self._calls.items() if to == address]:
            stream.cancel(RpcError(Status.UNAVAILABLE, "it did not answer in time"))

    def keep_only(self, address: str) -> None:
        """Drop the connections to all other members."""
        for other in [other for other in self._channels if other != address]:
            self.drop(other)

    async def close(self) -> None:
        """End all connections."""
        channels = list(self._channels.values())
        self._channels.clear()
        for channel in channels:
            channel.abort()  # the tasks below may be cancelled before they begin
        await asyncio.gather(*(channel.close() for channel in channels), *self._closing)

    def _close(self, address: str) -> None:
        closing = asyncio.get_running_loop().create_task(self._channels.pop(address).close(self._grace_s))
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)
