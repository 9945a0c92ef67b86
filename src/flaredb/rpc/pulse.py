"""Tells a slow store from a silent one, and a silent store from a dead connection (ADR 51).

It uses health checks, because servers limit HTTP/2 pings. Any response counts, including an error status.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls

HEALTH_CHECK = "/grpc.health.v1.Health/Check"


class Pulse:
    """The signs of life on one connection. Its times advance only by ``advance``."""

    def __init__(self, quiet_ms: int, on_revived: Callable[[], None], *, is_silent: bool) -> None:
        """After ``quiet_ms`` without a response the store is checked; after as long again it counts as silent."""
        self.is_silent = is_silent
        self.bypassed_ms = 0
        """For how long this connection has stayed silent since the store responded on a new one."""

        self._quiet_ms_max = quiet_ms
        self._on_revived = on_revived
        self._quiet_ms = 0
        self._connection: tuple[Channel, str, Tls] | None = None
        self._check: asyncio.Task[None] | None = None
        self._bypass: asyncio.Task[None] | None = None

    @property
    def is_checking(self) -> bool:
        """True while a health check waits for its response."""
        return self._check is not None

    def connected(self, channel: Channel, address: str, tls: Tls) -> None:
        """Note that the store has accepted the connection."""
        self._connection = channel, address, tls
        self.heard()

    def heard(self) -> None:
        """Note a response."""
        self._quiet_ms = 0
        if self.is_silent:
            self.is_silent, self.bypassed_ms = False, 0
            if self._bypass is not None:
                self._bypass.cancel()
                self._bypass = None
            self._on_revived()

    def advance(self, elapsed_ms: int, *, only_watches: bool) -> None:
        """Note that calls have waited for ``elapsed_ms``. Watches wait by design, so they cause half as many checks."""
        self._quiet_ms += elapsed_ms // 2 if only_watches and self._check is None else elapsed_ms
        if self._quiet_ms < self._quiet_ms_max:
            return
        if self._connection is None:
            self.is_silent = True
            return
        channel, address, tls = self._connection
        if self._check is None:
            self._check = asyncio.create_task(self._check_on(channel))
        elif self._quiet_ms >= 2 * self._quiet_ms_max:
            self.is_silent = True
            if self._bypass is None:
                self._bypass = asyncio.create_task(_reach(address, tls))
            elif self._bypass.done():
                self.bypassed_ms += elapsed_ms

    async def stop(self) -> None:
        """End the checks."""
        tasks = [task for task in (self._check, self._bypass) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _check_on(self, channel: Channel) -> None:
        with suppress(RpcError):
            await channel.unary_unary(HEALTH_CHECK)(b"")
        self._check = None
        self.heard()


async def _reach(address: str, tls: Tls) -> None:
    """Return once the store has responded on a new connection."""
    async with open_channel(address, tls) as channel:
        with suppress(RpcError):
            await channel.unary_unary(HEALTH_CHECK)(b"", wait_for_ready=True)
