"""Creates a backup of one moment of a cluster, while it serves.

All stores pause their writes for some milliseconds (store/writes/pause.py). In that time each opens a view of its rows.
Once all have one, writes go on, and each store proves that it has led its regions until then. If any pause ended too
early, or a region had no leader, the backup tries all of this again. Then it reads the rows from the leaders' views,
without hurry. If a store loses its view meanwhile, the backup takes a new moment and keeps the chunks that still fit.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

from flaredb.backup.contents import has_expiring_versions, is_key
from flaredb.backup.gaps import gaps_in, gaps_of_backup
from flaredb.backup.manifest import (
    FORMAT,
    FORMAT_EXPIRING,
    MANIFESTS,
    Chunk,
    Manifest,
    RegionBackup,
    all_chunks,
    known_chunks,
    write_manifest,
)
from flaredb.backup.markers import BackupMarker
from flaredb.backup.outcomes import Inquiry, holds
from flaredb.backup.reuse import EarlierBackups
from flaredb.backup.sections import Spool, stored_sections
from flaredb.backup.segments import began_before
from flaredb.backup.selection import Selection
from flaredb.backup.storage import LocationFull, Storage, StorageError
from flaredb.backup.upkeep import discard_chunks
from flaredb.backup.windows import end_of_log
from flaredb.model.cluster import StoreMeta
from flaredb.model.commands import DATA_CFS, TXN_CFS, TXN_LATEST, TXN_LOCK
from flaredb.model.errors import FlareDBError
from flaredb.model.grants import Rights
from flaredb.model.keys import rows_range
from flaredb.model.notation import readable_range
from flaredb.model.region import Region
from flaredb.model.restores import Ancestor, Restore
from flaredb.model.timestamps import NO_OFFSET, Offset
from flaredb.model.version_gaps import VersionGap
from flaredb.rpc.backup import BackupDenied, BackupFailed, StoreBackup
from flaredb.rpc.pd import PdClient
from flaredb.rpc.shielding import shielded
from flaredb.wire.backup_stream import Led, Pause, Paused, Read, Release, Released, RowsChunk
from flaredb.wire.snapshots import decode_chunk, encode_chunk
from flaredb.wire.states import decode_region

PAUSE_MS = 1_000
ATTEMPTS_MAX = 20
"""Of copying the rows. A rolling restart may cost one for each store."""

MOMENT_S_MAX = 60.0
"""How long a backup waits for all of its regions to have leaders."""

ATTEMPT_PAUSE_S = 0.5
FILES_AT_ONCE = 4
RESTS = 3
"""Other clients keep most of their throughput then."""

REST_S_MAX = 0.5
"""A chunk that takes long has mostly waited for a link, which costs the store nothing."""


class RestoreUnfinished(FlareDBError):
    """The range may hold only a part of its rows, so a backup of it must not take the place of a whole one."""


@dataclass(slots=True)
class Told:
    """Progress of a backup, for a display."""

    rows: int = 0
    size_bytes: int = 0
    regions: int = 0
    regions_total: int = 0


@dataclass(frozen=True, slots=True)
class Options:
    """What to back up, and how fast."""

    start: bytes = b""
    end: bytes = b""
    """Users' keys. Empty: no bound."""

    bytes_per_second: int = 0
    """0: about a quarter as fast as possible."""

    version: str = ""
    on_progress: Callable[[Told], None] = lambda _told: None
    warn: Callable[[str], None] = lambda _text: None
    """Called with a text about trouble that does not spoil this backup. Any thread may call it."""

    read_gaps: Callable[[str], list[VersionGap]] = lambda _leader: []
    """Called in a thread with the address of PD's leader, for the versions that restores have removed."""

    log: str = ""
    is_extra: bool = False
    """See Manifest. Pre: that log has begun."""

    claim: Callable[[str, int], int | None] = lambda _leader, _timestamp: None
    """Called like ``read_gaps`` with the backup's timestamp, just before it is published. Returns its branch."""

    ancestors: tuple[Ancestor, ...] = ()
    """Pre: their restores have ended."""

    read_restores: Callable[[str], Sequence[Restore]] = lambda _leader: ()
    """Called like ``read_gaps``, for the restores that are unfinished."""

    read_rights: Callable[[str], Rights | None] = lambda _leader: None
    """Called likewise."""


