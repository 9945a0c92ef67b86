"""The Tso stream. Every transaction waits for it, so a request is answered in the round of the event loop that read it.

A coroutine would need two more rounds: one to wake up, and one to flush its response.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from flaredb.model.signed_timestamps import sign
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import PdError, TakeTimestamps, Timestamps
from flaredb.pd_member.messages import NotLeading
from flaredb.rpc.timestamp_proxy import TAKES_PROXY
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.coroutines import (
    LARGE_REQUEST_BYTES,
    REQUESTS_WAITING_MAX,
    UNSENT_BYTES_MAX,
    CallFailed,
    read_request,
)
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import NOT_LEADER, PdLoop
from flaredb.server.pd.timestamp_proxies import TimestampProxies
from flaredb.store.reads.leases import ClientClock
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.stamps import machine_in, sent_ms_of

OFFER_SECONDS = 1.0
"""Time between two proxies that are named to one client. It keeps asking while it connects to the first."""

UNGUARDED_MS_MAX = 15_000
"""A barrier costs PD two writes. If each slow transaction set one, a crowded PD would get slower and slower."""


class TimestampStream:
    """The StreamHandler of one Tso stream. Requests are answered in their order, so PD has one at a time."""

    def __init__(
        self,
        loop: PdLoop,
        signing_key: bytes,
        proxies: TimestampProxies,
        admit: Callable[[Any, Stream], None],
        stream: Stream,
    ) -> None:
        """``admit`` gets each request first, and raises CallFailed to end the stream."""
        self._loop, self._admit, self._stream = loop, admit, stream
        self._signing_key = signing_key
        self._proxies = proxies
        self._next_offer_s = 0.0 if TAKES_PROXY in stream.head.metadata else math.inf
        machine = machine_in(stream.head.metadata)
        self._clock = ClientClock(machine) if machine else None
        self._waiting: deque[bytes] = deque()
        self._is_asking = False
        """PD has not answered the last request yet."""
        self._has_ended = False

    def on_message(self, data: bytes) -> None:
        """Answer a request, or queue it."""
        self._waiting.append(data)
        self._take_waiting()
        is_full = len(self._waiting) >= REQUESTS_WAITING_MAX or (self._waiting and len(data) > LARGE_REQUEST_BYTES)
        if is_full and not self._stream.is_paused:
            self._stream.connection.pause_reading(self._stream)

    def on_end(self) -> None:
        """The client sends no more requests. The stream ends once all are answered."""
        self._has_ended = True
        self._take_waiting()

    def on_cancel(self) -> None:
        """The client no longer waits for responses."""
        self._waiting.clear()

    def on_drain(self) -> None:
        """Responses have been sent."""
        self._take_waiting()

    def _take_waiting(self) -> None:
        stream = self._stream
        while self._waiting and not (self._is_asking or stream.is_over) and stream.unsent_bytes <= UNSENT_BYTES_MAX:
            data = self._waiting.popleft()
            try:
                request = read_request(pdpb_pb2.TsoRequest, data)
                self._admit(request, stream)
            except CallFailed as error:
                stream.fail(error.status, str(error))
                return
            proxies = self._proxies
            if not proxies.queued:
                asyncio.get_running_loop().call_soon(proxies.end_round)
            proxies.queued += 1
            stamp = self._clock.stamp(sent_ms_of(data)) if self._clock else None
            call = TakeTimestamps(request.count, time.time_ns() // 1_000, stamp)
            asked = self._loop.begin(call, at_once=proxies.queued == 1)  # the others share one step
            if asked.done():
                self._respond(asked.result())
            else:
                self._is_asking = True
                asked.add_done_callback(self._on_answer)
        if stream.is_over or self._waiting:
            return
        if stream.is_paused:
            stream.connection.resume_reading(stream)
        if self._has_ended and not self._is_asking:
            stream.finish()

    def _on_answer(self, asked: asyncio.Future[Any]) -> None:
        self._is_asking = False
        self._respond(asked.result())
        self._take_waiting()

    def _respond(self, result: Timestamps | NotLeading | PdError) -> None:
        if isinstance(result, NotLeading):
            self._stream.fail(Status.UNAVAILABLE, NOT_LEADER)
        elif isinstance(result, PdError):
            self._stream.fail(Status.INVALID_ARGUMENT, result.message)
        else:
            response = pdpb_pb2.TsoResponse(count=result.count)
            response.header.cluster_id = self._loop.cluster_id
            put_timestamp(response.timestamp, result)
            reached_ts = (result.physical_ms << LOGICAL_BITS | result.logical) + result.spare
            response.signed_ts = sign(reached_ts, self._signing_key)
            if self._loop.newcomers.are_unknown:
                response.has_new_member = True
            if self._proxies.is_crowded and self._loop.serves:
                self._advise(response)
            self._stream.send(response.SerializeToString())

    def _advise(self, response: pdpb_pb2.TsoResponse) -> None:
        response.unguarded_ms = min(self._loop.core.versions_kept_ms // 4, UNGUARDED_MS_MAX)
        if (now_s := time.monotonic()) >= self._next_offer_s:
            response.proxy, self._next_offer_s = self._proxies.choose(), now_s + OFFER_SECONDS


def put_timestamp(into: pdpb_pb2.Timestamp, stamp: Timestamps) -> None:
    """Fill in the last of these timestamps."""
    into.physical, into.logical = stamp.physical_ms, stamp.logical
    into.is_restored = True  # a gate: without it, the fencing tokens of 0.11's clients do not follow the clock
    if stamp.forked_ts:
        into.forked_ts = stamp.forked_ts
    if stamp.offset.ms:
        into.offset_ms, into.offset_since_ms = stamp.offset
