"""Deletes expired rows from the disk, through the log of their region. Reads have not shown them since they expired.

At intervals of StoreConfig.sweep_interval_ms a store looks for replicas with rows that may expire. Of the regions that
it leads it reads the family ``expiry`` in slices, and proposes the deletion of what has expired. A write that
meanwhile gives such a key a new value comes earlier in the log, so the deletion does nothing (writes/rows.py). After a
region was read, the store leaves it alone for about a hundred times as long as it took to read the rows that stay.

A watch hears of an expiry by its deletion. So the store looks ten times as often for watched regions in which a row has
expired (RegionStats.next_expiry_ms), and reads them first. All of them together get about a tenth of its time.
"""

from __future__ import annotations

from flaredb.engine.base import CF_EXPIRY, Engine
from flaredb.model.commands import DROP_EXPIRED, EXPIRY, Request, Write
from flaredb.model.ids import RegionId
from flaredb.store.admission import take_request
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work
from flaredb.store.state import StoreState

SLICE_ROWS = 256
ROWS_PER_PAUSE_MS = 10
"""A region rests for one millisecond per so many rows that stay, of which each takes about a microsecond to read."""

WATCHED_HASTE = 10
"""So many times shorter are the interval and the pauses for watched regions."""


class _Sweep(Scan):
    rows = 0
    expired = 0


class Sweeps(RegionJob[_Sweep]):
    """The job that deletes expired rows."""

    grows_with = EXPIRY

    def __init__(self, engine: Engine, next_look_ms: int) -> None:
        super().__init__(engine, next_look_ms)
        self._next_watched_look_ms = 0
        self._rests_until_ms: dict[RegionId, int] = {}

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        if store.now_ms >= self._next_watched_look_ms:
            self._look_for_watched(store)
        return RegionJob.poll(self, store)

    def is_blocked(self, store: StoreState) -> bool:
        """See Job."""
        return super().is_blocked(store) or self._is_congested(store)

    def _look(self, store: StoreState) -> None:
        self._rests_until_ms = {at: until for at, until in self._rests_until_ms.items() if until > store.now_ms}
        for at, peer in store.peers.items():
            if peer.stats.has_expiring and at not in self._rests_until_ms:
                self.queue.setdefault(at, _Sweep())

    def _look_for_watched(self, store: StoreState) -> None:
        self._next_watched_look_ms = store.now_ms + store.config.sweep_interval_ms // WATCHED_HASTE
        due = [
            at
            for at, peer in store.peers.items()
            if peer.history is not None
            and peer.is_leader
            and peer.stats.has_expiring
            and peer.stats.next_expiry_ms <= store.wall_ms
        ]
        if due and store.time.is_known:
            for at in due:
                self.queue.setdefault(at, _Sweep())
            self.queue.prioritize(due)

    def _finish(self, store: StoreState, region_id: RegionId, scan: _Sweep) -> None:
        pause_ms = (scan.rows - scan.expired) // ROWS_PER_PAUSE_MS
        self._rests_until_ms[region_id] = store.now_ms + pause_ms
        if (peer := store.peers.get(region_id)) is None:
            return
        if scan.ranges or not peer.is_leader:
            peer.stats.note_expiry(0)  # some rows were not read
        elif peer.history is not None:
            self._next_watched_look_ms = max(self._next_watched_look_ms, store.now_ms) + pause_ms // WATCHED_HASTE

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: _Sweep, start: bytes, end: bytes) -> Work:
        """Propose to delete the expired rows. A follower only finds out whether any row expires."""
        rows = list(self._view.scan(CF_EXPIRY, start, end or None, limit=SLICE_ROWS if peer.is_leader else 1))
        scan.advance(rows[-1][0] + b"\0" if len(rows) == SLICE_ROWS else None)
        if not scan.rows:
            peer.stats.sweep_begun()
            scan.is_urgent |= peer.history is not None  # until its end, the region does not know when it is due
        if not rows:
            if not scan.rows:
                peer.stats.nothing_expires()
            return Work()
        peer.stats.note_expiry(decode_expiry(min([expiry for _, expiry in rows])))
        now = encode_expiry(store.wall_ms)
        keys = [key for key, expiry in rows if expiry <= now] if peer.is_leader and store.time.is_known else []
        scan.rows += len(rows)
        scan.expired += len(keys)
        _drop(store, peer, keys)
        return Work(len(rows), sum([len(key) for key, _ in rows]), len(keys))


def _drop(store: StoreState, peer: Peer | Hibernated, keys: list[bytes]) -> None:
    if keys:
        command = Write([(DROP_EXPIRED, 0, key) for key in keys], sum(map(len, keys)))
        region = peer.region
        take_request(store, Request(None, command, region.id, region.epoch.version, peer.meta.id, store.store_id))
