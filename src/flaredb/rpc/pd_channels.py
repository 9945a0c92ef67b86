"""The connections of one caller to PD's members, and the calls under way on them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc

from flaredb.model.pd_errors import PdUnavailable
from flaredb.rpc.channels import open_channel
from flaredb.security.tls import Tls


class PdChannels:
    """One connection for each address."""

    def __init__(self, tls: Tls, grace_s: float) -> None:
        """``grace_s``: how long calls may go on after their connection was replaced because of new certificates."""
        self._tls = tls
        self._grace_s = grace_s
        self._pem = (b"", b"", b"")
        """The certificates with which the channels were opened."""
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._calls: dict[Any, str] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def to(self, address: str) -> grpc.aio.Channel:
        """The connection to a member."""
        if self._tls and self._tls.pem() != self._pem:
            self._pem = self._tls.pem()
            for old in list(self._channels):
                self._close(old)
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = open_channel(address, self._tls)
        return channel

    @contextmanager
    def using(self, address: str, call: Any) -> Iterator[None]:
        """The block in which a call is awaited; the call ends with it.

        Errors: PdUnavailable if the connection is dropped. gRPC reports that as if the task had been cancelled.
        """
        task = asyncio.current_task()
        assert task is not None
        cancellations = task.cancelling()
        self._calls[call] = address
        try:
            yield
        except asyncio.CancelledError:
            if task.cancelling() > cancellations:
                raise
            raise PdUnavailable(f"PD at {address} did not answer in time") from None
        finally:
            del self._calls[call]
            call.cancel()

    def drop(self, address: str) -> None:
        """End a connection and its calls. The next call connects again, and resolves the host name again."""
        for call in [call for call, to in self._calls.items() if to == address]:
            call.cancel()
        if address in self._channels:
            self._close(address)

    def keep_only(self, address: str) -> None:
        """Drop the connections to all other members."""
        for other in [other for other in self._channels if other != address]:
            self.drop(other)

    async def close(self) -> None:
        """End all connections."""
        channels = list(self._channels.values())
        self._channels.clear()
        await asyncio.gather(*(channel.close() for channel in channels), *self._closing)

    def _close(self, address: str) -> None:
        closing = asyncio.get_running_loop().create_task(self._channels.pop(address).close(self._grace_s))
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)
