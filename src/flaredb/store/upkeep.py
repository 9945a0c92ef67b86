"""The background jobs of a store: split checks, recounts, scans for watches, the survey of deleted keys, the
backfill and cleanup of the index, and the removal of expired rows and old versions."""

from __future__ import annotations

from flaredb.model.ids import RegionId
from flaredb.store.admission import take_request
from flaredb.store.expiry.sweeps import Sweeps
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.index.backfill import Backfill
from flaredb.store.index.cleanup import Cleanup
from flaredb.store.ranges.piece_sizes import tell_pieces
from flaredb.store.ranges.split import split_request, wanted_by_check
from flaredb.store.ranges.split_check import CheckDone, SplitCheck, outgrown
from flaredb.store.reads.empty_ranges import EmptyRanges
from flaredb.store.reads.survey import Survey
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.recounts import Recounts, on_counted
from flaredb.store.scans import RegionJob, Runner, Work
from flaredb.store.state import StoreState
from flaredb.store.txn.garbage import GarbageCollection
from flaredb.store.watches.commits import FeedScans

CHECK_SLICES_MAX = 8


class Upkeep(Runner):
    """The runner with its jobs."""

    def __init__(self, store: StoreState, known: EmptyRanges) -> None:
        engine, next_look_ms = store.engine, store.now_ms + store.config.sweep_interval_ms
        self.survey = Survey(engine, known)
        self.garbage = GarbageCollection(engine)
        self.cleanup = Cleanup(engine)
        self.recounts = Recounts(engine, next_look_ms)
        self._region_jobs = (
            _SplitCheckJob(store),
            self.garbage,
            self.recounts,
            Backfill(engine, next_look_ms),
        )
        super().__init__([*self._region_jobs, Sweeps(engine, next_look_ms), self.survey, FeedScans(), self.cleanup])

    def check_sizes(self, store: StoreState) -> None:
        """Queue the awake regions that have outgrown their limits, or whose size is unknown."""
        checks = store.split_checks
        checks.fit_limits(len(store.peers))
        for peer in store.awake.values():
            if outgrown(checks.limits, peer) and not peer.stats.is_damaged and checks.start(peer.region):
                peer.stats.check_begun()
        self.recounts.add(peer for peer in store.awake.values() if peer.stats.unknowns)

    def purged(self, region_id: RegionId, cf: str) -> None:
        """Let the scans go on that have waited for this purge."""
        for job in self._region_jobs:
            job.purged(region_id, cf)


class _SplitCheckJob(RegionJob[SplitCheck]):
    def __init__(self, store: StoreState) -> None:
        super().__init__(store.engine, 0)
        self.queue = store.split_checks.checks

    def urgent_slices(self, store: StoreState) -> int:
        return CHECK_SLICES_MAX if store.split_checks.is_outrun(store.awake) else super().urgent_slices(store)

    def _scanned_cf(self) -> str:
        return self.queue.first()[1].cf

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: SplitCheck, _start: bytes, _end: bytes) -> Work:
        keys, size_bytes = scan.cutter.key_count, scan.cutter.size_bytes
        if peer.region.epoch.version != scan.region.epoch.version:
            scan.advance(None)
            peer.stats.allow_check(store.split_checks.limits.region_split_size_bytes)
            return Work()
        done = scan.read_slice(store.engine, peer.stats.mark())
        if done is not None:
            scan.advance(None)
            _on_checked(store, peer, done)
        return Work(scan.cutter.key_count - keys, scan.cutter.size_bytes - size_bytes)

    def _finish(self, store: StoreState, region_id: RegionId, scan: SplitCheck) -> None:
        scan.release()
        if scan.ranges and region_id in store.peers:
            stats = store.peers[region_id].stats
            stats.count_failed(store.now_ms)
            stats.allow_check(store.split_checks.limits.region_split_size_bytes)


def _on_checked(store: StoreState, peer: Peer | Hibernated, done: CheckDone) -> None:
    peer.stats.pause_counts(store.now_ms, done.size_bytes, done.key_count)
    if done.is_whole:
        peer.stats.counted(done.size_bytes, done.key_count, done.estimated, done.renewed)
        on_counted(store, peer)
    wanted = wanted_by_check(peer, done)
    if wanted is not None:
        take_request(store, split_request(store, wanted))
        woken = store.awake.get(done.region.id)  # a refused request wakes no region
        if woken is not None and done.pieces:
            tell_pieces(store, woken, done.keys, done.pieces)
    elif done.reason == "order" and peer.is_leader:
        store.report(peer)  # PD ends its order when it hears that there are no two keys
