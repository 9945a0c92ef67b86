"""Counts the rows of replicas whose size is in doubt (stats.py), stores the result and tells PD.

Leaders and followers do the same, and neither has to be awake. A few rows are counted at once. More are read as by a
split check, one region at a time. After that a region is not read for a while, or trimming a log would have it read
for ever.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.engine.base import CF_RAFT
from flaredb.model.commands import DATA_CFS
from flaredb.model.keys import apply_state_key
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.stats import count_few
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work
from flaredb.store.state import StoreState
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.states import ApplyState

FEW_ROWS = 16


class Recounts(RegionJob[Scan]):
    """The job that corrects sizes. Each region takes one slice."""

    def _look(self, store: StoreState) -> None:
        self.add(peer for peer in store.peers.values() if peer.stats.wants_count())

    def add(self, peers: Iterable[Peer | Hibernated]) -> None:
        """Queue replicas. Leaders come first, because PD merges and balances by their sizes."""
        for peer in peers:
            self.queue[peer.region.id] = Scan()
            self.queue.move_to_end(peer.region.id, last=not peer.is_leader)

    def is_blocked(self, store: StoreState, /) -> bool:
        """A split check waits behind one count at most."""
        return store.split_checks.is_counting() or super().is_blocked(store)

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: Scan, _start: bytes, _end: bytes) -> Work:
        scan.advance(None)
        if not peer.stats.wants_count() or peer.region.id in store.split_checks.checks:
            return Work()
        few = count_few(store.engine, peer.region, FEW_ROWS)
        if few is not None:
            peer.stats.counted(*few, peer.stats.mark())
            on_counted(store, peer)
        elif store.now_ms >= peer.stats.next_count_ms:
            store.split_checks.start_count(peer.region)
        return Work(FEW_ROWS * len(DATA_CFS))


def on_counted(store: StoreState, peer: Peer | Hibernated) -> None:
    """Store a new size. A leader tells PD at once if that differs much from what PD knows."""
    save_sizes(store, [peer])
    sizes = (peer.stats.size_bytes, peer.reports.size_bytes)
    if peer.is_leader and 5 * min(sizes) < 4 * max(sizes):
        store.report(peer)
    limits = store.split_checks.limits
    if peer.is_leader and limits.region_split_size_bytes and limits.is_reached(peer.stats.size_bytes, peer.stats.keys):
        store.hibernation.wake_soon(peer.region.id)  # to be split


def save_sizes(store: StoreState, replicas: Iterable[Peer | Hibernated]) -> None:
    """Write sizes that have changed without an entry being applied. Pre: the step's batch is written."""
    if store.space.is_full:
        return  # at worst the rows are counted again after a restart
    batch = store.engine.batch()
    for replica in replicas:
        key, peer = apply_state_key(replica.region.id), replica.kept if isinstance(replica, Hibernated) else replica
        state = peer.storage.apply_state if peer else load_record(store.engine.get(CF_RAFT, key) or b"", ApplyState)
        state.size = replica.stats.stored()
        batch.put(CF_RAFT, key, dump_record(state))
    store.engine.write(batch)