@dataclass(slots=True)
class _Part:
    """A region as it was at the moment of the backup, clipped to the backup's range."""

    stream: StoreBackup
    led: Led
    region: Region
    wanted: Read
    process: int

    def empty_backup(self) -> RegionBackup:
        epoch, led, wanted = self.region.epoch, self.led, self.wanted
        bounds = wanted.start.hex(), wanted.end.hex()
        keys = wanted.first_key.hex(), wanted.end_key.hex()
        state = epoch.version, epoch.conf_ver, led.term, led.index
        return RegionBackup(self.region.id, *bounds, *state, [], keys, self.process)


@dataclass(slots=True)
class _Cut:
    """A consistent cut: the views of all regions at one moment."""

    parts: list[_Part] = field(default_factory=list)
    views: list[tuple[StoreBackup, Region]] = field(default_factory=list)
    """All regions, also those outside the backup's range."""
    held_ms: int = 0
    timestamp: int = 0
    safe_point: int = 0
    """The highest of the stores, which a rebuilt PD may not know yet."""
    versions_until: int = 0
    created_at: str = ""
    """What the clock showed at ``versions_until``."""
    offset: Offset = NO_OFFSET
    log_since: int = 0


async def create_backup(pd: PdClient, storage: Storage, options: Options) -> Manifest:
    """Back up the cluster. Returns the manifest once it is written. Pre: ``pd`` is connected.

    A backup that fails deletes the chunks that it has written, unless its manifest may still arrive.

    Errors: BackupFailed if the regions have no leaders for long, or stores fail again and again; BackupDenied;
    RestoreUnfinished; StorageError; PdError.
    """
    marker = BackupMarker(storage)
    unpublished: set[str] = set()
    may_be_published = False
    try:
        copy = _Copy(storage, options, await _uninterrupted(marker.set), unpublished)
        for attempt in range(1, ATTEMPTS_MAX + 1):
            async with AsyncExitStack() as open_streams:
                log_since = await asyncio.to_thread(end_of_log, storage, options.log)
                cut = await _catch_cut(pd, options, open_streams)
                cut.log_since = log_since
                try:
                    manifest = await _copy_cut(pd, copy, cut, marker.backup_id, options)
                    may_be_published = True
                    await _uninterrupted(_publish, storage, manifest, marker)
                    return manifest
                except LocationFull:
                    may_be_published = False
                    raise
                except FlareDBError as error:
                    if not error.retryable or attempt == ATTEMPTS_MAX:
                        raise
                    options.warn(f"{error}. The backup continues from a new moment")
        raise AssertionError("the last attempt returns or raises")
    finally:
        await _uninterrupted(marker.remove, options.warn)
        if not may_be_published:
            await asyncio.to_thread(discard_chunks, storage, unpublished, options.warn)


async def _uninterrupted[T](work: Callable[..., T], *arguments: object) -> T:
    """Run ``work`` in a thread. A cancellation waits for it, so that the marker is removed, and is removed last."""
    done = asyncio.get_running_loop().run_in_executor(None, work, *arguments)
    try:
        return await shielded(done)
    finally:
        await asyncio.gather(done, return_exceptions=True)


