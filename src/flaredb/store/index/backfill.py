"""Adds rows to the index that an earlier release has written, or whose snapshot could not add them.

See docs/design/mvcc.md#index.
"""

from flaredb.engine.base import CF_EXPIRY
from flaredb.store.expiry.rows import decode_expiry
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.index.change_index import BACKFILL_ROWS
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.raft_storage import INITIAL_INDEX
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work
from flaredb.store.state import StoreState


def find_unindexed(store: StoreState) -> None:
    """Note the regions that an earlier release has changed last. Pre: the store has just loaded them."""
    store.index.take_over(any(peer.applied_index > INITIAL_INDEX for peer in store.peers.values()))
    peers = [peer for peer in store.awake.values() if peer.is_initialised and not peer.storage.apply_state.is_indexed]
    if peers:
        batch = store.engine.batch()
        store.index.add_missing([(peer.region.start_key, peer.region.end_key) for peer in peers], batch)
        for peer in peers:
            peer.storage.set_indexed(batch)
        store.engine.write(batch)


class Backfill(RegionJob[Scan]):
    """The job that completes the index on every replica. A watch does not wait for it, but completes its own range."""

    def _queue_due(self, store: StoreState) -> None:
        if store.index.missing:
            regions = [peer.region for peer in store.peers.values() if peer.is_initialised]
            missing = {region.id: store.index.missing_in(region.start_key, region.end_key) for region in regions}
            store.index.keep_missing(part for parts in missing.values() for part in parts)
            self.queue.update((region_id, Scan()) for region_id, parts in missing.items() if parts)

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: Scan, start: bytes, end: bytes) -> Work:
        if store.space.is_full:
            return self._add_expired(store, peer, scan, start, end)
        rows = next(store.index.backfill(self._view, start, end), 0)
        scan.advance(next((low for low, _ in store.index.missing_in(start, end)), None))
        return Work(2 * rows)

    def _add_expired(self, store: StoreState, peer: Peer | Hibernated, scan: Scan, start: bytes, end: bytes) -> Work:
        """On a full disk, only a leader adds rows, and only those by which expired raw rows are deleted."""
        rows = list(self._view.scan(CF_EXPIRY, start, end or None, limit=BACKFILL_ROWS)) if peer.is_leader else []
        scan.advance(rows[-1][0] + b"\x00" if len(rows) == BACKFILL_ROWS else None)
        batch = store.engine.batch()
        for key, expiry in rows:
            if decode_expiry(expiry) <= store.wall_ms:
                store.index.note_expiry(key, decode_expiry(expiry), batch)
        if len(batch) and store.engine.make_room(batch.size_bytes):
            store.engine.write(batch)
        return Work(len(rows))
