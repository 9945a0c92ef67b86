"""Timestamps from PD. Callers that ask at the same time share one request on one stream."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

import grpc

from flaredb.model.outcomes import Cause, NotSent
from flaredb.model.timestamps import LOGICAL_BITS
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


class _Asked:
    """One caller, who gets one outcome."""

    __slots__ = ("callback", "timer")

    def __init__(self, callback: Callable[[Any], None]) -> None:
        self.callback: Callable[[Any], None] | None = callback
        self.timer: asyncio.TimerHandle | None = None

    def answer(self, outcome: int | NotSent) -> None:
        callback, self.callback = self.callback, None
        if callback is not None:
            if self.timer is not None:
                self.timer.cancel()
            callback(outcome)


class Timestamps:
    """The timestamp oracle of one cluster, for one event loop."""

    def __init__(self, pd: PdClient) -> None:
        self._pd = pd
        self._waiting: deque[_Asked] = deque()
        self._asked: list[_Asked] = []
        """The callers of the request that is under way."""

        self._expected = 0
        """Average number of callers of the last requests."""

        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def ask(self, callback: Callable[[Any], None], timeout_ms: int) -> None:
        """Call ``callback`` with a new timestamp, or with NotSent if none comes within ``timeout_ms``."""
        asked = _Asked(callback)
        late = NotSent("PD gave no timestamp in time", Cause.PD_UNREACHABLE)
        asked.timer = asyncio.get_running_loop().call_later(max(0, timeout_ms) / 1000, asked.answer, late)
        self._waiting.append(asked)
        self._wake.set()
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run())

    def close(self) -> None:
        """End the stream; callers get NotSent."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
        self._fail(NotSent("the client was closed", Cause.PD_UNREACHABLE))

    async def _run(self) -> None:
        """Serve callers until the stream fails. The next call opens another."""
        address = ""
        failure = NotSent("PD gave no timestamp in time", Cause.PD_UNREACHABLE)
        try:
            address = await self._pd.leader()
            stream = PD_METHODS["Tso"].on(self._pd.channel(address))(metadata=((BOUNDS_KEY, PLAIN),))
            with self._pd.channels.using(address, stream):
                while True:
                    await self._serve(stream)
        except TimeoutError:
            self._pd.note_timeout(address, asyncio.get_running_loop().time() - self._pd.times.call_timeout_ms / 1000)
        except grpc.aio.AioRpcError as error:
            failure = not_sent(error_of_status("Tso", address, error))
            if failure.cause is Cause.OTHER_CLUSTER:
                failure.cause = Cause.PD_UNREACHABLE  # the search for the leader decides: PD may have moved
        except Exception as error:  # whatever it is, callers get an outcome and the next one a new stream
            failure = not_sent(error)
        self._pd.forget_leader(address)
        self._fail(failure)

    async def _serve(self, stream: Any) -> None:
        """Ask for as many timestamps as there are callers, and hand them out."""
        while not self._waiting:
            self._wake.clear()
            await self._wake.wait()
        if CROWD <= self._expected > len(self._waiting):
            await asyncio.sleep(COALESCE_S)
        count = min(len(self._waiting), BATCH_MAX)
        self._expected = (self._expected + count) // 2
        self._asked = [self._waiting.popleft() for _ in range(count)]
        header = pdpb.RequestHeader(cluster_id=self._pd.cluster_id)
        async with asyncio.timeout(self._pd.times.call_timeout_ms / 1000):
            await stream.write(pdpb.TsoRequest(header=header, count=count))
            response = await stream.read()
        if response is grpc.aio.EOF:
            raise PdUnavailable("PD closed the stream of timestamps")
        refusal = error_of_header("Tso", response.header)
        if refusal is not None:
            raise refusal
        # The answer has the last of ``count`` consecutive timestamps.
        last = (response.timestamp.physical << LOGICAL_BITS) + response.timestamp.logical
        asked, self._asked = self._asked, []
        for one, timestamp in zip(asked, range(last - count + 1, last + 1), strict=True):
            one.answer(timestamp)

    def _fail(self, failure: NotSent) -> None:
        self._task = None
        asked = [*self._asked, *self._waiting]
        self._asked = []
        self._waiting.clear()
        for one in asked:
            one.answer(failure)
