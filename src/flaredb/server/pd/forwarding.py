"""What a member does with the calls that only PD's leader can answer.

A follower passes unary calls on to the leader. Official clients use up their retries within milliseconds if they are
refused, so a call also waits for a moment while no leader is known. A call that was passed on once is not passed on
again, so calls never go round in circles. Streams are refused with "not leader", which makes clients look for the
leader, unless the client names the member that is to handle them.
"""

import asyncio
import logging
import math
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from flaredb.rpc.background import Background
from flaredb.rpc.channels import Channel, address_of_url, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import CallFailed, Coroutines, UnaryHandler
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.bounds import FORWARDED, ClientBounds
from flaredb.server.pd.deposed import Deposed, unless_deposed
from flaredb.server.pd.lookup_service import keys_looked_up
from flaredb.server.pd.loop import NOT_LEADER, PdLoop
from flaredb.server.rights.at_pd import FOR_CLIENT, passed_on_for
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.services import FORWARDED_HOST, PD_METHODS

LEADER_WAIT_SECONDS = 3.0
"""How long a call waits for a leader to be known."""

RETRY_SECONDS = 0.05
"""Pause after a call that did not reach the leader."""

CALL_SECONDS_MAX = 180.0
"""Time limit of a forwarded call whose client sets none."""

SUSPECT_SECONDS = 1.0
"""If a call takes longer, apart from connecting, its connection may be silent, and later calls use a new one."""

log = logging.getLogger(__name__)


class Forwarding:
    """Wraps the routes of calls that need the leader. Use it on the event loop's thread only."""

    def __init__(self, loop: PdLoop, bounds: ClientBounds, tls: Tls = NO_TLS) -> None:
        self._loop = loop
        self._bounds = bounds
        self._tls = tls
        self._background = Background(log)
        self._coroutines = Coroutines()
        self._channels: dict[str, Channel] = {}

    def routes(self, routes: Mapping[str, Route]) -> dict[str, Route]:
        """The routes by path, for a member that may not lead."""
        return {path: self._route(path, route) for path, route in routes.items()}

    async def stop(self) -> None:
        """End all forwarded calls."""
        await asyncio.gather(self._background.stop(), self._coroutines.stop())
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))
        self._channels.clear()

    def _route(self, path: str, route: Route) -> Route:
        if route.serve is None:
            return route
        if route.kind == "unary":
            return replace(route, serve=partial(self._serve_unary, path, route.serve))
        return replace(route, serve=partial(self._serve_stream, path, route.serve))

    # ------------------------------------------------ unary calls

    def _serve_unary(self, path: str, serve: Any, data: bytes, stream: Stream) -> None:
        if self._loop.leads:
            serve(data, stream)
        else:
            stream.handler = UnaryHandler(
                self._background.run("forwarding a call", self._pass_on(path, serve, data, stream))
            )

    async def _pass_on(self, path: str, serve: Any, data: bytes, stream: Stream) -> None:
        """Answer with the leader's answer. If the leader is lost meanwhile, ask the next one."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + LEADER_WAIT_SECONDS
        refusal = "no leader"
        while (left_s := deadline_s - now_s()) > 0:
            leader = await self._loop.wait_for_leader(left_s)
            if self._loop.leads:
                serve(data, stream)
                return
            if any(name == FORWARDED for name, _ in stream.head.metadata):
                refusal = NOT_LEADER
                break
            if leader is not None:
                try:
                    stream.answer(await unless_deposed(self._loop, leader, self._call(leader, path, data, stream)))
                    return
                except Deposed:
                    deadline_s = now_s() + LEADER_WAIT_SECONDS
                except RpcError as error:
                    if error.code is not Status.UNAVAILABLE:
                        stream.fail(error.code, error.details)
                        return
                await asyncio.sleep(RETRY_SECONDS)
        stream.fail(Status.UNAVAILABLE, refusal)

    async def _call(self, leader: MemberRecord, path: str, data: bytes, stream: Stream) -> bytes:
        timeout_s = CALL_SECONDS_MAX if stream.remaining_s is None else stream.remaining_s
        address = address_of_url(leader.client_urls[0])
        channel = self._channels.get(address)
        if channel is None:
            channel = self._channels[address] = open_channel(address, self._tls)
        metadata = (*self._metadata(stream), *self._bounds.metadata(stream, keys_looked_up(path, data)))
        loop = asyncio.get_running_loop()
        suspicion: asyncio.TimerHandle

        def suspect() -> None:
            nonlocal suspicion
            if (left_s := channel.handshake_s + SUSPECT_SECONDS - loop.time()) > 0:
                suspicion = loop.call_later(left_s, suspect)
            else:
                self._retire(address, channel)

        suspicion = loop.call_later(SUSPECT_SECONDS, suspect)
        answer: bytes = await channel.unary_unary(path)(data, timeout=timeout_s, metadata=metadata)
        suspicion.cancel()  # only after an answer: a client with a short deadline gives up earlier
        return answer

    # ------------------------------------------------ streams

    def _serve_stream(self, path: str, serve: Any, stream: Stream) -> Any:
        if self._loop.leads:
            return serve(stream)
        route = self._coroutines.stream(partial(self._pass_on_stream, path), None)
        assert route.serve is not None
        return route.serve(stream)

    async def _pass_on_stream(self, path: str, requests: AsyncIterator[bytes], stream: Stream) -> AsyncGenerator[bytes]:
        """Refuse the stream once there is a leader that the client can find. Pass it on if the client wants that."""
        leader = await self._loop.wait_for_leader(LEADER_WAIT_SECONDS)
        names = {name for name, _ in stream.head.metadata}
        if leader is None or self._loop.leads or FORWARDED_HOST not in names or FORWARDED in names:
            raise CallFailed(Status.UNAVAILABLE, NOT_LEADER)
        channel = open_channel(address_of_url(leader.client_urls[0]), self._tls)
        call = channel.stream_stream(path)(metadata=(*self._metadata(stream), *self._bounds.metadata(stream)))
        writer = asyncio.get_running_loop().create_task(self._write_all(path, requests, stream, call))
        try:
            while (data := await unless_deposed(self._loop, leader, call.read())) is not None:
                yield data
        except Deposed:
            raise CallFailed(Status.UNAVAILABLE, NOT_LEADER) from None
        except RpcError as error:
            raise CallFailed(error.code, error.details or NOT_LEADER) from error
        finally:
            writer.cancel()
            call.cancel()
            await asyncio.gather(writer, channel.close(), return_exceptions=True)

    async def _write_all(self, path: str, requests: AsyncIterator[bytes], stream: Stream, call: Any) -> None:
        async for request in requests:
            if path == PD_METHODS["Tso"].path:
                self._bounds.note_timestamp(stream)
            await call.write(request)
        await call.done_writing()

    # ------------------------------------------------ the leader

    def _retire(self, address: str, channel: Channel) -> None:
        """Use a connection for no further call."""
        if self._channels.get(address) is channel:
            del self._channels[address]
            self._background.run("closing a connection", channel.close(math.inf))  # its calls have deadlines

    @staticmethod
    def _metadata(stream: Stream) -> tuple[tuple[str, str], ...]:
        kept = (pair for pair in stream.head.metadata if pair[0] not in (FORWARDED_HOST, FOR_CLIENT))
        return (*kept, *passed_on_for(stream), (FORWARDED, "1"))
