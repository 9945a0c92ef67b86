"""A backup's stream with this store: pauses writes for a moment, opens a view of the rows, and reads it at leisure."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from itertools import chain
from typing import Any
from zlib import crc32

from xxhash import xxh3_64_intdigest

from flaredb.engine.base import BadBlock, Engine, EngineError, RangeReader
from flaredb.model.commands import DATA_CFS, Get, Request
from flaredb.model.errors import RegionError
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.keys import rows_range
from flaredb.model.limits import MIB
from flaredb.store.messages import AdminReceived, Input, ReadFailed, RequestsReceived
from flaredb.store.replicas.byte_sample import HASH_SEED
from flaredb.store.txn.copied_rows import open_rows
from flaredb.store.txn.safe_point import load_safe_point
from flaredb.store.writes.pause import CheckPause, LedRegion, PauseCommand, PauseState, PauseWrites, ResumeWrites
from flaredb.wire.backup_stream import (
    Answer,
    Done,
    Failed,
    Led,
    Pause,
    Paused,
    Read,
    Release,
    Released,
    RowsChunk,
    answer_frame,
    chunk_frame,
    decode_request,
)
from flaredb.wire.snapshots import encode_chunk
from flaredb.wire.states import encode_region

QUIET_POLL_S = 0.002
HAND_OVER_S = 0.5
PAGE_ROWS = 256
CHUNK_BYTES_MIN = MIB
CHUNK_BYTES_MAX = 4 * MIB
CUT_KEYS = 512
"""One key of this many ends a chunk, if that is large enough. Which ones depends on the keys alone, so a backup finds
most chunks of an earlier one again although rows were added elsewhere."""

Submit = Callable[[Input], None]


class BackupSession:
    """The state of one stream. Use it on the event loop's thread only."""

    def __init__(self, submit: Submit, engine: Engine, store_id: StoreId) -> None:
        self._submit = submit
        self._engine = engine
        self._store_id = store_id
        self._thread = ThreadPoolExecutor(1, "flaredb-backup")
        self._readers: dict[bytes, RangeReader] = {}
        """The views of the regions led here, by start key. Each is read once."""
        self._led: dict[RegionId, LedRegion] = {}
        self._has_paused = False
        self._paused_since_s = 0.0

    async def serve(self, requests: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
        """Answer the requests in order."""
        try:
            async for data in requests:
                try:
                    request = decode_request(data)
                except ValueError as error:
                    yield answer_frame(Failed(str(error)))
                    return
                if isinstance(request, Read) and (region_start := self._view_of(request)) is not None:
                    try:
                        async for chunk in self._read(self._readers[region_start], request):
                            yield chunk_frame(chunk)
                        yield answer_frame(Done())
                    except EngineError as error:
                        if isinstance(error, BadBlock):
                            await self._report(error, region_start)
                        yield answer_frame(Failed(f"the rows cannot be read: {error}"))
                    self._thread.submit(self._readers.pop(region_start).close)
                else:
                    yield answer_frame(await self._answer(request))
        finally:
            if self._has_paused:
                self._submit(AdminReceived((self, None), ResumeWrites()))
            self._thread.submit(self._close_readers)
            self._thread.shutdown(wait=False)

    async def _answer(self, request: Any) -> Answer:
        if isinstance(request, Pause):
            return await self._pause(request.duration_ms)
        if isinstance(request, Release):
            return await self._release()
        return Failed("there is no view to read: open one first")

    # ------------------------------------------------------------ the moment

    async def _pause(self, duration_ms: int) -> Answer:
        """Pause the writes, and open the views as soon as everything in the logs is applied.

        Until they are released the rows do not change, so it does not matter at which moment a view is opened.
        """
        self._paused_since_s = asyncio.get_running_loop().time()
        is_mine, first_state = self._ask(PauseWrites(duration_ms)), self._ask(CheckPause())  # in the same step
        if not await is_mine:
            return Failed("another backup holds the writes")
        self._has_paused = True
        state: PauseState = await first_state
        while True:
            if not state.is_paused:
                return Failed(f"region {state.busy[0]} did not apply its log in time" if state.busy else "too late")
            if not state.busy:
                break
            await asyncio.sleep(QUIET_POLL_S)
            state = await self._ask(CheckPause())
        self._close_readers()
        for led in state.led:
            self._readers[led.region.start_key] = open_rows(self._engine, led.region)
        self._led = {led.region.id: led for led in state.led}
        return Paused(
            [Led(encode_region(led.region), led.term, led.index) for led in state.led],
            _process_number(os.getpid()),
            load_safe_point(self._engine),
        )

    async def _release(self) -> Answer:
        """Let writes go on. Then a quorum of every region confirms that this store still leads it.

        A store that leads in the same term as before has led in between. So no other leader has written anything before
        the tool had all views, and clients need not wait for the answers of the quorums.
        """
        self._has_paused = False
        was_paused = await self._ask(ResumeWrites())
        held_ms = round((asyncio.get_running_loop().time() - self._paused_since_s) * 1000)
        if not was_paused:
            return Failed("writes were not held long enough")
        answers: list[asyncio.Future[Any]] = []
        requests = []
        for led in self._led.values():
            answer = asyncio.get_running_loop().create_future()
            answers.append(answer)
            requests.append(self._confirming_read(led, answer))
        if requests:
            self._submit(RequestsReceived(requests))
        for result in await asyncio.gather(*answers):
            if isinstance(result, RegionError):
                return Failed(str(result))
        state: PauseState = await self._ask(CheckPause())
        now = {led.region.id: led for led in state.led}
        for region_id, led in self._led.items():
            if region_id not in now or now[region_id].term != led.term:
                return Failed(f"region {region_id} has another leader now")
        return Released(held_ms)

    def _confirming_read(self, led: LedRegion, answer: asyncio.Future[Any]) -> Request:
        """A read of the region; its answer proves that this store led it after writes were paused."""
        region = led.region
        peer = region.peer_on(self._store_id)
        assert peer is not None, "a leader is a member"
        command = Get(0, region.start_key)
        return Request((self, answer), command, region.id, region.epoch.version, peer.id, self._store_id)

    # ------------------------------------------------------------ the rows

    def _view_of(self, request: Read) -> bytes | None:
        """The start key of the region whose view has the range."""
        return max((start for start in self._readers if start <= request.start), default=None)

    async def _read(self, reader: RangeReader, request: Read) -> AsyncIterator[RowsChunk]:
        loop = asyncio.get_running_loop()
        chunks = region_chunks(reader, request)
        while (chunk := await loop.run_in_executor(self._thread, next, chunks, None)) is not None:
            yield chunk

    async def _report(self, error: BadBlock, region_start: bytes) -> None:
        """The backup's next attempt should find another leader, so the hand-over gets some time."""
        region = next(led.region for led in self._led.values() if led.region.start_key == region_start)
        self._submit(ReadFailed(error, region.id))
        if len(region.peers) > 1:
            await asyncio.sleep(HAND_OVER_S)

    def _close_readers(self) -> None:
        while self._readers:
            self._readers.popitem()[1].close()

    # ------------------------------------------------------------ requests to the core (loop.Sink)

    def _ask(self, command: PauseCommand) -> asyncio.Future[Any]:
        answer = asyncio.get_running_loop().create_future()
        self._submit(AdminReceived((self, answer), command))
        return answer

    def answer(self, slot: asyncio.Future[Any] | None, result: Any) -> None:
        """Take the result of a request."""
        if slot is not None and not slot.done():
            slot.set_result(result)

    def flush(self) -> None:
        """Do nothing."""


def region_chunks(reader: RangeReader, request: Read) -> Iterator[RowsChunk]:
    """The rows asked for as chunks (wire/snapshots.py), one family after the other. Errors: EngineError.

    Pages that cannot end a chunk are taken whole: to look at each row costs as much as to read it.
    """
    for cf, name in enumerate(DATA_CFS):
        rows: list[tuple[bytes, bytes]] = []
        size_bytes = 0
        first, last = rows_range(cf, request.first_key, request.end_key)
        ends = [end for end in (last, request.end) if end]
        for page in _pages(reader, name, max(first, request.start), min(ends, default=b"")):
            page_bytes = sum(map(len, chain.from_iterable(page)))
            if size_bytes + page_bytes < CHUNK_BYTES_MIN:
                rows += page
                size_bytes += page_bytes
                continue
            for row in page:
                rows.append(row)
                size_bytes += len(row[0]) + len(row[1])
                if size_bytes >= CHUNK_BYTES_MIN and (size_bytes >= CHUNK_BYTES_MAX or _is_cut(rows)):
                    yield RowsChunk(cf, len(rows), size_bytes, encode_chunk(cf, rows))
                    rows, size_bytes = [], 0
        if rows:
            yield RowsChunk(cf, len(rows), size_bytes, encode_chunk(cf, rows))


def _is_cut(rows: list[tuple[bytes, bytes]]) -> bool:
    """True if the last row ends a chunk. The CRC decides, so that the chunks of earlier releases are found again.

    Keys that contain their own CRC all have the same one, so another hash decides among them.
    """
    key = rows[-1][0]
    crc = crc32(key)
    is_blind = len(rows) > 1 and crc == crc32(rows[-2][0])
    return not (xxh3_64_intdigest(key, HASH_SEED) if is_blind else crc) % CUT_KEYS


def _pages(reader: RangeReader, cf: str, start: bytes, end: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
    count = 1
    while page := reader.take(cf, count):
        count = min(PAGE_ROWS, 2 * count, CHUNK_BYTES_MAX // (len(page[-1][1]) + 1) + 1)
        if page[0][0] < start or (end and page[-1][0] >= end):
            page = [row for row in page if start <= row[0] and (not end or row[0] < end)]
        yield page


@cache
def _process_number(_pid: int) -> int:
    return 1 + int.from_bytes(os.urandom(6))
