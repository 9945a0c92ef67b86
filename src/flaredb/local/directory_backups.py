"""Keeps the backups of a directory whole, although its servers run briefly and pause for long.

See docs/design/backups.md#branches.
"""

import asyncio
import logging
import os
import struct
import time
from contextlib import suppress
from pathlib import Path

from flaredb.client.directory import layout
from flaredb.model.backup_advice import failure_remedy, fork_found, fork_note
from flaredb.model.errors import ConfigError
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import DeleteGcBarrier, EndBackup, PdError, SetGcBarrier, SetTimeline
from flaredb.rpc.background import Background
from flaredb.server.observe.logs import log_event
from flaredb.server.pd.node import PdNode

BARRIER = b"continuous-backup"
BARRIER_S = 3_600
"""Of one run. A server waits as long for a log that fails."""

FLUSH_S = 45.0
BACKUP_S = 10.0
"""The longest that a stop waits for a log that gets on, and then for a backup and for pruning."""

SILENT_S = 5.0
FAILING_S = 1.2
"""How long a stop waits for a log that does not get on, and for one that reports an error: enough for one retry."""

FULL_RATE_BYTES = 1 << 40
POLL_S = 0.01
BARRIER_POLL_S = 0.25
TROUBLE_POLL_S = 1.0
LATE_MS = 10_000
"""Programs are warned of a failing log once it is so far behind, or when the servers stop."""

UNFINISHED = "the servers stopped before it was complete; keep the database open until it is"

log = logging.getLogger(__name__)

_AT_FDCWD, _STATX_BTIME = -100, 0x800
_STATX = struct.Struct("=I76xqI164x")
"""stx_mask and stx_btime of statx(2), which has the same layout on all architectures."""