async def _copy_cut(pd: PdClient, copy: _Copy, cut: _Cut, backup_id: str, options: Options) -> Manifest:
    await pd.min_ts()  # finds PD's current leader
    gaps = await asyncio.to_thread(options.read_gaps, await pd.leader())  # first: PD drops those below its safe point
    versions_since = max(await pd.gc_safe_point(), cut.safe_point)
    rights = await asyncio.to_thread(options.read_rights, await pd.leader())
    regions, outcomes = await copy.run(cut, pd.cluster_id)
    is_base = cut.log_since >= max(versions_since, 1)  # unless the log has stopped long ago
    await pd.min_ts()
    branch = await asyncio.to_thread(options.claim, await pd.leader(), cut.timestamp)
    copy.check_branch(branch or 0)
    if branch and began_before(options.log, branch):  # that log stays with the former branch
        is_base = False
    return Manifest(
        backup_id,
        pd.cluster_id,
        cut.created_at,
        options.version,
        options.start.hex(),
        options.end.hex(),
        cut.timestamp,
        cut.held_ms,
        [*DATA_CFS],
        regions,
        FORMAT_EXPIRING if any(chunk.expires for region in regions for chunk in region.chunks) else FORMAT,
        versions_since=versions_since,
        versions_until=cut.versions_until,
        outcomes=outcomes,
        timestamp_offset=cut.offset,
        log=options.log if is_base else "",
        log_since=cut.log_since if is_base else 0,
        is_extra=options.is_extra,
        branch=branch,
        ancestors=options.ancestors,
        rights=rights,
        version_gaps=gaps_of_backup(gaps_in(gaps, options.start, options.end), versions_since, cut.versions_until),
    )


def _publish(storage: Storage, manifest: Manifest, marker: BackupMarker) -> None:
    """Write the manifest, if all of its chunks are there and stay. Errors: BackupFailed; StorageError."""
    if not {chunk.sha256 for chunk in all_chunks(manifest)} <= known_chunks(storage):
        raise BackupFailed("chunks of this backup were deleted while it was made")
    write_manifest(storage, manifest)
    if not marker.is_set():
        storage.delete(f"{MANIFESTS}{manifest.id}.json")
        raise StorageError(
            "this backup's marker in running/ was deleted, so its chunks may be deleted, too. Check the clocks of the "
            "machines that use this location, and make the backup again"
        )


# ------------------------------------------------------------ the cut


async def _catch_cut(pd: PdClient, options: Options, open_streams: AsyncExitStack) -> _Cut:
    """Open a view of one moment on all stores. The streams stay open, and ``open_streams`` closes them."""
    deadline_s = time.monotonic() + MOMENT_S_MAX
    pause_ms = PAUSE_MS
    while True:
        streams = {
            store.id: StoreBackup(store.id, store.address, pd.tls)
            for store in await pd.get_all_stores(exclude_tombstones=True)
            if _may_lead(store)
        }
        closing = AsyncExitStack()
        for stream in streams.values():
            closing.push_async_callback(stream.close)
        try:
            cut = await _try_cut(pd, [*streams.values()], options, pause_ms)
        except FlareDBError as error:
            await closing.aclose()
            if not error.retryable or time.monotonic() > deadline_s:
                raise
            pause_ms = 2 * PAUSE_MS  # it must cover the replication of the writes under way, and a round trip
            await asyncio.sleep(ATTEMPT_PAUSE_S)
        except BaseException:
            await closing.aclose()
            raise
        else:
            open_streams.push_async_callback(closing.aclose)
            return cut


def _may_lead(store: StoreMeta) -> bool:
    return bool(store.address) and not store.replaced_by


