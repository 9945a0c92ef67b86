"""Timestamps from PD. Callers that ask at the same time share one request on one stream.

The request goes to PD, or to a store that PD has named as a proxy. If that is late or fails, PD is asked too.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from flaredb.model.outcomes import Cause, NotSent
from flaredb.model.timestamp_batches import TimestampBatches
from flaredb.rpc.background import before_waiting
from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd import PdClient, PdUnavailable
from flaredb.rpc.pd_errors import error_of_header, error_of_status, not_sent
from flaredb.rpc.this_process import machine_id
from flaredb.rpc.timestamp_proxy import TAKES_PROXY, ProxyLink
from flaredb.wire.encoded_bounds import BOUNDS_KEY, PLAIN
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS
from flaredb.wire.stamps import machine_metadata, stamped

COALESCE_S = 0.002
"""How long a request waits for more callers, if the last ones had more than there are now and at least CROWD. A request
costs as much as ten callers, and those that get their timestamps together share the frames of what they do next."""

CROWD = 4

CHECK_S = 0.05
"""How often deadlines are checked: callers may get their outcome later than their deadline by this much."""

SPARED_S = 0.9
"""For so long after using a proxy, PD is not asked for its members. Together with the interval of refreshes, it is
less than PD waits for callers to learn of a new one (server/pd/newcomers.py)."""

_LATE = "PD gave no timestamp in time"


class Timestamps:
    """The timestamp oracle of one cluster, for one event loop. Every caller gets one outcome."""

    def __init__(self, pd: PdClient, *, takes_proxy: bool = False) -> None:
        self._pd = pd
        self._loop = asyncio.get_running_loop()
        self._before_waiting = before_waiting(self._loop)
        self._batches = TimestampBatches()
        self._metadata = ((BOUNDS_KEY, PLAIN), TAKES_PROXY) if takes_proxy else ((BOUNDS_KEY, PLAIN),)
        self._proxy = ProxyLink(pd.tls, self._take_from_proxy, self._ask_pd)
        self._at_pd = 0
        """The number of the request that PD has not answered; 0: none. The proxy may have answered it already."""

        self._asked_s = 0.0
        self._expected = 0
        """Average number of callers of the last requests."""

        self._is_woken = False
        self._coalescer: asyncio.TimerHandle | None = None
        self._checker: asyncio.TimerHandle | None = None
        self._opening: asyncio.Task[None] | None = None
        self._stream: Stream | None = None
        self._address = ""
        self.response = pdpb.TsoResponse()
        """The newest. Its ``signed_ts`` saves stores a call to PD (docs/design/pd.md); TiKV's PD sends none."""

    def ask(self, callback: Callable[[Any], None], timeout_ms: int, count: int = 1) -> None:
        """Call ``callback`` with the last of ``count`` new timestamps, or with NotSent after ``timeout_ms``."""
        self._batches.add(callback, count, self._loop.time() + timeout_ms / 1000)
        if self._checker is None:
            self._checker = self._loop.call_later(CHECK_S, self._check)
        if not self._batches.count:
            self._wake()

    def close(self) -> None:
        """End the stream; callers get NotSent."""
        self._proxy.handle("error")
        for running in (self._opening, self._checker):
            if running is not None:
                running.cancel()
        self._opening = self._checker = None
        self._address = ""
        self._fail(NotSent("the client was closed", Cause.PD_UNREACHABLE))

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            self._before_waiting(self._consider)

    def _consider(self) -> None:
        self._is_woken = False
        if self._batches.count or not self._batches.waiting:
            return
        if CROWD <= self._expected > len(self._batches.waiting):
            self._coalescer = self._coalescer or self._loop.call_later(COALESCE_S, self._request)
        else:
            self._request()

    async def _open(self) -> None:
        try:
            self._address = await self._pd.leader()
            channel = self._pd.channel(self._address)
        except Exception as error:  # whatever it is, callers get an outcome and the next one a new stream
            self._opening = None
            self._fail(not_sent(error))
            return
        self._opening = None
        metadata = (*self._metadata, machine_metadata(machine_id()), *self._pd.forwarding(self._address))
        self._stream = channel.begin(PD_METHODS["Tso"].path, self._take_from_pd, self._on_end, metadata=metadata)
        self._pd.channels.track(self._address, self._stream)
        self._ask_pd()

    def _request(self) -> None:
        """Ask for the timestamps of those who wait."""
        if self._coalescer is not None:
            self._coalescer.cancel()
            self._coalescer = None
        if waiting := self._batches.waiting:
            self._expected = (self._expected + self._batches.begin()) // 2
            if self._proxy.state == "idle":
                self._proxy.send(self._encode_request(), min(due_s for _, _, due_s in waiting) - self._loop.time())
            else:
                self._ask_pd()

    def _encode_request(self) -> bytes:
        header = pdpb.RequestHeader(cluster_id=self._pd.cluster_id)
        return pdpb.TsoRequest(header=header, count=self._batches.count).SerializeToString()

    def _ask_pd(self) -> None:
        """Send the request under way to PD, unless PD owes a response or the proxy still has time."""
        if self._batches.count and not self._at_pd and self._proxy.state != "asked":
            if self._stream is not None:
                self._at_pd, self._asked_s = self._batches.number, self._loop.time()
                now_ms = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1_000_000  # uvloop's time may be old
                self._stream.send(stamped(self._encode_request(), now_ms))
            elif self._pd.tracker.known or not self._proxy.is_searching():
                self._opening = self._opening or self._loop.create_task(self._open())

    def _take_from_pd(self, data: bytes) -> None:
        self._pd.note_response(self._address, self._asked_s)
        self._proxy.note_pd_time(self._loop.time() - self._asked_s)
        number, self._at_pd = self._at_pd, 0
        if number != self._batches.number:  # these timestamps may be older than the callers who wait now
            self._ask_pd()
        elif (error := self._take(data)) is not None:
            self._fail(not_sent(error))
        elif self.response.proxy and self._stream is not None:
            self._proxy.offer(self.response.proxy)

    def _take_from_proxy(self, data: bytes) -> None:
        if self._take(data) is not None:
            self._proxy.handle("error")
        elif not self.response.has_new_member:
            self._pd.tracker.spared_until_s = self._loop.time() + SPARED_S

    def _take(self, data: bytes) -> Exception | None:
        """Distribute the response to the request under way, or return what is wrong with it."""
        try:
            response = pdpb.TsoResponse.FromString(data)
        except DecodeError as error:
            return error
        refusal, count = error_of_header("Tso", response.header), self._batches.count
        if refusal is not None or not 0 < count == response.count:
            return refusal or PdUnavailable(f"PD gave {response.count} timestamps in place of {count}")
        self.response = response
        if response.has_new_member:
            self._pd.tracker.spared_until_s = 0.0
        self._proxy.handle("served")
        self._batches.finish(self._pd.read_timestamp(response.timestamp))
        if self._batches.waiting:
            self._wake()
        return None

    def _on_end(self, error: RpcError | None) -> None:
        if self._stream is None:  # _fail is cancelling it
            return
        cause = None if error is None else error_of_status("Tso", self._address, error)
        failure = not_sent(cause or PdUnavailable("PD closed the stream of timestamps"))
        if failure.cause is Cause.OTHER_CLUSTER:
            failure.cause = Cause.PD_UNREACHABLE  # the search for the leader decides: PD may have moved
        self._fail(failure)

    def _check(self) -> None:
        now_s, batches = self._loop.time(), self._batches
        self._checker = self._loop.call_later(CHECK_S, self._check) if batches.count or batches.waiting else None
        late = batches.take_due(now_s)
        if self._proxy.state in ("asked", "hedged") and not self.response.has_new_member:
            self._pd.tracker.spared_until_s = now_s + SPARED_S
        self._ask_pd()
        if self._at_pd and now_s - self._asked_s >= self._pd.timeout_s:
            self._pd.note_timeout(self._address, self._asked_s)
            if self._at_pd:
                self._fail(NotSent(_LATE, Cause.PD_UNREACHABLE))
        for callback in late:
            callback(NotSent(_LATE, Cause.PD_UNREACHABLE))

    def _fail(self, failure: NotSent) -> None:
        """End the stream to PD. The next caller opens another."""
        stream, self._stream, self._at_pd = self._stream, None, 0
        if stream is not None:
            stream.cancel()
        self._pd.forget_leader(self._address)
        if self._proxy.state not in ("asked", "hedged"):
            self._batches.fail(failure)
