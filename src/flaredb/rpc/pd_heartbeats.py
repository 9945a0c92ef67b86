"""The region heartbeat stream from a store to PD's leader. PD sends its orders on it.

Heartbeats wait in a bounded queue that keeps only the newest of each region. When the stream ends, it is opened again.
Heartbeats may be lost then, so ``on_connected`` tells the store to report all regions that it leads.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.model.cluster import RegionHeartbeat
from flaredb.model.ids import RegionId
from flaredb.model.orders import RegionOrder
from flaredb.model.pd_errors import PdError, PdUnavailable
from flaredb.rpc.background import Background
from flaredb.rpc.errors import RpcError
from flaredb.rpc.log_event import log_event
from flaredb.rpc.order_refusals import OrderRefusals
from flaredb.rpc.outage import Outage
from flaredb.rpc.pd_errors import error_of_header, error_of_status
from flaredb.wire.pd_convert import heartbeat_to_pb
from flaredb.wire.pd_orders import UnknownOrder, order_from_pb
from flaredb.wire.services import PD_METHODS

if TYPE_CHECKING:
    from flaredb.rpc.pd import PdClient

QUEUED_REGIONS_MAX = 100_000
REOPEN_DELAY_MS_MIN = 50
REOPEN_DELAY_MS_MAX = 1_000
LASTING_STREAM_MS = 1_000
"""After a stream that lasted this long, the delay before the next one starts at its minimum again."""

log = logging.getLogger(__name__)


class HeartbeatStream:
    """Sends region heartbeats in the order in which they were queued. The counters only grow."""

    def __init__(self, client: PdClient, queued_regions_max: int = QUEUED_REGIONS_MAX) -> None:
        self.sent = 0
        self.dropped = 0
        """Heartbeats that were not sent because the queue was full."""

        self.rejected = 0
        """Heartbeats that PD refused, because they were stale or overlapped a newer region."""

        self.orders = 0
        """Orders received, including those that this version cannot carry out."""

        self.connects = 0
        self._client = client
        self._queued_regions_max = queued_regions_max
        self._queue: OrderedDict[RegionId, RegionHeartbeat] = OrderedDict()
        """Heartbeats are taken from the front, which gets slower and slower with a plain dict."""
        self._queued = asyncio.Event()
        self._background = Background(log)
        self._on_connected: Callable[[], None] = lambda: None
        self._outage = Outage(log, "the region heartbeat stream to PD")
        self._last_rejection = ""
        self._on_order: Callable[[RegionOrder], None] = lambda _order: None
        self._refusals = OrderRefusals(client.leader, client.tls)

    def send(self, heartbeat: RegionHeartbeat) -> None:
        """Queue a heartbeat without blocking. It replaces an unsent one of the same region."""
        region_id = heartbeat.region.id
        if region_id not in self._queue and len(self._queue) >= self._queued_regions_max:
            self._queue.popitem(last=False)
            self.dropped += 1
        self._queue[region_id] = heartbeat
        self._queued.set()

    def start(
        self, on_connected: Callable[[], None], on_order: Callable[[RegionOrder], None] = lambda _order: None
    ) -> None:
        """Open the stream and keep it open. Each new stream calls ``on_connected``, each order ``on_order``.

        Pre: the client is connected.
        """
        assert not self._background, "started twice"
        self._on_order = on_order
        self._on_connected = on_connected
        self._background.keep_up("region heartbeat stream", self._keep_open)

    async def stop(self) -> None:
        """Close the stream; queued heartbeats are not sent."""
        await asyncio.gather(self._background.stop(), self._refusals.stop())

    async def _keep_open(self) -> None:
        loop = asyncio.get_running_loop()
        delay_ms = REOPEN_DELAY_MS_MIN
        while True:
            opened_at_s = loop.time()
            try:
                await self._stream_once()
            except PdError as error:
                self._outage.failed(error)
            if loop.time() - opened_at_s >= LASTING_STREAM_MS / 1000:
                delay_ms = REOPEN_DELAY_MS_MIN
            await asyncio.sleep(delay_ms / 1000)
            delay_ms = min(delay_ms * 2, REOPEN_DELAY_MS_MAX)

    async def _stream_once(self) -> None:
        """Open one stream and use it until it ends, which always raises a PdError."""
        address = await self._client.leader()
        call = PD_METHODS["RegionHeartbeat"].on(self._client.channel(address))(
            metadata=self._client.forwarding(address)
        )
        self.connects += 1
        self._on_connected()
        halves = [asyncio.create_task(self._write(call)), asyncio.create_task(self._read(call))]
        try:
            with self._client.channels.using(address, call):
                await asyncio.wait(halves, return_when=asyncio.FIRST_COMPLETED)
            raise _reason_of_end(address, halves)
        finally:
            self._client.forget_leader(address)
            for half in halves:
                half.cancel()
            await asyncio.gather(*halves, return_exceptions=True)

    async def _write(self, call: Any) -> None:
        while True:
            await self._queued.wait()
            while self._queue:
                _, heartbeat = self._queue.popitem(last=False)
                request = heartbeat_to_pb(heartbeat)
                request.header.cluster_id = self._client.cluster_id
                await call.write(request)
                self.sent += 1
                self._outage.recovered()
            self._queued.clear()

    async def _read(self, call: Any) -> None:
        async for response in call:
            self._outage.recovered()
            rejection = error_of_header("a region heartbeat", response.header)
            if rejection is not None:
                self._on_rejected(str(rejection))
            else:
                self._take_order(response)

    def _take_order(self, response: Any) -> None:
        """Pass an order to the store, or cancel it if this version cannot carry it out. Ignore keep-alives."""
        try:
            order = order_from_pb(response)
        except ValueError as error:
            order = UnknownOrder(str(error), response.region_id)
        if order is None:
            return
        self.orders += 1
        if isinstance(order, RegionOrder):
            self._on_order(order)
        else:
            self._refusals.refuse(order)

    def _on_rejected(self, reason: str) -> None:
        self.rejected += 1
        if reason != self._last_rejection:
            self._last_rejection = reason
            log_event(log, logging.WARNING, "PD refuses a region heartbeat", error=reason)


def _reason_of_end(address: str, halves: list[asyncio.Task[None]]) -> PdError:
    """Why the stream ended. The reader's error comes first: it is PD's own, and the writer's only follows from it."""
    for half in reversed(halves):
        if half.done() and not half.cancelled():
            error = half.exception()
            if isinstance(error, RpcError):
                return error_of_status("the region heartbeat stream", address, error)
            if error is not None:
                raise error
    return PdUnavailable(f"PD {address} closed the region heartbeat stream")
