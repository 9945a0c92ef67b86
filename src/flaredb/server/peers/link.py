"""Sends Raft messages: one connection to each store.

``PeerLinks.send`` never waits. A message that cannot be sent now is dropped and reported, because Raft repeats lost
messages. Connections are made in the background. The receiving end is ``server``.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cluster import NO_PROCESS, StoreProcess
from flaredb.model.ids import ClusterId, StoreId
from flaredb.security.dialling import connect
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.peer_counters import PeerCounters
from flaredb.server.peers.frame_stream import FrameStream, Refused
from flaredb.server.peers.server import PeerServer
from flaredb.server.peers.silence import LOOKS_PER_ELECTION, SilenceWatch
from flaredb.server.settings.addresses import read_address
from flaredb.wire.envelopes import RaftEnvelope
from flaredb.wire.frames import encode_envelopes_after
from flaredb.wire.peer_stream import (
    ENVELOPES_HEAD,
    FRAME_SIZE_BYTES_MAX,
    FrameKind,
    Hello,
    set_frame_length,
)

__all__ = ["PeerCounters", "PeerLinkLimits", "PeerLinks", "PeerServer"]

Resolve = Callable[[StoreId], Awaitable[str]]

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PeerLinkLimits:
    """Limits and delays of outgoing connections."""

    write_buffer_bytes_max: int = 32 * 1024 * 1024
    """Messages are dropped while this much is unsent. One frame may exceed it."""

    frame_size_bytes_max: int = FRAME_SIZE_BYTES_MAX
    pending_envelopes_max: int = 64
    pending_bytes_max: int = 1024 * 1024
    """Messages kept while the first connection is made, so that the first votes are not lost."""

    redial_delay_ms_min: int = 50
    redial_delay_ms_max: int = 500
    dial_timeout_ms: int = 3_000
    """Time for resolving the address, connecting and the welcome together."""

    unreached_interval_ms: int = 100
    stop_flush_ms: int = 500


class PeerLinks:
    """The outgoing connections of this store, by destination."""

    def __init__(
        self,
        cluster_id: ClusterId,
        store_id: StoreId,
        resolve: Resolve,
        on_unreached: Callable[[StoreId], None],
        on_reached: Callable[[StoreId], None],
        *,
        counters: PeerCounters | None = None,
        limits: PeerLinkLimits | None = None,
        process: Callable[[], StoreProcess] = lambda: NO_PROCESS,
        peer_address: str = "",
        what: str = "store",
        tls: Tls = NO_TLS,
        on_refused: Callable[[str], None] = lambda _reason: None,
    ) -> None:
        """``process`` and ``peer_address`` are sent to other stores when connecting. ``what`` they are, for the log.
        ``on_refused`` gets the reason whenever another store does not take a connection."""
        self.cluster_id = cluster_id
        self.store_id = store_id
        self.resolve = resolve
        self.on_unreached = on_unreached
        self.on_reached = on_reached
        self.counters = counters or PeerCounters()
        self.limits = limits or PeerLinkLimits()
        self.tls = tls
        self.on_refused = on_refused
        self._process = process
        self._peer_address = peer_address
        self.what = what
        self._links: dict[StoreId, _Link] = {}
        self._stopped = False
        self._watch_timer: asyncio.TimerHandle | None = None

    def watch(self, echo_of: Callable[[StoreId], int | None], election_ms: int) -> None:
        """From now on, replace connections that deliver nothing for two election timeouts (silence.py)."""
        delay_s = election_ms / LOOKS_PER_ELECTION / 1000
        self._watch_timer = asyncio.get_running_loop().call_later(delay_s, self.watch, echo_of, election_ms)
        for store_id, link in self._links.items():
            link.close_if_silent(echo_of(store_id))

    def send(self, to_store: StoreId, envelopes: list[RaftEnvelope]) -> None:
        """Send in order, without waiting. If messages have to be dropped, ``on_unreached`` is called."""
        if self._stopped:
            self.counters.messages_dropped += len(envelopes)
            return
        link = self._links.get(to_store)
        if link is None:
            link = self._links[to_store] = _Link(self, to_store)
        link.send(envelopes)

    def hello_to(self, to_store: StoreId) -> Hello:
        """Make the first frame of a connection to that store."""
        process, address = self._process(), self._peer_address
        return Hello(self.cluster_id, self.store_id, to_store, process=process, peer_address=address)

    def connected(self) -> list[StoreId]:
        """Ids of the connected stores, ascending."""
        return sorted(store_id for store_id, link in self._links.items() if link.is_connected)

    async def stop(self) -> None:
        """Flush for up to ``stop_flush_ms``, then close every connection. Later messages are dropped."""
        self._stopped = True
        if self._watch_timer is not None:
            self._watch_timer.cancel()
        await asyncio.gather(*(link.stop() for link in self._links.values()))


class _Link:
    """The connection to one store: open, being made, or idle until the next message."""

    def __init__(self, links: PeerLinks, to_store: StoreId) -> None:
        self._links = links
        self._limits = links.limits
        self._counters = links.counters
        self._to_store = to_store
        self._stream: FrameStream | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._pending: list[RaftEnvelope] = []
        self._pending_bytes = 0
        self._failures = 0
        """Failed attempts and broken connections since the last welcome. Sets the delay before the next attempt."""

        self._was_wanted = False
        """There were messages to send since the last attempt began, so another attempt is worth it."""

        self._was_connected = False
        self._last_failure = ""
        self._unreached_at_s = float("-inf")
        self._silence = SilenceWatch()

    @property
    def is_connected(self) -> bool:
        return self._stream is not None

    def send(self, envelopes: list[RaftEnvelope]) -> None:
        if self._stream is not None:
            self._write(self._stream.transport, envelopes)
            return
        self._was_wanted = True
        self._keep_first(envelopes)
        if self._dialling is None:
            self._dialling = asyncio.get_running_loop().create_task(self._dial_until_connected())

    def close_if_silent(self, echo: int | None) -> None:
        if self._stream is not None and self._silence.gives_up(echo):
            stream, self._stream = self._stream, None
            stream.abort()
            self._failed("it confirms no heartbeats")

    async def stop(self) -> None:
        if self._dialling is not None:
            self._dialling.cancel()
            await asyncio.wait([self._dialling])
        if self._stream is not None:
            stream, self._stream = self._stream, None
            await stream.close(self._limits.stop_flush_ms)

    def _write(self, transport: asyncio.Transport, envelopes: list[RaftEnvelope]) -> None:
        if transport.get_write_buffer_size() >= self._limits.write_buffer_bytes_max:
            self._drop(len(envelopes))
            return
        frame = encode_envelopes_after(ENVELOPES_HEAD, envelopes)
        if len(frame) > self._limits.frame_size_bytes_max:
            self._write_halves(transport, envelopes, len(frame))
            return
        set_frame_length(frame)
        transport.write(frame)
        self._counters.messages_sent += len(envelopes)
        self._counters.bytes_sent += len(frame)

    def _write_halves(self, transport: asyncio.Transport, envelopes: list[RaftEnvelope], size_bytes: int) -> None:
        if len(envelopes) == 1:
            region_id = envelopes[0].region_id
            log.error("a Raft message of %d bytes for region %d is too large to send", size_bytes, region_id)
            self._drop(1)
            return
        middle = len(envelopes) // 2
        self._write(transport, envelopes[:middle])
        self._write(transport, envelopes[middle:])

    def _keep_first(self, envelopes: list[RaftEnvelope]) -> None:
        for kept, envelope in enumerate(envelopes):
            size_bytes = _payload_bytes(envelope)
            is_full = len(self._pending) >= self._limits.pending_envelopes_max
            if is_full or self._pending_bytes + size_bytes > self._limits.pending_bytes_max:
                self._drop(len(envelopes) - kept)
                return
            self._pending.append(envelope)
            self._pending_bytes += size_bytes

    def _take_pending(self) -> list[RaftEnvelope]:
        pending, self._pending, self._pending_bytes = self._pending, [], 0
        return pending

    def _drop(self, message_count: int) -> None:
        self._counters.messages_dropped += message_count
        self._report_unreached()

    def _report_unreached(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._unreached_at_s >= self._limits.unreached_interval_ms / 1000:
            self._unreached_at_s = now_s
            self._links.on_unreached(self._to_store)

    async def _dial_until_connected(self) -> None:
        try:
            while self._was_wanted:
                if self._failures:
                    await asyncio.sleep(self._redial_delay_s())
                self._was_wanted = False
                if await self._dial_once():
                    return
        finally:
            self._dialling = None

    def _redial_delay_s(self) -> float:
        doubled = self._limits.redial_delay_ms_min << min(self._failures - 1, 16)
        return min(doubled, self._limits.redial_delay_ms_max) / 1000

    async def _dial_once(self) -> bool:
        address = "unknown address"
        stream = FrameStream(lambda: self._lost(stream))
        try:
            async with asyncio.timeout(self._limits.dial_timeout_ms / 1000):
                address = await self._links.resolve(self._to_store)
                await self._connect(stream, address)
        except Exception as error:
            # No such name, refused, wrong cluster, PD unavailable: all of them are retried.
            stream.abort()
            self._failed(f"{address}: {_describe(error)}")
            if isinstance(error, Refused):
                self._links.on_refused(str(error))
            return False
        except BaseException:
            stream.abort()
            raise
        self._connected(stream, address)
        return True

    async def _connect(self, stream: FrameStream, address: str) -> None:
        where = read_address(address, f"peer address of store {self._to_store}")
        await connect(lambda: stream, where, self._links.tls)
        await stream.write([self._links.hello_to(self._to_store).encode()])
        await stream.expect(FrameKind.WELCOME)
        if stream.end is not None:
            raise stream.end

    def _connected(self, stream: FrameStream, address: str) -> None:
        self._stream = stream
        self._counters.connects += 1
        self._counters.reconnects += self._was_connected
        self._was_connected = True
        self._failures = 0
        self._last_failure = ""
        log.info("connected to %s %d at %s", self._links.what, self._to_store, address)
        pending = self._take_pending()
        if pending:
            self._write(stream.transport, pending)
        self._links.on_reached(self._to_store)

    def _lost(self, stream: FrameStream) -> None:
        if self._stream is stream:
            self._stream = None
            self._failed(str(stream.end))

    def _failed(self, reason: str) -> None:
        self._failures += 1
        if reason != self._last_failure:
            self._last_failure = reason
            log.warning("%s %d is not reachable: %s", self._links.what, self._to_store, reason)
        self._drop(len(self._take_pending()))


def _payload_bytes(envelope: RaftEnvelope) -> int:
    message = envelope.message
    snapshot_bytes = len(message.snapshot.data) if message.snapshot is not None else 0
    return len(message.context) + snapshot_bytes + sum(len(entry.data) for entry in message.entries)


def _describe(error: BaseException) -> str:
    if isinstance(error, TimeoutError) and not str(error):
        return "no answer in time"
    return str(error) or type(error).__name__
