"""The responses on region heartbeat streams: orders to stores, refused heartbeats, and keepalives.

A stream belongs to the store whose regions it reports (wire facts 4.4). An order is dropped if its store has no stream
or the queue is full, because PD repeats orders that show no effect.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import RegionOrder
from flaredb.server.pd.loop import LeadershipLost
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.pd_orders import order_to_pb

QUEUED_MAX = 1_024
"""Most orders, and most refusals, that wait on one stream."""

KEEP_ALIVE_SECONDS = 60.0


class OrderStream:
    """The queue of responses to one store. A newer order to a region replaces an older one."""

    def __init__(self) -> None:
        self.store_id: StoreId | None = None
        """The store whose regions the stream reports; None until the first heartbeat."""

        self._orders: OrderedDict[RegionId, RegionOrder] = OrderedDict()
        self._refusals: list[pdpb_pb2.RegionHeartbeatResponse] = []
        self._changed = asyncio.Event()
        self._is_ended = False
        self._is_deposed = False

    def put_order(self, order: RegionOrder) -> bool:
        """Queue an order. False if it was dropped because the queue is full."""
        if order.region_id not in self._orders and len(self._orders) >= QUEUED_MAX:
            return False
        self._orders.pop(order.region_id, None)
        self._orders[order.region_id] = order
        self._changed.set()
        return True

    def put_refusal(self, response: pdpb_pb2.RegionHeartbeatResponse) -> None:
        """Queue the refusal of a heartbeat. If the queue is full, the oldest one is dropped."""
        self._refusals.append(response)
        del self._refusals[:-QUEUED_MAX]
        self._changed.set()

    def end(self) -> None:
        """End the stream after sending what is queued."""
        self._is_ended = True
        self._changed.set()

    def depose(self) -> None:
        """End the stream at once with "not leader"."""
        self._is_deposed = True
        self._changed.set()

    async def responses(self) -> AsyncIterator[pdpb_pb2.RegionHeartbeatResponse]:
        """Yield responses without headers until ``end``, and an empty one after ``KEEP_ALIVE_SECONDS`` without any.

        Errors: LeadershipLost after ``depose``.
        """
        while True:
            if self._is_deposed:
                raise LeadershipLost
            while self._refusals:
                yield self._refusals.pop(0)
            while self._orders:
                _, order = self._orders.popitem(last=False)
                yield order_to_pb(order)
            if self._refusals or self._orders:
                continue
            if self._is_ended:
                return
            self._changed.clear()
            try:
                async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                    await self._changed.wait()
            except TimeoutError:
                yield pdpb_pb2.RegionHeartbeatResponse()


class OrderStreams:
    """The streams of all stores. Use it on the event loop's thread only."""

    def __init__(self) -> None:
        self.sent = 0
        """Number of orders queued on a stream."""

        self.dropped = 0
        """Number of orders dropped because their store had no stream or a full queue."""

        self._streams: dict[StoreId, OrderStream] = {}
        self._open: dict[OrderStream, None] = {}
        """All streams, also those of stores that have not reported a region yet."""

    def open(self) -> OrderStream:
        """A new stream; ``forget`` it when it has ended."""
        stream = OrderStream()
        self._open[stream] = None
        return stream

    def bind(self, store_id: StoreId, stream: OrderStream) -> None:
        """Send orders to this store on this stream from now on, instead of an earlier one."""
        if stream.store_id not in (None, store_id):
            self._unbind(stream)
        stream.store_id = store_id
        self._streams[store_id] = stream

    def forget(self, stream: OrderStream) -> None:
        """Called when the stream has ended."""
        self._open.pop(stream, None)
        self._unbind(stream)

    def _unbind(self, stream: OrderStream) -> None:
        if stream.store_id is not None and self._streams.get(stream.store_id) is stream:
            del self._streams[stream.store_id]

    def bound(self) -> set[StoreId]:
        """Ids of the stores that have a stream."""
        return set(self._streams)

    def end_all(self) -> None:
        """End every stream, because this PD leads no longer: the stores then report to the new leader."""
        for stream in self._open:
            stream.depose()

    def send(self, store_id: StoreId, order: RegionOrder) -> None:
        """Queue an order on its store's stream, or drop it. Never waits."""
        stream = self._streams.get(store_id)
        if stream is not None and stream.put_order(order):
            self.sent += 1
        else:
            self.dropped += 1
