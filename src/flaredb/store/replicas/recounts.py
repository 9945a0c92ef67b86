"""Corrects the sizes of regions from which rows were deleted, and tells PD, which merges and balances by them.

Applying a deletion does not tell how much is gone (stats.py). A leader has its rows counted by a split check. A
follower only finds out whether next to nothing is left; otherwise it counts when it leads. Neither has to be awake.
A leader that has counted many rows does as a follower for a while, or trimming a log would have it read for ever.
"""

from __future__ import annotations

from collections import deque

from flaredb.engine.base import Engine, TooManyDeleted
from flaredb.model.commands import DATA_CFS
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import PurgeRange
from flaredb.store.reads.slices import DELETED_MAX
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.stats import estimate_size
from flaredb.store.state import StoreState

FEW_ROWS = 16


class Recounts:
    """The regions to be looked at, one per step."""

    def __init__(self, next_look_ms: int) -> None:
        self._next_look_ms = next_look_ms
        self._queue: deque[RegionId] = deque()

    def has_work(self) -> bool:
        """True if the next step could go on."""
        return bool(self._queue)

    def run(self, store: StoreState) -> None:
        """Look for regions if it is time, and handle one. Pre: the step's batch is written."""
        if not self._queue:
            if store.now_ms >= self._next_look_ms:
                self._next_look_ms = store.now_ms + store.config.sweep_interval_ms
                self._queue += [at for at, peer in store.peers.items() if peer.stats.wants_count(peer.is_leader)]
            return
        peer = store.peers.get(self._queue.popleft())
        if peer is None or not peer.region.peers or (isinstance(peer, Peer) and peer.install is not None):
            return
        if peer.is_leader and store.now_ms < peer.stats.next_count_ms:
            _estimate(store, peer, takes_many=False)
        elif peer.is_leader and store.split_checks.limits.region_split_size_bytes:
            if store.split_checks.start(peer.region):
                peer.stats.check_begun()
        else:
            _estimate(store, peer, takes_many=peer.is_leader)


def _estimate(store: StoreState, peer: Peer | Hibernated, *, takes_many: bool) -> None:
    region = peer.region
    for cf in DATA_CFS:
        try:
            is_little = _has_few_rows(store.engine, cf, region)
        except TooManyDeleted as error:
            if peer.is_leader:
                store.emit(PurgeRange(region.id, cf, region.start_key, region.end_key or None, error.place))
            return
        if not is_little and not takes_many:
            peer.stats.leave_count_to_leader()
            return
    peer.stats.deletions_counted()
    peer.stats.counted(*estimate_size(store.engine, region))
    report_if_smaller(store, peer)


def _has_few_rows(engine: Engine, cf: str, region: Region) -> bool:
    end = region.end_key or None
    rows = engine.scan(cf, region.start_key, end, limit=FEW_ROWS, keys_only=True, deleted_max=DELETED_MAX)
    return sum(1 for _ in rows) < FEW_ROWS


def report_if_smaller(store: StoreState, peer: Peer | Hibernated) -> None:
    """Tell PD at once if a count has found much less than it knows."""
    if peer.is_leader and 4 * peer.stats.size_bytes < 3 * peer.reports.size_bytes:
        store.report(peer)
