"""Sends snapshots to other stores. Each uses its own connection, so that it does not delay Raft messages.

Rows are read in a thread, at most two batches ahead of the network, so a snapshot of any size needs a few MiB of
memory. In every case its source is closed and the store core gets SnapshotSent exactly once.
"""

from __future__ import annotations

import asyncio
import logging
import time
import zlib
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from threading import Event

from flaredb.engine.base import EngineClosed, EngineError
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.limits import MIB
from flaredb.model.space import TOO_FULL
from flaredb.rpc.background import Background
from flaredb.security.dialling import connect
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.logs import log_event, once_per
from flaredb.server.observe.peer_counters import SnapshotCounters
from flaredb.server.peers.frame_stream import FrameStream
from flaredb.server.peers.snapshot_limits import Pace, SnapshotLimits
from flaredb.server.settings.addresses import read_address
from flaredb.store.messages import Input, ReadFailed, SendSnapshot, SnapshotSent
from flaredb.wire.frames import FrameError
from flaredb.wire.peer_stream import FrameKind, Hello
from flaredb.wire.snapshot_stream import SnapshotHead, SnapshotTotals, encode_chunk_head, encode_end

BATCH_BYTES = MIB
"""Size of one batch that the thread reads. The last chunk may exceed it."""

CLOSE_FLUSH_MS = 200

log = logging.getLogger(__name__)