class DirectoryBackups:
    """Runs PD's backup worker from the start of the servers to their stop."""

    def __init__(self, pd: PdNode) -> None:
        self._loop, self._worker = pd.loop, pd.backup_worker
        self._schedule = pd.loop.core.backups
        self._background = Background(log)
        self._directory = str(Path.cwd())
        self._has_barrier = False
        self._trouble: str | None = None

    async def prepare(self) -> None:
        """Find out whether this is a copy, and keep the versions that the log lacks. Call it before any collection."""
        schedule = self._schedule
        if (timeline := timeline_of(layout.PD, schedule.timeline)) != schedule.timeline:
            if is_copy := bool(schedule.timeline):
                log_event(log, logging.INFO, "the directory is a copy, so the backups of the original do not count")
                await self._loop.call(DeleteGcBarrier(BARRIER))
            await self._loop.call(SetTimeline(timeline))
            if not is_copy and schedule.place and not schedule.window_ms:
                # A location of 0.4 has no owner, and no follower claims it. A copy's backup would be due before ours.
                with suppress(ConfigError):  # the next backup reports it
                    await self._worker.try_place(schedule.place, schedule.has_used_place)
        if schedule.window_ms and (ts := schedule.log.record.written_ts):
            pause_s = max(0, int(time.time()) - self._loop.core.time.time_ms // 1_000)  # PD may not believe it yet
            with suppress(PdError):  # they are gone
                await self._loop.call(SetGcBarrier(BARRIER, ts, pause_s + BARRIER_S, "the continuous backup"))
                self._has_barrier = True
        self._publish_trouble()

    def start(self) -> None:
        """Pre: the store serves."""
        self._worker.start()
        self._background.run("barrier of the backup", self._watch_barrier())
        self._background.run("warnings of backups", self._watch_trouble())

    @property
    def finish_s(self) -> float:
        """About the longest that ``finish`` takes."""
        return FLUSH_S + BACKUP_S if self._schedule.place else 0.0

    async def finish(self, is_unused: bool) -> None:
        """Bring the log up to date. If no user waits, also make a backup that is due, and prune."""
        schedule = self._schedule
        if not await self._flush(FLUSH_S if is_unused else SILENT_S):
            reason = schedule.log.error or "it took too long"
            log_event(log, logging.WARNING, "the last commits are not backed up yet", reason=reason)
        elif schedule.place and is_unused:
            try:
                await asyncio.wait_for(self._back_up_and_prune(), BACKUP_S)
            except TimeoutError:
                now_ms = self._loop.core.time.time_ms
                if (schedule.next_ms(now_ms) or 0) <= now_ms:  # so that not every short run tries it
                    log_event(log, logging.ERROR, "a backup failed", error=UNFINISHED)
                    await self._loop.call(EndBackup(schedule.place, UNFINISHED, schedule.running_log))
        self._publish_trouble(is_stopping=True)
        await self.stop()
        await self._release_barrier()

    async def stop(self) -> None:
        """End the worker's processes, while the store still serves."""
        await self._background.stop()
        await self._worker.stop()

    async def _flush(self, limit_s: float) -> bool:
        """Wait until the log has reached the present. False if it does not get on."""
        schedule, goal_ts = self._schedule, self._loop.core.tso.physical_ms + 1 << LOGICAL_BITS
        seen_ts, moved_s = -1, time.monotonic()
        end_s = moved_s + limit_s
        while schedule.window_ms and (ts := schedule.log.record.written_ts) < goal_ts:
            if not schedule.log.is_followed:  # its process still starts
                moved_s = time.monotonic()
            elif ts != seen_ts:
                seen_ts, moved_s = ts, time.monotonic()
                self._worker.tell_follower("flush")
            if time.monotonic() > min(end_s, moved_s + (FAILING_S if schedule.log.error else SILENT_S)):
                return False
            await asyncio.sleep(POLL_S)
        return True

    async def _back_up_and_prune(self) -> None:
        before = self._schedule.newest
        await self._worker.back_up_if_due(FULL_RATE_BYTES)
        if self._schedule.newest != before:
            await self._flush(BACKUP_S)  # a base counts once the log has passed it
        self._worker.tell_follower("finish")
        while self._worker.is_following:
            await asyncio.sleep(POLL_S)

    async def _watch_trouble(self) -> None:
        while True:
            await asyncio.sleep(TROUBLE_POLL_S)
            self._publish_trouble()

    def _publish_trouble(self, is_stopping: bool = False) -> None:
        """Keep the file from which programs take their warning. It outlasts the servers, for brief programs."""
        schedule, text = self._schedule, ""
        behind_ms = self._loop.core.tso.physical_ms - (schedule.log.record.written_ts >> LOGICAL_BITS)
        is_late = schedule.window_ms and not schedule.log.lock_ts and (is_stopping or behind_ms > LATE_MS)
        if error := (schedule.log.error if is_late else "") or schedule.error(self._loop.cluster_id):
            remedy = failure_remedy(schedule.place, self._directory)
            text = f"The last backup to {schedule.place} failed: {error.rstrip('.')}. Remedy: {remedy}"
            if schedule.forked_place:  # the remedy acknowledges it
                text = f"{fork_found(schedule.forked_place)} {text}"
        elif schedule.forked_place:
            text = fork_note(schedule.forked_place, schedule.place, self._directory)
        elif schedule.window_ms and not schedule.running_log:
            return  # what the last run has found holds until the log gets on
        if text != self._trouble:
            file = Path(layout.BACKUP_TROUBLE)
            with suppress(OSError):
                if text:
                    file.write_text(text, encoding="utf-8", errors="replace")
                else:
                    file.unlink(missing_ok=True)
                self._trouble = text

    async def _watch_barrier(self) -> None:
        while self._has_barrier:
            await asyncio.sleep(BARRIER_POLL_S)
            await self._release_barrier()

    async def _release_barrier(self) -> None:
        """A follower that runs has a barrier of its own. A log that fails is given up once the window has passed it."""
        schedule = self._schedule
        behind_ms = self._loop.core.tso.physical_ms - (schedule.log.record.written_ts >> LOGICAL_BITS)
        is_given_up = schedule.log.error and behind_ms > max(schedule.window_ms, 1_000 * BARRIER_S)
        if self._has_barrier and (schedule.running_log or not schedule.window_ms or is_given_up):
            self._has_barrier = False
            await self._loop.call(DeleteGcBarrier(BARRIER))


def timeline_of(path: str, known: str) -> str:
    """INODE-BIRTH of a folder, which a rename keeps and a copy does not; ``known`` if that names the same folder.

    It tells a database directory from its copies.
    Inodes alone repeat, on another disk or after a deletion, and some file systems change them at every mount. So an
    exact birth time decides alone on Linux, where a copy cannot be given one. Errors: OSError.
    """
    found = os.stat(path)
    linux_birth = _linux_birth(path)
    birth = str(getattr(found, "st_birthtime", "")) or linux_birth
    known_inode, _, known_birth = known.partition("-")
    if linux_birth == known_birth and linux_birth.partition(".")[2].strip("0"):
        return known
    is_same = known_inode == str(found.st_ino) and (birth == known_birth or "" in (birth, known_birth))
    return known if is_same else f"{found.st_ino}-{birth}"


def _linux_birth(path: str) -> str:
    """Empty if the file system, the C library or a sandbox does not tell it."""
    with suppress(ImportError, AttributeError, OSError):
        import ctypes

        buffer = ctypes.create_string_buffer(_STATX.size)
        if ctypes.CDLL(None).statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, buffer) == 0:
            mask, seconds, nanoseconds = _STATX.unpack(buffer.raw)
            return f"{seconds}.{nanoseconds:09d}" if mask & _STATX_BTIME else ""
    return ""
