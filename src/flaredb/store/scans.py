"""Runs the slices of all background jobs within one budget (docs/design/load.md#background).

The core cannot time a slice, so its cost is estimated from rows and bytes. While clients are active, a slice is
followed by a pause for all jobs. Only a job that is urgent, or that falls behind the writes, runs during a pause.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from flaredb.engine.base import BadBlock, Engine, TooManyDeleted
from flaredb.model.commands import EXPIRY, TXN_HISTORY
from flaredb.model.ids import RegionId
from flaredb.store.health.damage import report_damage
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import PurgeRange
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.replicas.peer import Peer
from flaredb.store.scan_queue import Scan, ScanQueue
from flaredb.store.state import StoreState
from flaredb.store.writes.rows import RowWriter

SLICE_US = 100
READ_US = 2
LOOKUP_US = 10
PROPOSE_US = 8
APPLY_US = 4
BYTES_PER_US = 512
"""Estimated microseconds: for any slice, to read a row, to look one up, to propose its deletion, and to apply that."""

SLOWDOWN = 10
"""While clients are active, the jobs get one part in so many of the time."""

QUIET_MS = 50
"""Clients count as active for this long after a request, or after a write that was applied."""

PAUSE_US_MAX = 100_000

READ_AHEAD = 2
"""A job reads at least so many rows for each that is added to its column family meanwhile."""

OWED_ROWS_MAX = 8_192
STEP_SLICES_MAX = 32

PURGES_MAX = 8
"""A scan is given up after so many purges without progress, because a snapshot may keep the deleted rows."""


class Work(NamedTuple):
    """What a slice has read, how many rows it has proposed to delete, and how many it has looked up one by one."""

    rows: int = 0
    size_bytes: int = 0
    deleted: int = 0
    has_followers: bool = False
    lookups: int = 0


class Job(ABC):
    """Background work that comes in slices of about a millisecond."""

    grows_with: int | None = None
    """The column family whose new rows it has to keep up with."""

    @abstractmethod
    def poll(self, store: StoreState) -> bool:
        """Take on what has become due. True if there is work."""

    @abstractmethod
    def run_slice(self, store: StoreState) -> Work:
        """Pre: there is work, which is not blocked, and the step's batch is written."""

    def give_up(self) -> None:  # noqa: B027
        """Drop the work whose slice has met a bad block, if the next slice would repeat it."""

    def is_blocked(self, _store: StoreState, /) -> bool:
        """True if the work has to wait for something else than the budget."""
        return False

    def urgent_slices(self, _store: StoreState, /) -> int:
        """How many slices it needs in this step, whatever the budget."""
        return 0