async def _try_cut(pd: PdClient, streams: Sequence[StoreBackup], options: Options, pause_ms: int) -> _Cut:
    """Try once to open the views. Errors: BackupFailed; PdError."""
    # A store that is down leads nothing. Whether one is missing shows in the regions. To find out that a machine is
    # gone may take longer than writes can be paused, so that comes first.
    connected = await asyncio.gather(*(stream.connect() for stream in streams), return_exceptions=True)
    streams = [stream for stream, error in zip(streams, connected, strict=True) if error is None]
    await _check_no_restore(pd, options)
    created_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    cut = _Cut(versions_until=await pd.min_ts(), created_at=created_at, offset=pd.offset)
    answers = await asyncio.gather(*(stream.ask(Pause(pause_ms)) for stream in streams), return_exceptions=True)
    paused = [(stream, answer) for stream, answer in zip(streams, answers, strict=True) if isinstance(answer, Paused)]
    # This is the moment: all views are open, and no write was answered since the first of them. PD gives its timestamp
    # while writes go on already. It is above those of all commits in the rows, because a restored cluster must have
    # reached it. Transactions of the next milliseconds may be below it and not in the backup.
    timestamp, *released = await asyncio.gather(
        pd.min_ts(), *(stream.ask(Release()) for stream, _ in paused), return_exceptions=True
    )
    for denial in answers:
        if isinstance(denial, BackupDenied):
            raise denial
    for stream, answer in paused:
        cut.safe_point = max(cut.safe_point, answer.safe_point)
        for led in answer.led:
            region = decode_region(led.region)
            cut.views.append((stream, region))
            part = _part_of(stream, led, region, answer.process, options)
            if part is not None:
                cut.parts.append(part)
    cut.parts.sort(key=lambda part: part.wanted.start)
    _check_cover(cut.parts, options, [str(each) for each in (*connected, *answers) if isinstance(each, Exception)])
    for result in (timestamp, *released):
        if isinstance(result, BaseException):
            raise result
        if isinstance(result, Released):
            cut.held_ms = max(cut.held_ms, result.held_ms)
        else:
            cut.timestamp = result
    await _check_no_restore(pd, options)
    return cut


async def _check_no_restore(pd: PdClient, options: Options) -> None:
    """Called on both sides of the moment, because a restore may begin or end meanwhile. Errors: RestoreUnfinished."""
    for each in await asyncio.to_thread(options.read_restores, await pd.leader()):
        if each.overlaps(options.start, options.end):
            raise RestoreUnfinished(
                f"the restore of {each.shown_range} from {each.source} is unfinished, so no backup was made. If it is "
                'no longer running, repeat it with --replace, or give it up with "flaredb backup abandon"'
            )


def _part_of(stream: StoreBackup, led: Led, region: Region, process: int, options: Options) -> _Part | None:
    first, last = _bounds(options)
    start = max(region.start_key, first)
    end = min(region.end_key or last, last or region.end_key)
    if end and start >= end:
        return None
    inner_start, inner_end = rows_range(TXN_LATEST, options.start, b"")[0], options.end
    is_whole = region.start_key >= inner_start and (not inner_end or b"" < region.end_key <= inner_end)
    keys = (b"", b"") if is_whole else (options.start, options.end)
    return _Part(stream, led, region, Read(start, end, *keys), process)


def _bounds(options: Options) -> tuple[bytes, bytes]:
    """The range of the engine that has all rows of the keys to back up. Encoded keys come after the plain ones."""
    return options.start, rows_range(TXN_LATEST, b"", options.end)[1]


def _check_cover(parts: Sequence[_Part], options: Options, reasons: Sequence[str]) -> None:
    """Errors: BackupFailed unless the parts adjoin from the start of the backup's range to its end."""
    at, last = _bounds(options)
    for number, part in enumerate(parts):
        if part.wanted.start != at or (not part.wanted.end and number + 1 < len(parts)):
            at = min(at, part.wanted.start)
            break
        at = part.wanted.end
    else:
        if parts and at == last:
            return
    hint = f" ({'; '.join(reasons)})" if reasons else ""
    raise BackupFailed(f"no store leads the region from {readable_range(at, b'', bound=True)} on, or two do{hint}")


# ------------------------------------------------------------ the rows


