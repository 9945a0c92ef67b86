"""Work on regions that no request waits for, a slice at the end of each step: split checks, scans for watches, the
survey of deleted keys, and the removal of expired rows and old versions."""

from __future__ import annotations

from flaredb.engine.base import Engine
from flaredb.store.admission import take_request
from flaredb.store.expiry.sweeps import Sweeps
from flaredb.store.messages import PurgeRange
from flaredb.store.ranges.split import note_pieces, split_request, wanted_by_check
from flaredb.store.reads.empty_ranges import EmptyRanges
from flaredb.store.reads.survey import Survey
from flaredb.store.replicas.recounts import Recounts, report_if_smaller
from flaredb.store.state import StoreState
from flaredb.store.txn.garbage import GarbageCollection
from flaredb.store.watches.commits import keep_feeds

CHECK_SLICES_MAX = 8


class Upkeep:
    """The work that is left to do."""

    def __init__(self, engine: Engine, next_sweep_ms: int, known: EmptyRanges) -> None:
        self.survey = Survey(engine, known)
        self._sweeps = Sweeps(engine, next_sweep_ms)
        self.garbage = GarbageCollection()
        self._recounts = Recounts(next_sweep_ms)
        self._is_scanning = False

    def has_work(self) -> bool:
        """True if the next step could go on. Split checks report this themselves."""
        return (
            self._sweeps.has_work()
            or self.garbage.has_work()
            or self._recounts.has_work()
            or self._is_scanning
            or self.survey.has_work()
        )

    def run(self, store: StoreState) -> None:
        """Run one slice of each. Pre: the step's batch is written."""
        if store.split_checks.has_work():
            for _ in range(CHECK_SLICES_MAX):
                _run_split_checks(store)
                if not store.split_checks.is_outrun(store.awake):
                    break
        self._sweeps.run(store)
        self.garbage.run(store)
        self._recounts.run(store)
        self.survey.run(store.wall_ms)
        if store.followed.regions or self._is_scanning:
            keep_feeds(store)
            self._is_scanning = bool(store.followed.scanning)


def _run_split_checks(store: StoreState) -> None:
    done = store.split_checks.run_slice(store.peers)
    if isinstance(done, PurgeRange):
        store.emit(done)
        return
    peer = store.peers.get(done.region.id) if done is not None else None
    if done is None or peer is None:
        return
    if peer.region.epoch != done.region.epoch:
        peer.stats.count_lost()
        return
    peer.stats.pause_counts(store.now_ms, done.size_bytes, done.key_count)
    wanted = wanted_by_check(peer, done)
    if wanted is not None:
        take_request(store, split_request(store, wanted))
        if (woken := store.awake.get(done.region.id)) is not None:  # a refused request wakes no region
            note_pieces(woken, done)
    elif done.reason == "order" and peer.is_leader:
        store.report(peer)  # PD ends its order when it hears that there are no two keys
    else:
        report_if_smaller(store, peer)