class Runner:
    """Decides which jobs run in a step."""

    def __init__(self, jobs: Sequence[Job]) -> None:
        self._jobs = list(jobs)
        """In the order of their turns."""
        self._owed: dict[Job, int] = {}
        """The jobs that have work, and by how many rows each is behind the writes."""
        self._active_until_ms = self._resume_us = self._applied = 0
        self.due_ms: int | None = None
        """When the next slice can run; None: no job can go on."""

    def note_clients(self, now_ms: int) -> None:
        """Note that clients are active."""
        self._active_until_ms = now_ms + QUIET_MS

    def note_written(self, now_ms: int, writer: RowWriter) -> None:
        """Take the rows that a step has applied. Deletions of garbage use up the budget, whichever store leads."""
        if not self._owed:
            return
        written = writer.written
        added = [cf for (cf, _), value in written.items() if value is not None]
        if added:
            self.note_clients(now_ms)
        if len(added) < len(written):
            self._applied += sum(value is None and cf in (TXN_HISTORY, EXPIRY) for (cf, _), value in written.items())
        for job, rows in self._owed.items():
            if job.grows_with is not None:
                self._owed[job] = min(rows + READ_AHEAD * added.count(job.grows_with), OWED_ROWS_MAX)

    def run(self, store: StoreState) -> None:
        """Run the slices of this step. Pre: its batch is written."""
        jobs = [job for job in self._jobs if job.poll(store)]
        if not jobs and not self._owed:
            return
        self._owed = {job: self._owed.get(job, 0) for job in jobs}
        has_budget = store.now_ms >= self._resume_us // 1000
        for job in jobs:
            slices = 0
            while slices < STEP_SLICES_MAX and self._must_run(store, job, slices) and _can_run(store, job):
                self._run_slice(store, job)
                slices += 1
            if has_budget and not slices and _can_run(store, job):
                has_budget = False
                self._pause(store.now_ms, self._run_slice(store, job))
                self._jobs.remove(job)
                self._jobs.append(job)
        resume_ms = max(self._resume_us // 1000, store.now_ms)
        ready = (job for job in self._jobs if _can_run(store, job))
        self.due_ms = min((store.now_ms if self._must_run(store, job, 0) else resume_ms for job in ready), default=None)

    def _must_run(self, store: StoreState, job: Job, slices: int) -> bool:
        return self._owed.get(job, 0) > 0 or slices < job.urgent_slices(store)

    def _run_slice(self, store: StoreState, job: Job) -> Work:
        try:
            work = job.run_slice(store)
        except BadBlock as error:
            report_damage(store, str(error))
            job.give_up()
            work = Work()
        self._owed[job] = max(self._owed[job], 0) - max(work.rows, 1)
        return work

    def _pause(self, now_ms: int, work: Work) -> None:
        """A leader cannot know whether its followers have clients, so it always limits what they have to apply."""
        if now_ms < self._active_until_ms:
            cost_us = SLICE_US + work.rows * READ_US + work.size_bytes // BYTES_PER_US
            cost_us += work.lookups * LOOKUP_US + work.deleted * PROPOSE_US + self._applied * APPLY_US
        else:
            cost_us = work.deleted * APPLY_US if work.has_followers else 0
        self._resume_us = max(self._resume_us, 1000 * now_ms) + min(cost_us * SLOWDOWN, PAUSE_US_MAX)
        self._applied = 0


def _can_run(store: StoreState, job: Job) -> bool:
    return job.poll(store) and not job.is_blocked(store)


class RegionJob[S: Scan](Job):
    """A job that reads one region after the other. A subclass says which ranges are due, and reads a slice."""

    def __init__(self, engine: Engine, next_poll_ms: int) -> None:
        self.queue: ScanQueue[S] = ScanQueue()
        self._view = EngineView(engine, DELETED_MAX)
        self._next_poll_ms = next_poll_ms
        self._purging: tuple[RegionId, str] | None = None
        self._purges = 0

    def _queue_due(self, store: StoreState) -> None:
        """Queue the scans that are due. It is called at intervals of StoreConfig.sweep_interval_ms."""

    @abstractmethod
    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: S, start: bytes, end: bytes) -> Work:
        """Read the first slice of [start, end), and advance the scan. Errors: TooManyDeleted, BadBlock."""

    def _finish(self, store: StoreState, region_id: RegionId, scan: S) -> None:
        """Take a scan that has left the queue. It was given up if it still has ranges."""

    def _scanned_cf(self) -> str:
        return self._view.scanned_cf

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        if store.now_ms >= self._next_poll_ms:
            self._next_poll_ms = store.now_ms + store.config.sweep_interval_ms
            self._queue_due(store)
        return bool(self.queue)

    def is_blocked(self, _store: StoreState, /) -> bool:
        """See Job."""
        return self._purging is not None

    def urgent_slices(self, _store: StoreState, /) -> int:
        """See Job."""
        return int(self.queue.is_urgent())

    def purged(self, region_id: RegionId, cf: str) -> None:
        """Let the scan go on if it has waited for this purge."""
        if self._purging == (region_id, cf):
            self._purging = None

    def run_slice(self, store: StoreState) -> Work:
        """See Job."""
        region_id, scan = self.queue.first()
        peer, work, goes_on = store.peers.get(region_id), Work(), False
        if peer is not None and has_rows(peer) and (bounds := scan.next_range(peer.region)) is not None:
            try:
                work = self._read(store, peer, scan, *bounds)._replace(has_followers=len(peer.region.peers) > 1)
                goes_on = bool(scan.ranges)
            except BadBlock as error:
                report_damage(store, str(error), region_id)
            except TooManyDeleted as error:
                if self._purges < PURGES_MAX:
                    self._purges += 1
                    self._purging = region_id, self._scanned_cf()
                    store.emit(PurgeRange(*self._purging, bounds[0], bounds[1] or None, error.place))
                    return work
        self._purges = 0
        if not goes_on:
            self._finish(store, region_id, self.queue.pop(region_id))
        return work


def is_congested(store: StoreState, region_ids: Iterable[RegionId]) -> bool:
    """True if the store, or one of these regions, has so much to write that deletions should wait."""
    limits = store.config.raftstore
    return store.is_busy or any(
        2 * (peer.writes.size_bytes + peer.proposals.size_bytes) > limits.region_max_waiting_writes_size_bytes
        or 2 * (peer.last_index - peer.applied_index) > limits.region_max_unapplied_entries
        for peer in map(store.awake.get, region_ids)
        if peer is not None and peer.is_leader
    )


def has_rows(peer: Peer | Hibernated) -> bool:
    """False for a replica that waits for a snapshot, or is installing one."""
    return bool(peer.region.peers) and (isinstance(peer, Hibernated) or peer.install is None)
