"""Tells a slow store from a silent one, and a silent store from a dead connection (docs/design/clients.md#failures).

It uses health checks, because servers limit HTTP/2 pings. Any response counts, including an error status. A check can
wait behind a transfer in either direction, so that transfer's progress counts too.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls

HEALTH_CHECK = "/grpc.health.v1.Health/Check"

SLOWDOWN_MAX = 6
"""An overloaded store is checked up to this many times later. The checks of many clients would take all its time."""

SLOWDOWN_S = 15.0
"""How long that lasts after a slow response. A quiet client gets too few quick ones to notice a recovery."""


class Pulse:
    """The signs of life on one connection. Silence grows only by ``advance``; a slowdown ends by the clock."""

    def __init__(self, quiet_ms: int, on_revived: Callable[[], None], *, is_silent: bool) -> None:
        """After ``quiet_ms`` without a response the store is checked; after as long again it counts as silent."""
        self.is_silent = is_silent
        self.bypassed_ms = 0
        """For how long this connection has stayed silent since the store responded on a new one."""

        self._quiet_ms_max = self._usual_ms = quiet_ms
        self._slow_until_s = 0.0
        self._on_revived = on_revived
        self.quiet_ms = 0
        self._connection: tuple[Channel, str, Tls] | None = None
        self._check: Stream | None = None
        self._traffic = 0, 0
        self._bypass: asyncio.Task[None] | None = None

    @property
    def is_checking(self) -> bool:
        """True while a health check waits for its response."""
        return self._check is not None

    @property
    def slowdown_ms(self) -> int:
        """How much later than usual the store is checked, because it has been slow."""
        return self._quiet_ms_max - self._usual_ms

    def connected(self, channel: Channel, address: str, tls: Tls) -> None:
        """Note that the store has accepted the connection."""
        self._connection = channel, address, tls
        self.heard()

    def heard(self) -> None:
        """Note a response."""
        if self._check is not None or self._quiet_ms_max > self._usual_ms:
            self._adapt()
        self.quiet_ms = 0
        if self.is_silent:
            self.is_silent, self.bypassed_ms = False, 0
            if self._bypass is not None:
                self._bypass.cancel()
                self._bypass = None
            self._on_revived()

    def advance(self, elapsed_ms: int, *, is_expected: bool) -> None:
        """Note that calls have waited for ``elapsed_ms``. A wait that ``is_expected`` causes half as many checks."""
        self.quiet_ms += elapsed_ms // 2 if is_expected and self._check is None else elapsed_ms
        if self._has_moved():
            self.heard()
        if self.slowdown_ms and self.quiet_ms <= self._usual_ms and time.monotonic() >= self._slow_until_s:
            self._quiet_ms_max = self._usual_ms
        if self.quiet_ms < self._quiet_ms_max:
            return
        if self._connection is None:
            self.is_silent = True
            return
        channel, address, tls = self._connection
        if self._check is None:
            self._check = channel.begin(HEALTH_CHECK, lambda _response: None, self._on_checked, b"")
            self._traffic = channel.traffic()
        elif self.quiet_ms >= 2 * self._quiet_ms_max:
            self.is_silent = True
            if self._bypass is None:
                self._bypass = asyncio.create_task(_reach(address, tls))
            elif self._bypass.done():
                self.bypassed_ms += elapsed_ms

    async def stop(self) -> None:
        """End the checks. Pre: the channel is closed."""
        if self._bypass is not None:
            self._bypass.cancel()
            await asyncio.gather(self._bypass, return_exceptions=True)

    def _adapt(self) -> None:
        """Wait longer after a check that was slow but not in vain, and less again with each quicker response."""
        usual_ms, limit_ms = self._usual_ms, SLOWDOWN_MAX * self._usual_ms
        is_slow = usual_ms * 3 // 2 <= self.quiet_ms <= 2 * limit_ms
        self._quiet_ms_max = max(min(2 * self.quiet_ms, limit_ms) if is_slow else usual_ms, self._quiet_ms_max * 4 // 5)
        if is_slow:
            self._slow_until_s = time.monotonic() + SLOWDOWN_S

    def _has_moved(self) -> bool:
        """True if bytes have moved that the health check, or its response, waits behind.

        Other bytes prove nothing: the kernel of a frozen store acknowledges requests, and a proxy renews windows.
        """
        if self._check is None or self._connection is None:
            return False
        channel = self._connection[0]
        (received, delivered), self._traffic = self._traffic, channel.traffic()
        if received != self._traffic[0] and channel.is_receiving:
            return True
        return delivered != self._traffic[1] and self._check.undelivered_bytes() > 0

    def _on_checked(self, _error: RpcError | None) -> None:
        self._check = None
        asyncio.get_running_loop().call_soon(self.heard)  # a link that ends with its connection stays silent


async def _reach(address: str, tls: Tls) -> None:
    """Return once the store has responded on a new connection."""
    async with open_channel(address, tls) as channel:
        with suppress(RpcError):
            await channel.unary_unary(HEALTH_CHECK)(b"", wait_for_ready=True)