class _Copy:
    """Copies the rows of a moment to the storage. A run after a failed one skips the regions that have not changed."""

    def __init__(self, storage: Storage, options: Options, doomed: frozenset[str], written: set[str]) -> None:
        """It adds the digests of the chunks that it writes to ``written``."""
        self._written = written
        self._storage = storage
        self._options = options
        self._doomed = doomed
        self._copied: dict[tuple[object, ...], RegionBackup] = {}
        self._may_reuse = True
        self._reused_branches: set[int] = set()

    def check_branch(self, branch: int) -> None:
        """Errors: BackupFailed if a region was taken from another branch. The next run reads all regions then.

        A store that was resumed from an image of its memory can reach the same state with other rows.
        """
        if self._reused_branches - {branch}:
            self._may_reuse, self._reused_branches, self._copied = False, set(), {}
            raise BackupFailed("the previous backup is of another branch, so its regions cannot be reused")

    async def run(self, cut: _Cut, cluster_id: int) -> tuple[list[RegionBackup], list[tuple[int, str, int]]]:
        """Returns the regions in key order, and Manifest.outcomes."""
        self._told = Told(regions_total=len(cut.parts))
        self._timestamp = cut.timestamp
        self._read_bytes = 0
        self._began_s = time.monotonic()
        self._spooled: list[Region] = []
        with ThreadPoolExecutor(FILES_AT_ONCE, "flaredb-backup-file") as self._files, Spool() as self._spool:
            earlier = await asyncio.to_thread(EarlierBackups, self._storage, self._options.warn, self._doomed)
            earlier.written = self._written
            regions = await asyncio.to_thread(earlier.regions, cluster_id) if self._may_reuse else {}
            if any(part.empty_backup().state in regions for part in cut.parts):
                self._reused_branches.add(earlier.branch)
            regions |= self._copied
            by_stream: dict[StoreBackup, list[_Part]] = {}
            for part in cut.parts:
                by_stream.setdefault(part.stream, []).append(part)
            try:
                async with asyncio.TaskGroup() as tasks:
                    running = [
                        tasks.create_task(self._copy_all(parts, earlier, regions)) for parts in by_stream.values()
                    ]
            except ExceptionGroup as group:
                if group.split(BackupFailed)[1] is None:
                    raise group.exceptions[0] from None
                raise
            done = [region for task in running for region in task.result()]
            outcomes = await self._outcomes(cut, done) if self._options.start or self._options.end else []
        if earlier.damaged:
            count = len(earlier.damaged)
            chunks = "1 chunk of earlier backups was" if count == 1 else f"{count} chunks of earlier backups were"
            self._options.warn(f"{chunks} damaged, and rewritten: check the disk of the backups")
        return sorted(done, key=lambda region: bytes.fromhex(region.start_key)), outcomes

    async def _outcomes(self, cut: _Cut, regions: Sequence[RegionBackup]) -> list[tuple[int, str, int]]:
        """Decide the transactions with locks in the range, by the views of whichever regions have their other keys."""
        stored = stored_sections(self._storage, regions, self._options.start)
        inquiry = await asyncio.to_thread(Inquiry, Selection(stored, b"", b"").locks())
        sections = [*stored, *map(self._spool.section, self._spooled)]
        while missing := await asyncio.to_thread(inquiry.search, sections):
            views = [view for view in cut.views if view[1].contains(missing[0])]
            if len(views) != 1:
                raise BackupFailed(
                    f"no store leads the region from {readable_range(missing[0], b'', bound=True)} on, or two do"
                )
            stream, region = views[0]
            with Spool() as spool:
                async for chunk in self._paced(stream, Read(region.start_key, region.end_key)):
                    spool.add(region, chunk)
                await asyncio.to_thread(inquiry.read, spool.section(region))
        return sorted((start_ts, primary.hex(), ts) for (start_ts, primary), ts in inquiry.outcomes.items())

    async def _copy_all(
        self, parts: Sequence[_Part], earlier: EarlierBackups, regions: dict[tuple[object, ...], RegionBackup]
    ) -> list[RegionBackup]:
        done = []
        for part in parts:
            new = part.empty_backup()
            old = regions.get(new.state)
            if (
                old is not None
                and all(chunk.keeps_count for chunk in old.chunks)
                and await self._has_all(earlier, old.chunks)
            ):
                new = old
                self._count(
                    sum(chunk.shown_rows for chunk in old.chunks), sum(chunk.size_bytes for chunk in old.chunks)
                )
            else:
                await self._copy(part, new, earlier)
            done.append(new)
            self._copied[new.state] = new
            self._told.regions += 1
            self._options.on_progress(self._told)
        return done

    async def _has_all(self, earlier: EarlierBackups, chunks: Sequence[Chunk]) -> bool:
        loop = asyncio.get_running_loop()
        return all(
            await asyncio.gather(*(loop.run_in_executor(self._files, earlier.has, chunk.sha256) for chunk in chunks))
        )

    async def _copy(self, part: _Part, new: RegionBackup, earlier: EarlierBackups) -> None:
        loop = asyncio.get_running_loop()
        writes: list[Awaitable[Chunk]] = []

        async def take_written() -> None:
            written = await writes.pop(0)
            new.chunks.append(written)
            self._count(written.shown_rows, written.size_bytes)
            self._options.on_progress(self._told)

        try:
            async for chunk in self._chunks(part):
                writes.append(loop.run_in_executor(self._files, self._keep, chunk, earlier))
                if len(writes) >= FILES_AT_ONCE or not self._options.bytes_per_second:
                    await take_written()
            while writes:
                await take_written()
        finally:
            await asyncio.gather(*writes, return_exceptions=True)  # they fail for the same reason

    async def _chunks(self, part: _Part) -> AsyncIterator[RowsChunk]:
        """The rows of a part. A region at the range's edge is read whole: its other keys may decide transactions."""
        region, options = part.region, self._options
        first, last = rows_range(TXN_LATEST, options.start, options.end)
        if first <= region.start_key and (not last or b"" < region.end_key <= last):
            async for chunk in self._paced(part.stream, part.wanted):
                yield chunk
            return
        may_have_locks = self._told.regions_total > 1
        async for chunk in part.stream.read(Read(region.start_key, region.end_key)):
            began_s = time.monotonic()
            start, end = rows_range(chunk.cf, options.start, options.end)
            rows = [row for row in decode_chunk(chunk.data)[1] if holds(start, end, row[0])]
            may_have_locks |= chunk.cf == TXN_LOCK and bool(rows)
            if may_have_locks or chunk.cf == TXN_LOCK:  # locks come before versions
                self._spool.add(region, chunk)
            if rows:
                size_bytes = sum(len(key) + len(value) for key, value in rows)
                yield RowsChunk(chunk.cf, len(rows), size_bytes, encode_chunk(chunk.cf, rows))
                await self._keep_pace(size_bytes, time.monotonic() - began_s)
        self._spooled.append(region)

    async def _paced(self, stream: StoreBackup, wanted: Read) -> AsyncIterator[RowsChunk]:
        began_s = time.monotonic()
        async for chunk in stream.read(wanted):
            yield chunk
            await self._keep_pace(chunk.size_bytes, time.monotonic() - began_s)
            began_s = time.monotonic()

    def _keep(self, chunk: RowsChunk, earlier: EarlierBackups) -> Chunk:
        """Write a chunk unless it is there already. Runs in a thread."""
        digest, data = earlier.spell(chunk.data)
        earlier.keep(digest, data)
        if chunk.cf not in TXN_CFS:
            return Chunk(digest, DATA_CFS[chunk.cf], chunk.rows, chunk.size_bytes)
        rows = decode_chunk(chunk.data)[1]
        keys = sum(is_key(chunk.cf, value, self._timestamp) for _, value in rows) if chunk.cf == TXN_LATEST else None
        return Chunk(
            digest, DATA_CFS[chunk.cf], chunk.rows, chunk.size_bytes, keys, has_expiring_versions(chunk.cf, rows)
        )

    def _count(self, rows: int, size_bytes: int) -> None:
        self._told.rows += rows
        self._told.size_bytes += size_bytes

    async def _keep_pace(self, size_bytes: int, took_s: float) -> None:
        """Rest RESTS times as long as the last chunk of the store took: that time is left to other clients.

        With a rate, rest as long as the stores are read faster than wanted.
        """
        self._read_bytes += size_bytes
        rate = self._options.bytes_per_second
        if rate:
            rest_s = self._read_bytes / rate - (time.monotonic() - self._began_s)
        else:
            rest_s = min(RESTS * took_s, REST_S_MAX)
        if rest_s > 0:
            await asyncio.sleep(rest_s)
