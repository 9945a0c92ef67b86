"""The background jobs of a store: split checks, resampling, scans for watches, the backfill and cleanup of the
index, and the removal of expired rows and old versions."""

from flaredb.model.ids import RegionId
from flaredb.store.expiry.sweeps import Sweeps
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.index.backfill import Backfill
from flaredb.store.index.cleanup import Cleanup
from flaredb.store.intake import take_request
from flaredb.store.messages import SplitRequested
from flaredb.store.ranges.split import split_request
from flaredb.store.ranges.split_check import SplitCheck, outgrown
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.resampling import Resampling, sample_slice
from flaredb.store.scans import RegionJob, Runner, Work
from flaredb.store.state import StoreState
from flaredb.store.txn.garbage import GarbageCollection
from flaredb.store.watches.commits import FeedScans


class Upkeep(Runner):
    """The runner with its jobs."""

    def __init__(self, store: StoreState) -> None:
        engine, next_poll_ms = store.engine, store.now_ms + store.config.sweep_interval_ms
        self.garbage = GarbageCollection(engine)
        self.cleanup = Cleanup(engine)
        self.resampling = Resampling(engine, next_poll_ms)
        self._region_jobs = (
            _SplitCheckJob(store),
            self.garbage,
            self.resampling,
            Backfill(engine, next_poll_ms),
        )
        super().__init__([*self._region_jobs, Sweeps(engine, next_poll_ms), FeedScans(), self.cleanup])

    def check_sizes(self, store: StoreState) -> None:
        """Queue the awake regions that have outgrown their limits, or that need a better sample."""
        checks = store.split_checks
        checks.fit_limits(len(store.peers))
        store.sample_limits.fit(len(store.peers))
        for peer in store.awake.values():
            if outgrown(checks.limits, peer) and not peer.stats.is_damaged and checks.start(peer.region):
                peer.stats.check_begun()
        self.resampling.add(store, store.awake.values())

    def purged(self, region_id: RegionId, cf: str) -> None:
        """Let the scans go on that have waited for this purge."""
        for job in self._region_jobs:
            job.purged(region_id, cf)


class _SplitCheckJob(RegionJob[SplitCheck]):
    def __init__(self, store: StoreState) -> None:
        super().__init__(store.engine, 0)
        self.queue = store.split_checks.checks

    def urgent_slices(self, _store: StoreState, /) -> int:
        return 1

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: SplitCheck, _start: bytes, _end: bytes) -> Work:
        sample, epoch = peer.stats.sample, peer.region.epoch
        is_good = sample.is_accurate(store.sample_limits) and (not scan.halves or sample.can_halve())
        must_read = not sample.is_complete or not (is_good or scan.has_read)
        if epoch.version != scan.version or not peer.is_leader or (must_read and not store.engine.make_room()):
            scan.advance(None)
            peer.stats.allow_check(store.split_checks.limits.region_split_size_bytes)
            return Work()
        if must_read:
            work = sample_slice(store, self._view, peer, refines=True)
            scan.has_read = True
            return work
        scan.advance(None)
        if keys := store.split_checks.cuts(sample, scan.halves):
            reason = "order" if scan.halves else "size"
            wanted = SplitRequested(None, peer.region.id, epoch.version, epoch.conf_ver, keys, reason)
            take_request(store, split_request(store, wanted))
        elif scan.halves:
            store.report(peer)  # PD ends its order when it hears that there are no two keys
        return Work()

    def _finish(self, store: StoreState, region_id: RegionId, scan: SplitCheck) -> None:
        if scan.ranges and region_id in store.peers:
            store.peers[region_id].stats.allow_check(store.split_checks.limits.region_split_size_bytes)
