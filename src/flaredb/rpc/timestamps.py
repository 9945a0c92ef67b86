"""Timestamps from PD. Callers that ask at the same time share one request on one stream."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from flaredb.model.outcomes import Cause, NotSent
from flaredb.rpc.background import before_waiting
from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd import PdClient, PdUnavailable
from flaredb.rpc.pd_errors import error_of_header, error_of_status, not_sent
from flaredb.wire.encoded_bounds import BOUNDS_KEY, PLAIN
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS

BATCH_MAX = 10_000
"""Most timestamps in one request."""

COALESCE_S = 0.002
"""How long a request waits for more callers, if the last ones had more than there are now and at least CROWD. A request
costs as much as ten callers, and those that get their timestamps together share the frames of what they do next."""

CROWD = 4


CHECK_S = 0.05
"""How often deadlines are checked: callers may get their outcome later than their deadline by this much."""

_LATE = "PD gave no timestamp in time"

_Caller = tuple[Callable[[Any], None], float]
"""What takes the outcome, and the deadline in the loop's time."""


class Timestamps:
    """The timestamp oracle of one cluster, for one event loop. Every caller gets one outcome."""

    def __init__(self, pd: PdClient) -> None:
        self._pd = pd
        self._loop = asyncio.get_running_loop()
        self._before_waiting = before_waiting(self._loop)
        self._waiting: list[_Caller] = []
        self._asked: list[_Caller] = []
        """The callers of the request that is under way, without those whose deadline has passed."""

        self._count = 0
        """How many timestamps that request asks for; 0: there is none."""

        self._asked_s = 0.0
        self._expected = 0
        """Average number of callers of the last requests."""

        self._is_woken = False
        self._coalescer: asyncio.TimerHandle | None = None
        self._checker: asyncio.TimerHandle | None = None
        self._opening: asyncio.Task[None] | None = None
        self._stream: Stream | None = None
        self._address = ""
        self._requests: dict[int, bytes] = {}
        """Encoded, by their count."""

        self.signed_ts = b""
        """The newest timestamp with PD's MAC, which saves stores a call to PD (ADR 79). TiKV's PD sends none."""

    def ask(self, callback: Callable[[Any], None], timeout_ms: int) -> None:
        """Call ``callback`` with a new timestamp, or with NotSent if none comes within ``timeout_ms``."""
        self._waiting.append((callback, self._loop.time() + timeout_ms / 1000))
        if self._checker is None:
            self._checker = self._loop.call_later(CHECK_S, self._check)
        if not self._count:
            self._wake()

    def close(self) -> None:
        """End the stream; callers get NotSent."""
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
        if self._count or not self._waiting:
            return
        if self._stream is None:
            self._opening = self._opening or self._loop.create_task(self._open())
        elif CROWD <= self._expected > len(self._waiting):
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

        def on_end(error: RpcError | None) -> None:
            if self._stream is stream:
                self._on_end(error)

        path, metadata = PD_METHODS["Tso"].path, ((BOUNDS_KEY, PLAIN),)
        stream = self._stream = channel.begin(path, self._take, on_end, metadata=metadata)
        self._pd.channels.track(self._address, stream)
        self._wake()

    def _request(self) -> None:
        """Ask for as many timestamps as there are callers."""
        if self._coalescer is not None:
            self._coalescer.cancel()
            self._coalescer = None
        if self._stream is None or not self._waiting:
            return
        self._asked, self._waiting = self._waiting[:BATCH_MAX], self._waiting[BATCH_MAX:]
        count = self._count = len(self._asked)
        self._expected = (self._expected + count) // 2
        self._asked_s = self._loop.time()
        request = self._requests.get(count)
        if request is None:
            header = pdpb.RequestHeader(cluster_id=self._pd.cluster_id)
            request = self._requests[count] = pdpb.TsoRequest(header=header, count=count).SerializeToString()
        self._stream.send(request)

    def _take(self, data: bytes) -> None:
        try:
            response = pdpb.TsoResponse.FromString(data)
        except DecodeError as error:
            self._fail(not_sent(error))
            return
        refusal = error_of_header("Tso", response.header)
        if refusal is None and not 0 < self._count == response.count:
            refusal = PdUnavailable(f"PD gave {response.count} timestamps in place of {self._count}")
        if refusal is not None:
            self._fail(not_sent(refusal))
            return
        # The answer has the last of ``count`` consecutive timestamps.
        timestamp = self._pd.read_timestamp(response.timestamp) - self._count
        self.signed_ts = response.signed_ts
        asked, self._asked, self._count = self._asked, [], 0
        for callback, _ in asked:
            timestamp += 1
            callback(timestamp)
        if self._waiting:
            self._wake()

    def _on_end(self, error: RpcError | None) -> None:
        if error is None:
            failure = not_sent(PdUnavailable("PD closed the stream of timestamps"))
        else:
            failure = not_sent(error_of_status("Tso", self._address, error))
        if failure.cause is Cause.OTHER_CLUSTER:
            failure.cause = Cause.PD_UNREACHABLE  # the search for the leader decides: PD may have moved
        self._fail(failure)

    def _check(self) -> None:
        now_s = self._loop.time()
        self._checker = self._loop.call_later(CHECK_S, self._check) if self._count or self._waiting else None
        if self._count and now_s - self._asked_s >= self._pd.times.call_timeout_ms / 1000:
            self._pd.note_timeout(self._address, self._asked_s)
            if self._count:
                self._fail(NotSent(_LATE, Cause.PD_UNREACHABLE))
        late = [callback for callback, due_s in (*self._asked, *self._waiting) if due_s <= now_s]
        if late:
            self._asked = [caller for caller in self._asked if caller[1] > now_s]
            self._waiting = [caller for caller in self._waiting if caller[1] > now_s]
            for callback in late:
                callback(NotSent(_LATE, Cause.PD_UNREACHABLE))

    def _fail(self, failure: NotSent) -> None:
        """End the stream. The next caller opens another."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.cancel()
        self._pd.forget_leader(self._address)
        callers = [*self._asked, *self._waiting]
        self._asked, self._waiting, self._count = [], [], 0
        for callback, _ in callers:
            callback(failure)
