"""Gives back the disk space of deleted rows: by itself where that pays, and everywhere when an administrator asks.

The rule is a compaction that is triggered by space amplification. The signal is a table file whose first or
last key is deleted. The live rows of its range are then counted, and the file is *wasteful* if less than two thirds are
left (engine/rocks_tables.py). Wasteful files are compacted once their size reaches a threshold: CALM_WASTE_BYTES_MIN in
a calm store, and ``max(BUSY_WASTE_BYTES_MIN, BUSY_WASTE_SHARE_MIN * all files)`` in a busy one.

Files are examined on the loop, in slices that take a quarter of its time. They are compacted in a thread, which pauses
for as long as it has worked. reclaim_schedule.py decides when the next examination begins.
See docs/design/disks.md#reclaiming.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager

from flaredb.engine.base import ALL_CFS, BadBlock, EngineClosed, EngineError
from flaredb.engine.rocks import RocksEngine
from flaredb.engine.rocks_space import FILES_BYTES
from flaredb.engine.rocks_tables import (
    Table,
    alive_bytes,
    compacted_range,
    deleted_ends,
    in_runs,
    is_wasteful,
    room_to_compact,
)
from flaredb.model.limits import KIB, MIB
from flaredb.rpc.background import Background
from flaredb.server.observe.logs import log_event, once_per
from flaredb.server.store.reclaim_schedule import ReclaimSchedule
from flaredb.store.messages import ReadFailed
from flaredb.store.replication.compact_log import drop_log
from flaredb.store.state import StoreState
from flaredb.wire.admin import Compaction

POLL_SECONDS = 5.0

SAMPLE_FILES_MAX = 32
SAMPLE_SHARE_MIN = 0.2
"""A pause ends early when this share of a sample of the files has lost its first or last key since."""

RECOUNT_SECONDS = 120.0
"""A file that is mostly alive is not counted again sooner, unless another of its ends is deleted."""

CALM_WASTE_BYTES_MIN = MIB
BUSY_WASTE_BYTES_MIN = 64 * MIB
BUSY_WASTE_SHARE_MIN = 0.1
"""A store that is written to compacts a lot anyway. It does more only if wasteful files are this share of all."""

RUN_BYTES_MAX = 128 * MIB
"""Files in one compaction. Scans that need a purge, and the end of the process, wait for it."""

HURRIED_WASTE_BYTES_MIN = 32 * KIB
"""While the disk is full or nearly so, this little waste is enough."""

BLOCK_BYTES = 4 * KIB
"""Each compaction adds lines to the MANIFEST, so one for every few writes would take more space than it frees."""

LOG_BYTES_MIN = 16 * MIB
LOG_CALM_SECONDS = 30.0
"""A store that has been calm for this long flushes its memtables, if its write-ahead log is larger than that."""

DROP_SLICE_SECONDS = 0.002

log = logging.getLogger(__name__)


class Reclaimer:
    """Finds table files that are largely deleted rows, and compacts them. ReclaimSchedule says when it examines them.

    Use it on the event loop's thread only.
    """

    def __init__(
        self,
        engine: RocksEngine,
        submit: Callable[[ReadFailed], None],
        poll_seconds: float = POLL_SECONDS,
        store: StoreState | None = None,
    ) -> None:
        """``store``: its Raft logs are dropped before an administrator's compaction."""
        self._store = store
        self._engine = engine
        self._submit = submit
        self._schedule = ReclaimSchedule(poll_seconds)
        self._background = Background(log)
        self._thread = ThreadPoolExecutor(1, "flaredb-reclaim")
        self._alive: dict[str, tuple[int, float]] = {}
        """Files that were counted and are mostly alive: how many of their ends were deleted then, and when that was."""
        self._spared: list[tuple[Table, int]] = []
        """The files that the last examination has left alone, and how many of their ends were deleted then."""
        self._put_off_bytes = 0
        """The wasteful files that it found, if they were too few."""
        self._reading_s = 0.0
        """How long the current examination has used the loop."""
        self._complaints = once_per(60)
        self._is_forced = False
        self._lacking_bytes = 0
        """Room that the last forced compaction lacked."""

    def start(self) -> None:
        """Begin to poll for wasted space."""
        self._background.keep_up("reclaiming space", self._keep_polling)

    async def stop(self) -> None:
        """Wait for the running compaction, and begin no other."""
        await self._background.stop()
        self._thread.shutdown(cancel_futures=True)

    def compact(self, begin: bool) -> Compaction:
        """Tell how an administrator's compaction of all files is doing. ``begin``: begin one, unless one runs."""
        if begin and not self._is_forced:
            self._is_forced = True
            self._background.run("compacting all files", self._compact_all())
        sizes = self._engine.stats()
        return Compaction(self._is_forced, sizes["sst_bytes"] + sizes["wal_bytes"], self._lacking_bytes)

    # ------------------------------------------------ by itself

    async def _keep_polling(self) -> None:
        schedule = self._schedule
        while True:
            await asyncio.sleep(schedule.poll_s)
            log_bytes = self._engine.stats()["wal_bytes"]
            schedule.note_poll(log_bytes, self._engine.space().is_short, time.monotonic())
            if self._is_forced:
                continue
            if schedule.calm_s >= LOG_CALM_SECONDS and log_bytes >= LOG_BYTES_MIN and self._make_room(0):
                await self._flush()
            if schedule.is_due or (schedule.may_end_pause and await self._has_work(schedule.is_calm)):
                self._reading_s = 0.0
                worked_bytes, freed_bytes = await self._reclaim(is_calm=schedule.is_calm)
                is_outdated = any(counted_s < schedule.written_s for _, counted_s in self._alive.values())
                schedule.note_examination(worked_bytes, freed_bytes, self._reading_s, is_outdated)

    async def _has_work(self, is_calm: bool) -> bool:
        """True if what was put off can be done now, or a sample says that many rows were deleted meanwhile."""
        if is_calm and self._put_off_bytes >= CALM_WASTE_BYTES_MIN:
            return True
        sample, lost = self._spared[:: len(self._spared) // SAMPLE_FILES_MAX + 1], 0
        for table, ends in sample:
            began_s = time.perf_counter()
            with self._reporting_damage():
                lost += deleted_ends(self._engine, table) > ends
            await self._rest(began_s)
        return lost > SAMPLE_SHARE_MIN * len(sample)

    async def _reclaim(self, is_calm: bool) -> tuple[int, int]:
        """Compact the wasteful files, if they are enough. Returns their bytes, and how many of these are gone."""
        every = await self._tables()
        names = {table.name for table in every}
        self._alive = {name: verdict for name, verdict in self._alive.items() if name in names}
        self._spared, self._put_off_bytes = [], 0
        # While RocksDB compacts nothing, it does not drop the old values of the rows in new files either.
        is_paused = self._engine.room.is_paused
        wasteful = [table for table in every if (is_paused and not table.level) or await self._is_wasteful(table)]
        before_bytes = _size_bytes(every)
        least = CALM_WASTE_BYTES_MIN if is_calm else max(BUSY_WASTE_BYTES_MIN, BUSY_WASTE_SHARE_MIN * before_bytes)
        taken_bytes = sum(max(table.size_bytes, BLOCK_BYTES) for table in wasteful)
        if taken_bytes < (HURRIED_WASTE_BYTES_MIN if self._schedule.is_hurried else least):
            self._put_off_bytes = _size_bytes(wasteful)
            return 0, 0
        freed_bytes = left = 0
        for run in in_runs(wasteful, every, self._run_bytes()):
            began_s = time.monotonic()
            cf, start, end = run[0].cf, run[0].first_key, max(table.last_key for table in run)
            now = self._engine.tables(cf)
            if not {table.name for table in run}.isdisjoint(table.name for table in now):
                if await self._compact_if_room(cf, start, end):
                    left += len(run)
                else:
                    freed_bytes += max(_size_bytes(now) - _size_bytes(self._engine.tables(cf)), 0)
            await asyncio.sleep(time.monotonic() - began_s)
        if left:
            self._complaints.log(
                log, logging.WARNING, "the disk is too full to compact files with deleted rows", count=left
            )
        if count := len(wasteful) - left:
            log_event(log, logging.INFO, "space of deleted rows freed", count=count, size_bytes=freed_bytes)
        return _size_bytes(wasteful), freed_bytes

    def _room_bytes(self) -> int:
        """What a compaction may take of the disk, after the flush with which it begins. Only that of a full store
        may take nearly all, because no new data comes meanwhile."""
        space = self._engine.space()
        return space.room_bytes - FILES_BYTES - (0 if space.spare_bytes < 0 else space.floor_bytes)

    def _make_room(self, size_bytes: int) -> bool:
        return size_bytes <= self._room_bytes() and self._engine.room.make_room_to_compact(size_bytes)

    def _run_bytes(self) -> int:
        """So few files at a time that their compaction does not make the store full."""
        spare_bytes = self._engine.space().spare_bytes
        return min(RUN_BYTES_MAX, (spare_bytes if spare_bytes >= 0 else self._room_bytes()) // 4)

    async def _tables(self) -> list[Table]:
        every: list[Table] = []
        for cf in ALL_CFS:
            began_s = time.perf_counter()
            every += [] if cf in self._engine.room.damaged else self._engine.tables(cf)
            await self._rest(began_s)
        return every

    async def _is_wasteful(self, table: Table) -> bool:
        began_s = time.perf_counter()
        with self._reporting_damage():
            ends = deleted_ends(self._engine, table)
            known_ends, counted_s = self._alive.get(table.name, (0, 0.0))
            schedule = self._schedule
            is_outdated = counted_s < min(schedule.written_s, time.monotonic() - RECOUNT_SECONDS / schedule.speed)
            if ends != known_ends or is_outdated:
                self._alive.pop(table.name, None)
            if ends and table.name not in self._alive:
                counting = is_wasteful(self._engine, table)
                try:
                    while True:
                        next(counting)
                        began_s = await self._rest(began_s)
                except StopIteration as end:
                    if end.value:
                        await self._rest(began_s)
                        return True
                self._alive[table.name] = ends, time.monotonic()
            self._spared.append((table, ends))
        await self._rest(began_s)
        return False

    @contextmanager
    def _reporting_damage(self) -> Iterator[None]:
        try:
            yield
        except BadBlock as error:
            self._engine.avoid_damage(str(error))  # at once, because a compaction may follow
            self._submit(ReadFailed(error))

    async def _rest(self, began_s: float) -> float:
        """Leave the loop to others for three times as long as it was used. Returns the time afterwards."""
        worked_s = time.perf_counter() - began_s
        self._reading_s += worked_s
        await asyncio.sleep(3 * worked_s)
        return time.perf_counter()

    # ------------------------------------------------ compactions

    async def _compact_all(self) -> None:
        """Rewrite all files, range by range. Those without room are tried again after the others have made some."""
        try:
            self._lacking_bytes = 0 if self._make_room(0) else max(-self._room_bytes(), 1)
            if self._lacking_bytes:
                return
            if self._store is not None:
                await self._drop_logs(self._store)
            await self._flush()
            left = [(cf, *part) for cf in ALL_CFS for part in self._parts(cf)]
            while left:
                lacking = {part: await self._compact_if_room(*part) for part in left}
                left = [part for part in left if lacking[part]]
                self._lacking_bytes = max(lacking.values())
                if len(left) == len(lacking):
                    return
        finally:
            self._is_forced = False

    async def _drop_logs(self, store: StoreState) -> None:
        """The logs hold the values of deleted rows too, for as long as they are below the thresholds."""
        applied = {region_id: replica.applied_index for region_id, replica in store.peers.items()}
        await self._flush()  # which makes these indexes durable
        began_s = time.perf_counter()
        for region_id, index in applied.items():
            try:
                drop_log(store, region_id, index)
            except EngineError as error:
                self._submit(ReadFailed(error))
                raise
            if time.perf_counter() - began_s > DROP_SLICE_SECONDS:
                began_s = await self._rest(began_s)

    def _parts(self, cf: str) -> list[tuple[bytes, bytes | None]]:
        """All keys of a column family that has files, cut so that each piece is a short compaction."""
        tables = self._engine.tables(cf)
        if not tables:
            return []
        deepest = max(table.level for table in tables)
        runs = in_runs([table for table in tables if table.level == deepest], tables, self._run_bytes())
        starts = sorted({b"", *(run[0].first_key for run in runs[1:])})  # files on level 0 may begin alike
        return list(zip(starts, [*starts[1:], None], strict=True))

    async def _compact_if_room(self, cf: str, start: bytes, end: bytes | None) -> int:
        """Returns 0, or the bytes that the disk lacks."""
        tables, room_bytes = self._engine.tables(cf), self._room_bytes()
        needed_bytes = room_to_compact(tables, start, end)
        if needed_bytes > room_bytes > 0 and not self._engine.has_snapshots():
            # Deleted rows are not written again, unless a snapshot shows them.
            with (
                self._reporting_damage(),
                closing(self._engine.range_reader(*compacted_range(tables, start, end))) as rows,
            ):
                counting = self._thread.submit(alive_bytes, rows, cf, room_bytes)
                try:
                    needed_bytes = min(await asyncio.wrap_future(counting), needed_bytes)
                finally:
                    wait([counting])  # also at a stop, the thread must be done before the reader is closed
        if not self._make_room(needed_bytes):
            return max(room_to_compact(tables, start, end) - self._room_bytes(), 1)
        await self._purge(cf, start, end)
        return 0

    async def _flush(self) -> None:
        for cf in ALL_CFS:
            await self._purge(cf, b"", b"")  # it flushes first

    async def _purge(self, cf: str, start: bytes, end: bytes | None) -> None:
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._engine.purge, cf, start, end)
        except EngineError as error:
            if not isinstance(error, EngineClosed):
                self._submit(ReadFailed(error))
            raise


def _size_bytes(tables: list[Table]) -> int:
    return sum(table.size_bytes for table in tables)