class SnapshotSender:
    """Sends snapshots in the background. Use it on the event loop's thread only."""

    def __init__(
        self,
        cluster_id: ClusterId,
        store_id: StoreId,
        resolve: Callable[[StoreId], Awaitable[str]],
        submit: Callable[[Input], None],
        limits: SnapshotLimits,
        pace: Pace,
        counters: SnapshotCounters,
        tls: Tls = NO_TLS,
    ) -> None:
        self._tls = tls
        self._cluster_id = cluster_id
        self._store_id = store_id
        self._resolve = resolve
        self._submit = submit
        self._limits = limits
        self._pace = pace
        self._counters = counters
        self._complaints = once_per(60, by=("store_id",))
        self._places = asyncio.Semaphore(limits.sending_max)
        self._sends = Background(log)
        self._is_stopped = False

    @property
    def count(self) -> int:
        """Number of snapshots being sent or waiting."""
        return len(self._sends)

    def send(self, order: SendSnapshot) -> None:
        """Queue a snapshot. Never waits."""
        is_full = len(self._sends) >= self._limits.sending_max + self._limits.waiting_max
        if is_full or self._is_stopped:
            order.source.close()
            self._end(order, "the store stops" if self._is_stopped else f"{len(self._sends)} others wait to be sent")
            return
        self._sends.run("sending a snapshot", self._send(order))

    async def stop(self) -> None:
        """Abort all snapshots and close their sources."""
        self._is_stopped = True
        await self._sends.stop()

    async def _send(self, order: SendSnapshot) -> None:
        failure: str | None = "the store stops"
        thread = ThreadPoolExecutor(1, "flaredb-snapshot-send")
        try:
            async with self._places:
                began_s = asyncio.get_running_loop().time()
                async with asyncio.timeout(self._limits.seconds_max(order.source.size_bytes)):
                    await self._connect_and_send(order, thread)
            failure = None
            self._counters.send_seconds.observe(asyncio.get_running_loop().time() - began_s)
        except TimeoutError as error:
            failure = str(error) or "it took too long"
        except EngineClosed:
            failure = "the store stops"
        except EngineError as error:
            failure = str(error)
            self._submit(ReadFailed(error))
        except Exception as error:
            # No such address, refused, connection broken: Raft is told and requests the snapshot again.
            failure = str(error) or type(error).__name__
        finally:
            closed = asyncio.get_running_loop().run_in_executor(thread, order.source.close)
            thread.shutdown(wait=False)
            with suppress(Exception):
                await asyncio.shield(closed)
            self._end(order, failure)

    def _end(self, order: SendSnapshot, failure: str | None) -> None:
        envelope = order.envelope
        if failure is None:
            self._counters.sent += 1
        else:
            self._counters.send_failed += 1
            tell = self._complaints.log if TOO_FULL in failure else log_event
            tell(
                log,
                logging.WARNING,
                "a snapshot was not sent",
                region_id=envelope.region_id,
                store_id=order.to_store,
                peer_id=envelope.to_peer,
                error=failure,
            )
        self._submit(SnapshotSent(envelope.region_id, envelope.to_peer, failure is None))

    async def _connect_and_send(self, order: SendSnapshot, thread: Executor) -> None:
        stream = FrameStream()
        try:
            await self._greet(order, stream)
            totals = await self._send_chunks(order, stream, thread)
            async with self._stall_timeout():
                await stream.write([encode_end(totals)])
                await stream.expect(FrameKind.SNAPSHOT_DONE)
            log_event(
                log,
                logging.INFO,
                "snapshot sent",
                region_id=order.envelope.region_id,
                store_id=order.to_store,
                peer_id=order.envelope.to_peer,
                size_bytes=totals.size_bytes,
            )
            await stream.close(CLOSE_FLUSH_MS)
        finally:
            stream.abort()

    def _stall_timeout(self) -> asyncio.Timeout:
        return asyncio.timeout(self._limits.stall_timeout_ms / 1000)

    async def _greet(self, order: SendSnapshot, stream: FrameStream) -> None:
        """Connect, and return once the receiver has accepted the snapshot."""
        async with asyncio.timeout(self._limits.dial_timeout_ms / 1000):
            address = await self._resolve(order.to_store)
            where = read_address(address, f"peer address of store {order.to_store}")
            await connect(lambda: stream, where, self._tls)
            hello = Hello(self._cluster_id, self._store_id, order.to_store)
            await stream.write([hello.encode(FrameKind.SNAPSHOT_HELLO)])
            await stream.expect(FrameKind.WELCOME)
        async with asyncio.timeout((self._limits.queue_timeout_ms + self._limits.answer_timeout_ms) / 1000):
            await stream.write([SnapshotHead(order.envelope, order.source.size_bytes).encode()])
            await stream.expect(FrameKind.SNAPSHOT_GO_AHEAD)

    async def _send_chunks(self, order: SendSnapshot, stream: FrameStream, thread: Executor) -> SnapshotTotals:
        loop = asyncio.get_running_loop()
        totals = SnapshotTotals()
        chunks = await loop.run_in_executor(thread, order.source.chunks)
        ahead = loop.run_in_executor(thread, _read_batch, chunks, totals)
        try:
            while parts := await ahead:
                ahead = loop.run_in_executor(thread, _read_batch, chunks, totals)
                size_bytes = sum(map(len, parts))
                await self._pace.take(size_bytes)
                async with self._stall_timeout():
                    await stream.write(parts)
                self._counters.bytes_sent += size_bytes
        except FrameError as error:
            raise await _refusal_before(stream, error) from error
        finally:
            ahead.cancel()
        return totals


def _read_batch(chunks: Iterator[bytes], totals: SnapshotTotals) -> list[bytes]:
    """Read and encode the next chunks. Returns an empty list at the end.

    Pauses after each chunk for as long as it worked, so that other threads can run at least half of the time.
    """
    parts: list[bytes] = []
    left_bytes = BATCH_BYTES
    pause = Event()
    while left_bytes > 0:
        began_s = time.thread_time()
        chunk = next(chunks, None)
        if chunk is None:
            break
        crc = zlib.crc32(chunk)
        totals.add(len(chunk), crc)
        parts += (encode_chunk_head(chunk, crc), chunk)
        left_bytes -= len(chunk)
        pause.wait(time.thread_time() - began_s)
    return parts


async def _refusal_before(stream: FrameStream, broken: FrameError) -> FrameError:
    """Return the receiver's reason if it sent one before closing the connection, else ``broken``."""
    try:
        for kind, body in await stream.read():
            if kind == FrameKind.REFUSAL:
                return FrameError(f"refused: {bytes(body).decode(errors='replace')}")
    except FrameError:
        pass
    return broken
