"""Corrects the sizes of regions from which rows were deleted, and tells PD, which merges and balances by them.

Applying a deletion does not tell how much is gone (stats.py). A leader has its rows counted by a split check. A
follower only finds out whether next to nothing is left; otherwise it counts when it leads. Neither has to be awake.
A leader that has counted many rows does as a follower for a while, or trimming a log would have it read for ever.
"""

from __future__ import annotations

from flaredb.engine.base import TooManyDeleted
from flaredb.model.commands import DATA_CFS
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.stats import estimate_size
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work
from flaredb.store.state import StoreState

FEW_ROWS = 16


class Recounts(RegionJob[Scan]):
    """The job that corrects sizes. Each region takes one slice."""

    def _look(self, store: StoreState) -> None:
        self.queue.update((at, Scan()) for at, peer in store.peers.items() if peer.stats.wants_count(peer.is_leader))

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: Scan, start: bytes, end: bytes) -> Work:
        may_count = peer.is_leader and store.now_ms >= peer.stats.next_count_ms
        if may_count and store.split_checks.limits.region_split_size_bytes:
            if store.split_checks.start(peer.region):
                peer.stats.check_begun()
        else:
            try:
                self._estimate(store, peer, start, end, takes_many=may_count)
            except TooManyDeleted:
                if peer.is_leader:  # a follower's size is not worth a purge
                    raise
        scan.advance(None)
        return Work(FEW_ROWS * len(DATA_CFS))

    def _estimate(self, store: StoreState, peer: Peer | Hibernated, start: bytes, end: bytes, takes_many: bool) -> None:
        for cf in DATA_CFS:
            rows = list(self._view.scan(cf, start, end or None, limit=FEW_ROWS, keys_only=True))
            if len(rows) == FEW_ROWS and not takes_many:
                peer.stats.leave_count_to_leader()
                return
        peer.stats.deletions_counted()
        peer.stats.counted(*estimate_size(store.engine, peer.region))
        report_if_smaller(store, peer)


def report_if_smaller(store: StoreState, peer: Peer | Hibernated) -> None:
    """Tell PD at once if a count has found much less than it knows."""
    if peer.is_leader and 4 * peer.stats.size_bytes < 3 * peer.reports.size_bytes:
        store.report(peer)
